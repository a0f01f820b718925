//! The lock manager's side of [`Controld`](crate::dlm::controld::Controld), and the rules for sessions with
//! the kernel's DLM.
//!
//! The kernel numbers a session's packets from 0, and keeps the session until a FIN handshake or until the
//! peer leaves the cluster, whether or not the two share a lockspace.

use cluster_api::dlm::admin::LockspaceReport;
use cluster_api::dlm::{ClientEvent, FileRange, PlockOp};
use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClientId, LockspaceEntry, Manager, Output};
use crate::dlm::midcomms::MidcommsNode;

/// Something that a client has asked of a lockspace's POSIX locks.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum PlockCall {
    Request {
        number: u64,
        op: PlockOp,
        range: FileRange,
    },
    Cancel(u64),
    /// The client has disconnected.
    Release,
}

/// A lockspace's relation to its Corosync process group.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct GroupLink {
    pub(super) is_in_group: bool,
    /// The node has the lockspace's POSIX locks, so clients may be told that they have joined.
    pub(super) is_admitted: bool,
    /// A client has died with a dirty journal, so the node must not leave while there are other members.
    pub(super) needs_fencing: bool,
    pub(super) plock_calls: Vec<(ClientId, PlockCall)>,
    /// Why a member's packets cannot be understood.
    peer_error: Option<String>,
    /// The latest incompatibility that was taken, so that each is reported once.
    reported: Option<String>,
}

impl Manager {
    /// Whether [`Controld::poll`](crate::dlm::controld::Controld::poll) has POSIX lock requests to send.
    pub fn has_group_work(&self) -> bool {
        self.lockspaces.values().any(|entry| !entry.group.plock_calls.is_empty())
    }

    /// Records that `node` speaks a version of the DLM's protocol that this node lacks.
    pub fn reject_peer(&mut self, node: NodeId, why: &str) {
        for entry in self.lockspaces.values_mut().filter(|entry| entry.lockspace.members().contains(&node)) {
            entry.group.peer_error = Some(format!("node {node}: {why}"));
        }
    }

    /// Gives up the joins that wait for `node`, so that the lockspaces' other members go on without this one.
    pub fn refuse_joins_with(&mut self, node: NodeId, why: &str, out: &mut Vec<Output>) {
        let is_joining = |report: &LockspaceReport| {
            report.last_running_members.is_empty() && report.members.contains(&node)
        };
        for (name, _) in self.reports().into_iter().filter(|(_, report)| is_joining(report)) {
            self.refuse(&name, &format!("node {node}: {why}"), out);
        }
    }

    pub(crate) fn lockspaces_without_group(&self) -> Vec<String> {
        self.lockspaces
            .iter()
            .filter(|(_, entry)| !entry.group.is_in_group)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Records that the node joins a lockspace's group. Returns false while a FIN handshake is in progress,
    /// because the peer could be a member.
    pub(crate) fn enter_group(&mut self, name: &str) -> bool {
        let may_join = !self.midcomms.values().any(MidcommsNode::is_closing);
        let entry = self.entry_mut(name);
        entry.group.is_in_group = may_join;
        entry.lockspace.expect_kernel_peers();
        may_join
    }

    /// Keeps new clients waiting until the node has left the lockspace and joined it again.
    pub(crate) fn leave_group(&mut self, name: &str) {
        self.entry_mut(name).must_leave = true;
    }

    pub(crate) fn is_wanted(&self, name: &str) -> bool {
        self.lockspaces.get(name).is_some_and(LockspaceEntry::is_wanted)
    }

    pub(crate) fn needs_fencing(&self, name: &str) -> bool {
        self.lockspaces.get(name).is_some_and(|entry| entry.group.needs_fencing)
    }

    pub(crate) fn has_started_lockspace(&self) -> bool {
        self.lockspaces.values().any(|entry| entry.was_started)
    }

    pub(crate) fn has_joined_clients(&self, name: &str) -> bool {
        self.lockspaces.get(name).is_some_and(|entry| entry.clients.values().any(|client| client.has_joined))
    }

    pub(crate) fn admit_clients(&mut self, name: &str, out: &mut Vec<Output>) {
        if !std::mem::replace(&mut self.entry_mut(name).group.is_admitted, true) {
            self.run_deferred(name, out);
        }
    }

    pub(crate) fn take_plock_calls(&mut self, name: &str) -> Vec<(ClientId, PlockCall)> {
        std::mem::take(&mut self.entry_mut(name).group.plock_calls)
    }

    /// Why the lockspace cannot recover with its members, unless that was already taken.
    pub(crate) fn take_incompatibility(&mut self, name: &str) -> Option<String> {
        let entry = self.entry_mut(name);
        let why = entry.group.peer_error.take().or_else(|| entry.lockspace.incompatibility())?;
        (entry.group.reported.replace(why.clone()).as_ref() != Some(&why)).then_some(why)
    }

    /// Refuses the clients of a lockspace, none of which has joined yet.
    pub(crate) fn refuse(&mut self, name: &str, why: &str, out: &mut Vec<Output>) {
        let entry = self.entry_mut(name);
        entry.must_leave = true;
        entry.deferred.clear();
        for client in std::mem::take(&mut entry.clients).into_keys() {
            self.clients.remove(&client);
            out.push(Output::Event(client, ClientEvent::Refused(why.to_owned())));
        }
        self.forget_if_unused(name);
    }

    /// Removes a client that has not joined, and so has no locks. Returns whether it was one.
    pub(super) fn remove_waiting_client(&mut self, name: &str, client: ClientId) -> bool {
        let entry = self.entry_mut(name);
        if entry.clients.get(&client).is_none_or(|state| state.has_joined) {
            return false;
        }
        entry.clients.remove(&client);
        entry.deferred.retain(|(other, _)| *other != client);
        self.forget_if_unused(name);
        true
    }

    fn forget_if_unused(&mut self, name: &str) {
        if self.lockspaces.get(name).is_some_and(|entry| entry.clients.is_empty() && !entry.group.is_in_group)
        {
            self.lockspaces.remove(name);
        }
    }

    /// Gives each member of a lockspace that starts a session. A `new` member that has sent FIN has given up
    /// waiting for the answer, and begins again at 0.
    pub(super) fn open_kernel_sessions(&mut self, members: &[NodeId], new: &[NodeId]) {
        for node in members.iter().filter(|node| **node != self.me) {
            let is_usable = |session: &MidcommsNode| !(session.fin_received() && new.contains(node));
            if !self.midcomms.get(node).is_some_and(is_usable) {
                self.midcomms.insert(*node, MidcommsNode::new(self.me));
            }
        }
    }
}
