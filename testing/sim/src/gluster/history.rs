//! The oracle: every name, block and attribute is a regular register (Lamport).
//!
//! A read may return the value of any write that began before the read ended, unless an acknowledged write lies wholly between the two.
//! An operation that failed, or whose client died, may have taken effect or not, and may seem to do either until it is overwritten.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gluster_format::Gfid;

use super::xattrs::Attribute;

/// The number of a simulated file system operation, counted from 1. It also identifies the inode that the
/// operation creates (the root is 0) and the data that it writes.
pub type Id = u32;

/// The value that the simulation's consistency checker assumes before any write: a name does not exist, a
/// block holds zeros, and a mode is the initial one.
pub const NOTHING: Id = 0;

/// The bytes of a gfid that hold the number of the operation that created the inode.
pub const ID_BYTES: Range<usize> = 8..12;

pub fn id(gfid: &Gfid) -> Id {
    Id::from_be_bytes(gfid[ID_BYTES].try_into().expect("4 bytes"))
}

/// Identifies one property of an inode (a directory entry, block, mode or xattr) that the simulation's
/// consistency checker tracks as an independent read/write register.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Key {
    /// A directory entry in the simulation, given as the directory and a one-letter name. Its value is the
    /// inode that has the name.
    Name(Id, char),
    Block(Id, u32),
    /// Whether the simulated file with this ID is long enough to contain the block with this index. The
    /// consistency checker tracks this as a value that is 1 if it is.
    Covers(Id, u32),
    Mode(Id),
    Xattr(Id, Attribute),
}

impl Key {
    pub const fn inode(self) -> Id {
        let (Self::Name(id, _)
        | Self::Block(id, _)
        | Self::Covers(id, _)
        | Self::Mode(id)
        | Self::Xattr(id, _)) = self;
        id
    }

    const fn is_data_of(self, file: Id) -> bool {
        matches!(self, Self::Block(id, _) | Self::Covers(id, _) if id == file)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Value {
    Is(Id),
    /// The simulated file operation writes its own unique number, so that the consistency checker can tell
    /// which write a later read has seen.
    Own,
    /// The write that a simulated rename makes to its new name: that name gets the inode that the given old
    /// name had.
    MovedFrom(Key),
    /// The effect of a simulated rename on the file's old name: that name is removed, unless it refers to the
    /// same file as the new name, which this variant holds.
    MovedTo(Key),
}

#[derive(Clone, Debug)]
struct Operation {
    id: Id,
    client: usize,
    /// The interval of simulated time within which this file system operation takes effect, if it does at
    /// all.
    span: Range<u64>,
    writes: Vec<(Key, Value)>,
    is_acknowledged: bool,
    /// Whether this simulated file system operation is known to be on disk, as after an fsync, so that a
    /// power cut cannot undo it.
    is_durable: bool,
    /// A simulated power cut occurred before the operation was durable, so its effect may be lost.
    is_exposed: bool,
    /// The client lost a connection during the operation, which it may have repeated.
    is_disturbed: bool,
}

impl Operation {
    const fn is_certain(&self) -> bool {
        self.is_acknowledged && !self.is_exposed
    }
}

/// Which acknowledged writes a simulated read must reflect for the consistency checker to accept it.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// The simulated read must reflect all writes that were acknowledged before this time.
    pub since: u64,
    /// The index of the simulated client that reads, and a time. The read must see all writes by that same
    /// client that were acknowledged before this time.
    pub own: Option<(usize, u64)>,
}

impl View {
    pub const fn since(since: u64) -> Self {
        Self { since, own: None }
    }

