//! The latest report of every node.
//!
//! One thread for each target asks it several times a second. The answer is empty unless the node has a new snapshot,
//! so it serves as a heartbeat that no slow daemon can delay.

mod client;
mod demand;
mod local;
mod peer;
mod share;
mod snapshot;
mod target;
mod tools;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use demand::Demand;
use local::Local;
use peer::Peer;
pub use peer::{Contact, Source};
pub use share::serve as share;
#[cfg(test)]
pub use snapshot::Snapshot;
pub use snapshot::{Finding, Notice, Report};
pub use target::{Target, brick_host, brick_path, host_of, labelled};

pub const SHARE_PORT: u16 = 9956;
pub const TARGETS_MAX: usize = 256;

/// How long a discovered node stays after the last node that answers has mentioned it.
const RETENTION: Duration = Duration::from_secs(600);

struct Entry {
    peer: Arc<Peer>,
    /// `None` for a target from the command line, which always stays.
    mentioned: Option<Instant>,
}

pub struct Collector {
    local: Arc<Local>,
    /// By the target's name. A peer's thread ends when its entry is removed.
    peers: Mutex<BTreeMap<String, Entry>>,
    default_port: u16,
    viewers: Demand,
    contact_changes: AtomicU64,
}

impl Collector {
    pub fn start(targets: Vec<Target>, default_port: u16) -> io::Result<Arc<Self>> {
        let (peers, viewers, contact_changes) = Default::default();
        let collector =
            Arc::new(Self { local: Local::start()?, peers, default_port, viewers, contact_changes });
        for target in targets {
            let name = target.name().to_owned();
            collector
                .peers
                .lock()
                .insert(name, Entry { peer: Peer::start(target, &collector), mentioned: None });
        }
        collector.discover();
        Ok(collector)
    }

    pub fn note_viewer(&self) {
        self.viewers.note();
        self.local.readers().note();
    }

    pub fn viewers(&self) -> &Demand {
        &self.viewers
    }

    /// How often a node has begun or ceased to answer.
    pub fn contact_changes(&self) -> u64 {
        self.contact_changes.load(Relaxed)
    }

    /// This node, then every target. Several may lead to the same node.
    pub fn sources(&self) -> Vec<Source> {
        let mut sources = vec![Source::local(self.local.report())];
        sources.extend(self.peers.lock().values().map(|entry| entry.peer.source()));
        sources
    }

    /// The newest report of the process that made `known`, by whichever address it came.
    fn newest(&self, known: Arc<Report>) -> Arc<Report> {
        (self.peers.lock().values().filter_map(|entry| entry.peer.report()))
            .filter(|other| other.snapshot().run == known.snapshot().run)
            .max_by_key(|other| other.snapshot().uptime_ms)
            .unwrap_or(known)
    }

    /// Starts to ask the nodes that the reports mention, and forgets those that are no longer mentioned.
    pub fn discover(self: &Arc<Self>) {
        let sources = self.sources();
        let mentioned: BTreeSet<Target> =
            (sources.iter().filter(|source| source.contact == Contact::Answering))
                .filter_map(|source| source.report.as_ref())
                .flat_map(|report| report.mentioned().iter().cloned())
                .collect();
        let mut peers = self.peers.lock();
        peers.retain(|_, entry| entry.mentioned.is_none_or(|at| at.elapsed() < RETENTION));
        for target in mentioned {
            let has_room = peers.len() < TARGETS_MAX;
            match peers.get_mut(target.name()) {
                // A name whose address has changed expires, and is then found again.
                Some(Entry { peer, mentioned: Some(at) }) if *peer.target() == target => *at = Instant::now(),
                None if has_room => {
                    let name = target.name().to_owned();
                    peers.insert(
                        name,
                        Entry { peer: Peer::start(target, self), mentioned: Some(Instant::now()) },
                    );
                }
                _ => {}
            }
        }
    }
}
