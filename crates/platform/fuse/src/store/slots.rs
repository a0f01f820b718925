//! The memory of a request store: a sparse memfd that grows by equal slots, each for one request of any size.
//!
//! Successors of later releases read this layout. A slot has one page of headroom and 1 MiB. Its request starts
//! `WRITE_HEADROOM_BYTES` before the end of the headroom, as the kernel wrote it.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::ptr::NonNull;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use crate::abi::InHeader;
use crate::session::{MAX_WRITE_BYTES_MAX, WRITE_HEADROOM_BYTES};

const PAGE_BYTES: usize = 4096;
const SLOT_BYTES: usize = PAGE_BYTES + (1 << 20);
const REQUEST_OFFSET: usize = PAGE_BYTES - WRITE_HEADROOM_BYTES;
const _: () = assert!(PAGE_BYTES + MAX_WRITE_BYTES_MAX as usize <= SLOT_BYTES);

/// The file grows by this much, which is also a multiple of a page of 64 KiB.
const CHUNK_BYTES: usize = 16 * SLOT_BYTES;

/// The memory that the free slots of all sessions in this process may keep, apart from one slot of each class.
const IDLE_BYTES_MAX: usize = 16 << 20;
static IDLE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// How much of a slot is backed by memory: the headroom, and this power of two of pages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Class(usize);

impl Class {
    pub const LARGEST: Self = Self(8);

    /// The smallest class for a request of `len` bytes.
    pub fn of(len: usize) -> Self {
        let pages = len.saturating_sub(WRITE_HEADROOM_BYTES).div_ceil(PAGE_BYTES);
        Self(pages.next_power_of_two().ilog2() as usize)
    }

    fn bytes(self) -> usize {
        PAGE_BYTES + (PAGE_BYTES << self.0)
    }
}

/// Exclusive access to one slot. It must not outlive its [`Slots`].
#[derive(Debug)]
pub(super) struct Slot {
    base: NonNull<u8>,
    offset: u64,
}

// SAFETY: only this value refers to the slot's memory.
unsafe impl Send for Slot {}
// SAFETY: shared access only reads.
unsafe impl Sync for Slot {}

impl Slot {
    /// The room for the request.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the range is mapped, and changes only through `&mut self`.
        unsafe {
            std::slice::from_raw_parts(self.base.add(REQUEST_OFFSET).as_ptr(), SLOT_BYTES - REQUEST_OFFSET)
        }
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: the range is mapped, and `&mut self` excludes other references to it.
        unsafe {
            std::slice::from_raw_parts_mut(
                self.base.add(REQUEST_OFFSET).as_ptr(),
                SLOT_BYTES - REQUEST_OFFSET,
            )
        }
    }

    /// Copies `request` here. Its id comes last, so a killed process leaves no part of a request under that id.
    pub fn publish(&mut self, request: &[u8]) {
        const ID: usize = std::mem::offset_of!(InHeader, unique);
        let (front, rest) = request.split_at(ID);
        let (id, back) = rest.split_first_chunk().expect("the kernel writes a whole header");
        let bytes = self.bytes_mut();
        bytes[..ID].copy_from_slice(front);
        bytes[ID + id.len()..request.len()].copy_from_slice(back);
        // SAFETY: the id is aligned to 8 bytes, and nothing else refers to it.
        unsafe { AtomicU64::from_ptr(bytes[ID..].as_mut_ptr().cast()) }
            .store(u64::from_ne_bytes(*id), Release);
    }

    /// Faults the pages in. The kernel fails a request if its reader is killed during a page fault.
    fn populate(&mut self, class: Class) {
        for at in (0..class.bytes()).step_by(PAGE_BYTES) {
            // SAFETY: the byte lies in this slot, which holds no request.
            unsafe { self.base.add(at).write_volatile(0) };
        }
    }
}

/// Maps a memfd and hands out its slots.
#[derive(Debug)]
pub(super) struct Slots {
    file: File,
    lists: Mutex<Lists>,
}

#[derive(Debug, Default)]
struct Lists {
    chunks: Vec<Chunk>,
    /// The free slots of each class. The latest is reused first, because it is in the processor's cache.
    idle: [Vec<Slot>; Class::LARGEST.0 + 1],
    /// The free slots without memory.
    holes: Vec<Slot>,
}

#[derive(Debug)]
struct Chunk(NonNull<u8>);

// SAFETY: the mapping is not tied to a thread.
unsafe impl Send for Chunk {}

impl Drop for Chunk {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and no slot outlives it.
        let _ = unsafe { munmap(self.0.as_ptr().cast(), CHUNK_BYTES) };
    }
}

