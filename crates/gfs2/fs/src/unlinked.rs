//! Deferred deletion of unlinked inodes. An inode may still be open, so it is freed only after the kernel has
//! sent its last FORGET, and by the last node that references it.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

use rustc_hash::FxHashSet;
use threads::{Condvar, Instant, Mutex, MutexGuard};

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::iopen::IopenBusy;
use crate::glock::name::LockMode;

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

/// The inodes that this node may have to delete. One thread runs `run_delete_worker`.
#[derive(Debug, Default)]
pub(crate) struct UnlinkedInodes {
    state: Mutex<State>,
    changed: Condvar,
    /// Held during each deletion, so that `delete_all_unlinked` leaves none in progress.
    deleting: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// Inodes that wait for a FORGET: unlinked ones, and those that a previous daemon looked up.
    referenced: FxHashSet<u64>,
    /// Inodes to examine, by the time when that is due, with the number of attempts so far.
    queue: BTreeMap<(Instant, u64), usize>,
    /// When the next resource group is to be scanned, or `None` if all are.
    next_scan: Option<Instant>,
    worker: Worker,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Worker {
    #[default]
    Running,
    Stopping,
    Stopped,
}

enum Task {
    Examine { ino: u64, attempts: usize },
    Scan,
}

impl UnlinkedInodes {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, ino: u64) {
        self.state().referenced.insert(ino);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    fn examine_after(&self, delay: Duration, ino: u64, attempts: usize) {
        self.change(|state| {
            state.queue.insert((Instant::now() + delay, ino), attempts);
        });
    }

    /// Takes over the deletion of an inode, in case the node that asked for its iopen glock has given up.
    pub fn verify_later(&self, ino: u64) {
        self.examine_after(VERIFY_DELAY, ino, 0);
    }

    /// Examines an inode that another node wants to delete, and that the kernel has been asked to evict.
    pub fn examine_after_eviction(&self, ino: u64) {
        self.examine_after(EVICTION_DELAY, ino, 0);
    }

    fn scan_later(&self) {
        self.change(|state| state.next_scan = Some(Instant::now() + SCAN_INTERVAL));
    }

    /// Blocks until a task is due. Returns `None` once the worker is to stop.
    fn next_task(&self) -> Option<Task> {
        let mut state: MutexGuard<'_, State> = self.state();
        while state.worker == Worker::Running {
            let now: Instant = Instant::now();
            if let Some(entry) = state.queue.first_entry().filter(|entry| entry.key().0 <= now) {
                let ((_, ino), attempts) = entry.remove_entry();
                return Some(Task::Examine { ino, attempts });
            }
            if state.next_scan.take_if(|due| *due <= now).is_some() {
                return Some(Task::Scan);
            }
            let next: Option<Instant> =
                state.queue.keys().next().map(|(due, _)| *due).into_iter().chain(state.next_scan).min();
            state = match next {
                Some(due) => {
                    self.changed
                        .wait_timeout(state, due.duration_since(now))
                        .unwrap_or_else(PoisonError::into_inner)
                        .0
                }
                None => self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            };
        }
        None
    }
}

impl FileSystem {
    /// Records an inode that has lost its last link, to be deleted when the kernel forgets it.
    pub fn add_unlinked(&self, ino: u64) {
        self.unlinked.add(ino);
        // If another node had replaced the name after the kernel's lookup, the kernel does not know this inode.
        if self.has_lookups(ino) == Some(false) {
            self.unlinked.examine_after(Duration::ZERO, ino, 0);
        }
    }

    /// Whether the kernel references an inode, or `None` unless the mount is shared.
    fn has_lookups(&self, ino: u64) -> Option<bool> {
        self.core_unchecked().glocks.as_ref().map(|glocks| glocks.has_lookups(ino))
    }

    /// Handles a FUSE FORGET of `times` lookups.
    pub fn forget(&self, ino: u64, times: u64) {
        self.dec_lookup_count(ino, times);
        let is_unlinked: bool = self.unlinked.state().referenced.contains(&ino);
        if is_unlinked {
            // Without exact counts, this FORGET may have cancelled a lookup whose reply the kernel has yet to see.
            let is_exact: bool = !self.has_inherited_lookups(ino);
            self.unlinked.examine_after(if is_exact { Duration::ZERO } else { VERIFY_DELAY }, ino, 0);
        }
    }

