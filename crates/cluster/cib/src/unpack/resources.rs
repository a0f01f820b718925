//! Primitives, groups and clones.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use cluster_resources::{CloneMode, Configuration, ConstraintSide, INFINITY, Primitive, Role, Unit};
use support::{Risk, Support};

use super::cluster::Properties;
use super::reader::{Pairs, Reader, Setting};
use super::table::{self, Row, Scope};
use super::{fencing, operations};
use crate::element::Element;
use crate::value;

/// What constraints need to know of the resources.
#[derive(Default)]
pub struct Names<'a> {
    /// What each id stands for, in the role `Started`.
    pub sides: HashMap<&'a str, ConstraintSide>,
    /// By unit: an explicit `interleave=false`.
    pub not_interleaved: HashMap<usize, Setting<'a>>,
}

/// The meta-attributes that a resource passes on to those in it, unless they have their own.
#[derive(Clone, Default)]
struct Inherited<'a> {
    target: Option<(Role, Setting<'a>)>,
    is_managed: Option<bool>,
    is_in_maintenance: Option<bool>,
    stickiness: Option<i32>,
    migration_threshold: Option<i32>,
    failure_timeout: Option<Duration>,
    requires: Option<(&'static str, Setting<'a>)>,
    priority: Option<i32>,
    meta: BTreeMap<&'a str, &'a str>,
}

#[derive(Clone, Copy, Default)]
struct CloneOptions<'a> {
    max: Option<usize>,
    is_promotable: Option<bool>,
    promoted_max: Option<usize>,
    notifies: Option<bool>,
    is_ordered: Option<bool>,
    interleave: Option<(bool, Setting<'a>)>,
}

struct Resources<'a, 'r> {
    reader: &'r mut Reader<'a>,
    configuration: &'r mut Configuration,
    properties: &'r Properties,
    defaults: Inherited<'a>,
    clone_defaults: CloneOptions<'a>,
    op_defaults: operations::Options<'a>,
    names: Names<'a>,
}

pub fn read<'a>(
    reader: &mut Reader<'a>,
    section: &'a Element,
    properties: &Properties,
    configuration: &mut Configuration,
) -> Names<'a> {
    let pairs: Pairs<'a> =
        reader.child(section, "rsc_defaults").map(|owner| meta(reader, owner)).unwrap_or_default();
    let defaults: Inherited<'a> = Inherited::default().overridden(reader, &pairs);
    let clone_defaults: CloneOptions<'a> = CloneOptions::default().overridden(reader, &pairs);
    let op_defaults = operations::defaults(reader, section);
    let elements: &[Element] =
        reader.child(section, "resources").map_or(&[], |resources| &resources.children);
    let mut resources = Resources {
        reader,
        configuration,
        properties,
        defaults,
        clone_defaults,
        op_defaults,
        names: Names::default(),
    };
    elements.iter().filter(|element| element.is_resource()).for_each(|element| resources.unit(element));
    resources.names
}

fn meta<'a>(reader: &mut Reader<'a>, owner: &'a Element) -> Pairs<'a> {
    reader.pairs(owner, "meta_attributes", Some(Scope::Meta(&owner.name)))
}

impl<'a> Inherited<'a> {
    fn overridden(&self, reader: &mut Reader<'a>, pairs: &Pairs<'a>) -> Self {
        let mut score =
            |name: &str| reader.take(pairs, name).and_then(|setting| reader.score(setting, Risk::Degraded));
        let [stickiness, threshold, priority] =
            ["resource-stickiness", "migration-threshold", "priority"].map(&mut score);
        let target = reader.take(pairs, "target-role").and_then(|setting| match reader.word(setting)? {
            // Only Unpromoted forbids promotion.
            "Started" | "default" => Some((Role::Promoted, setting)),
            role => Some((super::role(role)?, setting)),
        });
        let requires =
            reader.take(pairs, "requires").and_then(|setting| Some((reader.word(setting)?, setting)));
        let failure_timeout =
            reader.take(pairs, "failure-timeout").and_then(|timeout| reader.duration(timeout));
        Self {
            target: target.or(self.target),
            is_managed: reader.flag(pairs, "is-managed").or(self.is_managed),
            is_in_maintenance: reader.flag(pairs, "maintenance").or(self.is_in_maintenance),
            stickiness: stickiness.or(self.stickiness),
            migration_threshold: threshold.or(self.migration_threshold),
            failure_timeout: failure_timeout.or(self.failure_timeout),
            requires: requires.or(self.requires),
            priority: priority.or(self.priority),
            meta: self.meta.clone().into_iter().chain(pairs.effective()).collect(),
        }
    }

