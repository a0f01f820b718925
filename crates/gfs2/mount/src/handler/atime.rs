//! Access times. The kernel leaves them to the daemon, and does not report the reads that its cache serves.

use fuse::MountFlags;
use gfs2_fs::{Attributes, FileRequest, FileType};

use super::{Handler, now};

/// Dropping the cache of a larger file or directory, only to see its next read, would cost too much.
const REREAD_BYTES_MAX: u64 = 1 << 20;

impl Handler {
    /// Prepares the update of the access time for an open with the `flags` of open(2). Returns whether the kernel must
    /// drop its cache of the inode, so that the first read arrives here. Otherwise the open counts as that read.
    pub(super) fn expect_read(&self, files: &FileRequest<'_>, inode: &Attributes, flags: u32) -> bool {
        let is_directory = inode.file_type() == Some(FileType::Directory);
        let is_strict = self.flags().contains(MountFlags::STRICTATIME);
        if !self.keeps_atime(is_directory, flags)
            || !inode.is_atime_due(now(), is_strict)
            || self.fs.is_frozen()
        {
            return false;
        }
        // On a shared mount, a read for the page cache cannot convert its glock: that would wait for its own page.
        let sees_reads = inode.size <= REREAD_BYTES_MAX && !self.is_shared;
        if !sees_reads && self.update_atime(files, inode.ino, is_directory, flags) {
            self.invalidate_attributes(inode.ino);
        }
        sees_reads
    }

    /// Updates the access time for a read through an open file with these `flags`. Returns whether it has changed. The
    /// kernel asks for it again after each READ, READDIR and READLINK.
    pub(super) fn update_atime(
        &self,
        files: &FileRequest<'_>,
        ino: u64,
        is_directory: bool,
        flags: u32,
    ) -> bool {
        let is_strict = self.flags().contains(MountFlags::STRICTATIME);
        // A failed atime update must not fail the read.
        self.keeps_atime(is_directory, flags) && files.update_atime(ino, is_strict).unwrap_or(false)
    }

    /// Whether the mount's options and the `flags` of an open file let reads change access times.
    pub(super) fn keeps_atime(&self, is_directory: bool, flags: u32) -> bool {
        let mount = self.flags();
        flags & libc::O_NOATIME as u32 == 0
            && !mount.intersects(MountFlags::NOATIME | MountFlags::RDONLY)
            && !(is_directory && mount.contains(MountFlags::NODIRATIME))
    }
}
