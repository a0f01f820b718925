//! Changes that make a CIB valid for Pacemaker's `crm_verify` and leave its meaning as it is.

use std::collections::{BTreeMap, BTreeSet};

use cluster_model::Score;

use crate::dialect::{SCHEMA_4, schema};
use crate::element::Element;
use crate::table::{self, Scope};
use crate::upgrade;
use crate::value::{boolean, score};

/// Elements whose `id` is not an XML ID: it refers to another element, or is free text.
const WITHOUT_ID: &[&str] = &["node", "resource_ref", "obj_ref", "role", "acl_target"];

/// Elements whose `id` users do not choose or type, so that it can be replaced.
const ANONYMOUS: &[&str] = &[
    "cluster_property_set",
    "instance_attributes",
    "meta_attributes",
    "utilization",
    "nvpair",
    "operations",
    "op",
    "rule",
    "expression",
    "date_expression",
    "rsc_expression",
    "op_expression",
    "resource_set",
    "fencing-level",
    "recipient",
    "attribute",
];

const BOOLEANS: &[&str] = &["enabled", "record-pending", "sequential", "require-all", "symmetrical"];

/// Whether an element's `id` must be unique in the document.
pub(crate) fn has_xml_id(element: &Element) -> bool {
    !WITHOUT_ID.contains(&element.name.as_str()) && element.get("id").is_some()
}

pub(crate) fn is_anonymous(element: &Element) -> bool {
    ANONYMOUS.contains(&element.name.as_str())
}

pub(crate) fn is_id_character(c: char) -> bool {
    c.is_alphabetic() || c.is_ascii_digit() || "_-.".contains(c)
}

/// Whether a name is an XML ID.
pub(crate) fn is_valid_id(id: &str) -> bool {
    id.starts_with(|c: char| c.is_alphabetic() || c == '_') && id.chars().all(is_id_character)
}

/// The sections that the schema demands in `<configuration>`.
pub const MANDATORY_SECTIONS: [&str; 4] = ["crm_config", "nodes", "resources", "constraints"];

/// Makes ids valid and unique, and spells values as the schema demands. Returns a sentence for each change.
pub fn repair(cib: &mut Element) -> Vec<String> {
    let mut changes: Vec<String> = Vec::new();
    let is_old = upgrade::is_needed(cib);
    let lacks_masters = schema(cib) >= Some(SCHEMA_4);
    let configuration = cib.child_mut("configuration");
    for section in MANDATORY_SECTIONS {
        if configuration.child(section).is_none() {
            configuration.children.push(Element::new(section));
            changes.push(format!("the missing section {section} is added"));
        }
    }
    respell(configuration, &mut changes);
    name_clones(configuration, &mut changes);
    if lacks_masters {
        replace_masters(configuration.child_mut("resources"), &mut changes);
    }
    let needed = configuration.descendants().into_iter().filter_map(schema_needed).max();
    // Pacemaker 1 can still read a CIB that keeps its schema, so that one is upgraded only while it is read.
    if is_old && needed.is_some() {
        upgrade::upgrade(configuration);
    }
    rename(configuration, &mut changes);
    if let Some((major, minor)) = needed.filter(|needed| schema(cib).is_some_and(|own| own < *needed)) {
        cib.set("validate-with", format!("pacemaker-{major}.{minor}"));
        changes.push(format!("validate-with is raised to pacemaker-{major}.{minor}"));
    }
    changes
}

/// An id that two elements of a CIB have.
pub fn duplicate_id(cib: &Element) -> Option<&str> {
    let mut seen: BTreeSet<&str> = BTreeSet::new();
    let elements =
        cib.child("configuration")?.descendants().into_iter().filter(|element| has_xml_id(element));
    elements.map(Element::id).find(|id| !seen.insert(id))
}

fn schema_needed(element: &Element) -> Option<(u32, u32)> {
    let needs =
        |(name, value): &(String, String)| match (element.name.as_str(), name.as_str(), value.as_str()) {
            ("acl_target" | "acl_group", "name", _) => Some((3, 8)),
            (_, role, "Promoted" | "Unpromoted") if role.ends_with("role") => Some((3, 7)),
            ("rsc_colocation", "influence", _) => Some((3, 6)),
            _ => None,
        };
    element.attributes.iter().filter_map(needs).max()
}

