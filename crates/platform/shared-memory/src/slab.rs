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

// SAFETY: the slab owns its mapping, and only one `SlabBuffer` changes each part, beyond the bytes that it has shared.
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
        let (unused, left): (Vec<SlabBuffer>, Vec<SlabBuffer>) =
            (0..count).map(|index| SlabBuffer::new(&slab, index)).partition(|it| it.bytes().is_empty());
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
        let index = self.unused().pop()?;
        Some(SlabBuffer::new(self, index))
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and every buffer holds a reference to the slab.
        let _ = unsafe { munmap(self.base.cast(), self.count * self.stride) };
    }
}

/// The memory of one buffer. It can be allocated again once it is empty and nothing refers to it.
#[derive(Debug)]
struct Place {
    slab: Arc<Slab>,
    index: usize,
}

impl Place {
    fn header(&self) -> &Header {
        // SAFETY: the index is within the mapping, and the stride keeps the header aligned.
        unsafe { &*self.slab.base.add(self.index * self.slab.stride).cast() }
    }

    fn data(&self) -> *mut u8 {
        self.slab.base.wrapping_add(self.index * self.slab.stride + size_of::<Header>())
    }

    fn length(&self) -> usize {
        (self.header().length.load(Acquire) as usize).min(self.slab.capacity())
    }

    /// `length` must be an earlier result of [`Self::length`].
    fn prefix(&self, length: usize) -> &[u8] {
        // SAFETY: the range lies within this buffer, and appended bytes never change while the place is referenced.
        unsafe { std::slice::from_raw_parts(self.data(), length) }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.length() == 0 {
            self.slab.unused().push(self.index);
        }
    }
}

/// One buffer of a [`Slab`]. Dropping it leaves its contents to the next worker.
#[derive(Debug)]
pub struct SlabBuffer(Arc<Place>);

/// The bytes that a [`SlabBuffer`] had at one time.
struct SharedPrefix {
    place: Arc<Place>,
    length: usize,
}

impl AsRef<[u8]> for SharedPrefix {
    fn as_ref(&self) -> &[u8] {
        self.place.prefix(self.length)
    }
}

impl SlabBuffer {
    fn new(slab: &Arc<Slab>, index: usize) -> Self {
        Self(Arc::new(Place { slab: Arc::clone(slab), index }))
    }

    pub fn bytes(&self) -> &[u8] {
        self.0.prefix(self.0.length())
    }

    /// The present bytes, which stay readable after [`Self::free`].
    pub fn share(&self) -> impl AsRef<[u8]> + Send + use<> {
        SharedPrefix { place: Arc::clone(&self.0), length: self.0.length() }
    }

    /// Appends all of `parts`, or nothing if they do not fit or the process is killed.
    pub fn append(&mut self, parts: &[&[u8]]) -> bool {
        let place = &self.0;
        let start = self.0.length();
        // SAFETY: the range is the unused rest of this buffer, which only `&mut self` reaches.
        let rest =
            unsafe { std::slice::from_raw_parts_mut(place.data().add(start), place.slab.capacity() - start) };
        let mut added: usize = 0;
        for part in parts {
            let Some(room) = rest[added..].get_mut(..part.len()) else { return false };
            room.copy_from_slice(part);
            added += part.len();
        }
        place.header().length.store((start + added) as u32, Release);
        true
    }

    /// A number for the worker's own use. It starts as 0.
    pub fn tag(&self) -> u32 {
        self.0.header().tag.load(Acquire)
    }

    pub fn set_tag(&mut self, tag: u32) {
        self.0.header().tag.store(tag, Release);
    }

    pub fn free(mut self) {
        self.0.header().length.store(0, Release);
        self.set_tag(0);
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
        assert_eq!([(); 2].map(|()| slab.allocate()).map(|it| it.map(|it| it.tag())), [Some(0), None]);
    }

    #[test]
    fn a_shared_buffer_is_freed_at_once_but_reused_later() {
        let fd = memfd_create("test", MemfdFlags::CLOEXEC).unwrap();
        let (slab, _) = Slab::open(fd.try_clone().unwrap(), 1, 64).unwrap();
        let mut buffer = slab.allocate().unwrap();
        assert!(buffer.append(&[b"ab"]));
        let shared = buffer.share();
        assert!(buffer.append(&[b"c"]));
        buffer.free();
        assert!(Slab::open(fd, 1, 64).unwrap().1.is_empty() && slab.allocate().is_none());
        assert_eq!(shared.as_ref(), b"ab");
        drop(shared);
        assert!(slab.allocate().is_some());
    }
}
