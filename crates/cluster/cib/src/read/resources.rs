//! Primitives, templates, groups and clones.

use std::collections::{HashMap, HashSet};

use cluster_model::{Agent, AttributeSet, Configuration, Group, Primitive, Resource, Rule};
use support::{Risk, Support};

use super::meta::{self, CloneOptions};
use super::pairs::{Pairs, Sets};
use super::reader::{Reader, Setting};
use super::rules::Subject;
use super::{fencing, operations};
use crate::element::Element;
use crate::table::{self, Row, Scope};

/// What constraints need to know of the resources.
#[derive(Default)]
pub struct Names<'a> {
    pub resources: HashMap<&'a str, Named<'a>>,
    /// The resources that each template or tag stands for.
    pub lists: HashMap<&'a str, Vec<&'a str>>,
}

#[derive(Clone, Copy)]
pub struct Named<'a> {
    /// The clone that it is, or is in, and that clone's child.
    pub clone: Option<(&'a str, &'a str)>,
    pub is_promotable: bool,
    pub is_critical: bool,
}

/// What a clone or group passes on to the resources in it.
#[derive(Default)]
struct Parent<'a, 'p> {
    meta: Pairs<'a>,
    /// The nearest parent's sets come first.
    parameters: Vec<&'p Sets<'a>>,
    clone: Option<(&'a str, &'a str)>,
    is_promotable: bool,
}

struct Resources<'a, 'r> {
    reader: &'r mut Reader<'a>,
    defaults: Sets<'a>,
    op_defaults: Sets<'a>,
    is_fencing_enabled: bool,
    names: Names<'a>,
    primitives: HashSet<&'a str>,
}

pub fn read<'a>(
    reader: &mut Reader<'a>,
    section: &'a Element,
    configuration: &mut Configuration,
) -> Names<'a> {
    let owner = reader.child(section, "rsc_defaults");
    let defaults = Sets::read(reader, owner.as_slice(), "meta_attributes", Some(Scope::Meta("rsc_defaults")));
    let pairs = defaults.pairs(reader, &Subject::default());
    configuration.orphan_options = meta::options(reader, &pairs, false);
    CloneOptions::read(reader, &pairs, false);
    let op_defaults = operations::defaults(reader, section);
    let Some(list) = reader.child(section, "resources") else { return Names::default() };
    let is_fencing_enabled = configuration.options.is_fencing_enabled;
    let mut resources = Resources {
        reader,
        defaults,
        op_defaults,
        is_fencing_enabled,
        names: Names::default(),
        primitives: HashSet::new(),
    };
    for template in resources.reader.children(list, "template") {
        // A template is checked like a primitive, even if no resource uses it.
        resources.primitive(template, &Parent::default());
        resources.names.lists.insert(template.id(), Vec::new());
    }
    let elements = list.children.iter().filter(|element| element.is_resource());
    configuration.resources =
        elements.filter_map(|element| resources.resource(element, &Parent::default())).collect();
    resources.names
}

