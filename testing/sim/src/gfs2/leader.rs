//! A model of the coordinator that decides lockspace membership, mirroring `resources::coordinator` of
//! `cluster-node`.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster_engine::Membership;
use cluster_engine::dlm::{Part, Sharing};
use cluster_format::{NodeId, ViewId};

use super::World;
use super::connection::Connection;
use super::stack::{Event, Said};
use crate::cluster::world::Happening;
use crate::world::MS;

/// The pause between attempts to connect to a member.
const CALL_INTERVAL: u64 = 50 * MS;

/// The coordinator's state for one view.
#[derive(Debug)]
pub struct Leader {
    view: ViewId,
    sharing: Sharing,
    followers: BTreeMap<NodeId, Rc<Connection>>,
}

impl World {
    fn leader(&mut self, at: usize) -> Option<&mut Leader> {
        self.load.daemons[at].as_mut()?.leader.as_mut()
    }

    /// Starts or ends this node's role as coordinator, according to its current view.
    pub fn begin_to_lead(&mut self, at: usize) {
        let Some(view) = self.machines[at].node().map(|node| node.view().clone()) else { return };
        if self.leader(at).is_some_and(|leader| leader.view == view.id) {
            return self.lead(at);
        }
        let daemon = self.load.daemons[at].as_mut().expect("the daemon is running");
        let former = daemon.leader.take();
        former.into_iter().flat_map(|leader| leader.followers.into_values()).for_each(|end| end.end());
        if view.id.representative.node as usize != at {
            return;
        }
        let (members, life) = (view.members.iter().map(|member| member.node), daemon.life);
        let sharing = Sharing::new(members.clone());
        daemon.leader = Some(Leader { view: view.id, sharing, followers: BTreeMap::new() });
        for node in members {
            self.plan(0, Happening::Load(Event::Leads { at, life, node, view: view.id }));
        }
    }

    /// Connects to a member of `view`, and retries later if it is unreachable.
    pub fn call_member(&mut self, at: usize, node: NodeId, view: ViewId) {
        if self.leader(at).is_none_or(|leader| leader.view != view) {
            return;
        }
        let Some(connection) = self.connect(at, node as usize) else {
            return self.call_later(at, node, view);
        };
        self.say(at, &connection, Said::Leads(view));
        let leader = self.leader(at).expect("just seen");
        leader.followers.insert(node, connection);
        leader.sharing.meet(node);
    }

    fn call_later(&mut self, at: usize, node: NodeId, view: ViewId) {
        let life = self.load.daemons[at].as_ref().expect("the coordinator's daemon is running").life;
        self.plan(CALL_INTERVAL, Happening::Load(Event::Leads { at, life, node, view }));
    }

    /// If a closed connection led to a member, discards that member's reports and reconnects.
    pub fn lose_follower(&mut self, at: usize, connection: &Rc<Connection>) {
        let Some(leader) = self.leader(at) else { return };
        let lost = leader.followers.iter().find(|(_, other)| Rc::ptr_eq(other, connection));
        if let Some(node) = lost.map(|(node, _)| *node) {
            let view = leader.view;
            leader.followers.remove(&node);
            leader.sharing.meet(node);
            self.call_later(at, node, view);
        }
    }

    /// Passes a member's lockspace reports to the coordinator, and sends any updates that follow.
    pub fn hear_member(
        &mut self,
        at: usize,
        connection: &Rc<Connection>,
        (number, life): (u64, u64),
        parts: BTreeMap<String, Part>,
        is_left_over: bool,
    ) {
        let node = connection.other(at) as NodeId;
        let Some(leader) = self.leader(at) else { return };
        if leader.followers.get(&node).is_some_and(|known| Rc::ptr_eq(known, connection)) {
            leader.sharing.is_left_over(node, is_left_over);
            leader.sharing.hear(node, number, life, parts);
            self.lead(at);
        }
    }

    /// Sends the pending lockspace updates, provided that the view has an agreed write lease.
    pub fn lead(&mut self, at: usize) {
        let machine = &self.machines[at];
        let (now, permit) = (machine.now(), machine.permit.0);
        let is_agreed = machine.node().is_some_and(Membership::is_agreed);
        let Some(leader) = self.leader(at) else { return };
        if permit.view != leader.view || permit.until <= now || !is_agreed {
            return;
        }
        for (node, told) in leader.sharing.decide() {
            if let Some(connection) = self.leader(at).and_then(|leader| leader.followers.get(&node)).cloned()
            {
                self.say(at, &connection, Said::Told(told));
            }
        }
    }
}
