//! Agreement on the members of the next view.

use std::collections::BTreeMap;

use cluster_format::{Heartbeat, Member, NodeId, PeerEntry, ViewId};
use units::Instant;

use super::{Action, Membership, Peer, View};
use crate::partitions::partition_of;

/// The number of `consensus` timeouts after which this node again proposes a view with a peer that it had
/// given up on. Without this retry, two nodes that gave up on each other would never merge.
const RETRY_CONSENSUS_PERIODS: u32 = 8;

impl Membership {
    /// Chooses the members to propose for the next view: nodes that all reach each other, except those that
    /// keep proposing views without this node.
    pub(super) fn propose_members(&mut self, now: Instant) {
        let me = self.me;
        let kept_out: Vec<NodeId> =
            self.peers.keys().copied().filter(|node| self.mismatch(now, *node).is_some()).collect();
        for (node, peer) in &mut self.peers {
            peer.is_kept_out = kept_out.contains(node);
            let reports = |of: fn(&PeerEntry) -> bool| peer.heartbeat.entry(me).is_some_and(of);
            let refuses = reports(|entry| entry.is_reachable) && !reports(|entry| entry.is_proposed);
            peer.refuses_since = (refuses && !peer.is_kept_out).then(|| peer.refuses_since.unwrap_or(now));
        }
        let consensus = self.config.consensus;
        let is_waited_for = |peer: &&Peer| {
            peer.refuses_since.is_none_or(|since| {
                let periods = now.since(since).as_nanos() / consensus.as_nanos().max(1);
                periods.is_multiple_of(u128::from(RETRY_CONSENSUS_PERIODS))
            })
        };
        let waited_for: BTreeMap<Member, &Heartbeat> = self
            .peers
            .values()
            .filter(is_waited_for)
            .filter(|peer| !peer.is_kept_out && !self.would_split_view(now, peer))
            .map(|peer| (peer.heartbeat.from, &peer.heartbeat))
            .collect();
        let reaches = |a: Member, b: Member| {
            if a == me {
                waited_for.contains_key(&b)
            } else {
                waited_for[&a].entry(b).is_some_and(|entry| entry.is_reachable)
            }
        };
        let mut all: Vec<Member> = waited_for.keys().copied().chain([me]).collect();
        all.sort_unstable();
        // Fast path: every node reaches every other.
        let is_whole = waited_for
            .values()
            .all(|heartbeat| heartbeat.members(|entry| entry.is_reachable).eq(all.iter().copied()));
        let wanted = if is_whole {
            all
        } else {
            partition_of(me, &all, self.rule(), |a, b| reaches(a, b) && reaches(b, a))
        };
        if wanted != self.proposed {
            // Any view proposed or accepted so far had other members.
            self.proposed = wanted;
            self.accepted = None;
        }
    }

    /// Whether a newcomer is linked with only some of the members. It must not displace the others while it may yet hear
    /// them, nor ever from a view that has a write lease.
    fn would_split_view(&self, now: Instant, peer: &Peer) -> bool {
        let hears = |listener: &Heartbeat, other: &Heartbeat| {
            listener.entry(other.from).is_some_and(|entry| entry.is_reachable)
        };
        let newcomer = &peer.heartbeat;
        let hears_me = newcomer.entry(self.me).is_some_and(|entry| entry.is_reachable);
        !self.view.members.contains(&newcomer.from)
            && (self.write_lease.until > now || now.since(peer.heard_since) < self.config.token)
            && !(hears_me
                && self.member_heartbeats().all(|member| hears(member, newcomer) && hears(newcomer, member)))
    }

    /// The latest heartbeats of the other nodes that this node proposes as members of the next view.
    pub(super) fn proposed_peers(&self) -> impl Iterator<Item = &Heartbeat> {
        let others = self.proposed.iter().filter(|member| **member != self.me);
        others.filter_map(|member| self.peers.get(&member.node)).map(|peer| &peer.heartbeat)
    }

    /// Negotiates a new membership view: the node with the lowest id proposes a view id, all nodes accept it,
    /// and then each installs the view.
    pub(super) fn negotiate_view(&mut self, now: Instant, out: &mut Vec<Action>) {
        let view = self.view.id;
        let wanted = &self.proposed;
        let is_in = |heartbeat: &Heartbeat, view| heartbeat.view == view || heartbeat.accepted == Some(view);
        let is_renamed = |heartbeat: &Heartbeat| {
            heartbeat.from == wanted[0] && heartbeat.accepted.is_some_and(|id| id.number > view.number)
        };
        let is_settled = !self.needs_new_view && !self.proposed_peers().any(is_renamed);
        if is_settled
            && self.view.members == *wanted
            && self.proposed_peers().all(|heartbeat| is_in(heartbeat, view))
        {
            self.accepted = None;
            return;
        }
        let agrees =
            |heartbeat: &Heartbeat| heartbeat.members(|entry| entry.is_proposed).eq(wanted.iter().copied());
        if wanted[0] != self.me {
            let first = self.proposed_peers().find(|heartbeat| heartbeat.from == wanted[0]);
            let Some(first) = first.filter(|first| agrees(first)) else {
                self.accepted = None;
                return;
            };
            if self.accepted == Some(first.view) {
                let id = first.view;
                return self.install(now, id, out);
            }
            let is_new = |id: &ViewId| id.coordinator == first.from && id.number > view.number;
            self.accepted = first.accepted.filter(is_new);
            return;
        }
        if !self.proposed_peers().all(agrees) {
            self.accepted = None;
            return;
        }
        let highest = self
            .proposed_peers()
            .map(|heartbeat| heartbeat.view.number)
            .max()
            .unwrap_or_default()
            .max(view.number);
        let proposed = self.accepted.filter(|id| id.coordinator == self.me && id.number > highest);
        let proposed = proposed.unwrap_or_else(|| {
            // Never reuse an id for two views.
            self.highest_view_number = self.highest_view_number.max(highest) + 1;
            ViewId { number: self.highest_view_number, coordinator: self.me }
        });
        self.accepted = Some(proposed);
        if self.proposed_peers().all(|heartbeat| heartbeat.accepted == Some(proposed)) {
            self.install(now, proposed, out);
        }
    }

    fn install(&mut self, now: Instant, id: ViewId, out: &mut Vec<Action>) {
        self.accepted = None;
        self.needs_new_view = false;
        self.agreed_since = None;
        // Writes in the view being installed are no eviction, because it includes this node.
        let write_views = self
            .proposed_peers()
            .flat_map(|heartbeat| heartbeat.write_history.views())
            .filter(|view| *view != id);
        let write_views: Vec<ViewId> = write_views.collect();
        self.learn_write_views(now, write_views);
        self.remember_view(id);
        self.is_sole &= self.view.members.iter().all(|member| self.proposed.contains(member));
        self.view = View { id, members: self.proposed.clone() };
        self.votes.clear();
        for peer in self.peers.values_mut() {
            peer.granted_ns = None;
        }
        for member in &self.view.members {
            self.gone.remove(&member.node);
        }
        let was_evicted = std::mem::take(&mut self.was_evicted);
        out.push(Action::Install { view: self.view.clone(), was_evicted });
    }
}
