//! Records on the disk which mounts have write delegations, so that they can reclaim them from a restarted brick.
//!
//! The record is not flushed. A power cut may lose it, like the changes that the mounts have not synced.

use std::collections::BTreeSet;

use gluster_format::brick::INTERNAL_DIR;
use gluster_format::write_delegation::WRITING_MOUNTS;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::XattrFlags;

use crate::Brick;
use crate::object::Object;

/// The mount IDs that were last written.
#[derive(Debug, Default)]
pub(super) struct WritingMounts(Mutex<BTreeSet<u64>>);

impl Brick {
    fn recorded_mounts(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.leases.writing_mounts.0.lock()
    }

    fn internal_directory(&self) -> Object {
        Object::within(&self.tree.root.fd, INTERNAL_DIR.as_bytes())
    }

    /// Suspends all requests until the mounts that the previous process has recorded are connected again.
    pub(crate) fn await_writing_mounts(&self) {
        let stored = self.internal_directory().xattr(WRITING_MOUNTS).ok().flatten().unwrap_or_default();
        let mounts: BTreeSet<u64> = stored.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
        self.recorded_mounts().clone_from(&mounts);
        self.leases.table().await_mounts(mounts);
    }

    pub(super) fn record_writing_mount(&self, mount: u64) {
        if !self.recorded_mounts().contains(&mount) {
            self.record_writing_mounts();
        }
    }

    pub(super) fn record_writing_mounts(&self) {
        let recorded: &mut BTreeSet<u64> = &mut self.recorded_mounts();
        let current: BTreeSet<u64> = self.leases.table().writing_mounts();
        if current == *recorded {
            return;
        }
        let (directory, value): (Object, Vec<u8>) =
            (self.internal_directory(), current.iter().flat_map(|mount| mount.to_be_bytes()).collect());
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
