//! Protects the secondary's version of a file whose contents have changed in place.
//!
//! Both versions have the same gfid, so the new one cannot be filled beside the old one. Instead a *stand-in*, a whole copy
//! of the new version under another gfid, holds the name while the file is overwritten in `.lockstep-geo-moving`. That
//! sends the contents twice, so a large file, or a small change in a file, gets a [patch](crate::patch) instead.

use std::sync::Arc;

use gluster_client::{Errno, Inode};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};
use rustix::fs::FileType;

use super::Mirror;
use super::aside::{Aside, aside_name, duplicate_name};
use super::contents::{Changes, Original};
use super::inodes::Update;
use super::metadata::{ctime, is_file, mtime, permissions};
use crate::State;
use crate::decision::{ContentsVerdict, Version, contents_verdict};
use crate::error::{During, Result, Step};
use crate::paths::Location;

/// A file up to this size gets a stand-in for any change.
const SMALL_BYTES: u64 = 1 << 20;

/// A larger file gets one if at least this part of it is sent anyway.
const SHARE_MIN: u64 = 4;

/// The name that a stand-in holds while its file is parked.
pub struct StandIn {
    file: Gfid,
    parent: Arc<Inode>,
    name: Vec<u8>,
}

/// What keeps a whole version on the secondary while a file is overwritten.
pub enum Cover {
    Needless,
    /// It is in place.
    StandIn(StandIn),
    /// It has yet to be written.
    Patch,
}

/// Whether a file's last change was a write. A session sets the mtime afterwards, which advances the ctime.
pub(super) fn was_last_written(found: &Iatt) -> bool {
    mtime(found) == ctime(found)
}

