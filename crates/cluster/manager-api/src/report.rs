//! A node's report on its resources and attributes.
//!
//! Each resource has a summary, from which the controller and the status work, and a [`History`] for the scheduler.

use std::collections::BTreeMap;

use cluster_model::{Agent, OperationRecord};
use serde::{Deserialize, Serialize};

/// A node's resources, by the id of the primitive or of the unique clone instance. One that is missing has not
/// been probed.
pub type Report = BTreeMap<String, Instance>;

/// A node's transient attributes, by name. Fail counts are part of the [`Report`] instead.
pub type NodeAttributes = BTreeMap<String, Attribute>;

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Attribute {
    /// The latest value, which `attrd_updater --query` prints.
    pub value: Option<String>,
    /// The value in the CIB's status. It lags by the attribute's delay, and a private attribute has none.
    pub published: Option<String>,
}

/// How far a resource has been brought up. `Started` includes unpromoted.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Level {
    #[default]
    Stopped,
    Started,
    Promoted,
}

/// The actions that a summary tells apart. Any other action appears as the one with the same effect.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Verb {
    Monitor,
    Start,
    Stop,
    Promote,
    Demote,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Condition {
    #[default]
    Good,
    /// The resource has not been probed yet.
    Unknown,
    /// The resource has failed, and may be partly active.
    Failed,
    /// A stop failed, so the resource may still be active.
    Stuck,
    /// The agent is not installed, or says that the resource cannot run on this node.
    Absent,
}

/// A failed operation.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OpResult {
    pub operation: Verb,
    /// Zero unless it recurs.
    pub interval_ms: u64,
    /// When it began, in seconds since 1970.
    pub at_s: u64,
    pub took_ms: u64,
    /// The agent's exit code; `None` after a timeout.
    pub status: Option<i32>,
    /// The end of the agent's output.
    #[serde(rename = "said")]
    pub output: String,
}

/// A primitive on a node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Instance {
    /// The level before the running operation.
    #[serde(rename = "role")]
    pub level: Level,
    pub condition: Condition,
    /// It was stopped after a failure, and has not been started since.
    pub is_recovering: bool,
    pub running: Option<Verb>,
    /// The fail count.
    pub failures: u32,
    /// The latest failure since the last cleanup.
    pub failure: Option<OpResult>,
    pub promotion_score: Option<i32>,
    /// The [fingerprint](crate::fingerprint) of the definition that it was started with.
    pub fingerprint: u64,
    /// `None` where the summary says it all: after a probe that found nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

/// The last operation, the last failure, and the last result of each recurring operation.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct History {
    pub agent: Agent,
    pub operations: Vec<OperationRecord>,
    /// The latest results, oldest first and without digests, so that a client that polls misses none of a quick
    /// recovery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent: Vec<OperationRecord>,
}

impl Verb {
    pub fn name(self) -> &'static str {
        match self {
            Self::Monitor => "monitor",
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Promote => "promote",
            Self::Demote => "demote",
        }
    }

    /// The level after its success; `None` if it changes nothing.
    pub fn leads_to(self) -> Option<Level> {
        match self {
            Self::Monitor => None,
            Self::Start | Self::Demote => Some(Level::Started),
            Self::Stop => Some(Level::Stopped),
            Self::Promote => Some(Level::Promoted),
        }
    }
}

impl Instance {
    /// An instance that has not been probed.
    pub fn unknown() -> Self {
        Self { condition: Condition::Unknown, ..Self::default() }
    }

    /// The highest level that it may have at this moment.
    pub fn at_most(&self) -> Level {
        match self.condition {
            Condition::Stuck | Condition::Unknown => Level::Promoted,
            _ => self.level.max(self.running.and_then(Verb::leads_to).unwrap_or_default()),
        }
    }

    /// The level that it certainly has.
    pub fn at_least(&self) -> Level {
        let mut records = self.history.iter().flat_map(|history| &history.operations);
        match self.condition {
            // The source of a migration keeps its level until its stop, but the resource has left.
            _ if records.any(|record| record.action == "migrate_to" && !record.is_last_failure) => {
                Level::Stopped
            }
            Condition::Good => self.level.min(self.running.and_then(Verb::leads_to).unwrap_or(self.level)),
            _ => Level::Stopped,
        }
    }
}
