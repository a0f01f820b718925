//! A resource, or an instance of one, in the working model.

use std::time::Duration;

use cluster_model::{Agent, CloneSet, Group, Operation, Primitive, Requires, ResourceOptions, Role, Score};

use super::{NodeId, Note, Scores};

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ResourceId(pub usize);

#[derive(Clone, Copy)]
pub enum Kind<'a> {
    Primitive(&'a Primitive),
    /// A primitive that only the status knows.
    Removed(&'a Agent),
    Group(&'a Group),
    Clone(&'a CloneSet),
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Stage {
    Unassigned,
    /// Its primaries are being assigned. Meeting this stage again reveals a cycle of colocations.
    Assigning,
    Assigned,
}

/// An action that the history calls for, wherever the resource gets assigned.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Demand {
    Stop(NodeId),
    Demote(NodeId),
    /// The resource has migrated away from this node, which has not stopped it yet.
    StopAfterMigration(NodeId),
    ClearFailures(NodeId),
    /// Its shutdown lock on this node is over.
    Unlock(NodeId),
}

/// The plain fields are fixed when the resource is instantiated. Each of the last three belongs to one phase.
pub struct Resource<'a> {
    /// With the suffix `:N` inside a clone.
    pub id: String,
    pub name: &'a str,
    pub kind: Kind<'a>,
    pub options: &'a ResourceOptions,
    pub parent: Option<ResourceId>,
    pub root: ResourceId,
    pub children: Vec<ResourceId>,
    /// Its number, inside a clone.
    pub instance: Option<usize>,
    /// False in an anonymous clone, whose instances are interchangeable.
    pub is_unique: bool,
    pub requires: Requires,
    /// The resource that its meta-attribute `container` names.
    pub container: Option<ResourceId>,
    /// The resources whose container it is.
    pub contents: Vec<ResourceId>,
    pub state: State<'a>,
    pub preferences: Preferences,
    pub assignment: Assignment<'a>,
}

/// What the status phase finds out, starting from the configured options. Three fields can change later.
pub struct State<'a> {
    pub role: Role,
    pub running_on: Vec<NodeId>,
    pub known_on: Vec<NodeId>,
    /// The id under which its history was found.
    pub history_id: Option<&'a str>,
    /// The assignment can still clear it.
    pub is_managed: bool,
    pub is_in_maintenance: bool,
    pub is_orphan: bool,
    pub is_blocked: bool,
    pub is_failed: bool,
    pub is_failure_ignored: bool,
    /// Recovery needs a stop; a demotion is not enough.
    pub needs_full_recovery: bool,
    /// The actions phase also sets it, for a changed definition.
    pub is_start_pending: bool,
    pub pending: Option<(&'a str, NodeId)>,
    pub allows_migration: bool,
    /// The source and the target of a migration of which only `migrate_to` has run. The actions phase clears it if
    /// the migration cannot continue.
    pub partial_migration: Option<(NodeId, NodeId)>,
    pub failure_timeout: Duration,
    pub demands: Vec<Demand>,
}

/// What the assignment phase derives from constraints and promotion scores. No other phase changes it.
#[derive(Default)]
pub struct Preferences {
    /// Indices of the colocations in which it counts as the dependent.
    pub primaries: Vec<usize>,
    /// Indices of the colocations in which it counts as the primary.
    pub dependents: Vec<usize>,
    /// The nodes that `resource-discovery=never` excludes from probes.
    pub undiscovered_on: Vec<NodeId>,
    /// The only nodes that may probe and run it, by `resource-discovery=exclusive`.
    pub exclusive_to: Option<Vec<NodeId>>,
    /// In a promotable clone's instance, this becomes its own preference for promotion.
    pub priority: Score,
    /// The preference for promotion, including that of colocated resources.
    pub promotion_score: Option<Score>,
}

/// The decision of the assignment phase, and its reasons. Before that, the status phase can ban nodes and limit the
/// role. Afterwards, the role is only completed, or withdrawn from an instance that lacks an interleaved partner.
pub struct Assignment<'a> {
    pub scores: Scores,
    pub notes: Vec<Note<'a>>,
    pub stage: Stage,
    pub node: Option<NodeId>,
    /// `None` while nothing restricts it.
    pub next_role: Option<Role>,
}

impl State<'_> {
    pub fn demand(&mut self, demand: Demand) {
        if !self.demands.contains(&demand) {
            self.demands.push(demand);
        }
    }

    pub fn block(&mut self) {
        self.is_managed = false;
        self.is_blocked = true;
    }
}

impl<'a> Resource<'a> {
    pub fn is_primitive(&self) -> bool {
        matches!(self.kind, Kind::Primitive(_) | Kind::Removed(_))
    }

    pub fn is_group(&self) -> bool {
        matches!(self.kind, Kind::Group(_))
    }

    pub fn is_clone(&self) -> bool {
        matches!(self.kind, Kind::Clone(_))
    }

    pub fn primitive(&self) -> Option<&'a Primitive> {
        match self.kind {
            Kind::Primitive(primitive) => Some(primitive),
            _ => None,
        }
    }

    pub fn clone_set(&self) -> Option<&'a CloneSet> {
        match self.kind {
            Kind::Clone(clone) => Some(clone),
            _ => None,
        }
    }

    pub fn agent(&self) -> Option<&'a Agent> {
        match self.kind {
            Kind::Primitive(primitive) => Some(&primitive.agent),
            Kind::Removed(agent) => Some(agent),
            _ => None,
        }
    }

    pub fn is_promotable(&self) -> bool {
        self.clone_set().is_some_and(|clone| clone.is_promotable)
    }

    pub fn is_interleaved(&self) -> bool {
        self.clone_set().is_some_and(|clone| clone.is_interleaved)
    }

    pub fn is_fence_device(&self) -> bool {
        self.agent().is_some_and(|agent| agent.class == "stonith")
    }

    pub fn needs_fencing(&self) -> bool {
        self.requires >= Requires::Fencing
    }

    pub fn is_active(&self) -> bool {
        !self.state.running_on.is_empty()
    }

    /// The id by which nodes know it.
    pub fn agent_id(&self) -> &str {
        if self.is_unique { &self.id } else { self.name }
    }

    /// Its enabled operations.
    pub fn operations(&self) -> impl Iterator<Item = &'a Operation> + use<'a> {
        let all = self.primitive().into_iter().flat_map(|primitive| &primitive.operations);
        all.filter(|operation| operation.is_enabled)
    }

    pub fn operation(&self, name: &str, interval_ms: u64) -> Option<&'a Operation> {
        let interval = Duration::from_millis(interval_ms);
        self.operations().find(|operation| operation.interval == interval && operation.name == name)
    }
}
