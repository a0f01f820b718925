//! The resource scheduler: a pure function from a cluster's configuration and status to a [`Transition`], the
//! graph of actions that brings the cluster to the configured state. It decides as Pacemaker 3 does.
//!
//! The phases run in this order, and docs/design/scheduler.md describes them:
//!
//! 1. `status` finds the state of each node and resource.
//! 2. `assignment` chooses a node and a role for each primitive.
//! 3. `actions` lists what could be done, and marks what must be done.
//! 4. `ordering` orders the actions, and spreads "required" and "unrunnable" along the orders.
//! 5. `report` writes the graph, the summary and the reasons.

#![forbid(unsafe_code)]

mod actions;
mod assignment;
mod cluster;
mod ordering;
mod report;
mod state;
mod status;
mod transition;

use cluster_model::{Configuration, Status};

use crate::actions::Plan;
use crate::cluster::{Cluster, Detail};
pub use report::summary;
pub use state::{ClusterState, FailCount, FailedAction, NodeState, ResourceKind, ResourceState};
pub use transition::{
    Action, ActionKind, AgentAction, Change, Contribution, FenceAction, NodeScore, Placement, Transition,
};

/// The current state, without any decision. `now_s` is in seconds since 1970.
pub fn observe(configuration: &Configuration, status: &Status, now_s: i64) -> ClusterState {
    report::state(&status::interpret(configuration, status, now_s, Detail::Obstacles))
}

pub fn schedule(configuration: &Configuration, status: &Status, now_s: i64) -> Transition {
    decide(status::interpret(configuration, status, now_s, Detail::Obstacles))
}

/// Like [`schedule`], and also fills [`Transition::scores`] and [`Placement::contributions`].
pub fn explain(configuration: &Configuration, status: &Status, now_s: i64) -> Transition {
    decide(status::interpret(configuration, status, now_s, Detail::AllScores))
}

fn decide(mut cluster: Cluster<'_>) -> Transition {
    assignment::assign(&mut cluster);
    let mut plan = Plan::new(cluster);
    plan.order_by_configuration();
    plan.add_actions();
    plan.settle_orders();
    plan.add_notifications();
    report::transition(&plan)
}
