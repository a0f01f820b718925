//! Answers the requests of tools on the membership socket.

use std::time::Duration;

use cluster_api::membership::{NodeStatus, Reply, Request, Status};

use super::{Node, State};
use crate::clock::now;

impl Node {
    /// Handles a request from a tool on the membership socket.
    pub fn handle_request(&self, request: Request) -> Reply {
        match request {
            Request::Status => Reply::Status(self.status(&self.state())),
            Request::Fencing(request) => Reply::Fencing(self.handle_fencing_request(request)),
            Request::Fenced(node) => {
                self.confirm_off(node).map_or_else(|why| Reply::Refused(why.to_string()), |()| Reply::Done)
            }
        }
    }

    pub(super) fn status(&self, state: &State) -> Status {
        let (settings, now) = (&self.settings, now());
        let (backend, config) = (&state.backend, settings.config());
        let view = backend.view();
        // A lease from an earlier view proves nothing about the nodes outside this one.
        let lease = Some(state.write_lease).filter(|lease| lease.view == view.id);
        let left = lease.map_or(Duration::ZERO, |lease| lease.until.since(now));
        let nodes = settings.nodes.iter().map(|node| NodeStatus {
            id: node.id,
            name: node.name.clone(),
            links: node
                .addresses
                .iter()
                .cloned()
                .zip(self.links.link_states(node.id, settings.token))
                .collect(),
            votes: node.votes,
            is_member: view.members.iter().any(|member| member.node == node.id),
            is_reachable: node.id == self.id || backend.is_reachable(node.id),
            times: state.times.get(&node.id).copied().unwrap_or_default(),
        });
        Status {
            cluster: settings.cluster_name.clone(),
            node: self.id,
            view: (view.id.coordinator.node, backend.ring()),
            nodes: nodes.collect(),
            witness_votes: settings.witness.as_ref().map(|witness| witness.votes),
            has_witness: backend.has_witness(now),
            expected_votes: config.expected_votes(),
            quorum: config.quorum(),
            write_lease_ms: (!left.is_zero()).then_some(left.as_millis() as u64),
            two_node: settings.two_node,
            waits_for_all: settings.waits_for_all,
        }
    }
}
