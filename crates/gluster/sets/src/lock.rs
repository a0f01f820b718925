//! The INODELK and ENTRYLK locks with which clients exclude each other, and their requests.

use gluster_format::Gfid;
use gluster_format::fop::{
    EntryLk, EntryLockCommand, FInodeLk, InodeLk, LockCommand, LockKind, LockRange, Request,
};
use gluster_format::rpc::Caller;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::inode::Fds;
use crate::lock_ranges::METADATA_START;

/// A lock to take on the bricks. Locks conflict only within the same `domain`.
#[derive(Clone, Debug)]
pub enum Lock<'a> {
    /// An INODELK on a byte range, given as start and length. Length 0 extends to the end of the file.
    Inode { domain: &'a str, gfid: Gfid, range: (u64, u64), kind: LockKind },
    /// An exclusive FINODELK from `start` to the end of an open file, which may already be unlinked.
    Open { domain: &'a str, gfid: Gfid, start: u64, fds: Fds },
    /// An ENTRYLK on one name in a directory, or on all names if `name` is empty.
    Entry { domain: &'a str, directory: Gfid, name: &'a [u8] },
}

impl<'a> Lock<'a> {
    /// An exclusive lock on a whole inode.
    pub const fn whole(domain: &'a str, gfid: Gfid) -> Self {
        Self::Inode { domain, gfid, range: (0, 0), kind: LockKind::Write }
    }

    /// The lock under which an inode's metadata is changed, in a subvolume's own `domain`. With `open`, it is taken
    /// through those descriptors.
    pub fn metadata(domain: &'a str, gfid: Gfid, open: Option<&Fds>) -> Self {
        match open {
            Some(fds) => Self::Open { domain, gfid, start: METADATA_START, fds: fds.clone() },
            None => Self::Inode { domain, gfid, range: (METADATA_START, 0), kind: LockKind::Write },
        }
    }

    pub const fn inode(&self) -> Gfid {
        let (Self::Inode { gfid, .. } | Self::Open { gfid, .. } | Self::Entry { directory: gfid, .. }) = self;
        *gfid
    }

    pub const fn kind(&self) -> LockKind {
        if let Self::Inode { kind, .. } = self { *kind } else { LockKind::Write }
    }

    pub fn request(&self, step: LockStep, member: usize) -> Request<'_> {
        match *self {
            Self::Open { domain, gfid, start, ref fds } => {
                step.on_range(domain.as_bytes(), gfid, Some(fds[member]), start, 0)
            }
            Self::Inode { domain, gfid, range: (start, length), .. } => {
                step.on_range(domain.as_bytes(), gfid, None, start, length)
            }
            Self::Entry { domain, directory, name } => step.on_name(domain.as_bytes(), directory, name),
        }
    }
}

/// Locks held on a subvolume. They are not released on drop: pass them to its `unlock`.
#[derive(Debug)]
pub struct HeldLocks<'a> {
    /// The credentials with the lock owner.
    pub owner: Caller<'static>,
    /// The copies that granted all of the locks.
    pub members: BrickSet,
    /// A copy that has reconnected since this snapshot has released the locks.
    pub connected: ConnectionSnapshot,
    /// Each lock, with the copies that granted it.
    pub locks: Vec<(Lock<'a>, BrickSet)>,
}

impl HeldLocks<'_> {
    /// The copies that still hold all of the locks.
    pub fn holders(&self) -> BrickSet {
        self.members.intersection(self.connected.still_connected())
    }
}

/// What a request does with a lock.
#[derive(Clone, Copy)]
pub enum LockStep {
    /// Fails with EAGAIN if the lock is taken.
    Try(LockKind),
    Wait(LockKind),
    Unlock,
}

impl LockStep {
    /// The request for `length` bytes from `start`, where 0 means all. It goes through `fd` if there is one.
    pub fn on_range(
        self,
        domain: &[u8],
        gfid: Gfid,
        fd: Option<i64>,
        start: u64,
        length: u64,
    ) -> Request<'_> {
        let (command, kind) = match self {
            Self::Try(kind) => (LockCommand::Set as u32, kind as u32),
            Self::Wait(kind) => (LockCommand::SetWait as u32, kind as u32),
            Self::Unlock => (LockCommand::Set as u32, LockKind::Unlock as u32),
        };
        let domain = domain.into();
        let range = LockRange { kind, start, length, ..LockRange::default() };
        let Some(fd) = fd else {
            return Request::InodeLk(InodeLk { gfid, command, kind, range, domain, ..InodeLk::default() });
        };
        Request::FInodeLk(FInodeLk { gfid, fd, command, kind, range, domain, ..FInodeLk::default() })
    }

    /// The request for one name in a directory, or for all if `name` is empty. Entry locks are always exclusive.
    pub fn on_name<'a>(self, domain: &'a [u8], gfid: Gfid, name: &'a [u8]) -> Request<'a> {
        let command = match self {
            Self::Try(_) => EntryLockCommand::TryLock,
            Self::Wait(_) => EntryLockCommand::Lock,
            Self::Unlock => EntryLockCommand::Unlock,
        } as u32;
        let kind = LockKind::Write as u32;
        let name_bytes = (!name.is_empty()).into();
        let name = name.into();
        let domain = domain.into();
        Request::EntryLk(EntryLk { gfid, command, kind, name_bytes, name, domain, ..EntryLk::default() })
    }
}
