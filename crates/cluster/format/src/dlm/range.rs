//! Locks of bytes of files, for fcntl(2). The kernel leaves it to `dlm_controld` who has which, and that asks all nodes over Corosync. Here a file has a
//! master, as every resource has. No kernel knows these packets: they are for nodes with this lock manager alone.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Malformed;

/// What is said about a lock of some bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RangeMessage {
    /// What for.
    pub kind: RangeKind,
    /// The question's number, also in its answer.
    pub id: u64,
    /// What it is about.
    pub lock: RangeLock,
}

/// What such a message is for.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u32)]
pub enum RangeKind {
    /// The sender has this lock, says he to a new master, who confirms that he knows.
    Have = 1,
    /// These bytes are to be locked so, now or not at all.
    Try,
    /// The same, as soon as they can be.
    Wait,
    /// They are not locked any more.
    Unlock,
    /// Who has them?
    Test,
    /// What was asked is not waited for any more.
    Cancel,
    /// It is done; nobody has them.
    Done,
    /// This lock is in the way.
    Busy,
    /// It was not done.
    Cancelled,
}

/// Some bytes of a file, and who has them how (`struct dlm_plock_info`).
#[derive(
    Clone, Copy, Debug, Default, Eq, FromBytes, Immutable, IntoBytes, KnownLayout, PartialEq, Unaligned,
)]
#[repr(C)]
pub struct RangeLock {
    /// The file.
    pub number: U64,
    /// The first byte.
    pub start: U64,
    /// The last one.
    pub end: U64,
    /// What a node tells those apart by who have locks there.
    pub owner: U64,
    /// His node.
    pub node: U32,
    /// His process.
    pub pid: U32,
    /// 1: he has them alone.
    pub exclusive: U32,
}

/// As it is sent.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Bytes {
    kind: U32,
    id: U64,
    lock: RangeLock,
}

impl RangeKind {
    const ALL: [Self; 9] = [
        Self::Have,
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

impl RangeMessage {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let too_short = Malformed::Size { what: "a lock of bytes", bytes: bytes.len() };
        let Bytes { kind, id, lock } = Bytes::read_from_bytes(bytes).map_err(|_| too_short)?;
        let known = RangeKind::ALL.into_iter().find(|known| *known as u32 == kind.get());
        let kind = known.ok_or(Malformed::Kind { what: "a lock of bytes", found: kind.get() })?;
        if lock.start > lock.end {
            return Err(Malformed::Kind { what: "the first byte", found: lock.start.get() as u32 });
        }
        Ok(Self { kind, id: id.get(), lock })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        Bytes { kind: (self.kind as u32).into(), id: self.id.into(), lock: self.lock }.as_bytes().to_vec()
    }
}
