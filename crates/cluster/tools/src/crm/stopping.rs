//! Whether a stop has had its effect. A cluster also settles when a stop has failed, or was never tried.

use cluster_manager_api::{Condition, Instance, Level, Status};
use cluster_model::Configuration;

use super::{settled_snapshot, unmonitored};
use crate::CommandResult;
use crate::display::Snapshot;
use crate::unconfirmed;

/// What a command has told the cluster to stop.
#[derive(Clone, Copy)]
pub enum Stop<'a> {
    Resources(&'a [String]),
    /// The first half of a restart, which does not concern a node from which they have been taken over.
    Restart(&'a [String]),
    /// These resources, on one node.
    ResourcesOn(&'a [String], &'a str),
    /// Everything on these nodes.
    Nodes(&'a [String]),
}

impl Stop<'_> {
    /// Waits until the cluster has settled, and fails if anything that was to stop may still be active.
    pub fn complete(self) -> CommandResult {
        let Some(snapshot) = settled_snapshot()? else { return Ok(()) };
        let remaining = snapshot.daemon().map(|status| self.remaining(&snapshot, status));
        match remaining.filter(|lines| !lines.is_empty()) {
            None => Ok(()),
            Some(lines) => Err(format!(
                "the command was accepted, but not everything has stopped:\n  {}",
                lines.join("\n  ")
            )
            .into()),
        }
    }

    fn concerns(self, node: &str) -> bool {
        match self {
            Self::Resources(_) | Self::Restart(_) => true,
            Self::ResourcesOn(_, name) => name.eq_ignore_ascii_case(node),
            Self::Nodes(names) => names.iter().any(|name| name.eq_ignore_ascii_case(node)),
        }
    }

    fn covers(self, configuration: &Configuration, id: &str, node: &str) -> bool {
        let is_named = match self {
            Self::Resources(ids) | Self::Restart(ids) | Self::ResourcesOn(ids, _) => {
                let mut named = ids.iter().flat_map(|own| configuration.primitives_of(own));
                configuration.primitive(id).is_some_and(|primitive| named.any(|own| own.id == primitive.id))
            }
            Self::Nodes(_) => true,
        };
        is_named && self.concerns(node)
    }

    /// A sentence for each instance that may still be active.
    fn remaining(self, snapshot: &Snapshot, status: &Status) -> Vec<String> {
        let configuration = snapshot.configuration();
        let mut lines = match self {
            Self::Resources(ids) | Self::Restart(ids) | Self::ResourcesOn(ids, _) => {
                unmonitored(snapshot, ids)
            }
            Self::Nodes(_) => {
                unmonitored(snapshot, &Vec::from_iter(configuration.primitives().map(|own| own.id.clone())))
            }
        };
        let paused =
            snapshot.state().nodes.iter().filter(|node| node.is_in_maintenance && self.concerns(&node.name));
        lines.extend(paused.map(|node| {
            format!("{} is in maintenance, so the cluster does not check what runs there", node.name)
        }));
        for (node, report) in &status.reports {
            let covered = report.iter().filter(|(id, _)| self.covers(configuration, id, node));
            lines.extend(covered.filter_map(|(id, instance)| why_active(snapshot, id, node, instance)));
        }
        let mut absent = Vec::from_iter(unconfirmed::held(status));
        if !matches!(self, Self::Restart(_)) {
            absent.extend(unconfirmed::superseded(status));
        }
        for it in absent.iter().filter(|it| self.covers(configuration, it.primitive, it.node)) {
            lines.push(format!("{it}. If {0} is off, run `lockstep cluster confirm-off {0}`", it.node));
        }
        lines
    }
}

fn why_active(snapshot: &Snapshot, id: &str, node: &str, instance: &Instance) -> Option<String> {
    let why = match instance.condition {
        Condition::Stuck => format!(
            "its stop has failed. Unless {node} is being fenced, stop it by hand and run `crm resource cleanup {id}`"
        ),
        _ if instance.level == Level::Stopped => return None,
        _ if snapshot.instances(id).iter().any(|own| !own.is_managed) => {
            "it is unmanaged or in maintenance, and stops only once it is managed again".to_owned()
        }
        _ => "see `crm status` for what blocks its stop".to_owned(),
    };
    Some(format!("{id} is still active on {node}: {why}"))
}
