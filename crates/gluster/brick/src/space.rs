//! Free space and `storage.reserve`. A brick rejects new data before its disk is full, which leaves space for
//! deletion, self-heal and rebalance.

use std::sync::atomic::{AtomicBool, Ordering};

use gluster_format::fop::{StatFs, StatFsOf};
use gluster_format::write_delegation::{AMPLE_BYTES, AMPLE_INODES};
use rustix::fs::StatVfs;
use rustix::io::Errno;

use crate::Brick;
use crate::outcome::Outcome;

/// The amount of disk space that clients may not use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reserve {
    /// `storage.reserve` given as a percentage of the size of the brick's file system.
    Percent(f64),
    Bytes(u64),
}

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

/// Caches whether free space has fallen to the reserve, so that a write needs no statvfs. The flag may lag
/// behind the disk, so a request is rejected only after a fresh check.
#[derive(Debug, Default)]
pub struct ReserveState {
    is_reached: AtomicBool,
}

impl ReserveState {
    fn update(&self, reserve: Reserve, disk: &StatVfs) {
        let reserved = reserve.blocks(disk);
        self.is_reached.store(reserved > 0 && disk.f_bfree <= reserved, Ordering::Relaxed);
    }

    /// Whether the brick's free space had fallen to `storage.reserve` at the last [`Brick::check_reserve`].
    pub fn is_reached(&self) -> bool {
        self.is_reached.load(Ordering::Relaxed)
    }
}

impl Brick {
    /// Rereads the free space and records whether it has fallen to the reserve.
    pub fn check_reserve(&self) {
        let reserve = self.policy().reserve;
        if let Ok(disk) = self.tree.root.fd.statvfs() {
            self.reserve.update(reserve, &disk);
        }
    }

    /// Rechecks the reserve after a failure for lack of space, so that the brick stops creating files at once.
    pub(crate) fn notice_full_disk(&self, errno: Errno) {
        if errno == Errno::NOSPC {
            self.check_reserve();
        }
    }

    /// Returns the bytes available to clients and the file system's size, or `None` if statvfs fails.
    pub fn space_bytes(&self) -> Option<(u64, u64)> {
        let disk = self.tree.root.fd.statvfs().ok()?;
        Some((self.policy().reserve.leaves(&disk), disk.f_blocks.saturating_mul(disk.f_frsize)))
    }

    /// Whether the disk would still have room for what mounts may acknowledge from memory if `bytes` were added.
    pub(crate) fn has_ample_space(&self, bytes: u64) -> bool {
        self.tree.root.fd.statvfs().is_ok_and(|disk| {
            // btrfs has no fixed number of inodes.
            let has_inodes = disk.f_files == 0 || disk.f_ffree > AMPLE_INODES;
            has_inodes && self.policy().reserve.leaves(&disk).saturating_sub(bytes) > AMPLE_BYTES
        })
    }

    /// Handles STATFS. Subtracts the reserve, and divides the totals among the bricks that share the file
    /// system.
    pub(crate) fn statfs(&self, request: &StatFsOf<'_>) -> Outcome<StatFs> {
        let disk = self.tree.root.fd.statvfs()?;
        let policy = self.policy();
        let shared = policy.shared_brick_count.max(1);
        let bfree = disk.f_bfree.saturating_sub(policy.reserve.blocks(&disk));
        let figures = StatFs {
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
        };
        Ok(self.deem_statfs(request, figures))
    }
}
