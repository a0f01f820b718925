//! Recovery messages, which lockspace members exchange after a membership change (`struct dlm_rcom`).

use zerocopy::little_endian::{I32, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{LockState, Malformed, NAME_BYTES_MAX};
use crate::NodeId;

/// The recovery message types in the `rc_type` field of `struct dlm_rcom`.
const STATUS: u32 = 1;
const NAMES: u32 = 2;
const LOOKUP: u32 = 3;
const LOCK: u32 = 4;
const STATUS_REPLY: u32 = 5;
const NAMES_REPLY: u32 = 6;
const LOOKUP_REPLY: u32 = 7;
const LOCK_REPLY: u32 = 8;

/// Markers that take the place of a name's length: more names are available on request, or the list is
/// complete.
const END_OF_BLOCK: u16 = 0;
const END_OF_NAMES: u16 = 0xffff;

/// The fixed size of the name list in a `NamesReply`.
const NAMES_BYTES: usize = 4024;

/// A recovery request or reply (`struct dlm_rcom`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Rcom {
    /// In a status reply, the sender's recovery progress (`DLM_RS_…`). In a lookup reply, the new master. On
    /// failure, a negated errno.
    pub result: u32,
    /// The request id, which the reply repeats.
    pub id: u64,
    /// The sender's recovery sequence number (`rc_seq`).
    pub sequence: u64,
    /// In a reply, the `sequence` of the request (`rc_seq_reply`), so that replies from an earlier recovery
    /// can be ignored.
    pub reply_sequence: u64,
    pub body: RcomBody,
}

/// The payload of a recovery message, selected by `rc_type`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RcomBody {
    /// Asks another lockspace member how far its recovery has progressed (`DLM_RCOM_STATUS`).
    Status {
        /// Request flags. The value 1 asks for the slot table in the reply (`DLM_RSF_NEED_SLOTS`).
        flags: u32,
    },
    /// Answers `Status` with the lockspace's configuration. The progress is in [`Rcom::result`].
    StatusReply(RcomConfig),
    /// Asks for the resources that the receiver masters and whose directory node is the sender.
    Names {
        /// The reply lists the resource names that follow this one. An empty name asks for the start of the
        /// list.
        after: Vec<u8>,
    },
    /// Answers `Names` with as many names as fit into one packet.
    NamesReply {
        /// The names of resources that the sender masters, in the order in which it keeps them.
        names: Vec<Vec<u8>>,
        /// Whether this reply has the last of the requested resource names, so that no further request is
        /// needed.
        is_last: bool,
    },
    /// Asks the directory node for the new master of a resource whose master has left.
    Lookup {
        /// The resource name.
        name: Vec<u8>,
    },
    /// Answers `Lookup`. The new master's node id is in [`Rcom::result`].
    LookupReply,
    /// Sends one of the sender's locks, with its lock value block, to the resource's new master.
    Lock(Box<RcomLock>, Vec<u8>),
    /// Answers `Lock`. The record's `remote_id` is the lock id on the new master.
    LockReply(Box<RcomLock>, Vec<u8>),
}

/// A lock that is sent to its new master (`struct rcom_lock`). The fields match those of
/// [`LockState`](super::LockState).
#[derive(Clone, Copy, Debug, Eq, FromBytes, Immutable, IntoBytes, KnownLayout, PartialEq, Unaligned)]
#[repr(C)]
pub struct RcomLock {
    pub pid: U32,
    pub id: U32,
    pub remote_id: U32,
    pub parents: [U32; 2],
    pub flags: U32,
    pub internal_flags: U32,
    pub lvb_sequence: U32,
    pub result: I32,
    pub requested: i8,
    pub granted: i8,
    pub queue: i8,
    pub asts: i8,
    /// The [`MessageKind`](super::MessageKind) that still awaits a reply, or 0 (`rl_wait_type`).
    pub wait_type: U16,
    name_bytes: U16,
    name: [u8; NAME_BYTES_MAX],
}

