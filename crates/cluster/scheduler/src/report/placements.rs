//! Where each primitive ends up, and what keeps it from running or from being promoted.

use cluster_model::{NoQuorumPolicy, Role, Score, TargetRole};

use super::causes::{action_name, cause, node_state};
use super::graph::Graph;
use crate::actions::{ActionId, PROMOTE, Plan, Reason, START, Task};
use crate::cluster::{Cause, Cluster, Detail, NodeId, Note, Resource, ResourceId};
use crate::transition::{Contribution, NodeScore, Placement};

pub fn list(plan: &Plan<'_>, graph: &Graph, primitives: &[ResourceId]) -> Vec<Placement> {
    let cluster = &plan.cluster;
    let placement = |&id: &ResourceId| Placement {
        resource: cluster[id].id.clone(),
        name: cluster[id].name.to_owned(),
        node: cluster[id].assignment.node.map(|node| cluster[node].name.to_owned()),
        role: cluster[id].assignment.next_role.unwrap_or(Role::Stopped),
        obstacle: obstacle(plan, graph, id),
        contributions: if cluster.detail == Detail::AllScores {
            contributions(cluster, id)
        } else {
            Vec::new()
        },
    };
    let is_gone = |id: ResourceId| cluster[id].state.is_orphan && !cluster[id].is_active();
    primitives.iter().filter(|&&id| !is_gone(id)).map(placement).collect()
}

pub fn scores(cluster: &Cluster<'_>, primitives: &[ResourceId]) -> Vec<NodeScore> {
    if cluster.detail != Detail::AllScores {
        return Vec::new();
    }
    let entry = |id: ResourceId, node: Option<NodeId>, score: Score, is_for_promotion: bool| NodeScore {
        resource: cluster[id].id.clone(),
        node: node.map(|node| cluster[node].name.to_owned()),
        score,
        is_for_promotion,
    };
    let mut scores: Vec<NodeScore> = Vec::new();
    for &id in primitives.iter().filter(|&&id| !cluster[id].state.is_orphan) {
        scores.extend(
            cluster[id].assignment.scores.iter().map(|(node, score)| entry(id, Some(node), score, false)),
        );
    }
    for &id in cluster
        .roots
        .iter()
        .filter(|&&root| cluster[root].is_promotable())
        .flat_map(|&root| &cluster[root].children)
    {
        scores.push(entry(
            id,
            cluster.location(id),
            cluster[id].preferences.promotion_score.unwrap_or_default(),
            true,
        ));
    }
    scores
}

/// The instance that contains the primitive, if that is a group, decides on its promotion.
fn notes<'c, 'a>(cluster: &'c Cluster<'a>, id: ResourceId) -> impl Iterator<Item = &'c Note<'a>> {
    let outer = cluster[id].parent.into_iter().flat_map(|parent| &cluster[parent].assignment.notes);
    cluster[id].assignment.notes.iter().chain(outer.filter(|note| note.is_for_promotion))
}

fn contributions(cluster: &Cluster<'_>, id: ResourceId) -> Vec<Contribution> {
    let mut contributions: Vec<Contribution> = Vec::new();
    for node in cluster.node_ids() {
        let entry = |score: Score, is_for_promotion: bool, cause: String| Contribution {
            node: cluster[node].name.to_owned(),
            score,
            is_for_promotion,
            cause,
        };
        contributions.extend(
            exclusion(cluster, id, node).map(|text| entry(Score::MINUS_INFINITY, false, text.to_owned())),
        );
        let own =
            notes(cluster, id).filter(|note| note.node == node && !matches!(note.cause, Cause::NodeState));
        contributions
            .extend(own.map(|note| entry(note.score, note.is_for_promotion, cause(cluster, id, note))));
    }
    contributions
}

/// Why the node is out of the question, whatever its score.
fn exclusion(cluster: &Cluster<'_>, id: ResourceId, node: NodeId) -> Option<&'static str> {
    let is_opted_in = cluster[id].assignment.scores.get(node).is_some();
    node_state(&cluster[node])
        .or((!is_opted_in).then_some("no location allows it there, and symmetric-cluster is false"))
}

fn obstacle(plan: &Plan<'_>, graph: &Graph, id: ResourceId) -> Option<String> {
    let cluster = &plan.cluster;
    let own = &cluster[id];
    if own.assignment.node.is_none() {
        return Some(why_unassigned(cluster, id));
    }
    let blockage = |task: Task<'static>, is_needed: bool| {
        let action = plan.find(id, task, own.assignment.node)?;
        ((is_needed || plan[action].is_required) && !graph.contains(action))
            .then(|| why_blocked(plan, graph, action))
    };
    if !own.state.is_managed {
        return own.state.is_blocked.then(|| why_unmanaged(cluster, own).to_owned());
    }
    blockage(START, !own.is_active()).or_else(|| match own.assignment.next_role {
        Some(Role::Promoted) => blockage(PROMOTE, own.state.role < Role::Promoted)
            .map(|text| format!("it is not promoted: {text}")),
        _ => why_unpromoted(cluster, id).map(|text| format!("it is not promoted: {text}")),
    })
}

