//! Deferred deletion of unlinked inodes. An inode may still be open, so it is freed only after the kernel has
//! sent its last FORGET, and by the last node that references it.

mod announced;
mod queue;

use std::cell::Cell;
use std::time::Duration;

use threads::{Instant, Mutex};

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::iopen::IopenBusy;
use crate::glock::name::LockMode;
use announced::AnnouncedLookups;
use queue::{DeleteQueue, Deletion, Task};

/// The pause between scanning two resource groups for unlinked inodes left by an earlier mount or a failed
/// node.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// The pauses between attempts to delete an inode that another node references. That node has it cached at
/// first; if it has it open, it deletes the inode itself after the last close.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(100), Duration::from_secs(1)];

/// The pause between further attempts beside nodes of the first release, which do not take over a deletion.
const LATE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The pause between attempts while this node's own iopen glock is in the way. During a network fault that can last
/// for any time.
const LOCAL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long the kernel gets to evict an inode that is only cached.
const EVICTION_DELAY: Duration = Duration::from_millis(50);

/// How long a node leaves a deletion to the node that asked for the iopen glock, before it checks on it.
const VERIFY_DELAY: Duration = Duration::from_millis(500);

/// How long an unmount may scan for unlinked inodes, and then wait for other nodes to release them.
const UNMOUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long an unmount waits for a change of this node's own iopen glock. No other node would take that deletion over.
const UNMOUNT_LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// How many resource groups an unmount scans even if their glocks are slow to come.
const UNMOUNT_SCAN_GROUPS_MIN: usize = 64;

/// How long an allocation waits for deletions. They may need a glock that its operation holds.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a waiting allocation checks whether the blocks freed so far are enough.
const ALLOCATION_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long statfs(2) waits for deletions. It must answer even while a recovery blocks them.
const STATFS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the two wait for the FORGET that follows an unlink.
const ALLOCATION_FORGET_TIMEOUT: Duration = Duration::from_millis(100);
const STATFS_FORGET_TIMEOUT: Duration = Duration::from_millis(10);

threads::thread_local! {
    /// The worker allocates when it syncs quotas, and must not wait for itself.
    static IS_DELETE_WORKER: Cell<bool> = Cell::new(false);
}

/// The inodes that this node may have to delete. One thread runs `run_delete_worker`.
#[derive(Debug, Default)]
pub(crate) struct UnlinkedInodes {
    queue: DeleteQueue,
    announced: AnnouncedLookups,
    /// Held during each deletion, so that `delete_all_unlinked` leaves none in progress.
    deleting: Mutex<()>,
}

impl UnlinkedInodes {
    /// Takes over the deletion of an inode, in case the node that asked for its iopen glock has given up.
    pub fn verify_later(&self, ino: u64) {
        self.queue.examine_after(VERIFY_DELAY, ino, Deletion::default());
    }

    /// Examines an inode that another node wants to delete, and that the kernel has been asked to evict.
    pub fn examine_after_eviction(&self, ino: u64) {
        self.queue.examine_after(EVICTION_DELAY, ino, Deletion::default());
    }

    /// Waits a while for the files that were removed before an allocation first failed, and records that time in
    /// `since`. Returns whether the next attempt at the allocation is to be the last.
    pub fn wait_for_space(&self, since: &mut Option<Instant>) -> bool {
        if IS_DELETE_WORKER.get() {
            return true;
        }
        let since = *since.get_or_insert_with(|| {
            self.queue.wait_for_forgets(ALLOCATION_FORGET_TIMEOUT);
            Instant::now()
        });
        self.queue.wait_for_released(since, ALLOCATION_RETRY_INTERVAL)
            || since.elapsed() >= ALLOCATION_TIMEOUT
    }
}

impl FileSystem {
    /// Records an inode that has lost its last link, to be deleted when the kernel forgets it.
    pub fn add_unlinked(&self, ino: u64) {
        self.unlinked.queue.add_referenced(ino);
        self.expect_forget(ino);
        // If another node had replaced the name after the kernel's lookup, the kernel does not know this inode.
        if self.has_lookups(ino) == Some(false) {
            self.unlinked.queue.delete_after(Duration::ZERO, ino);
        }
    }

