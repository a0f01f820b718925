//! POSIX lock operations, and the transfer of all POSIX locks to new members.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::read;
use crate::NodeId;
use crate::dlm::{Malformed, Plock};

/// The most locks that `dlm_controld` puts into one [`PlocksData`].
pub const PLOCKS_PER_MESSAGE: usize = 24;

/// The version of the kernel's `struct dlm_plock_info`.
const INFO_VERSION: [u32; 3] = [1, 2, 0];

/// The operation types (`DLM_PLOCK_OP_…`).
const LOCK: u8 = 1;
const UNLOCK: u8 = 2;
const GET: u8 = 3;
const CANCEL: u8 = 4;

/// `DLM_PLOCK_FL_CLOSE`.
const CLOSE: u8 = 1;

/// `RD_CONTINUE`.
const CONTINUED: u32 = 1;

/// What a [`PlockRequest`] does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PlockOperation {
    /// `F_SETLK`.
    Try,
    /// `F_SETLKW`.
    Wait,
    Unlock,
    /// Unlocks the range, and also removes all waiting requests of the owner on the file.
    Close,
    /// `F_GETLK`. Only its sender acts on it.
    Test,
    /// Removes the waiting request that is equal to this one. `dlm_controld` 4.2 and older ignore it.
    Cancel,
}

/// A POSIX lock operation (`struct dlm_plock_info`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PlockRequest {
    pub operation: PlockOperation,
    pub lock: Plock,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct InfoBytes {
    version: [U32; 3],
    operation: u8,
    exclusive: u8,
    wait: u8,
    flags: u8,
    pid: U32,
    node: U32,
    result: U32,
    lockspace: U32,
    inode: U64,
    start: U64,
    end: U64,
    owner: U64,
}

/// Some of the locks and waiting requests of one file (`struct resource_data` and its `plock_data` list).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PlocksData {
    /// The sender's number for the membership change.
    pub sequence: u32,
    pub inode: u64,
    /// With `plock_ownership=1`, the node that keeps the file's locks to itself. Otherwise 0.
    pub owning_node: NodeId,
    /// An earlier message has more locks of this file.
    pub is_continued: bool,
    /// Each lock, and whether it is waiting. Waiting locks are in the order of their queue.
    pub locks: Vec<(Plock, bool)>,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct ResourceBytes {
    inode: U64,
    owning_node: U32,
    locks: U32,
    flags: U32,
    pad: U32,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct LockBytes {
    start: U64,
    end: U64,
    owner: U64,
    pid: U32,
    node: U32,
    exclusive: u8,
    waiting: u8,
    pad: [u8; 6],
}

fn checked(lock: Plock) -> Result<Plock, Malformed> {
    if lock.start > lock.end {
        return Err(Malformed::Kind { what: "the plock's start offset", found: lock.start.get() as u32 });
    }
    Ok(lock)
}

impl PlockRequest {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (info, _): (InfoBytes, &[u8]) = read("a plock message", bytes)?;
        let operation: PlockOperation = match info.operation {
            LOCK if info.wait == 0 => PlockOperation::Try,
            LOCK => PlockOperation::Wait,
            UNLOCK if info.flags & CLOSE == 0 => PlockOperation::Unlock,
            UNLOCK => PlockOperation::Close,
            GET => PlockOperation::Test,
            CANCEL => PlockOperation::Cancel,
            other => return Err(Malformed::Kind { what: "the plock operation", found: other.into() }),
        };
        let InfoBytes { inode, start, end, owner, node, pid, .. }: InfoBytes = info;
        let exclusive: U32 = u32::from(info.exclusive != 0).into();
        Ok(Self { operation, lock: checked(Plock { inode, start, end, owner, node, pid, exclusive })? })
    }

    pub(super) fn encode(&self, lockspace: u32) -> Vec<u8> {
        let Plock { inode, start, end, owner, node, pid, exclusive }: Plock = self.lock;
        let info = InfoBytes {
            version: INFO_VERSION.map(U32::new),
            operation: match self.operation {
                PlockOperation::Try | PlockOperation::Wait => LOCK,
                PlockOperation::Unlock | PlockOperation::Close => UNLOCK,
                PlockOperation::Test => GET,
                PlockOperation::Cancel => CANCEL,
            },
            exclusive: u8::from(exclusive != 0),
            wait: u8::from(self.operation == PlockOperation::Wait),
            flags: if self.operation == PlockOperation::Close { CLOSE } else { 0 },
            pid,
            node,
            result: 0.into(),
            lockspace: lockspace.into(),
            inode,
            start,
            end,
            owner,
        };
        info.as_bytes().to_vec()
    }
}

impl PlocksData {
    pub(super) fn decode(sequence: u32, bytes: &[u8]) -> Result<Self, Malformed> {
        let (resource, rest): (ResourceBytes, &[u8]) = read("a file's plocks", bytes)?;
        let (locks, _) = <[LockBytes]>::ref_from_prefix_with_elems(rest, resource.locks.get() as usize)
            .map_err(|_| Malformed::Size { what: "a list of plocks", bytes: rest.len() })?;
        let lock = |&LockBytes { start, end, owner, pid, node, exclusive, waiting, .. }: &LockBytes| {
            let exclusive: U32 = u32::from(exclusive != 0).into();
            let lock = Plock { inode: resource.inode, start, end, owner, node, pid, exclusive };
            Ok((checked(lock)?, waiting != 0))
        };
        Ok(Self {
            sequence,
            inode: resource.inode.get(),
            owning_node: resource.owning_node.get(),
            is_continued: resource.flags.get() & CONTINUED != 0,
            locks: locks.iter().map(lock).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let resource = ResourceBytes {
            inode: self.inode.into(),
            owning_node: self.owning_node.into(),
            locks: (self.locks.len() as u32).into(),
            flags: U32::new(if self.is_continued { CONTINUED } else { 0 }),
            pad: 0.into(),
        };
        let mut bytes = resource.as_bytes().to_vec();
        for &(Plock { start, end, owner, node, pid, exclusive, .. }, is_waiting) in &self.locks {
            let exclusive = u8::from(exclusive != 0);
            let waiting = u8::from(is_waiting);
            let lock = LockBytes { start, end, owner, pid, node, exclusive, waiting, pad: [0; 6] };
            bytes.extend_from_slice(lock.as_bytes());
        }
        bytes
    }
}
