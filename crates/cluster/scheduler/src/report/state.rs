//! The interpreted status in its public form.

use cluster_model::Score;

use crate::cluster::{Cluster, History, Kind, Node, NodeId, ResourceId};
use crate::state::{ClusterState, FailCount, FailedAction, NodeState, ResourceKind, ResourceState};

pub fn state(cluster: &Cluster<'_>) -> ClusterState {
    let fail_count = |&History { resource, node, entry, .. }: &History<'_>| {
        let count = cluster.fail_count(resource, node);
        (count != Score::ZERO).then(|| FailCount {
            resource: entry.id.clone(),
            node: cluster[node].name.to_owned(),
            count,
            last_failure_s: cluster.failures(resource, node).last_s,
        })
    };
    ClusterState {
        nodes: cluster.nodes.iter().map(node_state).collect(),
        resources: cluster.roots.iter().map(|&root| resource_state(cluster, root)).collect(),
        failed_actions: (cluster.failed_actions.iter())
            .map(|&(entry, node, record)| FailedAction {
                resource: entry.id.clone(),
                node: cluster[node].name.to_owned(),
                record: record.clone(),
            })
            .collect(),
        fail_counts: cluster.histories.iter().filter_map(fail_count).collect(),
    }
}

fn node_state(node: &Node<'_>) -> NodeState {
    NodeState {
        id: node.id.to_owned(),
        name: node.name.to_owned(),
        is_online: node.is_online,
        is_unclean: node.is_unclean(),
        is_pending: node.is_pending,
        is_standby: node.is_standby,
        is_standby_on_fail: node.is_standby_on_fail,
        is_in_maintenance: node.is_in_maintenance,
        is_shutting_down: node.is_shutting_down,
        is_expected_up: node.is_expected_up,
        is_dc: node.is_dc,
        is_ping: node.is_ping,
        attributes: node.attributes.clone(),
    }
}

fn resource_state(cluster: &Cluster<'_>, id: ResourceId) -> ResourceState {
    let own = &cluster[id];
    let names = |nodes: &[NodeId]| nodes.iter().map(|&node| cluster[node].name.to_owned()).collect();
    ResourceState {
        id: own.id.clone(),
        name: own.name.to_owned(),
        kind: match own.kind {
            Kind::Primitive(primitive) => ResourceKind::Primitive(primitive.agent.clone()),
            Kind::Removed(agent) => ResourceKind::Primitive(agent.clone()),
            Kind::Group(_) => ResourceKind::Group,
            Kind::Clone(set) => {
                ResourceKind::Clone { is_promotable: set.is_promotable, is_unique: set.is_unique }
            }
        },
        children: own.children.iter().map(|&child| resource_state(cluster, child)).collect(),
        role: cluster.role(id),
        running_on: names(&own.state.running_on),
        known_on: names(&own.state.known_on),
        is_managed: own.state.is_managed,
        is_in_maintenance: own.state.is_in_maintenance,
        is_failed: own.state.is_failed,
        is_failure_ignored: own.state.is_failure_ignored,
        is_blocked: own.state.is_blocked,
        is_orphan: own.state.is_orphan,
        locked_to: cluster.shutdown_locks.get(&id).map(|&node| cluster[node].name.to_owned()),
        pending: own.state.pending.map(|(action, _)| action.to_owned()),
    }
}
