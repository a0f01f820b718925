//! Who has a lockspace. One node decides that for all, and knows what each has said of it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

/// What a node says of a lockspace that it has.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Part {
    /// Somebody there uses it.
    pub is_wanted: bool,
    /// It has been started with [`members`](Self::members), and not stopped since.
    pub is_started: bool,
    /// With whom it was started last; empty: it never was.
    pub members: Vec<NodeId>,
    /// With whom it has locked anything last, and the generation of that: later ones are higher.
    pub ran_with: Vec<NodeId>,
    /// See [`ran_with`](Self::ran_with).
    pub generation: u32,
    /// How often it was stopped.
    pub changes: u64,
}

/// What a node is to do with a lockspace that it has.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Change {
    /// Lock nothing.
    Stop,
    /// Go on.
    Start {
        /// With these.
        members: Vec<NodeId>,
        /// Those of them of whom the others know nothing that counts.
        new: Vec<NodeId>,
        /// With this number they begin to count what they and others say to each other: what is still on the way has others.
        first: u32,
    },
    /// Forget it.
    Drop,
}

/// What a node is told about its lockspaces.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Told {
    /// Counted from 1 on each connection. The node's next word with this number takes it into account.
    pub number: u64,
    /// Which life each lock manager of the view is in.
    pub lives: BTreeMap<NodeId, u64>,
    /// What is to be done with those that it has.
    pub changes: BTreeMap<String, Change>,
}

impl Told {
    /// What follows for the lock manager of `me` in this `life`, which had heard of these `lives` last: nodes to forget, and what to do with
    /// lockspaces. Those are nodes whose lock managers know nothing of what was said to them, and have said nothing that counts: whoever comes back
    /// was gone, and may have talked meanwhile, not knowing that.
    pub fn heed(
        self,
        me: NodeId,
        life: u64,
        lives: &mut BTreeMap<NodeId, u64>,
    ) -> (Vec<NodeId>, BTreeMap<String, Change>) {
        let before = std::mem::replace(lives, self.lives);
        let nodes: BTreeSet<NodeId> = before.keys().chain(lives.keys()).copied().collect();
        let strangers = nodes.into_iter().filter(|node| *node != me && before.get(node) != lives.get(node));
        // What its former life was told counts for nothing: the others are about to forget that one.
        let changes = if lives.get(&me) == Some(&life) { self.changes } else { BTreeMap::new() };
        (strangers.collect(), changes)
    }
}

/// Whoever decides for a view who has which lockspace.
#[derive(Clone, Debug)]
pub struct Sharing {
    members: BTreeMap<NodeId, Member>,
}

#[derive(Clone, Debug, Default)]
struct Member {
    /// The others have gone on without it, and it is about to notice: what it has is worth nothing.
    is_left_over: bool,
    /// Its lock manager's life, and its lockspaces; none as long as it has not answered what it was told last.
    said: Option<(u64, BTreeMap<String, Part>)>,
    /// Times it was told something.
    told: u64,
    /// The lives that it was told then.
    lives: BTreeMap<NodeId, u64>,
}

impl Sharing {
    /// For these, of whom nothing has been heard yet.
    pub fn new(members: impl IntoIterator<Item = NodeId>) -> Self {
        Self { members: members.into_iter().map(|node| (node, Member::default())).collect() }
    }

    /// There is another connection to a member, or none: what was said before does not count.
    pub fn meet(&mut self, node: NodeId) {
        self.members.insert(node, Member::default());
    }

    /// Whether the others have gone on without a member, which has not let go of everything yet.
    pub fn is_left_over(&mut self, node: NodeId, is_left_over: bool) {
        if let Some(member) = self.members.get_mut(&node) {
            member.is_left_over = is_left_over;
        }
    }

    /// A member says which lockspaces it has, and the last number that this takes into account.
    pub fn hear(&mut self, node: NodeId, number: u64, life: u64, parts: BTreeMap<String, Part>) {
        if let Some(member) = self.members.get_mut(&node).filter(|member| member.told == number) {
            member.said = Some((life, parts));
        }
    }

