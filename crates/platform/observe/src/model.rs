//! The data model. Its doc comments are the descriptions in the JSON Schema.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::condition::{Code, SPACE_LOW};
use crate::event::EventType;
use crate::metric::Metric;
use crate::text::bytes;

/// Version of the JSON of [`Status`] and [`Event`](crate::Event). Additions do not change it.
pub const SCHEMA_VERSION: u32 = 1;

/// The state of one host.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status {
    /// Incremented when a field is removed or changes its meaning.
    pub schema_version: u32,
    /// The host's name.
    pub host: String,
    /// When the status was collected (RFC 3339, UTC).
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub time: Timestamp,
    /// The worst severity of any subject.
    pub severity: Severity,
    /// Worst first, then by kind and name.
    pub subjects: Vec<Subject>,
    /// The daemons that were queried.
    pub daemons: Vec<DaemonStatus>,
}

/// A daemon that was queried.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DaemonStatus {
    #[serde(flatten)]
    pub daemon: Daemon,
    /// Whether the daemon replied.
    pub up: bool,
}

/// One run of a daemon.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Daemon {
    /// The kind of daemon.
    pub program: Program,
    /// The daemon's mount point, brick or volume; empty if a host has only one.
    pub instance: String,
    /// The daemon's process id.
    pub pid: u32,
    /// The daemon's version of Lockstep.
    pub version: String,
    /// When the daemon started (RFC 3339, UTC).
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub started: Timestamp,
}

impl fmt::Display for Daemon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(format!("{} {}", self.program, self.instance).trim_end())
    }
}

/// The kinds of daemon.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Program {
    /// Serves all mirrors.
    Drbd,
    /// Membership, fencing, resources and the lock manager.
    Cluster,
    /// A cluster's tie-breaker.
    Witness,
    /// Serves one GFS2 mount.
    Gfs2Mount,
    /// Manages GlusterFS volumes.
    Glusterd,
    /// Serves a brick.
    Glusterfsd,
    /// Heals a volume.
    Glustershd,
    /// Rebalances a volume.
    GlusterRebalance,
    /// Serves one GlusterFS mount.
    GlusterMount,
}

/// How urgent something is, least first.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Nothing to report.
    #[default]
    Ok,
    /// Worth knowing; needs no action.
    Info,
    /// Data is served, with less redundancy or margin than configured.
    Warning,
    /// The state could not be determined.
    Unknown,
    /// Data is unavailable or diverging.
    Critical,
}

/// The kinds of subject.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The host itself, when something on it cannot be read.
    Host,
    /// A daemon, when it is not working.
    Daemon,
    /// A volume of a DRBD resource, named `RESOURCE/VOLUME`.
    Mirror,
    /// The cluster, as this node sees it.
    Cluster,
    /// The tie-breaker of a cluster.
    Witness,
    /// A cluster resource.
    Resource,
    /// A lockspace of the lock manager.
    Lockspace,
    /// A GFS2 or GlusterFS mount, named by its mount point.
    Filesystem,
    /// The pool of GlusterFS servers.
    Pool,
    /// A GlusterFS volume.
    Volume,
}

/// Displays enums by their names in JSON.
macro_rules! display_as_serialized {
    ($($name:ty),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.serialize(f)
            }
        }
    )*};
}

display_as_serialized!(Program, Severity, Kind, EventType);

/// Something that has a state: one row of `lockstep status`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Subject {
    /// The kind of subject.
    pub kind: Kind,
    /// The subject's name, which is unique within its kind.
    pub name: String,
    /// The worst severity of the subject's conditions.
    pub severity: Severity,
    /// A summary for people; the wording may change.
    pub state: String,
    /// The state for programs; the keys depend on the kind.
    pub properties: BTreeMap<String, String>,
    /// What is wrong or noteworthy, worst first.
    pub conditions: Vec<Condition>,
    /// The progress of a running resync, verify or rebalance.
    pub progress: Option<Progress>,
    /// The current values of the subject's metrics.
    pub samples: Vec<Sample>,
}

/// A problem or noteworthy state of a subject.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Condition {
    /// A stable identifier; `lockstep status --explain CODE` describes it.
    pub code: String,
    /// The node, brick or other part that is affected; empty for the whole subject.
    pub item: String,
    /// The condition's urgency.
    pub severity: Severity,
    /// Why the condition holds.
    pub reason: String,
    /// What to do next.
    pub action: String,
}

impl Condition {
    /// Whether both are about the same problem, whatever their wording.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.code, &self.item) == (&other.code, &other.item)
    }
}

/// How far long-running work has come.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Progress {
    /// The kind of work: `resync`, `verify` or `rebalance`.
    pub activity: String,
    /// The completed share, from 0 to 1.
    pub ratio: f64,
    /// The recent speed, if known.
    pub bytes_per_second: Option<u64>,
    /// The estimated time left, if known.
    pub seconds_left: Option<u64>,
}

