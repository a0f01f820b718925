//! Glocks: cluster-wide locks that this node caches until another node requests them.
//!
//! An attempt that lacks a glock is aborted, like one that lacks a block. All glocks that the operation has
//! requested are then acquired in the order of [`LockName`], which is the same on all nodes, and held until
//! the operation completes. That order prevents deadlocks.
//!
//! *Invariant:* a block is cached only while this node holds its glock, and modified only under an exclusive
//! glock. The next node to get the glock finds all changes in place on disk, and nothing in this node's
//! journal that a replay could write over them.
//!
//! *Invariant:* whatever the kernel has cached about an inode ([`ReplyGuard`]) is invalidated before another
//! node can change the inode.

mod demote;
mod freeze;
mod holder;
mod invalidate;
mod page_cache;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use gfs2_format::quota::QuotaId;
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::io_lock::IoMode;

pub(crate) use holder::GlockHolders;
pub use invalidate::{CacheInvalidator, ReplyGuard};
use page_cache::PageCacheState;

/// The type of a glock (`LM_TYPE_*`), which determines the meaning of its number.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum LockKind {
    /// A lock on the whole file system. Number 0 is the mount lock, 1 the live lock, and 2 the freeze lock.
    NonDisk = 1,
    /// Protects an inode and all its blocks. The number is the dinode's address.
    Inode = 2,
    /// Protects a resource group's header and bitmap. The number is the header's address.
    ResourceGroup = 3,
    /// Held shared by every node that may have the inode open, which prevents its deletion. The number is the
    /// dinode's address.
    Iopen = 5,
    /// Implements flock(2) on an inode. The number is the dinode's address.
    Flock = 6,
    /// Protects one user's or group's quota. The number is the record's index in the `quota` file.
    Quota = 8,
    /// Held exclusively by the node that uses or recovers a journal. The number is the journal ID.
    Journal = 9,
}

/// The cluster-wide name of a glock (`struct lm_lockname`). Its `Ord` is the order in which glocks are
/// acquired.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LockName {
    pub kind: LockKind,
    /// A block address, record index or journal ID, depending on `kind`.
    pub number: u64,
}

impl LockName {
    pub(crate) const MOUNT: Self = Self { kind: LockKind::NonDisk, number: 0 };
    /// `GFS2_LIVE_LOCK`: held shared by every `lock_dlm` mount, and exclusively by a `lock_nolock` mount.
    pub const LIVE: Self = Self { kind: LockKind::NonDisk, number: 1 };
    /// `GFS2_FREEZE_LOCK`: held shared by every node that may write, and exclusively by the node that froze
    /// the file system.
    pub(crate) const FREEZE: Self = Self { kind: LockKind::NonDisk, number: 2 };

    pub(crate) fn inode(number: u64) -> Self {
        Self { kind: LockKind::Inode, number }
    }

    pub(crate) fn rgrp(number: u64) -> Self {
        Self { kind: LockKind::ResourceGroup, number }
    }

    pub(crate) fn iopen(number: u64) -> Self {
        Self { kind: LockKind::Iopen, number }
    }

    pub(crate) fn quota(id: QuotaId) -> Self {
        Self { kind: LockKind::Quota, number: id.index() }
    }

    pub(crate) fn journal(jid: u32) -> Self {
        Self { kind: LockKind::Journal, number: jid.into() }
    }

    /// Encodes the name as the 24-character DLM resource name that the kernel uses (`gdlm_make_lkb_name`).
    pub fn to_bytes(self) -> Vec<u8> {
        format!("{:8x}{:16x}", self.kind as u8, self.number).into_bytes()
    }
}

/// The file system's interface to the cluster lock manager, like the kernel's `lm_lockops`.
pub trait LockModule: Send + Sync {
    /// The journal ID assigned to this node, which is unique among the mounted nodes.
    fn journal_id(&self) -> u32;

    /// Acquires or converts the lock `name` to `mode`, or releases it if `mode` is `None`. The previous mode
    /// is given up first only if the new one cannot be granted immediately.
    ///
    /// Returns false, with the previous mode unchanged, if a node failed in the meantime, or if `waits` is
    /// false and another node holds a conflicting mode.
    ///
    /// # Errors
    /// ESHUTDOWN if this node was evicted from the cluster, which invalidates all its locks.
    fn set_mode(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno>;

    /// Returns whether the journals of all failed nodes are recovered. Until then, only the recovery thread
    /// is granted locks.
    fn is_recovered(&self) -> bool;

    /// Blocks until `is_recovered` is true.
    fn wait_for_recovery(&self);

    /// Requests a lock that this node does not hold in exclusive mode, without waiting.
    /// [`FileSystem::lock_granted`] is called once the other nodes have released it, which may take
    /// arbitrarily long.
    ///
    /// # Errors
    /// ESHUTDOWN if this node was evicted from the cluster.
    fn lock_async(&self, name: LockName) -> Result<(), Errno>;
}

/// The mode in which a node holds a glock.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum LockMode {
    /// The DLM's protected read (PR) mode: other nodes may read too.
    Shared,
    /// The DLM's exclusive (EX) mode: no other node holds the lock.
    Exclusive,
}

impl From<IoMode> for LockMode {
    fn from(mode: IoMode) -> Self {
        match mode {
            IoMode::Shared => Self::Shared,
            IoMode::Exclusive => Self::Exclusive,
        }
    }
}

