//! The agent actions that the controller and the executor tell apart.

use cluster_manager_api::{Level, Verb};

/// Tasks, calls and records carry an action's name, because an agent may have actions of its own.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ActionType {
    Monitor,
    Start,
    Stop,
    Promote,
    Demote,
    Notify,
    MigrateTo,
    MigrateFrom,
    /// `reload` or `reload-agent`.
    Reload,
    /// Pacemaker's stand-in for the operation of a failure that no operation has found.
    AsyncMonitor,
    /// An action of the agent's own, which can only recur.
    Other,
}

impl ActionType {
    pub const MONITOR: &str = "monitor";
    pub const NOTIFY: &str = "notify";
    pub const ASYNC_MONITOR: &str = "asyncmon";

    pub fn of(name: &str) -> Self {
        match name {
            Self::MONITOR => Self::Monitor,
            "start" => Self::Start,
            "stop" => Self::Stop,
            "promote" => Self::Promote,
            "demote" => Self::Demote,
            Self::NOTIFY => Self::Notify,
            "migrate_to" => Self::MigrateTo,
            "migrate_from" => Self::MigrateFrom,
            "reload" | "reload-agent" => Self::Reload,
            Self::ASYNC_MONITOR => Self::AsyncMonitor,
            _ => Self::Other,
        }
    }

    /// The verb that stands for it in a summary.
    pub fn verb(self) -> Verb {
        match self {
            Self::Start | Self::MigrateFrom => Verb::Start,
            Self::Stop | Self::MigrateTo => Verb::Stop,
            Self::Promote => Verb::Promote,
            Self::Demote => Verb::Demote,
            Self::Monitor | Self::Notify | Self::Reload | Self::AsyncMonitor | Self::Other => Verb::Monitor,
        }
    }

    /// As in Pacemaker, a notification has no effect on a resource's state, whatever its result.
    pub fn affects_state(self) -> bool {
        self != Self::Notify
    }

    pub fn can_recur(self) -> bool {
        matches!(self, Self::Monitor | Self::AsyncMonitor | Self::Other)
    }

    /// The level that it raises a resource to. A migration counts from its first step.
    pub fn entered_level(self) -> Option<Level> {
        match self {
            Self::Start | Self::MigrateTo => Some(Level::Started),
            Self::Promote => Some(Level::Promoted),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_model::Operation;

    use super::*;

    #[test]
    fn every_standard_action_has_a_type() {
        for name in Operation::STANDARD_ACTIONS {
            assert_ne!(ActionType::of(name), ActionType::Other, "{name}");
        }
    }

    #[test]
    fn an_agents_own_action_is_not_taken_for_one_with_a_similar_name() {
        for name in ["reload-rules", "migrate_logs"] {
            assert_eq!(ActionType::of(name), ActionType::Other);
        }
    }
}
