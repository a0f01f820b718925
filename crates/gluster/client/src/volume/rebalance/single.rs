//! Migrates one file on request (`trusted.distribute.migrate-data`).

use std::sync::atomic::{AtomicBool, AtomicU64};

use gluster_format::Gfid;
use gluster_sets::layout::{Layout, MIGRATING};

use super::file::Candidate;
use super::record::Name;
use super::{CopyControl, LAYOUT_GRACE, Outcome, SkipReason};
use crate::volume::Volume;
use crate::volume::subvolume_inode::dht_caller;
use crate::{Errno, Result};

impl Volume {
    /// Moves a file to the subvolume to which its name hashes. With `is_forced`, that may be the fuller one.
    /// This volume must hold no leases.
    /// Fails with EEXIST if the file is there already; EISDIR; EMLINK, ENOSPC or EBUSY if a rebalance would skip it.
    pub async fn migrate_file(&self, gfid: Gfid, is_forced: bool) -> Result<()> {
        let file = self.resolve(gfid).await?;
        if file.is_directory() {
            return Err(Errno::ISDIR);
        }
        let at = file.subvolume();
        let names = self.inode_on(at, gfid).names(&[]).await?;
        let &(parent, ref name): &Name = names.first().ok_or(Errno::NODATA)?;
        let layout = self.layout(&dht_caller(), &*self.resolve(parent).await?).await?;
        if layout.hashed_subvolume(name) != Some(at) && !layout.is_migrating() {
            // The mark stays until the next rebalance, because other migrations may rely on it.
            let mark = |old: &Layout| {
                let mut new = old.clone();
                new.ranges[at].iter_mut().for_each(|part| part.commit = MIGRATING);
                new
            };
            self.update_layout(parent, mark).await?;
            let _ = self.transport.sleep(LAYOUT_GRACE).await;
        }
        let volume = self;
        let control = CopyControl { stop: &AtomicBool::default(), copied_bytes: &AtomicU64::default() };
        let layout = &*layout;
        let is_in_migration = volume.inode_on(at, gfid).lookup().await?.link_to.is_some();
        let file = Candidate { volume, is_forced, control, parent, layout, at, name, gfid, is_in_migration };
        match file.process(true).await? {
            Outcome::Moved { .. } => Ok(()),
            Outcome::Settled => Err(Errno::EXIST),
            Outcome::Skipped(SkipReason::HardLinks | SkipReason::UnknownHardLinks) => Err(Errno::MLINK),
            Outcome::Skipped(SkipReason::DestinationFull | SkipReason::DestinationFuller) => {
                Err(Errno::NOSPC)
            }
            Outcome::Skipped(SkipReason::Locked | SkipReason::KeepsChanging) => Err(Errno::BUSY),
        }
    }
}
