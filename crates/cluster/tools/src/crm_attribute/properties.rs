//! `crm_attribute --list-options cluster`: the metadata of the cluster properties. pcs 0.12 sets no property without it.

use cluster_cib::Element;
use cluster_cib::table::{self, Row, Scope, Syntax};
use support::Support;

use crate::tool::Output;

/// The names, the type, the default and the purpose of the properties that have an effect.
#[rustfmt::skip]
const DESCRIPTIONS: &[(&str, &str, Option<&str>, &str)] = &[
    ("maintenance-mode", "boolean", Some("false"), "Whether the cluster leaves all resources alone"),
    ("symmetric-cluster", "boolean", Some("true"), "Whether a resource may run on a node that no location constraint names"),
    ("stop-all-resources", "boolean", Some("false"), "Whether all resources are kept stopped"),
    ("no-quorum-policy", "select", Some("stop"), "What a partition without quorum does with its resources"),
    ("start-failure-is-fatal", "boolean", Some("true"), "Whether one failed start bans the resource from that node"),
    ("enable-startup-probes", "boolean", Some("true"), "Whether a node checks which resources are active before it starts any"),
    ("stop-orphan-resources stop-removed-resources", "boolean", Some("true"), "Whether a resource is stopped when it is removed from the configuration"),
    ("stop-orphan-actions cancel-removed-actions", "boolean", Some("true"), "Whether a recurring operation ends when it is removed from the configuration"),
    ("placement-strategy", "select", Some("default"), "How the capacity of nodes affects where resources run"),
    ("node-health-strategy", "select", Some("none"), "How the #health attributes of nodes affect where resources run"),
    ("node-health-base", "score", Some("0"), "The score that every node has under the progressive health strategy"),
    ("node-health-green", "score", Some("0"), "The score of a health attribute that is green"),
    ("node-health-yellow", "score", Some("0"), "The score of a health attribute that is yellow"),
    ("node-health-red", "score", Some("-INFINITY"), "The score of a health attribute that is red"),
    ("batch-limit", "integer", Some("0"), "The most actions that run at once in the cluster; 0 for no limit"),
    ("migration-limit", "integer", Some("-1"), "The most live migrations that a node takes part in at once; -1 for no limit"),
    ("cluster-recheck-interval", "duration", Some("15min"), "How often the scheduler runs although nothing has changed; 0 for never"),
    ("dc-deadtime", "duration", Some("20s"), "How long a node that has started waits for the others"),
    ("cluster-name", "string", None, "The name that rules see as #cluster-name"),
    ("accepts-data-loss", "boolean", Some("false"), "Whether several nodes may write to the same data without fencing"),
    ("stonith-enabled fencing-enabled", "boolean", Some("true"), "Whether a lost node must be fenced before its resources are recovered"),
    ("stonith-action fencing-action", "select", Some("reboot"), "What a fence device does to a node"),
    ("stonith-timeout fencing-timeout", "duration", Some("120s"), "How long an action of a fence device may take"),
    ("stonith-watchdog-timeout fencing-watchdog-timeout", "timeout", Some("0"), "After how long a lost node counts as reset by its watchdog; 0 for never"),
    ("startup-fencing", "boolean", Some("true"), "Whether a node that has not been seen is fenced"),
    ("priority-fencing-delay", "duration", Some("0"), "How long the fencing of the node with the more important resources is delayed"),
    ("shutdown-lock", "boolean", Some("false"), "Whether the resources of a node that shuts down wait for its return"),
    ("shutdown-lock-limit", "duration", Some("0"), "How long resources wait under shutdown-lock; 0 for no limit"),
];

struct Property {
    name: &'static str,
    kind: &'static str,
    default: Option<&'static str>,
    description: String,
    choices: Vec<&'static str>,
    /// It changes nothing in Lockstep.
    is_advanced: bool,
}

