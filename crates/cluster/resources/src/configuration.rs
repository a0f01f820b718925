//! What is wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::fencing::Fencing;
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
    /// Nodes with `maintenance=true`.
    pub maintenance: BTreeSet<String>,
    /// The nodes that the CIB lists, in its order.
    pub nodes: Vec<String>,
    /// `symmetric-cluster=false`: a resource runs only on nodes that a location constraint names.
    pub is_opt_in: bool,
    /// The fence devices that may be used.
    pub fencing: Fencing,
    /// `maintenance-mode`: the cluster starts, stops, promotes and demotes nothing.
    pub is_in_maintenance: bool,
    /// `stonith-action`: what fence agents are told to do, `reboot` or `off`.
    pub fence_action: &'static str,
    /// `stonith-enabled=false`.
    pub is_fencing_disabled: bool,
    /// `startup-fencing=false`.
    pub trusts_unseen_nodes: bool,
    /// `dc-deadtime`: how long nodes get to appear before they are fenced.
    pub startup_timeout: Option<Duration>,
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
    /// The parameters that its own sets spell out, which is all that nodes of the first release pass.
    pub own_parameters: BTreeMap<String, String>,
    /// How long an operation may take, where that is not `default-action-timeout`.
    pub timeouts: BTreeMap<Operation, Duration>,
    /// How it is watched.
    pub monitors: Vec<MonitorOp>,
    /// `resource-stickiness`: what a move must gain.
    pub stickiness: i32,
    /// `migration-threshold`: so many failures drive it from a node; 0 is never.
    pub migration_threshold: u32,
    /// `failure-timeout`: after so long a failure is forgotten.
    pub failure_timeout: Option<Duration>,
    /// False with `requires=nothing` or `requires=quorum`.
    pub requires_fencing: bool,
    /// `target-role`: the highest role that it may have.
    pub target: Role,
    /// False with `is-managed=false`, in maintenance, and while it is held.
    pub is_managed: bool,
    /// `maintenance=true`.
    pub is_in_maintenance: bool,
    /// An unsupported setting affects it, or something that it depends on.
    pub is_held: bool,
    /// Its meta-attributes as the agent gets them, without the prefix `OCF_RESKEY_CRM_meta_`.
    pub meta: BTreeMap<String, String>,
    /// The timeout of the `notify` action; none if the agent gets no notifications.
    pub notify_timeout: Option<Duration>,
    /// By operation and interval.
    pub operations: BTreeMap<(Operation, Duration), OperationOptions>,
}

/// The options of an operation besides its timing.
#[derive(Clone, Debug, Default)]
pub struct OperationOptions {
    /// `on-fail`.
    pub on_fail: OnFail,
    /// Further parameters for the agent, such as `OCF_CHECK_LEVEL`.
    pub parameters: BTreeMap<String, String>,
}

/// The reaction to a failed operation.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum OnFail {
    /// Stop the resource and start it again. After a failed stop, fence the node.
    #[default]
    Restart,
    /// Leave it as it is until the failure is cleared.
    Block,
    /// Stop it until the failure is cleared.
    Stop,
    /// Fence the node.
    Fence,
}

/// A monitor that is repeated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MonitorOp {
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
    pub clone_mode: CloneMode,
    /// The highest `target-role` of its members.
    pub target: Role,
    /// Whether any of its members is managed.
    pub is_managed: bool,
    /// `ordered=true` of a clone: its instances start and stop one at a time.
    pub is_ordered: bool,
    /// `interleave=true` of a clone: an instance that is ordered after another clone needs that one on its own node.
    pub is_interleaved: bool,
    /// `priority`: units with a higher one are placed first.
    pub priority: i32,
}

/// On how many nodes at a time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CloneMode {
    /// One.
    Single,
    /// On each, but not more than `clone-max`.
    Clone(usize),
    /// The same, and so many of them are promoted.
    Promotable(usize, usize),
}

/// A constraint's end: a unit, in a role.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ConstraintSide {
    /// Index of the unit.
    pub unit: usize,
    /// Index of the primitive, if the constraint names one member of a group.
    pub member: Option<usize>,
    /// In at least this role.
    pub role: Role,
}

/// `location`.
#[derive(Clone, Debug)]
pub struct Location {
    /// What, and in which role it likes it there.
    pub what: ConstraintSide,
    /// The nodes that get the score.
    pub nodes: Nodes,
    /// How much.
    pub score: i32,
}

/// A set of nodes, by their names in lower case.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Nodes {
    /// These.
    Only(BTreeSet<String>),
    /// All others.
    AllBut(BTreeSet<String>),
}

impl Nodes {
    /// Whether a node is in the set. Pacemaker compares node names without regard to case.
    pub fn contains(&self, node: &str) -> bool {
        let (Self::Only(names) | Self::AllBut(names)) = self;
        names.iter().any(|name| name.eq_ignore_ascii_case(node)) == matches!(self, Self::Only(_))
    }
}

/// `colocation`: `what` goes where `with` is.
#[derive(Clone, Debug)]
pub struct Colocation {
    /// Placed second.
    pub what: ConstraintSide,
    /// Placed first.
    pub with: ConstraintSide,
    /// How much.
    pub score: i32,
}

/// How binding an order is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OrderKind {
    /// Without the first there is no second.
    Mandatory,
    /// Only if both are to be done.
    Optional,
}

