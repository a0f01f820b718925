//! Messages for POSIX byte-range locks (plocks, fcntl(2)).
//!
//! The kernel delegates plocks to `dlm_controld`, which broadcasts them over Corosync. Lockstep instead gives
//! each file a master, like any other resource. The kernel DLM does not understand these packets.

use serde::{Deserialize, Serialize};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Malformed;

/// A plock request to a file's master, or the master's reply.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PlockMessage {
    pub kind: PlockKind,
    /// The request id, which the reply repeats.
    pub id: u64,
    pub lock: Plock,
}

/// The type of a plock message.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[repr(u32)]
pub enum PlockKind {
    /// During recovery, reports a lock that the sender holds to the file's new master, which replies with
    /// `Done`.
    Reclaim = 1,
    /// Locks the range, or fails at once if it conflicts (`F_SETLK`).
    Try,
    /// Locks the range, waiting for conflicting locks to be released (`F_SETLKW`).
    Wait,
    /// Unlocks the range.
    Unlock,
    /// Asks for a lock that conflicts with the range (`F_GETLK`).
    Test,
    /// Cancels the `Wait` request that has the same id.
    Cancel,
    /// Reply: the request succeeded. For `Test`, no lock conflicts.
    Done,
    /// Reply: the request conflicts with the lock in this message.
    Busy,
    /// Reply: the `Wait` request was cancelled before it was granted.
    Cancelled,
}

/// A POSIX lock on a byte range of a file, with its owner (`struct dlm_plock_info`).
#[derive(
    Clone, Copy, Debug, Default, Eq, FromBytes, Immutable, IntoBytes, KnownLayout, PartialEq, Unaligned,
)]
#[repr(C)]
pub struct Plock {
    /// The number that identifies the file within the lockspace.
    pub inode: U64,
    /// The offset of the first locked byte.
    pub start: U64,
    /// The offset of the last locked byte (inclusive).
    pub end: U64,
    /// The lock owner token, unique on the owner's node.
    pub owner: U64,
    /// The id of the node on which the POSIX lock's owner runs.
    pub node: U32,
    /// The owner's process id.
    pub pid: U32,
    /// 1 for a write lock, 0 for a read lock.
    pub exclusive: U32,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct MessageBytes {
    kind: U32,
    id: U64,
    lock: Plock,
}

impl PlockKind {
    const ALL: [Self; 9] = [
        Self::Reclaim,
        Self::Try,
        Self::Wait,
        Self::Unlock,
        Self::Test,
        Self::Cancel,
        Self::Done,
        Self::Busy,
        Self::Cancelled,
    ];
}

impl PlockMessage {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let too_short = Malformed::Size { what: "a plock message", bytes: bytes.len() };
        let MessageBytes { kind, id, lock } = MessageBytes::read_from_bytes(bytes).map_err(|_| too_short)?;
        let known = PlockKind::ALL.into_iter().find(|known| *known as u32 == kind.get());
        let kind = known.ok_or(Malformed::Kind { what: "the plock message type", found: kind.get() })?;
        if lock.start > lock.end {
            return Err(Malformed::Kind { what: "the plock's start offset", found: lock.start.get() as u32 });
        }
        Ok(Self { kind, id: id.get(), lock })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        MessageBytes { kind: (self.kind as u32).into(), id: self.id.into(), lock: self.lock }
            .as_bytes()
            .to_vec()
    }
}
