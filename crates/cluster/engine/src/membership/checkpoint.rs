//! Hands a node's membership to its next daemon. To the others that is a pause, which the protocol allows at any time.

use std::time::Duration;

use cluster_format::{Config, Heartbeat, ViewId};
use units::Instant;

use super::{Membership, Peer, View, WriteLease, pause};

/// A heartbeat carries most of its sender's state, so this consists mainly of heartbeats.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    pub own: Heartbeat,
    /// The latest of each other member.
    pub peers: Vec<Heartbeat>,
    pub known_views: Vec<ViewId>,
    pub highest_view_number: u64,
    pub write_lease_until: Instant,
    /// When the last of the votes that this node has given to the members expires.
    pub bound_until: Instant,
}

impl Membership {
    /// `None` unless the view is settled, no node outside it matters to its lease, and all members know of the pause.
    pub fn checkpoint(&self, now: Instant) -> Option<Checkpoint> {
        let own = self.build_heartbeat(now);
        let since = self.pausing_since?;
        let peers: Vec<Heartbeat> = self.member_heartbeats().cloned().collect();
        let knows =
            |peer: &Heartbeat| peer.entry(self.me).and_then(|entry| entry.granted_ns) >= Some(since.0);
        let is_member = |node| self.view.members.iter().any(|member| member.node == node);
        let is_settled = self.is_agreed()
            && self.write_lease.view == self.view.id
            && self.write_lease.until > now
            && self.accepted.is_none()
            && self.proposed == self.view.members
            && own.is_unbound
            && self.differing_nodes().all(|(node, _)| is_member(node))
            && peers.iter().all(knows);
        is_settled.then(|| Checkpoint {
            own,
            peers,
            known_views: self.known_views.iter().copied().collect(),
            highest_view_number: self.highest_view_number,
            write_lease_until: self.write_lease.until,
            bound_until: self.vote_leases.last_expiry(),
        })
    }

    /// Goes on as the incarnation of a checkpoint, which has given no vote since.
    pub fn resume(config: Config, now: Instant, checkpoint: Checkpoint) -> Self {
        let Checkpoint { own, peers, known_views, highest_view_number, write_lease_until, bound_until } =
            checkpoint;
        let token = config.token;
        let members: Vec<_> = own.members(|entry| entry.is_in_view).collect();
        let gone = || own.members(|entry| entry.is_gone).map(|member| (member.node, member));
        let peer = |heartbeat: Heartbeat| {
            let peer = Peer {
                heard_since: now,
                replaceable_at: now + token,
                expires_at: now
                    + heartbeat
                        .terms
                        .iter()
                        .map(|terms| terms.token)
                        .fold(token, Duration::max)
                        .max(pause(&heartbeat)),
                heartbeat,
                refuses_since: None,
                is_kept_out: false,
                granted_ns: None,
            };
            (peer.heartbeat.from.node, peer)
        };
        let mut resumed = Self {
            weight: own.weight,
            silent_until: now,
            is_admitted: own.is_admitted,
            is_sole: own.is_sole,
            gone: gone().collect(),
            last_incarnations: gone().chain(peers.iter().map(|it| (it.from.node, it.from))).collect(),
            peers: peers.into_iter().map(peer).collect(),
            view: View { id: own.view, members: members.clone() },
            proposed: members,
            highest_view_number,
            write_lease: WriteLease { view: own.view, until: write_lease_until },
            write_history: own.write_history,
            known_views: known_views.into(),
            next_heartbeat: now,
            deadline: now,
            ..Self::new(config, own.from.node, own.from.incarnation, now, own.view)
        };
        own.terms
            .iter()
            .flat_map(|terms| &terms.rule.standing)
            .for_each(|standing| resumed.terms.stand(standing));
        resumed.learn_terms();
        for peer in resumed.peers.values() {
            resumed.vote_leases.grant(now, peer.heartbeat.from, bound_until.since(now));
        }
        resumed
    }
}
