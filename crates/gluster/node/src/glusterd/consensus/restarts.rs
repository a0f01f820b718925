//! Tests that a server that restarts alone, as after a power failure, knows every committed change.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use gluster_engine::pool::{Change, Peer, Pool};
use parking_lot::Mutex;
use uuid::Uuid;

use super::{Committed, Consensus, Envelope, RaftHost, RaftStorage, raft_id};

/// How long the test waits for a server to publish a configuration. It is far longer than a Raft election
/// takes.
const TIMEOUT: Duration = Duration::from_secs(60);

type Servers = Arc<Mutex<HashMap<u64, Arc<Consensus>>>>;

/// Delivers Raft messages directly to the other servers in this process.
struct DirectHost {
    own: u64,
    servers: Servers,
    published: Sender<Arc<Pool>>,
}

impl RaftHost for DirectHost {
    fn send(&self, envelope: Envelope) {
        let servers = self.servers.lock();
        let has_arrived =
            servers.get(&envelope.to).is_some_and(|other| other.receive(&envelope.bytes).is_ok());
        if let Some(own) = servers.get(&self.own) {
            own.sent(&envelope, has_arrived);
        }
    }

    fn changed(&self, committed: Committed) {
        let _ = self.published.send(committed.pool);
    }
}

fn name(peer: Uuid, name: &str) -> Change {
    Change::NamePeer { peer, name: name.into() }
}

/// Restarts a glusterd's Raft thread from the log at `path`, without its peers, and returns the first pool
/// configuration that it reports as committed.
fn restart_alone(path: &Path, id: Uuid) -> Arc<Pool> {
    let storage = RaftStorage::read(path, id).expect("a log").expect("a file");
    let (published, receiver) = channel();
    let (consensus, thread) = Consensus::new(storage).expect("a log");
    thread.start(DirectHost { own: raft_id(id), servers: Servers::default(), published });
    let pool = receiver.recv_timeout(TIMEOUT).expect("its configuration");
    consensus.end();
    pool
}

#[test]
fn a_server_that_restarts_alone_knows_committed_changes() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let a = Uuid::new_v4();
    let b = Uuid::new_v4();
    let path = |id: Uuid| directory.path().join(id.to_string());
    let servers = Servers::default();
    let begin = |id: Uuid, storage: RaftStorage| {
        let (published, receiver) = channel();
        let (consensus, thread) = Consensus::new(storage).expect("a log");
        thread.start(DirectHost { own: raft_id(id), servers: Arc::clone(&servers), published });
        let consensus = Arc::new(consensus);
        servers.lock().insert(raft_id(id), Arc::clone(&consensus));
        (consensus, receiver)
    };
    let (first, _) = begin(a, RaftStorage::alone(&path(a), a, None));
    let (_second, receiver) = begin(b, RaftStorage::non_voter(&path(b), b, Pool::default()));
    first.propose(Change::AddPeer(Peer { id: b, names: vec!["b".into()] })).expect("b joins");
    first.propose(name(a, "agreed")).expect("a majority");
    let knows = |pool: &Pool| pool.peer_named("agreed").is_some();
    while !knows(&receiver.recv_timeout(TIMEOUT).expect("the second server applies the change")) {}
    for (id, server) in [(a, "leads"), (b, "follows")] {
        assert!(knows(&restart_alone(&path(id), id)), "the server that {server} has lost the change");
    }
}
