//! The membership state machine of one node: which peers it reaches, which view it is in, and whose votes it
//! holds.

mod changes;
mod checkpoint;
mod views;
mod votes;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_format::{Config, Heartbeat, Member, NodeId, PeerEntry, ViewHistory, ViewId, WITNESS};
use units::Instant;

use crate::invariants::InvariantCheck;
use crate::known_terms::KnownTerms;
use crate::vote_leases::VoteLeases;
pub use checkpoint::Checkpoint;

/// The number of view ids that a node remembers: enough for any that a peer may still mention.
const KNOWN_VIEWS_MAX: usize = 1000;

/// How long a node that has announced a pause may be silent, if its token timeout is shorter.
const PAUSE: Duration = Duration::from_secs(10);

/// An input to [`Membership::handle`].
#[derive(Clone, Debug)]
pub enum Event {
    /// A heartbeat arrived from a node or from the witness.
    Heartbeat(Heartbeat),
    /// A heartbeat arrived without terms, because its sender does not hear this node.
    Overheard { from: Member, has_written: bool },
    /// A member was fenced, or the administrator confirmed that it is powered off.
    Fenced(Member),
    /// Every node outside the current view is known to be off.
    OthersOff,
    /// The administrator has cancelled `wait_for_all`.
    Admit,
    /// The settings have changed. They list all members, and the nodes that they no longer list are off.
    Reconfigure(Config),
    /// This node is about to hand over to another daemon, or no longer.
    Pause(bool),
    /// This node is shutting down cleanly and has stopped writing.
    Leave,
    /// This value of [`Membership::last_write_view`] is now durable, so it will survive a restart.
    Persisted(ViewId),
    /// The time that [`Membership::deadline`] returned has been reached.
    Timeout,
}

/// An output of [`Membership::handle`] for the caller to perform.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// Sends this heartbeat to all nodes and to the witness.
    Send(Heartbeat),
    /// Announces a new view, or repeats the current one to report an eviction.
    Install {
        view: View,
        /// Other nodes wrote in a view without this node. It must stop its resources before it writes again.
        was_evicted: bool,
    },
    /// Grants or extends this node's write lease.
    WriteLease(WriteLease),
}

/// A set of members that have agreed to form the cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct View {
    pub id: ViewId,
    /// The members, sorted by node id.
    pub members: Vec<Member>,
}

/// A node's permission to write to shared or replicated data until a deadline.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct WriteLease {
    /// The view in which the lease was granted. No node outside it may write.
    pub view: ViewId,
    /// When the lease expires, on this node's clock.
    pub until: Instant,
}

#[derive(Debug)]
struct Peer {
    /// Since when its heartbeats have been arriving.
    heard_since: Instant,
    /// When the peer counts as lost, unless another heartbeat arrives.
    expires_at: Instant,
    /// When another incarnation is believed. A node that has crashed in a pause is not waited for any longer.
    replaceable_at: Instant,
    heartbeat: Heartbeat,
    /// The time since which the peer has been proposing a view without this node, although it receives this
    /// node's heartbeats.
    refuses_since: Option<Instant>,
    /// Its settings do not fit. It is not reported as reachable, so that it does not give up on this node.
    is_kept_out: bool,
    /// The send time, on the peer's clock, of the peer's latest heartbeat that this node answered with a
    /// quorum vote for that peer.
    granted_ns: Option<u64>,
}

