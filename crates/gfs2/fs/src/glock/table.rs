//! The state of this node's glocks, as a state machine without I/O.
//!
//! Each transition runs under the mutex of the in-core state. If it needs the lock manager, it marks the glock
//! as changing and tells the caller what to request. The caller does that outside the mutex, and then reports
//! the result. The time is an argument.

pub(super) mod acquire;
pub(super) mod demote;
mod invariants;
mod kernel;
mod resume;
mod tenure;

use std::collections::VecDeque;

use rustc_hash::FxHashMap;
use threads::Instant;

use self::tenure::Tenure;
use super::held::HeldGlocks;
use super::name::{LockMode, LockName};

/// Maximum number of inodes whose glocks stay cached after the kernel has forgotten them.
const IDLE_INODES_MAX: usize = 10_000;

/// The most idle inodes that one round of the demote worker releases. Other nodes' requests wait for that round.
const EXPIRY_BATCH: usize = 256;

/// With more idle inodes than this, operations on further inodes wait for the demote worker.
const IDLE_INODES_BACKLOG: usize = IDLE_INODES_MAX + 16 * EXPIRY_BATCH;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum PageCacheState {
    /// The kernel has no pages of the inode.
    #[default]
    Empty,
    /// The kernel's page cache may hold pages of the glock's inode.
    Cached,
    /// The kernel is being made to drop its cached pages of the glock's inode.
    Invalidating {
        /// The kernel read pages of the inode after their invalidation began, so the invalidation must be
        /// repeated.
        has_new_pages: bool,
        /// The invalidation of the inode's cached pages has been repeated at least once.
        is_retry: bool,
    },
}

#[derive(Debug, Default)]
struct Glock {
    mode: Option<LockMode>,
    /// Number of running operations and unsent replies that prevent a demotion.
    holders: u64,
    /// For an iopen glock, the kernel's lookup count of the inode, which also prevents a demotion.
    lookups: u64,
    /// The glock covers one of this node's own system files, and is kept until unmount.
    is_pinned: bool,
    /// The kernel may have lookups beyond `lookups`, which a previous daemon answered.
    has_unknown_lookups: bool,
    /// `page_cache` is an assumption about what a previous daemon let the kernel cache.
    has_unknown_pages: bool,
    /// A previous daemon may have been changing the inode, so the glock is kept until the kernel has resent that
    /// daemon's requests.
    awaits_resends: bool,
    /// Another node has tried to take this iopen glock exclusively, and leaves the deletion to this one.
    is_delete_requested: bool,
    /// A request to the lock manager for another mode is in progress.
    is_changing: bool,
    /// Another node is waiting for the glock, so no new holders are admitted until it has been demoted.
    is_demote_pending: bool,
    /// The kernel may have cached attributes or names that are valid only under this glock.
    is_cached_by_kernel: bool,
    page_cache: PageCacheState,
    tenure: Tenure,
    /// The number of the latest transaction that has changed a block under this exclusive glock.
    changed_in: Option<u64>,
}

impl Glock {
    fn is_in_use(&self) -> bool {
        self.holders > 0 || self.lookups > 0 || self.has_unknown_lookups
    }

    /// Returns whether cached pages must be invalidated before the glock is demoted to `target`.
    fn must_invalidate_pages(&self, target: Option<LockMode>, is_mapped: bool) -> bool {
        self.page_cache != PageCacheState::Empty && (target.is_none() || is_mapped)
    }
}

