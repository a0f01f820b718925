//! What is wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::report::{Operation, Role};

/// A score that no other outweighs.
pub const INFINITY: i32 = 1_000_000;

/// What is to run, and where it may.
#[derive(Clone, Debug, Default)]
pub struct Configuration {
    /// Everything that an agent runs, also in groups and clones.
    pub primitives: Vec<Primitive>,
    /// Everything that has a place of its own, in the order of preference.
    pub units: Vec<Unit>,
    /// Which nodes.
    pub locations: Vec<Location>,
    /// With or without each other.
    pub colocations: Vec<Colocation>,
    /// What first.
    pub orders: Vec<Order>,
    /// Nodes on which nothing is to run.
    pub standby: BTreeSet<String>,
    /// `maintenance-mode`: nobody is told anything.
    pub is_in_maintenance: bool,
    /// `stonith-action`: what fence agents are told to do, `reboot` or `off`.
    pub fence_action: &'static str,
    /// `stonith-enabled=false`.
    pub is_fencing_disabled: bool,
    /// `startup-fencing=false`.
    pub trusts_unseen_nodes: bool,
}

/// One resource.
#[derive(Clone, Debug)]
pub struct Primitive {
    /// Its name.
    pub id: String,
    /// `ocf`, `systemd`, …
    pub class: String,
    /// Of an OCF agent: `heartbeat`.
    pub provider: Option<String>,
    /// The agent's name.
    pub agent: String,
    /// What the agent is told.
    pub parameters: BTreeMap<String, String>,
    /// How long an operation may take, where that is not `default-action-timeout`.
    pub timeouts: BTreeMap<Operation, Duration>,
    /// How it is watched.
    pub monitors: Vec<Recurring>,
    /// `resource-stickiness`: what a move must gain.
    pub stickiness: i32,
    /// `migration-threshold`: so many failures drive it from a node; 0 is never.
    pub migration_threshold: u32,
    /// `failure-timeout`: after so long a failure is forgotten.
    pub failure_timeout: Option<Duration>,
    /// False with `requires=nothing` or `requires=quorum`.
    pub requires_fencing: bool,
}

/// A monitor that is repeated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Recurring {
    /// From the end of one to the next.
    pub interval: Duration,
    /// How long it may take.
    pub timeout: Duration,
    /// Only while it has this role; none for any.
    pub role: Option<Role>,
}

/// What is placed as one: a primitive or a group, once or cloned.
#[derive(Clone, Debug)]
pub struct Unit {
    /// The outermost name.
    pub id: String,
    /// The name of the group in a clone, if it has one.
    pub inner: Option<String>,
    /// Indices of primitives, first to be started first.
    pub members: Vec<usize>,
    /// On how many nodes.
    pub copies: Copies,
    /// `target-role`: not more than this.
    pub target: Role,
    /// `is-managed`: whether anything is done about it.
    pub is_managed: bool,
}

/// On how many nodes at a time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Copies {
    /// One.
    Once,
    /// On each, but not more than `clone-max`.
    Clone(usize),
    /// The same, and so many of them are promoted.
    Promotable(usize, usize),
}

/// A constraint's end: a unit, in a role.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Side {
    /// Index of the unit.
    pub unit: usize,
    /// In at least this role.
    pub role: Role,
}

/// `location`.
#[derive(Clone, Debug)]
pub struct Location {
    /// What, and in which role it likes it there.
    pub what: Side,
    /// The node.
    pub node: String,
    /// How much.
    pub score: i32,
}

/// `colocation`: `what` goes where `with` is.
#[derive(Clone, Debug)]
pub struct Colocation {
    /// Placed second.
    pub what: Side,
    /// Placed first.
    pub with: Side,
    /// How much.
    pub score: i32,
}

/// How binding an order is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Without the first there is no second.
    Mandatory,
    /// Only if both are to be done.
    Optional,
}

/// `order`: `first` reaches its role before `then` does, and leaves it after.
#[derive(Clone, Debug)]
pub struct Order {
    /// First up, last down.
    pub first: Side,
    /// Last up, first down.
    pub then: Side,
    /// How binding.
    pub kind: Kind,
    /// Also on the way down.
    pub is_symmetrical: bool,
}

impl Configuration {
    /// The same where nothing may run, but for what `stays` as it is.
    #[must_use]
    pub fn halted(&self, stays: impl Fn(&Primitive) -> bool) -> Self {
        let mut halted = self.clone();
        // Constraints refer to units by index, so none is removed.
        for unit in &mut halted.units {
            unit.members.retain(|member| !stays(&self.primitives[*member]));
            unit.target = Role::Stopped;
        }
        halted
    }

    /// Whether the cluster may start, stop, promote or demote a primitive on a node.
    pub fn is_managed(&self, id: &str, node: &str) -> bool {
        let has_it = |unit: &&Unit| unit.members.iter().any(|member| self.primitives[*member].id == id);
        !self.is_paused(id, node) && self.units.iter().find(has_it).is_none_or(|unit| unit.is_managed)
    }

    /// Whether maintenance suspends a primitive's recurring monitors on a node.
    pub fn is_paused(&self, _id: &str, _node: &str) -> bool {
        self.is_in_maintenance
    }

    /// The primitive of this name.
    pub fn primitive(&self, id: &str) -> Option<&Primitive> {
        self.primitives.iter().find(|primitive| primitive.id == id)
    }

    /// What a name stands for: a primitive, or all that are in a group or a clone.
    pub fn below(&self, name: &str) -> BTreeSet<&str> {
        let is_meant = |unit: &&Unit| unit.id == name || unit.inner.as_deref() == Some(name);
        let members = self.units.iter().filter(is_meant).flat_map(|unit| &unit.members);
        let members = members.map(|member| &self.primitives[*member]);
        members.chain(self.primitive(name)).map(|primitive| &*primitive.id).collect()
    }
}

impl Primitive {
    /// Whether it can stay where there is no majority: it does nothing before there is one again, and what others do meanwhile it is told.
    pub fn waits_for_majority(&self) -> bool {
        let mounts_gfs2 = self.parameters.get("fstype").is_some_and(|kind| kind == "gfs2");
        self.is_lock_manager() || self.class == "ocf" && self.agent == "Filesystem" && mounts_gfs2
    }

    /// Whether it is the cluster's own lock manager.
    pub fn is_lock_manager(&self) -> bool {
        self.class == "ocf" && self.agent == "controld"
    }

    /// What would make a running one another one: its agent and what that is told.
    pub fn fingerprint(&self) -> u64 {
        // FNV-1a: nodes with different releases have to agree.
        let words = [&self.class, &self.agent].into_iter().chain(&self.provider);
        let words = words.chain(self.parameters.iter().flat_map(|(name, value)| [name, value]));
        words.flat_map(|word| word.bytes().chain([0])).fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        })
    }
}
