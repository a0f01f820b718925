//! A random cluster configuration, and the administrator's changes to it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use cluster_cib::Reading;
use cluster_model::Configuration;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::hosts::cib_of;
use crate::rng::Rng;

/// The primitive that the simulated machines run themselves, without an agent.
pub const FENCE_DEVICE: &str = "power";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Kind {
    Primitive,
    Migratable,
    Group,
    Clone,
    UniqueClone,
    Promotable,
}

/// A top-level resource, with the primitives `NAME-0` and so on.
#[derive(Clone)]
struct Service {
    name: String,
    kind: Kind,
    size: u64,
    /// The options of its primitives' monitors.
    monitor: &'static str,
    meta: String,
    /// The earlier service that it is ordered after and colocated with.
    base: Option<usize>,
    /// Each member's parameter. A change restarts or reloads the member.
    versions: BTreeMap<u64, u64>,
    is_stopped: bool,
    preferred: Option<String>,
}

#[derive(Clone)]
pub struct Site {
    nodes: Vec<String>,
    services: Vec<Service>,
    properties: String,
    standby: BTreeSet<String>,
    is_in_maintenance: bool,
    /// A primitive that is added and removed.
    has_extra: bool,
}

const KINDS: [Kind; 8] = [
    Kind::Primitive,
    Kind::Primitive,
    Kind::Migratable,
    Kind::Group,
    Kind::Group,
    Kind::Clone,
    Kind::UniqueClone,
    Kind::Promotable,
];

impl Site {
    pub fn draw(nodes: &[String], rng: &mut Rng) -> Self {
        let mut services: Vec<Service> = Vec::new();
        for index in 0..rng.within(1, 5) {
            let kind = rng.pick(&KINDS);
            let is_cloned_group = matches!(kind, Kind::Clone | Kind::Promotable) && rng.chance(25);
            let mut meta = format!("resource-stickiness={}", rng.pick(&[0, 1, 100]));
            meta +=
                rng.pick(&["", "", " migration-threshold=1", " migration-threshold=2 failure-timeout=8s"]);
            meta += match kind {
                Kind::Migratable => " allow-migrate=true",
                Kind::Clone => rng.pick(&[" interleave=true", " ordered=true", " clone-max=2 notify=true"]),
                Kind::UniqueClone => " globally-unique=true clone-max=3 clone-node-max=2",
                Kind::Promotable => {
                    rng.pick(&[" promotable=true notify=true", " promotable=true interleave=true"])
                }
                Kind::Primitive | Kind::Group => "",
            };
            services.push(Service {
                name: format!("s{index}"),
                kind,
                size: if kind == Kind::Group || is_cloned_group { rng.within(2, 4) } else { 1 },
                monitor: rng.pick(&[
                    "",
                    "",
                    "",
                    "on-fail=stop",
                    "on-fail=standby",
                    "on-fail=fence",
                    "on-fail=block",
                ]),
                meta,
                base: (index > 0 && rng.chance(55)).then(|| rng.below(index) as usize),
                versions: BTreeMap::new(),
                is_stopped: false,
                preferred: None,
            });
        }
        let properties = rng
            .pick(&["", "", "start-failure-is-fatal=false", "batch-limit=2", "migration-limit=1"])
            .to_owned();
        let standby: BTreeSet<String> = BTreeSet::new();
        Self {
            nodes: nodes.to_vec(),
            services,
            properties,
            standby,
            is_in_maintenance: false,
            has_extra: false,
        }
    }

    /// Makes one change, and describes it.
    pub fn change(&mut self, rng: &mut Rng) -> String {
        let node = self.nodes[rng.below(self.nodes.len() as u64) as usize].clone();
        let index = rng.below(self.services.len() as u64) as usize;
        let service = &mut self.services[index];
        match rng.below(10) {
            0 | 1 if self.standby.remove(&node) => format!("{node} online"),
            0 | 1 => {
                self.standby.insert(node.clone());
                format!("{node} standby")
            }
            2..=4 => format!("move {} to {}", service.name, service.preferred.insert(node)),
            5 => {
                service.is_stopped ^= true;
                format!("{} stopped: {}", service.name, service.is_stopped)
            }
            6 | 7 => {
                *service.versions.entry(rng.below(service.size)).or_default() += 1;
                format!("new parameter in {}", service.name)
            }
            8 => {
                self.is_in_maintenance ^= true;
                format!("maintenance: {}", self.is_in_maintenance)
            }
            _ => {
                self.has_extra ^= true;
                format!("extra primitive: {}", self.has_extra)
            }
        }
    }

