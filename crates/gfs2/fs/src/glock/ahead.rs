//! Acquires glocks in batches before an operation needs them, if no other node holds them.

use crate::error::Error;
use crate::glock::manager::GlockManager;

/// A create may wait for a whole batch, so a batch should not take much longer than a round trip.
const BATCH_INODES: usize = 32;

impl GlockManager {
    /// Acquires the glocks that new inodes in these free blocks would need.
    pub(crate) fn acquire_new_inode_glocks(&self, blocks: &[u64]) -> Result<(), Error> {
        let Some(dlm) = self.state.dlm() else { return Ok(()) };
        let failed = |errno| self.state.lock_module_failed(errno);
        for batch in blocks.chunks(BATCH_INODES).take_while(|_| dlm.is_recovered()) {
            let wanted = self.with_table(|glocks| glocks.begin_new_inodes(batch))?;
            let mut granted = dlm.try_lock_all(&wanted).map_err(failed)?;
            if !dlm.is_recovered() {
                // A failed node may have held these glocks.
                wanted.iter().try_for_each(|(name, _)| dlm.unlock(*name)).map_err(failed)?;
                granted.fill(false);
            }
            self.with_table(|glocks| {
                for ((name, mode), is_granted) in wanted.into_iter().zip(granted) {
                    glocks.finish_change(name, is_granted.then_some(mode));
                }
            })?;
            self.notify();
        }
        Ok(())
    }
}
