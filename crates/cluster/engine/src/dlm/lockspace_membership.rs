//! Lockspace membership, the job of `dlm_controld`. The view's coordinator collects a report from every node
//! and tells each when to stop, start or drop a lockspace.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use cluster_api::dlm::admin::LockspaceReport;
use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

/// The coordinator's command to one node for one lockspace.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LockspaceCommand {
    /// Suspends locking in the DLM lockspace, as every member must before recovery with a new member list can
    /// start.
    Stop,
    /// Recovers with a new member list, then resumes locking.
    Start {
        members: Vec<NodeId>,
        /// The nodes that join the lockspace afresh. The other members must discard any earlier state about
        /// them.
        new: Vec<NodeId>,
        /// The first packet sequence number that the node uses in DLM sessions with nodes that have just
        /// joined. It differs from the numbers of stale packets that are still in flight.
        #[serde(rename = "first")]
        initial_sequence: u32,
    },
    /// Discards the lockspace and all its locks.
    Drop,
}

/// A message from the coordinator to one node, with commands for its lockspaces.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LockspaceUpdate {
    /// The sequence number of this lockspace update, counted from 1 on each connection between the
    /// coordinator and a node. The node repeats it in its lockspace report, to show that it has applied the
    /// update.
    pub number: u64,
    /// For each node in the current cluster membership, the incarnation of its DLM lock manager: an id that
    /// changes whenever that lock manager loses its locks.
    #[serde(rename = "lives")]
    pub incarnations: BTreeMap<NodeId, u64>,
    /// The command for each lockspace, by name.
    pub changes: BTreeMap<String, LockspaceCommand>,
}

impl LockspaceUpdate {
    /// Processes the update on node `me`, whose lock manager has the given `incarnation`, and replaces
    /// `incarnations` with the update's list. Returns the peers whose sessions must be dropped, and the
    /// lockspace commands to apply.
    ///
    /// A session is dropped when the peer has joined, left or restarted: such a peer has lost its state, and
    /// may have sent packets before noticing its eviction.
    pub fn apply(
        self,
        me: NodeId,
        incarnation: u64,
        incarnations: &mut BTreeMap<NodeId, u64>,
    ) -> (Vec<NodeId>, BTreeMap<String, LockspaceCommand>) {
        let before = std::mem::replace(incarnations, self.incarnations);
        let nodes: BTreeSet<NodeId> = before.keys().chain(incarnations.keys()).copied().collect();
        let restarted =
            nodes.into_iter().filter(|node| *node != me && before.get(node) != incarnations.get(node));
        // Ignore commands meant for an earlier incarnation of this node: the others are about to drop that
        // one.
        let changes =
            if incarnations.get(&me) == Some(&incarnation) { self.changes } else { BTreeMap::new() };
        (restarted.collect(), changes)
    }
}

/// Decides the members of every lockspace for one view. It runs on the view's coordinator.
///
/// The caller passes in the nodes' reports and sends out the updates from [`decide`](Self::decide). Nothing
/// is decided until every node has answered its latest update.
#[derive(Clone, Debug)]
pub struct LockspaceCoordinator {
    members: BTreeMap<NodeId, MemberState>,
}

#[derive(Clone, Debug, Default)]
struct MemberState {
    /// The node was evicted and has not discarded its locks yet, so its lockspace reports are ignored.
    is_evicted: bool,
    /// The lock manager's incarnation and lockspace reports, or `None` until it has answered the latest
    /// update.
    reports: Option<(u64, BTreeMap<String, LockspaceReport>)>,
    /// How many lockspace updates the coordinator has sent to the node on the current connection.
    updates_sent: u64,
    /// The incarnation of each node's lock manager (an id that changes when it loses its locks), as last sent
    /// to this cluster member. A difference means that a lock manager has joined, left or restarted since.
    incarnations: BTreeMap<NodeId, u64>,
}

impl LockspaceCoordinator {
    /// Creates the coordinator for a view with these members, none of which has reported yet.
    pub fn new(members: impl IntoIterator<Item = NodeId>) -> Self {
        Self { members: members.into_iter().map(|node| (node, MemberState::default())).collect() }
    }

    /// Discards a member's lockspace reports and update count, because the coordinator's connection to it was
    /// closed or replaced.
    pub fn reset_member(&mut self, node: NodeId) {
        self.members.insert(node, MemberState::default());
    }

    /// Records whether a member was evicted and still has to discard its locks.
    pub fn set_evicted(&mut self, node: NodeId, is_evicted: bool) {
        if let Some(member) = self.members.get_mut(&node) {
            member.is_evicted = is_evicted;
        }
    }

    /// Stores a member's lockspace reports. They are ignored unless `number` is that of the latest update
    /// sent to the member.
    pub fn receive_report(
        &mut self,
        node: NodeId,
        number: u64,
        incarnation: u64,
        reports: BTreeMap<String, LockspaceReport>,
    ) {
        if let Some(member) = self.members.get_mut(&node).filter(|member| member.updates_sent == number) {
            member.reports = Some((incarnation, reports));
        }
    }

