//! Which resources may be taken over from a lost node before it is fenced.
//!
//! Lockstep's mirror and GFS2 stop writing when their node's write lease expires. So does, in effect, a service that writes
//! nowhere else. That has to follow from the configuration: a resource that could write elsewhere needs fencing.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::path::{Component, Path};

use crate::configuration::Configuration;
use crate::constraint::{OrderKind, OrderedAction};
use crate::resource::{Primitive, Requires, Resource, Role};
use crate::rule::Rule;
use crate::score::Score;

/// OCF agents that keep no data of their own: addresses and web servers.
const STATELESS_AGENTS: &[&str] =
    &["IPaddr", "IPaddr2", "IPv6addr", "IPsrcaddr", "SendArp", "apache", "nginx"];

/// The same as the name of a service or a program.
const STATELESS_PROGRAMS: &[&str] = &["apache2", "httpd", "nginx"];

/// OCF agents, and the parameter that says where their data is.
const DATA_PARAMETERS: &[(&str, &str)] = &[
    ("Filesystem", "device"),
    ("exportfs", "directory"),
    ("mariadb", "datadir"),
    ("mysql", "datadir"),
    ("pgsql", "pgdata"),
];

/// Where a primitive writes.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Writes<'a> {
    /// It is Lockstep's mirror.
    Drbd,
    /// It is a GFS2 on Lockstep's lock manager.
    SharedFileSystem,
    /// It is harmless on a lost node, or the administrator has said so.
    Nowhere,
    /// It is a file system on a DRBD device.
    ToDrbd,
    /// Below this directory.
    ToPath(&'a Path),
    /// To the storage that it depends on.
    ToStorageBelow,
    /// The configuration does not say.
    Unknown,
}

/// The primitives that the id of a resource stands for.
#[derive(Clone)]
struct Members {
    indices: Range<usize>,
    /// Each of them runs only after, and on the same node as, the one before it.
    is_chain: bool,
}

/// What the loss of a node means for each primitive of a configuration.
pub struct Takeover<'a> {
    primitives: Vec<&'a Primitive>,
    writes: Vec<Writes<'a>>,
    /// By primitive: those that it cannot run without.
    needed: Vec<Vec<usize>>,
    /// By primitive: those that may use it.
    above: Vec<Vec<usize>>,
}

impl<'a> Takeover<'a> {
    /// Follows groups, orders and mandatory colocations to what is below each primitive.
    pub fn new(configuration: &'a Configuration) -> Self {
        let primitives: Vec<&Primitive> = configuration.primitives().collect();
        let none = vec![Vec::new(); primitives.len()];
        let mut takeover = Self { primitives, writes: Vec::new(), needed: none.clone(), above: none };
        let mut names: HashMap<&str, Members> = HashMap::new();
        for resource in &configuration.resources {
            takeover.add(resource, &mut names);
        }
        let find = |id: &str| names.get(id).or_else(|| names.get(id.rsplit_once(':')?.0));
        let brings_up =
            |action: OrderedAction| matches!(action, OrderedAction::Start | OrderedAction::Promote);
        for order in &configuration.orders {
            for first in &order.first {
                let Some((upper, lower)) = find(&order.then.resource).zip(find(&first.resource)) else {
                    continue;
                };
                let is_upward = brings_up(first.action) && brings_up(order.then.action);
                takeover.link(
                    upper,
                    lower,
                    is_upward && order.kind == OrderKind::Mandatory && order.first.len() == 1,
                );
                // The resource that stops first is usually the upper one.
                if !is_upward {
                    takeover.link(lower, upper, false);
                }
            }
        }
        for colocation in configuration.colocations.iter().filter(|own| own.score == Score::INFINITY) {
            let dependent = &colocation.dependent;
            let primary = &colocation.primary;
            let Some((upper, lower)) = find(&dependent.resource).zip(find(&primary.resource)) else {
                continue;
            };
            let is_about_active = ![dependent.role, primary.role].contains(&Some(Role::Stopped));
            takeover.link(upper, lower, is_about_active && colocation.node_attribute.is_none());
        }
        takeover
    }

