//! Receives a device's requests and completes them, in batches on an io_uring.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use block::Buffer;
use io_uring::{IoUring, opcode, squeue, types};
use rustix::io::Errno;
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use crate::abi::{self, IoCommand, IoDescriptor};
use crate::{DEPTH, TRANSFER_BYTES_MAX};

/// The `user_data` of a no-op whose completion only makes the ring readable.
const REMINDER: u64 = u64::MAX;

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
    /// The tags and results of the fetches that have completed but were not looked at.
    arrived: VecDeque<(u16, i32)>,
    /// For each tag, the buffer that the kernel is filling with the data of a write.
    filling: Vec<Option<Buffer>>,
    /// The data of completed reads. The kernel copies it during the submission.
    replies: Vec<Buffer>,
}

// SAFETY: the queue owns the mapping behind `descriptors`.
unsafe impl Send for Queue {}

impl Queue {
    /// Prepares to serve the character device `file`.
    ///
    /// # Errors
    /// From io_uring_setup(2) and mmap(2).
    pub fn new(file: File) -> io::Result<Self> {
        let ring: IoUring =
            IoUring::builder().setup_coop_taskrun().setup_submit_all().build(2 * u32::from(DEPTH))?;
        // SAFETY: the kernel chooses the address, so nothing is overlaid.
        let descriptors: *const IoDescriptor = unsafe {
            mmap(std::ptr::null_mut(), DESCRIPTORS_BYTES, ProtFlags::READ, MapFlags::SHARED, &file, 0)?
        }
        .cast();
        let filling: Vec<Option<Buffer>> = (0..DEPTH).map(|_| None).collect();
        let mut queue: Self =
            Self { ring, file, descriptors, arrived: VecDeque::new(), filling, replies: Vec::new() };
        (0..DEPTH).for_each(|tag| queue.push_command(abi::FETCH_REQ, tag, 0, 0));
        Ok(queue)
    }

    fn descriptor(&self, tag: u16) -> IoDescriptor {
        assert!(tag < DEPTH);
        // SAFETY: the entry is inside the mapping, and the kernel leaves it alone while the server has the tag.
        unsafe { self.descriptors.add(tag.into()).read_volatile() }
    }

    fn push_command(&mut self, operation: u32, tag: u16, result: i32, addr: u64) {
        let command: [u8; 16] = zerocopy::transmute!(IoCommand { q_id: 0, tag, result, addr });
        let entry = opcode::UringCmd16::new(types::Fd(self.file.as_raw_fd()), operation).cmd(command);
        self.push(&entry.build().user_data(tag.into()));
    }

    fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: `filling` and `replies` keep the buffers that commands refer to.
        unsafe { self.ring.submission().push(entry) }.expect("each tag has at most one command");
    }

    /// Passes the completions to the kernel.
    ///
    /// # Errors
    /// From io_uring_enter(2).
    pub fn submit(&mut self) -> io::Result<()> {
        while !self.ring.submission().is_empty() {
            if let Err(error) = self.ring.submit()
                && !matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::AGAIN))
            {
                return Err(error);
            }
        }
        self.replies.clear();
        Ok(())
    }

    /// Returns waiting requests, without blocking. `has_room` is given the length of each one's data, and returns
    /// whether the batch may have another.
    ///
    /// # Errors
    /// If the kernel refuses a command.
    pub fn receive(&mut self, mut has_room: impl FnMut(u64) -> bool) -> io::Result<Vec<Request>> {
        let mut requests: Vec<Request> = Vec::new();
        self.reap(&mut requests)?;
        while let Some((tag, result)) = self.arrived.pop_front() {
            let len: u64 = (u64::from(self.descriptor(tag).nr_sectors) * 512).min(TRANSFER_BYTES_MAX.into());
            if result == abi::RES_NEED_GET_DATA {
                let addr: u64 =
                    self.filling[usize::from(tag)].insert(Buffer::new(len as usize)).as_mut_ptr() as u64;
                self.push_command(abi::NEED_GET_DATA, tag, 0, addr);
            } else {
                requests.extend(self.decode(tag, None));
            }
            if !has_room(len) {
                break;
            }
        }
        self.submit()?;
        self.reap(&mut requests)?;
        if !self.arrived.is_empty() {
            self.push(&opcode::Nop::new().build().user_data(REMINDER));
        }
        Ok(requests)
    }

    /// Empties the completion queue. Writes whose data has come go to `requests`, and all else to `arrived`.
    fn reap(&mut self, requests: &mut Vec<Request>) -> io::Result<()> {
        loop {
            let Some(completion) = self.ring.completion().next() else { return Ok(()) };
            if completion.user_data() == REMINDER {
                continue;
            }
            let tag: u16 = completion.user_data() as u16;
            match (completion.result(), self.filling[usize::from(tag)].take()) {
                (abi::RES_OK, Some(data)) => requests.extend(self.decode(tag, Some(data))),
                (result @ (abi::RES_OK | abi::RES_NEED_GET_DATA), _) => self.arrived.push_back((tag, result)),
                // The device has been stopped.
                (error, _) if error == -Errno::NODEV.raw_os_error() => {}
                (error, _) => return Err(io::Error::from_raw_os_error(-error)),
            }
        }
    }

    /// Fails the request and returns `None` if it cannot be served.
    fn decode(&mut self, tag: u16, data: Option<Buffer>) -> Option<Request> {
        let IoDescriptor { op_flags, nr_sectors, start_sector, .. } = self.descriptor(tag);
        let len_bytes: u64 = u64::from(nr_sectors) * 512;
        let operation: Operation = match (op_flags as u8, data) {
            (abi::OP_READ, _) => Operation::Read,
            // The kernel shortens a write that it could not copy whole, but would report all of it as written.
            (abi::OP_WRITE, Some(data)) if data.len() as u64 == len_bytes => Operation::Write(data),
            (abi::OP_FLUSH, _) => Operation::Flush,
            (abi::OP_DISCARD, _) => Operation::Discard,
            (abi::OP_WRITE_ZEROES, _) => {
                Operation::WriteZeroes { may_unmap: op_flags & abi::IO_F_NOUNMAP == 0 }
            }
            _ => {
                self.complete(Tag(tag), Err(Errno::IO));
                return None;
            }
        };
        Some(Request { tag: Tag(tag), operation, offset_bytes: start_sector.saturating_mul(512), len_bytes })
    }

    /// Queues the completion of a request for the next [`submit`](Self::submit). A read needs all of its data.
    pub fn complete(&mut self, Tag(tag): Tag, outcome: Result<Option<Buffer>, Errno>) {
        let IoDescriptor { op_flags, nr_sectors, .. } = self.descriptor(tag);
        let len: usize = nr_sectors as usize * 512;
        // The kernel demands an address even for a failed read, and does not use it.
        let mut addr: u64 = self.descriptors as u64;
        let result: i32 = match (op_flags as u8, outcome) {
            (_, Err(errno)) => -errno.raw_os_error(),
            (abi::OP_READ, Ok(Some(data))) if data.len() >= len => {
                addr = data.as_ptr() as u64;
                self.replies.push(data);
                len as i32
            }
            (abi::OP_READ, Ok(_)) => -Errno::IO.raw_os_error(),
            (abi::OP_WRITE, Ok(_)) => len as i32,
            (_, Ok(_)) => 0,
        };
        self.push_command(abi::COMMIT_AND_FETCH_REQ, tag, result, addr);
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
        // The kernel may still write to these.
        self.filling.drain(..).for_each(std::mem::forget);
        // SAFETY: this is the whole mapping, and no reference to it exists.
        let _ = unsafe { munmap(self.descriptors.cast_mut().cast(), DESCRIPTORS_BYTES) };
    }
}