impl Lists {
    /// Maps the next chunk of `file`, and adds its slots to `holes`.
    fn map_chunk(&mut self, file: &File) -> io::Result<()> {
        let start = (self.chunks.len() * CHUNK_BYTES) as u64;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses the address, so nothing is overlaid.
        let base = unsafe { mmap(std::ptr::null_mut(), CHUNK_BYTES, access, MapFlags::SHARED, file, start)? };
        let base: NonNull<u8> = NonNull::new(base.cast()).expect("the kernel maps nothing at address 0");
        self.chunks.push(Chunk(base));
        // SAFETY: each slot lies in the mapping.
        let slot = |at: usize| Slot { base: unsafe { base.add(at) }, offset: start + at as u64 };
        self.holes.extend((0..CHUNK_BYTES).step_by(SLOT_BYTES).map(slot));
        Ok(())
    }
}

impl Slots {
    /// Also returns the slots that `memory` has already.
    pub fn open(memory: OwnedFd) -> io::Result<(Self, Vec<Slot>)> {
        let file = File::from(memory);
        let mut lists = Lists::default();
        let bytes = file.metadata()?.len();
        if !bytes.is_multiple_of(CHUNK_BYTES as u64) {
            let what =
                format!("the stored FUSE requests take {bytes} bytes, not a multiple of {CHUNK_BYTES}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        (0..bytes / CHUNK_BYTES as u64).try_for_each(|_| lists.map_chunk(&file))?;
        let used = std::mem::take(&mut lists.holes);
        Ok((Self { file, lists: lists.into() }, used))
    }

    pub fn take(&self, class: Class) -> io::Result<Slot> {
        let mut lists = self.lists.lock();
        if let Some(slot) = lists.idle[class.0].pop() {
            if !lists.idle[class.0].is_empty() {
                IDLE_BYTES.fetch_sub(class.bytes(), Relaxed);
            }
            return Ok(slot);
        }
        if lists.holes.is_empty() {
            self.file.set_len(((lists.chunks.len() + 1) * CHUNK_BYTES) as u64)?;
            lists.map_chunk(&self.file)?;
        }
        let mut slot = lists.holes.pop().expect("a chunk has slots");
        drop(lists);
        slot.populate(class);
        Ok(slot)
    }

    /// Frees a slot that was taken for `class`.
    pub fn release(&self, slot: Slot, class: Class) {
        let mut lists = self.lists.lock();
        let reserve = |idle: usize| Some(idle + class.bytes()).filter(|idle| *idle <= IDLE_BYTES_MAX);
        if lists.idle[class.0].is_empty() || IDLE_BYTES.try_update(Relaxed, Relaxed, reserve).is_ok() {
            return lists.idle[class.0].push(slot);
        }
        drop(lists);
        self.discard(slot);
    }

    /// Frees a slot and its memory.
    pub fn discard(&self, mut slot: Slot) {
        // Without its header, what is left of a request is never served.
        slot.publish(&[0; size_of::<InHeader>()]);
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        // A slot that keeps its memory still works.
        let _ = fallocate(&self.file, punch, slot.offset, SLOT_BYTES as u64);
        self.lists.lock().holes.push(slot);
    }
}

impl AsFd for Slots {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for Slots {
    fn drop(&mut self) {
        for (class, idle) in self.lists.get_mut().idle.iter().enumerate() {
            IDLE_BYTES.fetch_sub(idle.len().saturating_sub(1) * Class(class).bytes(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    #[test]
    fn a_class_holds_its_requests() {
        for (len, class) in
            [(40, 0), (80 + 4096, 0), (81 + 4096, 1), (80 + (512 << 10), 7), (80 + (1 << 20), 8)]
        {
            assert_eq!(Class::of(len), Class(class));
            assert!(REQUEST_OFFSET + len <= Class(class).bytes());
        }
    }

    #[test]
    fn the_memory_of_a_burst_is_returned() {
        let (slots, _) = Slots::open(memfd_create("test", MemfdFlags::CLOEXEC).unwrap()).unwrap();
        let used_bytes = || slots.file.metadata().unwrap().blocks() as usize * 512;
        let taken: Vec<Slot> = (0..40).map(|_| slots.take(Class::LARGEST).unwrap()).collect();
        assert!(used_bytes() >= 40 * SLOT_BYTES);
        taken.into_iter().for_each(|slot| slots.release(slot, Class::LARGEST));
        assert!(used_bytes() <= IDLE_BYTES_MAX + SLOT_BYTES, "{}", used_bytes());
    }
}
