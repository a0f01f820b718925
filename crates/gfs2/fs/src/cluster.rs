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

mod freezing;
mod giving;
mod pages;
mod pins;
mod told;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use gfs2_format::quota::QuotaId;
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use crate::file_system::FileSystem;
use crate::glock::Mode;
use crate::stop::Error;

use pages::Kept;
pub(crate) use pins::Pins;
pub use told::{Listener, Told};

/// The type of a glock (`LM_TYPE_*`), which determines the meaning of its number.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum LockKind {
    /// A lock on the whole file system. Number 0 is the mount lock, 1 the live lock, and 2 the freeze lock.
    NonDisk = 1,
    /// Protects an inode and all its blocks. The number is the dinode's address.
    Inode = 2,
    /// Protects a resource group's header and bitmap. The number is the header's address.
    Group = 3,
    /// Held shared by every node that may have the inode open, which prevents its deletion. The number is the
    /// dinode's address.
    Open = 5,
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

    pub(crate) fn group(number: u64) -> Self {
        Self { kind: LockKind::Group, number }
    }

    pub(crate) fn open(number: u64) -> Self {
        Self { kind: LockKind::Open, number }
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
pub trait Locks: Send + Sync {
    /// The journal ID assigned to this node, which is unique among the mounted nodes.
    fn journal(&self) -> u32;

    /// Acquires or converts the lock `name` to `mode`, or releases it if `mode` is `None`. The previous mode
    /// is given up first only if the new one cannot be granted immediately.
    ///
    /// Returns false, with the previous mode unchanged, if a node failed in the meantime, or if `waits` is
    /// false and another node holds a conflicting mode.
    ///
    /// # Errors
    /// ESHUTDOWN if this node was evicted from the cluster, which invalidates all its locks.
    fn set(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno>;

    /// Returns whether the journals of all failed nodes are recovered. Until then, only the recovery thread
    /// is granted locks.
    fn is_in_order(&self) -> bool;

    /// Blocks until `is_recovered` is true.
    fn await_order(&self);

    /// Requests a lock that this node does not hold in exclusive mode, without waiting.
    /// [`FileSystem::lock_granted`] is called once the other nodes have released it, which may take
    /// arbitrarily long.
    ///
    /// # Errors
    /// ESHUTDOWN if this node was evicted from the cluster.
    fn order(&self, name: LockName) -> Result<(), Errno>;
}

/// The mode in which a node holds a glock.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum LockMode {
    /// The DLM's protected read (PR) mode: other nodes may read too.
    Shared,
    /// The DLM's exclusive (EX) mode: no other node holds the lock.
    Exclusive,
}

impl From<Mode> for LockMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Shared => Self::Shared,
            Mode::Exclusive => Self::Exclusive,
        }
    }
}

/// The glocks that this node holds or is acquiring, and other nodes' requests for them. Exists only on a
/// shared mount.
#[derive(Debug, Default)]
pub(crate) struct Held {
    all: FxHashMap<LockName, Holding>,
    /// The strongest mode that other nodes have requested for each glock, from blocking callbacks (BASTs).
    wanted: FxHashMap<LockName, LockMode>,
    /// Number of threads waiting for a glock to change, excluding the demote worker, which waits on
    /// `demote_requests`.
    waiting: u32,
    /// Inodes that the kernel has forgotten, oldest first. It may have looked some of them up again since.
    idle: VecDeque<u64>,
    /// For each inode, the number of open files through which its pages may be modified by a mapping.
    mapped: FxHashMap<u64, u32>,
}

/// How long a node keeps a glock in active use despite requests from other nodes. A handover costs as much as
/// many operations.
const KEEP_MAX: Duration = Duration::from_millis(10);

/// A glock that has not been used for this long no longer counts as in active use.
const USE_INTERVAL: Duration = Duration::from_micros(100);