impl Mirror<'_> {
    /// Whether a client may have written this file of the secondary, where no brick would have recorded that.
    pub(super) fn is_unaccounted(&self, found: &Iatt) -> bool {
        self.situation.is_unguarded && is_file(found) && permissions(found) != 0 && was_last_written(found)
    }

    pub(super) fn version(&self, model: &Iatt, found: &Iatt) -> Version {
        if self.is_unaccounted(found) {
            return Version::Unaccounted;
        }
        if self.is_witnessed(found.gfid) {
            return Version::Witnessed;
        }
        // Without a comparison, records account for all changes of the primary.
        let Some(comparison) = self.comparison else { return Version::Recent };
        // A power cut can take the data of a write, and leave its mtime.
        let may_be_undone = comparison.follows_gap && mtime(found) == mtime(model);
        // An interrupted round leaves a later mtime too, and so does an application that sets the primary's back.
        let is_later = mtime(found) > mtime(model)
            && match self.situation.state {
                State::Mixed => true,
                State::PrimaryLost => !was_last_written(found),
                _ => !was_last_written(found) && mtime(found) > ctime(model),
            };
        // An application's truncation shows in the mtime of a sharded file's base, and need not in that of a shard.
        let is_wary = self.situation.state.is_wary();
        let is_longer =
            mtime(found) == mtime(model) && found.size > model.size && (is_wary || !self.options.has_shards);
        let changed_s = (found.ctime.max(0) as u64).saturating_add(self.options.clock_skew_s);
        // Contents that differ although the mtimes agree may be damaged on either side.
        let is_superseded = mtime(model) > mtime(found);
        if permissions(found) != 0 && (is_later || is_longer || may_be_undone) {
            Version::Ahead
        } else if permissions(found) != 0 && permissions(model) == 0 {
            Version::Whole
        } else if is_superseded && self.situation.agreed_s.is_some_and(|agreed_s| changed_s < agreed_s) {
            Version::Agreed
        } else {
            Version::Recent
        }
    }

    /// Returns `None` if a stand-in would cost too much, or could not hold all names and shards of the file.
    async fn affordable_stand_in(
        &self,
        Update { original, copy, changes, .. }: &Update<'_>,
    ) -> Result<Option<StandIn>> {
        let size = original.attributes.size;
        let sent_bytes: u64 = changes.up_to(size).map(|range| range.end - range.start).sum();
        let is_cheap =
            size <= self.options.durable_bytes && (size <= SMALL_BYTES || sent_bytes >= size / SHARE_MIN);
        if !is_cheap || copy.1.nlink != 1 || self.shard_count(original.volume, &original.inode).await? > 0 {
            return Ok(None);
        }
        self.plan_stand_in(&original.inode).await
    }

    /// Must precede any change of the copy's contents. Drops the changes that would write the same bytes again.
    pub(super) async fn prepare_overwriting(&self, update: &mut Update<'_>) -> Result<Cover> {
        let Update { original, copy, changes, .. } = &*update;
        let model = &original.attributes;
        let found = &copy.1;
        let is_shortened = found.size > model.size;
        if !is_shortened && !update.overwrites() {
            self.witness(found.gfid, false);
            return Ok(Cover::Needless);
        }
        let is_kept = match contents_verdict(self.situation.state, self.version(model, found)) {
            ContentsVerdict::Leave => return Err(Errno::INTR.into()),
            ContentsVerdict::Keep => true,
            ContentsVerdict::Overwrite => false,
        };
        // A mere truncation is atomic.
        let needs_cover = update.overwrites() && permissions(found) != 0 && permissions(model) != 0;
        let stand_in = if needs_cover { self.affordable_stand_in(update).await? } else { None };
        if (is_kept || stand_in.is_some()) && !is_shortened && !self.differs(original, copy, changes).await? {
            self.witness(found.gfid, is_kept);
            update.changes = Changes::starting_at(found.size);
            return Ok(Cover::Needless);
        }
        if is_kept {
            Box::pin(self.keep_version(copy)).await.during(Step::KeepVersion)?;
        }
        self.witness(found.gfid, is_kept);
        let Some(stand_in) = stand_in else {
            return Ok(if needs_cover { Cover::Patch } else { Cover::Needless });
        };
        let put = async {
            let parking = self.aside_directory(Aside::Parked).await?;
            let (_, parked_name) = self.duplicate(original, &parking).await?;
            self.put_stand_in(&stand_in, &parking, &parked_name, &copy.0).await
        };
        put.await.during(Step::Replace)?;
        Ok(Cover::StandIn(stand_in))
    }

    /// Makes a whole copy with a gfid of its own in `.lockstep-geo-moving`. Returns the copy and its name there.
    pub(super) async fn duplicate(
        &self,
        original: &Original<'_>,
        parking: &Inode,
    ) -> Result<(Arc<Inode>, Vec<u8>)> {
        let name = duplicate_name(original.attributes.gfid, "copy");
        Ok((self.duplicate_as(original, parking, &name).await?, name))
    }

    /// Replaces what an earlier attempt has left under the name.
    pub(super) async fn duplicate_as(
        &self,
        original: &Original<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Arc<Inode>> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        if let Some((earlier, _)) = self.volumes.lookup(secondary, parent, name).await? {
            self.note_lost_shards(&earlier).await?;
            secondary.unlink(caller, parent, name).await?;
        }
        let empty =
            secondary.mknod(caller, parent, name, 0, (FileType::RegularFile.as_raw_mode(), 0)).await?;
        self.witness(empty.0.gfid, false);
        self.write_file(original, &empty, Some(&Changes::starting_at(0))).await?;
        self.memory.partial_copies.forget(empty.0.gfid);
        Ok(empty.0)
    }

    /// Returns `None` if the file has no name that a stand-in could hold.
    pub(super) async fn plan_stand_in(&self, original: &Inode) -> Result<Option<StandIn>> {
        let volumes = self.volumes;
        let file = original.gfid;
        let Location::Public((parent, name)) = volumes.locate(volumes.primary, original).await? else {
            return Ok(None);
        };
        if parent == shard::DIRECTORY {
            return Ok(None);
        }
        let Some(parent) = volumes.find(volumes.secondary, parent).await? else { return Ok(None) };
        let present = volumes.lookup(volumes.secondary, &parent, &name).await?;
        let has_name = present.is_some_and(|(inode, _)| inode.gfid == file);
        Ok(has_name.then_some(StandIn { file, parent, name }))
    }

    /// Gives the name to the whole duplicate that has `parked_name`, and parks the file.
    pub(super) async fn put_stand_in(
        &self,
        StandIn { parent, name, .. }: &StandIn,
        parking: &Inode,
        parked_name: &[u8],
        file: &Arc<Inode>,
    ) -> Result<()> {
        let secondary = self.volumes.secondary;
        self.watch.check().await?;
        self.touch(parent.gfid);
        self.link_aside(Aside::Parked, file, name).await?;
        // The parked file is what tells a later round that the name has a stand-in.
        secondary.sync_directory(parking).await?;
        secondary.rename(&Caller::default(), (parking, parked_name), (parent, name)).await?;
        Ok(secondary.sync_directory(parent).await?)
    }

    /// Gives the name back to the file, which must be whole again.
    pub(super) async fn dismiss(&self, StandIn { file, parent, name }: StandIn) -> Result<(), Errno> {
        self.watch.check().await?;
        let parking = self.aside_directory(Aside::Parked).await?;
        let parked_name = aside_name(file, &name);
        self.volumes.secondary.rename(&Caller::default(), (&parking, &parked_name), (&parent, &name)).await
    }
}
