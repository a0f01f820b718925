//! Mandatory locking (`locks.mandatory-locking`) and fencing (`features.enforce-mandatory-lock`): applications'
//! POSIX locks govern reads and writes.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use gluster_format::fop::{DataChange, Lk, LockKind, Request};
use gluster_format::open_flags::O_NONBLOCK;
use gluster_format::{Gfid, brick};
use parking_lot::RwLock;
use rustix::io::{Errno, Result};

use crate::client::Call;
use crate::incoming::Incoming;
use crate::locked_io::LockedIo;
use crate::locks::{FileAccess, Locks};
use crate::policy::CurrentPolicy;
use crate::response::{Response, error_response};
use crate::store::Store;

/// Orders I/O and the granting of mandatory locks.
#[derive(Debug)]
pub struct MandatoryLocking {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    locks: Arc<Locks>,
    locked_io: Arc<LockedIo>,
    /// Shared from the check of a read or write to its end, and exclusive for LK. So once a lock is granted, no
    /// I/O that it forbids is still running.
    io: RwLock<()>,
}

impl MandatoryLocking {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        locks: &Arc<Locks>,
        locked_io: &Arc<LockedIo>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            locks: Arc::clone(locks),
            locked_io: Arc::clone(locked_io),
            io: RwLock::default(),
        }
    }

    /// The parts of files that a request reads or changes.
    fn accesses(&self, request: &Request<'_>) -> Vec<FileAccess> {
        let read = |gfid, fd, offset, size| FileAccess { gfid, fd, offset, size, is_write: false };
        let mut accesses = match request {
            Request::Read(r) => vec![read(r.gfid, r.fd, r.offset, r.size.into())],
            Request::CopyFileRange(r) => vec![read(r.gfid, r.fd, r.offset, r.size.into())],
            _ => Vec::new(),
        };
        if let Some(change) = request.data_change()
            && let Some(gfid) = self.store.changed_file(&change)
        {
            let DataChange { fd, offset, size, .. } = change;
            accesses.push(FileAccess { gfid, fd, offset, size, is_write: true });
        }
        accesses
    }

    /// Executes a request unless a lock forbids it. Self-heal and rebalance are exempt.
    pub fn execute_under_locks(
        &self,
        incoming: &Incoming<'_>,
        execute: impl FnOnce() -> Response,
    ) -> Response {
        let Some(policy) = self.policy.get().mandatory_locking else { return execute() };
        let &Incoming { call, request, .. } = incoming;
        if matches!(request, Request::Lk(_)) {
            let _exclusive = self.io.write();
            return execute();
        }
        let accesses = self.accesses(request);
        if accesses.is_empty() || call.caller.pid < 0 {
            return execute();
        }
        let _shared = self.io.read();
        for access in accesses.iter().filter(|access| access.size != 0) {
            match self.is_fenced(call, access.fd, &access.gfid) {
                Err(errno) => return error_response(request, errno),
                Ok(true) if self.locks.covers(call, access) => {}
                Ok(true) => return error_response(request, Errno::BUSY),
                Ok(false) if !self.locks.forbids(call, access, policy.is_forced) => {}
                Ok(false) if self.may_wait(incoming, access) => return self.locked_io.park(incoming),
                Ok(false) => return error_response(request, Errno::AGAIN),
            }
        }
        execute()
    }

    /// A client that waited with an INODELK would keep the lock's holder from writing, and so from unlocking.
    fn may_wait(&self, incoming: &Incoming<'_>, access: &FileAccess) -> bool {
        let client = incoming.call.client;
        let file = client.fd_table.get(access.fd);
        file.is_ok_and(|file| !file.opener().flags.intersects(O_NONBLOCK))
            && !self.locks.has_inodelk(&access.gfid, client.id)
    }

    fn is_fenced(&self, call: &Call<'_>, fd: i64, gfid: &Gfid) -> Result<bool> {
        Ok(self.store.inode_of_fd(call, fd, gfid)?.xattr(brick::FENCED)?.is_some())
    }

    /// Whether an LK takes its range from the current holders. A client that restores its locks after a disconnect
    /// sends pid 0, and must not take back what it has lost.
    pub fn preempts(&self, call: &Call<'_>, request: &Lk<'_>) -> bool {
        self.policy.get().mandatory_locking.is_some()
            && call.caller.pid > 0
            && request.range.kind != LockKind::Unlock as u32
            && self.is_fenced(call, request.fd, &request.gfid) == Ok(true)
    }
}
