//! A node's part: whom it hears, which view it is in, whose votes it has.

use std::collections::{BTreeMap, VecDeque};

use cluster_format::{Beat, History, Member, NodeId, Row, ViewId};
use units::Instant;

use crate::config::{Config, WITNESS};
use crate::parts::part_of;
use crate::promises::Promises;

/// Views that a node remembers: enough for those that others may still tell it of.
const KNOWN_MAX: usize = 1000;

/// Whoever is not waited for is asked again after so many times `consensus`: two that do not wait for each other would never meet.
const ASKED_AGAIN: u32 = 8;

/// What happens to a node.
#[derive(Clone, Debug)]
pub enum Event {
    /// A beat came, of a node or of the witness.
    Beat(Beat),
    /// A member is off for sure, or is told by an administrator to be: it was fenced.
    Fenced(Member),
    /// This node is about to end. It writes nothing any more.
    Leave,
    /// What [`Membership::permitted`] has said is stable: the node's next life will know it.
    Remembered(ViewId),
    /// Nothing did: it is [`Membership::deadline`].
    Timeout,
}

/// What is to be done.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// To all nodes and the witness.
    Send(Beat),
    /// This node is in another view now, or still in this one and `was_lost` meanwhile.
    Install {
        /// That one.
        view: View,
        /// Others have gone on without this node: what it ran is not its own any more, and is to be stopped before it writes again.
        was_lost: bool,
    },
    /// It may write, as a member of this view.
    Permit(Permit),
}

/// Members that have agreed to be the cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct View {
    /// Its name.
    pub id: ViewId,
    /// Ordered.
    pub members: Vec<Member>,
}

/// Leave to write.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Permit {
    /// Nobody outside this view has any.
    pub view: ViewId,
    /// Not from then on, by this node's clock.
    pub until: Instant,
}

#[derive(Debug)]
struct Peer {
    heard_at: Instant,
    beat: Beat,
    /// It hears us, and has wanted to be in a view without us since then.
    refuses_since: Option<Instant>,
    /// When it sent the last beat that it got our vote for.
    granted_ns: Option<u64>,
}

/// One node of a cluster.
#[derive(Debug)]
pub struct Membership {
    config: Config,
    me: Member,
    weight: u32,
    /// What an earlier life has promised holds until then, and it is not known what that was.
    speaks_from: Instant,
    is_admitted: bool,
    leaves: bool,
    peers: BTreeMap<NodeId, Peer>,
    /// The last life of each node that is off or has left.
    gone: BTreeMap<NodeId, Member>,
    /// The last life of each node that was heard, ever.
    last_lives: BTreeMap<NodeId, Member>,
    view: View,
    wanted: Vec<Member>,
    accepted: Option<ViewId>,
    /// The highest number that this node has given to a view, or knows of one in which somebody was permitted to write.
    named: u64,
    promises: Promises,
    /// Until when each vote is ours.
    votes: BTreeMap<NodeId, Instant>,
    permit: Permit,
    /// The latest view that it was in of which it knows that a member was permitted to write in it.
    permitted: ViewId,
    /// What the others hear of that when it is stable, and of views that this node was not in.
    told: History,
    /// All members of this view have said that they know of a permit in it.
    agreed: Option<ViewId>,
    /// The latest views that it was in, or was told of.
    known: VecDeque<ViewId>,
    /// Others were permitted to write in a view that it had not known.
    was_lost: bool,
    /// This view needs another name before its first member may write in it again: whoever knows that it could do so once would not notice.
    needs_name: bool,
    /// What the others were told last, without what changes with every beat.
    said: Option<Beat>,
    next_beat: Instant,
    deadline: Instant,
}

impl Membership {
    /// A node that starts now, alone. `life` is random; `permitted` is what the node's life before has said of that last.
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

    /// The view that this node is in.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The latest view that it was in of which it knows that a member was permitted to write in it. That is to be stable before anything that
    /// follows from it is done: whoever was not in that view may hear of it from this node alone, and from its next life.
    pub fn permitted(&self) -> ViewId {
        self.permitted
    }

