//! The target roles with which a restart stops resources, and lets them start again.

use cluster_cib::{EditError, Element, find_resource};

/// Roles are read without regard to case, and other commands write `Stopped`. So this spelling tells a restart's own
/// stop from one that somebody has ordered meanwhile.
const OWN_STOP: &str = "stopped";

fn role(resource: &Element) -> Option<&str> {
    resource.pair("meta_attributes", "target-role")
}

/// The ids of stopped resources, each with the `target-role` that it had.
#[derive(Default)]
pub struct FormerRoles(Vec<(String, Option<String>)>);

impl FormerRoles {
    /// Sets the `target-role` of resources, and of those in them that have their own.
    pub fn stop(cib: &mut Element, ids: &[String]) -> Result<Self, EditError> {
        let mut roles = Vec::new();
        for id in ids {
            let inner = find_resource(cib, id)?.descendants().into_iter().filter(|inner| inner.is_resource());
            let affected = inner.filter(|inner| inner.id() == id || role(inner).is_some());
            roles.extend(affected.map(|inner| (inner.id().to_owned(), role(inner).map(str::to_owned))));
        }
        for (id, _) in &roles {
            find_resource(cib, id)?.set_pair("meta_attributes", "target-role", Some(OWN_STOP));
        }
        Ok(Self(roles))
    }

    /// Restores the roles that no other command has changed. Returns a message if one has stopped a resource.
    pub fn restore(&self, cib: &mut Element) -> Result<Option<String>, EditError> {
        let mut overruled: Vec<&str> = Vec::new();
        for (id, former) in &self.0 {
            let resource = find_resource(cib, id)?;
            match role(resource) {
                Some(OWN_STOP) => resource.set_pair("meta_attributes", "target-role", former.as_deref()),
                Some(other) if other.eq_ignore_ascii_case(OWN_STOP) && former.as_deref() != Some(other) => {
                    overruled.push(id);
                }
                _ => {}
            }
        }
        let message = || {
            format!(
                "another command has stopped {} during the restart, so it stays stopped",
                overruled.join(", ")
            )
        };
        Ok((!overruled.is_empty()).then(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_during_a_restart_stays() {
        let mut cib = cluster_cib::empty();
        let ids = ["db", "web"].map(str::to_owned);
        let resources = cib.child_mut("configuration").child_mut("resources");
        resources.children.extend(ids.iter().map(|id| Element::new("primitive").with("id", id)));
        let roles = FormerRoles::stop(&mut cib, &ids).unwrap();
        find_resource(&mut cib, "db").unwrap().set_pair("meta_attributes", "target-role", Some("Stopped"));

        assert!(roles.restore(&mut cib).unwrap().unwrap().contains("has stopped db during"));
        assert_eq!(role(find_resource(&mut cib, "db").unwrap()), Some("Stopped"));
        assert_eq!(role(find_resource(&mut cib, "web").unwrap()), None);
    }
}