    /// Reports what cannot apply to the primitive that has inherited it.
    fn check(&self, reader: &mut Reader<'a>, copies: CloneMode, is_fencing_disabled: bool) {
        let names_a_rank =
            |role: &str| !["started", "stopped", "default"].contains(&&*role.to_ascii_lowercase());
        if let Some((_, setting)) = self.target
            && names_a_rank(setting.value)
            && !matches!(copies, CloneMode::Promotable(..))
        {
            reader.invalid(
                setting.element,
                setting,
                Risk::Degraded,
                "only a promotable clone has this role".to_owned(),
            );
        }
        if let Some(("fencing", setting)) = self.requires.filter(|_| is_fencing_disabled) {
            let reason = "it needs stonith-enabled=true";
            reader.unsupported(setting.element, setting, Risk::Degraded, reason);
        }
    }
}

impl<'a> CloneOptions<'a> {
    fn overridden(self, reader: &mut Reader<'a>, pairs: &Pairs<'a>) -> Self {
        let count = |name: &str| {
            let setting: Setting<'a> = reader.take(pairs, name)?;
            reader.parse(setting, Risk::Unsafe, "a number of instances", |text| {
                usize::try_from(value::score(text)?).ok()
            })
        };
        let [max, promoted_max, master_max] = ["clone-max", "promoted-max", "master-max"].map(count);
        let interleave =
            reader.take(pairs, "interleave").and_then(|setting| Some((reader.boolean(setting)?, setting)));
        Self {
            max: max.or(self.max),
            is_promotable: reader.flag(pairs, "promotable").or(self.is_promotable),
            promoted_max: promoted_max.or(master_max).or(self.promoted_max),
            notifies: reader.flag(pairs, "notify").or(self.notifies),
            is_ordered: reader.flag(pairs, "ordered").or(self.is_ordered),
            interleave: interleave.or(self.interleave),
        }
    }
}

