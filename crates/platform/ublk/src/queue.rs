//! Receives a device's requests and completes them, in batches on an io_uring.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::FileExt;

use block::Buffer;
use io_uring::{IoUring, opcode, types};
use rustix::io::Errno;
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use crate::abi::{self, IoCommand, IoDescriptor};
use crate::{DEPTH, TRANSFER_BYTES_MAX};

const DESCRIPTORS_BYTES: usize = DEPTH as usize * size_of::<IoDescriptor>();

/// Identifies a request until it is completed.
#[derive(Debug)]
pub struct Tag(u16);

#[derive(Debug)]
pub enum Operation {
    Read,
    Write(Buffer),
    Flush,
    Discard,
    WriteZeroes { may_unmap: bool },
}

#[derive(Debug)]
pub struct Request {
    pub tag: Tag,
    pub operation: Operation,
    pub offset_bytes: u64,
    pub len_bytes: u64,
}

/// The queue of a device. Its descriptor is readable while requests wait.
///
/// The first [`submit`](Self::submit) binds it to the calling thread. A write gets its buffer only when its length is
/// known, so an idle queue has none.
pub struct Queue {
    ring: IoUring,
    file: File,
    /// The kernel's table of requests, indexed by tag.
    descriptors: *const IoDescriptor,
}

// SAFETY: the queue owns the mapping behind `descriptors`.
unsafe impl Send for Queue {}

impl Queue {
    /// Prepares to serve the character device `file`.
    pub fn new(file: File) -> io::Result<Self> {
        let ring = IoUring::builder().setup_coop_taskrun().setup_submit_all().build(2 * u32::from(DEPTH))?;
        // SAFETY: the kernel chooses the address, so nothing is overlaid.
        let descriptors: *const IoDescriptor = unsafe {
            mmap(std::ptr::null_mut(), DESCRIPTORS_BYTES, ProtFlags::READ, MapFlags::SHARED, &file, 0)?
        }
        .cast();
        let mut queue = Self { ring, file, descriptors };
        (0..DEPTH).for_each(|tag| queue.push_command(abi::FETCH_REQ, tag, 0));
        Ok(queue)
    }

    fn descriptor(&self, tag: u16) -> IoDescriptor {
        assert!(tag < DEPTH);
        // SAFETY: the entry is inside the mapping, and the kernel leaves it alone while the server has the tag.
        unsafe { self.descriptors.add(tag.into()).read_volatile() }
    }

    fn push_command(&mut self, operation: u32, tag: u16, result: i32) {
        let command = zerocopy::transmute!(IoCommand { q_id: 0, tag, result, addr: 0 });
        let file = types::Fd(self.file.as_raw_fd());
        let entry = opcode::UringCmd16::new(file, operation).cmd(command).build().user_data(tag.into());
        // SAFETY: the command refers to no memory.
        unsafe { self.ring.submission().push(&entry) }.expect("each tag has at most one command");
    }

    /// Passes the completions to the kernel.
    pub fn submit(&mut self) -> io::Result<()> {
        while !self.ring.submission().is_empty() {
            if let Err(error) = self.ring.submit()
                && !matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::AGAIN))
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns waiting requests, without blocking. `has_room` is given the length of each one's data, and returns
    /// whether the batch may have another.
    ///
    /// # Errors
    /// If the kernel refuses a command.
    pub fn receive(&mut self, mut has_room: impl FnMut(u64) -> bool) -> io::Result<Vec<Request>> {
        let mut requests: Vec<Request> = Vec::new();
        loop {
            let Some(completion) = self.ring.completion().next() else { return Ok(requests) };
            let tag = completion.user_data() as u16;
            match completion.result() {
                abi::RES_OK => requests.extend(self.decode(tag)),
                // The device has been stopped.
                error if error == -Errno::NODEV.raw_os_error() => continue,
                error => return Err(io::Error::from_raw_os_error(-error)),
            }
            if !has_room(u64::from(self.descriptor(tag).nr_sectors) * 512) {
                return Ok(requests);
            }
        }
    }

    fn copy_of_write(&self, tag: u16, len_bytes: u64) -> Option<Buffer> {
        let mut data: Buffer =
            (len_bytes <= TRANSFER_BYTES_MAX.into()).then(|| Buffer::new(len_bytes as usize))?;
        self.file.read_exact_at(&mut data, abi::data_offset(tag)).is_ok().then_some(data)
    }

    /// Fails the request and returns `None` if it cannot be served.
    fn decode(&mut self, tag: u16) -> Option<Request> {
        let IoDescriptor { op_flags, nr_sectors, start_sector, .. } = self.descriptor(tag);
        let len_bytes = u64::from(nr_sectors) * 512;
        let operation = match op_flags as u8 {
            abi::OP_READ => Some(Operation::Read),
            abi::OP_WRITE => self.copy_of_write(tag, len_bytes).map(Operation::Write),
            abi::OP_FLUSH => Some(Operation::Flush),
            abi::OP_DISCARD => Some(Operation::Discard),
            abi::OP_WRITE_ZEROES => {
                Some(Operation::WriteZeroes { may_unmap: op_flags & abi::IO_F_NOUNMAP == 0 })
            }
            _ => None,
        };
        let Some(operation) = operation else {
            self.complete(Tag(tag), Err(Errno::IO));
            return None;
        };
        Some(Request { tag: Tag(tag), operation, offset_bytes: start_sector.saturating_mul(512), len_bytes })
    }

    /// Queues the completion of a request for the next [`submit`](Self::submit). A read needs all of its data.
    pub fn complete(&mut self, Tag(tag): Tag, outcome: Result<Option<Buffer>, Errno>) {
        let IoDescriptor { op_flags, nr_sectors, .. } = self.descriptor(tag);
        let len = nr_sectors as usize * 512;
        let copies = |data: &[u8]| self.file.write_all_at(data, abi::data_offset(tag)).is_ok();
        let result: i32 = match (op_flags as u8, outcome) {
            (_, Err(errno)) => -errno.raw_os_error(),
            (abi::OP_READ, Ok(data))
                if !data.as_ref().and_then(|data| data.get(..len)).is_some_and(copies) =>
            {
                -Errno::IO.raw_os_error()
            }
            (abi::OP_READ | abi::OP_WRITE, Ok(_)) => len as i32,
            (_, Ok(_)) => 0,
        };
        self.push_command(abi::COMMIT_AND_FETCH_REQ, tag, result);
    }
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the ring keeps its descriptor open.
        unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and no reference to it exists.
        let _ = unsafe { munmap(self.descriptors.cast_mut().cast(), DESCRIPTORS_BYTES) };
    }
}
