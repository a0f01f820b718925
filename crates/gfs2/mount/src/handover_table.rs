//! The state that a shared mount's worker leaves for its successor, in memory that the supervisor keeps.

use std::collections::hash_map::Entry;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use gfs2_fs::{HandoverKey, HandoverStore};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use shared_memory::{Slot, Table};

/// A record has the kind of its key, the key's three numbers and the value. Workers of later releases read it.
const WORDS: usize = 5;
const VALUE: usize = 4;

pub struct HandoverTable(Mutex<Records>);

/// Invariant: `slots` has the position of every record in `table`.
struct Records {
    table: Table<WORDS>,
    slots: FxHashMap<HandoverKey, Slot>,
}

fn encode(key: HandoverKey, value: u64) -> [u64; WORDS] {
    match key {
        HandoverKey::Restarts => [1, 0, 0, 0, value],
        HandoverKey::RecoveredGeneration => [2, 0, 0, 0, value],
        HandoverKey::Flock { ino, owner } => [3, ino, owner, 0, value],
        HandoverKey::PlockOwner { ino, owner, open_file } => [4, ino, owner, open_file, value],
        HandoverKey::PlockWait(number) => [5, number, 0, 0, value],
        HandoverKey::Mapping { ino, open_file } => [6, ino, open_file, 0, value],
        HandoverKey::WriteOffset(request) => [7, request, 0, 0, value],
        HandoverKey::Written(request) => [8, request, 0, 0, value],
    }
}

fn decode(record: [u64; WORDS]) -> Option<HandoverKey> {
    Some(match record {
        [1, ..] => HandoverKey::Restarts,
        [2, ..] => HandoverKey::RecoveredGeneration,
        [3, ino, owner, ..] => HandoverKey::Flock { ino, owner },
        [4, ino, owner, open_file, _] => HandoverKey::PlockOwner { ino, owner, open_file },
        [5, number, ..] => HandoverKey::PlockWait(number),
        [6, ino, open_file, ..] => HandoverKey::Mapping { ino, open_file },
        [7, request, ..] => HandoverKey::WriteOffset(request),
        [8, request, ..] => HandoverKey::Written(request),
        _ => return None,
    })
}

impl HandoverTable {
    pub fn new() -> io::Result<Self> {
        Self::index(Table::new("gfs2-handover")?)
    }

    /// # Errors
    /// `InvalidData` if a later release has stored a kind of record that this one does not know.
    pub fn inherit(memory: OwnedFd) -> io::Result<Self> {
        Self::index(Table::inherit(memory)?)
    }

    fn index(table: Table<WORDS>) -> io::Result<Self> {
        let unknown =
            |kind: u64| io::Error::new(io::ErrorKind::InvalidData, format!("unknown record of kind {kind}"));
        let slots =
            table.iter().map(|(slot, record)| Ok((decode(record).ok_or_else(|| unknown(record[0]))?, slot)));
        let slots = slots.collect::<io::Result<_>>()?;
        Ok(Self(Mutex::new(Records { table, slots })))
    }

    /// A descriptor of the memory, for the supervisor.
    pub fn descriptor(&self) -> io::Result<OwnedFd> {
        self.0.lock().table.as_fd().try_clone_to_owned()
    }
}

impl HandoverStore for HandoverTable {
    fn get(&self, key: HandoverKey) -> Option<u64> {
        let records = self.0.lock();
        records.slots.get(&key).map(|slot| records.table.get(*slot)[VALUE])
    }

    fn set(&self, key: HandoverKey, value: u64) {
        let Records { table, slots } = &mut *self.0.lock();
        match slots.entry(key) {
            Entry::Occupied(slot) => table.set(*slot.get(), VALUE, value),
            Entry::Vacant(slot) => drop(slot.insert(table.insert(encode(key, value)))),
        }
    }

    fn remove(&self, key: HandoverKey) -> Option<u64> {
        let Records { table, slots } = &mut *self.0.lock();
        let slot = slots.remove(&key)?;
        let value = table.get(slot)[VALUE];
        table.remove(slot);
        Some(value)
    }

    fn entries(&self) -> Vec<(HandoverKey, u64)> {
        let records = self.0.lock();
        records.slots.iter().map(|(key, slot)| (*key, records.table.get(*slot)[VALUE])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_reads_every_kind_of_key() {
        let table = HandoverTable::new().unwrap();
        let keys = [
            HandoverKey::Restarts,
            HandoverKey::RecoveredGeneration,
            HandoverKey::Flock { ino: 1, owner: 2 },
            HandoverKey::PlockOwner { ino: 1, owner: 2, open_file: 3 },
            HandoverKey::PlockWait(4),
            HandoverKey::Mapping { ino: 1, open_file: 3 },
            HandoverKey::WriteOffset(5),
            HandoverKey::Written(5),
        ];
        for (key, value) in keys.into_iter().zip(0..) {
            table.set(key, 100);
            table.set(key, value);
        }
        table.set(HandoverKey::Written(6), 7);
        assert_eq!(table.remove(HandoverKey::Written(6)), Some(7));
        let successor = HandoverTable::inherit(table.descriptor().unwrap()).unwrap();
        assert_eq!(keys.map(|key| successor.get(key).unwrap()), [0, 1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(successor.entries().len(), keys.len());
    }
}
