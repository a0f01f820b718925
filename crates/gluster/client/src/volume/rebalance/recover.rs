//! Completes or rolls back a migration that was interrupted. The next rebalance does this, and so does a
//! client that needs to change the file's names.

use gluster_format::Gfid;
use gluster_format::brick::PROTECT_WRITES;
use gluster_format::iatt::Iatt;
use gluster_sets::errno::optional;
use gluster_sets::layout::{LINK, MIGRATION_RECORD};

use super::copy::is_equal;
use super::migrate::{Migration, clear_marks, remove_retired_source};
use super::record::{MigrationRecord, Name, ReplicaState};
use crate::volume::Volume;
use crate::volume::entry_ops::LINK_MODE;
use crate::volume::migration::{PHASE_ONE_BITS, is_phase_one};
use crate::volume::rename::FILE_MIGRATE_DOMAIN;
use crate::volume::subvolume_inode::SubvolumeInode;
use crate::{Errno, Result};

impl Volume {
    /// Waits for a running rebalance migration of the file `gfid`, or completes or rolls back an abandoned
    /// one. `at` is the index of the migration's source or destination subvolume.
    pub(in crate::volume) async fn recover_migration(
        &self,
        at: usize,
        gfid: Gfid,
        known: &[Name],
    ) -> Result<()> {
        let here = self.inode_on(at, gfid).strict();
        let other = here.inspect().await?.iter().find_map(|replica| replica.link_to);
        for at in other.into_iter().chain([at]) {
            let file = SubvolumeInode { at, ..here };
            optional(file.with_inode_lock(FILE_MIGRATE_DOMAIN, recover(file, known)).await)?;
        }
        Ok(())
    }

    /// Frees the data that an abandoned migration has left in the link file `gfid` on subvolume `at`.
    pub async fn discard_abandoned_copy(&self, at: usize, gfid: Gfid) -> Result<()> {
        let copy = self.inode_on(at, gfid).strict();
        let link_to = copy.inspect().await?.iter().find_map(|replica| replica.link_to);
        let Some(other) = link_to.filter(|other| *other != at) else { return Ok(()) };
        let file = SubvolumeInode { at: other, ..copy };
        let discard = async {
            recover(file, &[]).await?;
            let replicas = file.inspect().await?;
            let copies = copy.inspect().await?;
            let is_settled = !replicas.is_empty() && replicas.iter().all(|it| !it.has_link_to);
            // A rollback that was interrupted after the source had left phase 1 has not emptied the copy.
            if is_settled && copies.iter().all(ReplicaState::is_link_file) && !is_source(&copies) {
                empty_destination(copy).await?;
            }
            Ok(())
        };
        file.with_inode_lock(FILE_MIGRATE_DOMAIN, discard).await
    }
}

/// Rolls an interrupted migration forward or back; does nothing to an unmarked file. The caller holds the
/// file's `dht.file.migrate` lock.
/// Fails with EEXIST if source and destination have diverged. Both are kept.
pub(super) async fn recover(file: SubvolumeInode<'_>, known: &[Name]) -> Result<()> {
    let replicas = file.inspect().await?;
    let other = replicas.iter().find_map(|replica| replica.link_to).filter(|at| *at != file.at);
    let other = other.map(|at| SubvolumeInode { at, ..file });
    let copies = if let Some(other) = other { other.inspect().await? } else { Vec::new() };
    if is_source(&replicas) {
        return recover_source((file, &replicas), other, &copies, known).await;
    }
    let is_marked = replicas.iter().any(|replica| replica.has_link_to || replica.record.is_some());
    let is_alone = !is_source(&copies) && copies.iter().all(ReplicaState::is_link_file);
    if is_marked && is_alone && !replicas.iter().any(ReplicaState::is_link_file) {
        // A power failure may have left one fragment of a retired source in phase 1. If self-heal spread that
        // state, only the marks would lead to it.
        if let Some(other) = other
            && !copies.is_empty()
        {
            optional(other.chmod(LINK_MODE).await)?;
            other.sync_names(&optional(other.names(known).await)?.unwrap_or_default()).await?;
        }
        clear_marks(file).await?;
    }
    Ok(())
}

