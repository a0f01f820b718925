//! Where in the CIB `crm_attribute` keeps each kind of attribute.

use cluster_cib::Element;

use crate::tool::{self, Failure};

#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum Section {
    CrmConfig,
    RscDefaults,
    OpDefaults,
    #[value(name = "forever", alias = "nodes")]
    Nodes,
    #[value(name = "reboot", alias = "status")]
    Status,
    #[value(hide = true)]
    Tickets,
}

pub struct Location {
    section: Section,
    /// The node's name, for node attributes.
    node: Option<String>,
    is_utilization: bool,
}

impl Location {
    pub fn new(section: Section, node: Option<&str>, is_utilization: bool) -> Result<Self, Failure> {
        if is_utilization && section != Section::Nodes {
            return Err(Failure::unsupported("--utilization of anything but a node with --lifetime forever"));
        }
        let is_of_node = matches!(section, Section::Nodes | Section::Status);
        Ok(Self { section, node: is_of_node.then(|| tool::node_name(node)).transpose()?, is_utilization })
    }

    /// The section's tag.
    pub fn scope(&self) -> &'static str {
        match self.section {
            Section::CrmConfig => "crm_config",
            Section::RscDefaults => "rsc_defaults",
            Section::OpDefaults => "op_defaults",
            Section::Nodes => "nodes",
            Section::Status => "status",
            Section::Tickets => "tickets",
        }
    }

    pub fn noun(&self) -> &'static str {
        if self.node.is_some() { "attribute" } else { "option" }
    }

    /// The tag of the attribute sets.
    pub fn tag(&self) -> &'static str {
        match self.section {
            Section::CrmConfig => "cluster_property_set",
            Section::RscDefaults | Section::OpDefaults => "meta_attributes",
            _ if self.is_utilization => "utilization",
            _ => "instance_attributes",
        }
    }

    /// The element that holds the attribute sets, which is added if necessary, and the id for a new set.
    pub fn owner<'a>(&self, cib: &'a mut Element) -> Result<(&'a mut Element, String), Failure> {
        let Some(name) = &self.node else {
            let prefix = if self.section == Section::CrmConfig { "cib-bootstrap" } else { self.scope() };
            return Ok((cib.child_mut("configuration").child_mut(self.scope()), format!("{prefix}-options")));
        };
        let is_named = |node: &Element| node.get("uname").is_some_and(|own| own.eq_ignore_ascii_case(name));
        let nodes = cib.child_mut("configuration").child_mut("nodes");
        let at = nodes.children.iter().position(is_named).ok_or_else(|| Failure::no_node(name))?;
        let id = nodes.children[at].id().to_owned();
        if self.section == Section::Nodes {
            let suffix = if self.is_utilization { "-utilization" } else { "" };
            let node = &mut cib.child_mut("configuration").child_mut("nodes").children[at];
            return Ok((node, format!("nodes-{id}{suffix}")));
        }
        let states = &mut cib.child_mut("status").children;
        let at = states.iter().position(is_named).unwrap_or_else(|| {
            states.push(Element::new("node_state").with("id", &id).with("uname", name));
            states.len() - 1
        });
        let attributes = states[at].child_mut("transient_attributes");
        attributes.set("id", &id);
        Ok((attributes, format!("status-{id}")))
    }
}
