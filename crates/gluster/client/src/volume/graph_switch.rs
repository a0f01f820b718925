//! Graph switch: carries inodes and open files over from the [`Volume`] of the previous volfile.

use std::sync::Arc;

use gluster_format::fop::ANONYMOUS_FD;

use super::Volume;
use super::reopen::Occasion;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{Fds, Handle, Inode};

#[derive(Clone, Copy)]
pub(crate) struct GraphSwitch<'v> {
    pub(super) volume: &'v Volume,
}

impl GraphSwitch<'_> {
    /// The subvolume that shares a brick with subvolume `at` of the previous graph.
    fn successor(self, before: &Volume, at: usize) -> Option<usize> {
        let old = before.subvolumes[at].brick_numbers();
        (0..self.volume.subvolumes.len())
            .find(|now| self.volume.subvolumes[*now].brick_numbers().iter().any(|brick| old.contains(brick)))
    }

    /// Carries an inode over from the previous graph. Returns `None` if its subvolume was removed; it must
    /// then be looked up.
    pub fn adopt(self, before: &Volume, inode: &Inode) -> Option<Arc<Inode>> {
        let at = if inode.is_directory() { 0 } else { self.successor(before, inode.subvolume())? };
        Some(self.volume.inodes.adopt(inode, at))
    }

    /// Carries an open file and its POSIX locks over to this volume after a volfile change. `before` is the
    /// volume that was built from the previous volfile.
    /// Fails with ESTALE if the file no longer exists.
    pub async fn adopt_open(self, before: &Volume, old: &Handle) -> Result<Arc<Handle>, Errno> {
        let fds = old.fds();
        // The inode's subvolume may differ from that of the descriptors. The file is then reopened there.
        let inode = self.adopt(before, &old.inode);
        let (Some(inode), Some(at)) = (inode, self.successor(before, fds.subvolume)) else {
            return self.open_migrated(old).await;
        };
        let (fds, connected) = self.volume.subvolumes[at].adopt(&before.subvolumes[fds.subvolume], old).await;
        let handle = old.moved(inode, Fds::new(at, fds), connected);
        if !self.volume.subvolumes[at].hides_bricks() {
            self.volume
                .descriptors()
                .reopen_handle(
                    &handle,
                    before.graph_switch().occasion_for(old, &self.volume.subvolumes[at].brick_numbers()),
                )
                .await;
        }
        Ok(handle)
    }

    /// `staying` are the transport numbers of the subvolume's bricks after the change. The others have been stopped on
    /// purpose, while the mount was paused.
    fn occasion_for(self, handle: &Handle, staying: &[usize]) -> Occasion {
        let fds = handle.fds();
        let set = &self.volume.subvolumes[fds.subvolume];
        let numbers = set.brick_numbers();
        let fd = |at: usize| if staying.contains(&numbers[at]) { fds[at] } else { (*fds)[at] };
        let open: BrickSet = (0..fds.len()).filter(|at| fd(*at) != ANONYMOUS_FD).collect();
        if set.has_quorum(open) { Occasion::BrickChange } else { Occasion::Recovery }
    }

    /// The files that are open in this graph.
    pub fn open_files(self) -> Vec<Arc<Handle>> {
        self.volume.inodes.handles().into_iter().filter(|handle| !handle.is_closed()).collect()
    }

    /// Opens and locks every open file on all connected bricks of its subvolume, so that any of them may be removed.
    pub async fn spread_open_files(self) {
        for subvolume in &self.volume.subvolumes {
            subvolume.reopen_hidden().await;
        }
        for handle in self.open_files() {
            let bricks = self.volume.subvolumes[handle.fds().subvolume].brick_numbers();
            self.volume.descriptors().reopen_handle(&handle, self.occasion_for(&handle, &bricks)).await;
        }
    }

    /// Releases the eager lock on an open file once its writes have finished. After a volfile change,
    /// this lets the volume built from the new volfile write to the file.
    pub async fn release_eager_lock(self, handle: &Handle) {
        self.volume.subvolumes[handle.fds().subvolume].release_eager_lock(&handle.inode).await;
    }

    /// The inodes on which a timer may still have work to do.
    pub fn possibly_unsettled(self) -> Vec<Arc<Inode>> {
        self.volume.inodes.possibly_unsettled()
    }

    /// Releases the eager locks that outlast open files, before the process exits.
    pub async fn release_eager_locks(self) {
        for subvolume in &self.volume.subvolumes {
            subvolume.release_eager_locks().await;
        }
    }

    /// Reopens a file whose subvolume was removed, on the subvolume that it was migrated to.
    async fn open_migrated(self, old: &Handle) -> Result<Arc<Handle>, Errno> {
        let handle = self
            .volume
            .takeover()
            .reclaim(self.volume.resolver().resolve(old.inode.gfid).await?, old.flags, &old.locks())
            .await?;
        handle.withhold_flags(old.open_flags() & !old.flags);
        handle.writer.adopt(&old.writer);
        handle.inode.adopt_shard_state(&old.inode);
        Ok(handle)
    }
}
