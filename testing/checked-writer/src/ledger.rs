//! Tracks acknowledged writes and checks that a disk contains them.
//!
//! `checked-writer scatter` prints `w BLOCK COUNT VERSION` when a write is acknowledged, `s NUMBER` when a flush
//! starts, and `f NUMBER` when it is acknowledged. Writes reported before a flush's `s` are durable once its
//! `f` appears. Versions increase and each block belongs to one writer thread, so a block must hold its last
//! acknowledged version or a later one.

use std::collections::HashMap;

use crate::contents::{BLOCK_BYTES, version_of_block};

/// The writes that a disk must contain: for each block, the last acknowledged version and the last flushed one.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    acknowledged: HashMap<u64, u64>,
    flushed: HashMap<u64, u64>,
    /// For each flush in progress, the last acknowledged write of each block at the time when the flush
    /// started.
    flushing: HashMap<u64, HashMap<u64, u64>>,
    /// The number of acknowledged test writes, and the number of acknowledged flushes.
    pub counts: (u64, u64),
}

impl Ledger {
    /// Records the write or flush that one complete output line of the writer reports.
    ///
    /// # Panics
    /// If the line is malformed.
    #[track_caller]
    pub fn record(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |at: usize| -> u64 {
            words
                .get(at)
                .and_then(|word| word.parse().ok())
                .unwrap_or_else(|| panic!("unexpected line from the writer: {line:?}"))
        };
        match words[0] {
            "w" => {
                for block in number(1)..number(1) + number(2) {
                    self.acknowledged.insert(block, number(3));
                }
                self.counts.0 += 1;
            }
            "s" => drop(self.flushing.insert(number(1), self.acknowledged.clone())),
            "f" => {
                for (block, version) in
                    self.flushing.remove(&number(1)).expect("a flush begins before it ends")
                {
                    let known = self.flushed.entry(block).or_default();
                    *known = version.max(*known);
                }
                self.counts.1 += 1;
            }
            _ => panic!("unexpected line from the writer: {line:?}"),
        }
    }

    /// Stops expecting the acknowledged writes that were never flushed, because they may be lost if all nodes
    /// lose power at once.
    pub fn forget_unflushed(&mut self) {
        self.acknowledged = self.flushed.clone();
        self.flushing.clear();
    }

    /// Checks a disk image against the acknowledged test writes, and returns one message for each block that
    /// holds neither its last acknowledged write nor a later one.
    pub fn faults(&self, disk: &[u8]) -> Vec<String> {
        let mut faults = Vec::new();
        for (&block, &owed) in &self.acknowledged {
            let at = usize::try_from(block).expect("a disk in memory") * BLOCK_BYTES;
            match disk.get(at..at + BLOCK_BYTES).and_then(|bytes| version_of_block(bytes, block)) {
                Some(version) if version >= owed => {}
                Some(version) => {
                    faults.push(format!("block {block}: {owed:#x} was acknowledged, found {version:#x}"))
                }
                None => {
                    faults.push(format!("block {block}: {owed:#x} was acknowledged, found no whole write"))
                }
            }
        }
        faults.sort();
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::Ledger;
    use crate::contents::{BLOCK_BYTES, block};

    fn disk(versions: [u64; 2]) -> Vec<u8> {
        [block(0, versions[0]), block(1, versions[1])].concat()
    }

    #[test]
    fn an_older_version_is_a_loss_and_a_later_one_is_not() {
        let mut ledger = Ledger::default();
        for line in ["w 0 2 5", "s 1", "w 1 1 6", "f 1", "s 2"] {
            ledger.record(line);
        }
        assert_eq!(ledger.faults(&disk([5, 6])), Vec::<String>::new());
        assert_eq!(ledger.faults(&disk([9, 9])), Vec::<String>::new());
        assert_eq!(ledger.faults(&disk([4, 6])).len(), 1);
        assert_eq!(ledger.faults(&disk([5, 5])).len(), 1);
        assert_eq!(ledger.faults(&disk([5, 6])[..BLOCK_BYTES]).len(), 1, "beyond the end");
        ledger.forget_unflushed();
        assert_eq!(ledger.faults(&disk([5, 5])), Vec::<String>::new());
        assert_eq!(ledger.faults(&disk([5, 4])).len(), 1);
    }
}
