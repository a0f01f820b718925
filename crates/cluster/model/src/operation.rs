//! The settings of a resource's operations.

use std::time::Duration;

use crate::resource::Role;
use crate::rule::{AttributeSet, Attributes};

/// An `<op>` merged with `op_defaults`, or those defaults alone for an action that has no `<op>`.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// `None` if the resource has no such `<op>`.
    pub id: Option<String>,
    pub name: String,
    /// Zero unless it recurs.
    pub interval: Duration,
    pub timeout: Duration,
    /// The role in which a recurring operation runs.
    pub role: Option<Role>,
    /// `None` for the default, which depends on the action and on whether fencing is enabled.
    pub on_fail: Option<OnFail>,
    pub is_enabled: bool,
    /// `start-delay`, or the time until the next multiple of the interval after `interval-origin`.
    pub start_delay: Duration,
    /// All of its options as text, for the agent's environment.
    pub meta: Attributes,
    /// Further parameters, such as `OCF_CHECK_LEVEL`.
    pub parameters: Vec<AttributeSet>,
}

/// `on-fail`, in ascending severity.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum OnFail {
    Ignore,
    Demote,
    Restart,
    /// Restarts the resource that the meta-attribute `container` names.
    RestartContainer,
    /// Pacemaker 1's value, which bans the resource from the node.
    Migrate,
    Block,
    Stop,
    Standby,
    Fence,
}

impl Operation {
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);

    /// The actions for which every configured primitive has an entry with interval zero.
    pub const STANDARD_ACTIONS: [&str; 10] = [
        "monitor",
        "start",
        "stop",
        "promote",
        "demote",
        "notify",
        "migrate_to",
        "migrate_from",
        "reload",
        "reload-agent",
    ];

    /// An action without any settings.
    pub fn new(name: &str) -> Self {
        Self {
            id: None,
            name: name.to_owned(),
            interval: Duration::ZERO,
            timeout: Self::DEFAULT_TIMEOUT,
            role: None,
            on_fail: None,
            is_enabled: true,
            start_delay: Duration::ZERO,
            meta: Attributes::new(),
            parameters: Vec::new(),
        }
    }
}
