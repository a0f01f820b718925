//! Replicates the pool's configuration as a Raft log, so that servers never diverge and an absent server
//! catches up.
//!
//! One thread drives the `raft` crate: it feeds it messages and ticks, persists its state, and applies
//! committed entries. Every server applies the same changes in the same order and refuses the same ones.

#[cfg(test)]
mod agreement;
mod kept;
mod ready;
mod recovery;
#[cfg(test)]
mod restarts;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use gluster_engine::Refusal;
use gluster_engine::pool::{Change, Pool};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{Config, RawNode, SnapshotStatus, StateRole};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use kept::{Kept, write_whole};
pub use recovery::LogCopy;

/// The interval of Raft's logical clock.
const TICK: Duration = Duration::from_millis(200);

/// The election timeout in ticks. Raft randomizes it up to twice this value.
const ELECTION_TICKS: usize = 10;

/// The interval of the leader's heartbeats, in ticks.
const HEARTBEAT_TICKS: usize = 2;

/// How long a proposal may take to commit before its command fails.
const PATIENCE: Duration = Duration::from_secs(10);

/// A proposal that has not committed is sent again after this long, in case it was lost on its way to the
/// leader. If both copies commit, the second is refused or changes nothing.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// A server's Raft node id: the first half of its UUID, and never 0.
pub fn number(id: Uuid) -> u64 {
    id.as_u64_pair().0.max(1)
}

/// The payload of a log entry.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Proposal {
    /// Lets the proposing server match the committed entry to its waiting command.
    id: Uuid,
    change: Change,
}

impl Proposal {
    /// Decodes an entry. Returns `None` for the empty entry that a new leader appends.
    fn of(entry: &Entry) -> Option<Self> {
        let is_about_members = entry.get_entry_type() == EntryType::EntryConfChangeV2;
        let bytes = if is_about_members { &entry.context } else { &entry.data };
        if bytes.is_empty() {
            return None;
        }
        // Skipping the entry would make this server diverge permanently. It must be upgraded first.
        Some(serde_json::from_slice(bytes).unwrap_or_else(|error| {
            panic!("entry {} of the pool's log was written by a later release; upgrade this server: {error}", entry.index)
        }))
    }
}

/// An input to the Raft thread.
enum Event {
    Propose(Change, SyncSender<Result<(), Refusal>>),
    Message(Box<Message>),
    /// The delivery result of a message: its recipient, whether it arrived, and whether it was a snapshot.
    Sent(u64, bool, bool),
    /// Replaces this server's log, when it joins or leaves a pool.
    Become(Box<Kept>, SyncSender<()>),
    /// Requests a copy of the log.
    Copy(SyncSender<LogCopy>),
    End,
}

/// A new state of the configuration, with the changes that led to it.
#[derive(Debug)]
pub struct News {
    /// The complete configuration.
    pub pool: Arc<Pool>,
    /// The changes since the previous state. Empty at startup and after a snapshot.
    pub because: Vec<Change>,
    /// The state comes from the replicated log. Otherwise this server only found it in its store, and may
    /// serve the volumes but not write the store.
    pub is_agreed: bool,
}

/// The outputs of the Raft thread. The methods run on that thread and must not block.
pub trait Audience: Send + 'static {
    /// Sends an encoded Raft message to a server. The message may be lost.
    fn send(&self, to: u64, is_snapshot: bool, message: Vec<u8>);

    /// Reports a new state of the configuration.
    fn changed(&self, news: News);
}

/// A handle to the Raft thread.
#[derive(Debug)]
pub struct Consensus {
    events: Sender<Event>,
    has_leader: Arc<AtomicBool>,
    is_member: Arc<AtomicBool>,
}

