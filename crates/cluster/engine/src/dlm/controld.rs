//! Lockspace membership, fencing state and POSIX locks in `dlm_controld`'s protocol, which makes this node a
//! regular member among nodes with the kernel's DLM.
//!
//! Corosync delivers the messages and membership changes of a process group to all its members in the same
//! order. No node coordinates: each draws the same conclusions from that sequence.

mod changes;
mod cluster;
mod daemon_group;
mod fencing;
mod interface;
mod lockspace_group;
mod plock_table;
mod plocks;

use std::collections::BTreeMap;

use cluster_api::dlm::admin::{ControldStatus, LockspaceStatus, PlockStatus};
use cluster_format::NodeId;
use cluster_format::controld::{Body, LOCKSPACE_NAME_BYTES_MAX, Message};

use super::manager::{Manager, Output};
use cluster::{Cluster, Ring};
pub use cluster_format::controld::LeaveReason;
use daemon_group::{DaemonGroup, SUPPORTED};
pub use interface::{Action, ConfigChange, Event, Group, Notice, Options, Time};
use lockspace_group::LockspaceGroup;

/// The part of `dlm_controld` on one node, as a state machine without I/O.
///
/// The caller joins [`Group::Daemon`] and passes in Corosync's events. It calls [`poll`](Self::poll) after
/// each batch of them, whenever [`Manager::has_group_work`] holds, and at least once a second.
///
/// Invariants: a lockspace starts only when all its members have stopped it, and every member that failed
/// has been fenced. Its clients are admitted only when this node has its POSIX locks.
#[derive(Debug)]
pub struct Controld {
    options: Options,
    cluster: Cluster,
    daemon: DaemonGroup,
    lockspaces: BTreeMap<String, LockspaceGroup>,
    is_shutting_down: bool,
}

/// The lock manager that a [`Controld`] drives, and the lists to which it appends its results.
#[derive(Debug)]
pub struct Step<'a> {
    pub now: Time,
    /// It must come from [`Manager::with_kernel_peers`].
    pub manager: &'a mut Manager,
    pub outputs: &'a mut Vec<Output>,
    pub actions: &'a mut Vec<Action>,
}

impl Step<'_> {
    fn notice(&mut self, notice: Notice) {
        self.actions.push(Action::Notice(notice));
    }

    fn refuse(&mut self, lockspace: &str, why: &str) {
        self.notice(Notice::Refused { lockspace: lockspace.to_owned(), why: why.to_owned() });
        self.manager.refuse(lockspace, why, self.outputs);
    }

    /// Ends the DLM session with a node, whose next one begins afresh.
    fn disconnect(&mut self, node: NodeId) {
        self.manager.remove_node(node);
        self.actions.push(Action::Disconnect(node));
    }

    fn multicast(&mut self, me: NodeId, group: Group, body: Body) {
        let lockspace: u32 = match &group {
            Group::Daemon => 0,
            Group::Lockspace(name) => cluster_format::dlm::lockspace_id(name),
        };
        let message = Message { version: SUPPORTED[0], from: me, lockspace, body };
        self.actions.push(Action::Multicast(group, message));
    }
}

impl Controld {
    /// Creates the state of a daemon that has not joined any group.
    pub fn new(options: Options) -> Self {
        Self {
            cluster: Cluster::default(),
            daemon: DaemonGroup::new(&options),
            lockspaces: BTreeMap::new(),
            is_shutting_down: false,
            options,
        }
    }

    /// Processes one event.
    pub fn handle(&mut self, event: Event, step: &mut Step<'_>) {
        match event {
            Event::Quorum { is_quorate, ring, members } => {
                self.cluster.update(step.now.monotonic, is_quorate, ring, members);
            }
            Event::Ring(Group::Daemon, ring) => self.daemon.set_ring(ring),
            Event::Ring(Group::Lockspace(name), ring) => {
                if let Some(lockspace) = self.lockspaces.get_mut(&name) {
                    lockspace.set_ring(ring);
                }
            }
            Event::ConfigChange(Group::Daemon, change) => self.daemon.change(&change, step),
            Event::ConfigChange(Group::Lockspace(name), change) => {
                let Some(lockspace) = self.lockspaces.get_mut(&name) else { return };
                if change.members.contains(&self.options.me) {
                    lockspace.change(&change, step);
                } else if let Some(lockspace) = self.lockspaces.remove(&name) {
                    lockspace.finish_leaving(step);
                }
            }
            Event::Message { group, from, bytes } => self.receive(group, from, &bytes, step),
            Event::FenceAgentExited { node, status } => self.daemon.report_fencing(node, status, step),
        }
    }

