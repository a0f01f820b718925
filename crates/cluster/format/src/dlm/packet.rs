//! Packets: heads, and what is said about locks.

use zerocopy::little_endian::{I32, U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{NAME_BYTES_MAX, RangeMessage, Recovery};
use crate::NodeId;

/// The longest packet (`DLM_MAX_SOCKET_BUFSIZE`).
pub const PACKET_BYTES_MAX: usize = 4096;

/// `DLM_HEADER_MAJOR | DLM_HEADER_MINOR`; nodes whose upper halves differ do not understand each other.
const VERSION: u32 = 0x0003_0002;

/// `h_cmd`.
const MESSAGE: u8 = 1;
const RECOVERY: u8 = 2;
const COUNTED: u8 = 3;
const ACK: u8 = 4;
const FIN: u8 = 5;
/// The kernel has no such command.
const RANGE: u8 = 100;

/// Why some bytes are no packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Malformed {
    /// Of a protocol that is not spoken here, or of no such one.
    #[error("a lock manager of version {0:#x}, and only versions {VERSION:#x} and before it are known here")]
    Version(u32),
    /// Its length does not go with what it is.
    #[error("{what} in {bytes} bytes")]
    Size {
        /// What was being read.
        what: &'static str,
        /// How long it is.
        bytes: usize,
    },
    /// A number that stands for nothing known.
    #[error("{what} is {found}, which is not known here")]
    Kind {
        /// The field (upstream's name).
        what: &'static str,
        /// Its value.
        found: u32,
    },
}

/// What one node sends another (`union dlm_packet`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Packet {
    /// Who sends it.
    pub from: NodeId,
    /// Its number among those that are repeated until they have arrived (`DLM_OPTS`, since version 3.2). None: nobody counts it.
    pub sequence: Option<u32>,
    /// What it says.
    pub body: Body,
}

/// What a packet says.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Body {
    /// Something about a lock (`DLM_MSG`).
    Message {
        /// Where ([`lockspace_id`](super::lockspace_id)).
        lockspace: u32,
        /// What.
        message: Message,
    },
    /// Something about the members, and what they know (`DLM_RCOM`).
    Recovery {
        /// Where.
        lockspace: u32,
        /// What.
        recovery: Recovery,
    },
    /// Something about locks of bytes of files, which no kernel understands.
    Range {
        /// Where.
        lockspace: u32,
        /// What.
        message: RangeMessage,
    },
    /// All counted packets before this number have arrived (`DLM_ACK`).
    Ack(u32),
    /// Nothing more will come (`DLM_FIN`).
    Fin,
}

/// Something about a lock (`struct dlm_message`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Message {
    /// What for.
    pub kind: MessageKind,
    /// All that the sender knows of the lock.
    pub lock: LockState,
    /// The resource's name in [`Request`](MessageKind::Request), [`Lookup`](MessageKind::Lookup) and [`Remove`](MessageKind::Remove),
    /// otherwise its value or nothing.
    pub extra: Vec<u8>,
}

/// What a message is for (`DLM_MSG_…`).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u32)]
pub enum MessageKind {
    /// A new lock, for the resource's master.
    Request = 1,
    /// Another mode for it.
    Convert,
    /// It is given up.
    Unlock,
    /// It is not waited for any more.
    Cancel,
    /// What became of it at once.
    RequestReply,
    /// What became of it at once; a weaker mode is not answered.
    ConvertReply,
    /// What became of it.
    UnlockReply,
    /// What became of it.
    CancelReply,
    /// A lock that waited is granted.
    Grant,
    /// A lock is in somebody's way (blocking AST).
    Blocking,
    /// Who is the master? If the asked one is, that was the request.
    Lookup,
    /// The master has forgotten the resource, says he to its directory.
    Remove,
    /// Who the master is: the one who asked, if nobody was.
    LookupReply,
    /// Locks without owner are to be forgotten.
    Purge,
}

/// A lock as the sender sees it (`struct dlm_message` from `m_nodeid` on). Modes are −1 (none) to 5 (EX).
#[derive(
    Clone, Copy, Debug, Default, Eq, FromBytes, Immutable, IntoBytes, KnownLayout, PartialEq, Unaligned,
)]
#[repr(C)]
pub struct LockState {
    /// The lock's other node; −1 if there is none yet. In the answer to a lookup: the master.
    pub node: I32,
    /// The process that wanted it.
    pub pid: U32,
    /// The sender's number for it.
    pub id: U32,
    /// The receiver's number for it, if it is known.
    pub remote_id: U32,
    /// Of nothing that still exists.
    pub parents: [U32; 2],
    /// What was asked for with it (`DLM_LKF_…`).
    pub flags: U32,
    /// What its owner is told with it (`DLM_SBF_…`).
    pub status_flags: U32,
    /// The sender's notes (`DLM_IFL_…`), of which the lower half means something to the receiver.
    pub internal_flags: U32,
    /// Counts changes of the resource's value.
    pub value_sequence: U32,
    /// [`name_hash`](super::name_hash).
    pub hash: U32,
    /// 0 unknown, 1 waiting, 2 granted, 3 converting (`DLM_LKSTS_…`).
    pub queue: I32,
    /// What it has.
    pub granted: I32,
    /// What it waits for.
    pub requested: I32,
    /// What somebody wants in whose way it is.
    pub blocking: I32,
    /// What the owner wants to hear of: 1 completion, 2 blocking.
    pub notices: I32,
    /// 0 or a negated errno (−65538: unlocked, −65537: cancelled).
    pub result: I32,
}

