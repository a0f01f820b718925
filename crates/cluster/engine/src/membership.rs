//! The membership state machine of one node: which peers it reaches, which view it is in, and whose votes it
//! holds.

use std::collections::{BTreeMap, VecDeque};

use cluster_format::{Beat, History, Member, NodeId, Row, ViewId};
use units::Instant;

use crate::config::{Config, WITNESS};
use crate::parts::part_of;
use crate::promises::Promises;

/// The number of view ids that a node remembers: enough for any that a peer may still mention.
const KNOWN_MAX: usize = 1000;

/// A peer that was given up on is tried again in one of this many `consensus` periods. Otherwise two nodes
/// that gave up on each other would never merge.
const ASKED_AGAIN: u32 = 8;

/// An input to [`Membership::handle`].
#[derive(Clone, Debug)]
pub enum Event {
    /// A heartbeat arrived from a node or from the witness.
    Beat(Beat),
    /// A member was fenced, or the administrator confirmed that it is powered off.
    Fenced(Member),
    /// This node is shutting down cleanly and has stopped writing.
    Leave,
    /// This value of [`Membership::last_write_view`] is now durable, so it will survive a restart.
    Remembered(ViewId),
    /// The time from [`Membership::deadline`] has come.
    Timeout,
}

/// An output of [`Membership::handle`] for the caller to perform.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// Sends this heartbeat to all nodes and to the witness.
    Send(Beat),
    /// Announces a new view, or repeats the current one to report an eviction.
    Install {
        view: View,
        /// Other nodes wrote in a view without this node. It must stop its resources before it writes again.
        was_lost: bool,
    },
    /// Grants or extends this node's write lease.
    Permit(Permit),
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
pub struct Permit {
    /// The view in which the lease was granted. No node outside it holds a lease.
    pub view: ViewId,
    /// When the lease expires, on this node's clock.
    pub until: Instant,
}

#[derive(Debug)]
struct Peer {
    heard_at: Instant,
    beat: Beat,
    /// Since when the peer, although it receives our heartbeats, has proposed a view without this node.
    refuses_since: Option<Instant>,
    /// The `sent_ns` of the peer's latest heartbeat that this node answered with a vote.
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
    me: Member,
    weight: u32,
    /// The node stays silent until then, because its previous incarnation may have given votes that it cannot
    /// recall.
    speaks_from: Instant,
    is_admitted: bool,
    leaves: bool,
    peers: BTreeMap<NodeId, Peer>,
    /// For each node that was fenced or left cleanly, the incarnation concerned.
    gone: BTreeMap<NodeId, Member>,
    /// The latest incarnation of each node that was ever seen.
    last_lives: BTreeMap<NodeId, Member>,
    view: View,
    wanted: Vec<Member>,
    accepted: Option<ViewId>,
    /// The highest view number that this node has proposed, or has seen in a write history.
    named: u64,
    promises: Promises,
    /// When each voter's vote for this node expires.
    votes: BTreeMap<NodeId, Instant>,
    permit: Permit,
    /// The latest view of this node in which a member is known to have held a write lease.
    permitted: ViewId,
    /// The write history sent in heartbeats: this node's own views once they are durable, and views that
    /// excluded it.
    told: History,
    /// The view whose members have all reported that it has held a write lease.
    agreed: Option<ViewId>,
    /// The latest views that this node was in or has learned of.
    known: VecDeque<ViewId>,
    /// Other nodes held a write lease in a view that this node did not know.
    was_lost: bool,
    /// After an eviction, the coordinator must install a new view before it writes again. Nodes that already
    /// know the old id would not notice the new writes.
    needs_name: bool,
    /// The last heartbeat sent, without the timestamps that change every time.
    said: Option<Beat>,
    next_beat: Instant,
    deadline: Instant,
}