impl<'a> Resources<'a, '_> {
    fn unit(&mut self, element: &'a Element) {
        self.reader.enter(element);
        let index: usize = self.configuration.units.len();
        let mut unit = Unit {
            id: element.id().to_owned(),
            inner: None,
            members: Vec::new(),
            clone_mode: CloneMode::Single,
            target: Role::Stopped,
            is_managed: false,
            is_ordered: false,
            is_interleaved: false,
            priority: 0,
        };
        let (mut inherited, mut parameters) = (self.defaults.clone(), Pairs::default());
        let (mut inner, mut notifies) = (Some(element), false);
        if ["clone", "master"].contains(&element.name.as_str()) {
            let pairs: Pairs<'a> = self.descend(element, &mut inherited, &mut parameters);
            let options: CloneOptions<'a> = self.clone_defaults.overridden(self.reader, &pairs);
            let max: usize = options.max.unwrap_or(usize::MAX);
            unit.clone_mode = match element.name == "master" || options.is_promotable == Some(true) {
                true => CloneMode::Promotable(max, options.promoted_max.unwrap_or(1)),
                false => CloneMode::Clone(max),
            };
            (unit.is_ordered, notifies) = (options.is_ordered == Some(true), options.notifies == Some(true));
            match options.interleave {
                Some((true, _)) => unit.is_interleaved = true,
                Some((false, setting)) => drop(self.names.not_interleaved.insert(index, setting)),
                None => {}
            }
            inner =
                element.children.iter().find(|child| ["primitive", "group"].contains(&child.name.as_str()));
            inner.inspect(|inner| self.reader.enter(inner));
        }
        let mut members: Vec<&Element> = inner.into_iter().collect();
        let group: Option<&Element> = inner.filter(|inner| inner.name == "group");
        if let Some(group) = group {
            self.descend(group, &mut inherited, &mut parameters);
            unit.inner = (unit.clone_mode != CloneMode::Single).then(|| group.id().to_owned());
            members = self.reader.children(group, "primitive");
        }
        if members.is_empty() {
            self.reader.invalid(element, &element.name, Risk::Degraded, "it has no members".to_owned());
        }
        for member in members {
            let position: usize = self.configuration.primitives.len();
            let (primitive, priority) =
                self.primitive(member, &inherited, &parameters, unit.clone_mode, notifies);
            // A second definition is reported as a duplicate, and the first is held.
            if !self.names.sides.contains_key(member.id()) {
                let side =
                    ConstraintSide { unit: index, member: group.map(|_| position), role: Role::Started };
                self.names.sides.insert(member.id(), side);
                unit.priority = if unit.members.is_empty() { priority } else { unit.priority.max(priority) };
                unit.target = unit.target.max(primitive.target);
                unit.is_managed |= primitive.is_managed;
                unit.members.push(position);
                self.configuration.primitives.push(primitive);
            }
        }
        for named in group.into_iter().chain([element]) {
            self.names.sides.entry(named.id()).or_insert(ConstraintSide {
                unit: index,
                member: None,
                role: Role::Started,
            });
        }
        self.configuration.units.push(unit);
    }

    /// Adds what a clone or group passes on, and returns its meta-attributes.
    fn descend(
        &mut self,
        element: &'a Element,
        inherited: &mut Inherited<'a>,
        parameters: &mut Pairs<'a>,
    ) -> Pairs<'a> {
        self.reader.required(element, "id");
        let pairs: Pairs<'a> = meta(self.reader, element);
        *inherited = inherited.overridden(self.reader, &pairs);
        *parameters = self.reader.pairs(element, "instance_attributes", None).before(parameters);
        pairs
    }

    /// A primitive and its priority.
    fn primitive(
        &mut self,
        element: &'a Element,
        inherited: &Inherited<'a>,
        parameters: &Pairs<'a>,
        copies: CloneMode,
        notifies: bool,
    ) -> (Primitive, i32) {
        let pairs: Pairs<'a> = meta(self.reader, element);
        let options: Inherited<'a> = inherited.overridden(self.reader, &pairs);
        let (class, provider, agent) = self.agent(element, copies);
        let scope = (class == "stonith").then_some(Scope::FenceParameter);
        let parameters: Pairs<'a> =
            self.reader.pairs(element, "instance_attributes", scope).before(parameters);
        let is_fencing_disabled: bool = self.configuration.is_fencing_disabled;
        let operations = operations::read(self.reader, element, &self.op_defaults, is_fencing_disabled);
        let target: Role = options.target.map_or(Role::Promoted, |(role, _)| role);
        options.check(self.reader, copies, is_fencing_disabled);
        if class == "stonith" {
            let device = fencing::device(self.reader, element, &parameters, self.properties.fence_timeout);
            let is_usable = target > Role::Stopped && agent.starts_with("fence_") && !is_fencing_disabled;
            self.configuration.fencing.devices.extend(is_usable.then_some(device));
        }
        let is_in_maintenance = options.is_in_maintenance == Some(true);
        // Lockstep's own DRBD agent relies on notifications, whether or not the clone asks for them.
        let is_notified = notifies || provider == Some("lockstep");
        let own_parameters: Vec<(&str, &str)> = element.pairs("instance_attributes").collect();
        let primitive = Primitive {
            own_parameters: own_parameters
                .into_iter()
                .rev()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            id: element.id().to_owned(),
            class: class.to_owned(),
            provider: provider.map(str::to_owned),
            agent: agent.to_owned(),
            parameters: parameters
                .effective()
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            timeouts: operations.timeouts,
            monitors: operations.monitors,
            operations: operations.options,
            notify_timeout: is_notified.then_some(operations.notify_timeout),
            stickiness: options.stickiness.unwrap_or_default(),
            migration_threshold: options
                .migration_threshold
                .filter(|limit| *limit < INFINITY)
                .map_or(0, |limit| limit.max(0).unsigned_abs()),
            failure_timeout: options.failure_timeout.filter(|timeout| !timeout.is_zero()),
            requires_fencing: !matches!(options.requires, Some(("nothing" | "quorum", _))),
            target: if self.properties.stops_all { Role::Stopped } else { target },
            is_managed: options.is_managed != Some(false) && !is_in_maintenance,
            is_in_maintenance,
            is_held: false,
            meta: self.agent_meta(&options, copies, is_notified),
        };
        (primitive, options.priority.unwrap_or_default())
    }

    /// Class, provider and type.
    fn agent(&mut self, element: &'a Element, copies: CloneMode) -> (&'a str, Option<&'a str>, &'a str) {
        self.reader.required(element, "id");
        if element.get("template").is_some() {
            return ("", None, "");
        }
        let [class, agent] = ["class", "type"].map(|name| self.reader.required(element, name));
        let provider: Option<&str> =
            self.reader.attribute(element, "provider").map(|provider| provider.value);
        let is_known: bool = class.and_then(|class| self.reader.word(class)).is_some();
        let [class, agent] = [class, agent].map(|setting| setting.map_or("", |setting| setting.value));
        let name: String =
            [Some(class), provider, Some(agent)].into_iter().flatten().collect::<Vec<_>>().join(":");
        if is_known && class != "ocf" && matches!(copies, CloneMode::Promotable(..)) {
            self.reader.invalid(
                element,
                &name,
                Risk::Degraded,
                "only an OCF agent can be promoted".to_owned(),
            );
        }
        let promotable = table::find(Scope::PromotableAgent, &name)
            .filter(|_| matches!(copies, CloneMode::Promotable(..)));
        match promotable.or(table::find(Scope::Agent, &name)).filter(|_| is_known).map(Row::support) {
            Some(Support::Unsupported(risk, reason)) => self.reader.unsupported(element, name, risk, reason),
            Some(Support::NoEffect(_)) => {
                let id: &str = element.id();
                self.reader.remark(format!(
                    "{id}: {name} does not power nodes off: a node that is only unreachable may keep writing"
                ));
            }
            _ => {}
        }
        (class, provider, agent)
    }

    /// The meta-attributes as Pacemaker passes them. `ocf_is_clone` and `ocf_is_ms` of the agents' library read these.
    fn agent_meta(
        &self,
        options: &Inherited<'a>,
        copies: CloneMode,
        is_notified: bool,
    ) -> BTreeMap<String, String> {
        let mut meta: BTreeMap<String, String> =
            options.meta.iter().map(|(name, value)| (name.replace('-', "_"), (*value).to_owned())).collect();
        // Pacemaker passes these counts only for the kind of clone that has them.
        meta.retain(|name, _| {
            !["clone_max", "master_max", "promoted_max", "promotable"].contains(&name.as_str())
        });
        let mut set = |name: &str, value: &dyn ToString| meta.insert(name.to_owned(), value.to_string());
        if let CloneMode::Clone(max) | CloneMode::Promotable(max, _) = copies {
            set("clone_max", &if max == usize::MAX { self.configuration.nodes.len().max(1) } else { max });
            set("clone_node_max", &1);
            set("globally_unique", &false);
            set("notify", &is_notified);
        }
        if let CloneMode::Promotable(_, promoted) = copies {
            set("promotable", &true);
            for prefix in ["promoted", "master"] {
                set(&format!("{prefix}_max"), &promoted);
                set(&format!("{prefix}_node_max"), &1);
            }
        }
        meta
    }
}
