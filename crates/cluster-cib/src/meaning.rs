//! What a CIB says is to run.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_resources::{
    Colocation, Configuration, Copies, INFINITY, Kind, Location, Operation, Order, Primitive, Recurring,
    Role, Side, Unit,
};

use crate::element::Element;

/// `default-action-timeout`.
const TIMEOUT: Duration = Duration::from_secs(20);

/// What is wanted, and what of the CIB is not taken into account, for who has configured it.
#[derive(Debug, Default)]
pub struct Told {
    /// What is wanted.
    pub configuration: Configuration,
    /// A sentence each.
    pub warnings: Vec<String>,
    /// Why it cannot be.
    pub errors: Vec<String>,
    /// Several nodes may write to the same data at a time: one that is lost has to be turned off before the others go on.
    pub needs_fencing: bool,
    /// Somebody has said that it may be without.
    pub accepts_data_loss: bool,
}

/// The property by which the cluster remembers that somebody accepts the loss of data.
pub const ACCEPTS_DATA_LOSS: &str = "accepts-data-loss";

/// Reads a whole `<cib>`.
pub fn meaning(cib: &Element) -> Told {
    let empty = Element::default();
    let section = cib.child("configuration").unwrap_or(&empty);
    let defaults = section.child("rsc_defaults").unwrap_or(&empty);
    let mut reader = Reader {
        defaults,
        op_defaults: section.child("op_defaults").unwrap_or(&empty),
        told: Told::default(),
    };
    let option =
        |name: &str| section.child("crm_config").and_then(|config| config.pair("cluster_property_set", name));
    reader.told.configuration.is_in_maintenance = option("maintenance-mode").is_some_and(is_yes);
    reader.told.configuration.fence_action = match option("stonith-action") {
        Some("off" | "poweroff") => "off",
        _ => "reboot",
    };
    reader.told.configuration.is_fencing_disabled = option("stonith-enabled").is_some_and(|on| !is_yes(on));
    reader.told.configuration.trusts_unseen_nodes = option("startup-fencing").is_some_and(|on| !is_yes(on));
    reader.told.accepts_data_loss = option(ACCEPTS_DATA_LOSS).is_some_and(is_yes);
    if let Some(policy @ ("ignore" | "freeze" | "demote" | "suicide")) = option("no-quorum-policy") {
        reader.told.warnings.push(format!(
            "no-quorum-policy={policy}: a node without a majority stops what runs on it, but for the lock manager and GFS2, whatever is said here"
        ));
    }
    for node in section.child("nodes").iter().flat_map(|nodes| nodes.all("node")) {
        if node.pair("instance_attributes", "standby").is_some_and(is_yes) {
            reader.told.configuration.standby.insert(node.get("uname").unwrap_or_default().to_owned());
        }
    }
    for resource in section.child("resources").iter().flat_map(|resources| &resources.children) {
        reader.unit(resource);
    }
    for constraint in section.child("constraints").iter().flat_map(|constraints| &constraints.children) {
        reader.constraint(constraint);
    }
    let is_shared = |unit: &Unit| matches!(unit.copies, Copies::Promotable(_, promoted) if promoted > 1);
    reader.told.needs_fencing = reader.told.configuration.units.iter().any(is_shared);
    let is_null =
        |primitive: &&Primitive| primitive.class == "stonith" && !primitive.agent.starts_with("fence_");
    for primitive in reader.told.configuration.primitives.iter().filter(is_null) {
        reader.told.warnings.push(format!(
            "{}: stonith:{} turns nobody off: a node that is only cut off may go on writing",
            primitive.id, primitive.agent
        ));
    }
    reader.told
}

struct Reader<'a> {
    defaults: &'a Element,
    op_defaults: &'a Element,
    told: Told,
}

/// As Pacemaker reads booleans.
/// Whether Pacemaker takes a value for true.
pub fn is_yes(text: &str) -> bool {
    ["true", "on", "yes", "y", "1"].iter().any(|yes| text.eq_ignore_ascii_case(yes))
}

/// `10`, `10s`, `500ms`, `2min`, `1h`.
fn duration(text: &str) -> Option<Duration> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number: u64 = text[..digits].parse().ok()?;
    match text[digits..].trim() {
        "" | "s" | "sec" => Some(Duration::from_secs(number)),
        "ms" | "msec" => Some(Duration::from_millis(number)),
        "us" | "usec" => Some(Duration::from_micros(number)),
        "m" | "min" => number.checked_mul(60).map(Duration::from_secs),
        "h" | "hr" => number.checked_mul(3600).map(Duration::from_secs),
        _ => None,
    }
}