impl Membership {
    /// Starts a node in a view of its own. `incarnation` is random, and the last argument is the
    /// [`last_write_view`](Self::last_write_view) that the previous incarnation persisted.
    pub fn new(config: Config, node: NodeId, life: u64, now: Instant, permitted: ViewId) -> Self {
        let me = Member { node, life };
        let speaks_from = now + config.binding();
        let alone = ViewId { number: permitted.number + 1, representative: me };
        Self {
            me,
            weight: 0,
            speaks_from,
            is_admitted: !(config.waits_for_all || config.is_pair()),
            leaves: false,
            peers: BTreeMap::new(),
            gone: BTreeMap::new(),
            last_lives: BTreeMap::new(),
            view: View { id: alone, members: vec![me] },
            wanted: vec![me],
            accepted: None,
            named: permitted.number,
            promises: Promises::default(),
            votes: BTreeMap::new(),
            permit: Permit::default(),
            permitted,
            told: History::default().with(permitted),
            agreed: None,
            known: VecDeque::from([permitted, alone]),
            was_lost: false,
            needs_name: false,
            said: None,
            next_beat: speaks_from,
            deadline: speaks_from,
            config,
        }
    }

    /// The currently installed view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The latest view of this node in which a member held a write lease. The caller must persist it before
    /// acting on the lease: this node, even after a restart, may be the only source from which an excluded
    /// node learns of its eviction.
    pub fn permitted(&self) -> ViewId {
        self.permitted
    }

    /// Whether all members have durably recorded a write lease in the current view. Until then, nothing may
    /// be taken over from an absent node, which could form a view with a member that does not know.
    pub fn is_agreed(&self) -> bool {
        self.agreed == Some(self.view.id)
    }

    /// Whether this is a two-node cluster without a witness, in which a lone node cannot tell whether its
    /// peer is still running.
    pub fn is_pair(&self) -> bool {
        self.config.is_pair()
    }

    /// Whether this node may fence others. That needs quorum without the witness, except in a two-node
    /// cluster.
    pub fn may_fence(&self) -> bool {
        self.is_admitted
            && (self.config.votes_of_all(&self.view.members) >= self.config.quorum() || self.config.is_pair())
    }

    /// Whether a heartbeat from `node` has arrived within the last `token`.
    pub fn hears(&self, node: NodeId) -> bool {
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
    pub fn last_life(&self, node: NodeId) -> Option<Member> {
        self.last_lives.get(&node).copied()
    }

    /// Sets the cost of moving this node's resources, which the witness uses to break ties.
    pub fn weigh(&mut self, weight: u32) {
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
            Event::Beat(beat) => self.hear(now, beat),
            Event::Fenced(member) => self.is_off(member),
            Event::Leave => self.leaves = true,
            Event::Remembered(view) => self.told = self.told.with(view),
            Event::Timeout => {}
        }
        if now < self.speaks_from {
            return;
        }
        self.peers.retain(|_, peer| now.since(peer.heard_at) < self.config.token);
        self.want(now);
        self.agree(now, out);
        if std::mem::take(&mut self.was_lost) {
            out.push(Action::Install { view: self.view.clone(), was_lost: true });
            self.needs_name = self.view.members[0] == self.me;
            self.agree(now, out);
        }
        self.admit();
        if !self.leaves && !self.needs_name {
            self.count_votes(now, out);
        }
        let (view, mut members) = (self.view.id, self.view.members.iter());
        let knows = |said: History| said.views().any(|other| other == view);
        let has_said = |beat: &Beat| beat.view == view && knows(beat.permitted);
        let is_heard =
            |member: &Member| self.peers.get(&member.node).is_some_and(|peer| has_said(&peer.beat));
        if members.all(|member| if *member == self.me { knows(self.told) } else { is_heard(member) }) {
            self.agreed = Some(view);
        }
        let beat = self.beat(now);
        let news = Beat { sent_ns: 0, rows: without_votes(&beat.rows), ..beat.clone() };
        if now >= self.next_beat || self.said.as_ref() != Some(&news) {
            self.said = Some(news);
            self.next_beat = now + self.config.beat_interval;
            out.push(Action::Send(beat));
        }
        self.deadline = self.next_change(now);
    }

