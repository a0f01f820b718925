//! FUSE over io_uring (`FUSE_OVER_IO_URING`, Documentation/filesystems/fuse/fuse-io-uring.rst). Each CPU has
//! its own queue, so a request is served on the caller's CPU without waking another.
//!
//! If the server dies, the requests that it has fetched but not answered are lost: the kernel cannot resend
//! them.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use block::Buffer;
use io_uring::types::Fd;
use io_uring::{IoUring, cqueue, opcode, squeue};
use rustix::io::Errno;
use rustix::thread::{CpuSet, sched_setaffinity};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout};

use crate::abi::{InHeader, OutHeader};
use crate::call::{Call, ReplyChannel};
use crate::device::Device;
use crate::session::{Message, Negotiated};

/// The id and payload length of a queue entry (`struct fuse_uring_ent_in_out`).
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct EntryInOut {
    flags: u64,
    commit_id: u64,
    payload_bytes: u32,
    padding: u32,
    reserved: u64,
}

/// The headers of a queue entry, shared with the kernel (`struct fuse_uring_req_header`).
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Headers {
    /// Holds the request's `fuse_in_header`, and later the reply's `fuse_out_header`.
    in_out: [u8; 128],
    /// The opcode's argument structure, if it has one.
    arguments: [u8; 128],
    entry: EntryInOut,
}

/// The command data of a submission queue entry (`struct fuse_uring_cmd_req`).
#[derive(Clone, Copy, Debug, Immutable, IntoBytes)]
#[repr(C)]
struct Command {
    flags: u64,
    commit_id: u64,
    queue: u16,
    padding: [u8; 6],
}

/// The io_uring command that registers a queue entry with FUSE (from `enum fuse_uring_cmd`).
const REGISTER: u32 = 1;
const COMMIT_AND_FETCH: u32 = 2;

/// Offset of `len` in `io_uring_sqe`. For REGISTER it is the number of iovecs at `addr`.
const SQE_LEN_AT: usize = 24;

/// Whether this process may use io_uring (see `kernel.io_uring_disabled`). Must be checked before INIT,
/// because the kernel waits forever for queues that were negotiated.
pub fn is_allowed() -> bool {
    IoUring::<squeue::Entry128>::builder().build(2).is_ok()
}

/// The number of possible CPUs. The kernel sends no request until each has a registered queue.
///
/// # Errors
/// If /sys cannot be read.
pub fn queues() -> io::Result<u16> {
    let possible = std::fs::read_to_string("/sys/devices/system/cpu/possible")?;
    processors(&possible).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, possible))
}

/// Counts the CPUs in a list such as `0-3,8`.
fn processors(list: &str) -> Option<u16> {
    list.trim().split(',').try_fold(0_u16, |before, range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let behind = last.parse::<u16>().ok()?.checked_add(1)?;
        before.checked_add(behind.checked_sub(first.parse().ok()?)?)
    })
}

/// Passes the reply to a FUSE request back to the thread that fetched the request through io_uring.
#[derive(Debug, Default)]
pub struct Slot {
    answer: Mutex<Option<Reply>>,
    replied: Condvar,
}

/// A reply whose body is in the buffer that held the request.
#[derive(Debug)]
struct Reply {
    payload: Buffer,
    body_bytes: usize,
    /// A negated errno, or 0.
    error: i32,
}

