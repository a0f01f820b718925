//! Deferred deletion of unlinked inodes. An inode may still be open, so it is freed only after the kernel has
//! sent its last FORGET, and by the last node that references it.

mod announced;
pub(crate) mod deleter;
mod queue;

use std::sync::Arc;
use std::time::Duration;

use threads::{Instant, Mutex};

use crate::glock::manager::GlockManager;
use crate::state::MountState;
use announced::AnnouncedLookups;
use queue::{DeleteQueue, Deletion};

/// The pause between scanning two resource groups for unlinked inodes left by an earlier mount or a failed
/// node.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// How long the kernel gets to evict an inode that is only cached.
const EVICTION_DELAY: Duration = Duration::from_millis(50);

/// How long a node leaves a deletion to the node that asked for the iopen glock, before it checks on it.
const VERIFY_DELAY: Duration = Duration::from_millis(500);

/// How long an allocation waits for deletions. They may need a glock that its operation holds.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a waiting allocation checks whether the blocks freed so far are enough.
const ALLOCATION_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long statfs(2) waits for deletions. It must answer even while a recovery blocks them.
const STATFS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the two wait for the FORGET that follows an unlink.
const ALLOCATION_FORGET_TIMEOUT: Duration = Duration::from_millis(100);
const STATFS_FORGET_TIMEOUT: Duration = Duration::from_millis(10);

/// The inodes that this node may have to delete. A `Deleter` frees them.
pub struct UnlinkedInodes {
    state: Arc<MountState>,
    glocks: Arc<GlockManager>,
    queue: DeleteQueue,
    announced: AnnouncedLookups,
    /// Held during each deletion, so that `Deleter::delete_all` leaves none in progress.
    deleting: Mutex<()>,
}

impl UnlinkedInodes {
    pub(crate) fn new(state: Arc<MountState>, glocks: Arc<GlockManager>) -> Self {
        Self {
            state,
            glocks,
            queue: DeleteQueue::default(),
            announced: AnnouncedLookups::default(),
            deleting: Mutex::default(),
        }
    }

    /// Takes over the deletion of an inode, in case the node that asked for its iopen glock has given up.
    pub(crate) fn verify_later(&self, ino: u64) {
        self.queue.examine_after(VERIFY_DELAY, ino, Deletion::default());
    }

    /// Examines an inode that another node wants to delete, and that the kernel has been asked to evict.
    pub(crate) fn examine_after_eviction(&self, ino: u64) {
        self.queue.examine_after(EVICTION_DELAY, ino, Deletion::default());
    }

    /// Waits a while for the files that were removed before an allocation first failed, and records that time in
    /// `since`. Returns whether the next attempt at the allocation is to be the last.
    pub(crate) fn wait_for_space(&self, since: &mut Option<Instant>) -> bool {
        let since = *since.get_or_insert_with(|| {
            self.queue.wait_for_forgets(ALLOCATION_FORGET_TIMEOUT);
            Instant::now()
        });
        self.queue.wait_for_released(since, ALLOCATION_RETRY_INTERVAL)
            || since.elapsed() >= ALLOCATION_TIMEOUT
    }

    /// Records an inode that has lost its last link, to be deleted when the kernel forgets it.
    pub fn add(&self, ino: u64) {
        self.queue.add_referenced(ino);
        self.expect_forget(ino);
        // If another node had replaced the name after the kernel's lookup, the kernel does not know this inode.
        if self.has_lookups(ino) == Some(false) {
            self.queue.delete_after(Duration::ZERO, ino);
        }
    }

    /// Delays the deletion of an inode that the kernel is about to be told of. A shared mount counts lookups instead.
    pub(crate) fn announce_lookup(&self, ino: u64) {
        if !self.state.is_shared() {
            self.announced.add(ino);
        }
    }

    /// Notes that a name or an open file of an inode is gone. If the inode is unlinked, its blocks may soon be free.
    pub fn expect_forget(&self, ino: u64) {
        self.queue.expect_forget(ino);
    }

    /// Waits briefly for the deletion of removed files, so that `statfs` counts their blocks as free.
    pub fn wait_for_deletions(&self) {
        if !self.state.is_frozen() {
            self.queue.wait_for_forgets(STATFS_FORGET_TIMEOUT);
            self.queue.wait_for_due(STATFS_TIMEOUT);
        }
    }

    /// Whether the kernel references an inode, or `None` unless the mount is shared.
    fn has_lookups(&self, ino: u64) -> Option<bool> {
        self.state.core_unchecked().glocks.as_ref().map(|glocks| glocks.has_lookups(ino))
    }

    /// Handles a FUSE FORGET of `times` lookups.
    pub fn forget(&self, ino: u64, times: u64) {
        self.glocks.dec_lookup_count(ino, times);
        if self.state.is_shared() {
            let mut core = self.state.core_unchecked();
            // Another node may now reuse the inode number. At worst the next daemon reports the failure again.
            if core.glocks.as_ref().is_some_and(|glocks| !glocks.has_lookups(ino)) {
                let _ = core.forget_write_failure(ino);
            }
        }
        if self.queue.is_referenced(ino) {
            // Without exact counts, this FORGET may have cancelled a lookup whose reply the kernel has yet to see.
            let is_exact = !self.has_inherited_lookups(ino);
            self.queue.delete_after(if is_exact { Duration::ZERO } else { VERIFY_DELAY }, ino);
        }
    }

    /// Stops the delete worker on unmount, and waits until it has deleted all remaining inodes.
    pub fn stop_delete_worker(&self) {
        self.queue.stop();
    }

    /// Starts a new scan of all resource groups, because a failed node may have left unlinked inodes.
    pub(crate) fn rescan(&self) {
        self.state.core_unchecked().rgrps.restart_unlinked_scan();
        self.queue.scan_after(SCAN_INTERVAL);
    }

    fn has_inherited_lookups(&self, ino: u64) -> bool {
        self.state.core_unchecked().glocks.as_ref().is_some_and(|glocks| glocks.has_inherited_lookups(ino))
    }
}
