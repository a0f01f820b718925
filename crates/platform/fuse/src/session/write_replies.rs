//! Answers the WRITEs that complete in one turn of an event loop with one system call.
//!
//! Replies to READ gain nothing from waiting, because their data would leave the processor's cache meanwhile.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd};

use io_uring::{IoUring, opcode, types};
use rustix::io::Errno;
use zerocopy::{Immutable, IntoBytes};

use super::outgoing::unless_abandoned;
use crate::abi::{OutHeader, WriteOut};
use crate::device::Transport;
use crate::request::Unique;

/// The most replies of one system call.
const ENTRIES: u32 = 64;

#[derive(Debug, Immutable, IntoBytes)]
#[repr(C)]
struct Reply {
    header: OutHeader,
    written: WriteOut,
}

/// Replies that wait for [`send`](Self::send). Without io_uring, each takes a system call of its own.
pub struct WriteReplies {
    /// Empty between calls of `send`.
    ring: Option<IoUring>,
    replies: Vec<Reply>,
}

impl std::fmt::Debug for WriteReplies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(&self.replies).finish()
    }
}

impl Default for WriteReplies {
    fn default() -> Self {
        let ring = IoUring::builder().setup_submit_all().build(ENTRIES).ok();
        // A system call filter may allow io_uring_setup(2) and refuse io_uring_enter(2).
        Self { ring: ring.filter(|ring| ring.submit().is_ok()), replies: Vec::new() }
    }
}

impl WriteReplies {
    /// Queues the reply to a WRITE of `size` bytes that has succeeded.
    pub fn push(&mut self, Unique(unique): Unique, size: u32) {
        let header = OutHeader { len: size_of::<Reply>() as u32, error: 0, unique };
        self.replies.push(Reply { header, written: WriteOut { size, padding: 0 } });
    }

    /// Sends all replies to the transport that delivered their requests. It should be non-blocking, or io_uring passes
    /// each reply to a thread.
    ///
    /// # Errors
    /// The first error of any reply, as for `Session::reply`. The others are sent nevertheless.
    pub fn send(&mut self, transport: &impl Transport) -> io::Result<()> {
        let mut outcome = Ok(());
        let mut record = |sent: io::Result<()>| {
            if outcome.is_ok() {
                outcome = unless_abandoned(sent);
            }
        };
        for replies in self.replies.chunks(ENTRIES as usize) {
            match &mut self.ring {
                Some(ring) if replies.len() > 1 => send_together(ring, transport, replies, &mut record),
                _ => {
                    replies.iter().for_each(|reply| record(transport.send(&[IoSlice::new(reply.as_bytes())])))
                }
            }
        }
        self.replies.clear();
        outcome
    }
}

fn send_together(ring: &mut IoUring, to: impl AsFd, replies: &[Reply], record: impl FnMut(io::Result<()>)) {
    let fd = types::Fd(to.as_fd().as_raw_fd());
    for bytes in replies.iter().map(Reply::as_bytes) {
        let entry = opcode::Write::new(fd, bytes.as_ptr(), bytes.len() as u32).build();
        // SAFETY: this function returns only after every entry has completed, and a panic ends the process.
        unsafe { ring.submission().push(&entry) }.expect("the ring has room for one chunk");
    }
    while ring.completion().len() < replies.len() {
        if let Err(error) = ring.submit_and_wait(replies.len()) {
            // After any other error it is unknown which replies have left. The next worker gets the others' requests again.
            let is_transient =
                matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::AGAIN | Errno::NOMEM));
            assert!(is_transient, "io_uring_enter(2) failed: {error}");
        }
    }
    let outcome = |result: i32| if result < 0 { Err(io::Error::from_raw_os_error(-result)) } else { Ok(()) };
    ring.completion().map(|completion| outcome(completion.result())).for_each(record);
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixDatagram;

    use super::WriteReplies;
    use crate::device::Device;
    use crate::request::Unique;

    #[test]
    fn each_reply_is_a_message_of_its_own_with_and_without_io_uring() {
        for mut replies in [WriteReplies::default(), WriteReplies { ring: None, replies: Vec::new() }] {
            let (ours, kernel) = UnixDatagram::pair().unwrap();
            let device = Device::from_inherited(OwnedFd::from(ours));
            (0..129).for_each(|number| replies.push(Unique(number), number as u32 + 1));
            replies.send(&device).unwrap();
            replies.send(&device).unwrap();
            kernel.set_nonblocking(true).unwrap();
            let receive = || {
                let mut message = [0; 64];
                kernel.recv(&mut message).ok().map(|len| message[..len].to_vec())
            };
            let expected = |number: u64| {
                [
                    &24_u32.to_ne_bytes()[..],
                    &[0; 4],
                    &number.to_ne_bytes(),
                    &(number as u32 + 1).to_ne_bytes(),
                    &[0; 4],
                ]
                .concat()
            };
            assert!(std::iter::from_fn(receive).eq((0..129).map(expected)));

            drop(kernel);
            (0..2).for_each(|number| replies.push(Unique(number), 1));
            assert!(replies.send(&device).is_err());
        }
    }
}
