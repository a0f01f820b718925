//! Tracks the daemon's state one change at a time, for `events` and `events2`.

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use drbd_api::admin::StateChange;
use drbd_api::status::ResourceStatus;

use crate::session::{Session, SessionError};

/// Interval between connection attempts while no daemon runs.
const ABSENT_POLL: Duration = Duration::from_millis(200);

/// How long to wait for a restarted daemon before its resources count as removed.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A copy of the daemon's state that is updated by long polling and survives daemon restarts.
pub struct Follower {
    session: Option<Session>,
    /// Number of state changes that have been fetched from the daemon's current worker process.
    seen: u64,
    /// Whether the caller has already been shown the empty list of resources that means that no daemon is
    /// running.
    absence_reported: bool,
    states: Vec<ResourceStatus>,
    /// State changes that were fetched from the daemon but not yet applied to the local copy of its state.
    pending: VecDeque<StateChange>,
}

impl Follower {
    /// Fetches the current state of all resources from the DRBD daemon, as the starting point for following
    /// changes. The state is empty if `session` is `None`, because no daemon runs.
    ///
    /// # Errors
    /// If a running daemon does not answer.
    pub fn new(session: Option<Session>) -> Result<Self, SessionError> {
        let mut new = Self {
            absence_reported: session.is_none(),
            session,
            seen: 0,
            states: Vec::new(),
            pending: VecDeque::new(),
        };
        if new.session.is_some() {
            new.reload()?;
        }
        Ok(new)
    }

    /// The status of every DRBD resource, sorted by name.
    pub fn states(&self) -> &[ResourceStatus] {
        &self.states
    }

    /// Blocks until the DRBD daemon reports that a resource has changed state, appeared or disappeared.
    pub fn wait(&mut self) {
        while self.pending.is_empty() {
            let polled = self.session.as_mut().map(|session| session.follow(Some(self.seen)));
            match polled {
                Some(Ok((count, Some(changes)))) => {
                    self.seen = count;
                    self.pending.extend(changes);
                }
                // The daemon has already dropped some of the changes.
                Some(Ok((_, None))) if self.reload().is_ok() => return,
                _ => {
                    self.session = None;
                    return self.reconnect();
                }
            }
        }
        if let Some(change) = self.pending.pop_front() {
            self.apply(change);
        }
    }

    fn apply(&mut self, change: StateChange) {
        let place = self.states.binary_search_by(|status| status.name.cmp(&change.resource));
        match (place, change.status) {
            (Ok(at), Some(status)) => self.states[at] = status,
            (Err(at), Some(status)) => self.states.insert(at, status),
            (Ok(at), None) => drop(self.states.remove(at)),
            (Err(_), None) => {}
        }
    }

    /// Fetches the status of all resources from the daemon. The daemon's count of state changes is read
    /// first, so no change is missed; applying one twice is harmless.
    fn reload(&mut self) -> Result<(), SessionError> {
        if let Some(session) = &mut self.session {
            self.seen = session.follow(None)?.0;
            self.states = session.status(None)?;
        }
        Ok(())
    }

    /// Reconnects after the daemon has exited. If no new worker appears in time, the state becomes empty.
    fn reconnect(&mut self) {
        let since = Instant::now();
        loop {
            self.session = Session::open().ok().flatten();
            if self.session.is_some() && self.reload().is_ok() {
                self.absence_reported = false;
                return;
            }
            if !self.absence_reported && since.elapsed() > RECONNECT_TIMEOUT {
                self.absence_reported = true;
                self.states.clear();
                return;
            }
            thread::sleep(ABSENT_POLL);
        }
    }
}