    /// Deletes unlinked inodes, including those left by earlier mounts and failed nodes, until
    /// `stop_delete_worker`. Needs a dedicated thread. `is_known` asks the kernel whether it references an inode.
    pub fn run_delete_worker(&self, is_known: impl Fn(u64) -> bool) {
        self.unlinked.scan_later();
        while let Some(task) = self.unlinked.next_task() {
            match task {
                Task::Examine { ino, attempts } => self.examine(ino, attempts, &is_known),
                Task::Scan => {
                    let Ok(Some(found)) = self.scan_next_rgrp_for_unlinked() else { continue };
                    found.into_iter().for_each(|ino| self.examine(ino, 0, &is_known));
                    self.unlinked.scan_later();
                }
            }
        }
        self.delete_before_unmount();
        self.unlinked.change(|state| state.worker = Worker::Stopped);
    }

    /// Stops the delete worker on unmount, and waits until it has deleted all remaining inodes.
    pub fn stop_delete_worker(&self) {
        self.unlinked.change(|state| {
            if state.worker == Worker::Running {
                state.worker = Worker::Stopping;
            }
        });
        drop(
            self.unlinked.changed.wait_while(self.unlinked.state(), |state| state.worker != Worker::Stopped),
        );
    }

    /// Deletes all recorded inodes at once. The caller must ensure that none of them is open on this node.
    pub fn delete_all_unlinked(&self) {
        self.try_delete_all();
    }

    fn try_delete_all(&self) -> Vec<(u64, IopenBusy)> {
        let _deleting: MutexGuard<'_, ()> =
            self.unlinked.deleting.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state: MutexGuard<'_, State> = self.unlinked.state();
        let mut all: Vec<u64> = std::mem::take(&mut state.queue).into_keys().map(|(_, ino)| ino).collect();
        all.extend(state.referenced.drain());
        drop(state);
        self.try_delete_each(all)
    }

    /// Starts a new scan of all resource groups, because a failed node may have left unlinked inodes.
    pub(crate) fn rescan_for_unlinked(&self) {
        self.core_unchecked().rgrps.restart_unlinked_scan();
        self.unlinked.scan_later();
    }

    fn examine(&self, ino: u64, attempts: usize, is_known: impl Fn(u64) -> bool) {
        // Add the inode before asking the kernel, so that a concurrent FORGET is not missed.
        self.unlinked.add(ino);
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
        let _deleting: MutexGuard<'_, ()> =
            self.unlinked.deleting.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due: bool = self.unlinked.state().referenced.remove(&ino);
        if is_due && let Err(busy) = self.try_delete(ino) {
            let may_have_old_peers: bool = self.is_shared() && !self.cluster.has_kernel_peers();
            if let Some((delay, attempts)) = next_attempt(busy, attempts, may_have_old_peers) {
                self.unlinked.examine_after(delay, ino, attempts);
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
        self.clear_lookup_counts().into_iter().for_each(|ino| self.unlinked.add(ino));
        let mut left: Vec<(u64, IopenBusy)> = self.try_delete_all();
        let deadline: Instant = Instant::now() + UNMOUNT_TIMEOUT;
        // A node may have failed just before the unmount.
        let mut scanned: usize = 0;
        while (scanned < UNMOUNT_SCAN_GROUPS_MIN || Instant::now() < deadline)
            && let Ok(Some(found)) = self.scan_next_rgrp_for_unlinked()
        {
            left.extend(self.try_delete_each(found));
            scanned += 1;
        }
        let since: Instant = Instant::now();
        loop {
            // The demote worker may have added inodes meanwhile.
            left.into_iter().for_each(|(ino, _)| self.unlinked.add(ino));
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
            let late: Option<Duration> = may_have_old_peers.then_some(LATE_RETRY_DELAY);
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
