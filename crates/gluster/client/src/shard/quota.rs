//! Keeps a sharded file's block count current while the volume has quota. Bricks charge the file by that count, so a
//! writer could exceed a limit by all that it allocates while the update is delayed.

use super::ShardedFile;
use super::file::SizeLock;
use crate::Result;

/// How many 512-byte blocks a file may gain before its count is stored at once.
const DELAYED_BLOCKS_MAX: i64 = 256;

/// Whether the bricks count usage, and the second in which they have said so. A client's volfile does not tell.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuotaState {
    is_enabled: bool,
    asked_s: u64,
}

impl ShardedFile<'_> {
    pub(super) async fn has_quota(&self) -> bool {
        let known = *self.sharding.quota.lock();
        let now_s = self.volume.transport().now().0;
        if let Some(known) = known.filter(|known| known.asked_s == now_s) {
            return known.is_enabled;
        }
        let is_enabled = Box::pin(self.volume.is_counted_on(self.inode.subvolume())).await;
        *self.sharding.quota.lock() = Some(QuotaState { is_enabled, asked_s: now_s });
        is_enabled
    }

    pub(super) async fn is_block_count_due(&self) -> bool {
        self.state.delayed().blocks > DELAYED_BLOCKS_MAX && self.has_quota().await
    }

    pub(super) async fn store_due_block_count(&self, locked: &mut SizeLock<'_>) -> Result<()> {
        if self.is_block_count_due().await {
            Box::pin(self.store_size(&mut locked.base, |size| size)).await?;
        }
        Ok(())
    }
}