    fn includes(self, operation: &Operation) -> bool {
        let own = self.own.filter(|(client, _)| *client == operation.client);
        operation.span.end < own.map_or(self.since, |(_, since)| since)
    }
}

/// Memoizes, for the simulation's consistency checker, the values that each operation may have found in a
/// name, block or attribute. Concurrent renames can depend on each other, so the computation is repeated
/// until nothing changes.
#[derive(Default)]
struct Memo {
    found: BTreeMap<(Id, Key), Vec<Id>>,
    /// The pairs of simulated operation and name, block or attribute for which the consistency checker has
    /// already computed the possible values in its current iteration.
    visited: BTreeSet<(Id, Key)>,
}

/// Repeats a memoized search for the values that a simulated read may return, until the memoized results stop
/// changing.
fn fixed_point(search: impl Fn(&mut Memo) -> Vec<Id>) -> Vec<Id> {
    let mut memo = Memo::default();
    loop {
        let before = memo.found.clone();
        let values = search(&mut memo);
        if memo.found == before {
            return values;
        }
        memo.visited.clear();
    }
}

/// The log of all simulated operations, from which the consistency checker computes the values that a read
/// may return.
#[derive(Clone, Debug)]
pub struct History {
    operations: Vec<Operation>,
    is_distributed: bool,
    has_removals: bool,
    /// The names for which self-heal has sent a MKDIR with a mode other than the initial one, with that mode.
    mkdir_modes: BTreeSet<(Key, Id)>,
}

impl History {
    pub const fn new(is_distributed: bool) -> Self {
        Self { operations: Vec::new(), is_distributed, has_removals: false, mkdir_modes: BTreeSet::new() }
    }

    /// Whether a simulated operation's change to a name may have reached only some subvolumes. That can leave
    /// two files under the name, and the hidden one appears when the other is removed.
    fn is_half_done(&self, operation: &Operation, key: Key, value: Value) -> bool {
        let has_failed = !operation.is_acknowledged && operation.span.end != u64::MAX;
        self.is_distributed
            && matches!(key, Key::Name(..))
            && (operation.is_exposed || has_failed && matches!(value, Value::MovedFrom(_)))
    }

    /// Whether an interrupted operation in the simulation may have left two different files under one name,
    /// on different subvolumes.
    pub fn may_have_doubles(&self) -> bool {
        self.operations.iter().any(|operation| {
            operation.writes.iter().any(|&(key, value)| self.is_half_done(operation, key, value))
        })
    }

    pub fn begin(&mut self, client: usize, now: u64, writes: Vec<(Key, Value)>) -> Id {
        let id = self.operations.len() as Id + 1;
        let span = now..u64::MAX;
        self.has_removals |= writes
            .iter()
            .any(|write| matches!(write, (Key::Name(..), Value::Is(NOTHING) | Value::MovedTo(_))));
        self.operations.push(Operation {
            id,
            client,
            span,
            writes,
            is_acknowledged: false,
            is_durable: false,
            is_exposed: false,
            is_disturbed: false,
        });
        id
    }

    pub fn end(&mut self, id: Id, end: u64, is_acknowledged: bool) {
        let operation = &mut self.operations[id as usize - 1];
        operation.span.end = end;
        operation.is_acknowledged = is_acknowledged;
    }

    /// Records that an operation was acknowledged from memory before its client had learnt of a brick's power cut.
    pub fn expose(&mut self, id: Id) {
        self.operations[id as usize - 1].is_exposed = true;
    }

    pub fn is_acknowledged(&self, id: Id) -> bool {
        self.operations[id as usize - 1].is_acknowledged
    }

    /// Records the mode in a MKDIR call for `name`. A crash can leave that directory without a gfid.
    pub fn note_mkdir(&mut self, name: Key, mode: Id) {
        self.mkdir_modes.extend((mode != NOTHING).then_some((name, mode)));
    }

    /// Records that a lookup may have given the gfid `inode` to a directory that a MKDIR left under `name`. If
    /// the gfid is new, the directory starts with the mode of that MKDIR.
    pub fn adopt(&mut self, client: usize, span: Range<u64>, name: Key, inode: Id) {
        let adoption = self.begin(client, span.start, vec![(name, Value::Is(inode))]);
        self.end(adoption, span.end, false);
        if !self.operations[inode as usize - 1].writes.is_empty() {
            return;
        }
        for (_, mode) in self.mkdir_modes.clone().into_iter().filter(|(other, _)| *other == name) {
            let initial = self.begin(client, 0, vec![(Key::Mode(inode), Value::Is(mode))]);
            self.end(initial, 0, false);
        }
    }

    /// Records that a simulated operation is known to have had no effect.
    pub fn retract(&mut self, id: Id) {
        self.operations[id as usize - 1].writes.clear();
    }

