//! Keeps clients from changing metadata during a migration's switch from source to destination.
//!
//! The rebalance process copies the xattrs and publishes the destination under the source's metadata lock. If
//! it dies in between, replicas disagree on which copy is the file, and recovery could not tell which copy
//! has the newer xattrs. A client therefore finishes the switch first.

use gluster_sets::errno::{ensure, optional};
use gluster_sets::layout::MIGRATION_RECORD;
use gluster_sets::lock::HeldLocks;
use gluster_sets::operation::LookupResult;

use super::record::MigrationRecord;
use crate::volume::Volume;
use crate::{Errno, Inode, Result};

/// How often one client operation tries to finish an abandoned migration of its file. If the file is still
/// marked as migrating after that, source and destination have diverged, and must stay usable.
const ATTEMPTS_MAX: usize = 4;

impl Volume {
    /// Takes a file's metadata lock, even on a single brick, at a time when no migration is about to replace
    /// the source with the destination. Fails with ESTALE if the file has left subvolume `at`.
    pub(in crate::volume) async fn lock_outside_switch<'v>(
        &'v self,
        inode: &Inode,
        at: usize,
    ) -> Result<HeldLocks<'v>> {
        let mut attempts: usize = 0;
        loop {
            let held = self.subvolumes[at].lock_metadata(inode.gfid, None).await?;
            let is_switching = async {
                let found = self.inode_on(at, inode.gfid).lookup().await?;
                if found.link_to.is_some() {
                    self.confirm_migration_on(inode, at).await?;
                }
                Ok(attempts < ATTEMPTS_MAX && self.is_switching(inode, at, &found).await?)
            };
            let is_switching = is_switching.await;
            if is_switching == Ok(false) {
                return Ok(held);
            }
            self.subvolumes[at].unlock(held);
            is_switching?;
            self.finish_switch(inode, at).await?;
            attempts += 1;
        }
    }

    /// Whether the file is in the last stage of a migration, in which the data copy has been verified and the
    /// destination replaces the source. Asking a quorum is enough, because the rebalance process records this
    /// stage on every brick before it continues.
    pub(in crate::volume) async fn is_switching(
        &self,
        inode: &Inode,
        at: usize,
        found: &LookupResult,
    ) -> Result<bool> {
        let Some(other) = found.link_to.as_ref().and_then(|link| self.subvolume_named(link)) else {
            return Ok(false);
        };
        for at in [at, other] {
            let replicas = self.inode_on(at, inode.gfid).reachable_replicas(&[MIGRATION_RECORD]).await?;
            let mut records = replicas.iter().filter_map(|(_, xattrs)| MigrationRecord::from_xattrs(xattrs));
            if records.any(|record| record == MigrationRecord::Verified) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until a file's migration has replaced the source with the destination, or recovers the migration
    /// if it was abandoned. Fails with ESTALE if the file is then no longer on subvolume `at`.
    pub(in crate::volume) async fn finish_switch(&self, inode: &Inode, at: usize) -> Result<()> {
        match self.recover_migration(at, inode.gfid, &[]).await {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno),
        }
        optional(self.find_file(inode.gfid).await)?;
        ensure(inode.subvolume() == at, Errno::STALE)
    }
}
