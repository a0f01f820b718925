//! What Pacemaker 3's schema no longer allows. Lockstep still obeys it, but Pacemaker would refuse the whole CIB, so
//! no change may add it.

use support::Risk;

use super::reader::Reader;
use crate::element::Element;

pub fn report<'a>(reader: &mut Reader<'a>, configuration: &'a Element) {
    for parent in configuration.descendants() {
        for element in &parent.children {
            let owner = reader.lineage(parent).nth(1).map_or("", |owner| &owner.name);
            if let Some((what, remedy)) = dropped(element, &parent.name, owner) {
                let reason = format!("the schema pacemaker-4.0 does not allow it; {remedy}");
                reader.invalid(element, what, Risk::Degraded, reason);
            }
        }
    }
}

/// The setting, and what to write instead. `owner` is the tag of the element around `parent`.
fn dropped<'a>(element: &'a Element, parent: &str, owner: &str) -> Option<(&'a str, &'static str)> {
    let name = element.get("name").unwrap_or_default();
    let is_of_operation = ["op", "op_defaults"].contains(&owner);
    Some(match (element.name.as_str(), parent, name) {
        ("lifetime", ..) => ("lifetime", "use a rule in a location constraint"),
        ("node", ..) if element.get("type") == Some("ping") => ("type=ping", "put the node in standby"),
        ("rsc_location", ..) if element.all("rule").count() > 1 => {
            ("a second rule", "write one constraint for each rule")
        }
        ("nvpair", ..) if element.get("id-ref").is_some() => {
            (element.get("name")?, "a reference cannot rename a pair, so repeat the value")
        }
        ("nvpair", ..) if element.get("value").is_none() => (name, "give it a value"),
        ("nvpair", "cluster_property_set", "crmd-transition-delay") => (name, "use transition-delay"),
        ("nvpair", "cluster_property_set", "crmd-integration-timeout") => {
            (name, "use join-integration-timeout")
        }
        ("nvpair", "cluster_property_set", "crmd-finalization-timeout") => {
            (name, "use join-finalization-timeout")
        }
        ("nvpair", "cluster_property_set", "remove-after-stop") => (name, "remove it"),
        ("nvpair", "meta_attributes", "restart-type") if !is_of_operation => (name, "use a mandatory order"),
        ("nvpair", "meta_attributes", "can_fail" | "role_after_failure") if is_of_operation => {
            (name, "use on-fail")
        }
        _ => return None,
    })
}
