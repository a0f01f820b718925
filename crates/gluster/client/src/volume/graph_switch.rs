//! Graph switch: carries inodes and open files over from the [`Volume`] of the previous volfile.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::fop::ANONYMOUS_FD;
use gluster_format::rpc::Caller;

use super::Volume;
use super::reopen::Occasion;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{Fds, Handle, Inode};
use crate::replicate::Loc;

impl Volume {
    /// The subvolume that shares a brick with subvolume `at` of the previous graph.
    fn successor(&self, before: &Self, at: usize) -> Option<usize> {
        let old = before.subvolumes[at].brick_numbers();
        (0..self.subvolumes.len())
            .find(|now| self.subvolumes[*now].brick_numbers().iter().any(|brick| old.contains(brick)))
    }

    /// Carries an inode over from the previous graph. Returns `None` if its subvolume was removed; it must
    /// then be looked up.
    pub fn adopt(&self, before: &Self, inode: &Inode) -> Option<Arc<Inode>> {
        let at = if inode.is_directory() { 0 } else { self.successor(before, inode.subvolume())? };
        Some(self.inodes.adopt(inode, at))
    }

    /// Carries an open file and its POSIX locks over to this volume after a volfile change. `before` is the
    /// volume that was built from the previous volfile.
    ///
    /// # Errors
    /// ESTALE if the file no longer exists, or the bricks' error.
    pub async fn adopt_open(&self, before: &Self, old: &Handle) -> Result<Arc<Handle>, Errno> {
        let fds = old.fds();
        // The inode's subvolume may differ from that of the descriptors. The file is then reopened there.
        let inode = self.adopt(before, &old.inode);
        let (Some(inode), Some(at)) = (inode, self.successor(before, fds.subvolume)) else {
            return self.open_migrated(old).await;
        };
        let (fds, connected) = self.subvolumes[at].adopt(&before.subvolumes[fds.subvolume], old).await;
        let handle = old.moved(inode, Fds::new(at, fds), connected);
        if !self.subvolumes[at].hides_bricks() {
            self.reopen_handle(&handle, before.occasion_for(old, &self.subvolumes[at].brick_numbers())).await;
        }
        Ok(handle)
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

    /// The files that are open in this graph.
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

    /// Releases the eager lock on an open file once its writes have finished. After a volfile change,
    /// this lets the volume built from the new volfile write to the file.
    pub async fn release_eager_lock(&self, handle: &Handle) {
        self.subvolumes[handle.fds().subvolume].release_eager_lock(&handle.inode).await;
    }

    /// The inodes on which a timer may still have work to do.
    pub(crate) fn possibly_unsettled(&self) -> Vec<Arc<Inode>> {
        self.inodes.possibly_unsettled()
    }

    /// Releases the eager locks that outlast open files, before the process exits.
    pub async fn release_eager_locks(&self) {
        for subvolume in &self.subvolumes {
            subvolume.release_eager_locks().await;
        }
    }

    /// Handles a brick's notice that another client wants this client's INODELK in `domain`.
    pub fn yield_lock(&self, gfid: &Gfid, domain: &[u8]) {
        self.subvolumes.iter().for_each(|subvolume| subvolume.yield_lock(gfid, domain));
    }

    /// Reopens a file whose subvolume was removed, on the subvolume that it was migrated to.
    async fn open_migrated(&self, old: &Handle) -> Result<Arc<Handle>, Errno> {
        let handle = self.reclaim(self.resolve(old.inode.gfid).await?, old.flags, &old.locks()).await?;
        handle.withhold_flags(old.open_flags() & !old.flags);
        handle.writer.adopt(&old.writer);
        handle.inode.adopt_shard_state(&old.inode);
        Ok(handle)
    }

    /// Heals a directory and its ancestors, from the top down, so that they exist on all subvolumes.
    pub(super) async fn heal_directory_path(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<(), Errno> {
        let mut path = Vec::new();
        let mut at = self.inodes.find(&gfid);
        while let Some(directory) = at {
            let Some((parent, name)) = directory.name() else { break };
            path.push((parent, name, directory.gfid));
            at = self.inodes.find(&parent);
        }
        for (parent, name, gfid) in path.into_iter().rev() {
            // The name may belong to another directory by now.
            self.lookup_directory(caller, Loc::Name(parent, &name), gfid)
                .await
                .map_err(|errno| if errno == Errno::AGAIN { Errno::STALE } else { errno })?;
        }
        Ok(())
    }
}