impl Consensus {
    /// Applies the committed part of the stored log, reports the result to `host`, and starts the Raft
    /// thread.
    ///
    /// # Errors
    /// If Raft rejects the stored state.
    pub fn start(kept: Kept, audience: impl Audience) -> Result<Self, raft::Error> {
        let (sender, inbox) = channel();
        let has_leader = Arc::new(AtomicBool::new(false));
        let is_member = Arc::new(AtomicBool::new(kept.is_member()));
        let mut member = Member {
            node: node(kept)?,
            waiting: HashMap::new(),
            audience: Box::new(audience),
            has_leader: Arc::clone(&has_leader),
            is_member: Arc::clone(&is_member),
        };
        // Apply all committed entries before serving anything, so that no component acts on an outdated
        // configuration.
        member.settle();
        member.tell(Vec::new());
        std::thread::Builder::new()
            .name("consensus".into())
            .spawn(move || member.run(&inbox))
            .expect("cannot start the Raft thread");
        Ok(Self { events: sender, has_leader, is_member })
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
    ///
    /// # Errors
    /// If the message cannot be decoded.
    pub fn receive(&self, message: &[u8]) -> Result<(), protobuf::ProtobufError> {
        let message = Message::parse_from_bytes(message)?;
        let _ = self.events.send(Event::Message(Box::new(message)));
        Ok(())
    }

    /// Reports to Raft whether a message reached its recipient.
    pub fn sent(&self, to: u64, has_arrived: bool, was_snapshot: bool) {
        let _ = self.events.send(Event::Sent(to, has_arrived, was_snapshot));
    }

    /// Replaces this server's log, and waits until the new one is in use.
    pub fn become_member(&self, kept: Kept) {
        let (reply, done) = sync_channel(1);
        let _ = self.events.send(Event::Become(Box::new(kept), reply));
        let _ = done.recv();
    }

    /// A copy of this server's log, or `None` if it is not a voter.
    pub fn copy(&self) -> Option<LogCopy> {
        let (reply, copy) = sync_channel(1);
        let _ = self.events.send(Event::Copy(reply));
        copy.recv().ok()
    }

    /// Whether this server currently knows a leader.
    pub fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Acquire)
    }

    /// Whether this server is a voter. Otherwise it is waiting to be adopted or added to a pool.
    pub fn is_member(&self) -> bool {
        self.is_member.load(Ordering::Acquire)
    }

    /// Tells the Raft thread to exit.
    pub fn end(&self) {
        let _ = self.events.send(Event::End);
    }
}

/// A proposal whose command is waiting for the result.
struct Waiting {
    change: Change,
    since: Instant,
    asked: Instant,
    reply: SyncSender<Result<(), Refusal>>,
}

/// The state of the Raft thread.
struct Member {
    node: RawNode<Kept>,
    waiting: HashMap<Uuid, Waiting>,
    audience: Box<dyn Audience>,
    has_leader: Arc<AtomicBool>,
    is_member: Arc<AtomicBool>,
}

