//! Operations on a file that a rebalance is migrating to another subvolume (`dht_migrate_file`).
//!
//! During the copy (phase 1), clients apply each change to both source and destination. Afterwards the source
//! becomes a link file (phase 2) and is then removed.

use gluster_format::brick::PROTECT_WRITES;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, LockKind, PrePost, Reply, Request, SetXattr};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::file_io::DataTarget;
use super::rebalance::RECORD;
use super::rename::FILE_MIGRATE_DOMAIN;
use super::{FileLock, Volume};
use crate::Errno;
use crate::errno::optional;
use crate::inode::{FILE, Fds, Handle, Inode, is_link, kind};
use crate::open_flags::{O_APPEND, O_WRONLY};
use crate::replicate::{HeldLocks, Loc, Lock, Replies};

/// The set-group-ID and sticky bits, which together mark a file in phase 1 of a migration
/// (`IS_DHT_MIGRATION_PHASE1`).
pub(super) const PHASE_ONE_BITS: u32 = 0o3000;

/// The xdata key that makes SETXATTR and REMOVEXATTR return the attributes, which reveal a migration
/// (`DHT_IATT_IN_XDATA_KEY`).
const WITH_ATTRIBUTES: &str = "dht-get-iatt-in-xattr";
/// The most consecutive migrations of one file that a client waits for when it locks the file against
/// migration.
const PIN_ATTEMPTS: usize = 8;

pub(super) const fn is_phase_one(attributes: &Iatt) -> bool {
    kind(attributes.mode) == FILE && attributes.mode & PHASE_ONE_BITS == PHASE_ONE_BITS
}

/// Extracts the inode's attributes from the xdata of SETXATTR or REMOVEXATTR replies, if the bricks included
/// them.
pub(super) fn attributes_in(replies: &Replies) -> Option<Iatt> {
    replies.successes().find_map(|(_, answer)| {
        match answer.decode::<Reply<'_, ()>>().ok()?.0.xdata.get(WITH_ATTRIBUTES)? {
            Value::Iatt(attributes) => Some((**attributes).clone()),
            _ => None,
        }
    })
}