    fn add(&mut self, resource: &'a Resource, names: &mut HashMap<&'a str, Members>) {
        let inner = resource.as_clone().map_or(resource, |clone| &clone.child);
        let is_chain = !matches!(inner, Resource::Group(group) if !(group.is_ordered && group.is_colocated));
        let indices = self.writes.len()..self.writes.len() + resource.primitives().len();
        names.extend(
            [resource.id(), inner.id()].map(|id| (id, Members { indices: indices.clone(), is_chain })),
        );
        for (index, primitive) in indices.clone().zip(resource.primitives()) {
            self.writes.push(classify(primitive, resource.as_clone().is_some()));
            names.insert(&primitive.id, Members { indices: index..index + 1, is_chain: true });
            if index > indices.start {
                self.above[index - 1].push(index);
                self.needed[index].extend(is_chain.then_some(index - 1));
            }
        }
    }

    /// The members of a group are already linked to each other, so one link between two groups is enough.
    fn link(&mut self, upper: &Members, lower: &Members, is_mandatory: bool) {
        if let (Some(first), Some(last)) = (upper.indices.clone().next(), lower.indices.clone().next_back()) {
            self.above[last].push(first);
            self.needed[first].extend((is_mandatory && upper.is_chain && lower.is_chain).then_some(last));
        }
    }

    /// The primitives that must not start while a node is unclean: they, or something below them, could still write there.
    pub fn needing_fencing(&self) -> BTreeSet<&'a str> {
        let mut needs = self.with_dependents(|index| !self.obeys_lease(index));
        for (index, primitive) in self.primitives.iter().enumerate() {
            needs[index] &= requires_fencing(primitive) && !primitive.is_fence_device();
        }
        self.ids(|index| needs[index])
    }

    /// The storage that cannot write on a node without a write lease.
    pub fn needing_write_lease(&self) -> BTreeSet<&'a str> {
        self.ids(|index| self.is_leased_storage(index))
    }

    /// That storage, and everything that has it below.
    pub fn on_leased_storage(&self) -> BTreeSet<&'a str> {
        let is_on_it = self.with_dependents(|index| self.is_leased_storage(index));
        self.ids(|index| is_on_it[index])
    }

    /// The primitives that may keep running on a node that returns unfenced: neither they nor anything below them was
    /// taken over. `is_elsewhere` tells which ones another node runs in its place nevertheless.
    pub fn not_taken_over(&self, is_elsewhere: impl Fn(&str) -> bool) -> BTreeSet<&'a str> {
        let needing_fencing = self.needing_fencing();
        let is_taken = self.with_dependents(|index| {
            let id = &self.primitives[index].id;
            !self.primitives[index].is_fence_device()
                && (!needing_fencing.contains(id.as_str()) || is_elsewhere(id))
        });
        self.ids(|index| !is_taken[index] && !self.primitives[index].is_fence_device())
    }

    fn ids(&self, is_wanted: impl Fn(usize) -> bool) -> BTreeSet<&'a str> {
        let wanted = self.primitives.iter().enumerate().filter(|(index, _)| is_wanted(*index));
        wanted.map(|(_, primitive)| primitive.id.as_str()).collect()
    }

    /// By primitive: whether it, or anything below it, is marked.
    fn with_dependents(&self, is_marked: impl Fn(usize) -> bool) -> Vec<bool> {
        let mut marked: Vec<bool> = (0..self.primitives.len()).map(is_marked).collect();
        let mut pending: Vec<usize> = (0..marked.len()).filter(|index| marked[*index]).collect();
        while let Some(lower) = pending.pop() {
            pending.extend(
                self.above[lower].iter().filter(|upper| !std::mem::replace(&mut marked[**upper], true)),
            );
        }
        marked
    }

    fn is_leased_storage(&self, index: usize) -> bool {
        matches!(self.writes[index], Writes::Drbd | Writes::SharedFileSystem)
    }

    /// Whether a primitive writes only to what is below it.
    fn obeys_lease(&self, index: usize) -> bool {
        match self.writes[index] {
            Writes::Drbd | Writes::SharedFileSystem | Writes::Nowhere => true,
            Writes::ToDrbd => self.stands_on(index, |lower| self.writes[lower] == Writes::Drbd),
            Writes::ToPath(path) => self.stands_on(index, |lower| {
                let lower = self.primitives[lower];
                lower.agent.name == "Filesystem"
                    && parameter(lower, "directory")
                        .is_some_and(|point| !point.is_empty() && path.starts_with(point))
            }),
            Writes::ToStorageBelow => self.stands_on(index, |lower| self.is_leased_storage(lower)),
            Writes::Unknown => false,
        }
    }

    /// Whether a primitive cannot run without such another one.
    fn stands_on(&self, index: usize, is_wanted: impl Fn(usize) -> bool) -> bool {
        let mut seen = BTreeSet::from([index]);
        let mut pending = vec![index];
        while let Some(upper) = pending.pop() {
            for &lower in &self.needed[upper] {
                if is_wanted(lower) {
                    return true;
                }
                pending.extend(seen.insert(lower).then_some(lower));
            }
        }
        false
    }
}

