//! The target roles with which a restart stops resources, and lets them start again.

use cluster_cib::{EditError, Element, find_resource};
use cluster_manager_api::Adjustment;

/// Roles are read without regard to case, and other commands write `Stopped`. So this spelling tells a restart's own
/// stop from one that another command has ordered meanwhile.
const OWN_STOP: &str = "stopped";

fn role(resource: &Element) -> Option<&str> {
    resource.pair("meta_attributes", "target-role")
}

/// The resource, and all resources in it.
fn family(resource: &Element) -> Vec<&Element> {
    resource.descendants().into_iter().filter(|inner| inner.is_resource()).collect()
}

/// Extends the error of a restart's first step, which can take effect although it fails, as when it cannot be saved.
pub fn after_failed_stop(why: &dyn std::fmt::Display, undo: &str, ids: &str) -> String {
    format!(
        "{why}\nThe restart has ended there. If the stop has taken effect, `crm resource {undo} {ids}` completes it"
    )
}

/// The ids of the resources that a restart stops, each with the `target-role` that it had.
#[derive(Default)]
pub struct FormerRoles(Vec<(String, Option<String>)>);

/// What is left to do once the resources have stopped.
pub struct Restoration {
    pub adjustments: Vec<Adjustment>,
    /// Says which resources another command has stopped meanwhile, if any.
    pub objection: Option<String>,
}

impl FormerRoles {
    pub fn read(cib: &mut Element, ids: &[String]) -> Result<Self, EditError> {
        let mut roles = Vec::new();
        for id in ids {
            let mut restarted = family(find_resource(cib, id)?);
            // Setting a group's role replaces those of its members, so members with roles of their own are restarted directly.
            if restarted[1..].iter().any(|inner| role(inner).is_some()) {
                restarted.retain(|inner| inner.name == "primitive");
            } else {
                restarted.truncate(1);
            }
            roles.extend(restarted.iter().map(|own| (own.id().to_owned(), role(own).map(str::to_owned))));
        }
        Ok(Self(roles))
    }

    pub fn stops(&self) -> Vec<Adjustment> {
        self.0.iter().map(|(id, _)| Adjustment::TargetRole(id.clone(), Some(OWN_STOP.to_owned()))).collect()
    }

    /// Restores only the roles that no other command has changed.
    pub fn restoration(&self, cib: &mut Element) -> Result<Restoration, EditError> {
        let is_other_stop = |role: &str| role != OWN_STOP && role.eq_ignore_ascii_case(OWN_STOP);
        let mut adjustments = Vec::new();
        let mut overruled = Vec::new();
        for (id, former) in &self.0 {
            let resource = find_resource(cib, id)?;
            if family(resource).into_iter().filter_map(role).any(is_other_stop) {
                overruled.push(id.as_str());
            } else if role(resource) == Some(OWN_STOP) {
                adjustments.push(Adjustment::TargetRole(id.clone(), former.clone()));
            }
        }
        let objection = (!overruled.is_empty()).then(|| {
            format!(
                "another command has ordered a stop during the restart, so {} stays stopped",
                overruled.join(", ")
            )
        });
        Ok(Restoration { adjustments, objection })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crm::apply;

    #[test]
    fn a_stop_during_a_restart_stays() {
        let mut cib = cluster_cib::empty();
        let ids = ["db", "web"].map(str::to_owned);
        let resources = cib.child_mut("configuration").child_mut("resources");
        resources.children.extend(ids.iter().map(|id| Element::new("primitive").with("id", id)));
        let roles = FormerRoles::read(&mut cib, &ids).unwrap();
        apply(&mut cib, &roles.stops()).unwrap();
        apply(&mut cib, &[Adjustment::TargetRole("db".into(), Some("Stopped".into()))]).unwrap();

        let restoration = roles.restoration(&mut cib).unwrap();
        apply(&mut cib, &restoration.adjustments).unwrap();
        assert!(restoration.objection.unwrap().ends_with("so db stays stopped"));
        assert_eq!(role(find_resource(&mut cib, "db").unwrap()), Some("Stopped"));
        assert_eq!(role(find_resource(&mut cib, "web").unwrap()), None);
    }
}
