//! Fixed-size records in shared memory, which a successor finds as its predecessor left them.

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

/// Records of `WORDS` words in a memfd. The first word of a record is never 0: it is written last, so a process that is killed
/// leaves each record complete or absent. Only doubling and halving the table take system calls.
#[derive(Debug)]
pub struct Table<const WORDS: usize> {
    file: File,
    base: *mut [AtomicU64; WORDS],
    capacity: usize,
    /// No slot from here on is used.
    end: usize,
    /// Unused slots below `end`. The lowest is reused first, which lets the table shrink.
    free: BTreeSet<usize>,
}

// SAFETY: the table owns its mapping, which is not tied to a thread.
unsafe impl<const WORDS: usize> Send for Table<WORDS> {}

impl<const WORDS: usize> Table<WORDS> {
    const RECORD_BYTES: usize = size_of::<[AtomicU64; WORDS]>();

    /// An empty table; `name` shows in /proc.
    ///
    /// # Errors
    /// From memfd_create(2) and mmap(2).
    pub fn new(name: &str) -> io::Result<Self> {
        Self::inherit(memfd_create(name, MemfdFlags::CLOEXEC)?)
    }

    /// The table that a dead predecessor had behind this descriptor.
    ///
    /// # Errors
    /// From ftruncate(2) and mmap(2).
    pub fn inherit(fd: OwnedFd) -> io::Result<Self> {
        let file = File::from(fd);
        let capacity = (file.metadata()?.len() as usize / Self::RECORD_BYTES).max(CAPACITY_MIN);
        let (bytes, access) = (capacity * Self::RECORD_BYTES, ProtFlags::READ | ProtFlags::WRITE);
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
        let (old, new) = (self.capacity * Self::RECORD_BYTES, capacity * Self::RECORD_BYTES);
        self.file.set_len(old.max(new) as u64)?;
        // SAFETY: this is the whole mapping, and `&mut self` excludes references into it.
        self.base = unsafe { mremap(self.base.cast(), old, new, MremapFlags::MAYMOVE)? }.cast();
        self.capacity = capacity;
        self.file.set_len(new as u64)
    }

    /// All records.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, [u64; WORDS])> {
        (0..self.end).map(|at| (Slot(at), self.get(Slot(at)))).filter(|(_, record)| record[0] != 0)
    }

    /// One record.
    pub fn get(&self, slot: Slot) -> [u64; WORDS] {
        self.records()[slot.0].each_ref().map(|word| word.load(Acquire))
    }

    /// Adds a record.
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

    /// Changes one word of a record.
    pub fn set(&mut self, slot: Slot, word: usize, value: u64) {
        self.records()[slot.0][word].store(value, Release);
    }

    /// Removes a record.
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
        let kept = table.as_fd().try_clone_to_owned().unwrap();
        drop(table);

        let mut table = Table::<2>::inherit(kept).unwrap();
        assert_eq!(table.iter().count(), 9_999);
        assert_eq!(table.iter().next(), Some((slots[1], [2, 7])));
        assert_eq!(table.insert([1, 1]), slots[0]);
        slots[1..].iter().for_each(|slot| table.remove(*slot));
        assert_eq!(table.iter().collect::<Vec<_>>(), [(slots[0], [1, 1])]);
        assert_eq!(table.file.metadata().unwrap().len(), 16 * CAPACITY_MIN as u64);
    }
}
