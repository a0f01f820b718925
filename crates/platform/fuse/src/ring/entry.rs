//! One entry of a queue: the memory in which the kernel delivers a request, and collects its reply.

use std::fmt;
use std::io::{self, IoSlice};
use std::sync::Arc;

use block::Buffer;
use io_uring::squeue;
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout};

use super::command::Command;
use super::{Pages, Pool, locked};
use crate::abi::{InHeader, OutHeader, opcode};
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
    pool_offset: u32,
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

/// `FUSE_URING_ENT_ZERO_COPY`, in the flags of [`EntryInOut`].
const LENDS_PAGES: u64 = 1;

/// The data of a smaller WRITE is copied at once, because a file system is likely to need it in memory.
const LENT_WRITE_BYTES_MIN: usize = 256 << 10;

/// Passes the reply to a FUSE request back to the thread that fetched the request through io_uring.
pub struct Slot {
    deliver: Box<dyn Fn(Reply) + Send + Sync>,
    /// Set on a zero-copy queue.
    pages: Option<Arc<Mutex<Pages>>>,
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Slot")
    }
}

/// A reply whose body is in the buffer that held the request.
#[derive(Debug)]
pub(super) struct Reply {
    message: Message,
    body_bytes: usize,
    /// A negated errno, or 0.
    error: i32,
}

impl Slot {
    /// The pages that `message` has lent. Every other READ of a zero-copy queue has a buffer of the pool.
    pub fn pages(&self, message: &Message) -> Option<MutexGuard<'_, Pages>> {
        self.pages.as_deref().filter(|_| !message.is_pooled() || message.lends_data()).map(locked)
    }

    /// Replies with data that is already in the payload of the request's own `message`. `outcome` is the number of
    /// bytes to send from its start, or an error.
    pub fn reply_in_place(&self, mut message: Message, outcome: Result<usize, Errno>) {
        let (body_bytes, error) = match outcome {
            Ok(len) if len == message.payload_mut(len).len() => (len, 0),
            Ok(_) => (0, -Errno::MSGSIZE.raw_os_error()),
            Err(error) => (0, -error.raw_os_error()),
        };
        (self.deliver)(Reply { message, body_bytes, error });
    }

    /// Copies a reply body into the request's buffer and replies with it.
    pub fn reply_with_copy(&self, mut message: Message, outcome: Result<&[IoSlice<'_>], Errno>) {
        let copied = outcome.and_then(|parts| {
            let mut rest = message.payload_mut(usize::MAX);
            let mut copied = 0;
            for part in parts {
                let (here, after) = rest.split_at_mut_checked(part.len()).ok_or(Errno::MSGSIZE)?;
                here.copy_from_slice(part);
                (rest, copied) = (after, copied + part.len());
            }
            Ok(copied)
        });
        self.reply_in_place(message, copied);
    }
}

