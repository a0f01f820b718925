//! A volume that has changed: what programs use of the one before goes on in this one.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::fop::ANONYMOUS_FD;
use gluster_format::rpc::Caller;

use super::Volume;
use crate::Errno;
use crate::inode::{Fds, Handle, Inode};
use crate::replicate::Place;

impl Volume {
    /// The subvolume that has bricks of one that the volume had before.
    fn successor(&self, before: &Self, at: usize) -> Option<usize> {
        let old = before.subvolumes[at].numbers();
        self.subvolumes.iter().position(|now| now.numbers().iter().any(|brick| old.contains(brick)))
    }

    /// An inode of the volume before. None if its subvolume is gone: it has to be looked up.
    pub fn adopt(&self, before: &Self, inode: &Inode) -> Option<Arc<Inode>> {
        let at = if inode.is_directory() { 0 } else { self.successor(before, inode.subvolume())? };
        Some(self.inodes.adopt(inode, at))
    }

    /// A file that was opened in the volume before, with the locks of programs.
    ///
    /// # Errors
    /// STALE if it is not there any more; from the bricks.
    pub async fn adopt_open(&self, before: &Self, old: &Handle) -> Result<Arc<Handle>, Errno> {
        let Some(inode) = self.adopt(before, &old.inode) else { return self.open_moved(old).await };
        let at = inode.subvolume();
        let (fds, known) = (old.fds(), old.connected());
        let numbers = before.subvolumes[fds.subvolume].numbers();
        let places: Vec<Option<usize>> = self.subvolumes[at]
            .numbers()
            .iter()
            .map(|brick| numbers.iter().position(|other| other == brick))
            .collect();
        let fds = places.iter().map(|place| place.map_or(ANONYMOUS_FD, |place| (*fds)[place])).collect();
        let mut connected = self.subvolumes[at].connected();
        connected.to = places.iter().map(|place| place.and_then(|place| known.to[place])).collect();
        // Bricks that are new are told of it as soon as it is used.
        connected.epoch = 0;
        Ok(old.moved(inode, Fds::new(at, fds), connected))
    }

    /// What this volume has locked to write to a file is everybody's as soon as nobody writes: another volume has the file open from now on.
    pub async fn end_writing(&self, handle: &Handle) {
        self.subvolumes[handle.fds().subvolume].end_writing(&handle.inode).await;
    }

    /// A file whose subvolume is gone: it was moved to another one before.
    async fn open_moved(&self, old: &Handle) -> Result<Arc<Handle>, Errno> {
        self.reclaim(self.resolve(old.inode.gfid).await?, old.flags, &old.locks()).await
    }

    /// Has a directory on all subvolumes, with all that are above it.
    pub(super) async fn complete(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<(), Errno> {
        let mut path = Vec::new();
        let mut at = self.inodes.known(&gfid);
        while let Some(directory) = at {
            let Some((parent, name)) = directory.name() else { break };
            path.push((parent, name, directory.gfid));
            at = self.inodes.known(&parent);
        }
        for (parent, name, gfid) in path.into_iter().rev() {
            // The name may be another directory's by now.
            self.find_directory(caller, Place::Name(parent, &name), gfid)
                .await
                .map_err(|errno| if errno == Errno::AGAIN { Errno::STALE } else { errno })?;
        }
        Ok(())
    }
}