    /// Whether all members know that somebody may write in their view. Before that nothing may be decided which takes something away from whoever is
    /// not in it: he may soon be in a view with one who does not know.
    pub fn is_agreed(&self) -> bool {
        self.agreed == Some(self.view.id)
    }

    /// Two nodes without a witness: one that is alone does not know whether the other goes on.
    pub fn is_pair(&self) -> bool {
        self.config.is_pair()
    }

    /// Whether a node may be fenced by this one: half a cluster may not shoot the other, unless the two are all there is.
    pub fn may_fence(&self) -> bool {
        self.is_admitted
            && (self.config.votes_of_all(&self.view.members) >= self.config.quorum() || self.config.is_pair())
    }

    /// Whether a node's beats arrive.
    pub fn hears(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    /// Whether a node's vote, or the witness's, is this node's.
    pub fn has_vote(&self, now: Instant, of: NodeId) -> bool {
        self.votes.get(&of).is_some_and(|until| *until > now)
    }

    /// Whether a member has left in order, or is known to be off.
    pub fn is_gone(&self, member: Member) -> bool {
        self.gone.get(&member.node) == Some(&member)
    }

    /// The life of a node that was heard last, or none if it never was.
    pub fn last_life(&self, node: NodeId) -> Option<Member> {
        self.last_lives.get(&node).copied()
    }

    /// How much would have to move if this node were on the losing side.
    pub fn weigh(&mut self, weight: u32) {
        self.weight = weight;
    }

    /// So much was said last.
    pub fn weight(&self) -> u32 {
        self.weight
    }

    /// This node, in this life.
    pub fn me(&self) -> Member {
        self.me
    }

    /// When it wants to hear of the time.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Takes what happened.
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

    /// When something changes although nothing is heard.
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
            // Whoever has its vote may write, or will soon: that is no news as long as this node may, in whatever view.
            let is_over = beat.view == self.view.id || self.permit.until <= now;
            let is_own = |view: &ViewId| *view == self.view.id || self.accepted == Some(*view);
            let others: Vec<ViewId> = beat.permitted.views().filter(|view| !is_own(view)).collect();
            if is_over {
                self.learn(now, others);
            }
            return self.take_vote(&beat);
        }
        let is_known = self.config.votes.contains_key(&from.node) && from.node != self.me.node;
        // A node's next life is silent until this one is forgotten, so what comes from another one was long on its way.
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

    /// Somebody was permitted to write in these views. If that is news, the others have gone on without this node; but not as long as it may
    /// write itself, in whatever view: either that was long ago, or it is a member there.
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

    /// Its vote is ours for as long as the beat that it was given for allows. It is given to members of the voter's view.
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

    /// With whom this node wants to be: all that hear each other, but for those that keep wanting to be without it.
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
        // As a rule nothing is broken.
        let is_whole =
            waited_for.values().all(|beat| beat.members(|row| row.is_heard).eq(all.iter().copied()));
        let wanted =
            if is_whole { all } else { part_of(me, &all, &self.config, |a, b| hears(a, b) && hears(b, a)) };
        if wanted != self.wanted {
            // What was proposed or accepted was a view of others.
            (self.wanted, self.accepted) = (wanted, None);
        }
    }

    /// The others that this node wants to be with.
    fn companions(&self) -> impl Iterator<Item = &Beat> {
        let others = self.wanted.iter().filter(|member| **member != self.me);
        others.filter_map(|member| self.peers.get(&member.node)).map(|peer| &peer.beat)
    }

    /// Gets all who want the same into one view.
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
            // Never the same name for two views.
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
        // What others do in this view already they do not do without this node.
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

    /// Whether this node may give votes: not before it knows that nobody is left of whom its earlier life knew.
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

    /// Until when more than half of the votes are ours.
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

    /// The same for one of two whose other one is gone.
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

/// One for each member, ordered.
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
