//! The tasks of the delete worker, and waiting for their completion.

use std::collections::BTreeMap;
use std::time::Duration;

use rustc_hash::{FxHashMap, FxHashSet};
use threads::{Condvar, Instant, Mutex};

/// For this long after a task, new inodes do not wake the worker. A burst of deletions then needs few context
/// switches.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);

/// The inodes that this node may have to delete. One thread calls `next_task`.
#[derive(Debug, Default)]
pub(super) struct DeleteQueue {
    state: Mutex<State>,
    has_work: Condvar,
    progressed: Condvar,
}

/// Invariants: a FORGET is expected only for a referenced inode. Only a started worker has an entry in progress, and it is
/// not idle meanwhile.
#[derive(Debug, Default)]
struct State {
    /// Inodes that wait for a FORGET: unlinked ones, and those that a previous daemon looked up.
    referenced: FxHashSet<u64>,
    /// The inodes whose FORGET is on its way unless they are open, and since when a request has waited for it.
    expected_forgets: FxHashMap<u64, Option<Instant>>,
    /// Inodes to examine, by the time when that is due.
    queue: BTreeMap<(Instant, u64), Deletion>,
    /// The entry that the worker is examining, with its due time.
    in_progress: Option<(Instant, Deletion)>,
    /// When the next resource group is to be scanned, or `None` if all are.
    next_scan: Option<Instant>,
    worker: Worker,
    /// The worker will not look at the queue unless it is notified.
    is_idle: bool,
    /// The number of threads in `wait_while`.
    waiters: usize,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Worker {
    #[default]
    NotStarted,
    Running,
    Stopping,
    Stopped,
}

pub(super) enum Task {
    Examine { ino: u64, deletion: Deletion },
    Scan,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Deletion {
    pub(super) attempts: usize,
    /// When this node's last reference ended. `None` if the deletion is up to another node, so that no allocation
    /// waits for it.
    pub(super) released: Option<Instant>,
}

impl State {
    /// The unfinished entries, earliest due time first.
    fn pending(&self) -> impl Iterator<Item = (Instant, Deletion)> {
        self.in_progress.into_iter().chain(self.queue.iter().map(|((due, _), deletion)| (*due, *deletion)))
    }

    fn next_due(&self) -> Option<Instant> {
        self.pending().next().map(|(due, _)| due)
    }

    /// Checks the worker, and the inode that a step has touched.
    fn check_invariants(&self, ino: Option<u64>) {
        debug_assert!(
            ino.is_none_or(|ino| !self.expected_forgets.contains_key(&ino) || self.referenced.contains(&ino))
                && self.expected_forgets.len() <= self.referenced.len(),
            "a FORGET is expected for an inode that is not referenced"
        );
        debug_assert!(
            self.in_progress.is_none()
                || !self.is_idle && matches!(self.worker, Worker::Running | Worker::Stopping),
            "a deletion is in progress without a worker"
        );
    }
}

impl DeleteQueue {
    pub(super) fn add_referenced(&self, ino: u64) {
        self.state.lock().referenced.insert(ino);
    }

    /// Notes that the kernel may have dropped its last reference. Does nothing unless the inode was added.
    pub(super) fn expect_forget(&self, ino: u64) {
        let mut state = self.state.lock();
        if state.referenced.contains(&ino) {
            state.expected_forgets.insert(ino, None);
        }
        state.check_invariants(Some(ino));
    }

    pub(super) fn is_referenced(&self, ino: u64) -> bool {
        self.state.lock().referenced.contains(&ino)
    }

    pub(super) fn remove_referenced(&self, ino: u64) -> bool {
        let mut state = self.state.lock();
        state.expected_forgets.remove(&ino);
        let was_referenced = state.referenced.remove(&ino);
        state.check_invariants(Some(ino));
        was_referenced
    }

    /// Queues an inode that this node no longer references.
    pub(super) fn delete_after(&self, delay: Duration, ino: u64) {
        let now = Instant::now();
        self.insert(now + delay, ino, Deletion { attempts: 0, released: Some(now) });
    }

    pub(super) fn examine_after(&self, delay: Duration, ino: u64, deletion: Deletion) {
        self.insert(Instant::now() + delay, ino, deletion);
    }

