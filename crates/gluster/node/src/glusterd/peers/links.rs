//! Delivers Raft messages, with one thread, queue and connection per peer.

use std::collections::HashMap;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::{Link, RAFT};

/// The queue length per peer. Further messages are dropped, and Raft retransmits them.
const QUEUE: usize = 64;

/// After a failure, messages are dropped for this long. Most of them are heartbeats.
const PAUSE: Duration = Duration::from_millis(500);

/// The services that the delivery threads need from the daemon.
pub trait Ways: Send + Sync + 'static {
    /// Connects to the server with this Raft id.
    fn open(&self, number: u64) -> std::io::Result<Link>;

    /// Reports a failed delivery, or the outcome of a snapshot's.
    fn sent(&self, number: u64, has_arrived: bool, was_snapshot: bool);
}

type Queue = SyncSender<(bool, Vec<u8>)>;

/// The outgoing Raft message queues of all peers.
#[derive(Default)]
pub struct Links {
    queues: Mutex<HashMap<u64, Queue>>,
}

impl Links {
    /// Queues a message for the server with this Raft id. Never blocks: a full queue drops the message.
    pub fn send(&self, ways: &Arc<impl Ways>, number: u64, is_snapshot: bool, message: Vec<u8>) {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = queues.entry(number).or_insert_with(|| {
            let (sender, receiver) = sync_channel(QUEUE);
            let ways = Arc::clone(ways);
            std::thread::spawn(move || deliver(&*ways, number, &receiver));
            sender
        });
        if let Err(TrySendError::Full((was_snapshot, _))) = queue.try_send((is_snapshot, message)) {
            ways.sent(number, false, was_snapshot);
        }
    }

    /// Drops the queues of servers that have left the pool, which ends their threads.
    pub fn retain(&self, is_there: impl Fn(u64) -> bool) {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner).retain(|number, _| is_there(*number));
    }
}

fn deliver(ways: &impl Ways, number: u64, queue: &Receiver<(bool, Vec<u8>)>) {
    let mut link = None;
    let mut until: Option<Instant> = None;
    while let Ok((is_snapshot, message)) = queue.recv() {
        let has_arrived = if until.is_some_and(|until| Instant::now() < until) {
            false
        } else {
            let sent = match link.take() {
                Some(link) => Ok(link),
                None => ways.open(number),
            };
            let sent = sent.and_then(|mut open: Link| open.call(RAFT, &message).map(|_| open));
            until = sent.is_err().then(|| Instant::now() + PAUSE);
            if let Err(error) = &sent {
                tracing::debug!("server {number:x}: {error}");
            }
            link = sent.ok();
            link.is_some()
        };
        if !has_arrived || is_snapshot {
            ways.sent(number, has_arrived, is_snapshot);
        }
    }
}
