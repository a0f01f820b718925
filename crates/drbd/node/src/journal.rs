//! Recent state changes, kept in memory for tools that follow them, such as `drbdsetup events2`.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use drbd_engine::admin::StateChange;

/// Number of changes retained. A client that falls further behind must fetch the full status again.
const CHANGES_MAX: usize = 1024;

/// How long a long poll waits before it returns without changes.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct Kept {
    /// The most recent changes, oldest first.
    changes: VecDeque<StateChange>,
    /// Number of changes since the worker started.
    count: u64,
    is_closed: bool,
}

/// A bounded log of the state changes of all resources. Clients poll it by sequence number.
#[derive(Debug, Default)]
pub struct Journal {
    kept: Mutex<Kept>,
    grown: Condvar,
}

impl Journal {
    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends a change and wakes the waiting clients.
    pub fn add(&self, change: StateChange) {
        let mut kept = self.lock();
        if kept.changes.len() == CHANGES_MAX {
            kept.changes.pop_front();
        }
        kept.changes.push_back(change);
        kept.count += 1;
        self.grown.notify_all();
    }

    /// Wakes all waiting clients and makes later polls return at once. Called when the daemon shuts down.
    pub fn close(&self) {
        self.lock().is_closed = true;
        self.grown.notify_all();
    }

    /// Waits for changes after the first `seen`, and returns the total count with those changes. The list is
    /// `None` if some have already been dropped, or if `seen` exceeds the count.
    pub fn after(&self, seen: u64) -> (u64, Option<Vec<StateChange>>) {
        let kept = self.lock();
        let is_idle = |kept: &mut Kept| kept.count == seen && !kept.is_closed;
        let waited = self.grown.wait_timeout_while(kept, PATIENCE, is_idle);
        let (kept, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let unseen = kept.count.checked_sub(seen).and_then(|unseen| usize::try_from(unseen).ok());
        let first = unseen.and_then(|unseen| kept.changes.len().checked_sub(unseen));
        (kept.count, first.map(|first| kept.changes.range(first..).cloned().collect()))
    }

    /// Number of changes since the worker started.
    pub fn count(&self) -> u64 {
        self.lock().count
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use drbd_engine::admin::StateChange;

    use super::{CHANGES_MAX, Journal, PATIENCE};

    fn gone(name: &str) -> StateChange {
        StateChange { resource: name.into(), status: None }
    }

    #[test]
    fn who_follows_gets_each_change_once_and_at_once() {
        let journal = Journal::default();
        journal.add(gone("r0"));
        assert_eq!(journal.after(0), (1, Some(vec![gone("r0")])));
        std::thread::scope(|scope| {
            let began = Instant::now();
            let waiting = scope.spawn(|| journal.after(1));
            journal.add(gone("r1"));
            assert_eq!(waiting.join().unwrap(), (2, Some(vec![gone("r1")])));
            let waiting = scope.spawn(|| journal.after(2));
            journal.close();
            assert_eq!(waiting.join().unwrap(), (2, Some(Vec::new())));
            assert!(began.elapsed() < PATIENCE);
        });
    }

    #[test]
    fn who_is_too_far_behind_or_ahead_is_told_so() {
        let journal = Journal::default();
        for _ in 0..=CHANGES_MAX {
            journal.add(gone("r0"));
        }
        let all = CHANGES_MAX as u64 + 1;
        assert_eq!(journal.after(0), (all, None));
        assert_eq!(journal.after(1).1.map(|changes| changes.len()), Some(CHANGES_MAX));
        // A client can be ahead if it got its count from a previous worker.
        assert_eq!(journal.after(all + 5), (all, None));
    }
}