    /// What members are to be told now: nothing before all have said what they have. Each hears of all lives at least once.
    pub fn decide(&mut self) -> BTreeMap<NodeId, Told> {
        let (mut lives, mut spaces) = (BTreeMap::new(), BTreeMap::<&str, BTreeMap<NodeId, Part>>::new());
        for (node, member) in &self.members {
            let Some((life, parts)) = &member.said else { return BTreeMap::new() };
            lives.insert(*node, *life);
            for (space, part) in parts.iter().filter(|_| !member.is_left_over) {
                spaces.entry(space).or_default().insert(*node, part.clone());
            }
        }
        let mut due: BTreeMap<NodeId, BTreeMap<String, Change>> = BTreeMap::new();
        for (space, parts) in spaces {
            for (node, change) in changes(&parts) {
                due.entry(node).or_default().insert(space.to_owned(), change);
            }
        }
        let told = self.members.iter_mut().filter_map(|(node, member)| {
            // Also who has no lockspace may wait for one that is gone.
            let changes = due.remove(node).or_else(|| (member.lives != lives).then(BTreeMap::new))?;
            (member.said, member.told) = (None, member.told + 1);
            member.lives.clone_from(&lives);
            Some((*node, Told { number: member.told, lives: lives.clone(), changes }))
        });
        told.collect()
    }
}

/// What the nodes that have a lockspace are to do now. All that are not among them are off, or have nothing of it; what those who are have
/// said takes into account all that they were told before.
///
/// Nobody is started before all have stopped, and then all are: so no two of them ever lock with different members.
pub fn changes(parts: &BTreeMap<NodeId, Part>) -> BTreeMap<NodeId, Change> {
    // One that has come back before the others noticed that it was gone waits until they go on without it.
    let is_missed = |node: &NodeId, part: &Part| {
        part.members.is_empty()
            && parts.iter().any(|(other, theirs)| other != node && theirs.members.contains(node))
    };
    // One that had left, and comes back without having heard that it was to forget everything: the others have gone on since.
    let is_old = |node: &NodeId, part: &Part| {
        let has_gone_on =
            |theirs: &Part| theirs.generation > part.generation && !theirs.ran_with.contains(node);
        parts.iter().any(|(other, theirs)| part.ran_with.contains(other) && has_gone_on(theirs))
    };
    let (old, parts): (BTreeMap<_, _>, BTreeMap<_, _>) = parts
        .iter()
        .filter(|(node, part)| !is_missed(node, part))
        .partition(|(node, part)| is_old(node, part));
    if !old.is_empty() {
        let forgets = |part: &Part| if part.is_started { Change::Stop } else { Change::Drop };
        return old.into_iter().map(|(node, part)| (*node, forgets(part))).collect();
    }
    let wanted: Vec<NodeId> =
        parts.iter().filter(|(_, part)| part.is_wanted).map(|(node, _)| **node).collect();
    if parts.values().all(|part| part.is_started && part.members == wanted) {
        return BTreeMap::new();
    }
    // Whoever has locked nothing yet, or was not among those with whom another one was started since.
    let is_new = |node: &NodeId, part: &Part| {
        let is_without = |theirs: &Part| !theirs.members.is_empty() && !theirs.members.contains(node);
        part.ran_with.is_empty() || parts.values().any(|theirs| is_without(theirs))
    };
    let new = parts.iter().filter(|(node, part)| part.is_wanted && is_new(node, part));
    let new: Vec<NodeId> = new.map(|(node, _)| **node).collect();
    let mut first = DefaultHasher::new();
    parts.iter().for_each(|(node, part)| (node, part.changes).hash(&mut first));
    let first = first.finish() as u32;
    let has_stopped = parts.values().all(|part| !part.is_started);
    let told = parts.iter().map(|(node, part)| {
        let change = match (has_stopped, part.is_wanted) {
            (false, _) => Change::Stop,
            (true, true) => Change::Start { members: wanted.clone(), new: new.clone(), first },
            (true, false) => Change::Drop,
        };
        (**node, change)
    });
    told.collect()
}