impl Slot {
    /// Replies to a FUSE request with data that is already in `payload`, the request's own buffer. `outcome`
    /// is the number of bytes to send from its start, or an error.
    pub fn reply_in_place(&self, payload: Buffer, outcome: Result<usize, Errno>) {
        let (body_bytes, error) = match outcome {
            Ok(len) if len <= payload.capacity() => (len, 0),
            Ok(_) => (0, -Errno::MSGSIZE.raw_os_error()),
            Err(error) => (0, -error.raw_os_error()),
        };
        *self.answer.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Reply { payload, body_bytes, error });
        self.replied.notify_one();
    }

    /// Copies a reply body into the request's buffer `payload` and replies with it.
    pub fn reply_with_copy(&self, mut payload: Buffer, outcome: Result<&[IoSlice<'_>], Errno>) {
        let copied = outcome.and_then(|parts| {
            let mut rest = payload.with_headroom_mut(0);
            let mut copied = 0;
            for part in parts {
                let (here, after) = rest.split_at_mut_checked(part.len()).ok_or(Errno::MSGSIZE)?;
                here.copy_from_slice(part);
                (rest, copied) = (after, copied + part.len());
            }
            Ok(copied)
        });
        self.reply_in_place(payload, copied);
    }

    fn wait(&self) -> Reply {
        let mut answer = self.answer.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match answer.take() {
                Some(reply) => return reply,
                None => answer = self.replied.wait(answer).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }
}

/// Serves one entry of a queue, pinned to that queue's CPU, until the file system is unmounted.
///
/// # Errors
/// From io_uring.
pub fn serve(
    device: &Device,
    queue: u16,
    negotiated: Negotiated,
    handler: &(impl Fn(Call) + Sync),
) -> io::Result<()> {
    let mut processor = CpuSet::new();
    processor.set(usize::from(queue));
    // Pinning fails for an offline CPU, whose queue gets no requests.
    let _ = sched_setaffinity(None, &processor);

    let mut payload = Buffer::new(negotiated.max_write_bytes as usize);
    let address = payload.as_ptr();
    // The kernel may write here at any time, so it is accessed only through a raw pointer.
    let headers = Box::into_raw(Box::new(Headers::new_zeroed()));
    let parts = [
        libc::iovec { iov_base: headers.cast(), iov_len: size_of::<Headers>() },
        libc::iovec { iov_base: payload.as_mut_ptr().cast(), iov_len: payload.len() },
    ];
    let slot = Arc::new(Slot::default());
    let served = (|| {
        let mut ring: IoUring<squeue::Entry128> = IoUring::builder().build(2)?;
        let mut command = Command { flags: 0, commit_id: 0, queue, padding: [0; 6] };
        let register = sqe(device, REGISTER, &command, Some(&parts));
        // SAFETY: `headers`, the payload and, until it is taken, `parts` outlive the ring.
        let mut has_request = unsafe { exchange(&mut ring, &register) }?;
        while has_request {
            // SAFETY: the kernel has filled it, and does not touch it before the next command.
            let taken = unsafe { headers.read() };
            command.commit_id = taken.entry.commit_id;
            let message = message(&taken, payload, negotiated);
            let unique = message.unique().map_or(0, |unique| unique.0);
            match Call::new(message, ReplyChannel::Ring(slot.clone())) {
                Ok(call) => handler(call),
                Err(why) => tracing::error!(%why, "malformed FUSE request from the kernel"),
            }
            let reply = slot.wait();
            payload = reply.payload;
            assert_eq!(payload.as_ptr(), address, "the kernel reads the answer where it wrote the request");
            let head = OutHeader {
                len: (size_of::<OutHeader>() + reply.body_bytes) as u32,
                error: reply.error,
                unique,
            };
            let mut answer = taken;
            answer.in_out[..size_of::<OutHeader>()].copy_from_slice(head.as_bytes());
            answer.entry.payload_bytes = reply.body_bytes as u32;
            // SAFETY: the kernel waits for the command.
            unsafe { headers.write(answer) };
            let commit = sqe(device, COMMIT_AND_FETCH, &command, None);
            // SAFETY: as above.
            has_request = unsafe { exchange(&mut ring, &commit) }?;
        }
        Ok(())
    })();
    // SAFETY: it came from a Box, and the ring that knew of it is gone.
    drop(unsafe { Box::from_raw(headers) });
    served
}

fn sqe(device: &Device, code: u32, command: &Command, parts: Option<&[libc::iovec; 2]>) -> squeue::Entry128 {
    let mut bytes = [0; 80];
    bytes[..size_of::<Command>()].copy_from_slice(command.as_bytes());
    let address = parts.map(|parts| parts.as_ptr() as u64);
    let device = Fd(device.as_fd().as_raw_fd());
    let mut entry = opcode::UringCmd80::new(device, code).cmd(bytes).addr(address).build();
    if let Some(parts) = parts {
        // SAFETY: an Entry128 is an `io_uring_sqe` of 128 bytes, and this is a field of it.
        unsafe {
            let len = (&raw mut entry).cast::<u8>().add(SQE_LEN_AT).cast::<u32>();
            len.write(parts.len() as u32);
        }
    }
    entry
}

/// Submits a FUSE command to io_uring, and waits until the kernel completes it by delivering the next FUSE
/// request. Returns false once the file system is unmounted.
///
/// # Safety
/// The memory that the command points to must stay valid until the ring is dropped.
unsafe fn exchange(ring: &mut IoUring<squeue::Entry128>, command: &squeue::Entry128) -> io::Result<bool> {
    // SAFETY: by this function's own contract.
    unsafe { ring.submission().push(command) }.map_err(io::Error::other)?;
    loop {
        match ring.submit_and_wait(1) {
            Err(why) if Errno::from_io_error(&why) != Some(Errno::INTR) => return Err(why),
            _ => {}
        }
        let completed = ring.completion().next();
        match completed.as_ref().map(cqueue::Entry::result) {
            None => {}
            Some(0) => return Ok(true),
            Some(error) => {
                let error = Errno::from_raw_os_error(-error);
                let has_ended = matches!(error, Errno::NOTCONN | Errno::CONNABORTED | Errno::NODEV);
                return if has_ended { Ok(false) } else { Err(error.into()) };
            }
        }
    }
}

/// Reassembles a FUSE request that arrived through io_uring in the layout of /dev/fuse: header, argument
/// structure, payload.
fn message(taken: &Headers, mut payload: Buffer, negotiated: Negotiated) -> Message {
    const HEADER_BYTES: usize = size_of::<InHeader>();
    let len = InHeader::read_from_prefix(&taken.in_out).map_or(0, |(header, _)| header.len as usize);
    let before = len.saturating_sub(taken.entry.payload_bytes as usize);
    let arguments = before.saturating_sub(HEADER_BYTES).min(taken.arguments.len());
    let headroom = HEADER_BYTES + arguments;
    let front = payload.with_headroom_mut(headroom);
    front[..HEADER_BYTES].copy_from_slice(&taken.in_out[..HEADER_BYTES]);
    front[HEADER_BYTES..headroom].copy_from_slice(&taken.arguments[..arguments]);
    let len = headroom + (taken.entry.payload_bytes as usize).min(payload.capacity());
    Message::new(payload, headroom, len, negotiated.flags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abi::{InitFlags, opcode};
    use crate::request::Operation;

    #[test]
    fn processors_are_counted() {
        assert_eq!(processors("0-3\n"), Some(4));
        assert_eq!(processors("0,2-5,8"), Some(6));
        assert_eq!(processors("3-1"), None);
        assert_eq!(processors(""), None);
    }

    #[test]
    fn a_request_is_put_together() {
        let mut taken = Headers::new_zeroed();
        let head = InHeader { len: 46, opcode: opcode::LOOKUP, unique: 4, nodeid: 1, ..InHeader::default() };
        taken.in_out[..size_of::<InHeader>()].copy_from_slice(head.as_bytes());
        taken.entry.payload_bytes = 6;
        let mut payload = Buffer::new(4096);
        payload[..6].copy_from_slice(b"hello\0");
        let negotiated = Negotiated { minor: 45, flags: InitFlags::default(), max_write_bytes: 4096 };
        let message = message(&taken, payload, negotiated);
        let request = message.request().unwrap();
        assert!(matches!(request.operation, Operation::Lookup(name) if name == "hello"));
    }
}
