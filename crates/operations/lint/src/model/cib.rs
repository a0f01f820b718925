//! Pacemaker's configuration, from crm text or XML.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster_cib::{Element, Fault, Finding, Reading, crm};
use cluster_model::Configuration;
use jiff::ZonedDateTime;

use super::{Value, is_within_limit};
use crate::input::{Document, Location, Root};
use crate::{Code, Report};

const LIVE_PATH: &str = "/var/lib/pacemaker/cib/cib.xml";

/// The paths of Pacemaker's configuration. The first that exists is read.
const PATHS: &[&str] = &[
    "/etc/crm.conf",
    LIVE_PATH,
    "/var/lib/heartbeat/crm/cib.xml",
    "/etc/cib.xml",
    "/etc/pacemaker/cib.xml",
    "/cib.xml",
];

/// The keywords of the crm shell statements that `lockstep lint` skips, because none of its checks needs
/// them.
const IRRELEVANT: &str = "acl_group acl_target alert fencing_topology location monitor node op_defaults role \
                          rsc_defaults rsc_ticket user";

type Pairs = BTreeMap<String, Value>;

#[derive(Default)]
pub struct Cib {
    /// The cluster's nodes, without remote nodes.
    pub nodes: Vec<Value>,
    node_attributes: BTreeMap<String, Pairs>,
    pub primitives: Vec<Primitive>,
    templates: BTreeMap<String, Primitive>,
    pub containers: Vec<Container>,
    pub constraints: Vec<Constraint>,
    properties: Pairs,
    /// Whether this is the file in which the cluster keeps its CIB, and not one that has yet to be loaded.
    pub is_live: bool,
    /// Whether a statement was not understood. If so, the absence of an element proves nothing.
    pub is_partial: bool,
    /// The configuration as the cluster daemon would read it; `None` if a statement could not be applied.
    pub configuration: Option<Configuration>,
    /// The problems that Lockstep's cluster daemon would report in this CIB, each with its location.
    pub findings: Vec<(Location, Finding)>,
}

pub struct Primitive {
    pub id: String,
    pub at: Location,
    pub class: String,
    pub provider: String,
    pub agent: String,
    /// Its own, and then those of its template.
    parameters: Vec<Rc<Pairs>>,
    template: Option<String>,
}

/// A Pacemaker group, clone, bundle, tag or template: an element that contains or stands for other resources.
pub struct Container {
    pub id: String,
    members: Vec<String>,
    is_clone: bool,
    pub meta: Pairs,
}

/// A Pacemaker order or colocation constraint.
pub struct Constraint {
    pub id: String,
    pub at: Location,
    pub is_order: bool,
    pub is_advisory: bool,
    pub resources: Vec<String>,
}

impl Primitive {
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.value_of(name).map(|value| value.text.as_str())
    }

    pub fn value_of(&self, parameter: &str) -> Option<&Value> {
        self.parameters.iter().find_map(|pairs| pairs.get(parameter))
    }
}

impl Cib {
    pub fn property(&self, name: &str) -> Option<&Value> {
        self.properties.get(name)
    }

    /// The permanent attributes of a node.
    pub fn attributes_of(&self, node: &str) -> BTreeMap<String, String> {
        let pairs = self.node_attributes.get(node).into_iter().flatten();
        pairs.map(|(name, value)| (name.clone(), value.text.clone())).collect()
    }

    pub fn of_agent(&self, agent: &str) -> impl Iterator<Item = &Primitive> {
        self.primitives.iter().filter(move |primitive| primitive.agent == agent)
    }

    /// The primitive that promotes a DRBD resource.
    pub fn manager_of(&self, resource: &str) -> Option<&Primitive> {
        self.of_agent("drbd").find(|primitive| primitive.parameter("drbd_resource") == Some(resource))
    }

    /// The clone that a primitive is in, directly or through a group.
    pub fn clone_of(&self, id: &str) -> Option<&Container> {
        let parent = |id: &str| self.containers.iter().find(|c| c.members.iter().any(|member| member == id));
        std::iter::successors(parent(id), |inner| parent(&inner.id))
            .take(2)
            .find(|container| container.is_clone)
    }

