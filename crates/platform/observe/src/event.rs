//! Events. The doc comments are the descriptions in the JSON Schema.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::model::{Condition, Daemon, Kind, SCHEMA_VERSION, Severity, Subject, rfc3339};

/// Something that has happened to a subject.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Event {
    /// Incremented when a field is removed or changes its meaning.
    pub schema_version: u32,
    /// When the event happened (RFC 3339, UTC).
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub time: Timestamp,
    /// The type of the event.
    pub event: EventType,
    /// The event's urgency.
    pub severity: Severity,
    /// The subject's kind.
    pub kind: Kind,
    /// The subject's name.
    pub name: String,
    /// A description for people; the wording may change.
    pub message: String,
    /// The subject's properties after the event.
    pub properties: BTreeMap<String, String>,
    /// The condition that was raised or cleared.
    pub condition: Option<Condition>,
    /// The daemon that the event comes from, or is about.
    pub daemon: Daemon,
    /// Counts from 1 in each run of a daemon. Null if the reader observed the event, such as the daemon's death.
    pub sequence: Option<u64>,
}

/// The types of event.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EventType {
    /// A subject has appeared or has a new state.
    StateChanged,
    /// A subject is gone.
    Removed,
    /// A condition holds from now on.
    ConditionRaised,
    /// A condition no longer holds.
    ConditionCleared,
    /// A fence agent has fenced the node that the property `node` names.
    NodeFenced,
    /// A daemon has started.
    DaemonStarted,
    /// A daemon is ending in an orderly way.
    DaemonStopped,
    /// The reader fell so far behind that events were overwritten; the property `count` says how many.
    EventsLost,
}

impl Event {
    /// An informational event about the daemon itself, with the current time.
    pub(crate) fn new(daemon: &Daemon, event: EventType, message: String) -> Self {
        Self {
            schema_version: SCHEMA_VERSION,
            time: Timestamp::now(),
            event,
            severity: Severity::Info,
            kind: Kind::Daemon,
            name: daemon.to_string(),
            message,
            properties: BTreeMap::new(),
            condition: None,
            daemon: daemon.clone(),
            sequence: None,
        }
    }

    /// An informational event about a subject, with its state as the message.
    pub(crate) fn about(daemon: &Daemon, event: EventType, subject: &Subject) -> Self {
        let kind = subject.kind;
        let name = subject.name.clone();
        let properties = subject.properties.clone();
        Self { kind, name, properties, ..Self::new(daemon, event, subject.state.clone()) }
    }

    /// The events that lead from the conditions `before` to those of `subject`.
    pub(crate) fn of_conditions(daemon: &Daemon, before: &[Condition], subject: &Subject) -> Vec<Self> {
        let event = |event, severity, message, condition: &Condition| Self {
            severity,
            message,
            condition: Some(condition.clone()),
            ..Self::about(daemon, event, subject)
        };
        let cleared = only_in(before, &subject.conditions).map(|old| {
            let message = format!("{} {}", old.code, old.item).trim_end().to_owned() + " cleared";
            event(EventType::ConditionCleared, Severity::Ok, message, old)
        });
        let raised = only_in(&subject.conditions, before).map(|new| {
            event(EventType::ConditionRaised, new.severity, format!("{}: {}", new.code, new.reason), new)
        });
        // Raised first: between the two, a reader must not take the subject for healthy.
        raised.chain(cleared).collect()
    }
}

fn only_in<'a>(these: &'a [Condition], those: &'a [Condition]) -> impl Iterator<Item = &'a Condition> {
    these.iter().filter(|this| !those.iter().any(|that| that.is_same(this)))
}
