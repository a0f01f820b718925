//! A daemon's recent events, and the published states that new ones are derived from.

use std::collections::{BTreeMap, VecDeque};

use crate::event::{Event, EventType};
use crate::model::{Daemon, Kind, Subject};

/// The number of recent events that a daemon keeps.
pub const EVENTS_MAX: usize = 1024;

/// The limit on events in one reply, because publishers wait while they are copied.
const BATCH_MAX: usize = 64;

pub struct Journal {
    pub daemon: Daemon,
    /// The sequence number of the newest event.
    pub last: u64,
    events: VecDeque<Event>,
    subjects: BTreeMap<(Kind, String), Subject>,
}

impl Journal {
    pub fn new(daemon: Daemon) -> Self {
        let message = format!("started (version {}, process {})", daemon.version, daemon.pid);
        let started = Event::new(&daemon, EventType::DaemonStarted, message);
        let mut journal = Self { daemon, last: 0, events: VecDeque::new(), subjects: BTreeMap::new() };
        journal.add(started);
        journal
    }

    pub fn add(&mut self, event: Event) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.last += 1;
        self.events.push_back(Event { sequence: Some(self.last), ..event });
    }

    /// The oldest events that are kept and come after sequence number `seen`.
    pub fn after(&self, seen: u64) -> Vec<Event> {
        let first = self.events.partition_point(|event| event.sequence <= Some(seen));
        self.events.range(first..).take(BATCH_MAX).cloned().collect()
    }

    pub fn publish(&mut self, subject: Subject) {
        let key = (subject.kind, subject.name.clone());
        let (state, conditions) =
            self.subjects.remove(&key).map(|old| (old.state, old.conditions)).unwrap_or_default();
        if state != subject.state {
            self.add(Event::about(&self.daemon, EventType::StateChanged, &subject));
        }
        Event::of_conditions(&self.daemon, &conditions, &subject)
            .into_iter()
            .for_each(|event| self.add(event));
        self.subjects.insert(key, subject);
    }

    pub fn withdraw(&mut self, is_gone: impl Fn(&Subject) -> bool) {
        let gone: Vec<_> = self.subjects.extract_if(.., |_, subject| is_gone(subject)).collect();
        for ((kind, name), old) in gone {
            let removed = Subject::new(kind, name, "removed");
            Event::of_conditions(&self.daemon, &old.conditions, &removed)
                .into_iter()
                .for_each(|event| self.add(event));
            if !old.state.is_empty() {
                self.add(Event::about(&self.daemon, EventType::Removed, &removed));
            }
        }
    }
}