    /// Whether a chain of containers and constraints links two resources, in any direction. The constraints
    /// are orders if `by_order`, and colocations otherwise.
    pub fn connects(&self, from: &str, to: &str, by_order: bool) -> bool {
        let constraints =
            self.constraints.iter().filter(|c| c.is_order == by_order).map(|c| (&c.id, &c.resources));
        let mut neighbours: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (id, members) in constraints.chain(self.containers.iter().map(|c| (&c.id, &c.members))) {
            for member in members {
                neighbours.entry(id).or_default().push(member);
                neighbours.entry(member).or_default().push(id);
            }
        }
        let mut reached = BTreeSet::new();
        let mut pending = vec![from];
        while let Some(id) = pending.pop() {
            reached.insert(id);
            pending.extend(neighbours.remove(id).unwrap_or_default());
        }
        reached.contains(to)
    }

    /// Gives each primitive the agent of its template, and the parameters that it lacks.
    fn apply_templates(&mut self) {
        let mut users: BTreeMap<&str, Vec<String>> =
            self.templates.keys().map(|id| (id.as_str(), Vec::new())).collect();
        for primitive in &mut self.primitives {
            let Some(id) = &primitive.template else { continue };
            let Some(template) = self.templates.get(id) else {
                self.is_partial = true;
                continue;
            };
            users.entry(&template.id).or_default().push(primitive.id.clone());
            primitive.class.clone_from(&template.class);
            primitive.provider.clone_from(&template.provider);
            primitive.agent.clone_from(&template.agent);
            primitive.parameters.extend(template.parameters.iter().cloned());
        }
        let container = |(id, members): (&str, _)| Container {
            id: id.to_owned(),
            members,
            is_clone: false,
            meta: Pairs::new(),
        };
        self.containers.extend(users.into_iter().map(container));
    }

    fn interpret(&mut self, xml: &Element, document: &Document) {
        self.apply_templates();
        let Reading { configuration, findings, .. } = cluster_cib::read(xml, &ZonedDateTime::now());
        self.configuration = (!self.is_partial).then_some(configuration);
        self.findings =
            findings.into_iter().map(|finding| (document.at(finding.offset()), finding)).collect();
    }

    fn is_within_limit(&self, document: &Document, report: &mut Report) -> bool {
        let counts = [self.primitives.len(), self.nodes.len(), self.containers.len(), self.constraints.len()];
        let most = counts.into_iter().max().unwrap_or_default();
        is_within_limit(most, "nodes, resources or constraints", &document.at(0), report)
    }

    fn add(&mut self, element: &Element, document: &Document) {
        let id = element.id().to_owned();
        let at = document.at(element.offset);
        let attribute = |name| element.get(name).unwrap_or_default().to_owned();
        let sets = |name| element.all(name).flat_map(|set| pairs(set, document)).collect();
        match element.name.as_str() {
            "node" if attribute("type") != "remote" && !attribute("uname").contains(':') => {
                self.node_attributes.insert(attribute("uname"), sets("instance_attributes"));
                self.nodes.push(Value { text: attribute("uname"), at });
            }
            "cluster_property_set" => self.properties.extend(pairs(element, document)),
            "primitive" | "template" => {
                let [class, provider, agent] = ["class", "provider", "type"].map(attribute);
                let template = element.get("template").map(str::to_owned);
                self.is_partial |= template.is_none() && agent.is_empty() || agent.starts_with('@');
                let parameters = vec![Rc::new(sets("instance_attributes"))];
                let primitive =
                    Primitive { id: id.clone(), at, class, provider, agent, parameters, template };
                match element.name.as_str() {
                    "template" => _ = self.templates.insert(id, primitive),
                    _ => self.primitives.push(primitive),
                }
            }
            kind @ ("group" | "clone" | "master" | "bundle" | "tag") => {
                let members =
                    element.children.iter().filter_map(|child| child.get("id")).map(Into::into).collect();
                let is_clone = ["clone", "master"].contains(&kind);
                self.containers.push(Container { id, members, is_clone, meta: sets("meta_attributes") });
            }
            kind @ ("rsc_order" | "rsc_colocation") => {
                let named =
                    ["first", "then", "rsc", "with-rsc"].into_iter().filter_map(|name| element.get(name));
                let in_sets = element.all("resource_set").flat_map(|set| &set.children).map(Element::id);
                // In crm text, the brackets and attributes of sets stand among the resources.
                let words = named.chain(in_sets).map(|word| word.trim_matches(['(', ')', '[', ']']));
                let resources =
                    words.filter(|word| !word.is_empty() && !word.contains('=')).map(Into::into).collect();
                let is_advisory = attribute("score") == "0" || attribute("kind") == "Optional";
                self.constraints.push(Constraint {
                    id,
                    at,
                    is_order: kind == "rsc_order",
                    is_advisory,
                    resources,
                });
            }
            _ => {}
        }
    }
}