/// The memory is never freed, because the kernel may use it for as long as the file system is mounted.
pub(super) struct Entry {
    /// Accessed only between the completion of one command and the submission of the next.
    headers: *mut Headers,
    parts: &'static [libc::iovec; 2],
    /// Absent while a [`Call`] has it.
    payload: Option<Buffer>,
    queue: u16,
    pool: Option<Pool>,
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
    pub fn new(
        queue: u16,
        negotiated: Negotiated,
        zero_copy: Option<(Pool, Arc<Mutex<Pages>>)>,
        deliver: impl Fn(Reply) + Send + Sync + 'static,
    ) -> Self {
        let mut payload = Buffer::new(negotiated.max_write_bytes as usize);
        // Most entries never carry a large request.
        // SAFETY: the range lies within the buffer, whose contents are unspecified.
        unsafe { libc::madvise(payload.as_mut_ptr().cast(), payload.len() & !0xffff, libc::MADV_DONTNEED) };
        let headers: *mut Headers = Box::into_raw(Box::new(Headers::new_zeroed()));
        let (pool, pages): (Option<Pool>, Option<Arc<Mutex<Pages>>>) = zero_copy.unzip();
        let parts = Box::leak(Box::new([
            libc::iovec { iov_base: headers.cast(), iov_len: size_of::<Headers>() },
            match pool {
                Some(_) => libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 },
                None => libc::iovec { iov_base: payload.as_mut_ptr().cast(), iov_len: payload.len() },
            },
        ]));
        Self {
            headers,
            parts,
            payload: Some(payload),
            queue,
            pool,
            unique: 0,
            slot: Arc::new(Slot { deliver: Box::new(deliver), pages }),
        }
    }

    pub const fn queue(&self) -> u16 {
        self.queue
    }

    /// The command that fetches the first request.
    pub fn register(&self, device: &Device) -> squeue::Entry128 {
        Command::new(self.queue).register(device, self.parts)
    }

    /// Takes the request of a completed command. A malformed one is answered here.
    pub fn take_call(&mut self, negotiated: Negotiated) -> Option<Call> {
        // SAFETY: the kernel has filled it, and does not touch it before the next command.
        let taken = unsafe { self.headers.read() };
        let mut message = message(&taken, self.payload.take()?, negotiated);
        if let Some((pool, pages)) = self.pool.zip(self.slot.pages.as_deref()) {
            attach_pool(&mut message, &taken, pool, pages);
        }
        self.unique = message.unique().map_or(0, |unique| unique.0);
        Call::new(message, ReplyChannel::Ring(Arc::clone(&self.slot)))
            .inspect_err(|why| tracing::error!(%why, "malformed FUSE request from the kernel"))
            .ok()
    }

    /// The command that sends a reply and fetches the next request.
    pub fn commit(
        &mut self,
        device: &Device,
        Reply { mut message, mut body_bytes, mut error }: Reply,
    ) -> squeue::Entry128 {
        // SAFETY: the kernel waits for the command.
        let headers = unsafe { &mut *self.headers };
        if let Some((pool, pages)) =
            self.pool.zip(self.slot.pages.as_deref()).filter(|_| !message.is_pooled())
        {
            let body = message.payload_mut(body_bytes);
            if headers.entry.flags & LENDS_PAGES == 0 {
                // SAFETY: a request whose reply has a body has a buffer.
                copy_prefix(body, &mut unsafe { pool.buffer(headers.entry.pool_offset, body_bytes) });
            } else if let Err(why) = locked(pages).complete(body) {
                tracing::error!(%why, "cannot send a FUSE reply to the kernel");
                (body_bytes, error) = (0, -Errno::IO.raw_os_error());
            }
        }
        let payload = message.into_payload();
        assert!(
            self.pool.is_some() || std::ptr::addr_eq(payload.as_ptr(), self.parts[1].iov_base),
            "the kernel reads the answer where it wrote the request"
        );
        self.payload = Some(payload);
        let head =
            OutHeader { len: (size_of::<OutHeader>() + body_bytes) as u32, error, unique: self.unique };
        headers.in_out[..size_of::<OutHeader>()].copy_from_slice(head.as_bytes());
        headers.entry.payload_bytes = body_bytes as u32;
        Command::new(self.queue).commit_and_fetch(device, headers.entry.commit_id)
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

/// Leaves file data in the pool, and copies any other payload, which is short, behind its headers.
fn attach_pool(message: &mut Message, taken: &Headers, pool: Pool, pages: &Mutex<Pages>) {
    let EntryInOut { flags, pool_offset, payload_bytes, .. } = taken.entry;
    let code = InHeader::read_from_prefix(&taken.in_out).map_or(0, |(header, _)| header.opcode);
    // SAFETY: a request has a buffer if it or its reply has a payload, unless it is a READ that lends its pages.
    let buffer = |len: usize| unsafe { pool.buffer(pool_offset, len) };
    match (code, flags & LENDS_PAGES != 0) {
        (opcode::READ, true) => {}
        (opcode::WRITE, true) if payload_bytes as usize >= LENT_WRITE_BYTES_MIN => {
            message.set_pool_buffer(buffer(usize::MAX));
            message.leave_data_lent();
        }
        (_, true) => {
            let is_copied = locked(pages).copy_to(&mut buffer(payload_bytes as usize)).is_ok();
            // Without its data, the request fails.
            message.set_pool_buffer(buffer(if is_copied { usize::MAX } else { 0 }));
        }
        (opcode::READ | opcode::WRITE, false) => message.set_pool_buffer(buffer(usize::MAX)),
        (_, false) => copy_prefix(&buffer(payload_bytes as usize), message.payload_mut(usize::MAX)),
    }
}

fn copy_prefix(from: &[u8], to: &mut [u8]) {
    let len = from.len().min(to.len());
    to[..len].copy_from_slice(&from[..len]);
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
    use crate::abi::InitFlags;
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
