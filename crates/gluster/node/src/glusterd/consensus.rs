//! Replicates the pool's configuration as a Raft log, so that servers never diverge and an absent server
//! catches up.
//!
//! One thread drives the `raft` crate: it feeds it messages and ticks, persists its state, and applies
//! committed entries. Every server applies the same changes in the same order and refuses the same ones.

#[cfg(test)]
mod agreement;
mod ready;
mod recovery;
#[cfg(test)]
mod restarts;
mod storage;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use gluster_api::Refusal;
use gluster_engine::pool::{Change, Pool};
use prost::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{Config, RawNode, SnapshotStatus, StateRole};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use recovery::LogCopy;
pub use storage::RaftStorage;

/// The interval of Raft's logical clock.
const TICK: Duration = Duration::from_millis(200);

/// The election timeout in ticks. Raft randomizes it up to twice this value.
const ELECTION_TICKS: usize = 10;

/// The interval of the leader's heartbeats, in ticks.
const HEARTBEAT_TICKS: usize = 2;

/// How long a proposal may take to commit before its command fails.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A proposal that has not committed is sent again after this long, in case it was lost on its way to the
/// leader. If both copies commit, the second is refused or changes nothing.
const RESUBMIT_INTERVAL: Duration = Duration::from_secs(2);

/// A server's Raft node id: the first half of its UUID, and never 0.
pub fn raft_id(id: Uuid) -> u64 {
    id.as_u64_pair().0.max(1)
}

/// The payload of a Raft log entry: one change to the GlusterFS pool's configuration.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Proposal {
    /// A unique id, by which the proposing server matches the committed entry to its waiting command.
    id: Uuid,
    change: Change,
}

impl Proposal {
    /// Decodes the configuration change in a Raft log entry. Returns `None` for the empty entry that a new
    /// leader appends.
    fn decode(entry: &Entry) -> Option<Self> {
        let is_about_members = entry.get_entry_type() == EntryType::EntryConfChangeV2;
        let bytes = if is_about_members || entry.data.is_empty() { &entry.context } else { &entry.data };
        if bytes.is_empty() {
            return None;
        }
        // Skipping the entry would make this server diverge permanently. It must be upgraded first.
        Some(serde_json::from_slice(bytes).unwrap_or_else(|error| {
            panic!(
                "entry {} of the pool's log was written by a later release; upgrade this server: {error}",
                entry.index
            )
        }))
    }
}

/// An input to the Raft thread.
enum Event {
    Propose(Change, SyncSender<Result<(), Refusal>>),
    Message(Box<Message>),
    Sent {
        to: u64,
        has_arrived: bool,
        was_snapshot: bool,
    },
    /// Replaces this server's log, when it joins or leaves a pool.
    ReplaceLog(Box<RaftStorage>, SyncSender<()>),
    Copy(SyncSender<LogCopy>),
    End,
}

/// A new version of the pool's configuration, with the changes that led to it.
#[derive(Debug)]
pub struct Committed {
    pub pool: Arc<Pool>,
    /// The changes committed since the previous version of the pool's configuration. Empty at startup and
    /// after a Raft snapshot was installed.
    pub changes: Vec<Change>,
    /// Whether the configuration comes from the Raft log. Otherwise this server only found it in its store
    /// files, and may serve the volumes but must not write those files.
    pub is_replicated: bool,
}

/// An encoded Raft message for another server.
pub struct Envelope {
    pub to: u64,
    /// Raft waits to learn whether a snapshot has arrived.
    pub is_snapshot: bool,
    pub bytes: Vec<u8>,
}

/// The outputs of the Raft thread. The methods run on that thread and must not block.
pub trait RaftHost: Send + 'static {
    /// The message may be lost.
    fn send(&self, envelope: Envelope);

    /// Reports a new version of the pool's configuration.
    fn changed(&self, committed: Committed);
}

/// A handle to the thread with which `glusterd` replicates the trusted pool's configuration through Raft.
#[derive(Debug)]
pub struct Consensus {
    events: Sender<Event>,
    has_leader: Arc<AtomicBool>,
    is_member: Arc<AtomicBool>,
}

/// The Raft thread before it starts. Its host may need the [`Consensus`] handle, which therefore comes first.
pub struct RaftThread {
    node: RawNode<RaftStorage>,
    inbox: Receiver<Event>,
    has_leader: Arc<AtomicBool>,
    is_member: Arc<AtomicBool>,
}

