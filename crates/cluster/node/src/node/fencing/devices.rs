//! The fence devices and fencing levels of a CIB, and which nodes may use each device.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_agents::fence::{self, Device};
use cluster_model::{
    Attributes, Configuration, FenceLevel, FenceTarget, LocationScore, Primitive, Rule, Score, TargetRole,
    ValueSource, evaluate,
};

use super::watchdog::WatchdogDevice;
use crate::host::FenceAgents;

/// The agents that fence through SBD's devices.
const SBD_AGENTS: [&str; 3] = ["fence_sbd", "external/sbd", "fence_external_sbd"];

/// *Invariant:* disabled devices, and those with an unsupported or doubtful setting, are left out. A level that
/// names one of them is never tried.
pub struct Devices {
    agents: Arc<dyn FenceAgents>,
    /// In the order of the CIB.
    entries: Vec<Entry>,
    watchdog: Option<WatchdogDevice>,
    levels: Vec<FenceLevel>,
    /// The permanent attributes of the CIB's nodes, by name in lower case.
    nodes: BTreeMap<String, Attributes>,
    /// `stonith-enabled`.
    is_enabled: bool,
}

struct Entry {
    id: String,
    provides_unfencing: bool,
    uses_sbd: bool,
    /// The device as each node of the CIB that may use it sees it. The empty name stands for all other nodes.
    users: BTreeMap<String, Device>,
}

impl Devices {
    pub fn of(configuration: &Configuration, agents: Arc<dyn FenceAgents>) -> Self {
        Self::with_programs(configuration, agents, |primitive| {
            let name = &primitive.agent.name;
            // Another node may have the agent, or it may be installed later.
            let is_agent = name.starts_with("fence_") && !name.contains('/');
            fence::program(&primitive.agent).or_else(|| is_agent.then(|| name.into()))
        })
    }

    pub(super) fn with_programs(
        configuration: &Configuration,
        agents: Arc<dyn FenceAgents>,
        program: impl Fn(&Primitive) -> Option<PathBuf>,
    ) -> Self {
        let names = configuration.nodes.iter().map(|node| node.name.as_str()).chain([""]);
        let attributes = |name: &str| configuration.node_attributes(name, &Attributes::new(), false);
        let nodes: BTreeMap<String, Attributes> =
            names.map(|name| (name.to_ascii_lowercase(), attributes(name))).collect();
        let is_usable = |primitive: &&Primitive| {
            primitive.is_fence_device()
                && !WatchdogDevice::is_resource(primitive)
                && !primitive.options.is_doubtful
                && primitive.options.target_role != TargetRole::Stopped
        };
        let entry = |primitive: &Primitive| {
            let program = program(primitive)?;
            let allowed = nodes.iter().filter(|(_, node)| is_allowed(configuration, primitive, node));
            let users = allowed.filter_map(|(name, node)| {
                let parameters = evaluate(&primitive.parameters, node);
                Some((name.clone(), Device::new(&primitive.id, &program, &parameters).ok()?))
            });
            let settings = [&primitive.options.meta, &primitive.own_parameters];
            Some(Entry {
                id: primitive.id.clone(),
                provides_unfencing: settings
                    .iter()
                    .any(|set| set.get("provides").is_some_and(|is| is == "unfencing")),
                uses_sbd: SBD_AGENTS.contains(&primitive.agent.name.as_str()),
                users: users.collect(),
            })
        };
        Self {
            entries: configuration.primitives().filter(is_usable).filter_map(entry).collect(),
            watchdog: WatchdogDevice::of(configuration),
            levels: configuration.fence_levels.clone(),
            is_enabled: configuration.options.is_fencing_enabled,
            nodes,
            agents,
        }
    }

    /// Whether fencing is enabled, and a device or a complete level is configured for a node.
    pub fn can_fence(&self, node: &str) -> bool {
        self.can_fence_if(node, true)
    }