    /// The next time at which a heartbeat is due, or a peer, consensus wait or vote lease times out.
    fn next_change(&self, now: Instant) -> Instant {
        let silences = self.peers.values().map(|peer| peer.heard_at + self.config.token);
        let refusals = self.peers.values().filter_map(|peer| peer.refuses_since);
        let patience = refusals.map(|since| since + self.config.consensus).filter(|end| *end > now);
        let known = silences.chain(patience).chain(self.promises.next_end(now));
        known.fold(self.next_beat, Instant::min)
    }

    fn hear(&mut self, now: Instant, beat: Beat) {
        let from = beat.from;
        if from.node == WITNESS {
            // Views with the witness's vote may have written. That means no eviction while this node's own
            // lease lasts.
            let is_over = beat.view == self.view.id || self.permit.until <= now;
            let is_own = |view: &ViewId| *view == self.view.id || self.accepted == Some(*view);
            let others: Vec<ViewId> = beat.permitted.views().filter(|view| !is_own(view)).collect();
            if is_over {
                self.learn(now, others);
            }
            return self.take_vote(&beat);
        }
        let is_known = self.config.votes.contains_key(&from.node) && from.node != self.me.node;
        // A new incarnation stays silent until the old one has timed out, so a heartbeat from another one is
        // a delayed packet.
        let is_late = self
            .peers
            .get(&from.node)
            .is_some_and(|peer| peer.beat.from != from || peer.beat.sent_ns >= beat.sent_ns);
        if !is_known || is_late {
            return;
        }
        self.take_vote(&beat);
        self.last_lives.insert(from.node, from);
        if beat.view == self.view.id {
            for gone in beat.members(|row| row.is_gone) {
                self.is_off(gone);
            }
            self.learn(now, beat.permitted.views());
        }
        if beat.leaves {
            self.is_off(from);
            self.peers.remove(&from.node);
            return;
        }
        let before = self.peers.remove(&from.node);
        let mut granted_ns = before.as_ref().and_then(|before| before.granted_ns);
        if beat.view == self.view.id && self.gives_votes(now) {
            self.promises.give(now, from, self.config.binding());
            granted_ns = Some(beat.sent_ns);
        }
        let refuses_since = before.and_then(|before| before.refuses_since);
        self.peers.insert(from.node, Peer { heard_at: now, beat, refuses_since, granted_ns });
    }

    fn is_off(&mut self, member: Member) {
        self.promises.release(member);
        self.gone.insert(member.node, member);
    }

    /// Learns of views that held a write lease. An unknown view means that this node was evicted, unless its
    /// own lease is still valid: then the view is either long past or includes this node.
    fn learn(&mut self, now: Instant, permitted: impl IntoIterator<Item = ViewId>) {
        for view in permitted {
            if view == self.view.id {
                self.permit_in(view);
            } else if view != self.permitted && !self.known.contains(&view) {
                self.know(view);
                self.named = self.named.max(view.number);
                if self.permit.until <= now {
                    self.was_lost = true;
                    self.told = self.told.with(view);
                }
            }
        }
    }

    fn permit_in(&mut self, view: ViewId) {
        self.permitted = view;
    }

    fn know(&mut self, view: ViewId) {
        if self.known.len() == KNOWN_MAX {
            self.known.pop_front();
        }
        self.known.push_back(view);
    }

    /// Accepts the vote in a heartbeat from the current view. It lasts one `token` from when this node sent
    /// the heartbeat that it answers.
    fn take_vote(&mut self, beat: &Beat) {
        let granted = beat.row(self.me).and_then(|row| row.granted_ns).map(Instant);
        if let Some(sent) = granted.filter(|_| beat.view == self.view.id) {
            let until = self.votes.entry(beat.from.node).or_default();
            *until = (*until).max(sent + self.config.token);
        }
    }

    fn gives_votes(&self, now: Instant) -> bool {
        self.is_admitted && now >= self.speaks_from && self.promises.are_within(now, &self.view.members)
    }