/// The built-in membership protocol of one node, as a state machine without I/O.
///
/// Call [`handle`](Self::handle) for each event and again at the [`deadline`](Self::deadline), perform the
/// actions, and persist [`last_write_view`](Self::last_write_view). While this node holds a write lease in a
/// view, no node outside that view holds one.
#[derive(Debug)]
pub struct Membership {
    config: Config,
    terms: KnownTerms,
    /// The token timeout of the witness, once it has answered.
    witness_token: Option<Duration>,
    me: Member,
    weight: u32,
    /// The node sends no heartbeats before this time, because it may have given votes before its restart that
    /// it cannot recall.
    silent_until: Instant,
    is_admitted: bool,
    /// The votes of all members replace a quorum, because the other nodes were off. This ends when a member is lost,
    /// or a quorum votes again.
    is_sole: bool,
    is_leaving: bool,
    pausing_since: Option<Instant>,
    peers: BTreeMap<NodeId, Peer>,
    /// The nodes that are only overheard, whether they have written, and when that is forgotten.
    overheard: BTreeMap<NodeId, (Member, bool, Instant)>,
    /// The nodes that were fenced or left cleanly, each with the incarnation that ended.
    gone: BTreeMap<NodeId, Member>,
    /// The incarnations whose own leave has arrived. Their earlier heartbeats may still be on the way.
    left: BTreeMap<NodeId, Member>,
    /// The latest incarnation of each node that was ever seen.
    last_incarnations: BTreeMap<NodeId, Member>,
    view: View,
    /// Since when all members have known of a write lease in this view.
    agreed_since: Option<Instant>,
    proposed: Vec<Member>,
    accepted: Option<ViewId>,
    /// The highest view number that this node has proposed, or has seen among the views reported to have held
    /// a write lease.
    highest_view_number: u64,
    vote_leases: VoteLeases,
    /// When each voter's vote for this node expires.
    votes: BTreeMap<NodeId, Instant>,
    write_lease: WriteLease,
    /// The latest view that included this node, and in which a member is known to have held a write lease.
    last_write_view: ViewId,
    /// The views that held a write lease, as this node announces them in its heartbeats: its own, once saved to
    /// disk, and those that excluded it.
    write_history: ViewHistory,
    /// The ids of the latest membership views that this node was in or has learned of.
    known_views: VecDeque<ViewId>,
    /// This node has learned that it was evicted: other nodes held a write lease in a view that it did not
    /// know.
    was_evicted: bool,
    /// Set when this node is the coordinator, and has learned of its eviction. It must then install a view with a
    /// new id before it writes again, because nodes that already know the old id would not notice the new writes.
    needs_new_view: bool,
    /// The last heartbeat sent, without the timestamps that change every time.
    last_sent: Option<Heartbeat>,
    next_heartbeat: Instant,
    deadline: Instant,
    check: InvariantCheck,
}

impl Membership {
    /// Creates the membership state of a node that is alone in its view. `incarnation` must be random, and
    /// `last_write_view` is the [`last_write_view`](Self::last_write_view) that the node saved before it
    /// restarted.
    pub fn new(
        config: Config,
        node: NodeId,
        incarnation: u64,
        now: Instant,
        last_write_view: ViewId,
    ) -> Self {
        let me = Member { node, incarnation };
        let silent_until = now + config.vote_lease_duration();
        let alone = ViewId { number: last_write_view.number + 1, coordinator: me };
        Self {
            terms: KnownTerms::new(config.terms()),
            witness_token: None,
            me,
            weight: 0,
            silent_until,
            is_admitted: !(config.waits_for_all || config.rule.is_pair()),
            is_sole: false,
            is_leaving: false,
            pausing_since: None,
            peers: BTreeMap::new(),
            overheard: BTreeMap::new(),
            gone: BTreeMap::new(),
            left: BTreeMap::new(),
            last_incarnations: BTreeMap::new(),
            view: View { id: alone, members: vec![me] },
            proposed: vec![me],
            accepted: None,
            highest_view_number: last_write_view.number,
            vote_leases: VoteLeases::default(),
            votes: BTreeMap::new(),
            write_lease: WriteLease::default(),
            last_write_view,
            write_history: ViewHistory::default().with(last_write_view),
            agreed_since: None,
            known_views: VecDeque::from([last_write_view, alone]),
            was_evicted: false,
            needs_new_view: false,
            last_sent: None,
            next_heartbeat: silent_until,
            deadline: silent_until,
            check: InvariantCheck::default(),
            config,
        }
    }

    fn member_heartbeats(&self) -> impl Iterator<Item = &Heartbeat> {
        self.peers.values().map(|peer| &peer.heartbeat).filter(|it| self.view.members.contains(&it.from))
    }

    pub fn view(&self) -> &View {
        &self.view
    }

    /// The latest membership view that included this node and in which a member held a write lease. The
    /// caller must save it to disk before using the lease, because this node, even after a restart, may be
    /// the only one that can tell an excluded node of its eviction.
    pub fn last_write_view(&self) -> ViewId {
        self.last_write_view
    }

    /// Whether all members have saved that a write lease was held in the current view. Until then, nothing may be
    /// taken over from a node outside the view, because that node could still form a view with a member that is
    /// unaware of the lease.
    pub fn is_agreed(&self) -> bool {
        self.agreed_since.is_some()
    }

