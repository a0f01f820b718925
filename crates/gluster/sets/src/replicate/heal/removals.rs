//! Waits for a removal that has reached only some of the connected bricks.
//!
//! While a brick is down, an inode on fewer than a quorum of the others may be one that they have missed, so its lookup
//! fails with ENOTCONN. The same is seen for a moment whenever another client removes or replaces a file.

use std::time::Duration;

use gluster_format::Gfid;

use crate::Errno;
use crate::brick_set::BrickSet;
use crate::lock::Lock;
use crate::operation::Loc;
use crate::replicate::Replicate;

const FIRST_PAUSE: Duration = Duration::from_millis(2);

/// Each pause is twice as long as the one before, which makes 4 s in all.
const PAUSES_MAX: u32 = 11;

impl Replicate {
    /// Returns once no brick has a name for the inode, or no client is changing that name. It polls, because the caller
    /// may be the one that holds the name's lock.
    pub async fn await_removal(&self, gfid: Gfid) {
        for pause in (0..PAUSES_MAX).map(|doublings| FIRST_PAUSE * (1 << doublings)) {
            let copies = self.lookup_copies(Loc::Inode(gfid)).await;
            let is_named = |brick: &usize| copies[*brick].as_ref().is_ok_and(|it| it.attributes.nlink > 0);
            let Some(holder) = self.all().iter().find(is_named) else { return };
            let Some((directory, name)) = self.locate(holder, gfid).await else { return };
            let lock = Lock::Entry { domain: &self.name, directory, name: &name };
            match self.try_lock(BrickSet::one(holder), lock).await {
                Ok(held) => return self.unlock(held),
                Err(Errno::AGAIN) if self.transport.sleep(pause).await.is_ok() => {}
                Err(_) => return,
            }
        }
    }
}
