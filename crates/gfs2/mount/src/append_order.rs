//! Puts the parts of a large asynchronous append back in order.
//!
//! The kernel sends them all at once, and the server's threads race. Their offsets are consecutive, but they start at
//! the kernel's cached size, which another node may have outdated. The kernel runs one append of a file at a time.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// How long a part waits for an earlier one that no thread has announced yet.
const ARRIVAL_TIMEOUT: Duration = Duration::from_millis(200);
const FILES_MAX: usize = 64;

#[derive(Default)]
struct State {
    /// The inode and the kernel's offset of each part that waits or runs.
    parts: BTreeSet<(u64, u64)>,
    /// The inodes of the latest appends, and the kernel's offsets at which these ended.
    ends: VecDeque<(u64, u64)>,
}

#[derive(Default)]
pub struct AppendOrder {
    state: Mutex<State>,
    finished: Condvar,
}

/// One WRITE of an append.
#[derive(Clone, Copy)]
pub struct Part {
    pub ino: u64,
    pub offset: u64,
    pub len: u32,
}

/// Keeps later parts waiting until it is dropped.
pub struct Turn<'a> {
    order: &'a AppendOrder,
    part: Part,
}

impl AppendOrder {
    /// Waits for the earlier parts. `may_have_overtaken` is asked only if this one does not continue the last append.
    pub fn enter(&self, part: Part, may_have_overtaken: impl FnOnce() -> bool) -> Turn<'_> {
        let start = (part.ino, part.offset);
        let continues = {
            let mut state = self.state.lock();
            state.parts.insert(start);
            state.ends.contains(&start)
        };
        let turn = Turn { order: self, part };
        let timeout = if !continues && may_have_overtaken() { ARRIVAL_TIMEOUT } else { Duration::ZERO };
        let mut state = self.state.lock();
        self.finished.wait_while_for(&mut state, |state| !state.ends.contains(&start), timeout);
        self.finished
            .wait_while(&mut state, |state| state.parts.range((part.ino, 0)..start).next().is_some());
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let Part { ino, offset, len } = self.part;
        let mut state = self.order.state.lock();
        state.parts.remove(&(ino, offset));
        state.ends.retain(|(other, _)| *other != ino);
        state.ends.truncate(FILES_MAX - 1);
        state.ends.push_front((ino, offset.saturating_add(len.into())));
        self.order.finished.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn a_part_that_arrives_first_runs_after_its_predecessor() {
        let order = AppendOrder::default();
        let done = Mutex::new(Vec::new());
        let (arrived, arrival) = channel();
        let first = order.enter(Part { ino: 7, offset: 100, len: 10 }, || false);
        std::thread::scope(|scope| {
            for offset in [120, 110] {
                let order = &order;
                let done = &done;
                let arrived = arrived.clone();
                scope.spawn(move || {
                    let _turn = order.enter(Part { ino: 7, offset, len: 10 }, || arrived.send(()).is_ok());
                    done.lock().push(offset);
                });
                arrival.recv().unwrap();
            }
            drop(order.enter(Part { ino: 8, offset: 500, len: 10 }, || false));
            assert!(done.lock().is_empty());
            drop(first);
        });
        assert_eq!(*done.lock(), [110, 120]);
    }
}
