//! Gets proposals into the log exactly once, and finds out when one never will be.
//!
//! A proposal names its *basis*: the index of the last entry that its server had applied. The leader appends it
//! only directly after that entry, and drops it otherwise. All copies of a proposal thus compete for one index. Once
//! another entry is committed there, none of them can take effect, however long the network has delayed it, and
//! the server submits the change again on a new basis. The state on which it checks a [`Premise`] is therefore the
//! very state to which the change is applied.
//!
//! A leader of protocol 0 ignores the basis. In such a pool a copy that was sent can always still take effect.

use std::collections::VecDeque;
use std::time::Duration;

use gluster_api::{Refusal, outcome};
use gluster_engine::pool::{Change, Pool};
use raft::StateRole;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry};
use serde::Deserialize;
use threads::Instant;
use uuid::Uuid;

use super::{Proposal, RaftDriver, Reply, payload, raft_id};
use crate::glusterd::random;

/// How long a proposal may take to commit before its command fails.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A proposal is sent again after this long, in case it was lost on its way to the leader.
const RESUBMIT_INTERVAL: Duration = Duration::from_secs(2);

/// The lowest protocol whose leaders respect a proposal's basis.
const BASIS_PROTOCOL: u32 = 1;

/// A condition on the pool under which a command has decided on its change. It runs on the Raft thread.
pub type Premise = Box<dyn Fn(&Pool) -> Result<(), Refusal> + Send>;

/// The latest copy of a proposal, which may be in the network or in a leader's log.
#[derive(Clone, Copy)]
struct Submission {
    basis: u64,
    at: Instant,
    /// Every possible leader respects the basis.
    is_exclusive: bool,
}

/// A change whose result a command is waiting for.
struct Pending {
    id: Uuid,
    change: Change,
    premise: Option<Premise>,
    reply: Reply,
    deadline: Instant,
    /// `None` while it is certain that the change has not taken effect, and will not.
    submission: Option<Submission>,
}

/// This server's proposals, oldest first. Only the first is submitted, because only one can follow a basis.
#[derive(Default)]
pub(super) struct Proposals {
    queue: VecDeque<Pending>,
    /// The submission of a command that has failed with an unknown outcome. Empty entries are proposed until
    /// its index is taken, so that the outcome is decided as soon as the pool has a majority again.
    undecided: Option<Submission>,
}

