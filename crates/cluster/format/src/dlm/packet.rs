//! DLM packet framing and the lock messages (`DLM_MSG`).

use serde::{Deserialize, Serialize};
use zerocopy::little_endian::{I32, U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{NAME_BYTES_MAX, PlockMessage, Rcom};
use crate::NodeId;

/// The maximum length of a packet (`DLM_MAX_SOCKET_BUFSIZE`).
pub const PACKET_BYTES_MAX: usize = 4096;

/// `DLM_HEADER_MAJOR | DLM_HEADER_MINOR`. Version 3.1, of kernels before 5.14, has no sequence numbers and is
/// not supported.
const VERSION: u32 = 0x0003_0002;

/// The packet types in the DLM header's `h_cmd` field.
const MESSAGE: u8 = 1;
const RCOM: u8 = 2;
const OPTS: u8 = 3;
const ACK: u8 = 4;
const FIN: u8 = 5;
/// Lockstep's extension for POSIX locks. The kernel DLM has no such command.
const PLOCK: u8 = 100;

/// Why received bytes could not be decoded as a DLM packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Malformed {
    /// The header has an unsupported version, or the bytes are not DLM traffic.
    #[error("unsupported DLM protocol version {0:#x} (this release supports {VERSION:#x})")]
    Version(u32),
    /// The length is impossible for this type of packet.
    #[error("invalid length of {what}: {bytes} bytes")]
    Size {
        /// The part of the packet that was being decoded.
        what: &'static str,
        /// The length of the rejected packet, in bytes.
        bytes: usize,
    },
    /// A field of a received DLM packet has a value that this decoder does not know.
    #[error("invalid value of {what}: {found}")]
    Kind {
        /// The name of the packet field with the unknown value, as the kernel calls it.
        what: &'static str,
        /// The value in the DLM packet's field that this decoder does not know.
        found: u32,
    },
}

/// One DLM packet between two nodes (`union dlm_packet`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Packet {
    pub from: NodeId,
    /// The sequence number of a reliable packet, which is retransmitted until acknowledged (`DLM_OPTS`, since
    /// version 3.2). `None` for a packet that is sent only once.
    pub sequence: Option<u32>,
    pub body: Body,
}

/// The payload of a packet, selected by `h_cmd`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Body {
    /// A lock request, reply or callback (`DLM_MSG`).
    Message {
        /// The global id of the lockspace; see [`lockspace_id`](super::lockspace_id).
        lockspace: u32,
        message: Message,
    },
    /// A recovery request or reply (`DLM_RCOM`).
    Rcom {
        /// The global id of the lockspace that is recovering.
        lockspace: u32,
        rcom: Rcom,
    },
    /// A POSIX lock message. This is a Lockstep extension that the kernel DLM does not understand.
    Plock {
        /// The global id of the file system's lockspace.
        lockspace: u32,
        message: PlockMessage,
    },
    /// Acknowledges all reliable packets with lower sequence numbers (`DLM_ACK`).
    Ack(u32),
    /// The sender will send no more reliable packets (`DLM_FIN`).
    Fin,
}

/// A lock request, reply or callback (`struct dlm_message`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Message {
    pub kind: MessageKind,
    /// The ids, modes and flags of the lock that the message is about, as the sender sees them.
    pub lock: LockState,
    /// The resource name in [`Request`](MessageKind::Request), [`Lookup`](MessageKind::Lookup) and
    /// [`Remove`](MessageKind::Remove) messages. Other messages carry the lock value block (LVB) here, or
    /// nothing.
    pub extra: Vec<u8>,
}

/// The type of a lock message (`DLM_MSG_…`).
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[repr(u32)]
pub enum MessageKind {
    /// Asks the resource's master for a new lock.
    Request = 1,
    /// Asks the master to convert a granted lock to another mode.
    Convert,
    /// Asks the master to release a lock.
    Unlock,
    /// Asks the master to cancel a pending request or conversion.
    Cancel,
    /// The master's immediate result for a `Request`: granted, queued or refused.
    RequestReply,
    /// The master's immediate result for a `Convert`. A down-conversion gets no reply.
    ConvertReply,
    /// The master's confirmation of an `Unlock`.
    UnlockReply,
    /// The master's result for a `Cancel`.
    CancelReply,
    /// The master has granted a queued request or conversion.
    Grant,
    /// A blocking AST: the lock blocks another request.
    Bast,
    /// Asks the directory node for a resource's master. If that node is the master, it treats this as a
    /// `Request`.
    Lookup,
    /// Tells the directory node that the master has dropped an unused resource.
    Remove,
    /// Names the resource's master. If there was none, the requester becomes the master.
    LookupReply,
    /// Asks the receiver to release orphan locks.
    Purge,
}

