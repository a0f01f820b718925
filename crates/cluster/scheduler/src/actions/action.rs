//! An action while the plan is being made.

use std::ops::{Index, IndexMut};
use std::rc::Rc;

pub use cluster_model::OrderedAction as Step;
use cluster_model::{Attributes, exit_code};

use super::Plan;
use crate::cluster::{NodeId, ResourceId};

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ActionId(pub usize);

pub const START: Task<'static> = Task::Do(Step::Start);
pub const STOP: Task<'static> = Task::Do(Step::Stop);
pub const PROMOTE: Task<'static> = Task::Do(Step::Promote);
pub const DEMOTE: Task<'static> = Task::Do(Step::Demote);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Task<'a> {
    /// For a group or a clone, the milestone before any of its primitives takes the step.
    Do(Step),
    /// The milestone after all primitives of a group or a clone have taken the step.
    Done(Step),
    /// The milestone before a round of notifications.
    Announce(Phase, Step),
    /// The milestone after a round of notifications.
    Announced(Phase, Step),
    Notify(Phase, Step),
    Probe,
    /// An operation's name, and its interval in milliseconds.
    Recurring(&'a str, u64),
    Cancel(&'a str, u64),
    MigrateTo,
    MigrateFrom,
    Reload,
    ClearFailures,
    DeleteHistory,
    Unlock,
    Fence,
    Unfence,
    Shutdown,
    /// The milestone after the stops that free a node's capacity.
    CapacityFreed,
    /// A milestone of the order with this id. It is runnable if that many of its inputs are.
    Enough(&'a str, usize),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    Pre,
    Post,
}

/// Why an action is required, or cannot run.
#[derive(Clone)]
pub enum Reason {
    Text(&'static str),
    Fencing(String),
    Required(ActionId),
    Unrunnable(ActionId),

    ColocatedWith(ResourceId),
}

pub struct Action<'a> {
    pub resource: Option<ResourceId>,
    pub task: Task<'a>,
    pub node: Option<NodeId>,
    pub is_required: bool,
    pub is_runnable: bool,
    /// It only orders others: a milestone, a stop that fencing implies, or a start that a migration replaces.
    pub is_pseudo: bool,
    /// It is part of a live migration that is still possible.
    pub is_migratable: bool,
    /// It is in the graph even if it is optional, because required actions are ordered through it.
    pub is_kept: bool,
    /// Another action has made it needless.
    pub is_superseded: bool,
    /// It is the stop that ends a migration from an earlier transition, and causes no new start.
    pub ends_migration: bool,
    pub reason: Option<Reason>,
    pub expected_code: i32,
    pub meta: Vec<Rc<Attributes>>,
    /// Indices of the edges that lead to it.
    pub before: Vec<usize>,
    pub after: Vec<usize>,
}

impl<'a> Action<'a> {
    pub fn new(resource: Option<ResourceId>, task: Task<'a>, node: Option<NodeId>) -> Self {
        Self {
            resource,
            task,
            node,
            is_required: false,
            is_runnable: true,
            is_pseudo: false,
            is_migratable: false,
            is_kept: false,
            is_superseded: false,
            ends_migration: false,
            reason: None,
            expected_code: exit_code::SUCCESS,
            meta: Vec::new(),
            before: Vec::new(),
            after: Vec::new(),
        }
    }
}

impl<'a> Task<'a> {
    /// Pacemaker's name for it.
    pub fn name(self) -> &'a str {
        match self {
            Self::Do(Step::Start) => "start",
            Self::Do(Step::Stop) => "stop",
            Self::Do(Step::Promote) => "promote",
            Self::Do(Step::Demote) => "demote",
            Self::Done(Step::Start) => "running",
            Self::Done(Step::Stop) => "stopped",
            Self::Done(Step::Promote) => "promoted",
            Self::Done(Step::Demote) => "demoted",
            Self::Announce(..) | Self::Notify(..) => "notify",
            Self::Announced(..) => "notified",
            Self::Probe => "monitor",
            Self::Recurring(name, _) | Self::Cancel(name, _) => name,
            Self::MigrateTo => "migrate_to",
            Self::MigrateFrom => "migrate_from",
            Self::Reload => "reload-agent",
            Self::ClearFailures => "clear_failcount",
            Self::DeleteHistory => "delete",
            Self::Unlock => "lrm_delete",
            Self::Fence | Self::Unfence => "stonith",
            Self::Shutdown => "do_shutdown",
            Self::CapacityFreed => "load_stopped",
            Self::Enough(..) => "one-or-more",
        }
    }
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pre => "pre",
            Self::Post => "post",
        }
    }

    /// The milestone of the step that this phase adjoins.
    pub fn milestone(self, step: Step) -> Task<'static> {
        match self {
            Self::Pre => Task::Do(step),
            Self::Post => Task::Done(step),
        }
    }
}

impl<'a> Index<ActionId> for Plan<'a> {
    type Output = Action<'a>;

    fn index(&self, id: ActionId) -> &Action<'a> {
        &self.actions[id.0]
    }
}

impl<'a> IndexMut<ActionId> for Plan<'a> {
    fn index_mut(&mut self, id: ActionId) -> &mut Action<'a> {
        &mut self.actions[id.0]
    }
}
