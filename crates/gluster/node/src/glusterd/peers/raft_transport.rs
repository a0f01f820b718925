//! Delivers Raft messages, with one thread, queue and connection per peer.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{PeerConnection, RAFT};

/// The queue length per peer. Further messages are dropped, and Raft retransmits them.
const QUEUE_LENGTH: usize = 64;

/// After a failed delivery to a peer, further Raft messages to it are dropped for this long. Most of them are
/// heartbeats.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The interface through which the threads that send Raft messages to other servers connect to them and
/// report the outcome to `glusterd`.
pub trait PeerConnector: Send + Sync + 'static {
    /// Connects to the server with this Raft id.
    fn open(&self, number: u64) -> std::io::Result<PeerConnection>;

    /// Reports that a Raft message to the server with this id was lost, or whether a snapshot has arrived
    /// there.
    fn sent(&self, number: u64, has_arrived: bool, was_snapshot: bool);
}

type Queue = SyncSender<(bool, Vec<u8>)>;

/// The outgoing Raft message queues of all peers.
#[derive(Default)]
pub struct RaftTransport {
    queues: Mutex<HashMap<u64, Queue>>,
}

impl RaftTransport {
    /// Queues a message for the server with this Raft id. Never blocks: a full queue drops the message.
    pub fn send(
        &self,
        connector: &Arc<impl PeerConnector>,
        raft_id: u64,
        is_snapshot: bool,
        message: Vec<u8>,
    ) {
        let mut queues = self.queues.lock();
        let queue = queues.entry(raft_id).or_insert_with(|| {
            let (sender, receiver) = sync_channel(QUEUE_LENGTH);
            let connector = Arc::clone(connector);
            std::thread::spawn(move || deliver(&*connector, raft_id, &receiver));
            sender
        });
        if let Err(TrySendError::Full((was_snapshot, _))) = queue.try_send((is_snapshot, message)) {
            connector.sent(raft_id, false, was_snapshot);
        }
    }

    /// Drops the queues of servers that have left the pool, which ends their threads.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.queues.lock().retain(|raft_id, _| is_member(*raft_id));
    }
}

fn deliver(connector: &impl PeerConnector, raft_id: u64, queue: &Receiver<(bool, Vec<u8>)>) {
    let mut link = None;
    let mut until: Option<Instant> = None;
    while let Ok((is_snapshot, message)) = queue.recv() {
        let has_arrived = if until.is_some_and(|until| Instant::now() < until) {
            false
        } else {
            let sent = match link.take() {
                Some(link) => Ok(link),
                None => connector.open(raft_id),
            };
            let sent = sent.and_then(|mut open: PeerConnection| open.call(RAFT, &message).map(|_| open));
            until = sent.is_err().then(|| Instant::now() + RECONNECT_DELAY);
            if let Err(error) = &sent {
                tracing::debug!("server {raft_id:x}: {error}");
            }
            link = sent.ok();
            link.is_some()
        };
        if !has_arrived || is_snapshot {
            connector.sent(raft_id, has_arrived, is_snapshot);
        }
    }
}
