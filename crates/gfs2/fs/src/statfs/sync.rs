//! Exchanges the statfs counters with other nodes through the `statfs` file.

use gfs2_format::quota::StatfsChange;
use zerocopy::IntoBytes;

use crate::error::Error;
use crate::glock::manager::GlockManager;
use crate::transaction::run::Runner;

/// Adds this node's statfs changes, and any new resource groups, to the shared `statfs` file
/// (`gfs2_statfs_sync`). Does nothing while read-only or frozen.
pub(crate) fn sync_statfs(runner: &Runner<'_>, glocks: &GlockManager) -> Result<(), Error> {
    runner.run(|tx| {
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
    glocks.release_statfs_glock();
    Ok(())
}
