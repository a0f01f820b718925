//! A request bundled with the channel for its reply.

use std::io::IoSlice;
use std::sync::Arc;

use block::Buffer;
use parking_lot::MutexGuard;
use rustix::io::Errno;

use crate::abi::{UNIQUE_RESEND, opcode};
use crate::answer::Answer;
use crate::device::Device;
use crate::request::{Malformed, Operation, Request};
use crate::ring::{Pages, Slot};
use crate::session::{Message, answer};

/// A request that awaits its reply. It may be answered later and from any thread. If it is dropped
/// unanswered, it fails with EIO.
///
/// Answers to FORGET and BATCH_FORGET are discarded. INTERRUPT gets a reply only if one is given explicitly.
#[derive(Debug)]
pub struct Call {
    /// The bytes of the FUSE request, or `None` once it has been answered.
    message: Option<Message>,
    channel: ReplyChannel,
    reply_state: ReplyState,
}

/// The path by which the reply to a FUSE request returns to the kernel: /dev/fuse or io_uring.
#[derive(Debug)]
pub(crate) enum ReplyChannel {
    /// The reply is written to the /dev/fuse descriptor that delivered the request.
    Device(Arc<Device>),
    /// The reply goes to the io_uring thread that received the request, together with the request's buffer.
    Ring(Arc<Slot>),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ReplyState {
    Pending,
    /// The FUSE request may be answered but does not have to be, as is the case for INTERRUPT.
    Optional,
    Sent,
}

impl Call {
    /// Wraps `message`, whose reply will go to `channel`.
    ///
    /// # Errors
    /// If the message is malformed. It has then been failed with EIO.
    pub(crate) fn new(message: Message, channel: ReplyChannel) -> Result<Self, Malformed> {
        let mut call = Self { message: Some(message), channel, reply_state: ReplyState::Pending };
        call.reply_state = match (call.message().request()?.operation, &call.channel) {
            // Every io_uring request needs a reply, to return its buffer.
            (_, ReplyChannel::Ring(_)) => ReplyState::Pending,
            (Operation::Forget(_) | Operation::BatchForget(_), _) => ReplyState::Sent,
            (Operation::Interrupt(_), _) => ReplyState::Optional,
            _ => ReplyState::Pending,
        };
        Ok(call)
    }

    /// The decoded request.
    pub fn request(&self) -> Request<'_> {
        let mut request = self.message().request().expect("the message was validated in `new`");
        if self.message().is_inherited() {
            request.unique.0 |= UNIQUE_RESEND;
        }
        request
    }

    /// Lets the data of a WRITE be kept beyond the reply without a copy, unless io_uring or a successor needs its memory.
    pub fn share_data(&mut self) {
        let is_write = matches!(self.request().operation, Operation::Write(..));
        if let (true, Some(message), ReplyChannel::Device(_)) = (is_write, &mut self.message, &self.channel) {
            message.share();
        }
    }

    /// The data of a large WRITE to a file with `FOPEN_IO_URING_ZERO_COPY`. The request's own data is then empty.
    pub fn lent_data(&self) -> Option<MutexGuard<'_, Pages>> {
        match &self.channel {
            ReplyChannel::Ring(slot) if self.message().lends_data() => slot.pages(self.message()),
            _ => None,
        }
    }

    fn message(&self) -> &Message {
        self.message.as_ref().expect("answering consumes the call")
    }

    /// Sends the reply or the error.
    pub fn answer(mut self, outcome: Result<Answer, Errno>) {
        match outcome {
            Ok(answer) => answer.with_body(|parts| self.send(Ok(parts))),
            Err(error) => self.send(Err(error)),
        }
    }

    /// Replies with borrowed data, in at most 1000 parts. The total must not exceed the requested size.
    pub fn answer_bytes(mut self, parts: &[IoSlice<'_>]) {
        self.send(Ok(parts));
    }

    /// Replies to a READ of `size` bytes. `read` fills a page-aligned buffer and returns the number of bytes.
    pub fn answer_read(self, size: u32, read: impl FnOnce(&mut [u8]) -> Result<usize, Errno>) {
        self.answer_read_into_pages(size, |into, _| read(into));
    }

    /// Like `answer_read`. If the request has lent its pages, `read` may put any part there instead of in the buffer.
    pub fn answer_read_into_pages(
        mut self,
        size: u32,
        read: impl FnOnce(&mut [u8], Option<&mut Pages>) -> Result<usize, Errno>,
    ) {
        match &self.channel {
            ReplyChannel::Device(_) => {
                // `Buffer` recycles its memory, because fresh pages cost more than the read itself.
                let mut bytes = Buffer::new(size as usize);
                match read(&mut bytes, None) {
                    Ok(len) => self.send(Ok(&[IoSlice::new(&bytes[..len])])),
                    Err(error) => self.send(Err(error)),
                }
            }
            ReplyChannel::Ring(slot) => {
                // Keep the message until `read` returns, so that a panic in it fails the request.
                let message: &mut Message = self.message.as_mut().expect("not answered yet");
                let mut pages = slot.pages(message);
                let outcome = read(message.payload_mut(size as usize), pages.as_deref_mut());
                drop(pages);
                self.reply_state = ReplyState::Sent;
                slot.reply_in_place(self.message.take().expect("not answered yet"), outcome);
            }
        }
    }

    fn send(&mut self, outcome: Result<&[IoSlice<'_>], Errno>) {
        if std::mem::replace(&mut self.reply_state, ReplyState::Sent) == ReplyState::Sent {
            return;
        }
        let Some(message) = self.message.take() else { return };
        match &self.channel {
            ReplyChannel::Device(device) => {
                let Some(unique) = message.unique() else { return };
                if let Err(why) = answer(device, unique, outcome) {
                    let opcode = message.request().map_or(0, |request| request.opcode);
                    tracing::error!(operation = opcode::name(opcode), %why, "cannot send a FUSE reply to the kernel");
                }
            }
            ReplyChannel::Ring(slot) => slot.reply_with_copy(message, outcome),
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.reply_state == ReplyState::Pending {
            self.send(Err(Errno::IO));
        }
    }
}
