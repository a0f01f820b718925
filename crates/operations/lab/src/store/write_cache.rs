//! A simulated volatile write cache.
//!
//! Writes go to the file at once, and the data that they replace is saved. A power cut undoes all unflushed
//! writes, newest first, and then redoes a seeded random subset, oldest first. Any subset can therefore
//! survive, and flushed data is never affected.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::random::Random;

/// The capacity of a virtual disk's simulated write cache. Exceeding it flushes the cache, as a real disk's
/// cache is finite too.
const CAPACITY_BYTES: usize = 64 << 20;

/// An unflushed write, with the old and the new data.
#[derive(Debug)]
struct Write {
    offset: u64,
    before: Vec<u8>,
    after: Vec<u8>,
}

/// The unflushed writes of one file, oldest first.
#[derive(Debug)]
pub struct WriteCache {
    writes: Vec<Write>,
    bytes: usize,
    random: Random,
}

impl WriteCache {
    /// Creates an empty simulated disk write cache. `seed` selects which unflushed writes a simulated power
    /// cut loses.
    pub fn new(seed: u64) -> Self {
        Self { writes: Vec::new(), bytes: 0, random: Random::new(seed) }
    }

    /// Writes `bytes` to a virtual disk's backing file, and remembers the overwritten data so that a
    /// simulated power cut can undo the write.
    pub fn write(&mut self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut before = vec![0; bytes.len()];
        file.read_exact_at(&mut before, offset)?;
        file.write_all_at(bytes, offset)?;
        self.bytes += bytes.len();
        self.writes.push(Write { offset, before, after: bytes.to_vec() });
        if self.bytes > CAPACITY_BYTES {
            self.flush();
        }
        Ok(())
    }

    /// Empties the simulated write cache, so that all previous writes survive a simulated power cut.
    pub fn flush(&mut self) {
        self.writes.clear();
        self.bytes = 0;
    }

    /// Simulates a power cut. Returns the number of lost writes and the total number of unflushed ones.
    pub fn lose(&mut self, file: &File) -> io::Result<(usize, usize)> {
        for write in self.writes.iter().rev() {
            file.write_all_at(&write.before, write.offset)?;
        }
        let total = self.writes.len();
        let mut lost = 0;
        for write in &self.writes {
            if self.random.bits() & 1 == 0 {
                lost += 1;
            } else {
                file.write_all_at(&write.after, write.offset)?;
            }
        }
        self.flush();
        Ok((lost, total))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::WriteCache;

    fn content(file: &std::fs::File) -> Vec<u8> {
        let mut bytes = vec![0; 32];
        file.read_exact_at(&mut bytes, 0).expect("a file of 32 bytes");
        bytes
    }

    #[test]
    fn flushed_writes_stay_and_the_rest_is_some_subset() {
        let mut survivors = std::collections::BTreeSet::new();
        for seed in 0..64 {
            let file = tempfile::tempfile().expect("a file");
            file.set_len(32).expect("32 bytes");
            let mut unflushed = WriteCache::new(seed);
            unflushed.write(&file, 0, &[1; 16]).expect("write");
            unflushed.flush();
            unflushed.write(&file, 0, &[2; 8]).expect("write");
            unflushed.write(&file, 4, &[3; 8]).expect("write");
            assert_eq!(content(&file)[..16], [2, 2, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3, 1, 1, 1, 1]);
            let (lost, total) = unflushed.lose(&file).expect("write");
            assert_eq!(total, 2);
            survivors.insert((lost, content(&file)));
        }
        let both = [vec![2; 4], vec![3; 8], vec![1; 4], vec![0; 16]].concat();
        let first = [vec![2; 8], vec![1; 8], vec![0; 16]].concat();
        let second = [vec![1; 4], vec![3; 8], vec![1; 4], vec![0; 16]].concat();
        let none = [vec![1; 16], vec![0; 16]].concat();
        assert_eq!(survivors, [(0, both), (1, first), (1, second), (2, none)].into());
    }
}