impl Proposals {
    pub(super) fn add(&mut self, change: Change, premise: Option<Premise>, reply: Reply, now: Instant) {
        let deadline = now + COMMIT_TIMEOUT;
        self.queue.push_back(Pending {
            id: random::uuid(),
            change,
            premise,
            reply,
            deadline,
            submission: None,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.undecided.is_none()
    }

    /// Ends the wait for a proposal that has been applied. The others get a new deadline, because the pool works.
    pub(super) fn take_applied(&mut self, id: Uuid, now: Instant) -> Option<Reply> {
        let applied = self.queue.pop_front_if(|first| first.id == id)?;
        for waiting in &mut self.queue {
            waiting.deadline = now + COMMIT_TIMEOUT;
        }
        Some(applied.reply)
    }

    /// Fails a submitted proposal, because this server will not see the entries in which it may be.
    pub(super) fn lose_track(&mut self) {
        self.undecided = None;
        if let Some(first) = self.queue.pop_front_if(|first| first.submission.is_some()) {
            let reason = "this server has missed a part of the pool's log";
            let advice = "'gluster volume info' and 'gluster pool list' show the outcome";
            let _ = first.reply.send(Err(outcome::unknown(reason, advice)));
        }
    }
}

impl RaftDriver {
    /// Whether this server, as the leader, must drop a proposal because its log has grown beyond the basis.
    pub(super) fn is_overtaken(&self, entry: &Entry) -> bool {
        #[derive(Deserialize)]
        struct Based {
            basis: u64,
        }
        serde_json::from_slice(payload(entry)).is_ok_and(|Based { basis }| !self.can_append_after(basis))
    }

    fn can_append_after(&self, basis: u64) -> bool {
        self.node.raft.state != StateRole::Leader || self.node.raft.raft_log.last_index() == basis
    }

    /// Fails the proposals that have timed out, and submits the first of the others if that is due.
    pub(super) fn advance_proposals(&mut self, now: Instant) {
        let applied = self.node.store().applied();
        if let Some(first) = self.proposals.queue.front_mut() {
            first.submission.take_if(|sent| sent.is_exclusive && sent.basis < applied);
        }
        while let Some(late) = self.proposals.queue.pop_front_if(|first| now > first.deadline) {
            self.proposals.undecided = late.submission.or(self.proposals.undecided);
            let refusal = if late.submission.is_some() { self.unconfirmed() } else { self.no_majority() };
            let _ = late.reply.send(Err(refusal));
        }
        self.proposals.undecided.take_if(|sent| sent.basis < applied);
        if self.node.raft.leader_id == 0 {
            return;
        }
        let is_due = |sent: &Submission| now - sent.at > RESUBMIT_INTERVAL;
        if let Some(sent) = self.proposals.undecided.as_mut().filter(|sent| is_due(sent)) {
            sent.at = now;
            let _ = self.node.propose(Vec::new(), Vec::new());
        }
        while let Some(first) = self.proposals.queue.front()
            && first.submission.as_ref().is_none_or(is_due)
            && self.can_append_after(applied)
        {
            let holds = first.premise.as_ref().map_or(Ok(()), |premise| premise(self.node.store().pool()));
            match holds {
                Ok(()) => return self.submit_first(now),
                // Only the log can decide on a copy that has been sent.
                Err(_) if first.submission.is_some() => return,
                Err(refusal) => {
                    let _ = first.reply.send(Err(refusal));
                    self.proposals.queue.pop_front();
                }
            }
        }
    }

    /// Passes the first proposal to Raft, which forwards it to the leader.
    fn submit_first(&mut self, now: Instant) {
        let Some(first) = self.proposals.queue.front_mut() else { return };
        let basis = self.node.store().applied();
        let proposal = Proposal { id: first.id, change: first.change.clone(), basis: Some(basis) };
        let bytes = serde_json::to_vec(&proposal).expect("a proposal always serializes");
        let members = |kind: ConfChangeType, peer: Uuid| {
            let single = ConfChangeSingle { change_type: kind.into(), node_id: raft_id(peer) };
            ConfChangeV2 { changes: vec![single], ..ConfChangeV2::default() }
        };
        let accepted = match &first.change {
            Change::AddPeer(peer) => {
                self.node.propose_conf_change(bytes, members(ConfChangeType::AddNode, peer.id))
            }
            Change::RemovePeer { peer, .. } => {
                self.node.propose_conf_change(bytes, members(ConfChangeType::RemoveNode, *peer))
            }
            // Servers of protocol 0 ignore the context of an ordinary entry. So one that has just joined can
            // follow the log, and a pool that has used nothing new can go back to their release.
            Change::RaiseProtocol { .. } => self.node.propose(bytes, Vec::new()),
            _ => self.node.propose(Vec::new(), bytes),
        };
        if accepted.is_ok() {
            let is_exclusive = self.node.store().pool().protocol() >= BASIS_PROTOCOL
                && first.submission.is_none_or(|earlier| earlier.is_exclusive);
            first.submission = Some(Submission { basis, at: now, is_exclusive });
        }
    }

    fn obstacle(&self) -> String {
        let state = match self.node.raft.state {
            StateRole::Leader => "too few of them have answered",
            _ if self.node.raft.leader_id != 0 => "the leader has not answered",
            _ => "no majority of them can be reached from here",
        };
        format!("the pool has {} servers, and {state}", self.node.store().voters().len())
    }

    /// The refusal of a change that is in no log, and never will be.
    pub(super) fn no_majority(&self) -> Refusal {
        Refusal(format!(
            "The configuration cannot be changed now: {}. Volumes are still served. 'gluster pool list' shows which \
             servers are down.",
            self.obstacle()
        ))
    }

    fn unconfirmed(&self) -> Refusal {
        outcome::unknown(
            self.obstacle(),
            "'gluster pool list' shows which servers are down. The outcome is decided within seconds once a \
             majority is connected, and 'gluster volume info' or 'gluster pool list' then shows it.",
        )
    }
}
