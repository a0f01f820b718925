//! The cluster as `lockstep status` shows it.

use cluster_api::membership::{NodeStatus, Status};
use cluster_cib::Finding;
use cluster_engine::Mismatch;
use observe::{EventType, Kind, Subject, condition, metric};
use support::Risk;

use super::{Node, State};
use crate::clock::now;
use crate::membership::MembershipBackend;

/// Members agree on a view within this many tokens, even with a hung disk.
const AGREEMENT_TOKENS: u32 = 4;

impl Node {
    /// The entry of `lockstep status` for membership and quorum, as this node sees them.
    pub fn report(&self) -> Subject {
        self.state().describe()
    }

    /// Replaces the list of unsupported or invalid settings in the stored CIB.
    pub fn set_findings(&self, findings: Vec<Finding>) {
        self.state().findings = findings;
    }

    pub(super) fn report_fenced(&self, name: &str) {
        self.state().fenced_count += 1;
        let mut subject =
            Subject::new(Kind::Cluster, &self.settings().cluster_name, format!("{name} was fenced"));
        subject.set("node", name);
        observe::emit(EventType::NodeFenced, &subject);
    }
}

impl State {
    pub(super) fn describe(&self) -> Subject {
        let status = self.status();
        let votes = status.total_votes();
        let needed = status.needed_votes();
        // A new view briefly has no write lease, even after a join. The previous view's lease covers the gap.
        let is_quorate = self.write_lease.until > now();
        let members: Vec<&str> =
            status.nodes.iter().filter(|node| node.is_member).map(|node| &*node.name).collect();
        let quorum = if is_quorate { "quorate" } else { "not quorate" };
        let summary = format!("{quorum}, {} of {} nodes", members.len(), status.nodes.len());
        let mut subject = Subject::new(Kind::Cluster, &status.cluster, summary);
        subject.set("quorate", is_quorate);
        subject.set("members", members.join(" "));
        for node in &status.nodes {
            subject.set(&format!("votes.{}", node.name), node.votes);
            let recovery = match (self.backend.waits_for_fencing(), self.can_fence(&node.name)) {
                (false, _) => "lease",
                (true, true) => "fencing",
                (true, false) => "manual",
            };
            subject.set(&format!("recovery.{}", node.name), recovery);
            if let Some((address, _)) = node.links.first() {
                subject.set(&format!("address.{}", node.name), address);
            }
            if node.id == status.node {
                subject.set("local_node", &node.name);
            }
        }
        let absent: Vec<&str> =
            status.nodes.iter().filter(|node| !node.is_member).map(|node| &*node.name).collect();
        subject.set("unblock_command", unblock_command(&status, &absent));
        if let Some(why) = &self.corosync_problem {
            subject.set("start_command", "systemctl start corosync");
            subject.raise_for(
                &condition::DAEMON_NOT_RUNNING,
                "corosync",
                format!("cannot use Corosync: {why}"),
            );
        } else if !is_quorate {
            subject.raise(&condition::CLUSTER_NO_QUORUM, why_no_lease(&status, self, &absent.join(", ")));
        }
        if let Some(why) = &self.unsaved_view {
            subject.raise_for(&condition::CLUSTER_STATE_UNSAVED, "membership", why);
        }
        self.check_peers(&mut subject);
        self.check_sbd(&mut subject);
        self.check_slots(&mut subject);
        status.nodes.iter().for_each(|node| check_node(&mut subject, node, self));
        if status.witness_votes.is_some()
            && !status.has_witness
            && !self.has_idle_quorum_disk()
            && !status.is_on_corosync
        {
            let reason =
                self.witness_problem.as_deref().unwrap_or("this node does not have the witness's vote");
            subject.raise(&condition::CLUSTER_WITNESS_DOWN, reason);
        }
        self.check_settings(&mut subject);
        subject.measure(&metric::CLUSTER_QUORATE, is_quorate);
        subject.measure(&metric::CLUSTER_VOTES, votes);
        subject.measure(&metric::CLUSTER_QUORUM_VOTES, needed);
        subject.measure(&metric::CLUSTER_FENCED_NODES, self.fenced_count);
        subject
    }

