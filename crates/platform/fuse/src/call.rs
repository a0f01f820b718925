//! A request bundled with the channel for its reply.

use std::io::IoSlice;
use std::sync::Arc;

use block::Buffer;
use rustix::io::Errno;

use crate::abi::{UNIQUE_RESEND, opcode};
use crate::answer::Answer;
use crate::device::Device;
use crate::request::{Malformed, Operation, Request};
use crate::session::{Message, answer};

/// A request that awaits its reply. It may be answered later and from any thread. If it is dropped
/// unanswered, it fails with EIO.
///
/// Answers to FORGET and BATCH_FORGET are discarded. INTERRUPT gets a reply only if one is given explicitly.
#[derive(Debug)]
pub struct Call {
    /// The bytes of the FUSE request, or `None` once it has been answered.
    message: Option<Message>,
    /// The descriptor that delivered the request, and so must take the reply.
    device: Arc<Device>,
    reply_state: ReplyState,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ReplyState {
    Pending,
    /// The FUSE request may be answered but does not have to be, as is the case for INTERRUPT.
    Optional,
    Sent,
}

impl Call {
    /// Wraps `message`, whose reply will go to `device`.
    ///
    /// # Errors
    /// If the message is malformed. It has then been failed with EIO.
    pub(crate) fn new(message: Message, device: Arc<Device>) -> Result<Self, Malformed> {
        let mut call = Self { message: Some(message), device, reply_state: ReplyState::Pending };
        call.reply_state = match call.message().request()?.operation {
            Operation::Forget(_) | Operation::BatchForget(_) => ReplyState::Sent,
            Operation::Interrupt(_) => ReplyState::Optional,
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

    /// Lets the data of a WRITE be kept beyond the reply without a copy, unless a successor needs its memory.
    pub fn share_data(&mut self) {
        if matches!(self.request().operation, Operation::Write(..))
            && let Some(message) = &mut self.message
        {
            message.share();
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
    pub fn answer_read(mut self, size: u32, read: impl FnOnce(&mut [u8]) -> Result<usize, Errno>) {
        // `Buffer` recycles its memory, because fresh pages cost more than the read itself.
        let mut bytes = Buffer::new(size as usize);
        match read(&mut bytes) {
            Ok(len) => self.send(Ok(&[IoSlice::new(&bytes[..len])])),
            Err(error) => self.send(Err(error)),
        }
    }

    fn send(&mut self, outcome: Result<&[IoSlice<'_>], Errno>) {
        if std::mem::replace(&mut self.reply_state, ReplyState::Sent) == ReplyState::Sent {
            return;
        }
        let Some(message) = self.message.take() else { return };
        let Some(unique) = message.unique() else { return };
        if let Err(why) = answer(&self.device, unique, outcome) {
            let opcode = message.request().map_or(0, |request| request.opcode);
            tracing::error!(operation = opcode::name(opcode), %why, "cannot send a FUSE reply to the kernel");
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
