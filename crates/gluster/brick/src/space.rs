//! Free space and `storage.reserve`. A brick rejects new data before its disk is full, which leaves space for
//! deletion, self-heal and rebalance.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gluster_format::fop::StatFs;
use gluster_format::write_delegation::{AMPLE_BYTES, AMPLE_INODES};
use rustix::fs::StatVfs;
use rustix::io::Errno;

use crate::policy::{CurrentPolicy, Reserve};
use crate::store::Store;

impl Reserve {
    /// The bytes that clients may still use.
    fn leaves(self, disk: &StatVfs) -> u64 {
        disk.f_bfree.saturating_sub(self.blocks(disk)).min(disk.f_bavail).saturating_mul(disk.f_frsize)
    }

    fn blocks(self, disk: &StatVfs) -> u64 {
        match self {
            Self::Percent(share) => (disk.f_blocks as f64 * share / 100.0 + 0.5) as u64,
            Self::Bytes(bytes) => bytes.div_ceil(disk.f_bsize.max(1)),
        }
    }
}

#[derive(Debug)]
pub struct Space {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    /// Caches whether free space has fallen to the reserve, so that a write needs no statvfs. The flag may lag
    /// behind the disk, so a request is rejected only after a fresh check.
    is_reserve_reached: AtomicBool,
}

impl Space {
    pub fn new(store: &Arc<Store>, policy: &Arc<CurrentPolicy>) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            is_reserve_reached: AtomicBool::default(),
        }
    }

    /// Rereads the free space and records whether it has fallen to the reserve.
    pub fn check_reserve(&self) {
        let reserve = self.policy.get().reserve;
        if let Ok(disk) = self.store.tree().root.fd.statvfs() {
            let reserved = reserve.blocks(&disk);
            self.is_reserve_reached.store(reserved > 0 && disk.f_bfree <= reserved, Ordering::Relaxed);
        }
    }

    /// The result of the last [`Self::check_reserve`].
    pub fn is_reserve_reached(&self) -> bool {
        self.is_reserve_reached.load(Ordering::Relaxed)
    }

    /// Rechecks the reserve after a failure for lack of space, so that the brick stops creating files at once.
    pub fn notice_full_disk(&self, errno: Errno) {
        if errno == Errno::NOSPC {
            self.check_reserve();
        }
    }

    /// Returns the bytes available to clients and the file system's size, or `None` if statvfs fails.
    pub fn space_bytes(&self) -> Option<(u64, u64)> {
        let disk = self.store.tree().root.fd.statvfs().ok()?;
        Some((self.policy.get().reserve.leaves(&disk), disk.f_blocks.saturating_mul(disk.f_frsize)))
    }

    /// Whether the disk would still have room for what mounts may acknowledge from memory if `bytes` were added.
    pub fn has_ample_space(&self, bytes: u64) -> bool {
        self.store.tree().root.fd.statvfs().is_ok_and(|disk| {
            // btrfs has no fixed number of inodes.
            let has_inodes = disk.f_files == 0 || disk.f_ffree > AMPLE_INODES;
            has_inodes && self.policy.get().reserve.leaves(&disk).saturating_sub(bytes) > AMPLE_BYTES
        })
    }

    /// Handles STATFS. Subtracts the reserve, and divides the totals among the bricks that share the file
    /// system.
    pub fn statfs(&self) -> rustix::io::Result<StatFs> {
        let disk = self.store.tree().root.fd.statvfs()?;
        let policy = self.policy.get();
        let shared = policy.shared_brick_count.max(1);
        let bfree = disk.f_bfree.saturating_sub(policy.reserve.blocks(&disk));
        Ok(StatFs {
            bsize: disk.f_bsize,
            frsize: disk.f_frsize,
            blocks: disk.f_blocks / shared,
            bfree: bfree / shared,
            bavail: disk.f_bavail.min(bfree) / shared,
            files: disk.f_files / shared,
            ffree: disk.f_ffree / shared,
            favail: disk.f_favail / shared,
            fsid: disk.f_fsid,
            flag: disk.f_flag.bits(),
            namemax: disk.f_namemax,
        })
    }
}
