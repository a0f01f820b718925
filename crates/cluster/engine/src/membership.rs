//! The membership state machine of one node: which peers it reaches, which view it is in, and whose votes it
//! holds.

mod checkpoint;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_format::{
    Config, Heartbeat, Member, NodeId, PeerEntry, QuorumRule, Terms, ViewHistory, ViewId, WITNESS,
    vote_lease_duration,
};
use units::Instant;

use crate::known_terms::{KnownTerms, Mismatch};
use crate::partitions::partition_of;
use crate::vote_leases::VoteLeases;
pub use checkpoint::Checkpoint;

/// The number of view ids that a node remembers: enough for any that a peer may still mention.
const KNOWN_VIEWS_MAX: usize = 1000;

/// The number of `consensus` timeouts after which this node again proposes a view with a peer that it had
/// given up on. Without this retry, two nodes that gave up on each other would never merge.
const RETRY_CONSENSUS_PERIODS: u32 = 8;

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
    /// The membership view in which this permission to write was granted. No node outside that view may
    /// write.
    pub view: ViewId,
    /// The time, on this node's clock, at which its permission to write to shared data expires.
    pub until: Instant,
}

#[derive(Debug)]
struct Peer {
    /// Since when its heartbeats have been arriving.
    heard_since: Instant,
    /// When the peer counts as lost, unless another heartbeat arrives.
    expires_at: Instant,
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
    /// The nodes that were fenced or left cleanly, each with the incarnation (daemon run) that ended.
    gone: BTreeMap<NodeId, Member>,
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
    /// The latest membership view (agreed set of cluster members) that included this node and in which a
    /// member is known to have held a write lease, the time-limited permission to write to shared data.
    last_write_view: ViewId,
    /// The membership views in which some node was allowed to write, as this node announces them in its
    /// heartbeats. They are its own views, once saved to disk, and views that excluded it.
    write_history: ViewHistory,
    /// The ids of the latest membership views that this node was in or has learned of.
    known_views: VecDeque<ViewId>,
    /// This node has learned that it was evicted: other nodes held a write lease in a view that it did not
    /// know.
    was_evicted: bool,
    /// Set when this node coordinates membership changes and has learned that other nodes wrote without it.
    /// It must then install a membership view with a new id before it writes again, because nodes that
    /// already know the old id would not notice the new writes.
    needs_new_view: bool,
    /// The last heartbeat sent, without the timestamps that change every time.
    last_sent: Option<Heartbeat>,
    next_heartbeat: Instant,
    deadline: Instant,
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
            config,
        }
    }

    /// Extends the silence after the start, because the previous incarnation had this longer token timeout.
    pub fn honour_earlier_token(&mut self, now: Instant, token: Duration) {
        self.silent_until = self.silent_until.max(now + vote_lease_duration(token));
        (self.next_heartbeat, self.deadline) = (self.silent_until, self.silent_until);
    }

    /// The rule by which this node counts votes now.
    pub fn rule(&self) -> &QuorumRule {
        &self.terms.own().rule
    }

    /// The longest token timeout of a member. Votes may bind them, or be missing, for that long.
    pub fn longest_token(&self) -> Duration {
        self.member_heartbeats().map(pause).fold(self.terms.longest_token(&self.view.members), Duration::max)
    }

    /// The members, and the former members that may still be running, whose settings differ from this node's.
    pub fn differing_nodes(&self) -> impl Iterator<Item = (NodeId, &Terms)> {
        self.terms.differing()
    }

    /// Why a node whose heartbeats arrive is kept out of the view, if that is for its settings.
    pub fn mismatch(&self, now: Instant, node: NodeId) -> Option<Mismatch> {
        let candidate = &self.peers.get(&node)?.heartbeat;
        if self.view.members.contains(&candidate.from) {
            return None;
        }
        let members = self.member_heartbeats().map(|it| (it.from.node, self.terms.of(it)));
        let witness = self.has_vote(now, WITNESS).then_some(WITNESS);
        let running = self.peers.keys().copied().chain([self.me.node]).chain(witness);
        self.terms.mismatch(candidate, members.chain([(self.me.node, self.terms.own())]), running)
    }

    fn member_heartbeats(&self) -> impl Iterator<Item = &Heartbeat> {
        self.peers.values().map(|peer| &peer.heartbeat).filter(|it| self.view.members.contains(&it.from))
    }

    /// Whether the view would go on with a write lease under other settings.
    pub fn would_keep_lease(&self, now: Instant, config: &Config, keeps_witness: bool) -> bool {
        let standing = self.rule().standing.clone().filter(|_| config.standing_window.is_some());
        let witness = (keeps_witness && self.has_vote(now, WITNESS)).then_some(WITNESS);
        let voters = self.view.members.iter().map(|member| member.node).chain(witness);
        self.is_sole
            || self.would_be_sole(now, config)
            || QuorumRule { standing, ..config.rule.clone() }.is_quorum(voters)
    }

    /// A node that writes alone may go on beside a partner that is off, or new and so unable to start without it.
    fn would_be_sole(&self, now: Instant, config: &Config) -> bool {
        let is_off = |node: &NodeId| self.gone.contains_key(node) || !self.config.rule.lists(*node);
        self.view.members == [self.me]
            && self.write_lease.until > now
            && config.rule.is_pair()
            && config.rule.votes.keys().all(|node| *node == self.me.node || is_off(node))
    }

    /// The current membership view: the set of nodes with which this node forms the cluster.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The latest membership view that included this node and in which a member held a write lease. The
    /// caller must save it to disk before using the lease, because this node, even after a restart, may be
    /// the only one that can tell an excluded node of its eviction.
    pub fn last_write_view(&self) -> ViewId {
        self.last_write_view
    }

    /// Whether all members have saved to disk that a write lease (time-limited permission to write to shared
    /// data) was held in the current membership view. Until then, nothing may be taken over from a node
    /// outside the view, because that node could still form a view with a member that is unaware of the
    /// lease.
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
            Event::Leave => self.is_leaving = true,
            Event::Persisted(view) => self.write_history = self.write_history.with(view),
            Event::Timeout => {}
        }
        if now < self.silent_until {
            return;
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
    }

    fn reconfigure(&mut self, now: Instant, config: Config) {
        self.is_sole |= self.would_be_sole(now, &config);
        self.terms.replace_own(config.terms(), config.standing_window.is_some());
        self.peers.retain(|node, _| config.rule.lists(*node));
        self.gone.retain(|node, _| config.rule.lists(*node));
        // Their holders would count the votes given so far by the new token timeout.
        self.peers.values_mut().for_each(|peer| peer.granted_ns = None);
        (self.config, self.witness_token) = (config, None);
    }

    fn learn_terms(&mut self) {
        for Peer { heartbeat, .. } in self.peers.values() {
            if self.view.members.contains(&heartbeat.from) && !self.is_gone(heartbeat.from) {
                self.terms.remember(heartbeat);
                let standing = heartbeat.terms.as_ref().and_then(|terms| terms.rule.standing.as_ref());
                standing
                    .filter(|_| self.config.standing_window.is_some())
                    .into_iter()
                    .for_each(|it| self.terms.stand(it));
            }
        }
    }

    /// Applies Corosync's `last_man_standing` option.
    fn follow_standing(&mut self, now: Instant) {
        let has_lease = self.write_lease.view == self.view.id && self.write_lease.until > now;
        if let Some((window, since)) =
            self.config.standing_window.zip(self.agreed_since).filter(|_| has_lease)
        {
            self.terms.follow_view(self.view.id.number, &self.view.members, now.since(since) >= window);
        }
    }

    /// A vote lasts for its voter's token timeout, so the shortest one sets the pace.
    pub fn heartbeat_interval(&self) -> Duration {
        let tokens =
            self.peers.values().map(|peer| self.terms.of(&peer.heartbeat).token).chain(self.witness_token);
        let shortest = tokens.fold(self.config.token, Duration::min);
        self.config.heartbeat_interval.mul_f64(shortest.div_duration_f64(self.config.token))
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
        let is_late = self
            .peers
            .get(&from.node)
            .is_some_and(|peer| peer.heartbeat.from != from || peer.heartbeat.sent_ns >= heartbeat.sent_ns);
        if !is_known || is_late {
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
            self.peers.remove(&from.node);
            return;
        }
        let before = self.peers.remove(&from.node);
        let mut granted_ns = before.as_ref().and_then(|before| before.granted_ns);
        if heartbeat.view == self.view.id && self.gives_votes(now) {
            self.vote_leases.grant(now, from, self.config.vote_lease_duration());
            granted_ns = Some(heartbeat.sent_ns);
        }
        let heard_since = before.as_ref().map_or(now, |before| before.heard_since);
        let refuses_since = before.and_then(|before| before.refuses_since);
        let expires_at = now + self.config.token.max(self.terms.of(&heartbeat).token).max(pause(&heartbeat));
        self.peers.insert(
            from.node,
            Peer { heard_since, expires_at, heartbeat, refuses_since, is_kept_out: false, granted_ns },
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

    /// Accepts the vote in a heartbeat from the current view. The vote lasts one token timeout of its voter, counted from
    /// when this node sent the heartbeat that the vote answers.
    fn take_vote(&mut self, heartbeat: &Heartbeat) {
        let granted = heartbeat.entry(self.me).and_then(|entry| entry.granted_ns).map(Instant);
        if let Some(sent) = granted.filter(|_| heartbeat.view == self.view.id) {
            let until = self.votes.entry(heartbeat.from.node).or_default();
            *until = (*until).max(sent + self.terms.of(heartbeat).token);
        }
    }

    fn gives_votes(&self, now: Instant) -> bool {
        self.is_admitted
            && now >= self.silent_until
            && !self.hears_other_writer()
            && self.vote_leases.are_within(now, &self.view.members)
    }

    /// Chooses the members to propose for the next view: nodes that all reach each other, except those that
    /// keep proposing views without this node.
    fn propose_members(&mut self, now: Instant) {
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
            (self.proposed, self.accepted) = (wanted, None);
        }
    }

    /// Whether a newcomer is linked with only some of the members. It must not displace the others while it may yet hear
    /// them, nor ever from a view that has a write lease.
    fn would_split_view(&self, now: Instant, peer: &Peer) -> bool {
        let hears = |listener: &Heartbeat, other: &Heartbeat| {
            listener.entry(other.from).is_some_and(|entry| entry.is_reachable)
        };
        let newcomer = &peer.heartbeat;
        !self.view.members.contains(&newcomer.from)
            && (self.write_lease.until > now || now.since(peer.heard_since) < self.config.token)
            && !self.member_heartbeats().all(|member| hears(member, newcomer) && hears(newcomer, member))
    }

    /// Whether this node has just started, and hears a node that has written in a view without it. That one may be going on
    /// without a quorum, or by another rule.
    fn hears_other_writer(&self) -> bool {
        let peers = self.peers.values().map(|peer| (peer.heartbeat.from, peer.heartbeat.has_written()));
        let mut all =
            peers.chain(self.overheard.values().map(|(from, has_written, _)| (*from, *has_written)));
        self.write_lease == WriteLease::default()
            && all.any(|(from, has_written)| has_written && !self.view.members.contains(&from))
    }

    /// The latest heartbeats of the other nodes that this node proposes as members of the next view.
    fn proposed_peers(&self) -> impl Iterator<Item = &Heartbeat> {
        let others = self.proposed.iter().filter(|member| **member != self.me);
        others.filter_map(|member| self.peers.get(&member.node)).map(|peer| &peer.heartbeat)
    }

    /// Negotiates a new membership view: the node with the lowest id proposes a view id, all nodes accept it,
    /// and then each installs the view.
    fn negotiate_view(&mut self, now: Instant, out: &mut Vec<Action>) {
        let (view, wanted) = (self.view.id, &self.proposed);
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
        (self.accepted, self.needs_new_view, self.agreed_since) = (None, false, None);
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

    /// Applies Corosync's `wait_for_all` option. After a restart, this node may vote for quorum once its
    /// membership view contains all nodes. It may also vote if some peers in the view may already vote and
    /// have voted only for nodes in the view. Only then is it certain that no node known before the restart
    /// still writes in another view.
    ///
    /// Without the option, one of two nodes first gives its peer the time to answer, because it may then fence it.
    fn admit(&mut self, now: Instant) {
        let has_waited = !self.config.waits_for_all
            && self.peers.is_empty()
            && self.overheard.is_empty()
            && now >= self.silent_until + self.config.token * 2;
        let is_complete = self.view.members.len() == self.config.rule.votes.len();
        let here = || self.proposed_peers().filter(|heartbeat| heartbeat.view == self.view.id);
        let is_let_in = here().any(|heartbeat| heartbeat.is_admitted)
            && here().filter(|heartbeat| heartbeat.is_admitted).all(|heartbeat| heartbeat.is_unbound);
        self.is_admitted |= is_complete || is_let_in || has_waited;
    }

    fn count_votes(&mut self, now: Instant, out: &mut Vec<Action>) {
        if self.gives_votes(now) {
            self.votes.insert(self.me.node, now + self.config.token);
        }
        let quorum_until = self.quorum_until();
        self.is_sole &= quorum_until <= now;
        let until = quorum_until.max(self.alone_until()).max(self.sole_until());
        let lease = WriteLease { view: self.view.id, until };
        if until > now && lease != self.write_lease {
            self.write_lease = lease;
            self.record_write_view(lease.view);
            out.push(Action::WriteLease(lease));
        }
    }

    /// The time until which this node holds a quorum of votes under every rule that it knows.
    fn quorum_until(&self) -> Instant {
        let mut votes: Vec<_> = self.votes.iter().map(|(node, until)| (*until, *node)).collect();
        votes.sort_unstable_by(|a, b| b.cmp(a));
        let until = |rule: &QuorumRule| {
            let count =
                (1..=votes.len()).find(|count| rule.is_quorum(votes[..*count].iter().map(|(_, node)| *node)));
            count.map(|count| votes[count - 1].0).unwrap_or_default()
        };
        self.terms.rules().map(|rule| until(&rule)).min().unwrap_or_default()
    }

    /// The write lease deadline for a node that is alone in a two-node cluster because its peer was fenced or
    /// left cleanly. Zero in all other cases.
    fn alone_until(&self) -> Instant {
        let is_alone = self.is_pair() && self.view.members == [self.me];
        let other = self.config.rule.votes.keys().find(|node| **node != self.me.node);
        let is_gone = other.is_some_and(|other| self.gone.contains_key(other));
        let mine = self.votes.get(&self.me.node).copied();
        mine.filter(|_| is_alone && is_gone).unwrap_or_default()
    }

    /// The time until which all members of a sole view vote for this node. Zero in any other view.
    fn sole_until(&self) -> Instant {
        let vote = |member: &Member| self.votes.get(&member.node).copied().unwrap_or_default();
        self.view.members.iter().map(vote).min().filter(|_| self.is_sole).unwrap_or_default()
    }

    fn build_heartbeat(&self, now: Instant) -> Heartbeat {
        let mut entries = PeerEntries::default();
        entries.entry_mut(self.me).is_reachable = true;
        for peer in self.peers.values().filter(|peer| !peer.is_kept_out) {
            let entry = entries.entry_mut(peer.heartbeat.from);
            (entry.is_reachable, entry.granted_ns) = (true, peer.granted_ns);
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
