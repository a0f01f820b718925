//! What the cluster would do if a node failed.

use std::path::Path;

use cluster_agents::fence::Device;
use cluster_model::{Attributes, NoQuorumPolicy, Primitive, Role, Takeover, evaluate};
use cluster_scheduler::{ClusterState, NodeState, Placement, Transition, observe, schedule};

use super::{Cluster, Error, changes, clauses, list, placements, scores};
use crate::display::{UnknownName, primitives};
use crate::simulation::Simulation;

/// Whether the nodes that remain have quorum.
struct Quorum {
    is_kept: bool,
    sentence: String,
}

/// `is_named` tells that the administrator asked about the subject, which is then shown even if nothing happens to it.
pub fn explain(
    cluster: &Cluster<'_>,
    subject: &[&Primitive],
    name: &str,
    is_named: bool,
) -> Result<Vec<String>, Error> {
    let node = cluster.view.state.nodes.iter().find(|node| node.name.eq_ignore_ascii_case(name));
    let node = node.ok_or_else(|| UnknownName::node(name, cluster.configuration))?;
    let lost = &node.name;
    if !node.is_online {
        return Err(Error::Offline(lost.to_owned()));
    }
    let quorum = quorum(cluster, lost);
    let now_s = cluster.snapshot.now_s();
    // The daemon also schedules as if the node were down, and delays the starts that need its fencing.
    let mut simulation = Simulation::new(cluster.configuration, cluster.status.clone(), now_s);
    simulation.take_down(lost)?;
    simulation.set_quorum(quorum.is_kept);
    let decide = if is_named { cluster_scheduler::explain } else { schedule };
    let transition = decide(cluster.configuration, simulation.status(), now_s);
    simulation.execute(&transition, &[])?;
    let after = Outcome { transition, state: observe(cluster.configuration, simulation.status(), now_s) };

    let was_there = |primitive: &Primitive| {
        cluster.instances(primitive).iter().any(|own| own.running_on.contains(&node.name))
    };
    let is_affected = |primitive: &Primitive| {
        was_there(primitive) || changes(&after.transition, primitive).next().is_some()
    };
    let mut outcome = String::new();
    for primitive in subject.iter().filter(|primitive| is_named || is_affected(primitive)) {
        let future = match is_affected(primitive) {
            true => after.describe(cluster, primitive),
            false => "is not affected".to_owned(),
        };
        outcome += &format!("  * {} {future} (now it {}).\n", primitive.id, cluster.whereabouts(primitive));
    }
    if outcome.is_empty() {
        outcome += "  * No resource is affected.\n";
    }
    // A primitive that has only just been added is not running yet, and may be about to start there.
    let is_inactive =
        |primitive: &Primitive| cluster.instances(primitive).iter().all(|own| own.running_on.is_empty());
    let taken_over: Vec<&Primitive> = subject
        .iter()
        .copied()
        .filter(|own| {
            (was_there(own) || is_inactive(own))
                && after.places(cluster, own).iter().any(|(.., is_new)| *is_new)
        })
        .collect();
    let mut paragraphs = vec![
        format!("If {lost} were lost:\n{outcome}"),
        format!("{}\n{}", quorum.sentence, takeover(cluster, &after, &taken_over, lost)),
    ];
    if let Some(first) = subject.first().filter(|first| is_named && is_affected(first)) {
        paragraphs.extend(scores::tables(&after.transition, &cluster.view, first));
    }
    Ok(paragraphs)
}

fn quorum(cluster: &Cluster<'_>, lost: &str) -> Quorum {
    let nodes: &[NodeState] = &cluster.view.state.nodes;
    let membership = cluster.snapshot.daemon().and_then(|_| crate::status());
    let (left, needed, basis): (u32, u32, &str) = match &membership {
        Some(status) => {
            let own: u32 = status.nodes.iter().filter(|node| node.name == lost).map(|node| node.votes).sum();
            (status.total_votes().saturating_sub(own), status.needed_votes(), "")
        }
        None => {
            let left = nodes.iter().filter(|node| node.is_online && node.name != lost).count() as u32;
            match nodes.len() as u32 {
                2 => (left, 1, ", assuming `two_node` or a witness"),
                all => (left, all / 2 + 1, ", assuming one vote for each node"),
            }
        }
    };
    let is_kept = left >= needed;
    let verdict = match cluster.configuration.options.no_quorum_policy {
        _ if is_kept => "keeps quorum",
        NoQuorumPolicy::Ignore => "loses quorum, which no-quorum-policy=ignore disregards",
        _ => "loses quorum",
    };
    Quorum {
        is_kept,
        sentence: format!("The cluster {verdict} (votes left: {left}, needed: {needed}{basis})."),
    }
}

/// The transition that follows the loss, and the state in which it ends.
struct Outcome {
    transition: Transition,
    state: ClusterState,
}

