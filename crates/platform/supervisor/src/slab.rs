//! A fixed number of equal byte buffers in shared memory, which survive a worker crash.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Acquire, Release};

use parking_lot::{Mutex, MutexGuard};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

/// The start of each buffer. A buffer is in use if its length is not 0.
#[repr(C, align(64))]
struct Header {
    length: AtomicU32,
    tag: AtomicU32,
}

/// The buffers in one memfd. Only the pages that have been written take memory.
#[derive(Debug)]
pub struct Slab {
    base: *mut u8,
    count: usize,
    stride: usize,
    /// The latest is reused first, because its pages are resident.
    free: Mutex<Vec<usize>>,
}

// SAFETY: the slab owns its mapping, and each part of it is reached only through one `SlabBuffer`.
unsafe impl Send for Slab {}
// SAFETY: as above.
unsafe impl Sync for Slab {}

impl Slab {
    /// Maps `count` buffers of at least `capacity` bytes. The memfd is empty, or an earlier worker has used it with
    /// the same numbers. Also returns the buffers which that worker has left.
    ///
    /// # Errors
    /// From ftruncate(2) and mmap(2), or if the memfd has another size.
    pub fn open(fd: OwnedFd, count: usize, capacity: u32) -> io::Result<(Arc<Self>, Vec<SlabBuffer>)> {
        let file = File::from(fd);
        let stride = (size_of::<Header>() + capacity as usize).next_multiple_of(align_of::<Header>());
        let bytes = count.checked_mul(stride).ok_or(io::ErrorKind::InvalidInput)?;
        if ![0, bytes as u64].contains(&file.metadata()?.len()) {
            return Err(io::Error::other("the previous worker's buffers have another size"));
        }
        file.set_len(bytes as u64)?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses the address, so nothing is overlaid.
        let base: *mut u8 =
            unsafe { mmap(std::ptr::null_mut(), bytes, access, MapFlags::SHARED, &file, 0)? }.cast();
        let slab = Arc::new(Self { base, count, stride, free: Mutex::default() });
        let (unused, left): (Vec<SlabBuffer>, Vec<SlabBuffer>) = (0..count)
            .map(|index| SlabBuffer { slab: Arc::clone(&slab), index })
            .partition(|it| it.bytes().is_empty());
        unused.into_iter().for_each(SlabBuffer::free);
        Ok((slab, left))
    }

    fn unused(&self) -> MutexGuard<'_, Vec<usize>> {
        self.free.lock()
    }

    /// The number of bytes that each buffer can hold.
    pub const fn capacity(&self) -> usize {
        self.stride - size_of::<Header>()
    }

    /// Takes an empty buffer, unless all are in use.
    pub fn allocate(self: &Arc<Self>) -> Option<SlabBuffer> {
        Some(SlabBuffer { index: self.unused().pop()?, slab: Arc::clone(self) })
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and every buffer holds a reference to the slab.
        let _ = unsafe { munmap(self.base.cast(), self.count * self.stride) };
    }
}

/// One buffer of a [`Slab`]. Dropping it leaves its contents to the next worker.
#[derive(Debug)]
pub struct SlabBuffer {
    slab: Arc<Slab>,
    index: usize,
}

impl SlabBuffer {
    fn header(&self) -> &Header {
        // SAFETY: the index is within the mapping, and the stride keeps the header aligned.
        unsafe { &*self.slab.base.add(self.index * self.slab.stride).cast() }
    }

    fn data(&self) -> *mut u8 {
        self.slab.base.wrapping_add(self.index * self.slab.stride + size_of::<Header>())
    }

    pub fn bytes(&self) -> &[u8] {
        let length = (self.header().length.load(Acquire) as usize).min(self.slab.capacity());
        // SAFETY: the range lies within this buffer, which changes only through `&mut self`.
        unsafe { std::slice::from_raw_parts(self.data(), length) }
    }

    /// Appends all of `parts`, or nothing if they do not fit or the process is killed.
    pub fn append(&mut self, parts: &[&[u8]]) -> bool {
        let mut length = self.bytes().len();
        // SAFETY: the range is this buffer's, and `&mut self` excludes other references to it.
        let all = unsafe { std::slice::from_raw_parts_mut(self.data(), self.slab.capacity()) };
        for part in parts {
            let Some(room) = all[length..].get_mut(..part.len()) else { return false };
            room.copy_from_slice(part);
            length += part.len();
        }
        self.header().length.store(length as u32, Release);
        true
    }

    /// A number for the worker's own use. It starts as 0.
    pub fn tag(&self) -> u32 {
        self.header().tag.load(Acquire)
    }

    pub fn set_tag(&mut self, tag: u32) {
        self.header().tag.store(tag, Release);
    }

    pub fn free(mut self) {
        self.header().length.store(0, Release);
        self.set_tag(0);
        self.slab.unused().push(self.index);
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    #[test]
    fn a_successor_finds_complete_appends_only() {
        let fd = memfd_create("test", MemfdFlags::CLOEXEC).unwrap();
        let (slab, _) = Slab::open(fd.try_clone().unwrap(), 2, 64).unwrap();
        let [mut kept, mut freed] = [(); 2].map(|()| slab.allocate().unwrap());
        assert!(slab.allocate().is_none());
        assert!(kept.append(&[b"ab", b"c"]) && freed.append(&[&[1; 64]]));
        assert!(!kept.append(&[b"d", &[0; 61]]));
        kept.set_tag(5);
        freed.set_tag(6);
        freed.free();
        drop((slab, kept));

        assert!(Slab::open(fd.try_clone().unwrap(), 1, 64).is_err());
        let (slab, left) = Slab::open(fd, 2, 64).unwrap();
        assert_eq!(left.iter().map(|it| (it.bytes(), it.tag())).collect::<Vec<_>>(), [(&b"abc"[..], 5)]);
        assert_eq!([(); 2].map(|()| slab.allocate().map(|it| it.tag())), [Some(0), None]);
    }
}
