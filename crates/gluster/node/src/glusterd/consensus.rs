//! Replicates the pool's configuration as a Raft log, so that servers never diverge and an absent server
//! catches up.
//!
//! One thread drives the `raft` crate: it feeds it messages and ticks, persists its state, and applies
//! committed entries. Every server applies the same changes in the same order and refuses the same ones.

#[cfg(test)]
mod agreement;
mod catching_up;
mod proposals;
mod ready;
mod recovery;
mod refounding;
#[cfg(test)]
mod restarts;
mod storage;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gluster_api::{Refusal, outcome};
use gluster_engine::pool::{Change, Pool};
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{Config, RawNode, SnapshotStatus, StateRole};
use serde::{Deserialize, Serialize};
use threads::Instant;
use threads::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use uuid::Uuid;

use catching_up::CatchUp;
pub use proposals::Premise;
use proposals::{COMMIT_TIMEOUT, Proposals};
pub use recovery::LogCopy;
pub use storage::RaftStorage;

/// The interval of Raft's logical clock.
const TICK: Duration = Duration::from_millis(200);

/// The election timeout in ticks. Raft randomizes it up to twice this value.
const ELECTION_TICKS: usize = 10;

/// The interval of the leader's heartbeats, in ticks.
const HEARTBEAT_TICKS: usize = 2;

/// How long a command waits for the latest configuration before it uses the one that this server has.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// The index of the entry that this one must follow. Servers of protocol 0 name none.
    #[serde(default)]
    basis: Option<u64>,
}

/// The part of an entry that holds its [`Proposal`].
fn payload(entry: &Entry) -> &[u8] {
    let is_about_members = entry.get_entry_type() == EntryType::EntryConfChangeV2;
    if is_about_members || entry.data.is_empty() { &entry.context } else { &entry.data }
}