fn node(kept: Kept) -> Result<RawNode<Kept>, raft::Error> {
    let config = Config {
        id: kept.number,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        applied: kept.applied(),
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 64,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    let is_alone = kept.is_alone();
    let mut node = RawNode::new(&config, kept, &slog::Logger::root(slog::Discard, slog::o!()))?;
    if is_alone {
        node.campaign()?;
    }
    Ok(node)
}

impl Member {
    fn run(mut self, inbox: &Receiver<Event>) {
        self.has_leader.store(self.node.raft.leader_id != 0, Ordering::Release);
        let mut tick = Instant::now() + TICK;
        loop {
            // The leader of a single-server pool sends no heartbeats, so it needs no ticks.
            let is_idle = self.node.store().is_alone() && self.node.raft.state == StateRole::Leader;
            let event = if is_idle && self.waiting.is_empty() {
                inbox.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                inbox.recv_timeout(tick.saturating_duration_since(Instant::now()))
            };
            match event {
                Ok(Event::End) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(event) => self.take(event, Instant::now()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            let now = Instant::now();
            if now >= tick {
                self.node.tick();
                self.look_after_waiting(now);
                tick = now + TICK;
            }
            self.settle();
            self.has_leader.store(self.node.raft.leader_id != 0, Ordering::Release);
        }
    }

    fn take(&mut self, event: Event, now: Instant) {
        match event {
            Event::Propose(_, reply) if !self.node.store().is_member() => {
                let _ = reply.send(Refusal::new(
                    "These volumes belong to GlusterFS's glusterd, and are only served here. When all servers of the pool run \
                     this glusterd, 'gluster adopt' on one of them takes the pool over",
                ));
            }
            Event::Propose(change, reply) => {
                let id = Uuid::new_v4();
                self.waiting.insert(id, Waiting { change, since: now, asked: now, reply });
                self.ask(id, now);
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
            Event::Sent(to, has_arrived, was_snapshot) => {
                if !has_arrived {
                    self.node.report_unreachable(to);
                }
                if was_snapshot {
                    let status = if has_arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                    self.node.report_snapshot(to, status);
                }
            }
            Event::Become(kept, reply) => {
                match node(*kept) {
                    Ok(node) => {
                        self.node = node;
                        self.keep();
                    }
                    Err(error) => tracing::error!("cannot switch to the new Raft log: {error}"),
                }
                self.tell(Vec::new());
                let _ = reply.send(());
            }
            Event::Copy(reply) if self.node.store().is_member() => {
                let _ = reply.send(self.copy());
            }
            Event::Copy(_) | Event::End => {}
        }
    }

    fn tell(&self, because: Vec<Change>) {
        let kept = self.node.store();
        self.is_member.store(kept.is_member(), Ordering::Release);
        let (pool, is_agreed) = (Arc::clone(&kept.pool), kept.is_member());
        self.audience.changed(News { pool, because, is_agreed });
    }

    /// Submits a pending proposal to Raft, which forwards it to the leader. Without a leader it is dropped,
    /// and retried later.
    fn ask(&mut self, id: Uuid, now: Instant) {
        let Some(waiting) = self.waiting.get_mut(&id) else { return };
        waiting.asked = now;
        let proposal = Proposal { id, change: waiting.change.clone() };
        let bytes = serde_json::to_vec(&proposal).expect("a proposal always serializes");
        let members = |kind, peer| {
            let mut single = ConfChangeSingle { node_id: number(peer), ..ConfChangeSingle::default() };
            single.set_change_type(kind);
            ConfChangeV2 { changes: vec![single].into(), ..ConfChangeV2::default() }
        };
        let outcome = match &waiting.change {
            Change::AddPeer(peer) => {
                self.node.propose_conf_change(bytes, members(ConfChangeType::AddNode, peer.id))
            }
            Change::RemovePeer { peer } => {
                self.node.propose_conf_change(bytes, members(ConfChangeType::RemoveNode, *peer))
            }
            _ => self.node.propose(Vec::new(), bytes),
        };
        if outcome.is_err() {
            tracing::debug!("the proposal was dropped: no leader accepts it");
        }
    }

    /// Resubmits proposals that may have been lost, and fails those that have timed out.
    fn look_after_waiting(&mut self, now: Instant) {
        let has_leader = self.node.raft.leader_id != 0;
        let late: Vec<Uuid> = self
            .waiting
            .iter()
            .filter(|(_, waiting)| now - waiting.since > PATIENCE)
            .map(|(id, _)| *id)
            .collect();
        for id in late {
            if let Some(waiting) = self.waiting.remove(&id) {
                let _ = waiting.reply.send(Err(self.no_majority()));
            }
        }
        let again: Vec<Uuid> = self
            .waiting
            .iter()
            .filter(|(_, waiting)| has_leader && now - waiting.asked > ASK_AGAIN)
            .map(|(id, _)| *id)
            .collect();
        for id in again {
            self.ask(id, now);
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
