//! Records on the disk which mounts have write delegations, so that they can reclaim them from a restarted brick.
//!
//! The record is not flushed. A power cut may lose it, like the changes that the mounts have not synced.

use std::collections::BTreeSet;

use gluster_format::brick::INTERNAL_DIR;
use gluster_format::write_delegation::WRITING_MOUNTS;
use rustix::fs::XattrFlags;

use super::Leases;
use crate::object::Object;

impl Leases {
    fn internal_directory(&self) -> Object {
        Object::within(&self.store.tree().root.fd, INTERNAL_DIR.as_bytes())
    }

    /// Suspends all requests until the mounts that the previous process has recorded are connected again.
    pub fn await_writing_mounts(&self) {
        let stored = self.internal_directory().xattr(WRITING_MOUNTS).ok().flatten().unwrap_or_default();
        let mounts: BTreeSet<u64> = stored.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
        self.recorded_mounts.lock().clone_from(&mounts);
        self.table().await_mounts(mounts);
    }

    pub(super) fn record_writing_mount(&self, mount: u64) {
        if !self.recorded_mounts.lock().contains(&mount) {
            self.record_writing_mounts();
        }
    }

    pub(super) fn record_writing_mounts(&self) {
        let recorded: &mut BTreeSet<u64> = &mut self.recorded_mounts.lock();
        let current: BTreeSet<u64> = self.table().writing_mounts();
        if current == *recorded {
            return;
        }
        let directory: Object = self.internal_directory();
        let value: Vec<u8> = current.iter().flat_map(|mount| mount.to_be_bytes()).collect();
        let stored = if value.is_empty() {
            Ok(())
        } else {
            directory.set_xattr(WRITING_MOUNTS, &value, XattrFlags::empty())
        };
        if value.is_empty() || stored.is_err() {
            // No record is safer than an outdated one: it only makes reclaims fail.
            let _ = directory.remove_xattr(WRITING_MOUNTS);
        }
        *recorded = current;
    }
}