    /// Like [`can_fence`](Self::can_fence), but the node's watchdog counts only if it `is_armed`.
    pub(super) fn can_fence_if(&self, node: &str, is_armed: bool) -> bool {
        let unusable = self.watchdog_of(node).filter(|_| !is_armed).map(WatchdogDevice::id);
        self.is_enabled && self.methods(node).iter().any(|ids| unusable.is_none_or(|id| !ids.contains(&id)))
    }

    /// The watchdog device, if it is configured for a node.
    pub(super) fn watchdog_of(&self, node: &str) -> Option<&WatchdogDevice> {
        self.watchdog.as_ref().filter(|watchdog| watchdog.covers(node))
    }

    /// The id of each device that fences a node through SBD's disks, and the name of the slot that it writes to.
    pub(super) fn sbd_ports<'a>(&'a self, node: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let entries =
            self.entries.iter().filter(|entry| entry.uses_sbd && self.capable(node).any(|id| id == entry.id));
        entries
            .filter_map(|entry| Some((entry.id.as_str(), entry.users.values().next()?.addressed_port(node))))
    }

    /// The id of each device that `node` may use, and the SBD disks that its parameters name there.
    pub(super) fn sbd_disks<'a>(&'a self, node: &'a str) -> impl Iterator<Item = (&'a str, Vec<PathBuf>)> {
        self.entries
            .iter()
            .filter_map(|entry| Some((entry.id.as_str(), self.get(&entry.id, node)?.sbd_disks())))
    }

    /// The id of each device that uses SBD's disks, and its shortest timeout for `action`.
    pub(super) fn sbd_timeouts(
        &self,
        action: &str,
        default: Duration,
    ) -> impl Iterator<Item = (&str, Duration)> {
        self.entries.iter().filter(|entry| entry.uses_sbd).filter_map(move |entry| {
            let timeouts = entry.users.values().map(|device| device.timeout(action, default));
            Some((entry.id.as_str(), timeouts.min()?))
        })
    }

    /// Whether configured delays decide a fencing race.
    pub(super) fn has_delays(&self) -> bool {
        let mut devices = self.entries.iter().flat_map(|entry| entry.users.values());
        devices.any(|device| self.nodes.keys().any(|node| !device.delay(node).1.is_zero()))
    }

    /// A device as `user` sees it, or `None` if that node may not use it.
    pub(super) fn get(&self, id: &str, user: &str) -> Option<&Device> {
        let user = user.to_ascii_lowercase();
        let users = &self.entries.iter().find(|entry| entry.id == id)?.users;
        users.get(if self.nodes.contains_key(&user) { user.as_str() } else { "" })
    }

    pub(super) fn usable_by<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a Device> {
        self.entries.iter().filter_map(move |entry| self.get(&entry.id, user))
    }

    /// The ids of the devices whose configuration does not exclude `target`.
    fn capable(&self, target: &str) -> impl Iterator<Item = &str> {
        let target = target.to_ascii_lowercase();
        // Nodes enter the CIB when they first join, so with fewer than two the list says too little.
        let counts_others = self.nodes.keys().filter(|name| !name.is_empty()).count() < 2;
        let serves = move |(user, device): (&String, &Device)| {
            (counts_others || !user.is_empty()) && !device.host_check().excludes(&target)
        };
        self.entries
            .iter()
            .filter(move |entry| entry.users.iter().any(&serves))
            .map(|entry| entry.id.as_str())
    }

    /// The ways to fence a node, in the order in which they are tried. One has worked when all its devices have.
    pub(super) fn methods(&self, target: &str) -> Vec<Vec<&str>> {
        let watchdog = self.watchdog_of(target).map(WatchdogDevice::id);
        let capable: Vec<&str> = self.capable(target).chain(watchdog).collect();
        let Some(topology) = self.topology(target) else {
            return capable.into_iter().map(|id| vec![id]).collect();
        };
        // Levels with the same target and index add up.
        let mut levels: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
        for level in self.levels.iter().filter(|level| is_same(&level.target, topology)) {
            levels.entry(level.index).or_default().extend(level.devices.iter().map(String::as_str));
        }
        levels
            .into_values()
            .filter(|ids| !ids.is_empty() && ids.iter().all(|id| capable.contains(id)))
            .collect()
    }

    /// Only one topology applies to a node: the one for its name, or else the first that matches.
    fn topology(&self, node: &str) -> Option<&FenceTarget> {
        let attributes = self.nodes.get(&node.to_ascii_lowercase());
        let matches = |target: &&FenceTarget| match target {
            FenceTarget::Node(name) => name.eq_ignore_ascii_case(node),
            FenceTarget::Pattern(pattern) => {
                regex::Regex::new(pattern).is_ok_and(|regex| regex.is_match(node))
            }
            FenceTarget::Attribute { name, value } => {
                attributes.and_then(|own| own.get(name)).is_some_and(|own| own.eq_ignore_ascii_case(value))
            }
        };
        let matching = self.levels.iter().map(|level| &level.target).filter(matches);
        matching.min_by_key(|target| !matches!(target, FenceTarget::Node(_)))
    }

    /// The devices that keep `target` from its storage until they have unfenced it. This may run their agents
    /// for metadata.
    pub(super) fn unfencing(&self, target: &str) -> Vec<&str> {
        self.capable(target)
            .filter(|id| self.has_on_flag(id, "automatic") || self.provides_unfencing(id))
            .collect()
    }

    fn provides_unfencing(&self, id: &str) -> bool {
        self.entries.iter().any(|entry| entry.id == id && entry.provides_unfencing)
    }

    /// Whether only the node itself can run the device's action `on`.
    pub(super) fn is_on_target(&self, id: &str) -> bool {
        self.has_on_flag(id, "on_target")
    }

    fn has_on_flag(&self, id: &str, flag: &str) -> bool {
        let entry = self.entries.iter().find(|entry| entry.id == id);
        let metadata = entry.and_then(|entry| self.agents.metadata(entry.users.values().next()?));
        metadata.is_some_and(|metadata| metadata.action("on").is_some_and(|on| on.has_flag(flag)))
    }
}

