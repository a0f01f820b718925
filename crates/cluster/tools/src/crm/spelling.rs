//! Compares added and changed primitives with the agents that are installed on this node.

use std::collections::BTreeMap;

use cluster_agents::Mistake;
use cluster_cib::Element;
use cluster_model::{Agent, Attributes};

#[derive(Debug, thiserror::Error)]
#[error("{}\nnothing has changed; `crm --force` accepts this anyway", .0.join("\n"))]
pub struct Misspellings(Vec<String>);

/// An agent, and the parameters that a primitive or a template gives it.
struct Usage {
    agent: Agent,
    parameters: Attributes,
    /// No template, reference or enclosing resource supplies further parameters.
    is_complete: bool,
}

/// Returns the warnings. A name is refused only if a right one is near: otherwise the agent may exist on other nodes,
/// or its metadata may be incomplete.
pub fn check(before: &Element, after: &Element, is_forced: bool) -> Result<Vec<String>, Misspellings> {
    let old = usages(before);
    let mut refusals = Vec::new();
    let mut warnings = Vec::new();
    for (id, usage) in usages(after) {
        if let Some(mistake) = old.get(id).and_then(|old| lost_parameter(&usage, old)) {
            let list = if is_forced { &mut warnings } else { &mut refusals };
            list.push(format!("{id}: {mistake}, which this change removes"));
        }
        if let Some(mistake) = new_mistake(usage, old.get(id)) {
            let list = if mistake.is_misspelling() && !is_forced { &mut refusals } else { &mut warnings };
            list.push(format!("{id}: {mistake}"));
        }
    }
    if refusals.is_empty() { Ok(warnings) } else { Err(Misspellings(refusals)) }
}

/// The required parameter that a redefinition leaves out, or that is deleted. The resource would stop, and fail to start on every node.
fn lost_parameter(usage: &Usage, old: &Usage) -> Option<Mistake> {
    let has_lost_any = old.parameters.keys().any(|name| !usage.parameters.contains_key(name));
    if usage.agent != old.agent || !usage.is_complete || !has_lost_any {
        return None;
    }
    let is_missing = |mistake: &Mistake| matches!(mistake, Mistake::MissingParameter { .. });
    let missing_in =
        |usage: &Usage| cluster_agents::check(&usage.agent, &usage.parameters).err().filter(is_missing);
    if missing_in(old).is_some() { None } else { missing_in(usage) }
}

fn new_mistake(mut usage: Usage, old: Option<&Usage>) -> Option<Mistake> {
    let old = old.filter(|old| old.agent == usage.agent);
    if let Some(old) = old {
        usage.parameters.retain(|name, _| !old.parameters.contains_key(name));
        usage.parameters.first_key_value()?;
    }
    cluster_agents::check(&usage.agent, &usage.parameters).err().filter(|mistake| match mistake {
        Mistake::UnknownAgent { .. } => old.is_none(),
        Mistake::UnknownParameter { .. } => true,
        Mistake::MissingParameter { .. } => old.is_none() && usage.is_complete,
    })
}

fn usages(cib: &Element) -> BTreeMap<&str, Usage> {
    let resources: Vec<&Element> = cib
        .all("configuration")
        .flat_map(|all| all.all("resources"))
        .flat_map(|section| &section.children)
        .collect();
    let mut usages: BTreeMap<&str, Usage> = BTreeMap::new();
    for top in &resources {
        let parts = top.descendants();
        let inherits = parts.iter().any(|part| {
            part.get("id-ref").is_some()
                || part.name != "primitive" && part.child("instance_attributes").is_some()
        });
        for own in parts.into_iter().filter(|part| ["primitive", "template"].contains(&part.name.as_str())) {
            let template =
                own.get("template").and_then(|id| resources.iter().find(|other| other.id() == id)).copied();
            let part = |name: &str| template.unwrap_or(own).get(name).map(str::to_owned);
            let (Some(class), Some(name)) = (part("class"), part("type")) else { continue };
            let pairs =
                own.pairs("instance_attributes").map(|(name, value)| (name.to_owned(), value.to_owned()));
            let usage = Usage {
                agent: Agent { class, provider: part("provider"), name },
                parameters: pairs.collect(),
                is_complete: !inherits && template.is_none() && own.name == "primitive",
            };
            usages.insert(own.id(), usage);
        }
    }
    usages
}
