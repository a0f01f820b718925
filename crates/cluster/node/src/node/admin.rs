//! Answers the requests of tools on the membership socket.

use std::time::Duration;

use cluster_api::membership::{NodeStatus, Reply, Request, Status};

use super::{Fencer, Node, State};
use crate::clock::now;
use crate::upgrade::UpgradeError;

fn reply(result: Result<(), impl ToString>) -> Reply {
    result.map_or_else(|why| Reply::Refused(why.to_string()), |()| Reply::Done)
}

/// Handles a request from a tool on the membership socket. `upgrade` returns only if the daemon stays.
pub fn handle_request(
    node: &Node,
    fencer: &Fencer,
    request: Request,
    upgrade: impl FnOnce(u32) -> UpgradeError,
) -> Reply {
    match request {
        Request::Status => Reply::Status(node.state().status()),
        Request::Fencing(request) => Reply::Fencing(fencer.handle_request(request)),
        Request::Fenced(id) => reply(fencer.confirm_off(id)),
        Request::ExpectVotes(votes) => reply(fencer.expect_votes(votes)),
        Request::Upgrade { reads_format } => reply(Err(upgrade(reads_format))),
        Request::Reload => reply(node.reload()),
        Request::CancelWaitForAll => reply(node.cancel_wait_for_all()),
    }
}

impl State {
    pub(super) fn status(&self) -> Status {
        let settings = &self.settings;
        let now = now();
        let backend = &self.backend;
        let rule = self.backend.rule();
        let view = backend.view();
        // A lease from an earlier view proves nothing about the nodes outside this one.
        let lease = Some(self.write_lease).filter(|lease| lease.view == view.id);
        let left = lease.map_or(Duration::ZERO, |lease| lease.until.since(now));
        let nodes = settings.nodes.iter().map(|node| NodeStatus {
            id: node.id,
            name: node.name.clone(),
            links: node
                .addresses
                .iter()
                .cloned()
                .zip(self.links.link_states(node.id, backend.token()))
                .collect(),
            votes: node.votes,
            is_member: view.members.iter().any(|member| member.node == node.id),
            is_reachable: node.id == self.id() || backend.is_reachable(node.id),
            times: self.times.get(&node.id).copied().unwrap_or_default(),
        });
        let sole_votes = backend
            .builtin()
            .filter(|own| own.is_sole() && !own.is_pair())
            .map(|_| rule.votes_of_all(&view.members));
        Status {
            cluster: settings.cluster_name.clone(),
            node: self.id(),
            view: (view.id.coordinator.node, backend.ring()),
            nodes: nodes.collect(),
            witness_votes: settings.witness.as_ref().map(|witness| witness.votes),
            has_witness: backend.has_witness(now),
            expected_votes: sole_votes.unwrap_or(rule.expected_votes()),
            quorum: sole_votes.unwrap_or(rule.quorum()),
            write_lease_ms: (!left.is_zero()).then_some(left.as_millis() as u64),
            two_node: settings.two_node,
            waits_for_all: settings.waits_for_all,
            awaits_fencing: self.is_quorate_until_fencing(),
            is_waiting_for_all: backend.builtin().is_some_and(|own| !own.is_admitted()),
            is_on_corosync: backend.builtin().is_none(),
            token_ms: settings.token.as_millis().try_into().ok(),
            tie_breaker: rule.tie_breaking_node(),
            last_man_standing: settings.standing_window.is_some(),
            awaits_startup_fencing: self.needs_startup_fencing(&self.options, &self.absences.states()),
            daemon_id: Some(self.daemon_id),
            evictions: self.eviction_count,
            settings: settings.written.clone(),
            consensus_ms: settings.consensus.as_millis().try_into().ok(),
        }
    }
}