    fn receive(&mut self, group: Group, from: NodeId, bytes: &[u8], step: &mut Step<'_>) {
        let is_in_use =
            |message: &Message| group == Group::Daemon || message.version.0[..2] == SUPPORTED[0].0[..2];
        let body = match Message::decode(bytes) {
            Ok(message) if message.from != from => Err(format!("it claims to be from node {}", message.from)),
            Ok(message) if !is_in_use(&message) => Err(format!("it has protocol {}", message.version)),
            Ok(message) => Ok(message.body),
            Err(why) => Err(why.to_string()),
        };
        match (body, group) {
            (Err(why), _) => step.notice(Notice::InvalidMessage { from, why }),
            (Ok(body), Group::Daemon) => self.daemon.receive(from, body, &self.cluster, step),
            (Ok(body), Group::Lockspace(name)) => {
                if let Some(lockspace) = self.lockspaces.get_mut(&name) {
                    lockspace.receive(from, body, step);
                }
            }
        }
    }

    /// Does whatever has become possible: fences, joins and leaves groups, agrees to start lockspaces, and
    /// sends the clients' POSIX lock requests.
    pub fn poll(&mut self, step: &mut Step<'_>) {
        self.daemon.poll(&self.cluster, step);
        for name in step.manager.lockspaces_without_group() {
            if !(1..=LOCKSPACE_NAME_BYTES_MAX).contains(&name.len()) || name.contains('\0') {
                step.refuse(
                    &name,
                    &format!("a lockspace's name has 1 to {LOCKSPACE_NAME_BYTES_MAX} bytes, and no NUL"),
                );
            } else if let Some(why) = self.daemon.incompatibility() {
                step.refuse(&name, why);
            } else if self.daemon.is_ready() && step.manager.enter_group(&name) {
                step.actions.push(Action::Join(name.clone()));
                self.lockspaces.insert(name.clone(), LockspaceGroup::new(self.options.me, name));
            }
        }
        for lockspace in self.lockspaces.values_mut() {
            lockspace.poll(&self.options, &self.cluster, &self.daemon, self.is_shutting_down, step);
        }
    }

    /// Lets the node leave unused lockspaces even if they have never started, as without quorum.
    pub fn set_shutting_down(&mut self, is_shutting_down: bool) {
        self.is_shutting_down = is_shutting_down;
    }

    /// Tells all nodes that an administrator has confirmed `node` to be off. Returns false if nothing waits
    /// for that.
    pub fn acknowledge_fencing(&mut self, node: NodeId, step: &mut Step<'_>) -> bool {
        self.daemon.acknowledge_fencing(node, step)
    }

    /// Whether the node has lost both quorum and a lockspace member, and has not recovered since. The others
    /// may be about to fence it.
    pub fn is_cut_off(&self) -> bool {
        self.lockspaces.values().any(LockspaceGroup::is_cut_off)
    }

    /// The state of the cluster and of fencing, for `dlm_tool status`.
    pub fn status(&self, cluster_name: &str) -> ControldStatus {
        self.daemon.status(cluster_name, &self.cluster)
    }

    /// Adds what the lockspace's group knows to a status from the lock manager.
    pub fn complete_status(&self, status: &mut LockspaceStatus) {
        if let Some(lockspace) = self.lockspaces.get(&status.name) {
            lockspace.complete_status(status);
        }
    }

    /// The POSIX locks of all members of a lockspace, or `None` if this node is not in its group.
    pub fn plocks(&self, name: &str) -> Option<Vec<PlockStatus>> {
        self.lockspaces.get(name).map(LockspaceGroup::plocks)
    }
}
