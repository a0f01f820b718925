//! The delete worker: frees the inodes in the queue, and scans the bitmaps for those that a crash has left.

use std::time::Duration;

use threads::Instant;

use super::queue::{Deletion, Task};
use super::{SCAN_INTERVAL, UnlinkedInodes};
use crate::error::Error;
use crate::glock::iopen::IopenBusy;
use crate::glock::manager::GlockManager;
use crate::glock::name::LockMode;
use crate::operations::FileRequest;
use crate::rgrp::allocate::Allocator;
use crate::state::MountState;

/// The pauses between attempts to delete an inode that another node references. That node has it cached at
/// first; if it has it open, it deletes the inode itself after the last close.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(100), Duration::from_secs(1)];

/// The pause between attempts while this node's own iopen glock is in the way. During a network fault that can last
/// for any time.
const LOCAL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long an unmount may scan for unlinked inodes, and then wait for other nodes to release them.
const UNMOUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long an unmount waits for a change of this node's own iopen glock. No other node would take that deletion over.
const UNMOUNT_LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// How many resource groups an unmount scans even if their glocks are slow to come.
const UNMOUNT_SCAN_GROUPS_MIN: usize = 64;

/// Frees unlinked inodes. Its allocations, for a quota sync, never wait for deletions.
pub struct Deleter<'a> {
    state: &'a MountState,
    glocks: &'a GlockManager,
    unlinked: &'a UnlinkedInodes,
    files: FileRequest<'a>,
}

impl<'a> Deleter<'a> {
    pub(crate) fn new(
        state: &'a MountState,
        glocks: &'a GlockManager,
        unlinked: &'a UnlinkedInodes,
        files: FileRequest<'a>,
    ) -> Self {
        Self { state, glocks, unlinked, files }
    }

    /// Deletes unlinked inodes, including those left by earlier mounts and failed nodes, until
    /// `UnlinkedInodes::stop_delete_worker`. Needs a dedicated thread. `is_known` asks the kernel whether it references an inode.
    pub fn run(&self, is_known: impl Fn(u64) -> bool) {
        self.unlinked.queue.scan_after(SCAN_INTERVAL);
        while let Some(task) = self.unlinked.queue.next_task() {
            match task {
                Task::Examine { ino, deletion } => self.examine(ino, deletion, &is_known),
                Task::Scan => {
                    let Ok(Some(found)) = self.scan_next_rgrp() else { continue };
                    found.into_iter().for_each(|ino| self.unlinked.queue.delete_after(Duration::ZERO, ino));
                    self.unlinked.queue.scan_after(SCAN_INTERVAL);
                }
            }
        }
        self.delete_before_unmount();
        self.unlinked.queue.mark_stopped();
    }

    /// Deletes all recorded inodes at once. The caller must ensure that none of them is open on this node.
    pub fn delete_all(&self) {
        self.try_delete_all();
    }

    fn try_delete_all(&self) -> Vec<(u64, IopenBusy)> {
        let _deleting = self.unlinked.deleting.lock();
        self.try_delete_each(self.unlinked.queue.take_all())
    }

    fn examine(&self, ino: u64, deletion: Deletion, is_known: impl Fn(u64) -> bool) {
        if let Some(delay) = self.unlinked.announced.time_left(ino) {
            return self.unlinked.queue.examine_after(delay, ino, deletion);
        }
        // Add the inode before asking the kernel, so that a concurrent FORGET is not missed.
        self.unlinked.queue.add_referenced(ino);
        if self.unlinked.has_inherited_lookups(ino) && !is_known(ino) {
            self.state
                .core_unchecked()
                .glocks
                .iter_mut()
                .for_each(|glocks| glocks.clear_inherited_lookups(ino));
            self.glocks.notify();
        }
        if self.unlinked.has_lookups(ino).unwrap_or_else(|| is_known(ino)) {
            if self.state.has_kernel_peers() {
                // A kernel node waits 5 s for the iopen glock, unless the inode's glock is requested
                // (`gfs2_glock_poke`).
                drop(self.files.runner().glocks().acquire_inode(ino, LockMode::Shared));
            }
            return;
        }
        let _deleting = self.unlinked.deleting.lock();
        let is_due = self.unlinked.queue.remove_referenced(ino);
        if is_due
            && let Err(busy) = self.try_delete(ino)
            && let Some((delay, attempts)) = next_attempt(busy, deletion.attempts)
        {
            self.unlinked.queue.examine_after(delay, ino, Deletion { attempts, ..deletion });
        }
    }

    fn delete_before_unmount(&self) {
        // A deletion would wait for the thaw. The next mount's scan finds the inodes.
        if self.state.is_frozen() {
            return;
        }
        self.glocks.clear_lookup_counts().into_iter().for_each(|ino| self.unlinked.queue.add_referenced(ino));
        let mut left = self.try_delete_all();
        let deadline = Instant::now() + UNMOUNT_TIMEOUT;
        // A node may have failed just before the unmount.
        let mut scanned: usize = 0;
        while (scanned < UNMOUNT_SCAN_GROUPS_MIN || Instant::now() < deadline)
            && let Ok(Some(found)) = self.scan_next_rgrp()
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
        match self.files.attempt_deletion(ino) {
            Ok(outcome) => outcome,
            Err(Error::Refused(rustix::io::Errno::ROFS)) => Ok(()),
            Err(why) => {
                tracing::warn!(ino, %why, "cannot delete an unlinked inode; the next mount will free its space");
                Ok(())
            }
        }
    }

    /// Returns the unlinked inodes of the next resource group not yet scanned, or `None` once all are
    /// scanned. Such inodes are still open, or were left by a failed node.
    pub fn scan_next_rgrp(&self) -> Result<Option<Vec<u64>>, Error> {
        let Some(group) = self.state.core()?.rgrps.next_unscanned() else { return Ok(None) };
        self.files.runner().run(|tx| Allocator::new(tx).unlinked_inodes(group)).map(Some)
    }
}

/// Returns the pause before the next attempt at a deletion and the new count of attempts, or `None` if the deletion
/// is left to another node.
fn next_attempt(busy: IopenBusy, attempts: usize) -> Option<(Duration, usize)> {
    match busy {
        IopenBusy::Local => Some((LOCAL_RETRY_DELAY, attempts)),
        IopenBusy::Remote => RETRY_DELAYS.get(attempts).map(|delay| (*delay, attempts + 1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_given_up_only_to_a_node_that_was_notified() {
        let count = |busy| {
            let next = |attempts: &usize| next_attempt(busy, *attempts).map(|(_, attempts)| attempts);
            std::iter::successors(Some(0), next).take(100).count()
        };
        assert_eq!([count(IopenBusy::Remote), count(IopenBusy::Local)], [4, 100]);
    }
}
