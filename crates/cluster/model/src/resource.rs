//! Primitives, groups and clones.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::operation::Operation;
use crate::rule::{AttributeSet, Attributes};
use crate::score::Score;

/// A resource's role, in Pacemaker's order. Only instances of a promotable clone are unpromoted or promoted.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Role {
    Stopped,
    Started,
    Unpromoted,
    Promoted,
}

/// `target-role`. `Started` and `Promoted` both leave the choice to the scheduler.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum TargetRole {
    #[default]
    Unrestricted,
    Stopped,
    Unpromoted,
}

/// `requires`: what must hold before the resource may start.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Requires {
    Nothing,
    Quorum,
    Fencing,
    Unfencing,
}

/// `multiple-active`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum MultipleActive {
    #[default]
    StopStart,
    StopOnly,
    StopUnexpected,
    Block,
}

/// The meta-attributes of every kind of resource, after inheritance from parents, templates and defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct ResourceOptions {
    pub priority: Score,
    pub target_role: TargetRole,
    /// `is-managed`. Maintenance does not change this field.
    pub is_managed: bool,
    /// `maintenance`.
    pub is_in_maintenance: bool,
    /// An unsupported setting affects the resource or one that it depends on, so it must be left as it is.
    pub is_held: bool,
    /// Such a setting is in the primitive's own definition or, for a fence device, in the fencing topology. A fence
    /// device that is merely held still fences, but this one must not.
    pub is_doubtful: bool,
    /// `resource-stickiness`; `None` for the default, which is 1 in a clone and 0 elsewhere.
    pub stickiness: Option<Score>,
    /// `None` for the default, which depends on the class and on the cluster's fencing.
    pub requires: Option<Requires>,
    /// Zero disables the threshold.
    pub migration_threshold: Score,
    /// Zero if failures never expire.
    pub failure_timeout: Duration,
    pub multiple_active: MultipleActive,
    /// `allow-migrate`.
    pub allows_migration: bool,
    /// `allow-unhealthy-nodes`.
    pub allows_unhealthy_nodes: bool,
    /// `notify`.
    pub notifies: bool,
    /// `restart-type=restart`, from Pacemaker 1: even an optional order restarts the resource.
    pub restarts_with_dependencies: bool,
    /// All meta-attributes as text, for the agent's environment.
    pub meta: Attributes,
}

/// A resource agent, such as `ocf:heartbeat:IPaddr2` or `systemd:nginx`.
#[derive(Clone, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Agent {
    pub class: String,
    pub provider: Option<String>,
    /// The attribute `type`.
    pub name: String,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Resource {
    Primitive(Primitive),
    Group(Group),
    Clone(CloneSet),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Primitive {
    pub id: String,
    pub description: Option<String>,
    pub agent: Agent,
    pub options: ResourceOptions,
    /// In the order of precedence, including those of its template and its parents.
    pub parameters: Vec<AttributeSet>,
    /// The parameters that its own sets spell out, without those of its template and its parents.
    pub own_parameters: Attributes,
    pub utilization: Vec<AttributeSet>,
    /// Its `<op>`s, followed by the [standard actions](Operation::STANDARD_ACTIONS) that have none.
    pub operations: Vec<Operation>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Group {
    pub id: String,
    pub description: Option<String>,
    pub options: ResourceOptions,
    /// `ordered`.
    pub is_ordered: bool,
    /// `collocated`.
    pub is_colocated: bool,
    pub members: Vec<Primitive>,
}

/// A `<clone>` or a `<master>`.
#[derive(Clone, Debug, PartialEq)]
pub struct CloneSet {
    pub id: String,
    pub description: Option<String>,
    pub options: ResourceOptions,
    /// `clone-max`; `None` for the number of nodes.
    pub max: Option<usize>,
    /// `clone-node-max`.
    pub node_max: usize,
    /// `clone-min`.
    pub min: usize,
    /// `globally-unique`.
    pub is_unique: bool,
    /// `ordered`.
    pub is_ordered: bool,
    /// `interleave`.
    pub is_interleaved: bool,
    pub is_promotable: bool,
    pub promoted_max: usize,
    pub promoted_node_max: usize,
    /// A primitive or a group.
    pub child: Box<Resource>,
}

impl Default for ResourceOptions {
    fn default() -> Self {
        Self {
            priority: Score::ZERO,
            target_role: TargetRole::default(),
            is_managed: true,
            is_in_maintenance: false,
            is_held: false,
            is_doubtful: false,
            stickiness: None,
            requires: None,
            migration_threshold: Score::INFINITY,
            failure_timeout: Duration::ZERO,
            multiple_active: MultipleActive::default(),
            allows_migration: false,
            allows_unhealthy_nodes: false,
            notifies: false,
            restarts_with_dependencies: false,
            meta: Attributes::new(),
        }
    }
}

impl Resource {
    pub fn id(&self) -> &str {
        match self {
            Self::Primitive(Primitive { id, .. })
            | Self::Group(Group { id, .. })
            | Self::Clone(CloneSet { id, .. }) => id,
        }
    }

    pub fn options(&self) -> &ResourceOptions {
        match self {
            Self::Primitive(Primitive { options, .. })
            | Self::Group(Group { options, .. })
            | Self::Clone(CloneSet { options, .. }) => options,
        }
    }

    /// Its primitives, in the order in which they start.
    pub fn primitives(&self) -> &[Primitive] {
        match self {
            Self::Primitive(primitive) => std::slice::from_ref(primitive),
            Self::Group(group) => &group.members,
            Self::Clone(clone) => clone.child.primitives(),
        }
    }

    pub fn primitives_mut(&mut self) -> &mut [Primitive] {
        match self {
            Self::Primitive(primitive) => std::slice::from_mut(primitive),
            Self::Group(group) => &mut group.members,
            Self::Clone(clone) => clone.child.primitives_mut(),
        }
    }

    pub fn as_clone(&self) -> Option<&CloneSet> {
        match self {
            Self::Clone(clone) => Some(clone),
            _ => None,
        }
    }

    /// Its own id and those of everything in it, each with the primitives that the id stands for.
    pub fn names(&self) -> impl Iterator<Item = (&str, &[Primitive])> {
        let collectives = [Some(self), self.as_clone().map(|clone| &*clone.child)].into_iter().flatten();
        let collectives = collectives.filter(|resource| !matches!(resource, Self::Primitive(_)));
        let members = self.primitives().iter().map(|member| (&*member.id, std::slice::from_ref(member)));
        collectives.map(|resource| (resource.id(), resource.primitives())).chain(members)
    }
}

impl Primitive {
    pub fn operation(&self, name: &str, interval: Duration) -> Option<&Operation> {
        self.operations.iter().find(|operation| operation.name == name && operation.interval == interval)
    }

    pub fn is_fence_device(&self) -> bool {
        self.agent.class == "stonith"
    }

    /// Whether it stands for the cluster daemon's own lock manager.
    pub fn is_lock_manager(&self) -> bool {
        self.agent.class == "ocf" && self.agent.name == "controld"
    }
}

impl fmt::Display for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.provider {
            Some(provider) => write!(f, "{}:{provider}:{}", self.class, self.name),
            None => write!(f, "{}:{}", self.class, self.name),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Stopped => "Stopped",
            Self::Started => "Started",
            Self::Unpromoted => "Unpromoted",
            Self::Promoted => "Promoted",
        })
    }
}