    /// Delays the deletion of an inode that the kernel is about to be told of. A shared mount counts lookups instead.
    pub(crate) fn announce_lookup(&self, ino: u64) {
        if !self.is_shared() {
            self.unlinked.announced.add(ino);
        }
    }

    /// Notes that a name or an open file of an inode is gone. If the inode is unlinked, its blocks may soon be free.
    pub fn expect_forget(&self, ino: u64) {
        self.unlinked.queue.expect_forget(ino);
    }

    /// Waits briefly for the deletion of removed files, so that `statfs` counts their blocks as free.
    pub fn wait_for_deletions(&self) {
        if !self.is_frozen() {
            self.unlinked.queue.wait_for_forgets(STATFS_FORGET_TIMEOUT);
            self.unlinked.queue.wait_for_due(STATFS_TIMEOUT);
        }
    }

    /// Whether the kernel references an inode, or `None` unless the mount is shared.
    fn has_lookups(&self, ino: u64) -> Option<bool> {
        self.core_unchecked().glocks.as_ref().map(|glocks| glocks.has_lookups(ino))
    }

    /// Handles a FUSE FORGET of `times` lookups.
    pub fn forget(&self, ino: u64, times: u64) {
        self.dec_lookup_count(ino, times);
        if self.is_shared() {
            let mut core = self.core_unchecked();
            // Another node may now reuse the inode number. At worst the next daemon reports the failure again.
            if core.glocks.as_ref().is_some_and(|glocks| !glocks.has_lookups(ino)) {
                let _ = core.forget_write_failure(ino);
            }
        }
        if self.unlinked.queue.is_referenced(ino) {
            // Without exact counts, this FORGET may have cancelled a lookup whose reply the kernel has yet to see.
            let is_exact = !self.has_inherited_lookups(ino);
            self.unlinked.queue.delete_after(if is_exact { Duration::ZERO } else { VERIFY_DELAY }, ino);
        }
    }

    /// Deletes unlinked inodes, including those left by earlier mounts and failed nodes, until
    /// `stop_delete_worker`. Needs a dedicated thread. `is_known` asks the kernel whether it references an inode.
    pub fn run_delete_worker(&self, is_known: impl Fn(u64) -> bool) {
        IS_DELETE_WORKER.set(true);
        self.unlinked.queue.scan_after(SCAN_INTERVAL);
        while let Some(task) = self.unlinked.queue.next_task() {
            match task {
                Task::Examine { ino, deletion } => self.examine(ino, deletion, &is_known),
                Task::Scan => {
                    let Ok(Some(found)) = self.scan_next_rgrp_for_unlinked() else { continue };
                    found.into_iter().for_each(|ino| self.unlinked.queue.delete_after(Duration::ZERO, ino));
                    self.unlinked.queue.scan_after(SCAN_INTERVAL);
                }
            }
        }
        self.delete_before_unmount();
        self.unlinked.queue.mark_stopped();
    }

    /// Stops the delete worker on unmount, and waits until it has deleted all remaining inodes.
    pub fn stop_delete_worker(&self) {
        self.unlinked.queue.stop();
    }

    /// Deletes all recorded inodes at once. The caller must ensure that none of them is open on this node.
    pub fn delete_all_unlinked(&self) {
        self.try_delete_all();
    }

    fn try_delete_all(&self) -> Vec<(u64, IopenBusy)> {
        let _deleting = self.unlinked.deleting.lock();
        self.try_delete_each(self.unlinked.queue.take_all())
    }

    /// Starts a new scan of all resource groups, because a failed node may have left unlinked inodes.
    pub(crate) fn rescan_for_unlinked(&self) {
        self.core_unchecked().rgrps.restart_unlinked_scan();
        self.unlinked.queue.scan_after(SCAN_INTERVAL);
    }

