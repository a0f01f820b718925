//! A model of the coordinator that decides lockspace membership, mirroring `resources::coordinator` of
//! `cluster-node`.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster_engine::Membership;
use cluster_engine::dlm::{LockspaceCoordinator, LockspaceReport};
use cluster_format::{NodeId, ViewId};

use super::World;
use super::connection::Connection;
use super::stack::{Event, Message};
use crate::cluster::world::WorldEvent;
use crate::world::MS;

/// How long the simulated node that decides lockspace membership waits before it tries again to connect to
/// another node.
const RECONNECT_INTERVAL: u64 = 50 * MS;

/// The state of the simulated lockspace coordinator for one membership view.
#[derive(Debug)]
pub struct Coordinator {
    view: ViewId,
    lockspaces: LockspaceCoordinator,
    followers: BTreeMap<NodeId, Rc<Connection>>,
}

impl World {
    fn coordinator(&mut self, at: usize) -> Option<&mut Coordinator> {
        self.workload.daemons[at].as_mut()?.coordinator.as_mut()
    }

    /// Starts or ends a simulated node's role as lockspace coordinator, according to its current membership
    /// view.
    pub fn update_coordinator(&mut self, at: usize) {
        let Some(view) = self.machines[at].node().map(|node| node.view().clone()) else { return };
        if self.coordinator(at).is_some_and(|coordinator| coordinator.view == view.id) {
            return self.coordinate(at);
        }
        let daemon = self.workload.daemons[at].as_mut().expect("the daemon is running");
        let former = daemon.coordinator.take();
        former
            .into_iter()
            .flat_map(|coordinator| coordinator.followers.into_values())
            .for_each(|end| end.close());
        if view.id.coordinator.node as usize != at {
            return;
        }
        let (members, incarnation) = (view.members.iter().map(|member| member.node), daemon.incarnation);
        let lockspaces = LockspaceCoordinator::new(members.clone());
        daemon.coordinator = Some(Coordinator { view: view.id, lockspaces, followers: BTreeMap::new() });
        for node in members {
            self.schedule(
                0,
                WorldEvent::Workload(Event::ConnectMember { at, incarnation, node, view: view.id }),
            );
        }
    }

    /// Connects the simulated lockspace coordinator to a member of `view`, and retries later if that member
    /// is unreachable.
    pub fn connect_member(&mut self, at: usize, node: NodeId, view: ViewId) {
        if self.coordinator(at).is_none_or(|coordinator| coordinator.view != view) {
            return;
        }
        let Some(connection) = self.connect(at, node as usize) else {
            return self.reconnect_later(at, node, view);
        };
        self.send_message(at, &connection, Message::Coordinate(view));
        let coordinator = self.coordinator(at).expect("just seen");
        coordinator.followers.insert(node, connection);
        coordinator.lockspaces.reset_member(node);
    }

    fn reconnect_later(&mut self, at: usize, node: NodeId, view: ViewId) {
        let incarnation =
            self.workload.daemons[at].as_ref().expect("the coordinator's daemon is running").incarnation;
        self.schedule(
            RECONNECT_INTERVAL,
            WorldEvent::Workload(Event::ConnectMember { at, incarnation, node, view }),
        );
    }

    /// Handles a closed connection at the simulated lockspace coordinator. If it led to a member, that
    /// member's reports are discarded and a reconnect is scheduled.
    pub fn lose_follower(&mut self, at: usize, connection: &Rc<Connection>) {
        let Some(coordinator) = self.coordinator(at) else { return };
        let lost = coordinator.followers.iter().find(|(_, other)| Rc::ptr_eq(other, connection));
        if let Some(node) = lost.map(|(node, _)| *node) {
            let view = coordinator.view;
            coordinator.followers.remove(&node);
            coordinator.lockspaces.reset_member(node);
            self.reconnect_later(at, node, view);
        }
    }

    /// Delivers a node's reports of its DLM lockspaces to the simulated node `at`, which decides lockspace
    /// membership, and sends any membership updates that result.
    pub fn receive_report(
        &mut self,
        at: usize,
        connection: &Rc<Connection>,
        (number, incarnation): (u64, u64),
        reports: BTreeMap<String, LockspaceReport>,
        is_evicted: bool,
    ) {
        let node = connection.other(at) as NodeId;
        let Some(coordinator) = self.coordinator(at) else { return };
        if coordinator.followers.get(&node).is_some_and(|known| Rc::ptr_eq(known, connection)) {
            coordinator.lockspaces.set_evicted(node, is_evicted);
            coordinator.lockspaces.receive_report(node, number, incarnation, reports);
            self.coordinate(at);
        }
    }

    /// Makes the simulated coordinator send its pending lockspace updates, provided that it holds a write
    /// lease that all members have recorded.
    pub fn coordinate(&mut self, at: usize) {
        let machine = &self.machines[at];
        let (now, lease) = (machine.now(), machine.write_lease.0);
        let is_agreed = machine.node().is_some_and(Membership::is_agreed);
        let Some(coordinator) = self.coordinator(at) else { return };
        if lease.view != coordinator.view || lease.until <= now || !is_agreed {
            return;
        }
        for (node, update) in coordinator.lockspaces.decide() {
            if let Some(connection) =
                self.coordinator(at).and_then(|coordinator| coordinator.followers.get(&node)).cloned()
            {
                self.send_message(at, &connection, Message::Update(update));
            }
        }
    }
}