impl<'a> Resources<'a, '_> {
    fn resource(&mut self, element: &'a Element, parent: &Parent<'a, '_>) -> Option<Resource> {
        self.reader.enter(element);
        self.reader.required(element, "id");
        let mut named = Named { clone: parent.clone, is_promotable: parent.is_promotable, is_critical: true };
        // A second definition is reported as a duplicate, and the first is held. All other resources stay in the
        // model even if their ids clash, or they would be stopped as orphans.
        if element.name == "primitive" && !self.primitives.insert(element.id()) {
            self.reader.skip(element);
            return None;
        }
        let resource = match element.name.as_str() {
            "primitive" => Resource::Primitive(self.primitive(element, parent)),
            "group" => Resource::Group(self.group(element, parent)),
            _ => self.clone_set(element, &mut named)?,
        };
        named.is_critical = resource.options().meta.get("critical").is_none_or(|value| crate::is_yes(value));
        self.names.resources.entry(element.id()).or_insert(named);
        Some(resource)
    }

    /// A resource's own meta-attributes override its parent's, which include the defaults that apply to the parent.
    fn meta(&mut self, owners: &[&'a Element], agent: &Agent, parent: &Parent<'a, '_>) -> Pairs<'a> {
        if self.reader.is_exhausted() {
            return Pairs::default();
        }
        let subject = Subject { agent: Some(agent), ..Subject::default() };
        let scope = owners.last().map(|owner| Scope::Meta(&owner.name));
        Sets::read(self.reader, owners, "meta_attributes", scope)
            .pairs(self.reader, &subject)
            .before(&parent.meta)
            .before(&self.defaults.pairs(self.reader, &subject))
    }

    fn clone_set(&mut self, element: &'a Element, named: &mut Named<'a>) -> Option<Resource> {
        let pairs = self.meta(&[element], &Agent::default(), &Parent::default());
        let own = CloneOptions::read(self.reader, &pairs, element.name == "master");
        let mut options = meta::options(self.reader, &pairs, own.is_promotable());
        let parameters = Sets::read(self.reader, &[element], "instance_attributes", None);
        let Some(child) =
            element.children.iter().find(|child| ["primitive", "group"].contains(&&*child.name))
        else {
            self.reader.invalid(element, &element.name, Risk::Degraded, "it has no members".to_owned());
            return None;
        };
        named.clone = Some((element.id(), child.id()));
        named.is_promotable = own.is_promotable();
        let parent = Parent {
            meta: pairs,
            parameters: vec![&parameters],
            clone: named.clone,
            is_promotable: named.is_promotable,
        };
        let child = self.resource(child, &parent)?;
        options.notifies |= child.primitives().iter().any(|primitive| needs_notifications(&primitive.agent));
        let mut clone = own.into_clone(element, options, child);
        // Only these classes tell an agent which instance it is.
        let is_numbered = |primitive: &Primitive| matches!(&*primitive.agent.class, "ocf" | "stonith");
        if clone.is_unique && !clone.child.primitives().iter().all(is_numbered) {
            let reason = "only clones of OCF and fence agents can be unique".to_owned();
            self.reader.invalid(element, "globally-unique", Risk::Degraded, reason);
            clone.is_unique = false;
            clone.node_max = 1;
        }
        Some(Resource::Clone(clone))
    }

    fn group(&mut self, element: &'a Element, parent: &Parent<'a, '_>) -> Group {
        let pairs = self.meta(&[element], &Agent::default(), parent);
        let options = meta::options(self.reader, &pairs, parent.is_promotable);
        let [is_ordered, is_colocated] =
            ["ordered", "collocated"].map(|name| pairs.flag(self.reader, name) != Some(false));
        let own = Sets::read(self.reader, &[element], "instance_attributes", None);
        let parameters: Vec<&Sets<'a>> =
            [&own].into_iter().chain(parent.parameters.iter().copied()).collect();
        let parent = Parent { meta: pairs, parameters, ..*parent };
        let mut members: Vec<Primitive> = Vec::new();
        for member in element.all("primitive") {
            if let Some(Resource::Primitive(primitive)) = self.resource(member, &parent) {
                members.push(primitive);
            }
        }
        if element.child("primitive").is_none() {
            self.reader.invalid(element, &element.name, Risk::Degraded, "it has no members".to_owned());
        }
        let description = element.get("description").map(str::to_owned);
        Group { id: element.id().to_owned(), description, options, is_ordered, is_colocated, members }
    }

    fn primitive(&mut self, element: &'a Element, parent: &Parent<'a, '_>) -> Primitive {
        let template = self.template(element);
        let owners: Vec<&Element> = template.into_iter().chain([element]).collect();
        let agent = match template.is_none() && element.get("template").is_some() {
            true => Agent::default(),
            false => self.agent(element, template.unwrap_or(element), parent.is_promotable),
        };
        let pairs = self.meta(&owners, &agent, parent);
        let mut options = meta::options(self.reader, &pairs, parent.is_promotable);
        options.notifies |= parent.clone.is_some() && needs_notifications(&agent);
        let is_device = agent.class == "stonith";
        let own = Sets::read(
            self.reader,
            &owners,
            "instance_attributes",
            is_device.then_some(Scope::FenceParameter),
        );
        let all = || [&own].into_iter().chain(parent.parameters.iter().copied());
        let parameters: Vec<AttributeSet> = all().flat_map(|sets| sets.for_nodes(self.reader)).collect();
        if element.name == "template" {
            // The primitives that use it may complete it.
            own.possible_pairs().take_all(self.reader, |name| {
                !name.starts_with("pcmk") || table::find(Scope::FenceParameter, name).is_some()
            });
        } else {
            meta::check(self.reader, &pairs, parent.is_promotable, self.is_fencing_enabled);
            if is_device && !self.reader.is_exhausted() {
                let possible =
                    all().fold(Pairs::default(), |nearer, sets| nearer.before(&sets.possible_pairs()));
                fencing::check_device(self.reader, element, &possible);
            }
        }
        let utilization =
            Sets::read(self.reader, &owners, "utilization", None).pairs(self.reader, &Subject::default());
        let utilization =
            AttributeSet { rule: Rule::Constant(true), values: utilization.amounts(self.reader) };
        let spelled_out: Vec<(&str, &str)> = element.pairs("instance_attributes").collect();
        Primitive {
            id: element.id().to_owned(),
            description: element.get("description").map(str::to_owned),
            operations: operations::read(
                self.reader,
                &owners,
                &agent,
                &self.op_defaults,
                self.is_fencing_enabled,
            ),
            agent,
            options,
            parameters,
            own_parameters: spelled_out
                .into_iter()
                .rev()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            utilization: Some(utilization).filter(|set| !set.values.is_empty()).into_iter().collect(),
        }
    }

    fn template(&mut self, element: &'a Element) -> Option<&'a Element> {
        let name = (element.name == "primitive").then(|| self.reader.attribute(element, "template"))??;
        let template = self.reader.by_id(name.value).filter(|found| found.name == "template");
        match template.and(self.names.lists.get_mut(name.value)) {
            Some(users) => users.push(element.id()),
            None => self.reader.invalid(
                element,
                name,
                Risk::Unsafe,
                "there is no template with this id".to_owned(),
            ),
        }
        template
    }

    /// `source` is the element itself, or its template.
    fn agent(&mut self, element: &'a Element, source: &'a Element, is_promotable: bool) -> Agent {
        let [class, name] = ["class", "type"].map(|name| self.reader.required(source, name));
        let provider = self.reader.attribute(source, "provider");
        let is_known = class.and_then(|class| self.reader.word(class)).is_some();
        let text = |setting: Setting<'_>| setting.value.to_owned();
        let agent = Agent {
            class: class.map(text).unwrap_or_default(),
            provider: provider.map(text),
            name: name.map(text).unwrap_or_default(),
        };
        let name = agent.to_string();
        if source.name == "template" && !self.reader.has_room_for(name.len()) {
            return Agent::default();
        }
        if is_known && is_promotable && agent.class != "ocf" {
            self.reader.invalid(
                element,
                &name,
                Risk::Degraded,
                "only an OCF agent can be promoted".to_owned(),
            );
        }
        match table::find(Scope::Agent, &name).map(Row::support) {
            Some(Support::Unsupported(risk, reason)) => self.reader.unsupported(source, name, risk, reason),
            Some(Support::NoEffect(_)) => self.reader.remark(format!(
                "{}: {name} does not power nodes off: a node that is only unreachable may keep writing",
                element.id()
            )),
            _ => {}
        }
        agent
    }
}

/// Lockstep's own DRBD agent relies on notifications, whether or not the clone asks for them.
fn needs_notifications(agent: &Agent) -> bool {
    agent.provider.as_deref() == Some("lockstep")
}