    fn examine(&self, ino: u64, deletion: Deletion, is_known: impl Fn(u64) -> bool) {
        if let Some(delay) = self.unlinked.announced.time_left(ino) {
            return self.unlinked.queue.examine_after(delay, ino, deletion);
        }
        // Add the inode before asking the kernel, so that a concurrent FORGET is not missed.
        self.unlinked.queue.add_referenced(ino);
        if self.has_inherited_lookups(ino) && !is_known(ino) {
            self.core_unchecked().glocks.iter_mut().for_each(|glocks| glocks.clear_inherited_lookups(ino));
            self.cluster.notify();
        }
        if self.has_lookups(ino).unwrap_or_else(|| is_known(ino)) {
            if self.cluster.has_kernel_peers() {
                // A kernel node waits 5 s for the iopen glock, unless the inode's glock is requested
                // (`gfs2_glock_poke`).
                drop(self.acquire_inode_glock(ino, LockMode::Shared));
            }
            return;
        }
        let _deleting = self.unlinked.deleting.lock();
        let is_due = self.unlinked.queue.remove_referenced(ino);
        if is_due && let Err(busy) = self.try_delete(ino) {
            let may_have_old_peers = self.is_shared() && !self.cluster.has_kernel_peers();
            if let Some((delay, attempts)) = next_attempt(busy, deletion.attempts, may_have_old_peers) {
                let released = deletion.released.filter(|_| delay < LATE_RETRY_DELAY);
                self.unlinked.queue.examine_after(delay, ino, Deletion { attempts, released });
            }
        }
    }

    fn has_inherited_lookups(&self, ino: u64) -> bool {
        self.core_unchecked().glocks.as_ref().is_some_and(|glocks| glocks.has_inherited_lookups(ino))
    }

    fn delete_before_unmount(&self) {
        // A deletion would wait for the thaw. The next mount's scan finds the inodes.
        if self.is_frozen() {
            return;
        }
        self.clear_lookup_counts().into_iter().for_each(|ino| self.unlinked.queue.add_referenced(ino));
        let mut left = self.try_delete_all();
        let deadline = Instant::now() + UNMOUNT_TIMEOUT;
        // A node may have failed just before the unmount.
        let mut scanned: usize = 0;
        while (scanned < UNMOUNT_SCAN_GROUPS_MIN || Instant::now() < deadline)
            && let Ok(Some(found)) = self.scan_next_rgrp_for_unlinked()
        {
            left.extend(self.try_delete_each(found));
            scanned += 1;
        }
        let since = Instant::now();
        loop {
            // The demote worker may have added inodes meanwhile.
            left.into_iter().for_each(|(ino, _)| self.unlinked.queue.add_referenced(ino));
            left = self.try_delete_all();
            let timeout = |busy: IopenBusy| match busy {
                IopenBusy::Local => UNMOUNT_LOCAL_TIMEOUT,
                IopenBusy::Remote => UNMOUNT_TIMEOUT,
            };
            if left.iter().all(|(_, busy)| since.elapsed() >= timeout(*busy)) {
                return;
            }
            threads::sleep(UNMOUNT_TIMEOUT / 100);
        }
    }

    /// Returns the inodes for which another attempt may succeed.
    fn try_delete_each(&self, inodes: Vec<u64>) -> Vec<(u64, IopenBusy)> {
        inodes.into_iter().filter_map(|ino| Some((ino, self.try_delete(ino).err()?))).collect()
    }

    /// Fails if another attempt may succeed.
    fn try_delete(&self, ino: u64) -> Result<(), IopenBusy> {
        match self.attempt_deletion(ino) {
            Ok(outcome) => outcome,
            Err(Error::Refused(rustix::io::Errno::ROFS)) => Ok(()),
            Err(why) => {
                tracing::warn!(ino, %why, "cannot delete an unlinked inode; the next mount will free its space");
                Ok(())
            }
        }
    }
}

/// Returns the pause before the next attempt at a deletion and the new count of attempts, or `None` if the deletion
/// is left to another node. `may_have_old_peers` means that nodes of the first release may have the mount too.
fn next_attempt(busy: IopenBusy, attempts: usize, may_have_old_peers: bool) -> Option<(Duration, usize)> {
    match busy {
        IopenBusy::Local => Some((LOCAL_RETRY_DELAY, attempts)),
        IopenBusy::Remote => {
            let late = may_have_old_peers.then_some(LATE_RETRY_DELAY);
            RETRY_DELAYS.get(attempts).copied().or(late).map(|delay| (delay, attempts + 1))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_given_up_only_to_a_node_that_was_notified() {
        let count = |busy| {
            let next = |attempts: &usize| next_attempt(busy, *attempts, false).map(|(_, attempts)| attempts);
            std::iter::successors(Some(0), next).take(100).count()
        };
        assert_eq!([count(IopenBusy::Remote), count(IopenBusy::Local)], [4, 100]);
    }
}
