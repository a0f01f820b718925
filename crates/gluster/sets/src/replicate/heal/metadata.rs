//! Metadata heal: owners, permissions, times and extended attributes.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{RemoveXattr, Request, SetAttr, SetXattr};
use gluster_format::shard::is_internal_directory;

use super::job::blamed;
use super::{BrickCopy, HealOutcome, MetadataHeal};
use crate::brick_set::BrickSet;
use crate::inode::DIRECTORY;
use crate::lock_ranges::METADATA_START;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::{Errno, Result};

/// The SETATTR mask for mode and ownership: `GF_SET_ATTR_MODE | GF_SET_ATTR_UID | GF_SET_ATTR_GID`.
const SET_MODE_AND_OWNER: i32 = 0x1 | 0x2 | 0x4;

impl Replicate {
    /// Waits for any metadata transaction on the inode, and heals one that was interrupted.
    pub(in crate::replicate) async fn reconcile_metadata(&self, gfid: Gfid) -> Result<HealOutcome> {
        self.start_heal_job(gfid)?.metadata().heal().await
    }
}

impl MetadataHeal<'_> {
    pub(super) async fn heal(self) -> Result<HealOutcome> {
        self.job.with_lock(self.job.range_lock(METADATA_START, 0), self.heal_locked()).await
    }

    async fn heal_locked(self) -> Result<HealOutcome> {
        let mut copies = self.job.inspect().await?;
        let sources = self.sources(&copies);
        let source = sources.iter().next().ok_or(self.job.no_source())?;
        let sinks = self.job.members.difference(sources);
        if sinks.is_empty() {
            return Ok(HealOutcome::InUse);
        }
        let is_dirty = |copy: &BrickCopy| copy.dirty[TransactionType::Metadata as usize] != 0;
        if blamed(&copies, TransactionType::Metadata).is_empty() && !copies.iter().any(is_dirty) {
            // Nothing else would lead a healer back to a half-changed sink.
            self.job.blame_sinks(&mut copies, TransactionType::Metadata, sinks).await?;
        }
        let copied = sinks.difference(self.copy(&copies, source, sinks).await);
        self.job.set_times(copied, &copies[source].attributes).await;
        let failed = sinks.difference(self.job.flush_copies(copies[source].kind(), copied).await);
        self.job.undo_pending(&copies, &[TransactionType::Metadata], failed, &Dict::default()).await?;
        if failed.is_empty() { Ok(HealOutcome::DONE) } else { Err(Errno::NOTCONN) }
    }

    /// The sources for an inode's metadata, which is identical on all of them; empty in split-brain.
    pub(super) fn sources(self, copies: &[BrickCopy]) -> BrickSet {
        let direction = self.job.direction(copies, TransactionType::Metadata);
        let is_same = |a: usize, b: usize| {
            copies[a].mode_and_owner() == copies[b].mode_and_owner() && copies[a].xattrs == copies[b].xattrs
        };
        // Nothing blames a brick for the changes that it has lost in a power cut, so the others outvote it.
        let agreeing = direction.sources.majority_by(|replica| copies[replica].mode_and_owner());
        let Some(first) = agreeing.majority_by(|replica| copies[replica].shared_xattrs()).iter().next()
        else {
            // Clients can create such a directory on different bricks independently, and never change its metadata.
            if !self.job.is_partial() && is_internal_directory(self.job.gfid) {
                let fullest = (0..copies.len()).max_by_key(|replica| copies[*replica].xattrs.len());
                return fullest.into_iter().collect();
            }
            if self.job.is_partial() || !(1..copies.len()).all(|replica| is_same(0, replica)) {
                return BrickSet::NONE;
            }
            // The bricks blame each other but agree, except perhaps on a directory's timestamps.
            let newest = (0..copies.len()).max_by_key(|replica| copies[*replica].mtime());
            return BrickSet::one(if copies[0].kind() == DIRECTORY { newest.unwrap_or(0) } else { 0 });
        };
        match direction.sources.iter().find(|replica| direction.witness[*replica] != 0) {
            Some(witness) => BrickSet::one(witness),
            None => direction.sources.iter().filter(|replica| is_same(first, *replica)).collect(),
        }
    }

    /// Copies mode, ownership and xattrs, but not timestamps. Returns the sinks on which that failed.
    pub(super) async fn copy(self, copies: &[BrickCopy], source: usize, sinks: BrickSet) -> BrickSet {
        let mut failed = BrickSet::NONE;
        for sink in sinks.iter() {
            if self.copy_to(sink, &copies[sink], &copies[source]).await.is_err() {
                failed = failed.with(sink);
            }
        }
        failed
    }

    async fn copy_to(self, sink: usize, current: &BrickCopy, wanted: &BrickCopy) -> Result<()> {
        let gfid = self.job.gfid;
        if current.mode_and_owner() != wanted.mode_and_owner() {
            let attributes = wanted.attributes.clone();
            let valid = SET_MODE_AND_OWNER;
            let request = SetAttr { gfid, attributes, valid, ..SetAttr::default() };
            self.job.call(sink, Request::SetAttr(request)).await?;
        }
        for name in current.xattrs.keys() {
            if wanted.xattrs.contains_key(name) {
                continue;
            }
            let request = RemoveXattr { gfid, name: (&**name).into(), ..RemoveXattr::default() };
            match self.job.call(sink, Request::RemoveXattr(request)).await {
                Ok(_) | Err(Errno::NODATA) => {}
                Err(errno) => return Err(errno),
            }
        }
        // Set all xattrs, not only those that differ: a write or chown drops `security.capability`.
        let values: Dict<'_> =
            wanted.xattrs.iter().map(|(name, value)| (&**name, Value::Binary((&**value).into()))).collect();
        if !values.pairs.is_empty() {
            self.job.call(sink, Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() })).await?;
        }
        Ok(())
    }
}