/// This node's state of one glock.
#[derive(Debug, Default)]
struct Holding {
    mode: Option<LockMode>,
    /// Number of references that prevent a demotion: running operations, unsent replies and, for iopen, the
    /// kernel's lookup count.
    pins: u64,
    /// A request to the lock manager for another mode is in progress.
    is_changing: bool,
    /// An asynchronous exclusive request is outstanding; no thread waits for it.
    is_ordered: bool,
    /// Another node is waiting for the glock, so no new holders are admitted until it has been demoted.
    is_wanted: bool,
    /// The kernel may have cached attributes or names that are valid only under this glock.
    is_told: bool,
    /// Whether the kernel has cached pages of the inode.
    kept: Kept,
    /// The time at which the lock manager granted the current mode.
    since: Option<Instant>,
    /// The time of the last check for active use. Set only while another node wants the glock.
    looked: Option<Instant>,
    /// An attempt has used the glock since `checked_at`.
    is_used: Cell<bool>,
}

impl Holding {
    /// Returns whether a demotion should be delayed because the glock is in active use and within its minimum
    /// hold time. Starts a new `USE_INTERVAL` if the last one is over.
    fn is_in_use(&mut self, now: Instant) -> bool {
        let (Some(since), Some(looked)) = (self.since, self.looked) else { return false };
        if now < looked + USE_INTERVAL {
            return now < since + KEEP_MAX;
        }
        self.looked = Some(now);
        self.is_used.replace(false) && now < since + KEEP_MAX
    }
}

/// The glocks that an operation needs, with their modes, in acquisition order.
pub(crate) type Needs = BTreeMap<LockName, LockMode>;

impl Held {
    /// Returns whether the current thread may use the glock in `mode` without waiting, and marks it as
    /// recently used.
    pub fn has(&self, name: LockName, mode: LockMode) -> bool {
        self.all.get(&name).is_some_and(|holding| {
            holding.is_used.set(true);
            !holding.is_changing && holding.mode >= Some(mode) && (!holding.is_wanted || pins::is_mine(name))
        })
    }

    /// Adds an exclusive, permanently held glock for a per-node file, which no other node requests.
    pub fn own(&mut self, name: LockName) {
        self.all.insert(name, Holding { mode: Some(LockMode::Exclusive), pins: 1, ..Holding::default() });
    }

    /// Records a glock that this node has already acquired in shared mode.
    pub fn share(&mut self, name: LockName) {
        self.all.insert(name, Holding { mode: Some(LockMode::Shared), ..Holding::default() });
    }

    /// Drops `holders` references to a glock. Returns whether waiting threads must be woken.
    fn unpin(&mut self, name: LockName, pins: u64) -> bool {
        if let Some(holding) = self.all.get_mut(&name) {
            holding.pins = holding.pins.saturating_sub(pins);
        }
        self.is_awaited()
    }

    /// Returns whether any thread, including the demote worker, is waiting for a glock to change.
    fn is_awaited(&self) -> bool {
        self.waiting > 0 || !self.wanted.is_empty()
    }
}

impl FileSystem {
    /// Returns whether this is a cluster mount, which other nodes may use at the same time.
    pub fn is_shared(&self) -> bool {
        self.locks.is_some()
    }

    /// Publishes this node's statfs changes and reads those of other nodes (`gfs2_statfs_sync`). Call it
    /// periodically. Does nothing unless the mount is shared and writable.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn exchange_totals(&self) -> Result<(), Error> {
        let core = self.core()?;
        let is_possible = self.is_shared() && core.is_writable();
        drop(core);
        if is_possible { self.sync_statfs() } else { Ok(()) }
    }

    /// Withdraws the file system because the lock manager failed, which invalidates all glocks.
    pub(crate) fn without_locks(&self, errno: Errno) -> Error {
        self.withdraw(format!("the cluster's lock manager failed: {errno}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_in_use_is_kept_for_a_moment_and_no_longer() {
        let start = Instant::now();
        let mut holding = Holding { since: Some(start), ..Holding::default() };
        assert!(!holding.is_in_use(start), "no other node wants the glock");
        holding.looked = Some(start);
        let mut now = start;
        while now < start + KEEP_MAX {
            assert!(holding.is_in_use(now), "{:?}", now - start);
            holding.is_used.set(true);
            now += USE_INTERVAL;
        }
        assert!(!holding.is_in_use(now), "the minimum hold time is over");

        holding = Holding { since: Some(start), looked: Some(start), ..Holding::default() };
        assert!(holding.is_in_use(start));
        assert!(!holding.is_in_use(start + USE_INTERVAL), "the glock was idle for a whole interval");
    }
}
