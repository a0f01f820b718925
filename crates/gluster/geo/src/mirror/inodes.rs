//! Makes an inode's contents and metadata equal on both volumes.
//!
//! *Invariant:* a new file gets its permissions only once its contents are durable. One without any is therefore copied
//! whole, whatever has interrupted an earlier attempt.

use std::ops::Range;
use std::sync::Arc;

use gluster_client::Inode;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::O_RDWR;
use gluster_format::rpc::Caller;

use super::Mirror;
use super::contents::{Changes, Original};
use super::metadata::{is_file, permissions};
use crate::error::{During, Result, Step};
use crate::volumes::Found;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mirrored {
    Equal,
    /// The primary no longer has the inode.
    Gone,
    /// The secondary lacks the inode. It is copied whole when it gets a name.
    Missing,
}

impl Mirror<'_> {
    pub(super) async fn mirror_inode(&self, gfid: Gfid, ranges: &[Range<u64>]) -> Result<Mirrored> {
        let volumes = self.volumes;
        let Some((inode, model)) = volumes.describe(volumes.primary, gfid).await.during(Step::ReadPrimary)?
        else {
            return Ok(Mirrored::Gone);
        };
        let Some(copy) = volumes.describe(volumes.secondary, gfid).await.during(Step::ReadSecondary)? else {
            return Ok(Mirrored::Missing);
        };
        // The file may be deleted while its contents are copied, and can then be read only through a descriptor.
        let xattrs = self.xattrs(volumes.primary, &inode, &model).await.during(Step::ReadPrimary)?;
        let original = Original { volume: volumes.primary, inode, attributes: model, xattrs };
        if is_file(&original.attributes) {
            Box::pin(self.mirror_file(&original, &copy, ranges)).await?;
            return Ok(Mirrored::Equal);
        }
        self.copy_metadata(&original, &copy, false).await.during(Step::SetAttributes)?;
        if copy.0.is_directory() {
            volumes.secondary.sync_directory(&copy.0).await.during(Step::Write)?;
        }
        Ok(Mirrored::Equal)
    }

    async fn mirror_file(&self, original: &Original<'_>, copy: &Found, ranges: &[Range<u64>]) -> Result<()> {
        let model = &original.attributes;
        let mut changes = self.changes(model, &copy.1, ranges);
        let has_new_data =
            !changes.ranges.is_empty() || changes.rest < model.size || model.size != copy.1.size;
        let stand_in = Box::pin(self.prepare_overwriting(original, copy, &mut changes)).await?;
        self.write_file(original, copy, has_new_data.then_some(&changes)).await?;
        self.memory.partial_copies.forget(model.gfid);
        if let Some(stand_in) = stand_in {
            self.dismiss(stand_in).await.during(Step::Replace)?;
        }
        if let Some(comparison) = self.comparison {
            comparison.note_copied(model);
        }
        Ok(())
    }

    /// The parts of the copy that may differ.
    fn changes(&self, model: &Iatt, found: &Iatt, recorded: &[Range<u64>]) -> Changes {
        let rest = match self.memory.partial_copies.offset(model.gfid) {
            Some(resumed) => resumed.min(found.size),
            None if self.has_unknown_contents(model, found) => 0,
            // Bricks do not note where an append has landed.
            None => found.size,
        };
        let clipped = recorded.iter().map(|range| range.start..range.end.min(rest).min(model.size));
        Changes { ranges: clipped.filter(|range| !range.is_empty()).collect(), rest }
    }

    fn has_unknown_contents(&self, model: &Iatt, found: &Iatt) -> bool {
        if permissions(found) == 0 {
            return true;
        }
        // Old versions of rsync have copied whole seconds.
        let has_same_time = model.mtime == found.mtime && [0, model.mtime_nsec].contains(&found.mtime_nsec);
        if self.is_unaccounted(found) && !has_same_time {
            return true;
        }
        let Some(comparison) = self.comparison else { return false };
        let may_differ = model.size != found.size
            || !has_same_time
            || comparison.suspects_either(model, found, self.situation.state, self.options.clock_skew_s);
        may_differ && !comparison.is_copied(model.gfid)
    }

    /// Gives a file of the secondary these changes of its contents and then the original's metadata, durably.
    pub(super) async fn write_file(
        &self,
        original: &Original<'_>,
        copy: &Found,
        changes: Option<&Changes>,
    ) -> Result<()> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let open = async |inode: &Arc<Inode>| {
            secondary.open(caller, Arc::clone(inode), O_RDWR).await.during(Step::Write)
        };
        let file = match changes {
            Some(_) => open(&copy.0).await?,
            None if self.copy_metadata(original, copy, false).await.during(Step::SetAttributes)? => {
                open(&copy.0).await?
            }
            None => return Ok(()),
        };
        let written = async {
            if let Some(changes) = changes {
                self.copy_contents(original, &file, &copy.1, changes).await?;
                // Contents that have turned out to be equal have only been synced.
                let size = original.attributes.size;
                let is_written = size != copy.1.size || changes.up_to(size).next().is_some();
                self.copy_metadata(original, copy, is_written).await.during(Step::SetAttributes)?;
            }
            secondary.fsync(caller, &file, false).await.during(Step::Write)
        };
        let written = written.await;
        secondary.release(&file).await;
        written
    }

    pub(super) fn witness(&self, inode: Gfid, has_been_kept: bool) {
        if let Some(comparison) = self.comparison {
            comparison.witness(inode, has_been_kept);
        }
    }

    pub(super) fn is_witnessed(&self, inode: Gfid) -> bool {
        self.comparison.is_some_and(|comparison| comparison.is_witnessed(inode))
    }
}
