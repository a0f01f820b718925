//! The oracle: decides whether a value that a call saw can be explained by the calls so far.
//!
//! The file system is a set of registers that start at 0. A read may return what any call wrote, unless a
//! *certain* call began after that one had ended, ended before the read began, and wrote the register or saw
//! another value in it. A call is certain if its mount has synced since, or has not failed.

use std::ops::Range;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::link::Link;

/// Identifies an inode for the whole run. Inode numbers do not: a crash can undo a create. The root has tag 0.
pub type Tag = u32;

/// An array of registers.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Object {
    /// For each name in a directory, the tag of its inode, or 0.
    Entries(Tag),
    /// For each cell of a file, the stamp of the write that filled it, or 0.
    Data(Tag),
    /// For each cell of a file, 1 if it lies before the end of the file.
    Extent(Tag),
    /// One register, with the permissions of a file.
    Mode(Tag),
    /// One register, with the stamp in an inode's extended attribute, or 0.
    Xattr(Tag),
}

/// One register: an object and an index.
pub type Register = (Object, u32);

/// What a call stores in a register.
#[derive(Clone, Copy, Debug)]
pub enum Value {
    Is(u32),
    /// Whatever this register holds during the call.
    CopyOf(Register),
    /// The old name of a rename to this register: 0, or unchanged if both names are links to one inode.
    MovedTo(Register),
}

/// What a call has seen in a register.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Seen {
    Is(u32),
    NotZero,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CallId(usize);

impl CallId {
    pub fn is_odd(self) -> bool {
        self.0 % 2 == 1
    }
}

#[derive(Debug)]
struct Call {
    mount: usize,
    start: u64,
    /// `u64::MAX` while the call runs.
    end: u64,
    written: Vec<Object>,
    /// The call ended with an I/O error, so it may have done any part of its work.
    has_failed: bool,
}

#[derive(Debug)]
struct Access {
    call: CallId,
    indexes: Range<u32>,
    value: Value,
    is_write: bool,
}

#[derive(Debug)]
struct Mount {
    link: Arc<Link>,
    /// The calls that ended before this time are durable.
    synced_until: u64,
}

/// All calls of a run. Times are values of a counter.
#[derive(Debug, Default)]
pub struct History {
    clock: u64,
    mounts: Vec<Mount>,
    calls: Vec<Call>,
    accesses: FxHashMap<Object, Vec<Access>>,
}

impl Seen {
    fn admits(self, value: u32) -> bool {
        self == Self::Is(value) || self == Self::NotZero && value != 0
    }
}

impl History {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Registers a mount. Mounts are numbered from 0 in the order of these calls.
    pub fn add_mount(&mut self, link: Arc<Link>) {
        self.mounts.push(Mount { link, synced_until: 0 });
    }

    /// Ends the calls that a mount was in when its process ended.
    pub fn end_mount(&mut self, mount: u64) {
        let now = self.tick();
        for call in self.calls.iter_mut().filter(|call| call.mount == mount as usize) {
            call.end = call.end.min(now);
        }
    }

    pub fn begin(&mut self, mount: u64) -> CallId {
        let start = self.tick();
        self.calls.push(Call {
            mount: mount as usize,
            start,
            end: u64::MAX,
            written: Vec::new(),
            has_failed: false,
        });
        CallId(self.calls.len() - 1)
    }

    pub fn end(&mut self, call: CallId) {
        self.calls[call.0].end = self.tick();
    }

    pub fn mark_failed(&mut self, call: CallId) {
        self.calls[call.0].has_failed = true;
    }

    /// Records that a call has made everything durable that its mount had done before the call began.
    pub fn mark_synced(&mut self, call: CallId) {
        let Call { mount, start, .. } = self.calls[call.0];
        self.mounts[mount].synced_until = start.max(self.mounts[mount].synced_until);
    }

    /// Records that a call is about to write registers.
    pub fn write(&mut self, call: CallId, object: Object, indexes: Range<u32>, value: Value) {
        self.calls[call.0].written.push(object);
        self.accesses.entry(object).or_default().push(Access { call, indexes, value, is_write: true });
    }

    /// Removes the writes of a call, because it was refused or is about to state them more precisely.
    pub fn retract(&mut self, call: CallId) {
        for object in std::mem::take(&mut self.calls[call.0].written) {
            self.accesses.entry(object).or_default().retain(|access| access.call != call);
        }
    }

    /// Checks what a running call found in a register, before any write of its own.
    pub fn check(&self, call: CallId, register: Register, seen: Seen) -> Result<(), String> {
        if self.is_possible(register, seen, &mut vec![call]) {
            return Ok(());
        }
        let mut text = format!("sees {seen:?} in {register:?} at {}, after", self.calls[call.0].start);
        let accesses: Vec<&Access> = self.accesses_to(register).collect();
        for access in &accesses[accesses.len().saturating_sub(6)..] {
            let Call { mount, start, end, .. } = self.calls[access.call.0];
            let verb = if access.is_write { "wrote" } else { "saw" };
            let end = if end == u64::MAX { String::new() } else { end.to_string() };
            text += &format!(" [{start}..{end}: mount {mount} {verb} {:?}]", access.value);
        }
        Err(text)
    }

