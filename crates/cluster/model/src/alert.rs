//! Alerts: the programs that are told of cluster events.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::rule::Attributes;

/// An enabled `<alert>` with one of its recipients.
#[derive(Clone, Debug, PartialEq)]
pub struct Alert {
    pub id: String,
    pub path: String,
    /// Empty if the alert has no recipient.
    pub recipient: String,
    pub timeout: Duration,
    pub timestamp_format: String,
    /// The instance attributes, which the agent gets as environment variables.
    pub environment: Attributes,
    pub selection: AlertSelection,
}

/// A `<select>`. [`Default`] selects what an alert without one gets.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertSelection {
    pub has_nodes: bool,
    pub has_fencing: bool,
    pub has_resources: bool,
    /// The names of transient attributes. An empty set stands for all.
    pub attributes: Option<BTreeSet<String>>,
}

impl Alert {
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
    pub const DEFAULT_TIMESTAMP_FORMAT: &str = "%H:%M:%S.%06N";
}

impl Default for AlertSelection {
    fn default() -> Self {
        Self { has_nodes: true, has_fencing: true, has_resources: true, attributes: None }
    }
}