/// The glocks that this node holds or is acquiring, and other nodes' requests for them. Exists only on a
/// shared mount.
///
/// Invariants: a glock with holders is not demoted. While a glock is changing, it admits no holders, and only
/// the thread that marked it talks to the lock manager about it.
#[derive(Debug, Default)]
pub(crate) struct GlockTable {
    glocks: FxHashMap<LockName, Glock>,
    /// The strongest mode that other nodes have requested for each glock, from blocking callbacks (BASTs).
    demote_requests: FxHashMap<LockName, LockMode>,
    /// Number of threads waiting for a glock to change, excluding the demote worker, which waits on
    /// `demote_requests`.
    waiters: u32,
    /// Inodes that the kernel has forgotten or may never learn of, oldest first. It may have looked some of them up since.
    idle_inodes: VecDeque<u64>,
    /// The number of entries that have left `idle_inodes`.
    expired: u64,
    /// For each inode, the number of open files through which its pages may be modified by a mapping.
    mapped: FxHashMap<u64, u32>,
    /// Until this time, mapped files without cached pages get none.
    mappings_paused_until: Option<Instant>,
    /// The glocks that the latest attempt at a file system operation has used, possibly with duplicates.
    used: Vec<LockName>,
}

impl GlockTable {
    /// Starts a new attempt at a file system operation, by clearing the list of glocks that the previous
    /// attempt used.
    pub fn begin_attempt(&mut self) {
        self.used.clear();
    }

    /// Returns whether a request that has `held` may use the glock in `mode` without waiting, and marks it as
    /// recently used.
    pub fn is_usable(&self, name: LockName, mode: LockMode, held: &HeldGlocks) -> bool {
        self.glocks.get(&name).is_some_and(|glock| {
            glock.tenure.mark_used();
            !glock.is_changing
                && glock.mode >= Some(mode)
                && (!glock.is_demote_pending || held.contains(name))
        })
    }

    /// Records that the running file system operation uses these glocks in these modes. If any cannot be used
    /// without waiting, records nothing and returns those.
    pub fn require(
        &mut self,
        needs: &[(LockName, LockMode)],
        held: &HeldGlocks,
    ) -> Result<(), Vec<(LockName, LockMode)>> {
        let missing: Vec<(LockName, LockMode)> =
            needs.iter().filter(|(name, mode)| !self.is_usable(*name, *mode, held)).copied().collect();
        if !missing.is_empty() {
            return Err(missing);
        }
        for (name, _) in needs {
            if self.used.last() != Some(name) {
                self.used.push(*name);
            }
        }
        Ok(())
    }

    /// The mode that the lock manager has granted last.
    pub fn mode(&self, name: LockName) -> Option<LockMode> {
        self.glocks.get(&name)?.mode
    }

    /// Records that transaction number `generation` changes a block under the glock.
    pub fn note_change(&mut self, name: LockName, generation: u64) {
        if let Some(glock) = self.glocks.get_mut(&name) {
            glock.changed_in = Some(generation);
        }
        self.check_invariants(name);
    }

    /// Drops `holders` references to a glock. Returns whether waiting threads must be woken.
    pub(super) fn release_holders(&mut self, name: LockName, holders: u64) -> bool {
        if let Some(glock) = self.glocks.get_mut(&name) {
            glock.holders = glock.holders.saturating_sub(holders);
        }
        self.has_waiters()
    }

    /// Returns whether any thread, including the demote worker, is waiting for a glock to change.
    pub(super) fn has_waiters(&self) -> bool {
        self.waiters > 0 || !self.demote_requests.is_empty()
    }

    /// Counts a thread that is about to wait for a glock to change.
    pub(super) fn add_waiter(&mut self) {
        self.waiters = self.waiters.saturating_add(1);
    }

    /// Records that a thread has stopped waiting for a glock to change.
    pub(super) fn remove_waiter(&mut self) {
        self.waiters = self.waiters.saturating_sub(1);
    }

    /// Records that the lock manager has changed a glock to `mode`, or released it if that is `None`.
    pub(super) fn finish_change(&mut self, name: LockName, mode: Option<LockMode>) {
        self.check_demotion(name, mode);
        if mode.is_none() {
            self.glocks.remove(&name);
        } else {
            let glock = self.changing(name);
            glock.mode = mode;
            glock.is_changing = false;
        }
        self.check_invariants(name);
    }

    /// Returns a glock whose mode the current thread is changing.
    fn changing(&mut self, name: LockName) -> &mut Glock {
        self.glocks.get_mut(&name).expect("only this thread changes the glock")
    }
}