    /// Chooses the members to propose: nodes that all reach each other, except those that keep excluding this
    /// node.
    fn want(&mut self, now: Instant) {
        let me = self.me;
        for peer in self.peers.values_mut() {
            let says = |of: fn(&Row) -> bool| peer.beat.row(me).is_some_and(of);
            let refuses = says(|row| row.is_heard) && !says(|row| row.is_wanted);
            peer.refuses_since = refuses.then(|| peer.refuses_since.unwrap_or(now));
        }
        let consensus = self.config.consensus;
        let is_waited_for = |peer: &&Peer| {
            peer.refuses_since.is_none_or(|since| {
                let periods = now.since(since).as_nanos() / consensus.as_nanos().max(1);
                periods.is_multiple_of(u128::from(ASKED_AGAIN))
            })
        };
        let waited_for: BTreeMap<Member, &Beat> =
            self.peers.values().filter(is_waited_for).map(|peer| (peer.beat.from, &peer.beat)).collect();
        let hears = |a: Member, b: Member| {
            if a == me {
                waited_for.contains_key(&b)
            } else {
                waited_for[&a].row(b).is_some_and(|row| row.is_heard)
            }
        };
        let mut all: Vec<Member> = waited_for.keys().copied().chain([me]).collect();
        all.sort_unstable();
        // Fast path: every node reaches every other.
        let is_whole =
            waited_for.values().all(|beat| beat.members(|row| row.is_heard).eq(all.iter().copied()));
        let wanted =
            if is_whole { all } else { part_of(me, &all, &self.config, |a, b| hears(a, b) && hears(b, a)) };
        if wanted != self.wanted {
            // Any view proposed or accepted so far had other members.
            (self.wanted, self.accepted) = (wanted, None);
        }
    }

    /// The latest heartbeats of the other proposed members.
    fn companions(&self) -> impl Iterator<Item = &Beat> {
        let others = self.wanted.iter().filter(|member| **member != self.me);
        others.filter_map(|member| self.peers.get(&member.node)).map(|peer| &peer.beat)
    }

    /// Runs the view change: the lowest node proposes an id, all accept it, and then each installs it.
    fn agree(&mut self, now: Instant, out: &mut Vec<Action>) {
        let (view, wanted) = (self.view.id, &self.wanted);
        let is_in = |beat: &Beat, view| beat.view == view || beat.accepted == Some(view);
        let is_renamed =
            |beat: &Beat| beat.from == wanted[0] && beat.accepted.is_some_and(|id| id.number > view.number);
        let is_settled = !self.needs_name && !self.companions().any(is_renamed);
        if is_settled && self.view.members == *wanted && self.companions().all(|beat| is_in(beat, view)) {
            self.accepted = None;
            return;
        }
        let wants_the_same = |beat: &Beat| beat.members(|row| row.is_wanted).eq(wanted.iter().copied());
        if wanted[0] != self.me {
            let first = self.companions().find(|beat| beat.from == wanted[0]);
            let Some(first) = first.filter(|first| wants_the_same(first)) else {
                self.accepted = None;
                return;
            };
            if self.accepted == Some(first.view) {
                let id = first.view;
                return self.install(now, id, out);
            }
            let is_new = |id: &ViewId| id.representative == first.from && id.number > view.number;
            self.accepted = first.accepted.filter(is_new);
            return;
        }
        if !self.companions().all(wants_the_same) {
            self.accepted = None;
            return;
        }
        let highest =
            self.companions().map(|beat| beat.view.number).max().unwrap_or_default().max(view.number);
        let proposed = self.accepted.filter(|id| id.representative == self.me && id.number > highest);
        let proposed = proposed.unwrap_or_else(|| {
            // Never reuse an id for two views.
            self.named = self.named.max(highest) + 1;
            ViewId { number: self.named, representative: self.me }
        });
        self.accepted = Some(proposed);
        if self.companions().all(|beat| beat.accepted == Some(proposed)) {
            self.install(now, proposed, out);
        }
    }