/// Respells the attributes of an element and of all in it.
pub(crate) fn respell(element: &mut Element, changes: &mut Vec<String>) {
    let before = element.attributes.clone();
    for (name, value) in &mut element.attributes {
        if let Some(right) = spelling(&element.name, name, value) {
            *value = right;
        }
    }
    match element.name.as_str() {
        "op" => operation(element),
        "primitive" => match (element.get("class"), element.get("provider")) {
            (Some("ocf"), None) => element.set("provider", "heartbeat"),
            (Some(class), Some(_)) if class != "ocf" => element.remove("provider"),
            _ => {}
        },
        // crm_verify fails on the deprecated score of an order.
        "rsc_order" => {
            if let Some(score) = element.get("score").and_then(score) {
                let kind = element.get("kind").unwrap_or(if score == 0 { "Optional" } else { "Mandatory" });
                element.set("kind", kind.to_owned());
                element.remove("score");
            }
        }
        // The schema refuses the stacks of Pacemaker 1. Pacemaker overwrites the value at its start.
        "nvpair" if element.get("name") == Some("cluster-infrastructure") => {
            let is_old = |stack: &str| ["cman", "heartbeat"].contains(&stack) || stack.contains("openais");
            if element.get("value").is_some_and(is_old) {
                element.set("value", "corosync");
            }
        }
        "nvpair"
            if element.get("name") == Some("stonith-action") && element.get("value") == Some("poweroff") =>
        {
            element.set("value", "off");
        }
        "cluster_property_set" => element.children.retain(|pair| {
            let name = pair.get("name").unwrap_or_default();
            let is_empty = pair.get("value") == Some("") && table::find(Scope::Property, name).is_some();
            let is_rejected = is_empty || name == "expected-quorum-votes";
            changes.extend(is_rejected.then(|| format!("the property {name} is removed")));
            !is_rejected
        }),
        _ => {}
    }
    if element.attributes != before {
        changes.push(format!("{} {} is rewritten as Pacemaker 2 expects it", element.name, element.id()));
    }
    element.children.iter_mut().for_each(|child| respell(child, changes));
}

fn spelling(element: &str, name: &str, value: &str) -> Option<String> {
    if element == "nvpair" || name == "id" {
        return None;
    }
    if BOOLEANS.contains(&name) {
        return boolean(value).filter(|_| !["0", "1"].contains(&value)).map(|value| value.to_string());
    }
    if name == "score" {
        let is_valid = value.parse::<i64>().is_ok() || value.ends_with("INFINITY");
        return score(value)
            .filter(|_| !is_valid)
            .map(|score| if score >= Score::INFINITY.value() { "INFINITY" } else { "-INFINITY" }.to_owned());
    }
    // An agent's actions and a node's attributes are case-sensitive.
    let is_free_text = ["name", "attribute"].contains(&name);
    table::spelling(element, name, value).filter(|_| !is_free_text).map(str::to_owned)
}

/// Options that the schema does not have, such as `OCF_CHECK_LEVEL`, are parameters of the operation.
fn operation(op: &mut Element) {
    if op.get("interval").is_none() {
        op.set("interval", "0");
    }
    let (known, parameters): (Vec<_>, Vec<_>) = std::mem::take(&mut op.attributes)
        .into_iter()
        .partition(|(name, _)| table::find(Scope::Attribute("op"), name).is_some());
    op.attributes = known;
    for (name, value) in parameters {
        op.set_pair("instance_attributes", &name, Some(&value));
    }
}

