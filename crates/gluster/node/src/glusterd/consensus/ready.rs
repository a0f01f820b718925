//! Processes Raft's `Ready`: persists state, sends messages and applies committed entries.

use gluster_api::Refusal;
use gluster_engine::pool::Change;
use prost::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};
use threads::Instant;

use super::storage::{Position, StepCheck};
use super::{Envelope, Proposal, RaftDriver, Reply};

/// The results of applied proposals, each with the channel of the command that waits for it.
type Outcomes = Vec<(Reply, Result<(), Refusal>)>;

impl RaftDriver {
    /// Processes `Ready`s until Raft has no more work.
    pub(super) fn process_ready(&mut self, now: Instant) {
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            let check = StepCheck::begin(self.node.store(), &ready);
            self.send(ready.take_messages());
            self.record_read_indices(ready.read_states());
            let mut changes = Vec::new();
            let mut outcomes = Outcomes::new();
            let has_snapshot = !ready.snapshot().get_metadata().get_conf_state().voters.is_empty();
            if has_snapshot {
                self.proposals.lose_track();
                let snapshot = ready.snapshot().clone();
                if let Err(error) = self.node.mut_store().install_snapshot(snapshot) {
                    // This server cannot follow a leader whose snapshot it cannot decode.
                    panic!("cannot decode the leader's snapshot of the configuration: {error}");
                }
            }
            self.apply(ready.take_committed_entries(), &mut changes, &mut outcomes, now);
            let hard = ready.hs().cloned();
            let must_persist = has_snapshot || !ready.entries().is_empty() || ready.must_sync();
            self.node.mut_store().append(ready.entries());
            if let Some(hard) = hard {
                self.node.mut_store().record_hard_state(hard);
            }
            if must_persist {
                self.persist();
            }
            self.send(ready.take_persisted_messages());
            let mut light = self.node.advance(ready);
            if let Some(commit) = light.commit_index() {
                self.node.mut_store().commit_to(commit);
            }
            self.send(light.take_messages());
            self.apply(light.take_committed_entries(), &mut changes, &mut outcomes, now);
            self.node.advance_apply();
            if let Some(check) = check {
                check.finish(self.node.store());
            }
            if has_snapshot || !changes.is_empty() {
                // Persist the commit index too, so that after a restart this server knows every change that
                // it has reported, even without a leader.
                self.persist();
                self.publish(if has_snapshot { Vec::new() } else { changes });
            }
            // Reply last, so that the command finds its change published.
            for (reply, outcome) in outcomes {
                let _ = reply.send(outcome);
            }
        }
    }

    /// Writes the pool's Raft log to disk. A failure ends the daemon, because Raft must not acknowledge state that
    /// is not durable.
    pub(super) fn persist(&self) {
        if let Err(error) = self.node.store().write() {
            tracing::error!(
                "cannot write the pool's Raft log: {error}. glusterd stops, and its bricks keep running. Free space in its \
                 working directory, and start it again"
            );
            std::process::exit(1);
        }
    }

    fn send(&self, messages: Vec<Message>) {
        for message in messages {
            let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
            self.host.send(Envelope { to: message.to, is_snapshot, bytes: message.encode_to_vec() });
        }
    }

    fn change_members(&mut self, entry: &Entry) {
        if entry.get_entry_type() != EntryType::EntryConfChangeV2 {
            return;
        }
        let members = ConfChangeV2::decode(&entry.data[..]).expect("Raft wrote it");
        match self.node.apply_conf_change(&members) {
            Ok(members) => self.node.mut_store().apply_members(members),
            Err(error) => tracing::error!("cannot change the pool's Raft voters: {error}"),
        }
    }

    fn apply(
        &mut self,
        entries: Vec<Entry>,
        changes: &mut Vec<Change>,
        outcomes: &mut Outcomes,
        now: Instant,
    ) {
        for entry in entries {
            if let Some(proposal) = Proposal::decode(&entry) {
                let outcome = self.node.mut_store().apply_change(&proposal.change);
                if outcome.is_ok() {
                    self.change_members(&entry);
                    self.host.applied(entry.index, &proposal.change, self.node.store().pool());
                    changes.push(proposal.change);
                }
                if let Some(reply) = self.proposals.take_applied(proposal.id, now) {
                    outcomes.push((reply, outcome));
                }
            }
            self.node.mut_store().applied_to(Position::from(&entry));
        }
    }
}
