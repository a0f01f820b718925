//! Requests through io_uring (`FUSE_OVER_IO_URING`, Documentation/filesystems/fuse/fuse-io-uring.rst): every processor has a queue
//! of its own, and who asks is answered on the processor he is on. Elsewhere another one has to wake up first.
//!
//! What a process has taken and not answered when it dies is lost to its callers: no kernel repeats it.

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
use crate::call::{Call, Way};
use crate::device::Device;
use crate::session::{Agreed, Message};

/// `struct fuse_uring_ent_in_out`.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct EntryInOut {
    flags: u64,
    commit_id: u64,
    payload_bytes: u32,
    padding: u32,
    reserved: u64,
}

/// `struct fuse_uring_req_header`.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Headers {
    /// `fuse_in_header`, then `fuse_out_header`.
    in_out: [u8; 128],
    /// The structure of the opcode, if it has one.
    arguments: [u8; 128],
    entry: EntryInOut,
}

/// `struct fuse_uring_cmd_req`.
#[derive(Clone, Copy, Debug, Immutable, IntoBytes)]
#[repr(C)]
struct Command {
    flags: u64,
    commit_id: u64,
    queue: u16,
    padding: [u8; 6],
}

/// `enum fuse_uring_cmd`.
const REGISTER: u32 = 1;
const COMMIT_AND_FETCH: u32 = 2;

/// Where `io_uring_sqe` has `len`, which is the number of parts that REGISTER's `addr` leads to.
const SQE_LEN_AT: usize = 24;

/// Whether this process may use io_uring: an administrator can forbid it (`kernel.io_uring_disabled`), and a kernel that was promised
/// queues waits for them for ever.
pub fn is_allowed() -> bool {
    IoUring::<squeue::Entry128>::builder().build(2).is_ok()
}

/// The processors that there may ever be: the kernel wants a queue for each before it asks anything.
///
/// # Errors
/// From /sys.
pub fn queues() -> io::Result<u16> {
    let possible = std::fs::read_to_string("/sys/devices/system/cpu/possible")?;
    processors(&possible).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, possible))
}

/// How many a list such as `0-3,8` has.
fn processors(list: &str) -> Option<u16> {
    list.trim().split(',').try_fold(0_u16, |before, range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let behind = last.parse::<u16>().ok()?.checked_add(1)?;
        before.checked_add(behind.checked_sub(first.parse().ok()?)?)
    })
}

/// How the answer to a request comes back to the thread that took it.
#[derive(Debug, Default)]
pub struct Slot {
    answer: Mutex<Option<Reply>>,
    given: Condvar,
}

/// An answer, its body in the memory that the request came in.
#[derive(Debug)]
struct Reply {
    payload: Buffer,
    body_bytes: usize,
    /// Negative, as the kernel has it.
    error: i32,
}

impl Slot {
    /// Answers with what `payload`, which the request came in, has at its beginning.
    pub fn give(&self, payload: Buffer, outcome: Result<usize, Errno>) {
        let (body_bytes, error) = match outcome {
            Ok(len) if len <= payload.capacity() => (len, 0),
            Ok(_) => (0, -Errno::MSGSIZE.raw_os_error()),
            Err(error) => (0, -error.raw_os_error()),
        };
        *self.answer.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Reply { payload, body_bytes, error });
        self.given.notify_one();
    }

    /// The same with a body from elsewhere.
    pub fn copy(&self, mut payload: Buffer, outcome: Result<&[IoSlice<'_>], Errno>) {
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
        self.give(payload, copied);
    }

    fn wait(&self) -> Reply {
        let mut answer = self.answer.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match answer.take() {
                Some(reply) => return reply,
                None => answer = self.given.wait(answer).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }
}

/// Serves one request of a queue after the other until the file system is unmounted, on the queue's processor.
///
/// # Errors
/// From io_uring.
pub fn serve(
    device: &Device,
    queue: u16,
    agreed: Agreed,
    handler: &(impl Fn(Call) + Sync),
) -> io::Result<()> {
    let mut processor = CpuSet::new();
    processor.set(usize::from(queue));
    // One that is switched off asks nothing.
    let _ = sched_setaffinity(None, &processor);

    let mut payload = Buffer::new(agreed.max_write_bytes as usize);
    let address = payload.as_ptr();
    // The kernel writes here whenever it likes to, so nobody borrows it.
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
        let mut asked = unsafe { exchange(&mut ring, &register) }?;
        while asked {
            // SAFETY: the kernel has filled it, and does not touch it before the next command.
            let taken = unsafe { headers.read() };
            command.commit_id = taken.entry.commit_id;
            let message = message(&taken, payload, agreed);
            let unique = message.unique().map_or(0, |unique| unique.0);
            match Call::new(message, Way::Ring(slot.clone())) {
                Ok(call) => handler(call),
                Err(why) => tracing::error!(%why, "the kernel sent no FUSE request"),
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
            asked = unsafe { exchange(&mut ring, &commit) }?;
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

/// Whether the kernel has a request; it has none any more when the file system is unmounted.
///
/// # Safety
/// What the command leads to must stay where it is until the ring is gone.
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

/// A request as /dev/fuse would have it: header, structure and the rest, one after the other.
fn message(taken: &Headers, mut payload: Buffer, agreed: Agreed) -> Message {
    const HEADER_BYTES: usize = size_of::<InHeader>();
    let len = InHeader::read_from_prefix(&taken.in_out).map_or(0, |(header, _)| header.len as usize);
    let before = len.saturating_sub(taken.entry.payload_bytes as usize);
    let arguments = before.saturating_sub(HEADER_BYTES).min(taken.arguments.len());
    let headroom = HEADER_BYTES + arguments;
    let front = payload.with_headroom_mut(headroom);
    front[..HEADER_BYTES].copy_from_slice(&taken.in_out[..HEADER_BYTES]);
    front[HEADER_BYTES..headroom].copy_from_slice(&taken.arguments[..arguments]);
    let len = headroom + (taken.entry.payload_bytes as usize).min(payload.capacity());
    Message::new(payload, headroom, len, agreed.flags)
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
        let agreed = Agreed { minor: 45, flags: InitFlags::default(), max_write_bytes: 4096 };
        let message = message(&taken, payload, agreed);
        let request = message.request().unwrap();
        assert!(matches!(request.operation, Operation::Lookup(name) if name == "hello"));
    }
}