/// Whether these copies of a file are the source of a rebalance migration. Lockstep stores a migration record
/// on the source. Upstream's rebalance does not, so DHT's phase-1 mode bits count too.
fn is_source(replicas: &[ReplicaState]) -> bool {
    replicas.iter().any(|replica| replica.recorded_mode().is_some())
        || replicas.iter().all(|replica| replica.record.is_none())
            && replicas.iter().any(ReplicaState::is_mirrored)
}

async fn recover_source(
    (source, replicas): (SubvolumeInode<'_>, &[ReplicaState]),
    destination: Option<SubvolumeInode<'_>>,
    copies: &[ReplicaState],
    known: &[Name],
) -> Result<()> {
    let mode = replicas.iter().find_map(ReplicaState::recorded_mode).unwrap_or(0);
    let Some(destination) = destination else { return leave_phase_one(source, mode).await };
    let names = source.names(known).await?;
    if replicas.iter().any(ReplicaState::is_link_file) {
        source.chmod(LINK_MODE).await?;
        return remove_retired_source(source, destination, &names).await;
    }
    let is_verified = copies.iter().any(|copy| copy.record == Some(MigrationRecord::Verified));
    let is_partial = !is_verified && copies.iter().any(|copy| copy.record == Some(MigrationRecord::Partial));
    let published = copies.iter().find(|copy| !copy.is_link_file() && !is_partial);
    // Self-heal can revert a commit that reached only some bricks after clients have seen it. A verified copy
    // is therefore never discarded while it has every write.
    if published.is_none() && !(is_verified && replicas.iter().all(ReplicaState::is_mirrored)) {
        return roll_back(source, (!copies.is_empty()).then_some(destination), mode).await;
    }
    let migration = Migration::open(source, destination, &names).await?;
    let roll_forward = async {
        if !is_verified && !is_equal(&migration.source, &migration.destination).await? {
            return Err(Errno::EXIST);
        }
        // A power failure may have left `verified` on one replica only. If self-heal then spread `partial`,
        // the file in use would be rolled back.
        if copies.iter().any(|copy| copy.record == Some(MigrationRecord::Partial)) {
            MigrationRecord::Verified.write(destination).await?;
        }
        match published {
            // A chmod has ended phase 1 before the source was frozen.
            None if !source.inspect().await?.iter().all(ReplicaState::is_mirrored) => return Ok(false),
            None => migration.commit(mode).await?,
            Some(copy) => migration.complete_commit(&copy.attributes).await?,
        }
        migration.retire().await.map(|()| true)
    };
    let done = source.frozen(roll_forward).await;
    migration.close();
    if done? { Ok(()) } else { roll_back(source, Some(destination), mode).await }
}

/// Aborts a migration: the source leaves phase 1, and the destination becomes an ordinary link file.
async fn roll_back(
    source: SubvolumeInode<'_>,
    destination: Option<SubvolumeInode<'_>>,
    mode: u32,
) -> Result<()> {
    let Some(destination) = destination else { return leave_phase_one(source, mode).await };
    MigrationRecord::Partial.write(destination).await?;
    // A client that took the destination for the file may have changed its mode.
    destination.chmod(LINK_MODE).await?;
    leave_phase_one(source, mode).await?;
    empty_destination(destination).await
}

async fn empty_destination(destination: SubvolumeInode<'_>) -> Result<()> {
    destination.truncate(0).await?;
    destination.remove_xattrs(&[PROTECT_WRITES, MIGRATION_RECORD]).await
}

/// Clears a source's phase-1 bits and migration xattrs.
async fn leave_phase_one(source: SubvolumeInode<'_>, recorded_mode: u32) -> Result<()> {
    let locked = SubvolumeInode { is_locked: true, ..source };
    let unmark = async {
        MigrationRecord::Source { mode: recorded_mode }.write(locked).await?;
        locked.remove_xattrs(&[LINK]).await?;
        // chown clears the set-group-ID bit of an executable, and leaves the sticky bit.
        let is_marked =
            |found: &Iatt| is_phase_one(found) || found.mode & 0o1777 == recorded_mode & 0o777 | 0o1000;
        if locked.inspect().await?.iter().any(|replica| is_marked(&replica.attributes)) {
            // The marked replica may have missed a chmod.
            let now = locked.lookup().await?.attributes;
            let mode = if is_marked(&now) { now.mode & (!PHASE_ONE_BITS | recorded_mode) } else { now.mode };
            locked.chmod(mode).await?;
        }
        clear_marks(locked).await
    };
    source.frozen(unmark).await
}