/// `order`: `first` reaches its role before `then` does, and leaves it after.
#[derive(Clone, Debug)]
pub struct Order {
    /// First up, last down.
    pub first: ConstraintSide,
    /// Last up, first down.
    pub then: ConstraintSide,
    /// How binding.
    pub kind: OrderKind,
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
        for primitive in &mut halted.primitives {
            primitive.target = Role::Stopped;
            // Other nodes may take over, so a failure must not keep a resource running here.
            primitive.operations.values_mut().for_each(|options| options.on_fail = OnFail::Restart);
        }
        halted
    }

    /// The same with the meta-attributes that tell an agent its node and its instance number.
    #[must_use]
    pub fn on_node(mut self, node: &str) -> Self {
        let position: usize = self.nodes.iter().position(|name| name == node).unwrap_or_default();
        for unit in &self.units {
            for member in &unit.members {
                let meta = &mut self.primitives[*member].meta;
                meta.insert("on_node".to_owned(), node.to_owned());
                if let CloneMode::Clone(max) | CloneMode::Promotable(max, _) = unit.clone_mode {
                    meta.insert("clone".to_owned(), (position % max.max(1)).to_string());
                }
            }
        }
        self
    }

    /// Holds these units, and all that depend on them, as they are.
    pub fn hold(&mut self, units: BTreeSet<usize>) {
        for index in self.with_dependents(units) {
            self.units[index].is_managed = false;
            for member in &self.units[index].members {
                let primitive: &mut Primitive = &mut self.primitives[*member];
                (primitive.is_managed, primitive.is_held) = (false, true);
            }
        }
    }

    /// These units, and those whose mandatory orders and colocations lead to one of them.
    pub fn with_dependents(&self, mut units: BTreeSet<usize>) -> BTreeSet<usize> {
        let orders = self.orders.iter().filter(|order| order.kind == OrderKind::Mandatory);
        let colocations = self.colocations.iter().filter(|colocation| colocation.score.abs() >= INFINITY);
        let edges: BTreeSet<(usize, usize)> = orders
            .map(|order| (order.first.unit, order.then.unit))
            .chain(colocations.map(|colocation| (colocation.with.unit, colocation.what.unit)))
            .collect();
        let mut pending: Vec<usize> = units.iter().copied().collect();
        while let Some(unit) = pending.pop() {
            let dependents = edges.range((unit, 0)..=(unit, usize::MAX)).map(|(_, dependent)| *dependent);
            pending.extend(dependents.filter(|dependent| units.insert(*dependent)));
        }
        units
    }

    /// Whether the cluster may start, stop, promote or demote a primitive on a node.
    pub fn is_managed(&self, id: &str, node: &str) -> bool {
        !self.is_paused(id, node) && self.primitive(id).is_none_or(|primitive| primitive.is_managed)
    }

    /// Whether maintenance suspends a primitive's recurring monitors on a node.
    pub fn is_paused(&self, id: &str, node: &str) -> bool {
        self.is_in_maintenance
            || self.maintenance.contains(node)
            || self.primitive(id).is_some_and(|primitive| primitive.is_in_maintenance)
    }

    /// [`Self::is_managed`] by index, apart from `maintenance-mode`.
    pub(crate) fn manages(&self, primitive: usize, node: &str) -> bool {
        self.primitives[primitive].is_managed && !self.maintenance.contains(node)
    }

    /// The primitive of this name.
    pub fn primitive(&self, id: &str) -> Option<&Primitive> {
        self.primitives.iter().find(|primitive| primitive.id == id)
    }

    /// What a name stands for: a primitive, or all that are in a group or a clone.
    pub fn primitives_of(&self, name: &str) -> BTreeSet<&str> {
        let is_meant = |unit: &&Unit| unit.id == name || unit.inner.as_deref() == Some(name);
        let members = self.units.iter().filter(is_meant).flat_map(|unit| &unit.members);
        let members = members.map(|member| &self.primitives[*member]);
        members.chain(self.primitive(name)).map(|primitive| &*primitive.id).collect()
    }
}

impl Primitive {
    /// Whether it can stay where there is no majority: it does nothing before there is one again, and what others do meanwhile it is told.
    pub fn stays_without_quorum(&self) -> bool {
        let mounts_gfs2 = self.parameters.get("fstype").is_some_and(|kind| kind == "gfs2");
        self.is_lock_manager() || self.class == "ocf" && self.agent == "Filesystem" && mounts_gfs2
    }

    /// Whether it is the cluster's own lock manager.
    pub fn is_lock_manager(&self) -> bool {
        self.class == "ocf" && self.agent == "controld"
    }

    /// What would make a running one another one: its agent and what that is told.
    pub fn full_fingerprint(&self) -> u64 {
        self.hash(&self.parameters)
    }

    /// The same as nodes of the first release compute it.
    pub fn fingerprint(&self) -> u64 {
        self.hash(&self.own_parameters)
    }

    fn hash(&self, parameters: &BTreeMap<String, String>) -> u64 {
        // FNV-1a: nodes with different releases have to agree.
        let words = [&self.class, &self.agent].into_iter().chain(&self.provider);
        let words = words.chain(parameters.iter().flat_map(|(name, value)| [name, value]));
        words.flat_map(|word| word.bytes().chain([0])).fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        })
    }
}
