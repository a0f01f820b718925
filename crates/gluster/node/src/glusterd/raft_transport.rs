//! Delivers Raft messages, with one thread, queue and connection per peer.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use threads::{Instant, Mutex};

use super::bounded_queue::{BoundedQueue, Items};
use super::consensus::{Consensus, Envelope};
use super::peer_client::PeerClient;
use super::peers::{PeerConnection, RAFT};

/// The queue length per peer. Further messages are dropped, and Raft retransmits them.
const QUEUE_LENGTH: usize = 64;

/// After a failed delivery to a peer, further Raft messages to it are dropped for this long. Most of them are
/// heartbeats.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The outgoing Raft message queues of all peers.
pub struct RaftTransport {
    consensus: Arc<Consensus>,
    client: Arc<PeerClient>,
    queues: Mutex<BTreeMap<u64, BoundedQueue<Envelope>>>,
}

impl RaftTransport {
    pub fn new(consensus: Arc<Consensus>, client: Arc<PeerClient>) -> Self {
        Self { consensus, client, queues: Mutex::default() }
    }

    /// Never blocks: a full queue drops the message.
    pub fn send(&self, envelope: Envelope) {
        let mut queues = self.queues.lock();
        let queue = queues.entry(envelope.to).or_insert_with(|| {
            let (sender, receiver) = BoundedQueue::new(QUEUE_LENGTH);
            let consensus = Arc::clone(&self.consensus);
            let client = Arc::clone(&self.client);
            threads::spawn(move || deliver(&consensus, &client, receiver));
            sender
        });
        if let Err(dropped) = queue.push(envelope) {
            self.consensus.sent(&dropped, false);
        }
    }

    /// Drops the queues of servers that have left the pool, which ends their threads.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.queues.lock().retain(|peer_raft_id, _| is_member(*peer_raft_id));
    }
}

fn deliver(consensus: &Consensus, client: &PeerClient, queue: Items<Envelope>) {
    let mut link = None;
    let mut until: Option<Instant> = None;
    let mut was_obsolete = false;
    for envelope in queue {
        let has_arrived = if until.is_some_and(|until| Instant::now() < until) {
            false
        } else {
            let sent = match link.take() {
                Some(link) => Ok(link),
                None => client.connect(envelope.to),
            };
            let sent =
                sent.and_then(|mut open: PeerConnection| open.call(RAFT, &envelope.bytes).map(|_| open));
            until = sent.is_err().then(|| Instant::now() + RECONNECT_DELAY);
            match &sent {
                Ok(_) => was_obsolete = false,
                Err(error) if error.kind() == ErrorKind::Unsupported && !was_obsolete => {
                    was_obsolete = true;
                    tracing::warn!("server {:x} does not take part in the pool: {error}", envelope.to);
                }
                Err(error) => tracing::debug!("server {:x}: {error}", envelope.to),
            }
            link = sent.ok();
            link.is_some()
        };
        if !has_arrived || envelope.is_snapshot {
            consensus.sent(&envelope, has_arrived);
        }
    }
}