    /// Ends the unfinished operations of a killed simulated client at the time `end`, when its last call
    /// reaches a brick.
    pub fn abandon(&mut self, client: usize, end: u64) {
        for operation in self.operations.iter_mut().filter(|operation| operation.client == client) {
            operation.span.end = operation.span.end.min(end);
        }
    }

    /// Records a successful fsync that started at `begun`. It makes the file's earlier writes and its
    /// creation durable. With `only_by`, that applies only to the writes of this client.
    pub fn synced(&mut self, file: Id, begun: u64, only_by: Option<usize>) {
        for operation in self
            .operations
            .iter_mut()
            .filter(|operation| operation.span.end < begun && operation.is_certain())
        {
            operation.is_durable |= operation.id == file
                || only_by.is_none_or(|client| client == operation.client)
                    && operation.writes.iter().any(|(key, _)| key.is_data_of(file));
        }
    }

    /// Records that all simulated disks have flushed their caches, so that a power cut can no longer undo any
    /// acknowledged file system operation.
    pub fn written_back(&mut self) {
        self.operations.iter_mut().for_each(|operation| operation.is_durable = operation.is_certain());
    }

    pub fn cut_power(&mut self) {
        self.operations.iter_mut().for_each(|operation| operation.is_exposed = !operation.is_durable);
    }

    fn writes(&self, key: Key) -> impl Iterator<Item = (&Operation, Value)> {
        self.operations.iter().filter_map(move |operation| {
            operation.writes.iter().find(|(other, _)| *other == key).map(|(_, value)| (operation, *value))
        })
    }

    /// Whether any operation has tried to remove or rename a name.
    pub const fn has_removals(&self) -> bool {
        self.has_removals
    }

    pub fn is_written(&self, key: Key) -> bool {
        self.writes(key).next().is_some()
    }

    pub fn has_failed_write(&self, key: Key) -> bool {
        self.writes(key).any(|(operation, _)| !operation.is_acknowledged)
    }

    /// Records that `client` has lost a connection during its unfinished operations.
    pub fn disturb(&mut self, client: usize) {
        let running = self.operations.iter_mut().filter(|it| it.client == client && it.span.end == u64::MAX);
        running.for_each(|operation| operation.is_disturbed = true);
    }

    /// Records that a lost connection has interrupted the flush of an operation that was acknowledged from memory.
    pub fn disturb_flush(&mut self, id: Id) {
        self.operations[id as usize - 1].is_disturbed = true;
    }

    /// Whether a client has lost a connection, or has died, during a write to `key`.
    pub fn has_interrupted_write(&self, key: Key) -> bool {
        self.writes(key).any(|(operation, _)| operation.is_disturbed)
    }

    /// Whether a simulated power cut occurred while a write to this name, block or attribute was not yet
    /// durable.
    pub fn is_exposed(&self, key: Key) -> bool {
        self.writes(key).any(|(operation, _)| operation.is_exposed)
    }

    /// The values that a simulated read of the name, block or attribute `key` may legally return if it ends
    /// now. `view` says which writes it must reflect.
    pub fn possible(&self, key: Key, view: View) -> Vec<Id> {
        fixed_point(|known| self.values(key, view, None, known))
    }

    /// The values that the name, block or attribute `key` may have had when the simulated `operation` ran.
    fn found_by(&self, operation: &Operation, key: Key, known: &mut Memo) -> Vec<Id> {
        let memo = (operation.id, key);
        if known.visited.insert(memo) {
            let values = self.values(key, View::since(operation.span.start), Some(operation), known);
            known.found.insert(memo, values);
        }
        known.found.get(&memo).cloned().unwrap_or_default()
    }

