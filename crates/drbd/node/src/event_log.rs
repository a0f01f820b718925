//! Recent state changes, kept in memory for tools that follow them, such as `drbdsetup events2`.

use std::collections::VecDeque;
use std::time::Duration;

use drbd_api::admin::StateChange;
use parking_lot::{Condvar, Mutex, MutexGuard};

/// Number of changes retained. A client that falls further behind must fetch the full status again.
const CHANGES_MAX: usize = 1024;

/// How long a long poll waits before it returns without changes.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct State {
    /// The most recent changes, oldest first.
    changes: VecDeque<StateChange>,
    /// Number of DRBD state changes logged since this worker process started.
    count: u64,
    is_closed: bool,
}

/// A bounded log of the state changes of all resources. Clients poll it by sequence number.
#[derive(Debug, Default)]
pub struct EventLog {
    state: Mutex<State>,
    changed: Condvar,
}

impl EventLog {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Appends a DRBD state change to the event log, and wakes the tools that are waiting for one, such as
    /// `drbdsetup events2`.
    pub fn add(&self, change: StateChange) {
        let mut state = self.lock();
        if state.changes.len() == CHANGES_MAX {
            state.changes.pop_front();
        }
        state.changes.push_back(change);
        state.count += 1;
        self.changed.notify_all();
    }

    /// Wakes all waiting clients and makes later polls return at once. Called when the daemon shuts down.
    pub fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Waits for changes after the first `seen`, and returns the total count with those changes. The list is
    /// `None` if some have already been dropped, or if `seen` exceeds the count.
    pub fn wait_for_changes(&self, seen: u64) -> (u64, Option<Vec<StateChange>>) {
        let mut state = self.lock();
        let is_idle = |state: &mut State| state.count == seen && !state.is_closed;
        self.changed.wait_while_for(&mut state, is_idle, POLL_TIMEOUT);
        let unseen = state.count.checked_sub(seen).and_then(|unseen| usize::try_from(unseen).ok());
        let first = unseen.and_then(|unseen| state.changes.len().checked_sub(unseen));
        (state.count, first.map(|first| state.changes.range(first..).cloned().collect()))
    }

    /// Number of DRBD state changes logged since this worker process started.
    pub fn count(&self) -> u64 {
        self.lock().count
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use drbd_api::admin::StateChange;

    use super::{CHANGES_MAX, EventLog, POLL_TIMEOUT};

    fn gone(name: &str) -> StateChange {
        StateChange { resource: name.into(), status: None }
    }

    #[test]
    fn follower_gets_each_change_once_without_delay() {
        let log = EventLog::default();
        log.add(gone("r0"));
        assert_eq!(log.wait_for_changes(0), (1, Some(vec![gone("r0")])));
        std::thread::scope(|scope| {
            let began = Instant::now();
            let waiting = scope.spawn(|| log.wait_for_changes(1));
            log.add(gone("r1"));
            assert_eq!(waiting.join().unwrap(), (2, Some(vec![gone("r1")])));
            let waiting = scope.spawn(|| log.wait_for_changes(2));
            log.close();
            assert_eq!(waiting.join().unwrap(), (2, Some(Vec::new())));
            assert!(began.elapsed() < POLL_TIMEOUT);
        });
    }

    #[test]
    fn follower_too_far_behind_or_ahead_gets_none() {
        let log = EventLog::default();
        for _ in 0..=CHANGES_MAX {
            log.add(gone("r0"));
        }
        let all = CHANGES_MAX as u64 + 1;
        assert_eq!(log.wait_for_changes(0), (all, None));
        assert_eq!(log.wait_for_changes(1).1.map(|changes| changes.len()), Some(CHANGES_MAX));
        // A client can be ahead if it got its count from a previous worker.
        assert_eq!(log.wait_for_changes(all + 5), (all, None));
    }
}