    /// The site with the primitive that comes and goes.
    pub fn with_extra(&self) -> Self {
        Self { has_extra: true, ..self.clone() }
    }

    /// Undoes the changes that keep resources from running.
    pub fn restore(&mut self) {
        self.standby.clear();
        self.is_in_maintenance = false;
        self.services.iter_mut().for_each(|service| service.is_stopped = false);
    }

    /// Pairs of primitives of which the second may run only on a node that runs the first, and whether the first
    /// must be promoted there.
    pub fn dependencies(&self) -> Vec<(String, String, bool)> {
        let mut pairs: Vec<(String, String, bool)> = Vec::new();
        for Service { name, size, kind, base, .. } in &self.services {
            pairs.extend(
                (1..*size)
                    .map(|member| (format!("{name}-{}", member - 1), format!("{name}-{member}"), false)),
            );
            // A migration leaves its base early, and unique instances are not paired with each other.
            let is_local = |base: &&Service| {
                *kind != Kind::Migratable && ![Kind::Migratable, Kind::UniqueClone].contains(&base.kind)
            };
            if let Some(base) = base.map(|base| &self.services[base]).filter(is_local) {
                pairs.push((
                    format!("{}-{}", base.name, base.size - 1),
                    format!("{name}-0"),
                    base.kind == Kind::Promotable,
                ));
            }
        }
        pairs
    }

    pub fn text(&self) -> String {
        let mut text = String::new();
        let mut line = |line: String| writeln!(text, "{line}").expect("a string takes any text");
        for (id, node) in (1..).zip(&self.nodes) {
            line(format!("node {id}: {node} attributes standby={}", self.standby.contains(node)));
        }
        line(format!(
            "property dc-deadtime=5s maintenance-mode={} {}",
            self.is_in_maintenance, self.properties
        ));
        line(format!("primitive {FENCE_DEVICE} stonith:fence_sim"));
        if self.has_extra {
            line("primitive extra ocf:sim:agent op monitor interval=2s".to_owned());
        }
        for service in &self.services {
            service.statements(&self.services).into_iter().for_each(&mut line);
        }
        text
    }

    pub fn configuration(&self) -> Configuration {
        let cib = cib_of(self.text());
        let Reading { configuration, findings, .. } =
            cluster_cib::read(&cib, &Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC));
        assert!(findings.is_empty(), "the simulated configuration has findings: {findings:?}");
        configuration
    }
}

impl Service {
    fn statements(&self, all: &[Self]) -> Vec<String> {
        let Self { name, monitor, .. } = self;
        let meta =
            format!("meta {} target-role={}", self.meta, if self.is_stopped { "Stopped" } else { "Started" });
        let is_clone = matches!(self.kind, Kind::Clone | Kind::UniqueClone | Kind::Promotable);
        let members: Vec<String> = (0..self.size).map(|member| format!("{name}-{member}")).collect();
        let mut statements: Vec<String> = Vec::new();
        for (member, id) in (0..).zip(&members) {
            let version = self.versions.get(&member).copied().unwrap_or_default();
            let mut statement = format!(
                "primitive {id} ocf:sim:agent params version={version} op monitor interval=3s {monitor}"
            );
            if self.kind == Kind::Promotable {
                statement += &format!(" op monitor interval=2s role=Promoted {monitor}");
            }
            statements.push(if self.size == 1 && !is_clone {
                format!("{statement} {meta}")
            } else {
                statement
            });
        }
        match (is_clone, self.size) {
            (true, 1) => statements.push(format!("clone {name} {name}-0 {meta}")),
            (true, _) => {
                statements.push(format!("group {name}-group {}", members.join(" ")));
                statements.push(format!("clone {name} {name}-group {meta}"));
            }
            (false, 1) => {}
            (false, _) => statements.push(format!("group {name} {} {meta}", members.join(" "))),
        }
        let id = self.id();
        if let Some(base) = self.base.map(|base| &all[base]) {
            let (role, action) =
                if base.kind == Kind::Promotable { (":Promoted", "promote") } else { ("", "start") };
            statements.push(format!("colocation {name}-with inf: {id} {}{role}", base.id()));
            statements.push(format!("order {name}-after Mandatory: {}:{action} {id}:start", base.id()));
        }
        let role = if self.kind == Kind::Promotable { "role=Promoted " } else { "" };
        statements
            .extend(self.preferred.iter().map(|node| format!("location {name}-at {id} {role}500: {node}")));
        statements
    }

    fn id(&self) -> String {
        let is_primitive = matches!(self.kind, Kind::Primitive | Kind::Migratable);
        if is_primitive { format!("{}-0", self.name) } else { self.name.clone() }
    }
}