    fn values(&self, key: Key, view: View, reader: Option<&Operation>, known: &mut Memo) -> Vec<Id> {
        let seen =
            self.writes(key).filter(|(operation, _)| operation.is_certain() && view.includes(operation));
        let floor = seen.map(|(operation, _)| operation.span.start).max();
        let mut values = Vec::from_iter(floor.is_none().then_some(NOTHING));
        // An fsync guarantees a name only while the file has it.
        let is_unvouched = matches!(key, Key::Name(..))
            && self
                .writes(key)
                .any(|(operation, _)| operation.is_exposed && Some(operation.span.start) > floor);
        for (operation, value) in self.writes(key) {
            if reader
                .is_some_and(|reader| operation.span.start > reader.span.end || operation.id == reader.id)
            {
                continue;
            }
            let is_overwritten = Some(operation.span.end) < floor;
            if self.is_half_done(operation, key, value)
                || is_unvouched && Some(operation.span.start) < floor && operation.is_exposed
            {
                values.extend(self.found_by(operation, key, known).iter().filter(|id| **id != NOTHING));
                values.extend((operation.is_exposed && !is_overwritten).then_some(NOTHING));
            } else if is_overwritten {
                continue;
            }
            match value {
                Value::Is(value) => values.push(value),
                Value::Own => values.push(operation.id),
                Value::MovedFrom(old) => {
                    values.extend(self.found_by(operation, old, known).iter().filter(|id| **id != NOTHING))
                }
                Value::MovedTo(new) => {
                    let replaced = self.found_by(operation, new, known);
                    values.push(NOTHING);
                    if replaced != [NOTHING] {
                        values.extend(
                            self.found_by(operation, key, known).iter().filter(|id| replaced.contains(id)),
                        );
                    }
                }
            }
        }
        values.sort_unstable();
        values.dedup();
        values
    }

    /// Returns the inodes that the simulated volume must still have under some name: their creation was
    /// acknowledged, and no operation can have removed or replaced them.
    pub fn survivors(&self) -> Vec<Id> {
        let creates = |operation: &&Operation| matches!(operation.writes[..], [(Key::Name(..), Value::Own)]);
        let made = self.operations.iter().filter(creates).filter(|operation| operation.is_certain());
        let mut survivors: Vec<Id> = made.map(|operation| operation.id).collect();
        let victims: Vec<Id> = self.operations.iter().flat_map(|operation| self.victims(operation)).collect();
        survivors.retain(|id| !victims.contains(id));
        survivors
    }

    /// The inodes from which a simulated operation may have permanently removed a name.
    fn victims(&self, operation: &Operation) -> Vec<Id> {
        let removals = operation.writes.iter().filter(|write| match write {
            (Key::Name(..), Value::Is(NOTHING) | Value::MovedFrom(_)) => true,
            // The file may be hidden behind the one that it was to replace.
            (_, Value::MovedTo(new)) => {
                self.is_distributed
                    && !operation.is_certain()
                    && fixed_point(|known| self.found_by(operation, *new, known)) != [NOTHING]
            }
            _ => false,
        });
        removals
            .flat_map(|(key, _)| fixed_point(|known| self.found_by(operation, *key, known)))
            .filter(|id| *id != NOTHING)
            .collect()
    }

    /// Whether a simulated rename of this inode may have been undone after another operation had reused its
    /// old name, which can leave the inode without a name.
    pub fn may_be_crowded_out(&self, inode: Id) -> bool {
        self.operations.iter().filter(|rename| !rename.is_certain()).any(|rename| {
            let [(old, Value::MovedTo(_)), _] = rename.writes[..] else { return false };
            fixed_point(|known| self.found_by(rename, old, known)).contains(&inode)
                && self
                    .writes(old)
                    .any(|(other, _)| other.id != rename.id && other.span.end > rename.span.start)
        })
    }

    /// Whether a power cut may have undone an inode's creation on some bricks.
    pub fn is_creation_exposed(&self, inode: Id) -> bool {
        self.operations.iter().any(|operation| operation.id == inode && operation.is_exposed)
    }

    /// Whether the only simulated operations that may have removed a name of this inode are unacknowledged
    /// renames that had it as their target.
    pub fn is_half_replaced(&self, inode: Id) -> bool {
        let mut removals =
            self.operations.iter().filter(|operation| self.victims(operation).contains(&inode));
        self.is_condemned(inode)
            && removals.all(|removal| !removal.is_acknowledged && removal.writes.len() == 2)
    }

    /// Whether any simulated operation may have tried to remove the inode. A removal that reached only some
    /// bricks may have deleted just the good copies.
    pub fn is_condemned(&self, inode: Id) -> bool {
        self.operations.iter().any(|operation| self.victims(operation).contains(&inode))
    }
}
