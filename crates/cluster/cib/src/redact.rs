//! A CIB without its secrets.

use crate::Element;
use crate::table::{self, Scope};

/// What stands in the place of a value that may be a secret.
pub const HIDDEN: &str = "_hidden_";

/// Parameters known to hold no secret. An agent may call a password anything, or take it inside `options` or a URL, so
/// all others are hidden.
const PUBLIC_PARAMETERS: &[&str] =
    &["cidr_netmask", "device", "directory", "drbd_resource", "fstype", "hostlist", "ip", "nic"];

/// Hides the values of agents' parameters and alerts' recipients, and removes Pacemaker's `<status>`, which has digests of
/// parameters.
pub fn redact(element: &mut Element) {
    element.children.retain(|child| child.name != "status");
    let has_parameters = element.name == "instance_attributes";
    for child in &mut element.children {
        let is_public = child.get("name").is_some_and(|name| {
            // The meaning of the redacted CIB must have the same findings.
            PUBLIC_PARAMETERS.contains(&name)
                || [Scope::FenceParameter, Scope::NodeAttribute]
                    .iter()
                    .any(|scope| table::find(*scope, name).is_some())
                || child.get("value").is_some_and(|value| value.is_empty() || value == "#default")
        });
        if (has_parameters && !is_public || child.name == "recipient") && child.get("value").is_some() {
            child.set("value", HIDDEN);
        }
        redact(child);
    }
}

#[cfg(test)]
mod tests {
    use crate::Element;

    #[test]
    fn only_known_parameters_keep_their_values() {
        let text = r#"<cib><primitive><instance_attributes>
            <nvpair name="ip" value="10.0.0.9"/><nvpair name="options" value="user=a,pw=SECRET"/>
            </instance_attributes><meta_attributes><nvpair name="target-role" value="Stopped"/></meta_attributes></primitive>
            <alert><recipient value="https://SECRET"/></alert><status><op digest="SECRET"/></status></cib>"#;
        let mut cib = Element::parse(text).unwrap();
        super::redact(&mut cib);
        let shown = cib.to_string();
        assert!(
            shown.contains("10.0.0.9") && shown.contains("Stopped") && !shown.contains("SECRET"),
            "{shown}"
        );
    }
}