    /// Whether this is a two-node cluster without a witness, in which a lone node cannot tell whether its
    /// peer is still running.
    pub fn is_pair(&self) -> bool {
        self.config.rule.is_pair()
    }

    /// Whether this node may fence others. That needs quorum without the witness, except in a two-node
    /// cluster.
    pub fn may_fence(&self) -> bool {
        self.is_admitted
            && (self.rule().is_quorum(self.view.members.iter().map(|member| member.node)) || self.is_pair())
    }

    /// Whether `wait_for_all` no longer keeps this node from voting.
    pub fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Whether the view goes without a quorum, because all other nodes were off.
    pub fn is_sole(&self) -> bool {
        self.is_sole
    }

    /// The other members that have not reported a write lease in the current view.
    pub fn unagreed_peers(&self) -> impl Iterator<Item = Member> {
        let has_reported = |member: &Member| {
            let heartbeat = self.peers.get(&member.node).map(|peer| &peer.heartbeat);
            heartbeat.is_some_and(|it| it.view == self.view.id && self.has_view(it.write_history))
        };
        self.view.members.iter().copied().filter(move |member| *member != self.me && !has_reported(member))
    }

    fn has_view(&self, history: ViewHistory) -> bool {
        history.views().any(|view| view == self.view.id)
    }

    /// Whether a heartbeat from `node` has arrived within the last `token`.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    /// Whether this node holds an unexpired vote from the given node or the witness.
    pub fn has_vote(&self, now: Instant, of: NodeId) -> bool {
        self.votes.get(&of).is_some_and(|until| *until > now)
    }

    /// Whether this incarnation of a node has left cleanly or was fenced.
    pub fn is_gone(&self, member: Member) -> bool {
        self.gone.get(&member.node) == Some(&member)
    }

    /// The latest incarnation of `node` from which a heartbeat arrived, if any.
    pub fn last_incarnation(&self, node: NodeId) -> Option<Member> {
        self.last_incarnations.get(&node).copied()
    }

    /// Sets the cost of moving this node's resources, which the witness uses to break ties.
    pub fn set_weight(&mut self, weight: u32) {
        self.weight = weight;
    }

    /// The tie-breaking weight that this node announces in its heartbeats.
    pub fn weight(&self) -> u32 {
        self.weight
    }

    /// This node's id and incarnation.
    pub fn me(&self) -> Member {
        self.me
    }