/// The sender's state of a lock (`struct dlm_message` from `m_nodeid` on). Modes range from −1 (none) to 5
/// (EX).
#[derive(
    Clone, Copy, Debug, Default, Eq, FromBytes, Immutable, IntoBytes, KnownLayout, PartialEq, Unaligned,
)]
#[repr(C)]
pub struct LockState {
    /// The id of the node that this lock's messages go to, or −1 if it is not known yet. In a lookup reply,
    /// the resource's master.
    pub node: I32,
    /// The process that requested the lock.
    pub pid: U32,
    /// The lock id on the sending node (`m_lkid`).
    pub id: U32,
    /// The lock id on the receiving node (`m_remid`), or 0 if the sender does not know it.
    pub remote_id: U32,
    /// Parent lock ids. Lock hierarchies no longer exist, so these are unused.
    pub parents: [U32; 2],
    /// The flags of the request (`DLM_LKF_…`).
    pub flags: U32,
    /// The flags for the owner's lock status block (`DLM_SBF_…`).
    pub status_flags: U32,
    /// The sender's internal flags (`DLM_IFL_…`). Only the lower 16 bits are meaningful to the receiver.
    pub internal_flags: U32,
    /// Counts writes to the resource's lock value block (`m_lvbseq`).
    pub lvb_sequence: U32,
    /// The [`name_hash`](super::name_hash) of the resource name.
    pub hash: U32,
    /// The queue that the lock is on: 0 none, 1 waiting, 2 granted, 3 converting (`DLM_LKSTS_…`).
    pub queue: I32,
    /// The granted mode (`m_grmode`).
    pub granted: I32,
    /// The requested mode (`m_rqmode`).
    pub requested: I32,
    /// In a blocking AST, the mode of the request that this lock blocks (`m_bastmode`).
    pub bast_mode: I32,
    /// The callbacks that the owner wants: 1 for completion ASTs, 2 for blocking ASTs (`m_asts`).
    pub asts: I32,
    /// 0 or a negated errno (−65538: unlocked, −65537: cancelled).
    pub result: I32,
}

/// The header of every packet (`struct dlm_header`).
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    version: U32,
    /// The lockspace id, or a sequence number in `DLM_OPTS` and `DLM_ACK` packets.
    lockspace: U32,
    from: U32,
    bytes: U16,
    command: u8,
    pad: u8,
}

/// `struct dlm_opts` after its header. The protocol defines no options yet.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Options {
    next_command: u8,
    pad: u8,
    bytes: U16,
    pad2: U32,
}

impl MessageKind {
    const ALL: [Self; 14] = [
        Self::Request,
        Self::Convert,
        Self::Unlock,
        Self::Cancel,
        Self::RequestReply,
        Self::ConvertReply,
        Self::UnlockReply,
        Self::CancelReply,
        Self::Grant,
        Self::Bast,
        Self::Lookup,
        Self::Remove,
        Self::LookupReply,
        Self::Purge,
    ];
}

impl Packet {
    /// Decodes the first packet in a receive buffer and returns it with its length, or `None` if it is
    /// incomplete.
    ///
    /// # Errors
    /// If the buffer does not start with a valid packet. The rest of the stream cannot be decoded then.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Self, usize)>, Malformed> {
        let Ok((header, _)) = Header::ref_from_prefix(bytes) else { return Ok(None) };
        let length = header.checked_length()?;
        let Some(packet) = bytes.get(..length) else { return Ok(None) };
        let from = header.from.get();
        let (sequence, packet) = if header.command == OPTS {
            let inner = Options::ref_from_prefix(&packet[size_of::<Header>()..]).ok();
            let inner = inner.and_then(|(options, rest)| rest.get(usize::from(options.bytes.get())..));
            let inner = inner.filter(|inner| {
                let header = Header::ref_from_prefix(inner).ok();
                header.is_some_and(|(header, _)| usize::from(header.bytes.get()) == inner.len())
            });
            let inner = inner.ok_or(Malformed::Size { what: "a DLM_OPTS packet", bytes: length })?;
            (Some(header.lockspace.get()), inner)
        } else {
            (None, packet)
        };
        Ok(Some((Self { from, sequence, body: Body::decode(packet)? }, length)))
    }

    /// Serializes the packet, wrapped in `DLM_OPTS` if it has a sequence number.
    ///
    /// # Panics
    /// If the result exceeds [`PACKET_BYTES_MAX`], which cannot happen with valid names and value blocks.
    pub fn encode(&self) -> Vec<u8> {
        let (command, lockspace_field, body) = self.body.encode();
        let inner = Header::frame(command, lockspace_field, self.from, &body);
        let Some(sequence) = self.sequence else { return inner };
        let options = Options { next_command: command, pad: 0, bytes: 0.into(), pad2: 0.into() };
        Header::frame(OPTS, sequence, self.from, &[options.as_bytes(), &inner].concat())
    }
}

