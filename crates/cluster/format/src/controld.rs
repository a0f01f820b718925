//! The messages that `dlm_controld` multicasts through Corosync's closed process groups (CPG): little-endian,
//! protocol 3.1.1.
//!
//! All daemons are in [`DAEMON_GROUP`], where they agree on the protocol and on fencing. Each lockspace has a
//! group of its own for membership changes and POSIX locks.

mod change;
mod daemon;
mod plock;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::NodeId;
use crate::dlm::Malformed;
pub use change::{ChangeCounts, ChangeReport, MEMBERS_MAX};
pub use daemon::{FenceReport, Protocol, RunInfo, Version};
pub use plock::{PLOCKS_PER_MESSAGE, PlockOperation, PlockRequest, PlocksData};

/// The name of the group that every `dlm_controld` joins.
pub const DAEMON_GROUP: &str = "dlm:controld";

/// The maximum length of a lockspace's name (`DLM_LOCKSPACE_LEN`).
pub const LOCKSPACE_NAME_BYTES_MAX: usize = 64;

/// The name of a lockspace's group.
pub fn lockspace_group(name: &str) -> String {
    format!("dlm:ls:{name}")
}

/// The message types (`DLM_MSG_…`).
const PROTOCOL: u16 = 1;
const START: u16 = 2;
const PLOCK: u16 = 3;
const PLOCK_OWN: u16 = 4;
const PLOCK_SYNC_WAITER: u16 = 7;
const PLOCKS_DONE: u16 = 8;
const PLOCKS_DATA: u16 = 9;
const FENCE_RESULT: u16 = 14;
const FENCE_CLEAR: u16 = 15;
const RUN_REQUEST: u16 = 16;
const RUN_REPLY: u16 = 17;

/// Why a node has dropped out of a group (`CPG_REASON_…`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LeaveReason {
    Left,
    /// Corosync has lost the node. A new ring follows.
    NodeDown,
    /// The node's daemon has exited without leaving.
    ProcessDown,
}

/// One message in a process group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Message {
    /// The daemon protocol in use. `dlm_controld` leaves it zero in protocol and fencing messages.
    pub version: Version,
    pub from: NodeId,
    /// The global id of the lockspace, or 0 in the daemon group.
    pub lockspace: u32,
    pub body: Body,
}

/// The payload of a message, selected by its type.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Body {
    /// The versions that the sender supports and uses.
    Protocol(Protocol),
    /// The outcome of an attempt to fence a node.
    FenceResult(FenceReport),
    /// Tells a new member that no fencing is in progress, or asks the others whether any is.
    FenceClear(FenceReport),
    /// Asks the other daemons to run a command, as lvmlockd does.
    RunRequest(RunInfo),
    /// The exit status of such a command.
    RunReply(RunInfo),
    /// The sender has stopped locking for a membership change, and is ready to recover.
    Start(ChangeReport),
    /// A POSIX lock operation, which every member applies.
    Plock(PlockRequest),
    /// Part of the POSIX locks of one file, for members that have just joined.
    PlocksData(PlocksData),
    /// Ends the transfer of POSIX locks after a membership change.
    PlocksDone {
        change: ChangeReport,
        /// The number of `PlocksData` messages. It is undefined if no node joined in the change.
        messages: u32,
    },
    /// Any of the messages of `plock_ownership=1`, with its type. The payload is not decoded.
    PlockOwnership(u16),
}

/// `struct dlm_header` of `dlm_controld`, which differs from the kernel's.
#[derive(Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    version: [U16; 3],
    kind: U16,
    from: U32,
    to: U32,
    lockspace: U32,
    flags: U32,
    data: U32,
    data2: U32,
    pad: U64,
}

impl Message {
    /// Parses a delivered message.
    ///
    /// # Errors
    /// If the message is too short for its type, or a field has an unknown value.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (header, rest): (Header, &[u8]) = read("a group message", bytes)?;
        let body: Body = match header.kind.get() {
            PROTOCOL => Body::Protocol(Protocol::decode(rest)?),
            FENCE_RESULT => Body::FenceResult(FenceReport::decode(rest)?),
            FENCE_CLEAR => Body::FenceClear(FenceReport::decode(rest)?),
            RUN_REQUEST => Body::RunRequest(read("a run request", rest)?.0),
            RUN_REPLY => Body::RunReply(read("a run reply", rest)?.0),
            START => Body::Start(ChangeReport::decode(&header, rest)?),
            PLOCK => Body::Plock(PlockRequest::decode(rest)?),
            PLOCKS_DATA => Body::PlocksData(PlocksData::decode(header.data.get(), rest)?),
            PLOCKS_DONE => Body::PlocksDone {
                change: ChangeReport::decode(&header, rest)?,
                messages: header.data2.get(),
            },
            kind @ PLOCK_OWN..=PLOCK_SYNC_WAITER => Body::PlockOwnership(kind),
            kind => return Err(Malformed::Kind { what: "the group message type", found: kind.into() }),
        };
        let version = Version(header.version.map(U16::get));
        Ok(Self { version, from: header.from.get(), lockspace: header.lockspace.get(), body })
    }

    /// Serializes the message.
    pub fn encode(&self) -> Vec<u8> {
        let mut header = Header {
            version: self.version.0.map(U16::new),
            from: self.from.into(),
            lockspace: self.lockspace.into(),
            ..Header::default()
        };
        let (kind, payload): (u16, Vec<u8>) = match &self.body {
            Body::Protocol(protocol) => (PROTOCOL, protocol.encode()),
            Body::FenceResult(report) => (FENCE_RESULT, report.encode()),
            Body::FenceClear(report) => (FENCE_CLEAR, report.encode()),
            Body::RunRequest(info) => (RUN_REQUEST, info.as_bytes().to_vec()),
            Body::RunReply(info) => (RUN_REPLY, info.as_bytes().to_vec()),
            Body::Start(change) => (START, change.encode(&mut header)),
            Body::Plock(request) => (PLOCK, request.encode(self.lockspace)),
            Body::PlocksData(data) => {
                header.data = data.sequence.into();
                (PLOCKS_DATA, data.encode())
            }
            Body::PlocksDone { change, messages } => {
                header.data2 = (*messages).into();
                (PLOCKS_DONE, change.encode(&mut header))
            }
            Body::PlockOwnership(kind) => (*kind, Vec::new()),
        };
        header.kind = kind.into();
        [header.as_bytes(), &payload].concat()
    }
}

/// Reads a structure from the start of `bytes`, and returns it with the rest.
fn read<'a, T: FromBytes>(what: &'static str, bytes: &'a [u8]) -> Result<(T, &'a [u8]), Malformed> {
    T::read_from_prefix(bytes).map_err(|_| Malformed::Size { what, bytes: bytes.len() })
}
