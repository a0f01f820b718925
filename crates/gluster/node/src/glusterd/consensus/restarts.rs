//! Tests that a server that restarts alone, as after a power failure, knows every committed change.

use std::collections::HashMap;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gluster_engine::pool::{Change, Peer, Pool};
use uuid::Uuid;

use super::{Audience, Consensus, Kept, News, number};

/// Far longer than an election takes.
const PATIENCE: Duration = Duration::from_secs(60);

type Servers = Arc<Mutex<HashMap<u64, Arc<Consensus>>>>;

/// Delivers Raft messages directly to the other servers in this process.
struct Wires {
    own: u64,
    servers: Servers,
    news: Sender<Arc<Pool>>,
}

impl Audience for Wires {
    fn send(&self, to: u64, is_snapshot: bool, message: Vec<u8>) {
        let servers = self.servers.lock().expect("no panic");
        let has_arrived = servers.get(&to).is_some_and(|other| other.receive(&message).is_ok());
        if let Some(own) = servers.get(&self.own) {
            own.sent(to, has_arrived, is_snapshot);
        }
    }

    fn changed(&self, news: News) {
        let _ = self.news.send(news.pool);
    }
}

fn name(peer: Uuid, name: &str) -> Change {
    Change::NamePeer { peer, name: name.into() }
}

/// Restarts a server without its peers and returns the first configuration that it publishes.
fn comes_back(path: &Path, id: Uuid) -> Arc<Pool> {
    let kept = Kept::read(path, id).expect("a log").expect("a file");
    let (news, told) = channel();
    let consensus = Consensus::start(kept, Wires { own: number(id), servers: Servers::default(), news });
    let pool = told.recv_timeout(PATIENCE).expect("its configuration");
    consensus.expect("a thread").end();
    pool
}

#[test]
fn whoever_comes_back_alone_knows_what_was_agreed() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (a, b) = (Uuid::new_v4(), Uuid::new_v4());
    let path = |id: Uuid| folder.path().join(id.to_string());
    let servers = Servers::default();
    let begin = |id: Uuid, kept: Kept| {
        let (news, told) = channel();
        let consensus =
            Consensus::start(kept, Wires { own: number(id), servers: Arc::clone(&servers), news });
        let consensus = Arc::new(consensus.expect("a thread"));
        servers.lock().expect("no panic").insert(number(id), Arc::clone(&consensus));
        (consensus, told)
    };
    let (first, _) = begin(a, Kept::alone(&path(a), a));
    let (_second, told) = begin(b, Kept::waiting(&path(b), b, Pool::default()));
    first.propose(Change::AddPeer(Peer { id: b, names: vec!["b".into()] })).expect("b joins");
    first.propose(name(a, "agreed")).expect("a majority");
    let knows = |pool: &Pool| pool.peer_named("agreed").is_some();
    while !knows(&told.recv_timeout(PATIENCE).expect("the second server applies the change")) {}
    for (id, server) in [(a, "leads"), (b, "follows")] {
        assert!(knows(&comes_back(&path(id), id)), "the server that {server} has lost the change");
    }
}
