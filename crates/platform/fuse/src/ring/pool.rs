//! The memory from which the kernel picks the payload buffers of a zero-copy queue.

use std::io;
use std::ops::{Deref, DerefMut};

use io_uring::IoUring;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};

use super::command::Command;
use super::execute;
use crate::device::Device;

/// The memory is never freed, because the kernel may use it for as long as the file system is mounted.
#[derive(Clone, Copy, Debug)]
pub struct Pool {
    address: usize,
    bytes: usize,
    buffer_bytes: usize,
}

/// The buffer of a pool that belongs to one request.
#[derive(Debug)]
pub struct PoolBuffer {
    address: usize,
    len: usize,
}

impl Pool {
    /// Creates `queue` with zero copy and one buffer for each of its entries. Returns `None` if the kernel refuses
    /// zero copy, as it does without `CAP_SYS_ADMIN`. The first entry then creates an ordinary queue.
    pub fn add(device: &Device, queue: u16, entries: usize, buffer_bytes: usize) -> io::Result<Option<Self>> {
        let mut ring = IoUring::builder().build(2)?;
        // SAFETY: the command refers to no memory.
        let added = unsafe { execute(&mut ring, &Command::new(queue).add_zero_copy_queue(device)) }?;
        if added < 0 {
            tracing::info!(queue, why = %io::Error::from_raw_os_error(-added), "FUSE refuses zero copy, so reads are copied");
            return Ok(None);
        }
        let (bytes, access) = (entries * buffer_bytes, ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: the mapping is new.
        let address = unsafe { mmap_anonymous(std::ptr::null_mut(), bytes, access, MapFlags::PRIVATE) }?
            .expose_provenance();
        // SAFETY: the mapping is never removed.
        match unsafe { execute(&mut ring, &Command::new(queue).add_pool(device, address, bytes)) }? {
            0.. => Ok(Some(Self { address, bytes, buffer_bytes })),
            error => Err(io::Error::from_raw_os_error(-error)),
        }
    }

    /// Up to `len` bytes of the buffer at `offset`.
    ///
    /// # Safety
    /// The result may be dereferenced only while the caller's request has that buffer. The kernel also reports offset
    /// 0 for a request that has none, because neither it nor its reply has a payload to copy.
    pub(super) unsafe fn buffer(self, offset: u32, len: usize) -> PoolBuffer {
        let offset = (offset as usize).min(self.bytes);
        PoolBuffer {
            address: self.address + offset,
            len: len.min(self.buffer_bytes).min(self.bytes - offset),
        }
    }
}

impl Deref for PoolBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: see `Pool::buffer`.
        unsafe { std::slice::from_raw_parts(std::ptr::with_exposed_provenance(self.address), self.len) }
    }
}

impl DerefMut for PoolBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: see `Pool::buffer`.
        unsafe {
            std::slice::from_raw_parts_mut(std::ptr::with_exposed_provenance_mut(self.address), self.len)
        }
    }
}
