//! The resource scheduler: a pure function from a cluster's configuration and status to a [`Transition`], the
//! graph of actions that brings the cluster to the configured state. It decides as Pacemaker 2.1 does.

#![forbid(unsafe_code)]

mod state;
mod transition;

pub use state::{ClusterState, FailCount, FailedAction, NodeState, ResourceKind, ResourceState};
pub use transition::{
    Action, ActionKind, AgentAction, Change, Contribution, FenceAction, NodeScore, Placement, Transition,
};