impl Proposal {
    /// Decodes the configuration change in a Raft log entry. Returns `None` for the empty entry that a new
    /// leader appends.
    fn decode(entry: &Entry) -> Option<Self> {
        let bytes = payload(entry);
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

/// The channel on which a command waits for the Raft thread.
type Reply = Sender<Result<(), Refusal>>;

/// An input to the Raft thread.
enum Event {
    Propose(Change, Option<Premise>, Reply),
    CatchUp(Duration, Reply),
    Message(Box<Message>),
    Sent {
        to: u64,
        has_arrived: bool,
        was_snapshot: bool,
    },
    /// Replaces this server's log, when it joins or leaves a pool.
    ReplaceLog(Box<RaftStorage>, Sender<()>),
    Copy(Sender<LogCopy>),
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

    /// Reports each accepted change with its index in the log, before the version that has it.
    fn applied(&self, _index: u64, _change: &Change, _pool: &Pool) {}
}

/// A handle to the thread with which `glusterd` replicates the trusted pool's configuration through Raft.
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
        let mut driver = RaftDriver::new(node, Box::new(host), has_leader, is_member);
        // Apply all committed entries before serving anything, so that no component acts on an outdated
        // configuration.
        driver.work(Instant::now());
        driver.publish(Vec::new());
        threads::spawn_named("consensus", move || driver.run(&inbox)).expect("cannot start the Raft thread");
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
    /// If the change is refused, or does not commit in time. It then never takes effect, unless
    /// [`outcome::is_unknown`] holds for the error.
    pub fn propose(&self, change: Change) -> Result<(), Refusal> {
        self.propose_if(change, None)
    }

    /// Like [`Self::propose`], but the change takes effect only on a configuration that satisfies the `premise`.
    pub fn propose_if(&self, change: Change, premise: Option<Premise>) -> Result<(), Refusal> {
        // A change that is sent into a pool without a majority stays in doubt until that returns.
        self.catch_up()?;
        let (reply, result) = channel();
        let _ = self.events.send(Event::Propose(change, premise, reply));
        result.recv().unwrap_or_else(|_| {
            let advice = "After its start, 'gluster volume info' and 'gluster pool list' show the outcome";
            Err(outcome::unknown("glusterd is shutting down", advice))
        })
    }

    /// Waits until this server has applied every change that is committed.
    ///
    /// # Errors
    /// If the pool cannot be changed from here now.
    pub fn catch_up(&self) -> Result<(), Refusal> {
        self.catch_up_within(COMMIT_TIMEOUT)
    }

    /// Catches up if that is possible without much delay.
    pub fn refresh(&self) {
        if self.has_leader() {
            let _ = self.catch_up_within(REFRESH_TIMEOUT);
        }
    }

    fn catch_up_within(&self, timeout: Duration) -> Result<(), Refusal> {
        let (reply, result) = channel();
        let _ = self.events.send(Event::CatchUp(timeout, reply));
        result.recv().unwrap_or_else(|_| Refusal::new("glusterd is shutting down"))
    }

    /// Commits a change without effect. Every change that any server has submitted before is then either applied
    /// here, or will never take effect.
    ///
    /// # Errors
    /// If the pool cannot be changed from here now.
    pub fn settle(&self, pool: &Pool) -> Result<(), Refusal> {
        let confirmed = pool.peers.iter().map(|peer| peer.id).collect();
        self.propose(Change::RaiseProtocol { protocol: 0, confirmed })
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
        let (reply, done) = channel();
        let _ = self.events.send(Event::ReplaceLog(Box::new(storage), reply));
        let _ = done.recv();
    }

    /// A copy of this server's log, or `None` if it is not a voter.
    pub fn copy_log(&self) -> Option<LogCopy> {
        let (reply, copy) = channel();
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

/// The state of the Raft thread.
struct RaftDriver {
    node: RawNode<RaftStorage>,
    proposals: Proposals,
    catch_ups: Vec<CatchUp>,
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
    fn new(
        node: RawNode<RaftStorage>,
        host: Box<dyn RaftHost>,
        has_leader: Arc<AtomicBool>,
        is_member: Arc<AtomicBool>,
    ) -> Self {
        Self { node, proposals: Proposals::default(), catch_ups: Vec::new(), host, has_leader, is_member }
    }

    fn run(mut self, inbox: &Receiver<Event>) {
        let mut tick = Instant::now() + TICK;
        loop {
            // The leader of a single-server pool sends no heartbeats, so it needs no ticks.
            let is_idle = self.node.store().is_alone() && self.node.raft.state == StateRole::Leader;
            let event = if is_idle && self.proposals.is_empty() && self.catch_ups.is_empty() {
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
                self.tick();
                tick = now + TICK;
            }
            self.work(now);
        }
    }

    fn tick(&mut self) {
        // The library would draw the timeout from a generator that a simulation cannot seed.
        if self.node.raft.election_elapsed == 0 {
            let extra = threads::random() as usize % ELECTION_TICKS;
            self.node.raft.set_randomized_election_timeout(ELECTION_TICKS + extra);
        }
        self.node.tick();
    }

    /// Does all that is possible before the next event.
    fn work(&mut self, now: Instant) {
        loop {
            self.process_ready(now);
            self.has_leader.store(self.node.raft.leader_id != 0, Ordering::Release);
            self.advance_catch_ups(now);
            self.advance_proposals(now);
            if !self.node.has_ready() {
                return;
            }
        }
    }

    fn handle_event(&mut self, event: Event, now: Instant) {
        match event {
            Event::Propose(.., reply) | Event::CatchUp(_, reply) if !self.node.store().is_member() => {
                let _ = reply.send(Refusal::new(
                    "These volumes belong to GlusterFS's glusterd, and are only served here. When all servers of the pool run \
                     this glusterd, 'gluster adopt' on one of them takes the pool over",
                ));
            }
            Event::Propose(change, premise, reply) => self.proposals.add(change, premise, reply, now),
            Event::CatchUp(timeout, reply) => self.catch_ups.push(CatchUp::new(reply, now + timeout)),
            Event::Message(message) if self.is_from_former_log(&message) => {}
            Event::Message(message)
                if message.get_msg_type() == MessageType::MsgPropose
                    && message.entries.iter().any(|entry| self.is_overtaken(entry)) => {}
            // The leader assumes entries that this server has lost. The library would panic.
            Event::Message(message)
                if message.get_msg_type() == MessageType::MsgHeartbeat
                    && message.commit > self.node.raft.raft_log.last_index() =>
            {
                self.request_lost_entries(&message);
            }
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
                        self.proposals.lose_track();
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
        let pool = Arc::clone(storage.pool());
        let is_replicated = storage.is_member();
        self.host.changed(Committed { pool, changes, is_replicated });
    }
}