/// One value of a metric.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Sample {
    /// The OpenMetrics family, without the `_total` of a counter.
    pub name: String,
    /// All labels. The subject's kind is one, with its name as the value.
    pub labels: BTreeMap<String, String>,
    /// The value, in the unit that the name ends with.
    pub value: u64,
}

impl Subject {
    /// A subject without conditions. A daemon that only adds to another one's subject leaves `state` empty.
    pub fn new(kind: Kind, name: impl Into<String>, state: impl Into<String>) -> Self {
        let (severity, properties, conditions, progress, samples) = Default::default();
        Self {
            kind,
            name: name.into(),
            state: state.into(),
            severity,
            properties,
            conditions,
            progress,
            samples,
        }
    }

    /// Sets a machine-readable property, replacing an earlier value.
    pub fn set(&mut self, key: &str, value: impl ToString) {
        self.properties.insert(key.to_owned(), value.to_string());
    }

    /// Adds a condition of the whole subject.
    pub fn raise(&mut self, code: &Code, reason: impl Into<String>) {
        self.raise_for(code, "", reason);
    }

    /// Adds a condition of the part `item`. The properties that the code's action refers to must already be
    /// set.
    pub fn raise_for(&mut self, code: &Code, item: &str, reason: impl Into<String>) {
        let properties = self.properties.iter().map(|(key, value)| (&**key, &**value));
        let values = properties.chain([("name", &*self.name), ("item", item)]);
        let action = values
            .fold(code.action.to_owned(), |text, (key, value)| text.replace(&format!("{{{key}}}"), value));
        let severity = code.severity;
        let reason = reason.into();
        self.add(Condition { code: code.code.to_owned(), item: item.to_owned(), severity, reason, action });
    }

    fn add(&mut self, condition: Condition) {
        if !self.conditions.iter().any(|known| known.is_same(&condition)) {
            self.severity = self.severity.max(condition.severity);
            let at = self.conditions.partition_point(|known| known.severity >= condition.severity);
            self.conditions.insert(at, condition);
        }
    }

    /// Records a metric's current value, labelled with this subject.
    pub fn measure(&mut self, metric: &Metric, value: impl Into<u64>) {
        self.measure_with(metric, &[], value);
    }

    /// Records a metric's current value with further labels.
    pub fn measure_with(&mut self, metric: &Metric, labels: &[(&str, &str)], value: impl Into<u64>) {
        let labels = labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned()));
        let labels = labels.chain([(self.kind.to_string(), self.name.clone())]).collect();
        self.samples.push(Sample { name: metric.name.to_owned(), labels, value: value.into() });
    }

    /// The sum of a metric's samples, if there are any.
    pub fn total(&self, metric: &Metric) -> Option<u64> {
        let samples = self.samples.iter().filter(|sample| sample.name == metric.name);
        samples.map(|sample| sample.value).reduce(u64::saturating_add)
    }

    /// Raises `space-low` for the subject, or a part of it, if less than 5% are free.
    pub fn check_space(&mut self, item: &str, free_bytes: u64, size_bytes: u64) {
        if free_bytes < size_bytes / 20 {
            let place = if item.is_empty() { &self.name } else { item };
            self.raise_for(
                &SPACE_LOW,
                item,
                format!("{place} has {} of {} free", bytes(free_bytes), bytes(size_bytes)),
            );
        }
    }

    /// Merges the parts into one subject for each kind and name, sorted by those.
    pub fn merged(parts: Vec<Self>) -> Vec<Self> {
        let mut by_name = BTreeMap::new();
        for part in parts {
            match by_name.entry((part.kind, part.name.clone())) {
                Entry::Vacant(entry) => _ = entry.insert(part),
                Entry::Occupied(entry) => entry.into_mut().merge(part),
            }
        }
        by_name.into_values().collect()
    }

    /// Adds what another daemon reports about the same subject. Where the reports conflict, `self` wins.
    fn merge(&mut self, mut other: Self) {
        if self.state.is_empty() {
            self.state = other.state;
        }
        other.properties.append(&mut self.properties);
        self.properties = other.properties;
        other.conditions.into_iter().for_each(|condition| self.add(condition));
        self.progress = self.progress.take().or(other.progress);
        other
            .samples
            .retain(|new| !self.samples.iter().any(|old| old.name == new.name && old.labels == new.labels));
        self.samples.extend(other.samples);
    }
}

/// Serializes timestamps as RFC 3339 text.
pub(crate) mod rfc3339 {
    use jiff::Timestamp;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(time: &Timestamp, to: S) -> Result<S::Ok, S::Error> {
        // A fixed width, so that the texts sort as the times do.
        to.collect_str(&format_args!("{time:.9}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Timestamp, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}
