//! Cluster properties and nodes.

use std::time::Duration;

use cluster_resources::Configuration;
use support::Risk;

use super::ACCEPTS_DATA_LOSS;
use super::reader::{Pairs, Reader, Setting};
use super::table::Scope;
use crate::element::Element;

/// The properties that [`Configuration`] has no field for.
pub struct Properties {
    pub accepts_data_loss: bool,
    pub stops_all: bool,
    pub fence_timeout: Option<Duration>,
}

pub fn properties<'a>(
    reader: &mut Reader<'a>,
    section: &'a Element,
    configuration: &mut Configuration,
) -> Properties {
    let config = reader.child(section, "crm_config");
    let pairs: Pairs<'a> = config
        .map(|config| reader.pairs(config, "cluster_property_set", Some(Scope::Property)))
        .unwrap_or_default();
    configuration.is_in_maintenance = reader.flag(&pairs, "maintenance-mode") == Some(true);
    configuration.is_opt_in = reader.flag(&pairs, "symmetric-cluster") == Some(false);
    configuration.trusts_unseen_nodes = reader.flag(&pairs, "startup-fencing") == Some(false);
    configuration.startup_timeout = reader.take(&pairs, "dc-deadtime").and_then(|time| reader.duration(time));
    configuration.is_fencing_disabled =
        fencing(reader, &pairs, "enabled").and_then(|on| reader.boolean(on)) == Some(false);
    configuration.fence_action =
        match fencing(reader, &pairs, "action").and_then(|action| reader.word(action)) {
            Some("off" | "poweroff") => "off",
            _ => "reboot",
        };
    if let Some(policy) = reader.take(&pairs, "no-quorum-policy")
        && matches!(reader.word(policy), Some("ignore" | "freeze"))
    {
        let remark = "regardless of this setting, a node without quorum stops its resources, except for the lock manager and GFS2";
        reader.warn(section, policy, remark);
    }
    Properties {
        accepts_data_loss: reader.flag(&pairs, ACCEPTS_DATA_LOSS) == Some(true),
        stops_all: reader.flag(&pairs, "stop-all-resources") == Some(true),
        fence_timeout: fencing(reader, &pairs, "timeout").and_then(|timeout| reader.duration(timeout)),
    }
}

/// Pacemaker 3 renamed the `stonith-` properties.
fn fencing<'a>(reader: &mut Reader<'a>, pairs: &Pairs<'a>, name: &str) -> Option<Setting<'a>> {
    let [new, old] = ["fencing", "stonith"].map(|prefix| reader.take(pairs, &format!("{prefix}-{name}")));
    new.or(old)
}

pub fn nodes<'a>(reader: &mut Reader<'a>, section: &'a Element, configuration: &mut Configuration) {
    let Some(nodes) = reader.child(section, "nodes") else { return };
    for node in reader.children(nodes, "node") {
        let kind: Option<&str> = reader.choice(node, "type");
        let pairs: Pairs<'a> = reader.pairs(node, "instance_attributes", Some(Scope::NodeAttribute));
        let is_standby = reader.flag(&pairs, "standby") == Some(true);
        let is_in_maintenance = reader.flag(&pairs, "maintenance") == Some(true);
        let (Some(_), Some(name)) = (reader.required(node, "id"), reader.required(node, "uname")) else {
            continue;
        };
        let name: String = name.value.to_owned();
        if configuration.nodes.contains(&name) {
            reader.invalid(node, "node", Risk::Degraded, "another node has the same name".to_owned());
        } else if node.get("type") != Some("remote") {
            configuration.nodes.push(name.clone());
        }
        // A node of type ping only counts for quorum.
        configuration.standby.extend((is_standby || kind == Some("ping")).then(|| name.clone()));
        configuration.maintenance.extend(is_in_maintenance.then_some(name));
    }
}