    /// Reports the nodes that are running, but cannot take part.
    fn check_peers(&self, subject: &mut Subject) {
        let name_of = |node| self.name_of(node);
        for (id, name) in self.names() {
            if let Some(mismatch) = self.backend.builtin().and_then(|own| own.mismatch(now(), id)) {
                let reason = match mismatch {
                    Mismatch::Lacks(member) => {
                        format!("the corosync.conf of {name} lacks the member {}", name_of(member))
                    }
                    Mismatch::UnknownTo(member) => {
                        format!("the member {} does not know {name}", name_of(member))
                    }
                    Mismatch::NoQuorum => {
                        format!("by the corosync.conf of {name}, the running nodes have no quorum")
                    }
                };
                subject.raise_for(&condition::CLUSTER_NODE_REJECTED, name, reason);
            }
            if let Some(why) = self.links.rejection(id, self.backend.token()) {
                let reason = format!("the heartbeats of {name} are rejected: {why}");
                subject.raise_for(&condition::CLUSTER_NODE_REJECTED, name, reason);
            }
            if let Some((_, why)) = self.exclusions.reasons().find(|(node, _)| *node == id) {
                let reason = format!("no TCP connection to {name} at {why}");
                subject.raise_for(&condition::CLUSTER_NODE_UNCONNECTED, name, reason);
            } else if self.exclusions.neglecting_coordinator() == Some(id) {
                let reason = format!("no TCP connection from the coordinator {name} arrives");
                subject.raise_for(&condition::CLUSTER_NODE_UNCONNECTED, name, reason);
            }
        }
        for (node, terms) in self.backend.builtin().iter().flat_map(|own| own.differing_nodes()) {
            let name = name_of(node);
            let token_ms = terms.token.as_millis();
            let votes = terms.rule.expected_votes();
            let reason = format!(
                "{name} has other votes or timeouts: a token of {token_ms} ms, and {votes} expected votes"
            );
            subject.raise_for(&condition::CLUSTER_SETTINGS_DIFFER, &name, reason);
        }
        let is_late = self.write_lease.view == self.backend.view().id
            && now().since(self.installed_at) > self.backend.token() * AGREEMENT_TOKENS;
        let builtin = self.backend.builtin().filter(|own| is_late && !own.is_agreed());
        for name in
            builtin.iter().flat_map(|own| own.unagreed_peers()).map(|member| self.name_of(member.node))
        {
            let reason = format!("{name} has not saved the current membership");
            subject.raise_for(&condition::CLUSTER_WAITING_FOR_NODE, &name, reason);
        }
    }

    fn check_settings(&self, subject: &mut Subject) {
        // With the Corosync backend, Corosync itself implements all of corosync.conf.
        for finding in
            self.settings.unsupported.iter().filter(|_| matches!(self.backend, MembershipBackend::Builtin(_)))
        {
            let unsupported = &finding.unsupported;
            subject.raise_for(&condition::SETTING_UNSUPPORTED, &unsupported.setting, unsupported.to_string());
        }
        for finding in &self.findings {
            let code = match finding.risk() {
                Risk::Unsafe => &condition::SETTING_HELD,
                Risk::Degraded => &condition::SETTING_UNSUPPORTED,
            };
            subject.raise_for(code, finding.setting(), finding.to_string());
        }
    }
}

/// The command with which an administrator lets this partition continue.
fn unblock_command(status: &Status, absent: &[&str]) -> String {
    let expect = format!("corosync-quorumtool -e {}", status.total_votes());
    let confirm = format!("lockstep cluster confirm-off {}", absent.join(" "));
    match absent {
        [] => expect,
        // A confirmation does not change how Corosync counts.
        _ if status.is_on_corosync && status.total_votes() < status.needed_votes() => {
            format!("{confirm} && {expect}")
        }
        _ => confirm,
    }
}

fn why_no_lease(status: &Status, state: &State, absent: &str) -> String {
    let votes = status.total_votes();
    let needed = status.needed_votes();
    if votes < needed {
        format!("this partition has {votes} of the {needed} votes needed")
    } else if absent.is_empty() {
        "waiting for the members' votes".to_owned()
    } else if let Some(node) = status.nodes.iter().find(|node| !node.is_member && state.is_heard(node.id)) {
        format!("{} may still be writing: it is running, but is no member", node.name)
    } else if status.is_waiting_for_all {
        format!("after its start, this node waits for {absent} (`wait_for_all`)")
    } else if state.backend.builtin().is_some_and(|own| own.differing_nodes().next().is_some()) {
        format!("the nodes' settings differ, and by some of them {absent} may have a quorum")
    } else if state.unsaved_view.is_some() {
        format!("this node cannot save the membership, and {absent} may still be running")
    } else {
        format!("{absent} may still be writing, and must be fenced or confirmed to be off")
    }
}

fn check_node(subject: &mut Subject, node: &NodeStatus, state: &State) {
    let NodeStatus { name, id, times, .. } = node;
    subject.measure_with(&metric::CLUSTER_NODE_UP, &[("node", name)], node.is_member);
    if state.unfenced.contains(id) {
        // The agent's message may quote its credentials, so it stays in the log.
        let reason = format!("every fence device failed for {name} (nodeid {id}); the log says why");
        subject.raise_for(&condition::CLUSTER_FENCING_FAILED, name, reason);
    }
    if !node.is_member {
        let reason_text = match times.gone_s {
            _ if node.is_reachable => "is running, but is no member",
            0 => "has not joined",
            gone_s if times.fenced_s >= gone_s => "was fenced",
            gone_s if times.lost_s == gone_s => "stopped answering",
            _ => "has left",
        };
        subject.raise_for(&condition::CLUSTER_NODE_DOWN, name, format!("{name} (nodeid {id}) {reason_text}"));
        if state.awaited.contains(id) {
            let reason = format!("{name} (nodeid {id}) may still run resources, and has not been fenced");
            subject.raise_for(&condition::CLUSTER_NODE_UNCLEAN, name, reason);
        }
    } else if node.links.iter().any(|(_, is_up)| *is_up) {
        for (address, _) in node.links.iter().filter(|(_, is_up)| !is_up) {
            subject.raise_for(
                &condition::CLUSTER_LINK_DOWN,
                address,
                format!("no heartbeats from {name} at {address}"),
            );
        }
    }
}
