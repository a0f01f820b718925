//! What one node's console tells another. The JSON is a wire format: fields may only be added.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use observe::{Event, Severity, Status, Subject};
use serde::{Deserialize, Serialize};

use super::target::{self, Target};
use crate::rates::{self, Rates};

#[derive(Deserialize, Serialize)]
pub struct Snapshot {
    /// Identifies the console's process, and so a node that is reached at several addresses.
    pub run: uuid::Uuid,
    /// The monotonic time of the samples, so that rates do not depend on any wall clock.
    pub uptime_ms: u64,
    pub status: Status,
    /// Newest first.
    pub events: Vec<Notice>,
    /// `None` until lint has run.
    pub lint: Option<Vec<Finding>>,
    /// By cluster node: what the scheduler would do without it.
    pub losses: BTreeMap<String, String>,
}

impl Snapshot {
    pub fn tag(&self) -> String {
        format!("{}-{}", self.run, self.uptime_ms)
    }
}

/// The part of an event that the console shows.
#[derive(Clone, Deserialize, Serialize)]
pub struct Notice {
    pub unix_ms: i64,
    pub severity: Severity,
    pub kind: String,
    pub name: String,
    pub message: String,
}

impl From<Event> for Notice {
    fn from(Event { time, severity, kind, name, message, .. }: Event) -> Self {
        Self { unix_ms: time.as_millisecond(), severity, kind: kind.to_string(), name, message }
    }
}

/// A finding of `lockstep lint --json`.
#[derive(Clone, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Finding {
    pub severity: String,
    pub file: String,
    pub line: u64,
    pub code: String,
    pub reason: String,
    pub mend: String,
}

/// A snapshot with what follows from it. Invariant: `rates` has one element for each subject.
pub struct Report {
    snapshot: Snapshot,
    rates: Vec<Rates>,
    mentioned: BTreeSet<Target>,
    own_names: BTreeSet<String>,
    received: Instant,
}

impl Report {
    pub fn new(snapshot: Snapshot, previous: Option<&Self>) -> Self {
        let (before, elapsed_ms): (&[Subject], u64) = (previous.map(Self::snapshot))
            .filter(|old| old.run == snapshot.run && old.uptime_ms < snapshot.uptime_ms)
            .map_or((&[], 0), |old| (&old.status.subjects, snapshot.uptime_ms - old.uptime_ms));
        Self {
            rates: rates::between(before, &snapshot.status.subjects, elapsed_ms as f32 / 1000.0),
            mentioned: target::mentioned(&snapshot.status),
            own_names: target::own_names(&snapshot.status),
            received: Instant::now(),
            snapshot,
        }
    }

    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    pub fn subjects(&self) -> &[Subject] {
        &self.snapshot.status.subjects
    }

    pub fn rates(&self) -> &[Rates] {
        &self.rates
    }

    pub fn mentioned(&self) -> &BTreeSet<Target> {
        &self.mentioned
    }

    pub fn own_names(&self) -> &BTreeSet<String> {
        &self.own_names
    }

    pub fn age(&self) -> Duration {
        self.received.elapsed()
    }
}
