//! The state of everything, change by change, as the daemon tells it: for `events` and `events2`.

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use drbd_engine::admin::StateChange;
use drbd_engine::status::ResourceStatus;

use crate::session::{Session, SessionError};

/// Pause between looks for a daemon while none runs.
const ABSENT_POLL: Duration = Duration::from_millis(200);

/// How long the successor of a daemon that has ended is waited for before its resources count as gone.
const SUCCESSOR_PATIENCE: Duration = Duration::from_secs(10);

/// Follows the daemon, and its successors.
pub struct Follower {
    session: Option<Session>,
    /// How many changes of this daemon's are known.
    seen: u64,
    /// Whether it was told that no daemon runs, and so nothing is configured.
    is_absent_told: bool,
    states: Vec<ResourceStatus>,
    /// What was told and not yet taken into `states`.
    news: VecDeque<StateChange>,
}

impl Follower {
    /// Begins with what there is; without a daemon that is nothing.
    ///
    /// # Errors
    /// If a daemon runs and gives no answer.
    pub fn new(session: Option<Session>) -> Result<Self, SessionError> {
        let mut new = Self {
            is_absent_told: session.is_none(),
            session,
            seen: 0,
            states: Vec::new(),
            news: VecDeque::new(),
        };
        if new.session.is_some() {
            new.look()?;
        }
        Ok(new)
    }

    /// All resources, sorted by name.
    pub fn states(&self) -> &[ResourceStatus] {
        &self.states
    }

    /// Waits until one of them is in another state, new, or gone.
    pub fn wait(&mut self) {
        while self.news.is_empty() {
            let told = self.session.as_mut().map(|session| session.follow(Some(self.seen)));
            match told {
                Some(Ok((count, Some(changes)))) => {
                    self.seen = count;
                    self.news.extend(changes);
                }
                // More has changed than the daemon remembers.
                Some(Ok((_, None))) if self.look().is_ok() => return,
                _ => {
                    self.session = None;
                    return self.find_successor();
                }
            }
        }
        if let Some(change) = self.news.pop_front() {
            self.take(change);
        }
    }

    fn take(&mut self, change: StateChange) {
        let place = self.states.binary_search_by(|status| status.name.cmp(&change.resource));
        match (place, change.status) {
            (Ok(at), Some(status)) => self.states[at] = status,
            (Err(at), Some(status)) => self.states.insert(at, status),
            (Ok(at), None) => drop(self.states.remove(at)),
            (Err(_), None) => {}
        }
    }

    /// Takes the state of everything anew. Changes are counted from before: what is told twice is no change.
    fn look(&mut self) -> Result<(), SessionError> {
        if let Some(session) = &mut self.session {
            self.seen = session.follow(None)?.0;
            self.states = session.status(None)?;
        }
        Ok(())
    }

    /// A daemon that ends has a successor in a moment, under the same devices; if it has none, there is nothing.
    fn find_successor(&mut self) {
        let since = Instant::now();
        loop {
            self.session = Session::open().ok().flatten();
            if self.session.is_some() && self.look().is_ok() {
                self.is_absent_told = false;
                return;
            }
            if !self.is_absent_told && since.elapsed() > SUCCESSOR_PATIENCE {
                self.is_absent_told = true;
                self.states.clear();
                return;
            }
            thread::sleep(ABSENT_POLL);
        }
    }
}