    fn install(&mut self, now: Instant, id: ViewId, out: &mut Vec<Action>) {
        (self.accepted, self.needs_name) = (None, false);
        // Writes in the view being installed are no eviction, because it includes this node.
        let permitted = self.companions().flat_map(|beat| beat.permitted.views()).filter(|view| *view != id);
        let permitted: Vec<ViewId> = permitted.collect();
        self.learn(now, permitted);
        self.know(id);
        self.view = View { id, members: self.wanted.clone() };
        self.votes.clear();
        for peer in self.peers.values_mut() {
            peer.granted_ns = None;
        }
        for member in &self.view.members {
            self.gone.remove(&member.node);
        }
        let was_lost = std::mem::take(&mut self.was_lost);
        out.push(Action::Install { view: self.view.clone(), was_lost });
    }

    /// Allows this node to vote once it has seen all nodes, or admitted peers with no votes outside the view.
    /// Only then can no node that its previous incarnation knew still be writing elsewhere.
    fn admit(&mut self) {
        let is_complete = self.view.members.len() == self.config.votes.len();
        let here = || self.companions().filter(|beat| beat.view == self.view.id);
        let is_let_in = here().any(|beat| beat.is_admitted)
            && here().filter(|beat| beat.is_admitted).all(|beat| beat.is_free);
        self.is_admitted |= is_complete || is_let_in;
    }

    fn count_votes(&mut self, now: Instant, out: &mut Vec<Action>) {
        if self.gives_votes(now) {
            self.votes.insert(self.me.node, now + self.config.token);
        }
        let until = self.majority_until().max(self.alone_until());
        let permit = Permit { view: self.view.id, until };
        if until > now && permit != self.permit {
            self.permit = permit;
            self.permit_in(permit.view);
            out.push(Action::Permit(permit));
        }
    }

    /// The time until which this node holds a quorum of votes.
    fn majority_until(&self) -> Instant {
        let mut votes: Vec<_> =
            self.votes.iter().map(|(node, until)| (*until, self.config.votes_of(*node))).collect();
        votes.sort_unstable_by(|a, b| b.cmp(a));
        let mut sum = 0;
        let enough = votes.into_iter().find(|(_, count)| {
            sum += count;
            sum >= self.config.quorum()
        });
        enough.map(|(until, _)| until).unwrap_or_default()
    }

    /// The lease deadline of the survivor of a two-node cluster whose peer was fenced or left cleanly. Zero
    /// in all other cases.
    fn alone_until(&self) -> Instant {
        let is_alone = self.config.is_pair() && self.view.members == [self.me];
        let other = self.config.votes.keys().find(|node| **node != self.me.node);
        let is_gone = other.is_some_and(|other| self.gone.contains_key(other));
        let mine = self.votes.get(&self.me.node).copied();
        mine.filter(|_| is_alone && is_gone).unwrap_or_default()
    }

    fn beat(&self, now: Instant) -> Beat {
        let mut rows = Rows::default();
        rows.of(self.me).is_heard = true;
        for peer in self.peers.values() {
            let row = rows.of(peer.beat.from);
            (row.is_heard, row.granted_ns) = (true, peer.granted_ns);
        }
        for &member in &self.wanted {
            rows.of(member).is_wanted = true;
        }
        for &member in &self.view.members {
            rows.of(member).is_in_view = true;
        }
        for &member in self.gone.values() {
            rows.of(member).is_gone = true;
        }
        Beat {
            from: self.me,
            sent_ns: now.0,
            view: self.view.id,
            accepted: self.accepted,
            permitted: self.told,
            leaves: self.leaves,
            is_admitted: self.is_admitted,
            is_free: self.promises.are_within(now, &self.view.members),
            weight: self.weight,
            rows: rows.0,
        }
    }
}

/// Builds the entries of a heartbeat: one for each member, sorted.
#[derive(Default)]
struct Rows(Vec<Row>);

impl Rows {
    fn of(&mut self, member: Member) -> &mut Row {
        let at = self.0.binary_search_by_key(&member, |row| row.member).unwrap_or_else(|at| {
            self.0.insert(at, Row { member, ..Row::default() });
            at
        });
        &mut self.0[at]
    }
}

fn without_votes(rows: &[Row]) -> Vec<Row> {
    rows.iter().map(|row| Row { granted_ns: None, ..*row }).collect()
}
