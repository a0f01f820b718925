//! Graph switch: carries inodes and open files over from the [`Volume`] of the previous volfile.

use std::sync::Arc;

use gluster_format::fop::ANONYMOUS_FD;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::inode::{Fds, Handle, Inode};

use super::Volume;
use super::reopen::Occasion;
use crate::Result;

impl Volume {
    /// The subvolume that shares a brick with subvolume `at` of the previous graph.
    fn successor_subvolume(&self, before: &Volume, at: usize) -> Option<usize> {
        let old = before.subvolumes[at].brick_numbers();
        (0..self.subvolumes.len())
            .find(|now| self.subvolumes[*now].brick_numbers().iter().any(|brick| old.contains(brick)))
    }

    pub(crate) fn adopt_inode(&self, before: &Volume, inode: &Inode) -> Option<Arc<Inode>> {
        let at = if inode.is_directory() { 0 } else { self.successor_subvolume(before, inode.subvolume())? };
        Some(self.inodes.adopt(inode, at))
    }

    pub(crate) async fn adopt_open_file(&self, before: &Volume, old: &Handle) -> Result<Arc<Handle>> {
        if (0..before.subvolumes.len()).all(|at| self.successor_subvolume(before, at).is_none()) {
            return Ok(self.stale_handle(old));
        }
        let fds = old.fds();
        // The inode's subvolume may differ from that of the descriptors. The file is then reopened there.
        let inode = self.adopt_inode(before, &old.inode);
        let (Some(inode), Some(at)) = (inode, self.successor_subvolume(before, fds.subvolume)) else {
            return self.open_migrated(old).await;
        };
        let (fds, connected) = self.subvolumes[at].adopt(&before.subvolumes[fds.subvolume], old).await;
        let handle = old.moved(inode, Fds::new(at, fds), connected);
        if !self.subvolumes[at].hides_bricks() {
            let occasion = before.occasion_for(old, &self.subvolumes[at].brick_numbers());
            self.reopen_handle(&handle, occasion).await;
        }
        Ok(handle)
    }

    /// Replaces an open file of a volume that has none of its former bricks, which means that a snapshot has been
    /// restored. The file of that gfid is an earlier version, into which the application must not go on writing.
    fn stale_handle(&self, old: &Handle) -> Arc<Handle> {
        // The inode's next use finds its subvolume.
        let inode = self.inodes.get_or_insert(old.inode.gfid, old.inode.kind, 0);
        let handle = old.moved(inode, self.anonymous_fds(0), self.subvolumes[0].snapshot_connections());
        handle.make_stale();
        handle
    }

    /// `staying` are the transport numbers of the subvolume's bricks after the change. The others have been stopped on
    /// purpose, while the mount was paused.
    fn occasion_for(&self, handle: &Handle, staying: &[usize]) -> Occasion {
        let fds = handle.fds();
        let set = &self.subvolumes[fds.subvolume];
        let numbers = set.brick_numbers();
        let fd = |at: usize| if staying.contains(&numbers[at]) { fds[at] } else { (*fds)[at] };
        let open: BrickSet = (0..fds.len()).filter(|at| fd(*at) != ANONYMOUS_FD).collect();
        if set.has_quorum(open) { Occasion::BrickChange } else { Occasion::Recovery }
    }

    pub(crate) fn open_files(&self) -> Vec<Arc<Handle>> {
        self.inodes.handles().into_iter().filter(|handle| !handle.is_closed()).collect()
    }

    /// Opens and locks every open file on all connected bricks of its subvolume, so that any of them may be removed.
    pub(crate) async fn spread_open_files(&self) {
        for subvolume in &self.subvolumes {
            subvolume.reopen_hidden().await;
        }
        for handle in self.open_files() {
            let bricks = self.subvolumes[handle.fds().subvolume].brick_numbers();
            self.reopen_handle(&handle, self.occasion_for(&handle, &bricks)).await;
        }
    }

    pub(crate) async fn release_eager_lock(&self, handle: &Handle) {
        self.subvolumes[handle.fds().subvolume].release_eager_lock(&handle.inode).await;
    }

    /// The inodes on which a timer may still have work to do.
    pub(crate) fn possibly_unsettled(&self) -> Vec<Arc<Inode>> {
        self.inodes.possibly_unsettled()
    }

    pub(crate) async fn release_eager_locks(&self) {
        for subvolume in &self.subvolumes {
            subvolume.release_eager_locks().await;
        }
    }

    /// Reopens a file whose subvolume was removed, on the subvolume that it was migrated to.
    async fn open_migrated(&self, old: &Handle) -> Result<Arc<Handle>> {
        let inode = self.resolve(old.inode.gfid).await?;
        let handle = self.reclaim_handle(inode, old.flags, &old.locks()).await?;
        handle.withhold_flags(old.open_flags() & !old.flags);
        handle.writer.adopt(&old.writer);
        handle.inode.adopt_shard_state(&old.inode);
        Ok(handle)
    }
}