    /// Checks the value that a call read from registers, and records it: no later read may return an older one.
    pub fn read(
        &mut self,
        call: CallId,
        object: Object,
        indexes: Range<u32>,
        value: u32,
    ) -> Result<(), String> {
        indexes.clone().try_for_each(|index| self.check(call, (object, index), Seen::Is(value)))?;
        let access = Access { call, indexes, value: Value::Is(value), is_write: false };
        self.accesses.entry(object).or_default().push(access);
        Ok(())
    }

    fn accesses_to(&self, (object, index): Register) -> impl Iterator<Item = &Access> {
        self.accesses.get(&object).into_iter().flatten().filter(move |access| access.indexes.contains(&index))
    }

    fn is_certain(&self, call: &Call) -> bool {
        let mount = &self.mounts[call.mount];
        !call.has_failed && (call.end < mount.synced_until || mount.link.is_healthy())
    }

    /// Whether the last call of `readers` can have seen this. The others are renames that pass the value on.
    fn is_possible(&self, register: Register, seen: Seen, readers: &mut Vec<CallId>) -> bool {
        let reader = &self.calls[readers[readers.len() - 1].0];
        let mut superseded_until: u64 = 0;
        for access in self.accesses_to(register) {
            let call = &self.calls[access.call.0];
            let agrees = !access.is_write && matches!(access.value, Value::Is(value) if seen.admits(value));
            if !agrees && call.end < reader.start && call.start > superseded_until && self.is_certain(call) {
                superseded_until = call.start;
            }
        }
        superseded_until == 0 && seen.admits(0)
            || self.accesses_to(register).any(|access| {
                let call = &self.calls[access.call.0];
                let is_source = access.is_write && call.end > superseded_until && call.start < reader.end;
                is_source
                    && !readers.contains(&access.call)
                    && self.can_store(access, register, seen, readers)
            })
    }

    fn can_store(&self, write: &Access, register: Register, seen: Seen, readers: &mut Vec<CallId>) -> bool {
        if let Value::Is(value) = write.value {
            return seen.admits(value);
        }
        readers.push(write.call);
        let can_store = match write.value {
            Value::MovedTo(target) => {
                seen.admits(0)
                    || self.is_possible(register, seen, readers) && self.is_possible(target, seen, readers)
            }
            Value::CopyOf(source) => seen != Seen::Is(0) && self.is_possible(source, seen, readers),
            Value::Is(_) => false,
        };
        readers.pop();
        can_store
    }
}

#[cfg(test)]
mod tests {
    use threads::simulation::{Scheduler, Timing};

    use super::*;
    use crate::gfs2::disk::Initiator;

    const DIRECTORY: Object = Object::Entries(0);

    fn start() -> (Scheduler, History, Arc<Link>) {
        let scheduler = Scheduler::new(0, Timing { preemptions_permille: 0, switch_ns: 0, stall_ns: 0 });
        let mut history = History::default();
        let links = [0, 1].map(|mount| Arc::new(Link::new(Initiator { node: 1, mount })));
        for link in &links {
            link.set_lease(1);
            history.add_mount(Arc::clone(link));
        }
        (scheduler, history, Arc::clone(&links[0]))
    }

    fn write(history: &mut History, index: u32, value: Value) -> CallId {
        let call = history.begin(0);
        history.write(call, DIRECTORY, index..index + 1, value);
        call
    }

    fn possible(history: &mut History, index: u32) -> Vec<u32> {
        let call = history.begin(1);
        (0..4).filter(|value| history.check(call, (DIRECTORY, index), Seen::Is(*value)).is_ok()).collect()
    }

    #[test]
    fn a_running_write_may_show_and_once_seen_it_stays() {
        let (_scheduler, mut history, _) = start();
        write(&mut history, 0, Value::Is(1));
        assert_eq!(possible(&mut history, 0), [0, 1]);
        let call = history.begin(1);
        history.read(call, DIRECTORY, 0..1, 1).unwrap();
        history.end(call);
        assert_eq!(possible(&mut history, 0), [1]);
    }

    #[test]
    fn a_failed_mount_may_lose_only_what_it_has_not_synced() {
        let (_scheduler, mut history, link) = start();
        for value in 1..=3 {
            let call = write(&mut history, 0, Value::Is(value));
            history.end(call);
            if value == 2 {
                let sync = history.begin(0);
                history.mark_synced(sync);
            }
        }
        assert_eq!(possible(&mut history, 0), [3]);
        link.hang_up();
        assert_eq!(possible(&mut history, 0), [2, 3]);
    }

    #[test]
    fn a_rename_moves_the_value() {
        let (_scheduler, mut history, _) = start();
        let create = write(&mut history, 0, Value::Is(2));
        history.end(create);
        let rename = write(&mut history, 1, Value::CopyOf((DIRECTORY, 0)));
        history.write(rename, DIRECTORY, 0..1, Value::MovedTo((DIRECTORY, 1)));
        history.end(rename);
        assert_eq!((possible(&mut history, 0), possible(&mut history, 1)), (vec![0], vec![2]));
    }
}