/// The text form has the advanced properties only with `all`.
pub fn list(all: bool, output: &mut Output) {
    const TITLE: &str = "Cluster properties";
    let properties = properties();
    output.line(TITLE);
    for Property { name, kind, default, description, choices, .. } in
        properties.iter().filter(|own| all || !own.is_advanced)
    {
        let values = if choices.is_empty() { (*kind).to_owned() } else { choices.join(", ") };
        let default = default.map_or("no default".to_owned(), |default| format!("default: \"{default}\""));
        output.line(format!("\n  * {name}: {description}\n    * Possible values: {values} ({default})"));
    }
    let agent = Element::new("resource-agent").with("name", "cluster-options");
    output.element(
        agent
            .with("version", env!("CARGO_PKG_VERSION"))
            .with_children([Element::new("version").with_text("1.1")])
            .with_children(descriptions(TITLE))
            .with_children([
                Element::new("parameters").with_children(properties.iter().map(Property::to_xml))
            ]),
    );
}

fn properties() -> Vec<Property> {
    let rows = table::rows().filter(|row| row.scope() == Scope::Property);
    rows.flat_map(|row| row.names().filter_map(|name| Property::new(name, row))).collect()
}

fn descriptions(text: &str) -> [Element; 2] {
    ["longdesc", "shortdesc"].map(|tag| Element::new(tag).with("lang", "en").with_text(text))
}

impl Property {
    /// `None` for a property that is refused whatever its value.
    fn new(name: &'static str, row: &Row) -> Option<Self> {
        let described = DESCRIPTIONS.iter().find(|(names, ..)| names.split(' ').any(|own| own == name));
        let kind = match row.syntax() {
            Syntax::Text => "string",
            Syntax::Boolean => "boolean",
            Syntax::Number => "integer",
            Syntax::Duration => "duration",
        };
        let (kind, default, description) = match row.support() {
            Support::Implemented => {
                described.map(|&(_, kind, default, text)| (kind, default, text.to_owned()))?
            }
            Support::NoEffect(reason) => (kind, None, format!("No effect: {reason}")),
            Support::Unsupported(_, reason) => {
                (kind, Some(row.accepted().next()?), format!("Only the default is supported: {reason}"))
            }
        };
        let choices = table::values_of("nvpair", name).into_iter().flat_map(Row::names).collect();
        Some(Self {
            name,
            kind,
            default,
            description,
            choices,
            is_advanced: row.support() != Support::Implemented,
        })
    }

    fn to_xml(&self) -> Element {
        let mut content = Element::new("content").with("type", self.kind);
        self.default.inspect(|default| content.set("default", *default));
        let options = self.choices.iter().map(|choice| Element::new("option").with("value", *choice));
        Element::new("parameter")
            .with("name", self.name)
            .with("advanced", u8::from(self.is_advanced).to_string())
            .with("generated", "0")
            .with_children(descriptions(&self.description))
            .with_children([content.with_children(options)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_implemented_property_is_listed_with_the_default_that_applies() {
        let options = |property: Option<&Property>| {
            let mut cib = cluster_cib::empty();
            let section = cib.child_mut("configuration").child_mut("crm_config");
            property.inspect(|own| section.set_pair("cluster_property_set", own.name, own.default));
            let reading = cluster_cib::read(&cib, &jiff::ZonedDateTime::now());
            assert!(reading.findings.is_empty(), "{:?}", reading.findings);
            reading.configuration.options
        };
        let listed = properties();
        for property in &listed {
            assert_eq!(options(Some(property)), options(None), "{}", property.name);
            assert_eq!(property.kind == "select", !property.choices.is_empty(), "{}", property.name);
        }
        let rows = table::rows()
            .filter(|row| row.scope() == Scope::Property && row.support() == Support::Implemented);
        for name in rows.flat_map(Row::names) {
            assert!(listed.iter().any(|own| own.name == name), "{name} has no description");
        }
    }
}
