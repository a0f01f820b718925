//! Which resources may be taken over from a lost node before it is fenced.
//!
//! Lockstep's mirror and GFS2 stop writing when their node's permit expires. So does, in effect, a service that writes
//! nowhere else. That has to follow from the configuration: a resource that could write elsewhere needs fencing.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use crate::configuration::{CloneMode, Configuration, ConstraintSide, INFINITY, OrderKind, Primitive};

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

/// A primitive that another one depends on.
#[derive(Clone, Copy)]
struct Dependency {
    on: usize,
    is_mandatory: bool,
}

/// What the loss of a node means for each primitive of a configuration.
pub struct Takeover<'a> {
    primitives: &'a [Primitive],
    writes: Vec<Writes<'a>>,
    dependencies: Vec<Vec<Dependency>>,
}

impl<'a> Takeover<'a> {
    /// Follows groups, orders and mandatory colocations to what is below each primitive.
    pub fn new(configuration: &'a Configuration) -> Self {
        let primitives: &[Primitive] = &configuration.primitives;
        let mut writes: Vec<Writes<'a>> = vec![Writes::Unknown; primitives.len()];
        let mut dependencies: Vec<Vec<Dependency>> = vec![Vec::new(); primitives.len()];
        for unit in &configuration.units {
            for &member in &unit.members {
                writes[member] = classify(&primitives[member], unit.clone_mode);
            }
            for pair in unit.members.windows(2) {
                dependencies[pair[1]].push(Dependency { on: pair[0], is_mandatory: true });
            }
        }
        let orders = configuration
            .orders
            .iter()
            .map(|order| (order.then, order.first, order.kind == OrderKind::Mandatory));
        let together = configuration.colocations.iter().filter(|colocation| colocation.score >= INFINITY);
        let together = together.map(|colocation| (colocation.what, colocation.with, true));
        for (upper, lower, is_mandatory) in orders.chain(together) {
            let members = |side: ConstraintSide| configuration.units[side.unit].members.iter().copied();
            let first: Option<usize> = upper.member.or(members(upper).next());
            if let (Some(first), Some(on)) = (first, lower.member.or(members(lower).next_back())) {
                dependencies[first].push(Dependency { on, is_mandatory });
            }
        }
        Self { primitives, writes, dependencies }
    }

    /// The primitives that must not start while a node is unclean: they, or something below them, could still write there.
    pub fn needing_fencing(&self) -> BTreeSet<&'a str> {
        let mut needs: Vec<bool> = self.with_dependents(|index| !self.obeys_lease(index));
        for (index, primitive) in self.primitives.iter().enumerate() {
            needs[index] &= primitive.requires_fencing && primitive.class != "stonith";
        }
        self.ids(|index| needs[index])
    }

    /// The storage that cannot write on a node without a permit.
    pub fn needing_write_lease(&self) -> BTreeSet<&'a str> {
        self.ids(|index| self.is_leased_storage(index))
    }

    /// The primitives that may keep running on a node that returns unfenced: neither they nor anything below them was
    /// taken over. `is_elsewhere` tells which ones another node runs in its place nevertheless.
    pub fn not_taken_over(&self, is_elsewhere: impl Fn(&str) -> bool) -> BTreeSet<&'a str> {
        let needing_fencing: BTreeSet<&str> = self.needing_fencing();
        let is_taken: Vec<bool> = self.with_dependents(|index| {
            let Primitive { id, class, .. } = &self.primitives[index];
            class != "stonith" && (!needing_fencing.contains(id.as_str()) || is_elsewhere(id))
        });
        self.ids(|index| !is_taken[index] && self.primitives[index].class != "stonith")
    }

    fn ids(&self, is_wanted: impl Fn(usize) -> bool) -> BTreeSet<&'a str> {
        let wanted = self.primitives.iter().enumerate().filter(|(index, _)| is_wanted(*index));
        wanted.map(|(_, primitive)| primitive.id.as_str()).collect()
    }

    /// By primitive: whether it, or anything below it, is marked.
    fn with_dependents(&self, is_marked: impl Fn(usize) -> bool) -> Vec<bool> {
        let mut marked: Vec<bool> = (0..self.primitives.len()).map(is_marked).collect();
        let mut is_growing: bool = true;
        while std::mem::take(&mut is_growing) {
            for (index, dependencies) in self.dependencies.iter().enumerate() {
                if !marked[index] && dependencies.iter().any(|dependency| marked[dependency.on]) {
                    (marked[index], is_growing) = (true, true);
                }
            }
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
                let Primitive { agent, parameters, .. } = &self.primitives[lower];
                agent == "Filesystem"
                    && parameters.get("directory").is_some_and(|point| path.starts_with(point))
            }),
            Writes::ToStorageBelow => self.stands_on(index, |lower| self.is_leased_storage(lower)),
            Writes::Unknown => false,
        }
    }

    /// Whether a primitive cannot run without such another one.
    fn stands_on(&self, index: usize, is_wanted: impl Fn(usize) -> bool) -> bool {
        let (mut seen, mut pending): (BTreeSet<usize>, Vec<usize>) = (BTreeSet::from([index]), vec![index]);
        while let Some(upper) = pending.pop() {
            for dependency in self.dependencies[upper].iter().filter(|dependency| dependency.is_mandatory) {
                if is_wanted(dependency.on) {
                    return true;
                }
                pending.extend(seen.insert(dependency.on).then_some(dependency.on));
            }
        }
        false
    }
}

fn classify(primitive: &Primitive, copies: CloneMode) -> Writes<'_> {
    let parameter = |name: &str| primitive.parameters.get(name).map_or("", String::as_str);
    let (agent, is_ocf): (&str, bool) = (&primitive.agent, primitive.class == "ocf");
    if is_ocf && agent == "drbd" && primitive.provider.as_deref() == Some("lockstep") {
        return Writes::Drbd;
    }
    let is_file_system: bool = is_ocf && agent == "Filesystem";
    // A GFS2 that is mounted on one node only may have `lock_nolock` in its superblock.
    let is_shared: bool = copies != CloneMode::Single && !parameter("options").contains("lock_nolock");
    if is_file_system && parameter("fstype") == "gfs2" && is_shared {
        return Writes::SharedFileSystem;
    }
    if is_file_system && parameter("device").starts_with("/dev/drbd") {
        return Writes::ToDrbd;
    }
    if primitive.class == "stonith" || primitive.is_lock_manager() || !primitive.requires_fencing {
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
    let data: Option<&Path> = data.map(|(_, name)| Path::new(parameter(name)));
    let is_plain =
        |path: &&Path| path.is_absolute() && path.components().all(|part| part != Component::ParentDir);
    data.filter(is_plain).map_or(Writes::Unknown, Writes::ToPath)
}