fn why_unmanaged(cluster: &Cluster<'_>, own: &Resource<'_>) -> &'static str {
    match () {
        () if own.state.is_blocked && own.state.is_failed => {
            "it is blocked after a failure, until that is cleaned up"
        }
        () if own.state.is_blocked => {
            "it is blocked, because a resource is active on several nodes (multiple-active=block)"
        }
        () if own.options.is_held => "it is left as it is, because an unsupported setting affects it",
        () if cluster.configuration.options.is_in_maintenance => "the cluster is in maintenance-mode",
        () if own.state.is_in_maintenance => "it is in maintenance",
        () if cluster.lacks_fence_device() => "stonith-enabled is true, but no fence device is configured",
        () => "it is unmanaged (is-managed=false)",
    }
}

fn why_unassigned(cluster: &Cluster<'_>, id: ResourceId) -> String {
    let own = &cluster[id];
    if own.options.target_role == TargetRole::Stopped {
        return "its target-role is Stopped".to_owned();
    } else if !own.state.is_managed {
        return why_unmanaged(cluster, own).to_owned();
    } else if cluster.configuration.options.stops_all_resources {
        return "stop-all-resources is true".to_owned();
    }
    let mut worst: Vec<Option<&Note<'_>>> = vec![None; cluster.nodes.len()];
    for note in own.assignment.notes.iter().filter(|note| !note.is_for_promotion) {
        if note.score < worst[note.node.0].map_or(Score::ZERO, |earlier| earlier.score) {
            worst[note.node.0] = Some(note);
        }
    }
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for node in cluster.node_ids() {
        let text = match (exclusion(cluster, id, node), worst[node.0]) {
            (Some(text), _) => text.to_owned(),
            (None, Some(note)) => cause(cluster, id, note),
            (None, None) => "its score is negative".to_owned(),
        };
        match groups.iter_mut().find(|(other, _)| *other == text) {
            Some((_, names)) => names.push(cluster[node].name),
            None => groups.push((text, vec![cluster[node].name])),
        }
    }
    let parts: Vec<String> = groups
        .iter()
        .map(|(text, names)| match names.split_last() {
            _ if groups.len() == 1 => text.clone(),
            Some((last, others)) if !others.is_empty() => {
                format!("on {} and {last}, {text}", others.join(", "))
            }
            _ => format!("on {}, {text}", names.concat()),
        })
        .collect();
    if parts.is_empty() {
        "the cluster has no nodes".to_owned()
    } else {
        format!("no node can run it: {}", parts.join("; "))
    }
}

fn why_blocked(plan: &Plan<'_>, graph: &Graph, action: ActionId) -> String {
    let is_unrunnable = |&first: &ActionId| !plan[first].is_runnable;
    let inputs = || plan[action].before.iter().map(|&edge| plan.edges[edge].first);
    let culprit = match plan[action].reason {
        _ if plan[action].is_runnable => graph.missing_input(action),
        Some(Reason::Text("no quorum" | "quorum freeze")) => return "the cluster has no quorum".to_owned(),
        Some(Reason::ColocatedWith(other)) => {
            return format!("it is colocated with {}, which cannot run", plan.cluster[other].name);
        }
        Some(Reason::Unrunnable(first)) => Some(first),
        _ => inputs().find(is_unrunnable),
    };
    match culprit {
        Some(first) => format!("it waits for {}, which cannot happen", action_name(plan, first)),
        None => "it is ordered after an action that cannot happen".to_owned(),
    }
}

/// `None` unless the clone has fewer promoted instances than it should.
fn why_unpromoted(cluster: &Cluster<'_>, id: ResourceId) -> Option<String> {
    let set = cluster.root(id).clone_set().filter(|set| set.is_promotable)?;
    let promoted =
        cluster.root(id).children.iter().filter(|&&one| cluster.next_role(one) == Some(Role::Promoted));
    if promoted.count() >= set.promoted_max {
        return None;
    }
    let against = notes(cluster, id).filter(|note| note.is_for_promotion && note.score < Score::ZERO);
    Some(match against.min_by_key(|note| note.score) {
        _ if cluster[id].options.target_role == TargetRole::Unpromoted => {
            "its target-role is Unpromoted".to_owned()
        }
        Some(note) => cause(cluster, id, note),
        None if cluster.quorum_policy() != NoQuorumPolicy::Ignore => "the cluster has no quorum".to_owned(),
        None if cluster[id].state.is_failed => "its promotion has failed".to_owned(),
        None => "its node has all the promoted instances that promoted-node-max allows".to_owned(),
    })
}
