//! System calls on a name. Like the kernel, the simulation repeats one whose inode is gone, but only once.

use std::sync::Arc;

use gluster_client::{Errno, HOLD_PERIOD, Handle};
use gluster_format::open_flags::OpenFlags;

use super::MS;
use super::mount::{Found, Mount};
use super::workload::Entry;

impl Mount {
    /// Opens the file that `entry` has led to, or else the one that has its name by now. Fails with ENOENT if the name
    /// is gone. Without a fault, the second attempt must not fail otherwise.
    pub async fn open_name(
        &self,
        entry: &Entry,
        found: &Found,
        flags: OpenFlags,
    ) -> Result<(Found, Arc<Handle>), Errno> {
        match self.open_inode(found, flags).await {
            Err(Errno::NOENT | Errno::STALE) => {}
            opened => return Ok((found.clone(), opened?)),
        }
        let begun = self.now();
        let held = self.lookup_and_hold(&entry.parent, entry.name[0].into()).await?.ok_or(Errno::NOENT)?;
        // A graph switch would end the hold.
        if self.world().shape.change.is_none() {
            self.pause(20 * MS).await;
        }
        let open = async {
            // The kernel checks the permissions first.
            self.volume().attributes(&self.caller, &held.inode).await?;
            self.open_inode(&held, flags).await
        };
        let opened = open.await;
        if let Err(errno) = opened
            && self.now() - begun < HOLD_PERIOD.as_nanos() as u64
        {
            self.check_file_error_has_cause(held.id(), errno);
        }
        Ok((held, opened?))
    }

    pub async fn open_inode(&self, found: &Found, flags: OpenFlags) -> Result<Arc<Handle>, Errno> {
        self.volume().open(&self.caller, Arc::clone(&found.inode), flags).await
    }
}
