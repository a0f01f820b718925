//! The protocol between worker and supervisor: one `SOCK_SEQPACKET` message per request and reply, with
//! descriptors passed as `SCM_RIGHTS`.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use zerocopy::little_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

const MAGIC: [u8; 4] = *b"LSho";
const VERSION: u16 = 1;

const NAME_BYTES_MAX: usize = 255;
const DATA_BYTES_MAX: usize = 64 << 10;
pub(crate) const FDS_MAX: usize = 16;

/// The fixed-size start of a message between worker and supervisor. The name and the data of a hand-over
/// record follow it.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Header {
    magic: [u8; 4],
    version: U16,
    kind: U16,
    index: U32,
    name_bytes: U32,
}

/// The type of a message between a daemon's worker process and its supervisor. Not an enum, so that types
/// from a later version can still be decoded and refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Kind(u16);

impl Kind {
    /// Asks the supervisor to keep the message's data and descriptors under the message's name, for the next
    /// worker process after a restart.
    pub(crate) const STORE: Self = Self(1);
    /// Request: remove the named record.
    pub(crate) const REMOVE: Self = Self(2);
    /// Asks the supervisor for the entry at position `index` among the data and descriptors that it keeps
    /// across restarts of the worker process.
    pub(crate) const FETCH: Self = Self(3);
    /// Tells the supervisor that the worker process keeps running despite a SIGTERM or SIGINT, so that a
    /// later crash still leads to a restart.
    pub(crate) const CANCEL_STOP: Self = Self(4);
    /// The supervisor's reply that the worker process's request has succeeded.
    pub(crate) const DONE: Self = Self(128);
    /// The supervisor's reply to `FETCH`, with the name, data and descriptors that it keeps at position
    /// `index`.
    pub(crate) const RECORD: Self = Self(129);
    /// The supervisor's reply to `FETCH` if it keeps nothing at position `index`.
    pub(crate) const END: Self = Self(130);
    /// The supervisor's reply that the worker process's request has failed. The message's `data` has the
    /// reason.
    pub(crate) const REFUSED: Self = Self(131);
}

#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Message<'a> {
    pub(crate) kind: Kind,
    pub(crate) index: u32,
    pub(crate) name: &'a str,
    pub(crate) data: &'a [u8],
}

fn bad(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid supervisor message: {what}"))
}

impl<'a> Message<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let head = Header {
            magic: MAGIC,
            version: U16::new(VERSION),
            kind: U16::new(self.kind.0),
            index: U32::new(self.index),
            // `send` has checked the length.
            name_bytes: U32::new(self.name.len() as u32),
        };
        [head.as_bytes(), self.name.as_bytes(), self.data].concat()
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> io::Result<Self> {
        let (head, rest) = Header::read_from_prefix(bytes).map_err(|_| bad("too short".into()))?;
        if head.magic != MAGIC {
            return Err(bad("wrong magic".into()));
        }
        if head.version.get() != VERSION {
            return Err(bad(format!("version {}, only {VERSION} is supported", head.version)));
        }
        let (name, data) = rest
            .split_at_checked(head.name_bytes.get() as usize)
            .ok_or_else(|| bad("truncated name".into()))?;
        let name = std::str::from_utf8(name).map_err(|_| bad("name is not UTF-8".into()))?;
        if name.len() > NAME_BYTES_MAX || data.len() > DATA_BYTES_MAX {
            return Err(bad("name or data too long".into()));
        }
        Ok(Self { kind: Kind(head.kind.get()), index: head.index.get(), name, data })
    }

    /// Converts a reply from the supervisor that is a refusal, or of an unexpected type, to an error.
    pub(crate) fn refusal(&self) -> io::Error {
        if self.kind == Kind::REFUSED {
            let why = String::from_utf8_lossy(self.data);
            return io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("the supervisor refused the request: {why}"),
            );
        }
        bad(format!("unexpected reply type {}", self.kind.0))
    }
}

/// Sends one message. Blocks if the socket is blocking.
///
/// # Errors
/// `InvalidInput` if the name, data or descriptors exceed the limits; otherwise from sendmsg(2).
pub(crate) fn send(socket: &OwnedFd, message: &Message<'_>, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    if message.name.len() > NAME_BYTES_MAX || message.data.len() > DATA_BYTES_MAX || fds.len() > FDS_MAX {
        let what = format!(
            "cannot store `{}`: at most {NAME_BYTES_MAX} bytes of name, {DATA_BYTES_MAX} of data, {FDS_MAX} descriptors",
            message.name
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    }
    let bytes = message.encode();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FDS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(bad("descriptors do not fit".into()));
    }
    rustix::io::retry_on_intr(|| {
        sendmsg(socket, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL)
    })?;
    Ok(())
}

/// Receives one message into `bytes` and returns its descriptors.
///
/// # Errors
/// `UnexpectedEof` if the other side has closed the socket; `InvalidData` if the message or its descriptors
/// were truncated; otherwise from recvmsg(2).
pub(crate) fn receive(socket: &OwnedFd, bytes: &mut Vec<u8>) -> io::Result<Vec<OwnedFd>> {
    bytes.clear();
    bytes.resize(size_of::<Header>() + NAME_BYTES_MAX + DATA_BYTES_MAX, 0);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FDS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::io::retry_on_intr(|| {
        recvmsg(socket, &mut [IoSliceMut::new(bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    let fds = control
        .drain()
        .flat_map(|message| match message {
            RecvAncillaryMessage::ScmRights(fds) => fds.collect(),
            _ => Vec::new(),
        })
        .collect();
    if received.bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if received.flags.intersects(ReturnFlags::TRUNC | ReturnFlags::CTRUNC) {
        return Err(bad("truncated".into()));
    }
    bytes.truncate(received.bytes);
    Ok(fds)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Kind, Message};

    proptest! {
        #[test]
        fn any_message_round_trips(kind in any::<u16>(), index in any::<u32>(), name in "[a-z0/.-]{0,255}",
                                  data in proptest::collection::vec(any::<u8>(), 0..300)) {
            let message = Message { kind: Kind(kind), index, name: &name, data: &data };
            let bytes = message.encode();
            prop_assert_eq!(Message::decode(&bytes).unwrap(), message);
        }

        #[test]
        fn any_bytes_are_a_message_or_an_error(mut bytes in proptest::collection::vec(any::<u8>(), 0..200), valid: bool) {
            if valid && bytes.len() > 6 {
                bytes[..6].copy_from_slice(b"LSho\x01\x00");
            }
            let _ = Message::decode(&bytes);
        }
    }
}
