//! Lockspaces as `lockstep status` shows them.

use std::net::IpAddr;

use cluster_api::dlm::admin::LockspaceStatus;
use cluster_engine::dlm::Manager;
use observe::text::count;
use observe::{Kind, Subject, condition, metric};

use super::DlmService;

impl DlmService {
    /// One entry of `lockstep status` for each lockspace, with its counts and links. `name` names a peer.
    pub fn report(&self, name: impl Fn(IpAddr) -> String) -> Vec<Subject> {
        let (mut subjects, links): (Vec<Subject>, Vec<(IpAddr, bool)>) = (self.count(), self.links());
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
            let (mut subject, (locks, waiting)) =
                (describe(space), manager.lock_counts(&space.name).unwrap_or_default());
            subject.measure(&metric::LOCKSPACE_MEMBERS, space.report.members.len() as u64);
            subject.measure(&metric::LOCKSPACE_LOCKS, locks as u64);
            subject.measure(&metric::LOCKSPACE_WAITING_LOCKS, waiting as u64);
            subject
        };
        manager.status().iter().map(counted).collect()
    }
}

/// Publishes the state of all lockspaces, which emits an event for each change.
pub fn publish(manager: &Manager) {
    observe::publish_all(Kind::Lockspace, manager.status().iter().map(describe).collect());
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