fn pairs(set: &Element, document: &Document) -> impl Iterator<Item = (String, Value)> {
    set.all("nvpair").filter_map(|pair| {
        Some((pair.get("name")?.to_owned(), Value::new(pair.get("value")?, document.at(pair.offset))))
    })
}

pub fn read(root: &Root, report: &mut Report) -> Option<Cib> {
    let (path, document) = PATHS.iter().find_map(|path| Some((*path, root.document(path)?)))?;
    let is_xml = document.text.trim_start().starts_with('<');
    let cib = if is_xml { read_xml(&document, report) } else { read_text(&document, report) }?;
    Some(Cib { is_live: path == LIVE_PATH, ..cib })
}

fn read_xml(document: &Document, report: &mut Report) -> Option<Cib> {
    let xml = document.xml(report)?;
    let mut cib = Cib::default();
    for element in xml.child("configuration").unwrap_or(&xml).descendants() {
        cib.add(element, document);
    }
    if !cib.is_within_limit(document, report) {
        return None;
    }
    // `cibadmin --query --scope` prints a part of the document.
    let around = |tag: &str, inner: Element| Element { children: vec![inner], ..Element::new(tag) };
    let whole = match xml.name.as_str() {
        "cib" => xml,
        "configuration" => around("cib", xml),
        _ if xml.is_resource() => around("cib", around("configuration", around("resources", xml))),
        _ => around("cib", around("configuration", xml)),
    };
    cib.interpret(&whole, document);
    Some(cib)
}

/// Parses crm shell text. Messages name only keywords, because any other word can be part of a fence device's
/// password.
fn read_text(document: &Document, report: &mut Report) -> Option<Cib> {
    let document = document.map(|line| {
        let line = line.trim_end().replace("\\\"", "");
        line.strip_suffix('\\').map_or_else(|| line.clone(), |start| format!("{start} \\"))
    });
    let statements = crm::parse_lenient(&document.text).inspect_err(|error| {
        let at = document.at(error.span().unwrap_or_default().start);
        report.add(Code::Syntax, &at, "a quote is not closed, so the file was not checked").mend("close it");
    });
    let mut cib = Cib::default();
    let mut elements = Vec::new();
    for statement in statements.ok()? {
        let at = document.at(statement.offset);
        let Some(keyword) = statement.keyword else {
            let mend =
                "start it with a keyword such as primitive or property, or end the previous line with \\";
            report.add(Code::Syntax, &at, "this line is not a statement of crm shell").mend(mend);
            cib.is_partial = true;
            continue;
        };
        if !statement.is_supported {
            let reason = format!("Lockstep does not understand all of this {keyword} statement");
            report.add(Code::Unsupported, &at, reason);
        }
        match &statement.element {
            Some(element) => cib.add(element, &document),
            None => cib.is_partial |= !IRRELEVANT.split(' ').any(|known| known == keyword),
        }
        elements.extend(statement.element);
    }
    if !cib.is_within_limit(&document, report) {
        return None;
    }
    let mut xml = cluster_cib::empty();
    let is_whole = crm::update(&mut xml, elements).is_ok();
    cib.interpret(&xml, &document);
    cib.configuration.take_if(|_| !is_whole);
    cib.findings.retain(|(_, finding)| is_whole || finding.fault() != Fault::UnknownResource);
    Some(cib)
}