    fn insert(&self, due: Instant, ino: u64, deletion: Deletion) {
        let mut state = self.state.lock();
        state.queue.insert((due, ino), deletion);
        if deletion.released.is_some() && state.expected_forgets.remove(&ino).is_some() && state.waiters > 0 {
            self.progressed.notify_all();
        }
        state.check_invariants(Some(ino));
        if std::mem::take(&mut state.is_idle) {
            drop(state);
            self.has_work.notify_one();
        }
    }

    pub(super) fn scan_after(&self, delay: Duration) {
        self.state.lock().next_scan = Some(Instant::now() + delay);
        self.has_work.notify_one();
    }

    /// Removes and returns all inodes, whether they are due or not.
    pub(super) fn take_all(&self) -> Vec<u64> {
        let mut state = self.state.lock();
        let mut all: Vec<u64> = std::mem::take(&mut state.queue).into_keys().map(|(_, ino)| ino).collect();
        all.extend(state.referenced.drain());
        state.expected_forgets.clear();
        state.check_invariants(None);
        self.progressed.notify_all();
        all
    }

    /// Completes the previous task, and blocks until another is due. Returns `None` once the worker is to stop.
    pub(super) fn next_task(&self) -> Option<Task> {
        let mut state = self.state.lock();
        if state.worker == Worker::NotStarted {
            state.worker = Worker::Running;
        }
        let mut batch = state.in_progress.take().map(|_| BATCH_INTERVAL);
        if state.waiters > 0 {
            self.progressed.notify_all();
        }
        while state.worker == Worker::Running {
            let now = Instant::now();
            if let Some(entry) = state.queue.first_entry().filter(|entry| entry.key().0 <= now) {
                let ((due, ino), deletion) = entry.remove_entry();
                state.in_progress = Some((due, deletion));
                state.check_invariants(Some(ino));
                return Some(Task::Examine { ino, deletion });
            }
            if state.next_scan.take_if(|due| *due <= now).is_some() {
                return Some(Task::Scan);
            }
            state.is_idle = batch.is_none();
            state.check_invariants(None);
            let next = state.next_due().into_iter().chain(state.next_scan).min();
            state = match batch.take().or(next.map(|due| due.duration_since(now))) {
                Some(time) => self.has_work.wait_timeout(state, time).0,
                None => self.has_work.wait(state),
            };
            state.is_idle = false;
        }
        None
    }

    /// Waits for the FORGETs of the files that were removed before this call. An open file gets none, and delays
    /// all callers together by `timeout`.
    pub(super) fn wait_for_forgets(&self, timeout: Duration) {
        let now = Instant::now();
        self.state.lock().expected_forgets.values_mut().for_each(|since| _ = since.get_or_insert(now));
        self.wait_while(timeout, |state| {
            state.expected_forgets.values().flatten().any(|since| *since <= now && now < *since + timeout)
        });
    }

    /// Waits for the entries that are due now, unless the worker is `lag_max` behind.
    pub(super) fn wait_for_due(&self, lag_max: Duration) {
        let now = Instant::now();
        self.wait_while(lag_max, |state| {
            state.next_due().is_some_and(|due| due <= now && now < due + lag_max)
        });
    }

    /// Waits for all attempts at the inodes that were released until `time`. Returns false on a timeout.
    pub(super) fn wait_for_released(&self, time: Instant, timeout: Duration) -> bool {
        self.wait_while(timeout, |state| {
            state.pending().any(|(_, deletion)| deletion.released.is_some_and(|released| released <= time))
        })
    }

    fn wait_while(&self, timeout: Duration, is_pending: impl Fn(&State) -> bool) -> bool {
        let must_wait = |state: &mut State| state.worker == Worker::Running && is_pending(state);
        let mut state = self.state.lock();
        if must_wait(&mut state) {
            self.has_work.notify_one();
            state.waiters += 1;
            state = self.progressed.wait_timeout_while(state, timeout, must_wait).0;
            state.waiters -= 1;
        }
        !must_wait(&mut state)
    }

    /// Ends `next_task`, and waits for `mark_stopped`.
    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        if state.worker != Worker::Stopped {
            state.worker = Worker::Stopping;
        }
        self.has_work.notify_one();
        drop(self.progressed.wait_while(state, |state| state.worker != Worker::Stopped));
    }

    pub(super) fn mark_stopped(&self) {
        let mut state = self.state.lock();
        state.worker = Worker::Stopped;
        state.check_invariants(None);
        drop(state);
        self.progressed.notify_all();
    }
}