/// A node's lockspace configuration and slot, sent in a status reply (`struct rcom_config`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RcomConfig {
    /// The length of lock value blocks, or 2³² − 1 if the sender does not have this lockspace.
    pub lvb_bytes: u32,
    /// The flags that the lockspace was created with (`DLM_LSFL_…`).
    pub flags: u32,
    /// The sender's slot, from which GFS2 derives its journal number. 0 if none is assigned yet.
    pub slot: u16,
    /// A counter that increases each time the lockspace members' slot numbers are assigned.
    pub generation: u32,
    /// The slot number of each lockspace member, if the status request asked for them (`DLM_RSF_NEED_SLOTS`).
    pub slots: Vec<(NodeId, u16)>,
}

/// `struct dlm_rcom` after its header.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    kind: U32,
    result: U32,
    id: U64,
    sequence: U64,
    reply_sequence: U64,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct StatusBytes {
    flags: U32,
    unused: [u8; 12],
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct ConfigBytes {
    lvb_bytes: U32,
    lockspace_flags: U32,
    flags: U32,
    slot: U16,
    slots: U16,
    generation: U32,
    unused: [u8; 12],
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct SlotBytes {
    node: U32,
    slot: U16,
    unused: [u8; 10],
}

impl Rcom {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let bad_length = |what| Malformed::Size { what, bytes: bytes.len() };
        let (header, rest) = Header::ref_from_prefix(bytes).map_err(|_| bad_length("a recovery message"))?;
        let body = match header.kind.get() {
            STATUS => {
                let status = StatusBytes::ref_from_bytes(rest).map_err(|_| bad_length("a status request"))?;
                RcomBody::Status { flags: status.flags.get() }
            }
            STATUS_REPLY => {
                let status = RcomConfig::decode(rest).ok_or(bad_length("a status reply"))?;
                RcomBody::StatusReply(status)
            }
            NAMES if rest.len() <= NAME_BYTES_MAX => RcomBody::Names { after: rest.to_vec() },
            NAMES => return Err(bad_length("a names request")),
            NAMES_REPLY => {
                let (names, is_last) = decode_names(rest).ok_or(bad_length("a list of names"))?;
                RcomBody::NamesReply { names, is_last }
            }
            LOOKUP if (1..=NAME_BYTES_MAX).contains(&rest.len()) => RcomBody::Lookup { name: rest.to_vec() },
            LOOKUP => return Err(bad_length("a master lookup")),
            LOOKUP_REPLY => RcomBody::LookupReply,
            kind @ (LOCK | LOCK_REPLY) => {
                let (lock, lvb) = RcomLock::ref_from_prefix(rest).map_err(|_| bad_length("a lock"))?;
                if !(1..=NAME_BYTES_MAX).contains(&lock.name_bytes.get().into()) {
                    return Err(bad_length("a lock without a name"));
                }
                let lock = Box::new(*lock);
                let lvb = lvb.to_vec();
                if kind == LOCK { RcomBody::Lock(lock, lvb) } else { RcomBody::LockReply(lock, lvb) }
            }
            found => return Err(Malformed::Kind { what: "rc_type", found }),
        };
        let Header { result, id, sequence, reply_sequence, .. } = header;
        Ok(Self {
            result: result.get(),
            id: id.get(),
            sequence: sequence.get(),
            reply_sequence: reply_sequence.get(),
            body,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let (kind, body) = match &self.body {
            RcomBody::Status { flags } => {
                let status = StatusBytes { flags: (*flags).into(), unused: [0; 12] };
                (STATUS, status.as_bytes().to_vec())
            }
            RcomBody::StatusReply(status) => (STATUS_REPLY, status.encode()),
            RcomBody::Names { after } => (NAMES, after.clone()),
            RcomBody::NamesReply { names, is_last } => (NAMES_REPLY, encode_names(names, *is_last)),
            RcomBody::Lookup { name } => (LOOKUP, name.clone()),
            RcomBody::LookupReply => (LOOKUP_REPLY, Vec::new()),
            RcomBody::Lock(lock, lvb) => (LOCK, [lock.as_bytes(), lvb].concat()),
            RcomBody::LockReply(lock, lvb) => (LOCK_REPLY, [lock.as_bytes(), lvb].concat()),
        };
        let header = Header {
            kind: kind.into(),
            result: self.result.into(),
            id: self.id.into(),
            sequence: self.sequence.into(),
            reply_sequence: self.reply_sequence.into(),
        };
        [header.as_bytes(), &body].concat()
    }
}

impl RcomBody {
    /// Builds a `NamesReply` from as many of `names` as fit into one packet.
    pub fn names_reply<'a>(names: impl Iterator<Item = &'a Vec<u8>>) -> Self {
        let mut free_bytes = NAMES_BYTES - 2;
        let mut names = names.peekable();
        let mut batch = Vec::new();
        while let Some(name) = names.next_if(|name| name.len() + 2 <= free_bytes) {
            free_bytes -= name.len() + 2;
            batch.push(name.clone());
        }
        Self::NamesReply { names: batch, is_last: names.peek().is_none() }
    }
}

impl RcomLock {
    /// Builds the record that a lock's owner sends to the new master.
    ///
    /// # Panics
    /// If the name is longer than [`NAME_BYTES_MAX`].
    pub fn new(lock: &LockState, name: &[u8]) -> Self {
        let mut padded = [0; NAME_BYTES_MAX];
        padded[..name.len()].copy_from_slice(name);
        Self {
            pid: lock.pid,
            id: lock.id,
            remote_id: 0.into(),
            parents: lock.parents,
            flags: lock.flags,
            internal_flags: lock.internal_flags,
            lvb_sequence: lock.lvb_sequence,
            result: 0.into(),
            requested: lock.requested.get() as i8,
            granted: lock.granted.get() as i8,
            queue: lock.queue.get() as i8,
            asts: lock.asts.get() as i8,
            wait_type: 0.into(),
            name_bytes: (name.len() as u16).into(),
            name: padded,
        }
    }

    /// The name of the locked resource, without padding.
    pub fn name(&self) -> &[u8] {
        &self.name[..self.name_bytes.get().into()]
    }
}

impl RcomConfig {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (config, rest) = ConfigBytes::ref_from_prefix(bytes).ok()?;
        let slots = <[SlotBytes]>::ref_from_bytes(rest).ok()?;
        (slots.len() == usize::from(config.slots.get())).then(|| Self {
            lvb_bytes: config.lvb_bytes.get(),
            flags: config.lockspace_flags.get(),
            slot: config.slot.get(),
            generation: config.generation.get(),
            slots: slots.iter().map(|slot| (slot.node.get(), slot.slot.get())).collect(),
        })
    }

    fn encode(&self) -> Vec<u8> {
        let config = ConfigBytes {
            lvb_bytes: self.lvb_bytes.into(),
            lockspace_flags: self.flags.into(),
            flags: 0.into(),
            slot: self.slot.into(),
            slots: (self.slots.len() as u16).into(),
            generation: self.generation.into(),
            unused: [0; 12],
        };
        let slots = self.slots.iter().flat_map(|(node, slot)| {
            let slot = SlotBytes { node: (*node).into(), slot: (*slot).into(), unused: [0; 10] };
            slot.as_bytes().to_vec()
        });
        config.as_bytes().iter().copied().chain(slots).collect()
    }
}

/// Decodes names that each have a big-endian length prefix. The kernel leaves stale buffer contents after the
/// end marker.
fn decode_names(mut bytes: &[u8]) -> Option<(Vec<Vec<u8>>, bool)> {
    let mut names = Vec::new();
    loop {
        let (length, rest) = bytes.split_first_chunk()?;
        match u16::from_be_bytes(*length) {
            END_OF_BLOCK => return Some((names, false)),
            END_OF_NAMES => return Some((names, true)),
            length if usize::from(length) <= NAME_BYTES_MAX => {
                let (name, rest) = rest.split_at_checked(length.into())?;
                names.push(name.to_vec());
                bytes = rest;
            }
            _ => return None,
        }
    }
}

/// Encodes length-prefixed names and the end marker, padded to `NAMES_BYTES`.
///
/// # Panics
/// If the names do not fit.
fn encode_names(names: &[Vec<u8>], is_last: bool) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(NAMES_BYTES);
    for name in names {
        bytes.extend_from_slice(&(name.len() as u16).to_be_bytes());
        bytes.extend_from_slice(name);
    }
    bytes.extend_from_slice(&if is_last { END_OF_NAMES } else { END_OF_BLOCK }.to_be_bytes());
    assert!(bytes.len() <= NAMES_BYTES, "{} names in one reply", names.len());
    bytes.resize(NAMES_BYTES, 0);
    bytes
}