/// The glocks that this node holds or is acquiring, and other nodes' requests for them. Exists only on a
/// shared mount.
#[derive(Debug, Default)]
pub(crate) struct GlockTable {
    glocks: FxHashMap<LockName, Glock>,
    /// The strongest mode that other nodes have requested for each glock, from blocking callbacks (BASTs).
    demote_requests: FxHashMap<LockName, LockMode>,
    /// Number of threads waiting for a glock to change, excluding the demote worker, which waits on
    /// `demote_requests`.
    waiters: u32,
    /// Inodes that the kernel has forgotten, oldest first. It may have looked some of them up again since.
    idle_inodes: VecDeque<u64>,
    /// For each inode, the number of open files through which its pages may be modified by a mapping.
    mapped: FxHashMap<u64, u32>,
}

/// How long a node keeps a glock in active use despite requests from other nodes. A handover costs as much as
/// many operations.
const MIN_HOLD_TIME: Duration = Duration::from_millis(10);

/// A glock that has not been used for this long no longer counts as in active use.
const USE_INTERVAL: Duration = Duration::from_micros(100);

/// This node's state of one glock.
#[derive(Debug, Default)]
struct Glock {
    mode: Option<LockMode>,
    /// Number of references that prevent a demotion: running operations, unsent replies and, for iopen, the
    /// kernel's lookup count.
    holders: u64,
    /// A request to the lock manager for another mode is in progress.
    is_changing: bool,
    /// An asynchronous exclusive request is outstanding; no thread waits for it.
    is_async_pending: bool,
    /// Another node is waiting for the glock, so no new holders are admitted until it has been demoted.
    is_demote_pending: bool,
    /// The kernel may have cached attributes or names that are valid only under this glock.
    is_cached_by_kernel: bool,
    /// Whether the kernel has cached pages of the inode.
    page_cache: PageCacheState,
    /// The time at which the lock manager granted the current mode.
    granted_at: Option<Instant>,
    /// The time of the last check for active use. Set only while another node wants the glock.
    checked_at: Option<Instant>,
    /// An attempt has used the glock since `checked_at`.
    is_used: Cell<bool>,
}

impl Glock {
    /// Returns whether a demotion should be delayed because the glock is in active use and within its minimum
    /// hold time. Starts a new `USE_INTERVAL` if the last one is over.
    fn poll_hold_time(&mut self, now: Instant) -> bool {
        let (Some(granted_at), Some(checked_at)) = (self.granted_at, self.checked_at) else { return false };
        if now < checked_at + USE_INTERVAL {
            return now < granted_at + MIN_HOLD_TIME;
        }
        self.checked_at = Some(now);
        self.is_used.replace(false) && now < granted_at + MIN_HOLD_TIME
    }
}

/// The glocks that an operation needs, with their modes, in acquisition order.
pub(crate) type RequiredGlocks = BTreeMap<LockName, LockMode>;

impl GlockTable {
    /// Returns whether the current thread may use the glock in `mode` without waiting, and marks it as
    /// recently used.
    pub fn is_usable(&self, name: LockName, mode: LockMode) -> bool {
        self.glocks.get(&name).is_some_and(|glock| {
            glock.is_used.set(true);
            !glock.is_changing
                && glock.mode >= Some(mode)
                && (!glock.is_demote_pending || holder::is_held_by_thread(name))
        })
    }

    /// Adds an exclusive, permanently held glock for a per-node file, which no other node requests.
    pub fn insert_private(&mut self, name: LockName) {
        self.glocks.insert(name, Glock { mode: Some(LockMode::Exclusive), holders: 1, ..Glock::default() });
    }

    /// Records a glock that this node has already acquired in shared mode.
    pub fn insert_shared(&mut self, name: LockName) {
        self.glocks.insert(name, Glock { mode: Some(LockMode::Shared), ..Glock::default() });
    }

    /// Drops `holders` references to a glock. Returns whether waiting threads must be woken.
    fn release_holders(&mut self, name: LockName, holders: u64) -> bool {
        if let Some(glock) = self.glocks.get_mut(&name) {
            glock.holders = glock.holders.saturating_sub(holders);
        }
        self.has_waiters()
    }

    /// Returns whether any thread, including the demote worker, is waiting for a glock to change.
    fn has_waiters(&self) -> bool {
        self.waiters > 0 || !self.demote_requests.is_empty()
    }
}

impl FileSystem {
    /// Returns whether this is a cluster mount, which other nodes may use at the same time.
    pub fn is_shared(&self) -> bool {
        self.lock_module.is_some()
    }

    /// Publishes this node's statfs changes and reads those of other nodes (`gfs2_statfs_sync`). Call it
    /// periodically. Does nothing unless the mount is shared and writable.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn exchange_statfs(&self) -> Result<(), Error> {
        let core = self.core()?;
        let is_possible = self.is_shared() && core.is_writable();
        drop(core);
        if is_possible { self.sync_statfs() } else { Ok(()) }
    }

    /// Withdraws the file system because the lock manager failed, which invalidates all glocks.
    pub(crate) fn lock_module_failed(&self, errno: Errno) -> Error {
        self.withdraw(format!("the cluster's lock manager failed: {errno}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_glock_is_kept_only_for_the_minimum_hold_time() {
        let start = Instant::now();
        let mut glock = Glock { granted_at: Some(start), ..Glock::default() };
        assert!(!glock.poll_hold_time(start), "no other node wants the glock");
        glock.checked_at = Some(start);
        let mut now = start;
        while now < start + MIN_HOLD_TIME {
            assert!(glock.poll_hold_time(now), "{:?}", now - start);
            glock.is_used.set(true);
            now += USE_INTERVAL;
        }
        assert!(!glock.poll_hold_time(now), "the minimum hold time is over");

        glock = Glock { granted_at: Some(start), checked_at: Some(start), ..Glock::default() };
        assert!(glock.poll_hold_time(start));
        assert!(!glock.poll_hold_time(start + USE_INTERVAL), "the glock was idle for a whole interval");
    }
}
