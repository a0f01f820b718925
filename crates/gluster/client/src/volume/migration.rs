//! Operations on a file that a rebalance is migrating to another subvolume (`dht_migrate_file`).
//!
//! During the copy (phase 1), clients apply each change to both source and destination. Afterwards the source
//! becomes a link file (phase 2) and is then removed.

use gluster_format::dict::{Dict, Value};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::inode::{FILE, Inode, is_link, kind};
use gluster_sets::keys::WITH_ATTRIBUTES;
use gluster_sets::layout::MIGRATION_RECORD;
use gluster_sets::lock::{HeldLocks, Lock};
use gluster_sets::operation::Loc;

use super::Volume;
use super::rename::FILE_MIGRATE_DOMAIN;
use crate::{Errno, Result};

/// The set-group-ID and sticky bits, which together mark a file in phase 1 of a migration
/// (`IS_DHT_MIGRATION_PHASE1`).
pub(super) const PHASE_ONE_BITS: u32 = 0o3000;

/// The most consecutive migrations of one file that a pin waits for.
const PIN_ATTEMPTS: usize = 8;

pub(super) const fn is_phase_one(attributes: &Iatt) -> bool {
    kind(attributes.mode) == FILE && attributes.mode & PHASE_ONE_BITS == PHASE_ONE_BITS
}

impl Volume {
    pub(super) fn attributes_xdata(&self) -> Dict<'static> {
        Dict::from_iter(self.is_distributed().then_some((WITH_ATTRIBUTES.as_bytes(), Value::Int(1))))
    }

    /// Locks a file against migration, after waiting for a running one or recovering an abandoned one. Returns the
    /// file's subvolume and the lock. Fails with EAGAIN if the file is not on the `expected` subvolume.
    pub(super) async fn pin_file(
        &self,
        inode: &Inode,
        expected: Option<usize>,
    ) -> Result<(usize, HeldLocks<'static>)> {
        let lock = Lock::whole(FILE_MIGRATE_DOMAIN, inode.gfid);
        for attempt in 1..=PIN_ATTEMPTS {
            let at = inode.subvolume();
            ensure(expected.is_none_or(|expected| expected == at), Errno::AGAIN)?;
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
            self.find_file(inode.gfid).await?;
        }
        Err(Errno::STALE)
    }

    /// Fetches the attributes of the file on subvolume `at`, where a POSIX lock was just granted, so that the
    /// caller can tell whether the file has migrated away. A lock on the obsolete copy would exclude no other
    /// client. A running switch excludes new locks, so one that `is_new` finishes an abandoned switch.
    pub(super) async fn locked_file(&self, inode: &Inode, at: usize, is_new: bool) -> Result<Option<Iatt>> {
        if !self.is_distributed() {
            return Ok(None);
        }
        let found = match optional(self.inode_on(at, inode.gfid).lookup().await) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Some(Iatt { mode: super::entry_ops::LINK_MODE, ..Iatt::default() })),
            Err(_) => return Ok(None),
        };
        if is_new && is_phase_one(&found.attributes) && self.is_switching(inode, at, &found).await? {
            Box::pin(self.finish_switch(inode, at)).await?;
        }
        Ok(Some(found.attributes))
    }

    pub(super) fn unpin_file(&self, pinned: Option<(usize, HeldLocks<'_>)>) {
        pinned.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
    }

    /// Whether the attributes `seen` on subvolume `at` are those of a link file, or of the source of a
    /// committed migration.
    pub(super) async fn is_migrated_away(&self, inode: &Inode, at: usize, seen: &Iatt) -> bool {
        if let Ok(Some(to)) = self.migration_destination(inode, at, seen).await {
            let copy = self.inode_on(to, inode.gfid).lookup().await;
            return copy.is_ok_and(|copy| !copy.is_link_file());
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
    ) -> Result<bool> {
        if self.migration_destination(inode, at, seen).await?.is_none() {
            return Ok(false);
        }
        let replicas = self.inode_on(at, inode.gfid).replicas(&[MIGRATION_RECORD]).await;
        Ok(replicas.is_ok_and(|replicas| {
            replicas.iter().all(|(_, xattrs)| !xattrs.contains_key(MIGRATION_RECORD.as_bytes()))
        }))
    }

    /// Runs `act` on the inode's cached subvolume, and again on the new one if the file turns out to have
    /// migrated. `act` returns the last attributes that it saw, if any, which reveal a migration.
    pub(super) async fn at_current_location<T>(
        &self,
        inode: &Inode,
        act: impl AsyncFn(usize) -> Result<(T, Option<Iatt>)>,
    ) -> Result<T> {
        loop {
            let at = inode.subvolume();
            let outcome = act(at).await;
            let may_be_elsewhere = match &outcome {
                Ok((_, seen)) => seen.as_ref().is_some_and(|seen| is_link(seen) || is_phase_one(seen)),
                // Another operation has moved the descriptors while the brick held this one up.
                Err(Errno::BADF) if inode.subvolume() != at => continue,
                Err(errno) => matches!(*errno, Errno::NOENT | Errno::STALE),
            };
            if !may_be_elsewhere || !Box::pin(self.has_migrated(inode, at)).await? {
                let (done, seen) = outcome?;
                if seen.as_ref().is_some_and(is_link) && self.is_distributed() && !inode.is_unlinked() {
                    // The file may have been migrated and then unlinked, so that our descriptor refers to the
                    // emptied source.
                    let found = Box::pin(self.find_file(inode.gfid)).await;
                    optional(found)?.ok_or(Errno::STALE)?;
                }
                return Ok(done);
            }
        }
    }

    /// Fails with ESTALE if the file has migrated away from subvolume `at`.
    pub(super) async fn confirm_migration_on(&self, inode: &Inode, at: usize) -> Result<()> {
        let is_plain = optional(self.inode_on(at, inode.gfid).lookup().await)?
            .is_some_and(|found| found.link_to.is_none());
        if !is_plain && self.has_migrated(inode, at).await? { Err(Errno::STALE) } else { Ok(()) }
    }

    /// Whether the file is now on another subvolume than `from`. Fails if that cannot be determined, because
    /// the operation may have gone to an obsolete copy.
    async fn has_migrated(&self, inode: &Inode, from: usize) -> Result<bool> {
        Ok(self.can_migrate(inode)
            && optional(self.find_file(inode.gfid).await)?.is_some()
            && inode.subvolume() != from)
    }

    /// The destination subvolume, if the attributes `seen` on subvolume `at` show a migration in phase 1.
    pub(super) async fn migration_destination(
        &self,
        inode: &Inode,
        at: usize,
        seen: &Iatt,
    ) -> Result<Option<usize>> {
        if !is_phase_one(seen) || !self.is_distributed() {
            return Ok(None);
        }
        let found = self.subvolumes[at].lookup(&Caller::default(), Loc::Inode(inode.gfid)).await?;
        Ok(found.link_to.and_then(|link| self.subvolume_named(&link)).filter(|to| *to != at))
    }
}
