//! Decides which changes are committed before their reply. The kernel sends no FSYNC for metadata, nor after a write
//! that bypasses its page cache.

use fuse::abi::WriteIn;
use fuse::{MountFlags, Operation, Request};
use gfs2_fs::{Attributes, Error, Flags};

use super::Handler;
use super::write::is_writeback;

impl Handler {
    /// The kernel marks a synchronous write with `O_DSYNC`, also for `O_SYNC`, `RWF_DSYNC` and `-o sync`.
    pub(super) fn sync_write(&self, inode: &Attributes, write: &WriteIn) -> Result<(), Error> {
        let is_synchronous = write.flags & libc::O_DSYNC as u32 != 0 || inode.flags.contains(Flags::SYNC);
        self.sync_if(is_synchronous && !is_writeback(write))
    }

    /// Ends a change of an inode's size, blocks, attributes or flags.
    pub(super) fn sync_change(&self, inode: &Attributes) -> Result<(), Error> {
        self.sync_if(inode.flags.contains(Flags::SYNC) || self.flags().contains(MountFlags::SYNCHRONOUS))
    }

    /// Whether a change of names or extended attributes is synchronous. Call it without a reply guard, whose glocks it
    /// would replace.
    pub(super) fn is_synchronous(&self, request: &Request<'_>) -> bool {
        let has_flag = || {
            let inode = self.fs.attributes_for_change(self.ino(request.node));
            inode.is_ok_and(|inode| inode.flags.contains(Flags::SYNC))
        };
        self.flags().intersects(MountFlags::SYNCHRONOUS | MountFlags::DIRSYNC)
            || matches!(request.operation, Operation::Setxattr { .. } | Operation::Removexattr(_))
                && has_flag()
    }

    /// A checkpoint can keep the next commit waiting for many seconds. Where syncfs(2) relies on frequent commits, a
    /// change must therefore not be acknowledged during one.
    pub(super) fn sync_if(&self, is_synchronous: bool) -> Result<(), Error> {
        if is_synchronous || self.lacks_syncfs && self.fs.is_checkpointing() {
            self.fs.sync()
        } else {
            Ok(())
        }
    }
}
