//! Lockspace membership, the job of `dlm_controld`. The view's coordinator collects a report from every node
//! and tells each when to stop, start or drop a lockspace.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

/// One node's report to the coordinator about one of its lockspaces.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Part {
    /// The lockspace has clients or orphan locks on that node.
    pub is_wanted: bool,
    /// The lockspace was started with [`members`](Self::members) and has not been stopped since.
    pub is_started: bool,
    /// The members of the latest start, or empty if it was never started.
    pub members: Vec<NodeId>,
    /// The members with which the lockspace last completed recovery.
    pub ran_with: Vec<NodeId>,
    /// The slot generation of that last completed recovery. Later recoveries have higher values.
    pub generation: u32,
    /// How many times the lockspace has been stopped.
    pub changes: u64,
}

/// The coordinator's command to one node for one lockspace.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Change {
    /// Suspends locking.
    Stop,
    /// Recovers with a new member list, then resumes locking.
    Start {
        members: Vec<NodeId>,
        /// The members whose earlier state, if any, the others must discard.
        new: Vec<NodeId>,
        /// The first midcomms sequence number for sessions with new members. It differs from those of stale
        /// packets in flight.
        first: u32,
    },
    /// Discards the lockspace and all its locks.
    Drop,
}

/// A message from the coordinator to one node, with commands for its lockspaces.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Told {
    /// Counts the updates on this connection from 1. A report that carries this number reflects the update.
    pub number: u64,
    /// The incarnation of each lock manager in the view.
    pub lives: BTreeMap<NodeId, u64>,
    /// The command for each lockspace, by name.
    pub changes: BTreeMap<String, Change>,
}

impl Told {
    /// Evaluates the update for the lock manager of `me` in the given incarnation, and replaces its map of
    /// known incarnations.
    ///
    /// Returns the nodes whose sessions must be dropped, and the commands to apply. A session is dropped when
    /// the peer has joined, left or restarted: such a peer has lost its state, and may have sent packets
    /// before noticing its eviction.
    pub fn heed(
        self,
        me: NodeId,
        life: u64,
        lives: &mut BTreeMap<NodeId, u64>,
    ) -> (Vec<NodeId>, BTreeMap<String, Change>) {
        let before = std::mem::replace(lives, self.lives);
        let nodes: BTreeSet<NodeId> = before.keys().chain(lives.keys()).copied().collect();
        let strangers = nodes.into_iter().filter(|node| *node != me && before.get(node) != lives.get(node));
        // Ignore commands meant for an earlier incarnation of this node: the others are about to drop that
        // one.
        let changes = if lives.get(&me) == Some(&life) { self.changes } else { BTreeMap::new() };
        (strangers.collect(), changes)
    }
}

/// Decides the members of every lockspace for one view. It runs on the view's coordinator.
///
/// The caller passes in the nodes' reports and sends out the updates from [`decide`](Self::decide). Nothing
/// is decided until every node has answered its latest update.
#[derive(Clone, Debug)]
pub struct Sharing {
    members: BTreeMap<NodeId, Member>,
}

#[derive(Clone, Debug, Default)]
struct Member {
    /// The node was evicted and has not noticed yet, so its reports are ignored.
    is_left_over: bool,
    /// The lock manager's incarnation and lockspace reports, or `None` until it has answered the latest
    /// update.
    said: Option<(u64, BTreeMap<String, Part>)>,
    /// How many updates were sent to the node on the current connection.
    told: u64,
    /// The incarnations that the latest update carried.
    lives: BTreeMap<NodeId, u64>,
}

impl Sharing {
    /// Creates the coordinator for a view with these members, none of which has reported yet.
    pub fn new(members: impl IntoIterator<Item = NodeId>) -> Self {
        Self { members: members.into_iter().map(|node| (node, Member::default())).collect() }
    }

    /// Discards what is known about a member, because its connection was closed or replaced.
    pub fn meet(&mut self, node: NodeId) {
        self.members.insert(node, Member::default());
    }

    /// Records whether a member was evicted and still has to discard its locks.
    pub fn is_left_over(&mut self, node: NodeId, is_left_over: bool) {
        if let Some(member) = self.members.get_mut(&node) {
            member.is_left_over = is_left_over;
        }
    }

    /// Stores a member's lockspace reports, unless they predate the latest update (`number` is older).
    pub fn hear(&mut self, node: NodeId, number: u64, life: u64, parts: BTreeMap<String, Part>) {
        if let Some(member) = self.members.get_mut(&node).filter(|member| member.told == number) {
            member.said = Some((life, parts));
        }
    }

    /// Computes the updates to send now. There are none until all members have reported. Every member is sent
    /// each change of incarnations.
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
            // A node without lockspaces needs the incarnations too: it may be waiting for a departed peer's
            // FIN.
            let changes = due.remove(node).or_else(|| (member.lives != lives).then(BTreeMap::new))?;
            (member.said, member.told) = (None, member.told + 1);
            member.lives.clone_from(&lives);
            Some((*node, Told { number: member.told, lives: lives.clone(), changes }))
        });
        told.collect()
    }
}

/// Computes the next command for each node that has a given lockspace. Nodes without a report must be fenced
/// or not have the lockspace, and each report must reflect all earlier commands.
///
/// No node is started until all have stopped, and then all are started together. So no two nodes ever lock
/// with different member lists.
pub fn changes(parts: &BTreeMap<NodeId, Part>) -> BTreeMap<NodeId, Change> {
    // A node that restarted before the others removed it waits until they have recovered without it.
    let is_missed = |node: &NodeId, part: &Part| {
        part.members.is_empty()
            && parts.iter().any(|(other, theirs)| other != node && theirs.members.contains(node))
    };
    // A node that left but missed its `Drop` has stale state, because the others have recovered without it
    // since.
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
    // A node is new if it has never completed recovery, or if another node was started without it.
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
