//! Lockspaces as `lockstep status` shows them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use cluster_api::dlm::admin::LockspaceStatus;
use cluster_engine::dlm::Manager;
use cluster_format::NodeId;
use observe::text::count;
use observe::{Kind, Subject, condition, metric};

use super::DlmService;

impl DlmService {
    /// One entry of `lockstep status` for each lockspace, with its counts and links. `name` names a peer.
    pub fn report(&self, name: impl Fn(IpAddr) -> String) -> Vec<Subject> {
        let mut subjects = self.count();
        let links = self.links();
        let late = self.late_peers();
        for subject in &mut subjects {
            self.tls.report(subject, &links, &name);
            for peer in late.iter().map(|address| name(*address)) {
                let reason =
                    format!("no TCP connection to the lock manager of {peer}, on port {}", self.port());
                subject.raise_for(&condition::CLUSTER_NODE_UNCONNECTED, &peer, reason);
            }
        }
        subjects
    }

    /// Publishes the state of all lockspaces, which emits an event for each change.
    pub(super) fn publish(&self, manager: &Manager) {
        self.host.publish(Kind::Lockspace, &|| manager.status().iter().map(describe).collect());
    }

    /// The members of lockspaces whose lock managers have been unreachable for so long that a join would have given up,
    /// each with a sentence.
    pub fn stuck_peers(&self) -> BTreeMap<NodeId, String> {
        let state = self.state();
        let is_member = |node: &NodeId| state.reports.values().any(|report| report.members.contains(node));
        let describe = |node| {
            let address = state.addresses.get(&node)?.first()?;
            Some((
                node,
                format!("{}: its lock manager does not answer", SocketAddr::new(*address, self.port())),
            ))
        };
        let is_connected = |node: &NodeId| state.connections.values().any(|(peer, _)| peer == node);
        let is_stuck = |node: &NodeId| !self.is_on_corosync() && is_member(node) && !is_connected(node);
        state.reachability.rejected().into_iter().filter(is_stuck).filter_map(describe).collect()
    }

    fn late_peers(&self) -> Vec<IpAddr> {
        let state = self.state();
        state
            .reachability
            .late()
            .iter()
            .filter_map(|node| state.addresses.get(node)?.first().copied())
            .collect()
    }

    fn links(&self) -> Vec<(IpAddr, bool)> {
        let state = self.state();
        let connections = state.connections.values();
        connections
            .filter_map(|(node, queue)| Some((*state.addresses.get(node)?.first()?, queue.uses_tls())))
            .collect()
    }

    fn count(&self) -> Vec<Subject> {
        let manager = &self.state().manager;
        let counted = |space: &LockspaceStatus| {
            let mut subject = describe(space);
            let (locks, waiting) = manager.lock_counts(&space.name).unwrap_or_default();
            subject.measure(&metric::LOCKSPACE_MEMBERS, space.report.members.len() as u64);
            subject.measure(&metric::LOCKSPACE_LOCKS, locks as u64);
            subject.measure(&metric::LOCKSPACE_WAITING_LOCKS, waiting as u64);
            subject
        };
        manager.status().iter().map(counted).collect()
    }
}

fn describe(space: &LockspaceStatus) -> Subject {
    let members: Vec<String> = space.report.members.iter().map(ToString::to_string).collect();
    let mut subject = Subject::new(Kind::Lockspace, &space.name, count(members.len() as u64, "member"));
    subject.set("members", members.join(" "));
    if !space.is_running {
        subject.raise(
            &condition::LOCKSPACE_RECOVERING,
            "no locks are granted until recovery from the membership change completes",
        );
    }
    subject
}