/// `struct dlm_header`.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Head {
    version: U32,
    /// Or, of what is about no lockspace, a number of the sequence.
    lockspace: U32,
    from: U32,
    bytes: U16,
    command: u8,
    pad: u8,
}

/// `struct dlm_opts` after its header; no options have been invented yet.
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
        Self::Blocking,
        Self::Lookup,
        Self::Remove,
        Self::LookupReply,
        Self::Purge,
    ];
}

impl Packet {
    /// Reads the first packet of what has come on a connection, and says how long it is. None: more has to come first.
    ///
    /// # Errors
    /// If no packet begins so. Nothing behind it can be understood then.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Self, usize)>, Malformed> {
        let Ok((head, _)) = Head::ref_from_prefix(bytes) else { return Ok(None) };
        let length = head.checked_bytes()?;
        let Some(packet) = bytes.get(..length) else { return Ok(None) };
        let from = head.from.get();
        let (sequence, packet) = if head.command == COUNTED {
            let inner = Options::ref_from_prefix(&packet[size_of::<Head>()..]).ok();
            let inner = inner.and_then(|(options, rest)| rest.get(usize::from(options.bytes.get())..));
            let inner = inner.filter(|inner| {
                let head = Head::ref_from_prefix(inner).ok();
                head.is_some_and(|(head, _)| usize::from(head.bytes.get()) == inner.len())
            });
            let inner = inner.ok_or(Malformed::Size { what: "a counted packet", bytes: length })?;
            (Some(head.lockspace.get()), inner)
        } else {
            (None, packet)
        };
        Ok(Some((Self { from, sequence, body: Body::decode(packet)? }, length)))
    }

    /// Its bytes.
    ///
    /// # Panics
    /// If it is longer than [`PACKET_BYTES_MAX`], which no name and no value makes it.
    pub fn encode(&self) -> Vec<u8> {
        let (command, place, body) = self.body.encode();
        let inner = Head::with(command, place, self.from, &body);
        let Some(sequence) = self.sequence else { return inner };
        let options = Options { next_command: command, pad: 0, bytes: 0.into(), pad2: 0.into() };
        Head::with(COUNTED, sequence, self.from, &[options.as_bytes(), &inner].concat())
    }
}

impl Head {
    fn checked_bytes(&self) -> Result<usize, Malformed> {
        if self.version.get() >> 16 != VERSION >> 16 {
            return Err(Malformed::Version(self.version.get()));
        }
        let bytes = usize::from(self.bytes.get());
        let is_possible = (size_of::<Self>()..=PACKET_BYTES_MAX).contains(&bytes);
        if is_possible { Ok(bytes) } else { Err(Malformed::Size { what: "a packet", bytes }) }
    }

    /// A whole packet.
    fn with(command: u8, lockspace: u32, from: NodeId, body: &[u8]) -> Vec<u8> {
        let bytes = size_of::<Self>() + body.len();
        assert!(bytes <= PACKET_BYTES_MAX, "a packet of {bytes} bytes");
        let head = Self {
            version: VERSION.into(),
            lockspace: lockspace.into(),
            from: from.into(),
            bytes: (bytes as u16).into(),
            command,
            pad: 0,
        };
        [head.as_bytes(), body].concat()
    }
}

impl Body {
    /// `packet` is one whole packet that is not wrapped.
    fn decode(packet: &[u8]) -> Result<Self, Malformed> {
        let (head, body) = Head::ref_from_prefix(packet).expect("long enough");
        let lockspace = head.lockspace.get();
        match head.command {
            MESSAGE => {
                let too_short = Malformed::Size { what: "a message", bytes: packet.len() };
                let (kind, rest) = U32::ref_from_prefix(body).map_err(|_| too_short)?;
                let (lock, extra) = LockState::ref_from_prefix(rest).map_err(|_| too_short)?;
                let known = MessageKind::ALL.into_iter().find(|known| *known as u32 == kind.get());
                let kind = known.ok_or(Malformed::Kind { what: "m_type", found: kind.get() })?;
                let has_name =
                    matches!(kind, MessageKind::Request | MessageKind::Lookup | MessageKind::Remove);
                if has_name && !(1..=NAME_BYTES_MAX).contains(&extra.len()) {
                    return Err(Malformed::Size { what: "a resource's name", bytes: extra.len() });
                }
                let message = Message { kind, lock: *lock, extra: extra.to_vec() };
                Ok(Self::Message { lockspace, message })
            }
            RECOVERY => Ok(Self::Recovery { lockspace, recovery: Recovery::decode(body)? }),
            RANGE => Ok(Self::Range { lockspace, message: RangeMessage::decode(body)? }),
            ACK => Ok(Self::Ack(lockspace)),
            FIN => Ok(Self::Fin),
            command => Err(Malformed::Kind { what: "h_cmd", found: command.into() }),
        }
    }

    /// Its command, what stands in the lockspace's place, and the rest.
    fn encode(&self) -> (u8, u32, Vec<u8>) {
        match self {
            Self::Message { lockspace, message: Message { kind, lock, extra } } => {
                let kind = U32::new(*kind as u32);
                (MESSAGE, *lockspace, [kind.as_bytes(), lock.as_bytes(), extra].concat())
            }
            Self::Recovery { lockspace, recovery } => (RECOVERY, *lockspace, recovery.encode()),
            Self::Range { lockspace, message } => (RANGE, *lockspace, message.encode()),
            Self::Ack(sequence) => (ACK, *sequence, Vec::new()),
            Self::Fin => (FIN, 0, Vec::new()),
        }
    }
}
