//! What a request makes the server send.

use gluster_format::dict::Dict;
use gluster_format::fop::{
    ActiveLock, Attributes, Checksum, Created, Entry, EntryPlus, LeaseOf, Linked, Listing, LockRange,
    OpenedFd, PrePost, ReadReply, Renamed, Request, SeekOffset, StatFs, Target, Values,
};
use gluster_format::xdr::Xdr;
use rustix::io::Errno;

use crate::callback::Upcall;
use crate::client::ClientId;
use crate::outcome::{Outcome, encode_reply};
use crate::payload::Payload;

/// Everything that the server must send as a result of one request.
#[derive(Debug, Default)]
pub struct Response {
    /// The encoded reply. `None` if the call is blocked on a lock, a lease recall or `quotad`.
    pub reply: Option<Vec<u8>>,
    /// The data that follows the reply to a READ.
    pub payload: Payload,
    /// Replies to earlier blocked calls that this request has unblocked.
    pub unblocked: Vec<PendingReply>,
    /// The upcalls that the request has caused. They may be addressed to any of the brick's clients, not only
    /// to the caller.
    pub upcalls: Vec<Upcall>,
}

impl Response {
    pub fn has_failed(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| reply.starts_with(&(-1_i32).to_be_bytes()))
    }

    /// Whether the request has failed because its inode does not exist.
    pub fn is_stale(&self) -> bool {
        // Every reply begins with the result and the errno.
        let failure = [-1, Errno::STALE.raw_os_error()].map(i32::to_be_bytes);
        self.reply.as_ref().is_some_and(|reply| reply.starts_with(failure.as_flattened()))
    }
}

impl From<Vec<u8>> for Response {
    fn from(reply: Vec<u8>) -> Self {
        Self { reply: Some(reply), ..Self::default() }
    }
}

/// The reply to a call that had to wait.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PendingReply {
    pub client: ClientId,
    /// The RPC transaction id of the call.
    pub xid: u32,
    /// Encoded for sending.
    pub reply: Vec<u8>,
}

/// Encodes the outcome of an operation whose reply has no body.
pub fn empty_response(outcome: Outcome<()>) -> Response {
    encode_reply(outcome).into()
}

/// Encodes a READ reply, whose layout differs from that of all other replies.
pub fn read_response(outcome: rustix::io::Result<(ReadReply<'static>, Payload)>) -> Response {
    let (reply, payload) = outcome.unwrap_or_else(|errno| {
        let failed = ReadReply {
            result: -1,
            errno: errno.raw_os_error(),
            xdata: Dict::ABSENT,
            ..ReadReply::default()
        };
        (failed, Payload::default())
    });
    let mut bytes = Vec::with_capacity(256);
    reply.write(&mut bytes);
    Response { reply: Some(bytes), payload, ..Response::default() }
}

/// Encodes a failure in the reply type that belongs to the request.
pub fn error_response(request: &Request<'_>, errno: Errno) -> Response {
    fn failed<'a, B: Xdr<'a> + Default>(errno: Errno) -> Vec<u8> {
        encode_reply::<B>(Err(errno.into()))
    }
    let encode_failure = match request {
        Request::Read(_) => return read_response(Err(errno)),
        Request::Stat(_) | Request::FStat(_) | Request::ICreate(_) => failed::<Attributes>,
        Request::MkNod(_)
        | Request::MkDir(_)
        | Request::SymLink(_)
        | Request::Link(_)
        | Request::Put(_)
        | Request::CopyFileRange(_) => failed::<Linked>,
        Request::Create(_) => failed::<Created>,
        Request::Rename(_) => failed::<Renamed>,
        Request::ReadLink(_) => failed::<Target<'_>>,
        Request::Open(_) | Request::OpenDir(_) => failed::<OpenedFd>,
        Request::StatFs(_) => failed::<StatFs>,
        Request::Lk(_) => failed::<LockRange<'_>>,
        Request::Lease(_) => failed::<LeaseOf>,
        Request::GetActiveLk(_) => failed::<Listing<ActiveLock<'_>>>,
        Request::GetXattr(_) | Request::FGetXattr(_) | Request::XattrOp(_) | Request::FXattrOp(_) => {
            failed::<Values<'_>>
        }
        Request::RChecksum(_) => failed::<Checksum<'_>>,
        Request::Seek(_) => failed::<SeekOffset>,
        Request::ReadDir(_) => failed::<Listing<Entry<'_>>>,
        Request::ReadDirP(_) => failed::<Listing<EntryPlus<'_>>>,
        Request::Lookup(_)
        | Request::Unlink(_)
        | Request::RmDir(_)
        | Request::Truncate(_)
        | Request::FTruncate(_)
        | Request::Write(_)
        | Request::Fsync(_)
        | Request::SetAttr(_)
        | Request::FSetAttr(_)
        | Request::Fallocate(_)
        | Request::Discard(_)
        | Request::ZeroFill(_)
        | Request::NameLink(_) => failed::<PrePost>,
        _ => failed::<()>,
    };
    encode_failure(errno).into()
}
