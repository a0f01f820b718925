//! Decides whether and where to migrate one file, and takes the locks for it.

use std::sync::atomic::Ordering::Relaxed;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::inode::{FILE, kind};
use gluster_sets::layout::Layout;
use gluster_sets::lock::Lock;
use gluster_sets::operation::Loc;

use super::migrate::{Migration, create_destination};
use super::record::Name;
use super::recover::recover;
use super::{CopyControl, Outcome, SkipReason, special};
use crate::volume::entry_ops::is_directory;
use crate::volume::namespace_locks::ENTRY_SYNC_DOMAIN;
use crate::volume::rename::FILE_MIGRATE_DOMAIN;
use crate::volume::subvolume_inode::{SubvolumeInode, dht_caller};
use crate::{Errno, Result, Volume};

/// The most consecutive attempts to migrate a file that applications keep changing.
const ATTEMPTS_MAX: usize = 3;

/// A file (any non-directory) that the rebalance found on subvolume `at` and may have to migrate.
pub struct Candidate<'a> {
    pub volume: &'a Volume,
    /// `start force`: also move the file to a subvolume that is fuller than its present one.
    pub is_forced: bool,
    pub control: CopyControl<'a>,
    pub parent: Gfid,
    pub layout: &'a Layout,
    pub at: usize,
    pub name: &'a [u8],
    pub gfid: Gfid,
    /// The file has the marks of a migration, which may be abandoned.
    pub is_in_migration: bool,
}

/// The bytes that a migration has to copy.
pub fn allocated_bytes(file: &Iatt) -> u64 {
    file.size.min(file.blocks.saturating_mul(512))
}

impl Candidate<'_> {
    fn name(&self) -> Name {
        (self.parent, self.name.to_vec())
    }

    /// Rebalances one file: recovers any abandoned migration of it, migrates it if `moves` is true, and
    /// repairs its link files.
    pub async fn process(self, moves: bool) -> Result<Outcome> {
        let Self { volume, at, .. } = self;
        ensure(!self.control.stop.load(Relaxed), Errno::INTR)?;
        let hashed = self.layout.hashed_subvolume(self.name).ok_or(Errno::IO)?;
        if self.is_in_migration {
            volume.recover_migration(at, self.gfid, &[self.name()]).await?;
        }
        if hashed == at {
            return Ok(Outcome::Settled);
        }
        let mut names = vec![self.name()];
        let outcome = if moves { self.migrate(hashed, &mut names).await? } else { Outcome::Settled };
        for (parent, name) in names {
            optional(volume.repair_link_file(parent, &name).await)?;
        }
        Ok(outcome)
    }

    /// Migrates the file whose name hashes to subvolume `hashed`, retrying if applications change it
    /// meanwhile. Leaves in `names` those of the file's names that may need a DHT link file afterwards.
    async fn migrate(&self, hashed: usize, names: &mut Vec<Name>) -> Result<Outcome> {
        let place = Loc::Name(self.parent, self.name);
        for _ in 0..ATTEMPTS_MAX {
            let found = match self.volume.subvolumes[self.at].lookup(&dht_caller(), place).await {
                Err(Errno::NODATA) => {
                    optional(Box::pin(self.assign_gfid()).await)?;
                    continue;
                }
                found => optional(found)?,
            };
            let Some(found) = found.filter(|found| !found.is_link_file()) else {
                return Ok(Outcome::Settled);
            };
            let source = self.volume.inode_on(self.at, found.attributes.gfid).strict();
            // Lock the file, then the name: the order that upstream and renames use.
            let attempt = async {
                let lock = Lock::Entry { domain: ENTRY_SYNC_DOMAIN, directory: self.parent, name: self.name };
                let held = self.volume.subvolumes[hashed].lock(vec![lock]).await?;
                let outcome = self.attempt(source, hashed, names).await;
                self.volume.subvolumes[hashed].unlock(held);
                outcome
            };
            let outcome = source.with_inode_lock(FILE_MIGRATE_DOMAIN, attempt).await;
            if outcome.is_err() {
                // Take the lock again, because a reconnect may have dropped it.
                optional(source.with_inode_lock(FILE_MIGRATE_DOMAIN, recover(source, &[self.name()])).await)?;
            }
            match outcome {
                Err(Errno::BUSY | Errno::NOENT | Errno::STALE) => {}
                Err(Errno::AGAIN) => return Ok(Outcome::Skipped(SkipReason::Locked)),
                outcome => return outcome,
            }
        }
        Ok(Outcome::Skipped(SkipReason::KeepsChanging))
    }

    /// A file that was put on its brick directly has no gfid until a client looks it up.
    async fn assign_gfid(&self) -> Result<()> {
        let parent = self.volume.resolve(self.parent).await?;
        self.volume.lookup_strictly(&dht_caller(), &parent, self.name).await.map(drop)
    }

    async fn attempt(
        &self,
        source: SubvolumeInode<'_>,
        hashed: usize,
        names: &mut Vec<Name>,
    ) -> Result<Outcome> {
        let epoch = self.volume.transport.epoch();
        recover(source, &[self.name()]).await?;
        let found = source.lookup().await?;
        let attributes = &found.attributes;
        let all = source.names(&[self.name()]).await?;
        if found.is_link_file() || is_directory(attributes) || !all.contains(&self.name()) {
            return Ok(Outcome::Settled);
        }
        if all.len() != attributes.nlink as usize && !source.has_link_count(all.len()).await? {
            return Ok(Outcome::Skipped(SkipReason::UnknownHardLinks));
        }
        let to = match self.choose_destination(hashed, attributes, all.len()).await? {
            Ok(to) => to,
            Err(reason) => return Ok(Outcome::Skipped(reason)),
        };
        names.clone_from(&all);
        if kind(attributes.mode) == FILE {
            let migration =
                Migration::open(source, create_destination(source, to, &all).await?, &all).await?;
            let holds_locks = self.volume.transport.epoch() == epoch;
            let done = if holds_locks { migration.run(self.control).await } else { Err(Errno::NOTCONN) };
            migration.close();
            done?;
        } else {
            special::migrate(source, to, &all).await?;
        }
        names.retain(|name| to != hashed || *name != self.name());
        Ok(Outcome::Moved { bytes: attributes.size })
    }

    /// Chooses the destination subvolume, or gives the reason to skip the file (`__dht_check_free_space`).
    async fn choose_destination(
        &self,
        hashed: usize,
        file: &Iatt,
        links: usize,
    ) -> Result<Result<usize, SkipReason>> {
        let volume = self.volume;
        let bytes = allocated_bytes(file);
        if volume.options.is_decommissioned[self.at] {
            return Ok(Ok(volume.space().placement(self.layout, hashed, bytes).await));
        }
        if links > 1 {
            // Its names hash to different subvolumes, and each would pull it to its own.
            return Ok(Err(SkipReason::HardLinks));
        }
        let (from, to) =
            futures_util::future::join(volume.space().measure(self.at), volume.space().measure(hashed)).await;
        let (from, to) = from.zip(to).ok_or(Errno::NOTCONN)?;
        let percent = |free: u64, total: u64| free as f64 * 100.0 / total.max(1) as f64;
        let lead = percent(from.free_bytes, from.total_bytes)
            - percent(to.free_bytes.saturating_sub(bytes), to.total_bytes);
        Ok(if !to.fits(bytes) {
            Err(SkipReason::DestinationFull)
        } else if lead >= 1.0 && !self.is_forced {
            Err(SkipReason::DestinationFuller)
        } else {
            Ok(hashed)
        })
    }
}
