//! Whether each node is online, and whether it must be fenced.

use std::collections::HashMap;

use cluster_model::{
    self as model, Attributes, Configuration, Join, NoQuorumPolicy, NodeStatus, Score, Status,
};

use crate::cluster::{Cluster, FailureTally, Node};

/// Sorted by name, with `node9` before `node10`.
pub fn read<'a>(configuration: &'a Configuration, status: &'a Status) -> Vec<Node<'a>> {
    let mut nodes: Vec<Node<'a>> =
        configuration.nodes.iter().map(|node| read_one(configuration, status, node)).collect();
    nodes.sort_by_cached_key(|node| natural_key(node.name));
    nodes
}

pub fn apply_suicide_policy(cluster: &mut Cluster<'_>) {
    if cluster.quorum_policy() == NoQuorumPolicy::Suicide {
        for node in cluster.nodes.iter_mut().filter(|node| node.is_online) {
            node.mark_unclean("cluster does not have quorum");
        }
    }
}

/// Fences the members whose controller has not joined within `node-pending-timeout`.
pub fn apply_pending_timeout(cluster: &mut Cluster<'_>) {
    let timeout_s = cluster.configuration.options.node_pending_timeout.as_secs();
    for node in cluster.node_ids() {
        let state = cluster[node].status.filter(|state| cluster[node].is_pending && !state.has_controller);
        let Some(since_s) = state.and_then(|state| state.member_since_s).filter(|_| timeout_s > 0) else {
            continue;
        };
        let deadline_s = since_s.saturating_add_unsigned(timeout_s);
        cluster.recheck_at(deadline_s);
        if cluster.now_s >= deadline_s {
            (cluster[node].is_pending, cluster[node].is_standby) = (false, false);
            cluster[node].mark_unclean("peer pending timed out on joining the process group");
        }
    }
}

fn read_one<'a>(configuration: &Configuration, status: &'a Status, configured: &'a model::Node) -> Node<'a> {
    let by_name = || status.nodes.iter().find(|state| state.name.eq_ignore_ascii_case(&configured.name));
    let state = status.nodes.iter().find(|state| state.id == configured.id).or_else(by_name);
    let is_dc = status.dc_id.as_ref() == Some(&configured.id);
    let none = Attributes::new();
    let transient = state.map_or(&none, |state| &state.attributes);
    let mut node = Node {
        id: &configured.id,
        name: &configured.name,
        status: state,
        attributes: configuration.node_attributes(&configured.name, transient, is_dc),
        is_dc,
        is_ping: configured.is_ping,
        capacity: (state.into_iter().flat_map(|state| &state.utilization).chain(&configured.utilization))
            .map(|(name, amount)| (name.as_str(), amount.trim().parse().unwrap_or_default()))
            .collect(),
        ..Node::default()
    };
    let Some(state) = state else {
        if configuration.options.is_fencing_enabled && configuration.options.fences_unseen_nodes {
            node.mark_unclean("node is unclean");
        }
        return node;
    };
    node.failures = tally_failures(&state.attributes);
    node.is_standby = node.attribute("standby").is_some_and(is_true);
    node.is_in_maintenance = node.attribute("maintenance").is_some_and(is_true);
    node.is_shutting_down = node.attribute("shutdown").is_some_and(|value| value != "0");
    node.is_expected_up = !node.is_shutting_down && state.expected == Some(Join::Member);
    if node.is_ping {
        return node;
    }
    if configuration.options.is_fencing_enabled {
        judge_with_fencing(&mut node, state);
    } else if state.is_member == Some(true) {
        node.is_online = state.has_controller && state.join == Some(Join::Member);
        if !state.has_controller && node.is_expected_up {
            node.mark_unclean("peer is unexpectedly down");
        }
    }
    node
}

fn judge_with_fencing(node: &mut Node<'_>, state: &NodeStatus) {
    if node.is_shutting_down {
        node.is_online = state.has_controller;
        return;
    }
    let Some(is_member) = state.is_member else {
        return node.mark_unclean("peer has not been seen by the cluster");
    };
    node.is_online = is_member;
    let is_doomed = node
        .attribute("terminate")
        .is_some_and(|value| is_true(value) || value.starts_with(|c: char| matches!(c, '1'..='9')));
    let shows_life = is_member || state.has_controller;
    if state.join == Some(Join::Banned) {
        node.mark_unclean("peer failed Pacemaker membership criteria");
    } else if !is_doomed && matches!(state.expected, None | Some(Join::Down)) {
        node.is_pending = shows_life;
    } else if is_doomed && state.join == Some(Join::Down) && !shows_life {
        // The fencing that was asked for has happened.
    } else if !is_member {
        node.is_lost = true;
        node.mark_unclean("peer is no longer part of the cluster");
    } else if !state.has_controller {
        node.mark_unclean("peer process is no longer available");
    } else if is_doomed {
        node.mark_unclean("termination was requested");
    } else if state.join.is_none() {
        node.mark_unclean("peer was in an unknown state");
    } else {
        node.is_pending = state.join != Some(Join::Member);
    }
    node.is_standby |= node.is_pending;
}

/// Sums the attributes `fail-count-RESOURCE[:N][#OPERATION]`, and takes the latest `last-failure-…`.
fn tally_failures(attributes: &Attributes) -> HashMap<&str, FailureTally> {
    let mut tallies: HashMap<&str, FailureTally> = HashMap::new();
    for (name, value) in attributes {
        let (subject, count, last_s) = if let Some(subject) = name.strip_prefix("fail-count-") {
            (subject, Score::parse(value).unwrap_or_default(), None)
        } else if let Some(subject) = name.strip_prefix("last-failure-") {
            (subject, Score::ZERO, value.parse::<i64>().ok().filter(|&time_s| time_s > 0))
        } else {
            continue;
        };
        let id = subject.split_once('#').map_or(subject, |(id, _)| id);
        for key in [Some(id), id.rsplit_once(':').map(|(name, _)| name)].into_iter().flatten() {
            let tally = tallies.entry(key).or_default();
            tally.count += count;
            tally.last_s = tally.last_s.max(last_s);
        }
    }
    tallies
}

fn is_true(value: &str) -> bool {
    ["true", "on", "yes", "y", "1"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// A run of digits sorts where a digit would, and among other runs by its value.
fn natural_key(name: &str) -> Vec<(u8, u64, usize)> {
    let runs = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
    let value = |digits: &[u8]| {
        digits.iter().fold(0, |sum: u64, digit| sum.saturating_mul(10).saturating_add((digit - b'0').into()))
    };
    runs.map(|run| match run[0] {
        b'0'..=b'9' => (b'0', value(run), run.len()),
        byte => (byte.to_ascii_lowercase(), 0, 0),
    })
    .collect()
}