impl Outcome {
    /// Each node on which a primitive is then active, with its role, and whether it has to be started or promoted
    /// for that.
    fn places(&self, cluster: &Cluster<'_>, primitive: &Primitive) -> Vec<(&str, Role, bool)> {
        let before = cluster.instances(primitive);
        let is_new = |node: &String, role: Role| {
            let mut there = before.iter().filter(|own| own.running_on.contains(node));
            !there.any(|own| own.role == Role::Promoted || role != Role::Promoted)
        };
        let after = self.state.resources.iter().flat_map(primitives).filter(|own| own.name == primitive.id);
        let places = after.flat_map(|own| own.running_on.iter().map(|node| (node, own.role)));
        places.map(|(node, role)| (node.as_str(), role, is_new(node, role))).collect()
    }

    /// What becomes of a primitive, as the rest of a sentence.
    fn describe(&self, cluster: &Cluster<'_>, primitive: &Primitive) -> String {
        let is_restarted = changes(&self.transition, primitive).any(|change| change.starts_with("restart"));
        let places = self.places(cluster, primitive);
        let is_moved = cluster.instances(primitive).iter().any(|own| own.role > Role::Stopped);
        let verb = |role: Role, is_new: bool| match role {
            Role::Promoted if is_new => "would be promoted on",
            Role::Started if is_new && is_moved => "would move to",
            _ if is_new => "would start on",
            _ if is_restarted => "would restart on",
            Role::Promoted => "would stay promoted on",
            Role::Unpromoted => "would be unpromoted on",
            _ => "would keep running on",
        };
        let mut placed: Vec<&Placement> = placements(&self.transition, primitive).collect();
        placed.sort_by_key(|placement| placement.node.is_none());
        let obstacle: Option<&String> = placed.iter().find_map(|placement| placement.obstacle.as_ref());
        let because = obstacle.map(|obstacle| format!(": {obstacle}")).unwrap_or_default();
        let was_promoted = cluster.instances(primitive).iter().any(|own| own.role == Role::Promoted);
        let is_promoted = places.iter().any(|(_, role, _)| *role == Role::Promoted);
        match clauses(places.iter().map(|&(node, role, is_new)| (verb(role, is_new), node)).collect()) {
            None => format!("would NOT run{because}"),
            Some(places) if was_promoted && !is_promoted => format!("{places}, but NOT promoted{because}"),
            Some(places) => places,
        }
    }
}

/// Whether a fence device's parameters are valid, and do not leave the node out.
fn is_meant_for(device: &Primitive, node: &str) -> bool {
    let parameters = evaluate(&device.parameters, &Attributes::new());
    Device::new(&device.id, Path::new(&device.agent.name), &parameters)
        .is_ok_and(|device| !device.host_check().excludes(node))
}

/// What the primitives that other nodes take over have to wait for.
fn takeover(cluster: &Cluster<'_>, after: &Outcome, taken_over: &[&Primitive], lost: &str) -> String {
    let takeover = Takeover::new(cluster.snapshot.configuration());
    let needing_fencing = takeover.needing_fencing();
    let (waiting, leased): (Vec<&str>, Vec<&str>) =
        taken_over.iter().map(|primitive| primitive.id.as_str()).partition(|id| needing_fencing.contains(id));
    let mut text = String::new();
    if !leased.is_empty() {
        text += &format!(
            "No fencing is needed for {}: the takeover begins when the write lease of {lost} has expired.\n",
            list(&leased)
        );
    }
    if waiting.is_empty() {
        return text;
    }
    let waiting = list(&waiting);
    let devices = cluster.configuration.primitives().filter(|primitive| primitive.is_fence_device());
    let (usable, unusable): (Vec<&Primitive>, Vec<&Primitive>) =
        devices.partition(|device| is_meant_for(device, lost) && !after.places(cluster, device).is_empty());
    let ids = |devices: &[&Primitive]| list(&Vec::from_iter(devices.iter().map(|device| device.id.as_str())));
    text + &if !cluster.snapshot.is_fencing_enabled() {
        format!(
            "Nothing fences {lost}, because stonith-enabled is false. If it is only cut off, {waiting} could run twice.\n"
        )
    } else if usable.is_empty() {
        let lack = match unusable.is_empty() {
            true => "the CIB has no fence device".to_owned(),
            false => {
                format!("no fence device lists it and can run on another node; check {}", ids(&unusable))
            }
        };
        format!(
            "{lost} must be fenced before the takeover of {waiting}, but {lack}.\n\
            The cluster would wait until you power {lost} off and run `lockstep cluster confirm-off {lost}`.\n"
        )
    } else {
        format!("{lost} must be fenced before the takeover of {waiting}. Fence devices: {}.\n", ids(&usable))
    }
}
