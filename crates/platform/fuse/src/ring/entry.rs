//! One entry of a queue: the memory in which the kernel delivers a request, and collects its reply.

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;

use block::Buffer;
use io_uring::types::Fd;
use io_uring::{opcode, squeue};
use rustix::io::Errno;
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

/// Passes the reply to a FUSE request back to the thread that fetched the request through io_uring.
pub struct Slot(Box<dyn Fn(Reply) + Send + Sync>);

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Slot")
    }
}

/// A reply whose body is in the buffer that held the request.
#[derive(Debug)]
pub(super) struct Reply {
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
        self.0(Reply { payload, body_bytes, error });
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
}

/// The memory is never freed, because the kernel may use it for as long as the file system is mounted.
pub(super) struct Entry {
    /// Accessed only between the completion of one command and the submission of the next.
    headers: *mut Headers,
    parts: &'static [libc::iovec; 2],
    /// Absent while a [`Call`] has it.
    payload: Option<Buffer>,
    command: Command,
    unique: u64,
    slot: Arc<Slot>,
}

// SAFETY: the pointers refer to memory that only this entry uses.
unsafe impl Send for Entry {}

impl Drop for Entry {
    fn drop(&mut self) {
        std::mem::forget(self.payload.take());
    }
}

impl Entry {
    /// `deliver` must pass each reply on to [`Self::commit`].
    pub fn new(queue: u16, negotiated: Negotiated, deliver: impl Fn(Reply) + Send + Sync + 'static) -> Self {
        let mut payload: Buffer = Buffer::new(negotiated.max_write_bytes as usize);
        // Most entries never carry a large request.
        // SAFETY: the range lies within the buffer, whose contents are unspecified.
        unsafe { libc::madvise(payload.as_mut_ptr().cast(), payload.len() & !0xffff, libc::MADV_DONTNEED) };
        let headers: *mut Headers = Box::into_raw(Box::new(Headers::new_zeroed()));
        let parts: &[libc::iovec; 2] = Box::leak(Box::new([
            libc::iovec { iov_base: headers.cast(), iov_len: size_of::<Headers>() },
            libc::iovec { iov_base: payload.as_mut_ptr().cast(), iov_len: payload.len() },
        ]));
        let command: Command = Command { flags: 0, commit_id: 0, queue, padding: [0; 6] };
        Self {
            headers,
            parts,
            payload: Some(payload),
            command,
            unique: 0,
            slot: Arc::new(Slot(Box::new(deliver))),
        }
    }

    pub const fn queue(&self) -> u16 {
        self.command.queue
    }

    /// The command that fetches the first request.
    pub fn register(&self, device: &Device) -> squeue::Entry128 {
        sqe(device, REGISTER, &self.command, Some(self.parts))
    }

    /// Takes the request of a completed command. A malformed one is answered here.
    pub fn take_call(&mut self, negotiated: Negotiated) -> Option<Call> {
        // SAFETY: the kernel has filled it, and does not touch it before the next command.
        let taken: Headers = unsafe { self.headers.read() };
        let message: Message = message(&taken, self.payload.take()?, negotiated);
        (self.command.commit_id, self.unique) =
            (taken.entry.commit_id, message.unique().map_or(0, |unique| unique.0));
        Call::new(message, ReplyChannel::Ring(Arc::clone(&self.slot)))
            .inspect_err(|why| tracing::error!(%why, "malformed FUSE request from the kernel"))
            .ok()
    }

    /// The command that sends a reply and fetches the next request.
    pub fn commit(
        &mut self,
        device: &Device,
        Reply { payload, body_bytes, error }: Reply,
    ) -> squeue::Entry128 {
        assert!(
            std::ptr::addr_eq(payload.as_ptr(), self.parts[1].iov_base),
            "the kernel reads the answer where it wrote the request"
        );
        self.payload = Some(payload);
        let head: OutHeader =
            OutHeader { len: (size_of::<OutHeader>() + body_bytes) as u32, error, unique: self.unique };
        // SAFETY: the kernel waits for the command.
        let headers: &mut Headers = unsafe { &mut *self.headers };
        headers.in_out[..size_of::<OutHeader>()].copy_from_slice(head.as_bytes());
        headers.entry.payload_bytes = body_bytes as u32;
        sqe(device, COMMIT_AND_FETCH, &self.command, None)
    }
}

/// Interprets the result of a command. Returns false once the file system is unmounted.
pub(super) fn has_request(result: i32) -> io::Result<bool> {
    match (result < 0).then(|| Errno::from_raw_os_error(-result)) {
        None => Ok(true),
        Some(Errno::NOTCONN | Errno::CONNABORTED | Errno::NODEV) => Ok(false),
        Some(error) => Err(error.into()),
    }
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
