//! The pool's configuration as one log, replicated by Raft: whoever was away catches up, and no two servers ever disagree.
//!
//! The library `raft` decides; here is one thread that gives it messages and time, keeps what it says on the disk, and applies what the
//! majority has taken. Every server applies the same changes in the same order and refuses the same ones.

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

/// One tick of Raft's clock.
const TICK: Duration = Duration::from_millis(200);

/// Ticks without a leader before another one is chosen; up to twice as many, by chance.
const ELECTION_TICKS: usize = 10;

/// Ticks between two signs of life of the leader.
const HEARTBEAT_TICKS: usize = 2;

/// How long a change may take until its majority has it.
const PATIENCE: Duration = Duration::from_secs(10);

/// A change that got lost on its way to the leader is asked for again after this long. If it did not get lost after all, the second one
/// is refused or changes nothing.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// The number by which Raft knows a server: the first half of its identifier.
pub fn number(id: Uuid) -> u64 {
    id.as_u64_pair().0.max(1)
}

/// What is written into the log.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Proposal {
    /// By which its author knows it again.
    id: Uuid,
    change: Change,
}

impl Proposal {
    /// What an entry says; none, if a new leader has begun with it.
    fn of(entry: &Entry) -> Option<Self> {
        let is_about_members = entry.get_entry_type() == EntryType::EntryConfChangeV2;
        let bytes = if is_about_members { &entry.context } else { &entry.data };
        if bytes.is_empty() {
            return None;
        }
        // A server that skipped a change would disagree for ever: it has to be updated first.
        Some(serde_json::from_slice(bytes).unwrap_or_else(|error| {
            panic!("entry {} of the pool's log is of a later release: {error}", entry.index)
        }))
    }
}

/// What the thread is told.
enum Event {
    Propose(Change, SyncSender<Result<(), Refusal>>),
    Message(Box<Message>),
    /// Whether a message has reached its server, and whether it was a snapshot.
    Sent(u64, bool, bool),
    /// Another log replaces this one.
    Become(Box<Kept>, SyncSender<()>),
    /// A copy of the log is wanted.
    Copy(SyncSender<LogCopy>),
    End,
}

/// A configuration, and how it came about.
#[derive(Debug)]
pub struct News {
    /// All of it.
    pub pool: Arc<Pool>,
    /// What has changed; nothing is told after a time of absence.
    pub because: Vec<Change>,
    /// The servers have agreed on it; otherwise it is what this one found, and nothing may follow from it but that volumes are served.
    pub is_agreed: bool,
}

/// What the thread tells.
pub trait Audience: Send + 'static {
    /// A message for a server. It may get lost.
    fn send(&self, to: u64, is_snapshot: bool, message: Vec<u8>);

    /// The configuration is another one now.
    fn changed(&self, news: News);
}

/// The way to the thread.
#[derive(Debug)]
pub struct Consensus {
    events: Sender<Event>,
    has_leader: Arc<AtomicBool>,
    is_member: Arc<AtomicBool>,
}

impl Consensus {
    /// Starts the thread.
    ///
    /// # Errors
    /// If what is kept does not make a log.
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
        // What was agreed upon before is known before anybody asks: nobody acts on what was true once.
        member.settle();
        member.tell(Vec::new());
        std::thread::Builder::new()
            .name("consensus".into())
            .spawn(move || member.run(&inbox))
            .expect("a thread more");
        Ok(Self { events: sender, has_leader, is_member })
    }

    /// Asks for a change and waits for its fate.
    ///
    /// # Errors
    /// If it is refused, or no majority takes it.
    pub fn propose(&self, change: Change) -> Result<(), Refusal> {
        let (reply, outcome) = sync_channel(1);
        let _ = self.events.send(Event::Propose(change, reply));
        outcome.recv().unwrap_or_else(|_| Refusal::new("glusterd is ending"))
    }

    /// Takes a message of another server.
    ///
    /// # Errors
    /// If it is none.
    pub fn receive(&self, message: &[u8]) -> Result<(), protobuf::ProtobufError> {
        let message = Message::parse_from_bytes(message)?;
        let _ = self.events.send(Event::Message(Box::new(message)));
        Ok(())
    }

    /// Tells what became of a message.
    pub fn sent(&self, to: u64, has_arrived: bool, was_snapshot: bool) {
        let _ = self.events.send(Event::Sent(to, has_arrived, was_snapshot));
    }

    /// Goes on with another log.
    pub fn become_member(&self, kept: Kept) {
        let (reply, done) = sync_channel(1);
        let _ = self.events.send(Event::Become(Box::new(kept), reply));
        let _ = done.recv();
    }

    /// This server's log; none while it is no member.
    pub fn copy(&self) -> Option<LogCopy> {
        let (reply, copy) = sync_channel(1);
        let _ = self.events.send(Event::Copy(reply));
        copy.recv().ok()
    }

    /// Whether somebody leads, as far as this server knows.
    pub fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Acquire)
    }

    /// Whether this server has a say in what it serves: otherwise it waits for a pool's leader.
    pub fn is_member(&self) -> bool {
        self.is_member.load(Ordering::Acquire)
    }

    /// Ends the thread.
    pub fn end(&self) {
        let _ = self.events.send(Event::End);
    }
}

/// Somebody waits for a change.
struct Waiting {
    change: Change,
    since: Instant,
    asked: Instant,
    reply: SyncSender<Result<(), Refusal>>,
}

/// This server as one of the log's.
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
            // Who leads a pool of one has nobody to give signs of life to.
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
                    "These volumes are those of GlusterFS's own glusterd, and are only served here. When the pool's servers all run \
                     this glusterd, 'gluster adopt' on one of them takes the pool over",
                ));
            }
            Event::Propose(change, reply) => {
                let id = Uuid::new_v4();
                self.waiting.insert(id, Waiting { change, since: now, asked: now, reply });
                self.ask(id, now);
            }
            // The leader remembers a log that this server has lost. The library would panic.
            Event::Message(message)
                if message.get_msg_type() == MessageType::MsgHeartbeat
                    && message.commit > self.node.raft.raft_log.last_index() => {}
            Event::Message(message) => {
                let from = message.from;
                if let Err(error) = self.node.step(*message) {
                    tracing::debug!("message of {from:x}: {error}");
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
                    Err(error) => tracing::error!("the new log cannot be used: {error}"),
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

    /// Gives a change to Raft, which brings it to the leader. Without one it cannot be taken now.
    fn ask(&mut self, id: Uuid, now: Instant) {
        let Some(waiting) = self.waiting.get_mut(&id) else { return };
        waiting.asked = now;
        let proposal = Proposal { id, change: waiting.change.clone() };
        let bytes = serde_json::to_vec(&proposal).expect("plain data");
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
            tracing::debug!("no leader takes changes now");
        }
    }

    /// Asks again for changes that got lost, and gives up those that wait too long.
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
            _ if self.node.raft.leader_id != 0 => "the leading one has not answered",
            _ => "no majority of them can be reached from here",
        };
        Refusal(format!(
            "The configuration cannot be changed now: the pool has {servers} servers, and {state}. Volumes go on being served. \
             'gluster pool list' shows who is missing."
        ))
    }
}