impl Volume {
    pub(super) fn attributes_xdata(&self) -> Dict<'static> {
        self.is_distributed().then_some((WITH_ATTRIBUTES.as_bytes(), Value::Int(1))).into_iter().collect()
    }

    /// Locks a file against migration, so that its names can be changed. Waits for a running migration, and
    /// recovers an abandoned one. Returns the file's subvolume and the lock.
    pub(super) async fn pin(&self, inode: &Inode) -> Result<(usize, HeldLocks<'static>), Errno> {
        self.pin_on(inode, None).await
    }

    /// Locks a file against migration, and returns its subvolume and the lock. Fails with EAGAIN if a
    /// subvolume is `expected` and the file is on another one.
    pub(super) async fn pin_on(
        &self,
        inode: &Inode,
        expected: Option<usize>,
    ) -> Result<(usize, HeldLocks<'static>), Errno> {
        let lock = Lock::Inode {
            domain: FILE_MIGRATE_DOMAIN,
            gfid: inode.gfid,
            range: (0, 0),
            kind: LockKind::Write,
        };
        for attempt in 1..=PIN_ATTEMPTS {
            let at = inode.subvolume();
            if expected.is_some_and(|expected| expected != at) {
                return Err(Errno::AGAIN);
            }
            if let Some(held) = optional(self.subvolumes[at].lock(vec![lock.clone()]).await)? {
                if !self.is_distributed() {
                    return Ok((at, held));
                }
                let found = self.inode_on(at, inode.gfid).lookup().await;
                // Marks that survive every recovery belong to two diverged copies, which must stay removable.
                if found.as_ref().is_ok_and(|found| {
                    found.link_to.is_none() || attempt == PIN_ATTEMPTS && !found.is_link_file()
                }) {
                    return Ok((at, held));
                }
                self.subvolumes[at].unlock(held);
                if optional(found)?.is_some() {
                    match Box::pin(self.recover_migration(at, inode.gfid, &[])).await {
                        Ok(()) | Err(Errno::EXIST) => {}
                        Err(errno) => return Err(errno),
                    }
                }
            }
            self.search(&Caller::default(), Loc::Inode(inode.gfid)).await?;
        }
        Err(Errno::STALE)
    }

    /// Fetches the attributes of the file on subvolume `at`, where a POSIX lock was just granted, so that the
    /// caller can tell whether the file has migrated away. A lock on the obsolete copy would exclude no other
    /// client.
    pub(super) async fn locked_file(&self, inode: &Inode, at: usize) -> Option<Iatt> {
        if !self.is_distributed() {
            return None;
        }
        let found = optional(self.inode_on(at, inode.gfid).lookup().await).ok()?;
        Some(found.map_or_else(
            || Iatt { mode: super::entry_ops::LINK_MODE, ..Iatt::default() },
            |found| found.attributes,
        ))
    }

    pub(super) fn unpin(&self, pinned: Option<(usize, HeldLocks<'_>)>) {
        pinned.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
    }

    /// Whether the attributes `seen` on subvolume `at` are those of a link file, or of the source of a
    /// committed migration.
    pub(super) async fn is_migrated_away(&self, inode: &Inode, at: usize, seen: &Iatt) -> bool {
        if let Ok(Some(to)) = self.migration_destination(inode, at, seen).await {
            return self.inode_on(to, inode.gfid).lookup().await.is_ok_and(|copy| !copy.is_link_file());
        }
        is_link(seen)
            && self.is_distributed()
            && !self.inode_on(at, inode.gfid).lookup().await.is_ok_and(|found| found.link_to.is_none())
    }

    /// Whether upstream's rebalance process is migrating the file. It does not notice when a chmod clears the
    /// phase-1 bits; ours does, and restarts because writes may have been missed.
    pub(super) async fn is_migrated_by_upstream(
        &self,
        inode: &Inode,
        at: usize,
        seen: &Iatt,
    ) -> Result<bool, Errno> {
        if self.migration_destination(inode, at, seen).await?.is_none() {
            return Ok(false);
        }
        let replicas = self.inode_on(at, inode.gfid).replicas(&[RECORD]).await;
        Ok(replicas
            .is_ok_and(|replicas| replicas.iter().all(|(_, xattrs)| !xattrs.contains_key(RECORD.as_bytes()))))
    }

    /// Runs `act` on the inode's cached subvolume, and again on the new one if the file turns out to have
    /// migrated. `act` returns the last attributes that it saw, if any, which reveal a migration.
    pub(super) async fn on_cached_subvolume<T>(
        &self,
        inode: &Inode,
        act: impl AsyncFn(usize) -> Result<(T, Option<Iatt>), Errno>,
    ) -> Result<T, Errno> {
        loop {
            let at = inode.subvolume();
            let outcome = act(at).await;
            let may_be_elsewhere = match &outcome {
                Ok((_, seen)) => seen.as_ref().is_some_and(|seen| is_link(seen) || is_phase_one(seen)),
                Err(errno) => matches!(*errno, Errno::NOENT | Errno::STALE),
            };
            if !may_be_elsewhere || !Box::pin(self.has_migrated(inode, at)).await? {
                let (done, seen) = outcome?;
                if seen.as_ref().is_some_and(is_link) && self.is_distributed() && !inode.is_unlinked() {
                    // The file may have been migrated and then unlinked, so that our descriptor refers to the
                    // emptied source.
                    optional(Box::pin(self.search(&Caller::default(), Loc::Inode(inode.gfid))).await)?
                        .ok_or(Errno::STALE)?;
                }
                return Ok(done);
            }
        }
    }

    /// Fails with ESTALE if the file has migrated away from subvolume `at`.
    pub(super) async fn confirm_subvolume(&self, inode: &Inode, at: usize) -> Result<(), Errno> {
        let is_plain = optional(self.inode_on(at, inode.gfid).lookup().await)?
            .is_some_and(|found| found.link_to.is_none());
        if !is_plain && self.has_migrated(inode, at).await? { Err(Errno::STALE) } else { Ok(()) }
    }

    pub(super) fn can_migrate(&self, inode: &Inode) -> bool {
        self.is_distributed() && !inode.is_directory() && !inode.is_unlinked()
    }

    /// Whether the file is now on another subvolume than `from`. Fails if that cannot be determined, because
    /// the operation may have gone to an obsolete copy.
    async fn has_migrated(&self, inode: &Inode, from: usize) -> Result<bool, Errno> {
        Ok(self.can_migrate(inode)
            && optional(self.search(&Caller::default(), Loc::Inode(inode.gfid)).await)?.is_some()
            && inode.subvolume() != from)
    }

    /// The destination subvolume, if the attributes `seen` on subvolume `at` show a migration in phase 1.
    pub(super) async fn migration_destination(
        &self,
        inode: &Inode,
        at: usize,
        seen: &Iatt,
    ) -> Result<Option<usize>, Errno> {
        if !is_phase_one(seen) || !self.is_distributed() {
            return Ok(None);
        }
        let found = self.subvolumes[at].lookup(&Caller::default(), Loc::Inode(inode.gfid)).await?;
        Ok(found.link_to.and_then(|link| self.subvolume_named(&link)).filter(|to| *to != at))
    }

    /// Returns GlusterFS anonymous fds, which need no OPEN call, for every brick of subvolume `at`.
    pub(super) fn anonymous_fds(&self, at: usize) -> Fds {
        Fds::new(at, vec![ANONYMOUS_FD; self.subvolumes[at].member_count()])
    }

    /// The descriptors of an open file, or anonymous ones on subvolume `at`.
    pub(super) async fn fds_on(&self, at: usize, handle: Option<&Handle>) -> Result<Fds, Errno> {
        match handle {
            Some(handle) => self.current_fds(handle).await,
            None => Ok(self.anonymous_fds(at)),
        }
    }

    /// Runs a write, truncate, fallocate or fsync, and mirrors it to the destination during a migration.
    /// `request` gets the subvolume index and the brick's descriptor.
    pub(super) async fn modify_data<'r>(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        payload: &[u8],
        lock: Option<&FileLock<'_>>,
        request: impl Fn(usize, i64) -> Request<'r>,
    ) -> Result<PrePost, Errno> {
        let holds_lock = || lock.map_or(Ok(()), |lock| self.check_file_lock(lock));
        let change = async |fds: &Fds| {
            let at = fds.subvolume;
            let request = |member: usize| request(at, fds[member]);
            let reply = self.subvolumes[at].write((inode, fds), caller, payload, holds_lock, request).await?;
            Ok(reply.decode::<Reply<'_, PrePost>>()?.0.body)
        };
        let change_all = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let changed = change(&fds).await?;
            let Some(to) = self.migration_destination(inode, fds.subvolume, &changed.post).await? else {
                return Ok((changed.clone(), Some(changed.post)));
            };
            if caller.time.is_some() {
                self.protect_destination(inode, to).await;
            }
            let copy = if handle.is_some_and(|handle| handle.flags & O_APPEND != 0) {
                // The source has ignored the offset (`O_APPEND`), and so must the destination.
                let append = async {
                    let connected = self.subvolumes[to].snapshot_connections();
                    let fds = Fds::new(
                        to,
                        self.open_on_all(&Caller::default(), to, inode, O_WRONLY | O_APPEND).await?,
                    )
                    .bound_to(&connected);
                    let copy = change(&fds).await;
                    self.close_file(inode, &fds).await;
                    copy
                };
                Box::pin(append).await
            } else {
                let copy = change(&self.anonymous_fds(to)).await;
                // Release at once, because the rebalance process needs this lock for every block.
                self.subvolumes[to].finish_writes(inode).await;
                copy
            };
            let Err(errno) = copy else { return Ok((changed, None)) };
            // The failure on the destination does not matter if the migration has been aborted or has
            // finished.
            let now = self.subvolumes[fds.subvolume].lookup(caller, Loc::Inode(inode.gfid)).await?;
            if now.attributes.mode & PHASE_ONE_BITS == PHASE_ONE_BITS && now.link_to.is_some() {
                return Err(errno);
            }
            Ok((changed, Some(now.attributes)))
        };
        self.on_cached_subvolume(inode, change_all).await
    }

    /// Marks a migrating file's copy on the destination subvolume `to` as modified, before a write is
    /// repeated there. Upstream's rebalance process then does not overwrite that write with older data.
    async fn protect_destination(&self, inode: &Inode, to: usize) {
        let request = |_| {
            let values = Dict::from_iter([(PROTECT_WRITES.as_bytes(), Value::text("1"))]);
            Request::SetXattr(SetXattr { gfid: inode.gfid, values, ..SetXattr::default() })
        };
        // If the destination is gone, the mirrored write reports that.
        let _ = self.subvolumes[to].call_quorum(&Caller::default(), request).await;
    }
}