/// A constraint on something in a clone means the clone, and `crm_verify` accepts only the clone's name.
fn name_clones(configuration: &mut Element, changes: &mut Vec<String>) {
    let mut clones: BTreeMap<String, String> = BTreeMap::new();
    let resources = configuration.all("resources").flat_map(|resources| &resources.children);
    for clone in resources.filter(|resource| ["clone", "master"].contains(&resource.name.as_str())) {
        let inner =
            clone.descendants().into_iter().filter(|inner| inner.is_resource() && inner.id() != clone.id());
        clones.extend(inner.map(|inner| (inner.id().to_owned(), clone.id().to_owned())));
    }
    for constraint in &mut configuration.child_mut("constraints").children {
        let id = constraint.id().to_owned();
        let direct = constraint
            .attributes
            .iter_mut()
            .filter(|(name, _)| ["rsc", "with-rsc", "first", "then"].contains(&name.as_str()));
        let members = constraint
            .children
            .iter_mut()
            .flat_map(|set| &mut set.children)
            .filter(|member| member.name == "resource_ref");
        for (_, named) in direct.chain(members.flat_map(|member| &mut member.attributes)) {
            if let Some(clone) = clones.get(named) {
                changes.push(format!("the constraint {id} now names the clone {clone} in place of {named}"));
                named.clone_from(clone);
            }
        }
    }
}

fn replace_masters(resources: &mut Element, changes: &mut Vec<String>) {
    for master in resources.children.iter_mut().filter(|resource| resource.name == "master") {
        "clone".clone_into(&mut master.name);
        master.set_pair("meta_attributes", "promotable", Some("true"));
        changes.push(format!("{} is written as a promotable clone, as Pacemaker 3 expects it", master.id()));
    }
}

/// The ids in use while others are chosen.
struct Ids<'a> {
    /// Those that the document had, and those chosen since.
    taken: BTreeSet<String>,
    /// Those whose rightful owner is known.
    claimed: BTreeSet<String>,
    /// Invalid ids, and what replaces them in references.
    replaced: BTreeMap<String, String>,
    changes: &'a mut Vec<String>,
}

fn rename(configuration: &mut Element, changes: &mut Vec<String>) {
    let all: Vec<&Element> =
        configuration.descendants().into_iter().filter(|element| has_xml_id(element)).collect();
    let taken = all.iter().map(|element| element.id().to_owned()).collect();
    let claimed =
        all.iter().filter(|element| !is_anonymous(element)).map(|element| element.id().to_owned()).collect();
    let mut ids = Ids { taken, claimed, replaced: BTreeMap::new(), changes };
    ids.visit(configuration, "configuration");
    redirect(configuration, &ids.replaced);
}

impl Ids<'_> {
    /// `proposal` is the id that the element gets if it has no usable one.
    fn visit(&mut self, element: &mut Element, proposal: &str) {
        let old = element.id().to_owned();
        let is_constraint = element.name.starts_with("rsc_") && element.get("id").is_some();
        let needs_none =
            element.get("id-ref").is_some() || element.name == "operations" && element.get("id").is_none();
        let is_wrong = match is_anonymous(element) {
            true => !(needs_none || is_valid_id(&old) && self.claimed.insert(old.clone())),
            false => is_constraint && !is_valid_id(&old),
        };
        if is_wrong {
            let new = self.choose(if is_constraint { &old } else { proposal });
            self.changes.push(format!(
                "the id `{old}` of a {} is invalid or not unique, and becomes {new}",
                element.name
            ));
            if !is_valid_id(&old) {
                self.replaced.entry(old).or_insert(new.clone());
            }
            element.set("id", new);
        }
        let is_node = element.name == "node";
        let own = element.get("id").unwrap_or(proposal).to_owned();
        for child in &mut element.children {
            let proposal = match child.name.as_str() {
                "instance_attributes" if is_node => format!("nodes-{own}"),
                tag if is_node => format!("nodes-{own}-{tag}"),
                tag => format!("{own}-{}", child.get("name").unwrap_or(tag)),
            };
            self.visit(child, &proposal);
        }
    }

    fn choose(&mut self, proposal: &str) -> String {
        let mut base: String = proposal.chars().map(|c| if is_id_character(c) { c } else { '.' }).collect();
        if !is_valid_id(&base) {
            base.insert(0, '_');
        }
        let mut id = base.clone();
        // Counting from the number of ids avoids a quadratic search among many equal proposals.
        let mut number = self.taken.len();
        while !self.taken.insert(id.clone()) {
            id = format!("{base}-{number}");
            number += 1;
        }
        id
    }
}

fn redirect(element: &mut Element, replaced: &BTreeMap<String, String>) {
    if let Some(new) = element.get("id-ref").and_then(|old| replaced.get(old)) {
        element.set("id-ref", new);
    }
    element.children.iter_mut().for_each(|child| redirect(child, replaced));
}