impl RaftThread {
    /// Applies the committed part of the stored log, reports the result to `host`, and starts the thread.
    pub fn start(self, host: impl RaftHost) {
        let Self { node, inbox, has_leader, is_member } = self;
        let mut driver =
            RaftDriver { node, pending: HashMap::new(), host: Box::new(host), has_leader, is_member };
        // Apply all committed entries before serving anything, so that no component acts on an outdated
        // configuration.
        driver.process_ready();
        driver.publish(Vec::new());
        std::thread::Builder::new()
            .name("consensus".into())
            .spawn(move || driver.run(&inbox))
            .expect("cannot start the Raft thread");
    }
}

impl Consensus {
    /// Fails if Raft rejects the stored state.
    pub fn new(storage: RaftStorage) -> Result<(Self, RaftThread), raft::Error> {
        let (events, inbox) = channel();
        let has_leader = Arc::new(AtomicBool::new(false));
        let is_member = Arc::new(AtomicBool::new(storage.is_member()));
        let handle = Self { events, has_leader: Arc::clone(&has_leader), is_member: Arc::clone(&is_member) };
        Ok((handle, RaftThread { node: new_raw_node(storage)?, inbox, has_leader, is_member }))
    }

    /// Proposes a change and blocks until this server has applied it.
    ///
    /// # Errors
    /// If the change is refused, or does not commit in time. A change that timed out can still commit later.
    pub fn propose(&self, change: Change) -> Result<(), Refusal> {
        let (reply, outcome) = sync_channel(1);
        let _ = self.events.send(Event::Propose(change, reply));
        outcome.recv().unwrap_or_else(|_| Refusal::new("glusterd is shutting down"))
    }

    /// Passes a Raft message from another server to the thread.
    pub fn receive(&self, message: &[u8]) -> Result<(), prost::DecodeError> {
        let message = Message::decode(message)?;
        let _ = self.events.send(Event::Message(Box::new(message)));
        Ok(())
    }

    /// Reports to Raft whether a message reached its recipient.
    pub fn sent(&self, envelope: &Envelope, has_arrived: bool) {
        let _ = self.events.send(Event::Sent {
            to: envelope.to,
            has_arrived,
            was_snapshot: envelope.is_snapshot,
        });
    }

    /// Replaces this server's log, and waits until the new one is in use.
    pub fn replace_log(&self, storage: RaftStorage) {
        let (reply, done) = sync_channel(1);
        let _ = self.events.send(Event::ReplaceLog(Box::new(storage), reply));
        let _ = done.recv();
    }

    /// A copy of this server's log, or `None` if it is not a voter.
    pub fn copy_log(&self) -> Option<LogCopy> {
        let (reply, copy) = sync_channel(1);
        let _ = self.events.send(Event::Copy(reply));
        copy.recv().ok()
    }

    pub fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Acquire)
    }

    /// Whether this server is a voter. Otherwise it is waiting to be adopted or added to a pool.
    pub fn is_member(&self) -> bool {
        self.is_member.load(Ordering::Acquire)
    }

    pub fn end(&self) {
        let _ = self.events.send(Event::End);
    }
}

/// A configuration change that was proposed to Raft and whose result a command is waiting for.
struct PendingProposal {
    change: Change,
    proposed_at: Instant,
    submitted_at: Instant,
    reply: SyncSender<Result<(), Refusal>>,
}

/// The state of the Raft thread.
struct RaftDriver {
    node: RawNode<RaftStorage>,
    pending: HashMap<Uuid, PendingProposal>,
    host: Box<dyn RaftHost>,
    has_leader: Arc<AtomicBool>,
    is_member: Arc<AtomicBool>,
}