    /// Computes the lockspace updates to send to the members now. There are none until all members have
    /// reported. When a lock manager joins, leaves or restarts, every member gets an update.
    pub fn decide(&mut self) -> BTreeMap<NodeId, LockspaceUpdate> {
        let mut incarnations = BTreeMap::new();
        let mut lockspaces = BTreeMap::<&str, BTreeMap<NodeId, LockspaceReport>>::new();
        for (node, member) in &self.members {
            let Some((incarnation, reports)) = &member.reports else { return BTreeMap::new() };
            incarnations.insert(*node, *incarnation);
            if !member.is_evicted {
                for (lockspace, report) in reports.iter() {
                    lockspaces.entry(lockspace).or_default().insert(*node, report.clone());
                }
            }
        }
        let mut commands: BTreeMap<NodeId, BTreeMap<String, LockspaceCommand>> = BTreeMap::new();
        for (lockspace, changes) in changes_of_all(lockspaces) {
            for (node, change) in changes {
                commands.entry(node).or_default().insert(lockspace.to_owned(), change);
            }
        }
        let updates = self.members.iter_mut().filter_map(|(node, member)| {
            // A node without lockspaces needs the incarnations too: it may be waiting for a departed peer's
            // FIN.
            let changes = commands
                .remove(node)
                .or_else(|| (member.incarnations != incarnations).then(BTreeMap::new))?;
            member.reports = None;
            member.updates_sent += 1;
            member.incarnations.clone_from(&incarnations);
            Some((
                *node,
                LockspaceUpdate { number: member.updates_sent, incarnations: incarnations.clone(), changes },
            ))
        });
        updates.collect()
    }
}

/// Computes the next commands for each lockspace.
///
/// A `Start` with new members restarts the session between two nodes unless they share another lockspace. Each node
/// decides that from its own member lists, and a lost update makes those differ. So only one lockspace at a time
/// admits nodes, and it starts them only while all other lockspaces agree on their members.
fn changes_of_all(
    mut lockspaces: BTreeMap<&str, BTreeMap<NodeId, LockspaceReport>>,
) -> BTreeMap<&str, BTreeMap<NodeId, LockspaceCommand>> {
    let is_waiting = |report: &LockspaceReport| report.is_wanted && report.members.is_empty();
    let is_joining = |report: &LockspaceReport| {
        report.is_wanted && !report.members.is_empty() && report.last_running_members.is_empty()
    };
    let first_with = |is_meant: &dyn Fn(&LockspaceReport) -> bool| {
        lockspaces.iter().find(|(_, reports)| reports.values().any(is_meant)).map(|(name, _)| *name)
    };
    let admitting = first_with(&is_joining).or_else(|| first_with(&is_waiting));
    let mut commands: BTreeMap<&str, BTreeMap<NodeId, LockspaceCommand>> = BTreeMap::new();
    for (name, reports) in &mut lockspaces {
        reports.retain(|_, report| Some(*name) == admitting || !is_waiting(report));
        commands.insert(name, changes(reports));
    }
    let are_others_busy =
        commands.iter().any(|(name, changes)| Some(*name) != admitting && !changes.is_empty());
    let admits = |command: &LockspaceCommand| matches!(command, LockspaceCommand::Start { new, .. } if !new.is_empty());
    commands.retain(|name, changes| {
        !(are_others_busy && Some(*name) == admitting && changes.values().any(admits))
    });
    commands
}

/// Computes the next command for each node that has a given lockspace. Nodes without a report must be fenced
/// or not have the lockspace, and each report must reflect all earlier commands.
///
/// No node is started until all have stopped, and then all are started together. So no two nodes ever lock
/// with different member lists.
pub fn changes(reports: &BTreeMap<NodeId, LockspaceReport>) -> BTreeMap<NodeId, LockspaceCommand> {
    // A node that restarted before the others removed it waits until they have recovered without it.
    let is_missed = |node: &NodeId, report: &LockspaceReport| {
        report.members.is_empty()
            && reports.iter().any(|(other, theirs)| other != node && theirs.members.contains(node))
    };
    // A node that left but missed its `Drop` has stale state, because the others have recovered without it
    // since.
    let is_stale = |node: &NodeId, report: &LockspaceReport| {
        let has_moved_on = |theirs: &LockspaceReport| {
            theirs.generation > report.generation && !theirs.last_running_members.contains(node)
        };
        reports
            .iter()
            .any(|(other, theirs)| report.last_running_members.contains(other) && has_moved_on(theirs))
    };
    let (old, reports): (BTreeMap<_, _>, BTreeMap<_, _>) = reports
        .iter()
        .filter(|(node, report)| !is_missed(node, report))
        .partition(|(node, report)| is_stale(node, report));
    if !old.is_empty() {
        let discard = |report: &LockspaceReport| {
            if report.is_started { LockspaceCommand::Stop } else { LockspaceCommand::Drop }
        };
        return old.into_iter().map(|(node, report)| (*node, discard(report))).collect();
    }
    let wanted: Vec<NodeId> =
        reports.iter().filter(|(_, report)| report.is_wanted).map(|(node, _)| **node).collect();
    if reports.values().all(|report| report.is_started && report.members == wanted) {
        return BTreeMap::new();
    }
    // A node is new if it has never completed recovery, or if another node was started without it. The list of a
    // node that is leaving may predate the join.
    let is_new = |node: &NodeId, report: &LockspaceReport| {
        let is_without = |theirs: &LockspaceReport| {
            theirs.is_wanted && !theirs.members.is_empty() && !theirs.members.contains(node)
        };
        report.last_running_members.is_empty() || reports.values().any(|theirs| is_without(theirs))
    };
    let new = reports.iter().filter(|(node, report)| report.is_wanted && is_new(node, report));
    let new: Vec<NodeId> = new.map(|(node, _)| **node).collect();
    let mut first = DefaultHasher::new();
    reports.iter().for_each(|(node, report)| (node, report.stop_count).hash(&mut first));
    let initial_sequence = first.finish() as u32;
    let has_stopped = reports.values().all(|report| !report.is_started);
    let updates = reports.iter().map(|(node, report)| {
        let change = match (has_stopped, report.is_wanted) {
            (false, _) => LockspaceCommand::Stop,
            (true, true) => {
                LockspaceCommand::Start { members: wanted.clone(), new: new.clone(), initial_sequence }
            }
            (true, false) => LockspaceCommand::Drop,
        };
        (**node, change)
    });
    updates.collect()
}