/// `100`, `-5`, `INFINITY`, `-inf`.
pub fn score(text: &str) -> Option<i32> {
    match text.to_ascii_lowercase().as_str() {
        "infinity" | "+infinity" | "inf" | "+inf" => Some(INFINITY),
        "-infinity" | "-inf" => Some(-INFINITY),
        number => Some(number.parse::<i32>().ok()?.clamp(-INFINITY, INFINITY)),
    }
}

pub(crate) fn role(text: &str) -> Option<Role> {
    match text.to_ascii_lowercase().as_str() {
        "stopped" => Some(Role::Stopped),
        "started" | "slave" | "unpromoted" => Some(Role::Started),
        "master" | "promoted" => Some(Role::Promoted),
        _ => None,
    }
}

/// How binding an order is.
fn kind(element: &Element) -> Kind {
    match (element.get("kind"), element.get("score").and_then(score)) {
        (Some("Optional"), _) | (None, Some(..=0)) => Kind::Optional,
        _ => Kind::Mandatory,
    }
}

fn operation(text: &str) -> Option<Operation> {
    use Operation::{Demote, Monitor, Promote, Start, Stop};
    [Monitor, Start, Stop, Promote, Demote].into_iter().find(|operation| operation.name() == text)
}

impl Reader<'_> {
    fn refuse(&mut self, element: &Element, why: &str) {
        self.told.errors.push(format!("{} `{}`: {why}", element.name, element.id()));
    }

    /// What the innermost of these, or else the defaults, say.
    fn meta<'a>(&'a self, around: &[&'a Element], name: &str) -> Option<&'a str> {
        let own = around.iter().rev().find_map(|element| element.pair("meta_attributes", name));
        own.or_else(|| self.defaults.pair("meta_attributes", name))
    }

    fn unit(&mut self, element: &Element) {
        let (inner, clone) = match element.name.as_str() {
            "clone" | "master" => {
                let inner = element
                    .children
                    .iter()
                    .find(|child| ["primitive", "group"].contains(&child.name.as_str()));
                let Some(inner) = inner else { return self.refuse(element, "there is nothing in it") };
                (inner, Some(element))
            }
            "primitive" | "group" => (element, None),
            other => {
                let warning = format!("<{other} id=\"{}\">: not known here, and passed over", element.id());
                return self.told.warnings.push(warning);
            }
        };
        let is_group = inner.name == "group";
        let members: Vec<&Element> = if is_group { inner.all("primitive").collect() } else { vec![inner] };
        let around: Vec<&Element> = clone.into_iter().chain([inner]).collect();
        let number =
            |name: &str| clone.and_then(|clone| clone.pair("meta_attributes", name)?.parse::<usize>().ok());
        let is_promotable = clone.is_some_and(|clone| {
            clone.name == "master" || clone.pair("meta_attributes", "promotable").is_some_and(is_yes)
        });
        let max = number("clone-max").unwrap_or(usize::MAX);
        let promoted = number("promoted-max").or_else(|| number("master-max")).unwrap_or(1);
        let copies = match (clone, is_promotable) {
            (None, _) => Copies::Once,
            (Some(_), false) => Copies::Clone(max),
            (Some(_), true) => Copies::Promotable(max, promoted),
        };
        let target = self.meta(&around, "target-role").map(role);
        let Some(target) = target.unwrap_or(Some(Role::Promoted)) else {
            return self.refuse(element, "target-role is none of Stopped, Started, Slave and Master");
        };
        let is_managed = self.meta(&around, "is-managed").is_none_or(is_yes);
        let first = self.told.configuration.primitives.len();
        for member in members {
            let primitive = self.primitive(member, &around);
            self.told.configuration.primitives.push(primitive);
        }
        self.told.configuration.units.push(Unit {
            id: element.id().to_owned(),
            inner: clone.filter(|_| is_group).map(|_| inner.id().to_owned()),
            members: (first..self.told.configuration.primitives.len()).collect(),
            copies,
            target,
            is_managed,
        });
    }

    fn primitive(&mut self, element: &Element, around: &[&Element]) -> Primitive {
        let around: Vec<&Element> = around.iter().copied().chain([element]).collect();
        let stickiness = self.meta(&around, "resource-stickiness").and_then(score).unwrap_or_default();
        let threshold = self.meta(&around, "migration-threshold").and_then(score).filter(|t| *t < INFINITY);
        let (mut timeouts, mut monitors) = (BTreeMap::new(), Vec::new());
        let default_timeout =
            self.op_defaults.pair("meta_attributes", "timeout").and_then(duration).unwrap_or(TIMEOUT);
        for op in element.child("operations").iter().flat_map(|operations| operations.all("op")) {
            let timeout = op.get("timeout").and_then(duration).unwrap_or(default_timeout);
            let interval = op.get("interval").map_or(Some(Duration::ZERO), duration);
            let (Some(operation), Some(interval)) = (op.get("name").and_then(operation), interval) else {
                let warning =
                    format!("{}: `op {}` is passed over", element.id(), op.get("name").unwrap_or_default());
                self.told.warnings.push(warning);
                continue;
            };
            if op.get("enabled").is_some_and(|enabled| !is_yes(enabled)) {
                continue;
            }
            if operation == Operation::Monitor && !interval.is_zero() {
                monitors.push(Recurring { interval, timeout, role: op.get("role").and_then(role) });
            } else {
                timeouts.insert(operation, timeout);
            }
        }
        for operation in
            [Operation::Start, Operation::Stop, Operation::Monitor, Operation::Promote, Operation::Demote]
        {
            timeouts.entry(operation).or_insert(default_timeout);
        }
        let mut parameters = BTreeMap::new();
        for (name, value) in element.pairs("instance_attributes") {
            parameters.entry(name.to_owned()).or_insert(value.to_owned());
        }
        Primitive {
            id: element.id().to_owned(),
            class: element.get("class").unwrap_or_default().to_owned(),
            provider: element.get("provider").map(str::to_owned),
            agent: element.get("type").unwrap_or_default().to_owned(),
            parameters,
            timeouts,
            monitors,
            stickiness,
            requires_fencing: !matches!(self.meta(&around, "requires"), Some("nothing" | "quorum")),
            migration_threshold: threshold.map_or(0, i32::unsigned_abs),
            failure_timeout: self
                .meta(&around, "failure-timeout")
                .and_then(duration)
                .filter(|timeout| !timeout.is_zero()),
        }
    }

    /// The unit that has this name, or in which something has it.
    fn find(&self, id: &str) -> Option<usize> {
        let configuration = &self.told.configuration;
        configuration.units.iter().position(|unit| {
            let mut members = unit.members.iter();
            unit.id == id
                || unit.inner.as_deref() == Some(id)
                || members.any(|member| configuration.primitives[*member].id == id)
        })
    }

    /// A resource by attributes of a constraint.
    fn side(&mut self, element: &Element, resource: &str, role: Option<Role>) -> Option<Side> {
        let Some(id) = element.get(resource) else {
            self.refuse(element, &format!("`{resource}` is missing"));
            return None;
        };
        let found = self.find(id).map(|unit| Side { unit, role: role.unwrap_or(Role::Started) });
        if found.is_none() {
            self.refuse(element, &format!("there is no resource `{id}`"));
        }
        found
    }

    fn constraint(&mut self, element: &Element) {
        let named = |name: &str| element.get(name).and_then(role);
        let score_of = |element: &Element| element.get("score").map_or(Some(INFINITY), score);
        match element.name.as_str() {
            "rsc_location" => {
                let Some(what) = self.side(element, "rsc", named("role")) else { return };
                let places = match element.get("node") {
                    Some(node) => vec![(node.to_owned(), what, score_of(element))],
                    None => self.rules(element, what),
                };
                for (node, what, score) in places {
                    let Some(score) = score else { return self.refuse(element, "its score is no number") };
                    self.told.configuration.locations.push(Location { what, node, score });
                }
            }
            "rsc_colocation" if element.child("resource_set").is_some() => self.colocated_sets(element),
            "rsc_order" if element.child("resource_set").is_some() => self.ordered_sets(element),
            "rsc_colocation" => {
                let what = self.side(element, "rsc", named("rsc-role"));
                let with = self.side(element, "with-rsc", named("with-rsc-role"));
                let (Some(what), Some(with)) = (what, with) else { return };
                let Some(score) = score_of(element) else {
                    return self.refuse(element, "its score is no number");
                };
                if what.unit != with.unit {
                    self.told.configuration.colocations.push(Colocation { what, with, score });
                }
            }
            "rsc_order" => {
                let reached = |action: Option<&str>| match action {
                    None | Some("start") => Some(Role::Started),
                    Some("promote") => Some(Role::Promoted),
                    Some(_) => None,
                };
                let action = element.get("first-action");
                let roles = (reached(action), reached(element.get("then-action").or(action)));
                let (Some(first), Some(then)) = roles else {
                    return self.refuse(element, "only `start` and `promote` can be ordered");
                };
                let kind = kind(element);
                let first = self.side(element, "first", Some(first));
                let then = self.side(element, "then", Some(then));
                let (Some(first), Some(then)) = (first, then) else { return };
                let is_symmetrical = element.get("symmetrical").is_none_or(is_yes);
                self.told.configuration.orders.push(Order { first, then, kind, is_symmetrical });
            }
            other => self.told.warnings.push(format!("<{other} id=\"{}\">: passed over", element.id())),
        }
    }

    /// The resources of each set, and whether they are in an order; none if one does not exist.
    fn sets(
        &mut self,
        element: &Element,
        role_of: impl Fn(&Element) -> Role,
    ) -> Option<Vec<(Vec<Side>, bool)>> {
        let mut sets = Vec::new();
        for set in element.all("resource_set") {
            let mut sides = Vec::new();
            for member in set.all("resource_ref") {
                let Some(unit) = self.find(member.id()) else {
                    self.refuse(element, &format!("there is no resource `{}`", member.id()));
                    return None;
                };
                sides.push(Side { unit, role: role_of(set) });
            }
            if set.get("require-all").is_some_and(|all| !is_yes(all)) {
                self.told.warnings.push(format!("{}: `require-all=false`: all are waited for", element.id()));
            }
            sets.push((sides, set.get("sequential").is_none_or(is_yes)));
        }
        Some(sets)
    }

    /// Each is where the one before it is, and the first of a set where the last of the next set is.
    fn colocated_sets(&mut self, element: &Element) {
        let Some(score) = element.get("score").map_or(Some(INFINITY), score) else {
            return self.refuse(element, "its score is no number");
        };
        let role_of = |set: &Element| set.get("role").and_then(role).unwrap_or(Role::Started);
        let Some(sets) = self.sets(element, role_of) else { return };
        let mut pairs = Vec::new();
        for (set, _) in sets.iter().filter(|(_, is_sequential)| *is_sequential) {
            for (at, what) in set.iter().enumerate().skip(1) {
                // Of those that are to be apart each is so from all others.
                let with = if score < 0 { &set[..at] } else { &set[at - 1..at] };
                pairs.extend(with.iter().map(|with| (*what, *with)));
            }
        }
        for neighbours in sets.windows(2) {
            let [(first, is_first_sequential), (next, is_next_sequential)] = neighbours else { continue };
            let what = if *is_first_sequential { &first[..first.len().min(1)] } else { first };
            let with = if *is_next_sequential { &next[next.len().saturating_sub(1)..] } else { next };
            pairs.extend(what.iter().flat_map(|what| with.iter().map(|with| (*what, *with))));
        }
        let pairs = pairs.into_iter().filter(|(what, with)| what.unit != with.unit);
        let colocations = pairs.map(|(what, with)| Colocation { what, with, score });
        self.told.configuration.colocations.extend(colocations);
    }

    /// Each follows the one before it, and each set the one before it.
    fn ordered_sets(&mut self, element: &Element) {
        let kind = kind(element);
        let role_of = |set: &Element| match set.get("action") {
            Some("promote") => Role::Promoted,
            _ => Role::Started,
        };
        let Some(sets) = self.sets(element, role_of) else { return };
        let mut pairs = Vec::new();
        for (set, _) in sets.iter().filter(|(_, is_sequential)| *is_sequential) {
            pairs.extend(set.windows(2).map(|two| (two[0], two[1])));
        }
        for neighbours in sets.windows(2) {
            let [(first, is_first_sequential), (next, is_next_sequential)] = neighbours else { continue };
            let first = if *is_first_sequential { &first[first.len().saturating_sub(1)..] } else { first };
            let then = if *is_next_sequential { &next[..next.len().min(1)] } else { next };
            pairs.extend(first.iter().flat_map(|first| then.iter().map(|then| (*first, *then))));
        }
        let is_symmetrical = element.get("symmetrical").is_none_or(is_yes);
        let orders = pairs.into_iter().map(|(first, then)| Order { first, then, kind, is_symmetrical });
        self.told.configuration.orders.extend(orders);
    }

    /// Rules that name nodes; others are passed over.
    fn rules(&mut self, element: &Element, what: Side) -> Vec<(String, Side, Option<i32>)> {
        let mut places = Vec::new();
        for rule in element.all("rule") {
            let expressions: Vec<_> = rule.all("expression").collect();
            let name = match expressions[..] {
                [one] if one.get("attribute") == Some("#uname") && one.get("operation") == Some("eq") => {
                    one.get("value")
                }
                _ => None,
            };
            let Some(name) = name else {
                self.refuse(element, "of rules only `#uname eq NODE` is known here");
                continue;
            };
            let role = rule.get("role").and_then(role).unwrap_or(what.role);
            let score = rule.get("score").map_or(Some(INFINITY), score);
            places.push((name.to_owned(), Side { role, ..what }, score));
        }
        places
    }
}
