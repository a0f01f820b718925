//! The scheduler's result.

use std::time::Duration;

use cluster_model::{Attributes, Role, Score};

#[derive(Clone, Debug, Default)]
pub struct Transition {
    /// The actions that are both required and runnable. Their inputs form no cycle.
    pub actions: Vec<Action>,
    /// The lines of Pacemaker's "Transition Summary".
    pub changes: Vec<Change>,
    /// One for each primitive instance.
    pub placements: Vec<Placement>,
    /// The final scores, as `crm_simulate --show-scores` prints them.
    pub scores: Vec<NodeScore>,
    /// When the result may change although the input has not, in seconds since 1970.
    pub recheck_s: Option<i64>,
    /// Problems of the configuration or the status that the scheduler worked around.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Action {
    pub kind: ActionKind,
    /// The indices of the actions that must have succeeded first.
    pub inputs: Vec<usize>,
    /// It still runs after the transition was aborted, as the notifications after an action do.
    pub survives_abort: bool,
}

#[derive(Clone, Debug)]
pub enum ActionKind {
    Agent(AgentAction),
    /// Ends a recurring operation.
    Cancel(AgentAction),
    /// Only orders other actions. `resource` is the id of a resource or an instance that it belongs to.
    Pseudo {
        name: String,
        resource: Option<String>,
    },
    Fence(FenceAction),
    /// Lets a node that has asked to shut down do so.
    Shutdown {
        node: String,
    },
    /// Removes fail counts and failure records. `resource` is the id in the node's history.
    ClearFailures {
        resource: String,
        node: String,
    },
    /// Removes a resource's history, so that it is probed again or, if it is an orphan, forgotten.
    DeleteHistory {
        resource: String,
        node: String,
    },
    /// Removes a shutdown lock that is over, with the resource's history on that node.
    Unlock {
        resource: String,
        node: String,
    },
}

/// A call of a resource agent.
#[derive(Clone, Debug)]
pub struct AgentAction {
    /// The id in the node's history: with the suffix `:N` only in a unique clone.
    pub resource: String,
    pub node: String,
    /// `monitor`, `start`, `notify` and so on.
    pub action: String,
    pub interval: Duration,
    /// Any other exit code invalidates the transition.
    pub expected_code: i32,
    /// The meta-attributes that only the scheduler knows, without the prefix `CRM_meta_`: `clone`,
    /// `migrate_source`, `migrate_target` and all `notify_*`.
    pub meta: Attributes,
}

#[derive(Clone, Debug)]
pub struct FenceAction {
    pub node: String,
    /// `reboot`, `off`, or `on` for unfencing.
    pub action: &'static str,
    pub reason: String,
    /// `priority-fencing-delay`, if it applies to this node.
    pub delay: Duration,
    /// The transient attributes that the node gets when unfencing has succeeded, apart from `#node-unfenced`.
    pub attributes: Attributes,
}

impl FenceAction {
    pub fn is_unfencing(&self) -> bool {
        self.action == "on"
    }
}

/// What happens to a node or a primitive instance.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Change {
    Fence {
        node: String,
        action: &'static str,
        reason: String,
    },
    Shutdown {
        node: String,
    },
    Resource {
        /// `Start`, `Stop`, `Move`, `Migrate`, `Restart`, `Recover`, `Reload`, `Promote`, `Demote` or `Re-promote`.
        verb: &'static str,
        /// With the suffix `:N` inside a clone.
        resource: String,
        /// The roles and nodes, as in `Unpromoted -> Promoted node1`.
        details: String,
        /// The text after "due to".
        reason: Option<String>,
        is_blocked: bool,
    },
}

/// Where a primitive instance is to run, and why.
#[derive(Clone, Debug)]
pub struct Placement {
    /// With the suffix `:N` inside a clone.
    pub resource: String,
    /// The id in the configuration.
    pub name: String,
    pub node: Option<String>,
    pub role: Role,
    /// In plain words, why it does not run after this transition, or is not promoted.
    pub obstacle: Option<String>,
    /// Filled only by [`explain`](crate::explain).
    pub contributions: Vec<Contribution>,
}

/// A reason for a node's score.
#[derive(Clone, Debug)]
pub struct Contribution {
    pub node: String,
    pub score: Score,
    /// Whether it counts for the promotion rather than the placement.
    pub is_for_promotion: bool,
    /// In plain words, with the id of the constraint if there is one.
    pub cause: String,
}

#[derive(Clone, Debug)]
pub struct NodeScore {
    /// With the suffix `:N` inside a clone.
    pub resource: String,
    /// `None` for the promotion score of an instance that has no node.
    pub node: Option<String>,
    pub score: Score,
    pub is_for_promotion: bool,
}
