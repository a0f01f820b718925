//! A request together with the way back for its answer.

use std::io::IoSlice;
use std::sync::Arc;

use block::Buffer;
use rustix::io::Errno;

use crate::abi::opcode;
use crate::answer::Answer;
use crate::device::Device;
use crate::request::{Malformed, Operation, Request};
use crate::ring::Slot;
use crate::session::{Message, answer};

/// A request that has to be answered: at once, or later, or by another thread, for it may go anywhere. Dropped without
/// an answer it fails with EIO.
///
/// FORGET and BATCH_FORGET get no answer, whatever is said; INTERRUPT gets one only if something is said.
#[derive(Debug)]
pub struct Call {
    /// None when it has been answered.
    message: Option<Message>,
    way: Way,
    answered: Answered,
}

/// Where the answer goes.
#[derive(Debug)]
pub(crate) enum Way {
    /// To the descriptor that the request came through.
    Device(Arc<Device>),
    /// To the thread that took the request, with the memory that it came in.
    Ring(Arc<Slot>),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Answered {
    NotYet,
    /// Nobody waits for it, but it may be answered.
    NeedNot,
    Yes,
}

impl Call {
    /// Takes over `message`, whose answer goes this `way`.
    ///
    /// # Errors
    /// `Malformed`; the request has failed then.
    pub(crate) fn new(message: Message, way: Way) -> Result<Self, Malformed> {
        let mut call = Self { message: Some(message), way, answered: Answered::NotYet };
        call.answered = match (call.message().request()?.operation, &call.way) {
            // The memory has to come back.
            (_, Way::Ring(_)) => Answered::NotYet,
            (Operation::Forget(_) | Operation::BatchForget(_), _) => Answered::Yes,
            (Operation::Interrupt(_), _) => Answered::NeedNot,
            _ => Answered::NotYet,
        };
        Ok(call)
    }

    /// What is asked.
    pub fn request(&self) -> Request<'_> {
        self.message().request().expect("understood when it was taken, and not changed since")
    }

    fn message(&self) -> &Message {
        self.message.as_ref().expect("whoever answers gives the call away")
    }

    /// Answers.
    pub fn answer(mut self, outcome: Result<Answer, Errno>) {
        match outcome {
            Ok(answer) => answer.with_body(|parts| self.send(Ok(parts))),
            Err(error) => self.send(Err(error)),
        }
    }

    /// Answers with bytes from where they are: at most as many as were asked for, in at most 1000 parts.
    pub fn answer_bytes(mut self, parts: &[IoSlice<'_>]) {
        self.send(Ok(parts));
    }

    /// Answers a READ of `size` bytes with what `read` puts into page-aligned memory, and how much that is.
    pub fn answer_read(mut self, size: u32, read: impl FnOnce(&mut [u8]) -> Result<usize, Errno>) {
        match &self.way {
            Way::Device(_) => {
                // This memory is used again and again: new memory costs more than what is read into it.
                let mut bytes = Buffer::new(size as usize);
                match read(&mut bytes) {
                    Ok(len) => self.send(Ok(&[IoSlice::new(&bytes[..len])])),
                    Err(error) => self.send(Err(error)),
                }
            }
            Way::Ring(slot) => {
                // It stays where it is until then: a `read` that panics fails the request.
                let outcome =
                    read(self.message.as_mut().expect("not answered yet").payload_mut(size as usize));
                self.answered = Answered::Yes;
                let payload = self.message.take().expect("not answered yet").into_payload();
                slot.give(payload, outcome);
            }
        }
    }

    fn send(&mut self, outcome: Result<&[IoSlice<'_>], Errno>) {
        if std::mem::replace(&mut self.answered, Answered::Yes) == Answered::Yes {
            return;
        }
        let Some(message) = self.message.take() else { return };
        match &self.way {
            Way::Device(device) => {
                let Some(unique) = message.unique() else { return };
                if let Err(why) = answer(device, unique, outcome) {
                    let opcode = message.request().map_or(0, |request| request.opcode);
                    tracing::error!(operation = opcode::name(opcode), %why, "the kernel did not take an answer");
                }
            }
            Way::Ring(slot) => slot.copy(message.into_payload(), outcome),
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.answered == Answered::NotYet {
            self.send(Err(Errno::IO));
        }
    }
}