impl Header {
    fn checked_length(&self) -> Result<usize, Malformed> {
        if self.version.get() != VERSION {
            return Err(Malformed::Version(self.version.get()));
        }
        let bytes = usize::from(self.bytes.get());
        let is_possible = (size_of::<Self>()..=PACKET_BYTES_MAX).contains(&bytes);
        if is_possible { Ok(bytes) } else { Err(Malformed::Size { what: "a packet", bytes }) }
    }

    /// Builds a complete packet by prepending a header to `body`.
    fn frame(command: u8, lockspace: u32, from: NodeId, body: &[u8]) -> Vec<u8> {
        let bytes = size_of::<Self>() + body.len();
        assert!(bytes <= PACKET_BYTES_MAX, "a packet of {bytes} bytes");
        let header = Self {
            version: VERSION.into(),
            lockspace: lockspace.into(),
            from: from.into(),
            bytes: (bytes as u16).into(),
            command,
            pad: 0,
        };
        [header.as_bytes(), body].concat()
    }
}

impl Body {
    /// Decodes one complete packet from which any `DLM_OPTS` wrapper has been removed.
    fn decode(packet: &[u8]) -> Result<Self, Malformed> {
        let (header, body) = Header::ref_from_prefix(packet).expect("the length was checked");
        let lockspace = header.lockspace.get();
        match header.command {
            MESSAGE => {
                let too_short = Malformed::Size { what: "a message", bytes: packet.len() };
                let (kind, rest) = U32::ref_from_prefix(body).map_err(|_| too_short)?;
                let (lock, extra) = LockState::ref_from_prefix(rest).map_err(|_| too_short)?;
                let known = MessageKind::ALL.into_iter().find(|known| *known as u32 == kind.get());
                let kind = known.ok_or(Malformed::Kind { what: "m_type", found: kind.get() })?;
                let has_name =
                    matches!(kind, MessageKind::Request | MessageKind::Lookup | MessageKind::Remove);
                if has_name && !(1..=NAME_BYTES_MAX).contains(&extra.len()) {
                    return Err(Malformed::Size { what: "a resource name", bytes: extra.len() });
                }
                let message = Message { kind, lock: *lock, extra: extra.to_vec() };
                Ok(Self::Message { lockspace, message })
            }
            RCOM => Ok(Self::Rcom { lockspace, rcom: Rcom::decode(body)? }),
            PLOCK => Ok(Self::Plock { lockspace, message: PlockMessage::decode(body)? }),
            ACK => Ok(Self::Ack(lockspace)),
            FIN => Ok(Self::Fin),
            command => Err(Malformed::Kind { what: "h_cmd", found: command.into() }),
        }
    }

    /// Returns `h_cmd`, the value for the header's lockspace field, and the bytes after the header.
    fn encode(&self) -> (u8, u32, Vec<u8>) {
        match self {
            Self::Message { lockspace, message: Message { kind, lock, extra } } => {
                let kind = U32::new(*kind as u32);
                (MESSAGE, *lockspace, [kind.as_bytes(), lock.as_bytes(), extra].concat())
            }
            Self::Rcom { lockspace, rcom } => (RCOM, *lockspace, rcom.encode()),
            Self::Plock { lockspace, message } => (PLOCK, *lockspace, message.encode()),
            Self::Ack(sequence) => (ACK, *sequence, Vec::new()),
            Self::Fin => (FIN, 0, Vec::new()),
        }
    }
}
