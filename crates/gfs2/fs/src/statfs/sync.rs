//! Reports the statfs counters, and exchanges them with other nodes through the `statfs` file.

use gfs2_format::quota::StatfsChange;
use zerocopy::IntoBytes;

use super::counters::Statistics;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::name::{LockMode, LockName};

impl FileSystem {
    /// Returns the usage counters, including this node's changes. Other nodes' changes appear only after a
    /// statfs sync.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn statfs(&self) -> Result<Statistics, Error> {
        let statfs = self.core()?.statfs;
        Ok(statfs.statistics(self.geometry.block))
    }

    /// Publishes this node's statfs changes and reads those of other nodes (`gfs2_statfs_sync`). Call it
    /// periodically. Does nothing unless the mount is shared and writable.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn exchange_statfs(&self) -> Result<(), Error> {
        if self.is_shared() { self.sync_statfs() } else { Ok(()) }
    }

    /// Adds this node's statfs changes, and any new resource groups, to the shared `statfs` file
    /// (`gfs2_statfs_sync`). Does nothing while read-only or frozen.
    pub(crate) fn sync_statfs(&self) -> Result<(), Error> {
        self.run(|tx| {
            if !tx.core.is_writable() {
                return Ok(());
            }
            let master = tx.core.system_inodes.statfs;
            // Reread the file, because another node may have changed it.
            let before = tx.read_stuffed::<StatfsChange>(master)?;
            let total = tx.core.statfs.merge(&before, tx.core.rgrps.blocks());
            if total != before {
                let (_, content) = tx.modify_dinode(master)?;
                content[..size_of::<StatfsChange>()].copy_from_slice(total.as_bytes());
            }
            Ok(())
        })?;
        self.release_statfs_glock();
        Ok(())
    }

    /// A kernel node changes the `statfs` file without its glock when it recovers a journal, so beside kernel
    /// nodes the file is not kept cached (`GL_NOCACHE`).
    pub(crate) fn release_statfs_glock(&self) {
        if self.cluster.has_kernel_peers() {
            let statfs = self.core_unchecked().system_inodes.statfs;
            self.request_demote(LockName::inode(statfs), LockMode::Exclusive);
        }
    }
}