fn requires_fencing(primitive: &Primitive) -> bool {
    !matches!(primitive.options.requires, Some(Requires::Nothing | Requires::Quorum))
}

/// A parameter's value, which is empty if it is not set; `None` if it depends on the node.
fn parameter<'p>(primitive: &'p Primitive, name: &str) -> Option<&'p str> {
    let first = primitive.parameters.iter().find_map(|set| Some((&set.rule, set.values.get(name)?)));
    first.map_or(Some(""), |(rule, value)| (*rule == Rule::Constant(true)).then_some(value))
}

fn classify(primitive: &Primitive, is_cloned: bool) -> Writes<'_> {
    let may_be_unlocked: bool = parameter(primitive, "options").is_none_or(|own| own.contains("lock_nolock"));
    let parameter = |name: &str| parameter(primitive, name).unwrap_or_default();
    let agent: &str = &primitive.agent.name;
    let is_ocf = primitive.agent.class == "ocf";
    if is_ocf && agent == "drbd" && primitive.agent.provider.as_deref() == Some("lockstep") {
        return Writes::Drbd;
    }
    let is_file_system: bool = is_ocf && agent == "Filesystem";
    // A GFS2 that is mounted on one node only may have `lock_nolock` in its superblock.
    let is_shared: bool = is_cloned && !may_be_unlocked;
    if is_file_system && parameter("fstype") == "gfs2" && is_shared {
        return Writes::SharedFileSystem;
    }
    if is_file_system && parameter("device").starts_with("/dev/drbd") {
        return Writes::ToDrbd;
    }
    if primitive.is_fence_device() || primitive.is_lock_manager() || !requires_fencing(primitive) {
        return Writes::Nowhere;
    }
    let program: &str = match (is_ocf, agent) {
        (true, "anything") => parameter("binfile").rsplit('/').next().unwrap_or_default(),
        (true, _) => "",
        (false, service) => service.trim_end_matches(".service"),
    };
    if is_ocf && STATELESS_AGENTS.contains(&agent) || STATELESS_PROGRAMS.contains(&program) {
        return Writes::ToStorageBelow;
    }
    let data = DATA_PARAMETERS.iter().find(|(known, _)| is_ocf && *known == agent);
    let data = data.map(|(_, name)| Path::new(parameter(name)));
    let is_plain =
        |path: &&Path| path.is_absolute() && path.components().all(|part| part != Component::ParentDir);
    data.filter(is_plain).map_or(Writes::Unknown, Writes::ToPath)
}
