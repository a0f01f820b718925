//! Builds the INODELK and ENTRYLK requests with which clients exclude each other.

use gluster_format::Gfid;
use gluster_format::fop::{
    EntryLk, EntryLockCommand, FInodeLk, InodeLk, LockCommand, LockKind, LockRange, Request,
};

/// What a request does with a lock.
#[derive(Clone, Copy)]
pub(crate) enum LockStep {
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
