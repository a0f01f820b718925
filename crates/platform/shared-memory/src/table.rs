//! A table of fixed-size records in shared memory, which survives a worker crash.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::mm::{MapFlags, MremapFlags, ProtFlags, mmap, mremap, munmap};

const CAPACITY_MIN: usize = 1024;

/// The position of a record in its [`Table`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Slot(usize);

/// A table of records of `WORDS` words each, stored in a memfd that the supervisor can keep.
///
/// The first word of a record is never 0 and is written last, so a killed process leaves each record either
/// complete or absent. Only growing and shrinking the table need system calls.
#[derive(Debug)]
pub struct Table<const WORDS: usize> {
    file: File,
    base: *mut [AtomicU64; WORDS],
    capacity: usize,
    /// One more than the highest index at which a record is stored.
    end: usize,
    /// The unused record indexes below the highest one in use. The lowest is reused first, which lets the
    /// table shrink.
    free: BTreeSet<usize>,
}

// SAFETY: the table owns its mapping, which is not tied to a thread.
unsafe impl<const WORDS: usize> Send for Table<WORDS> {}

impl<const WORDS: usize> Table<WORDS> {
    const RECORD_BYTES: usize = size_of::<[AtomicU64; WORDS]>();

    /// Creates an empty table of records in shared memory (a memfd). `name` appears in /proc/PID/fd.
    pub fn new(name: &str) -> io::Result<Self> {
        Self::inherit(memfd_create(name, MemfdFlags::CLOEXEC)?)
    }

    /// Maps the table of records that the daemon's previous worker process left in the memfd `fd`.
    pub fn inherit(fd: OwnedFd) -> io::Result<Self> {
        let file = File::from(fd);
        let capacity = (file.metadata()?.len() as usize / Self::RECORD_BYTES).max(CAPACITY_MIN);
        let bytes = capacity * Self::RECORD_BYTES;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        file.set_len(bytes as u64)?;
        // SAFETY: the kernel chooses the address, so nothing is overlaid.
        let base = unsafe { mmap(std::ptr::null_mut(), bytes, access, MapFlags::SHARED, &file, 0)? }.cast();
        let mut table = Self { file, base, capacity, end: capacity, free: BTreeSet::new() };
        table.end = table.iter().last().map_or(0, |(slot, _)| slot.0 + 1);
        table.free = (0..table.end).filter(|at| table.get(Slot(*at))[0] == 0).collect();
        Ok(table)
    }

    fn records(&self) -> &[[AtomicU64; WORDS]] {
        // SAFETY: `capacity` records are mapped at the page-aligned `base`, and the mapping only changes through `&mut self`.
        unsafe { std::slice::from_raw_parts(self.base, self.capacity) }
    }

    fn resize(&mut self, capacity: usize) -> io::Result<()> {
        let old = self.capacity * Self::RECORD_BYTES;
        let new = capacity * Self::RECORD_BYTES;
        self.file.set_len(old.max(new) as u64)?;
        // SAFETY: this is the whole mapping, and `&mut self` excludes references into it.
        self.base = unsafe { mremap(self.base.cast(), old, new, MremapFlags::MAYMOVE)? }.cast();
        self.capacity = capacity;
        self.file.set_len(new as u64)
    }

    /// Iterates over the records stored in this shared-memory table, each with its position, in ascending
    /// order of position.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, [u64; WORDS])> {
        (0..self.end).map(|at| (Slot(at), self.get(Slot(at)))).filter(|(_, record)| record[0] != 0)
    }

    /// Reads the record at position `slot` of this shared-memory table. Its first word is 0 if no record is
    /// stored there.
    pub fn get(&self, slot: Slot) -> [u64; WORDS] {
        self.records()[slot.0].each_ref().map(|word| word.load(Acquire))
    }

    /// Stores a record at the lowest free position of this shared-memory table, and returns that position.
    /// The record's first word must not be 0, which marks a free position.
    ///
    /// # Panics
    /// If memory is exhausted.
    pub fn insert(&mut self, record: [u64; WORDS]) -> Slot {
        debug_assert_ne!(record[0], 0, "0 marks an unused slot");
        let at = self.free.pop_first().unwrap_or(self.end);
        if at == self.capacity {
            self.resize(2 * self.capacity).expect("memory for a shared table");
        }
        self.end = self.end.max(at + 1);
        for (word, value) in self.records()[at].iter().zip(record).rev() {
            word.store(value, Release);
        }
        Slot(at)
    }

    /// Atomically sets word number `word` of the record at position `slot` of this shared-memory table.
    pub fn set(&mut self, slot: Slot, word: usize, value: u64) {
        self.records()[slot.0][word].store(value, Release);
    }

    /// Frees a slot, and shrinks the table if less than a quarter of it is needed.
    pub fn remove(&mut self, slot: Slot) {
        self.set(slot, 0, 0);
        self.free.insert(slot.0);
        while self.free.last().is_some_and(|last| last + 1 == self.end) {
            self.free.pop_last();
            self.end -= 1;
        }
        if self.capacity > CAPACITY_MIN && self.end < self.capacity / 4 {
            // A table that cannot shrink still works.
            let _ = self.resize((2 * self.end).max(CAPACITY_MIN));
        }
    }
}

impl<const WORDS: usize> AsFd for Table<WORDS> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl<const WORDS: usize> Drop for Table<WORDS> {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and nothing refers to it any more.
        let _ = unsafe { munmap(self.base.cast(), self.capacity * Self::RECORD_BYTES) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_finds_the_records_and_memory_is_returned() {
        let mut table = Table::<2>::new("test").unwrap();
        let slots: Vec<_> = (1..=10_000).map(|key| table.insert([key, 0])).collect();
        table.remove(slots[0]);
        table.set(slots[1], 1, 7);
        let duplicate = table.as_fd().try_clone_to_owned().unwrap();
        drop(table);

        let mut table = Table::<2>::inherit(duplicate).unwrap();
        assert_eq!(table.iter().count(), 9_999);
        assert_eq!(table.iter().next(), Some((slots[1], [2, 7])));
        assert_eq!(table.insert([1, 1]), slots[0]);
        slots[1..].iter().for_each(|slot| table.remove(*slot));
        assert_eq!(table.iter().collect::<Vec<_>>(), [(slots[0], [1, 1])]);
        assert_eq!(table.file.metadata().unwrap().len(), 16 * CAPACITY_MIN as u64);
    }
}