fn is_same(one: &FenceTarget, other: &FenceTarget) -> bool {
    match (one, other) {
        (FenceTarget::Node(one), FenceTarget::Node(other)) => one.eq_ignore_ascii_case(other),
        _ => one == other,
    }
}

/// Whether the location constraints let a node with these attributes use a device.
fn is_allowed(configuration: &Configuration, device: &Primitive, node: &Attributes) -> bool {
    let setting = |source: ValueSource, name: &str| match source {
        ValueSource::Meta => device.options.meta.get(name).cloned(),
        _ => device.own_parameters.get(name).cloned(),
    };
    let holds = |rule: &Rule| rule.matches(node, &setting);
    let score = |score: &LocationScore| match score {
        LocationScore::Node { node: name, score } => {
            node.get("#uname").is_some_and(|own| own.eq_ignore_ascii_case(name)).then_some(*score)
        }
        LocationScore::Rule { rule, score, .. } => holds(rule).then_some(*score),
        LocationScore::Attribute { rule, attribute, .. } => holds(rule).then(|| {
            node.get(attribute).and_then(|text| Score::parse(text)).unwrap_or(Score::MINUS_INFINITY)
        }),
    };
    let is_about_it = |id: &str| configuration.primitives_of(id).iter().any(|own| own.id == device.id);
    let locations = configuration.locations.iter().filter(|location| is_about_it(&location.resource));
    let total = locations.filter_map(|location| score(&location.score)).reduce(|sum, one| sum + one);
    total.map_or(configuration.options.is_symmetric, |total| total >= Score::ZERO)
}