    /// When the caller must pass in [`Event::Timeout`] if no other event occurs.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Processes one event and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Instant, event: Event, out: &mut Vec<Action>) {
        match event {
            Event::Heartbeat(heartbeat) => self.receive_heartbeat(now, heartbeat),
            Event::Overheard { from, has_written } => {
                _ = self.overheard.insert(from.node, (from, has_written, now + self.config.token))
            }
            Event::Fenced(member) => self.mark_gone(member),
            Event::OthersOff => (self.is_sole, self.is_admitted) = (true, true),
            Event::Admit => self.is_admitted = true,
            Event::Reconfigure(config) => self.reconfigure(now, config),
            Event::Pause(is_pausing) => self.pausing_since = is_pausing.then_some(now),
            Event::Leave => (self.is_leaving, self.next_heartbeat) = (true, now),
            Event::Persisted(view) => self.write_history = self.write_history.with(view),
            Event::Timeout => {}
        }
        if now < self.silent_until {
            return self.check_invariants();
        }
        self.peers.retain(|_, peer| now < peer.expires_at);
        self.overheard.retain(|node, (_, _, until)| now < *until && !self.peers.contains_key(node));
        self.propose_members(now);
        self.negotiate_view(now, out);
        if std::mem::take(&mut self.was_evicted) {
            out.push(Action::Install { view: self.view.clone(), was_evicted: true });
            self.needs_new_view = self.view.members[0] == self.me;
            self.negotiate_view(now, out);
        }
        self.learn_terms();
        self.admit(now);
        if !self.is_leaving && !self.needs_new_view {
            self.count_votes(now, out);
        }
        if self.has_view(self.write_history) && self.unagreed_peers().next().is_none() {
            self.agreed_since.get_or_insert(now);
        }
        self.follow_standing(now);
        let heartbeat = self.build_heartbeat(now);
        let comparable =
            Heartbeat { sent_ns: 0, entries: without_votes(&heartbeat.entries), ..heartbeat.clone() };
        let interval = self.heartbeat_interval();
        self.next_heartbeat = self.next_heartbeat.min(now + interval);
        if now >= self.next_heartbeat || self.last_sent.as_ref() != Some(&comparable) {
            self.last_sent = Some(comparable);
            self.next_heartbeat = now + interval;
            out.push(Action::Send(heartbeat));
        }
        self.deadline = self.next_change(now);
        self.check_invariants();
    }

    fn check_invariants(&mut self) {
        let is_member_list = |members: &[Member]| {
            members.contains(&self.me) && members.is_sorted_by(|lower, higher| lower.node < higher.node)
        };
        let is_next_view =
            |id: ViewId| self.proposed.first() == Some(&id.coordinator) && id.number > self.view.id.number;
        let is_peer = |(node, peer): (&NodeId, &Peer)| {
            *node == peer.heartbeat.from.node && ![self.me.node, WITNESS].contains(node)
        };
        self.check = self.check.after_step(|| {
            [
                (
                    is_member_list(&self.view.members),
                    "the view has this node, and each member once, in order",
                ),
                (
                    is_member_list(&self.proposed),
                    "the proposal has this node, and each member once, in order",
                ),
                (
                    self.view.members.first() == Some(&self.view.id.coordinator),
                    "the lowest member coordinates",
                ),
                (
                    self.accepted.is_none_or(is_next_view),
                    "an accepted view is newer, and the lowest proposed member's",
                ),
                (self.peers.iter().all(is_peer), "each peer is another node, with a heartbeat of its own"),
                (
                    self.last_write_view.number >= self.write_lease.view.number,
                    "the view to be saved is no older than that of the write lease",
                ),
                (self.known_views.len() <= KNOWN_VIEWS_MAX, "the number of known views is bounded"),
            ]
        });
    }

    /// The next time at which a heartbeat is due, or a peer, consensus wait or vote lease times out.
    fn next_change(&self, now: Instant) -> Instant {
        let silences = self.peers.values().map(|peer| peer.expires_at);
        let refusals = self.peers.values().filter_map(|peer| peer.refuses_since);
        let consensus_deadlines =
            refusals.map(|since| since + self.config.consensus).filter(|end| *end > now);
        let known = silences.chain(consensus_deadlines).chain(self.vote_leases.next_expiry(now));
        known.fold(self.next_heartbeat, Instant::min)
    }

    fn receive_heartbeat(&mut self, now: Instant, heartbeat: Heartbeat) {
        let from = heartbeat.from;
        if from.node == WITNESS {
            self.witness_token = Some(self.terms.of(&heartbeat).token);
            // Views with the witness's vote may have written. That means no eviction while this node's own
            // lease lasts.
            let is_over = heartbeat.view == self.view.id || self.write_lease.until <= now;
            let is_own = |view: &ViewId| *view == self.view.id || self.accepted == Some(*view);
            let others: Vec<ViewId> = heartbeat.write_history.views().filter(|view| !is_own(view)).collect();
            if is_over {
                self.learn_write_views(now, others);
            }
            return self.take_vote(&heartbeat);
        }
        let is_known = self.config.rule.lists(from.node) && from.node != self.me.node;
        // A new incarnation stays silent until the old one has timed out, so a heartbeat from another one is
        // a delayed packet.
        let is_late = self.peers.get(&from.node).is_some_and(|peer| {
            if peer.heartbeat.from == from {
                peer.heartbeat.sent_ns >= heartbeat.sent_ns
            } else {
                now < peer.replaceable_at
            }
        });
        if !is_known || is_late || !heartbeat.is_leaving && self.left.get(&from.node) == Some(&from) {
            return;
        }
        self.take_vote(&heartbeat);
        self.last_incarnations.insert(from.node, from);
        if heartbeat.view == self.view.id {
            for gone in heartbeat.members(|entry| entry.is_gone) {
                self.mark_gone(gone);
            }
            self.learn_write_views(now, heartbeat.write_history.views());
            self.is_sole |= heartbeat.is_sole;
        }
        if heartbeat.is_leaving {
            self.mark_gone(from);
            self.left.insert(from.node, from);
            self.peers.remove(&from.node);
            return;
        }
        let before = self.peers.remove(&from.node).filter(|before| before.heartbeat.from == from);
        let mut granted_ns = before.as_ref().and_then(|before| before.granted_ns);
        if heartbeat.view == self.view.id && self.gives_votes(now) {
            self.vote_leases.grant(now, from, self.config.vote_lease_duration());
            granted_ns = Some(heartbeat.sent_ns);
        }
        let heard_since = before.as_ref().map_or(now, |before| before.heard_since);
        let refuses_since = before.and_then(|before| before.refuses_since);
        let replaceable_at = now + self.config.token.max(self.terms.of(&heartbeat).token);
        let expires_at = replaceable_at.max(now + pause(&heartbeat));
        self.peers.insert(
            from.node,
            Peer {
                heard_since,
                replaceable_at,
                expires_at,
                heartbeat,
                refuses_since,
                is_kept_out: false,
                granted_ns,
            },
        );
    }

    fn mark_gone(&mut self, member: Member) {
        self.vote_leases.release(member);
        self.terms.forget(member);
        self.gone.insert(member.node, member);
    }

    /// Processes reports that nodes were allowed to write in these membership views. A view unknown to this
    /// node means that the others went on without it, so it counts as evicted. The exception is when its own
    /// write lease is still valid: then the view is either long past or includes this node.
    fn learn_write_views(&mut self, now: Instant, write_views: impl IntoIterator<Item = ViewId>) {
        for view in write_views {
            if view == self.view.id {
                self.record_write_view(view);
            } else if view != self.last_write_view && !self.known_views.contains(&view) {
                self.remember_view(view);
                self.highest_view_number = self.highest_view_number.max(view.number);
                if self.write_lease.until <= now {
                    self.was_evicted = true;
                    self.write_history = self.write_history.with(view);
                }
            }
        }
    }

    fn record_write_view(&mut self, view: ViewId) {
        self.last_write_view = view;
    }

    fn remember_view(&mut self, view: ViewId) {
        if self.known_views.len() == KNOWN_VIEWS_MAX {
            self.known_views.pop_front();
        }
        self.known_views.push_back(view);
    }

    fn build_heartbeat(&self, now: Instant) -> Heartbeat {
        let mut entries = PeerEntries::default();
        entries.entry_mut(self.me).is_reachable = true;
        for peer in self.peers.values().filter(|peer| !peer.is_kept_out) {
            let entry = entries.entry_mut(peer.heartbeat.from);
            entry.is_reachable = true;
            entry.granted_ns = peer.granted_ns;
        }
        for &member in &self.proposed {
            entries.entry_mut(member).is_proposed = true;
        }
        for &member in &self.view.members {
            entries.entry_mut(member).is_in_view = true;
        }
        for &member in self.gone.values() {
            entries.entry_mut(member).is_gone = true;
        }
        Heartbeat {
            from: self.me,
            sent_ns: now.0,
            view: self.view.id,
            accepted: self.accepted,
            write_history: self.write_history,
            is_leaving: self.is_leaving,
            is_admitted: self.is_admitted,
            is_unbound: self.vote_leases.are_within(now, &self.view.members),
            is_sole: self.is_sole,
            weight: self.weight,
            entries: entries.0,
            terms: Some(Arc::clone(self.terms.own())),
            reads_terms: true,
            is_pausing: self.pausing_since.is_some(),
        }
    }
}

/// Builds the list of peer entries for a heartbeat, with one entry for each member, in sorted order.
#[derive(Default)]
struct PeerEntries(Vec<PeerEntry>);

impl PeerEntries {
    fn entry_mut(&mut self, member: Member) -> &mut PeerEntry {
        let at = self.0.binary_search_by_key(&member, |entry| entry.member).unwrap_or_else(|at| {
            self.0.insert(at, PeerEntry { member, ..PeerEntry::default() });
            at
        });
        &mut self.0[at]
    }
}

fn pause(heartbeat: &Heartbeat) -> Duration {
    if heartbeat.is_pausing { PAUSE } else { Duration::ZERO }
}

fn without_votes(entries: &[PeerEntry]) -> Vec<PeerEntry> {
    entries.iter().map(|entry| PeerEntry { granted_ns: None, ..*entry }).collect()
}