fn new_raw_node(storage: RaftStorage) -> Result<RawNode<RaftStorage>, raft::Error> {
    let config = Config {
        id: storage.raft_id(),
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        applied: storage.applied(),
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 64,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    let is_alone = storage.is_alone();
    let mut node = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?;
    if is_alone {
        node.campaign()?;
    }
    Ok(node)
}

impl RaftDriver {
    fn run(mut self, inbox: &Receiver<Event>) {
        self.has_leader.store(self.node.raft.leader_id != 0, Ordering::Release);
        let mut tick = Instant::now() + TICK;
        loop {
            // The leader of a single-server pool sends no heartbeats, so it needs no ticks.
            let is_idle = self.node.store().is_alone() && self.node.raft.state == StateRole::Leader;
            let event = if is_idle && self.pending.is_empty() {
                inbox.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                inbox.recv_timeout(tick.saturating_duration_since(Instant::now()))
            };
            match event {
                Ok(Event::End) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(event) => self.handle_event(event, Instant::now()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            let now = Instant::now();
            if now >= tick {
                self.node.tick();
                self.check_pending(now);
                tick = now + TICK;
            }
            self.process_ready();
            self.has_leader.store(self.node.raft.leader_id != 0, Ordering::Release);
        }
    }

    fn handle_event(&mut self, event: Event, now: Instant) {
        match event {
            Event::Propose(_, reply) if !self.node.store().is_member() => {
                let _ = reply.send(Refusal::new(
                    "These volumes belong to GlusterFS's glusterd, and are only served here. When all servers of the pool run \
                     this glusterd, 'gluster adopt' on one of them takes the pool over",
                ));
            }
            Event::Propose(change, reply) => {
                let id = Uuid::new_v4();
                self.pending
                    .insert(id, PendingProposal { change, proposed_at: now, submitted_at: now, reply });
                self.submit(id, now);
            }
            // The leader assumes entries that this server has lost with its log. The library would panic.
            Event::Message(message)
                if message.get_msg_type() == MessageType::MsgHeartbeat
                    && message.commit > self.node.raft.raft_log.last_index() => {}
            Event::Message(message) => {
                let from = message.from;
                if let Err(error) = self.node.step(*message) {
                    tracing::debug!("Raft rejected a message from {from:x}: {error}");
                }
            }
            Event::Sent { to, has_arrived, was_snapshot } => {
                if !has_arrived {
                    self.node.report_unreachable(to);
                }
                if was_snapshot {
                    let status = if has_arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                    self.node.report_snapshot(to, status);
                }
            }
            Event::ReplaceLog(storage, reply) => {
                match new_raw_node(*storage) {
                    Ok(node) => {
                        self.node = node;
                        self.persist();
                    }
                    Err(error) => tracing::error!("cannot switch to the new Raft log: {error}"),
                }
                self.publish(Vec::new());
                let _ = reply.send(());
            }
            Event::Copy(reply) if self.node.store().is_member() => {
                let _ = reply.send(self.copy());
            }
            Event::Copy(_) | Event::End => {}
        }
    }

    fn publish(&self, changes: Vec<Change>) {
        let storage = self.node.store();
        self.is_member.store(storage.is_member(), Ordering::Release);
        let (pool, is_replicated) = (Arc::clone(storage.pool()), storage.is_member());
        self.host.changed(Committed { pool, changes, is_replicated });
    }

    /// Submits a pending proposal to Raft, which forwards it to the leader. Without a leader it is dropped,
    /// and retried later.
    fn submit(&mut self, id: Uuid, now: Instant) {
        let Some(waiting) = self.pending.get_mut(&id) else { return };
        waiting.submitted_at = now;
        let proposal = Proposal { id, change: waiting.change.clone() };
        let bytes = serde_json::to_vec(&proposal).expect("a proposal always serializes");
        let members = |kind: ConfChangeType, peer| {
            let single = ConfChangeSingle { change_type: kind.into(), node_id: raft_id(peer) };
            ConfChangeV2 { changes: vec![single], ..ConfChangeV2::default() }
        };
        let outcome = match &waiting.change {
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
        if outcome.is_err() {
            tracing::debug!("the proposal was dropped: no leader accepts it");
        }
    }

    /// Resubmits proposals that may have been lost, and fails those that have timed out.
    fn check_pending(&mut self, now: Instant) {
        let has_leader = self.node.raft.leader_id != 0;
        let late: Vec<Uuid> = self
            .pending
            .iter()
            .filter(|(_, waiting)| now - waiting.proposed_at > COMMIT_TIMEOUT)
            .map(|(id, _)| *id)
            .collect();
        for id in late {
            if let Some(waiting) = self.pending.remove(&id) {
                let _ = waiting.reply.send(Err(self.no_majority()));
            }
        }
        let again: Vec<Uuid> = self
            .pending
            .iter()
            .filter(|(_, waiting)| has_leader && now - waiting.submitted_at > RESUBMIT_INTERVAL)
            .map(|(id, _)| *id)
            .collect();
        for id in again {
            self.submit(id, now);
        }
    }

    fn no_majority(&self) -> Refusal {
        let servers = self.node.store().voters().len();
        let state = match self.node.raft.state {
            StateRole::Leader => "too few of them have answered",
            _ if self.node.raft.leader_id != 0 => "the leader has not answered",
            _ => "no majority of them can be reached from here",
        };
        Refusal(format!(
            "The configuration cannot be changed now: the pool has {servers} servers, and {state}. Volumes are still served. \
             'gluster pool list' shows which servers are down."
        ))
    }
}
