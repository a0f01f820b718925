//! Tracks which peers and bricks are up. Peers are polled in the background, so that a status report waits
//! only briefly for the network.

use std::collections::HashMap;
use std::io::ErrorKind::{TimedOut, WouldBlock};
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Refusal, Volume, VolumeState};
use gluster_engine::pool::Pool;
use threads::{Instant, Mutex};
use uuid::Uuid;

use super::consensus::{Consensus, raft_id};
use super::local_server::LocalServer;
use super::peer_client::PeerClient;
use super::peers::{PeerReply, PeerRequest};
use super::processes::Processes;
use super::workers::Wake;

/// The interval at which glusterd asks each peer whether it is up and which of its bricks are down.
const INTERVAL: Duration = Duration::from_secs(2);

/// A peer that takes longer to reply counts as down.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a status report waits for new polls, before it makes do with the last ones.
const UPDATE_TIMEOUT: Duration = Duration::from_millis(300);

const UPDATE_POLL: Duration = Duration::from_millis(1);

/// How long a server that is being admitted delays its answer to a poll, while it waits for the pool's log.
const ADMISSION_GRACE: Duration = Duration::from_secs(3);

const ADMISSION_POLL: Duration = Duration::from_millis(50);

/// How long bricks and self-heal daemons may take to start after a configuration change before they are
/// reported as down.
const START_GRACE: Duration = Duration::from_secs(30);

/// The latest poll results for all peers.
pub struct PeerMonitor {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    processes: Arc<Processes>,
    client: Arc<PeerClient>,
    state: Mutex<MonitorState>,
}

#[derive(Default)]
struct MonitorState {
    peers: HashMap<Uuid, PeerPoll>,
    /// The latest pool configuration for which this server has finished starting the bricks and self-heal
    /// daemons.
    reconciled: Arc<Pool>,
    changed: Option<Instant>,
}

#[derive(Default)]
struct PeerPoll {
    /// When glusterd sent this peer the status request that is still unanswered, if there is one.
    sent_at: Option<Instant>,
    has_failed: bool,
    has_timed_out: bool,
    /// Why the last poll failed, if that was because of TLS.
    tls_error: Option<tls::Error>,
    /// Why the peer has refused the last poll.
    refusal: Option<Refusal>,
    is_encrypted: Option<bool>,
    down_bricks: Vec<String>,
}

impl PeerMonitor {
    pub fn new(
        local: Arc<LocalServer>,
        consensus: Arc<Consensus>,
        processes: Arc<Processes>,
        client: Arc<PeerClient>,
    ) -> Self {
        Self { local, consensus, processes, client, state: Mutex::default() }
    }

    /// Records that the pool's configuration has changed. For a while after that, processes that have yet to
    /// start are not reported as down.
    pub fn pool_changed(&self) {
        self.state.lock().changed = Some(Instant::now());
    }

    /// Records that this server has finished starting the bricks and self-heal daemons that the configuration
    /// `pool` requires. From now on, any of them that is not running counts as down.
    pub fn record_reconciled(&self, pool: &Arc<Pool>) {
        self.state.lock().reconciled = Arc::clone(pool);
    }

    /// The latest configuration that this server's files and processes follow.
    pub fn reconciled(&self) -> Arc<Pool> {
        Arc::clone(&self.state.lock().reconciled)
    }

    /// Whether a request to the peer is likely to end only with a timeout.
    pub fn is_silent(&self, server: Uuid) -> bool {
        self.state.lock().peers.get(&server).is_some_and(|peer| {
            peer.has_timed_out || peer.sent_at.is_some_and(|at| at.elapsed() > REPLY_TIMEOUT)
        })
    }

    /// Whether a brick or self-heal daemon of `volume` should be running by now, and so counts as down if it
    /// is not. `needs` tells whether a given configuration of the volume requires that process.
    pub fn is_due(&self, volume: &Volume, needs: impl Fn(&Volume) -> bool) -> bool {
        let state = self.state.lock();
        let is_late = state.changed.is_none_or(|at| at.elapsed() > START_GRACE);
        needs(volume) && (is_late || state.reconciled.volume(&volume.name).is_ok_and(needs))
    }

    /// Why TLS with a peer failed at the last poll, if it did.
    pub fn tls_error(&self, server: Uuid) -> Option<tls::Error> {
        self.state.lock().peers.get(&server)?.tls_error.clone()
    }

    /// Why a peer has refused the last poll, if it has.
    pub fn refusal(&self, server: Uuid) -> Option<Refusal> {
        self.state.lock().peers.get(&server)?.refusal.clone()
    }

    /// Whether the last poll of a peer used TLS. `None` if it got no reply.
    pub fn is_encrypted(&self, server: Uuid) -> Option<bool> {
        self.state.lock().peers.get(&server)?.is_encrypted
    }

    /// The bricks that a peer last reported as down, or `None` if the peer does not reply.
    pub fn down_bricks(&self, server: Uuid) -> Option<Vec<String>> {
        let mut state = self.state.lock();
        let peer = state.peers.entry(server).or_default();
        let is_down = peer.has_failed || peer.sent_at.is_some_and(|at| at.elapsed() > REPLY_TIMEOUT);
        (!is_down).then(|| peer.down_bricks.clone())
    }

    pub fn poll_all(self: &Arc<Self>) -> Wake {
        self.start_polls();
        observe::refresh();
        Wake::After(INTERVAL)
    }

    /// Polls the peers now, so that a status shows what a command has just done to their bricks.
    pub fn update(self: &Arc<Self>) {
        let start = Instant::now();
        self.start_polls();
        let is_awaited = |peer: &PeerPoll| {
            !peer.has_timed_out && peer.sent_at.is_some_and(|at| at.elapsed() < UPDATE_TIMEOUT)
        };
        while start.elapsed() < UPDATE_TIMEOUT && self.state.lock().peers.values().any(is_awaited) {
            threads::sleep(UPDATE_POLL);
        }
    }

    /// Polls each peer that has answered its last poll.
    fn start_polls(self: &Arc<Self>) {
        let pool = self.local.pool();
        let is_member = self.consensus.is_member();
        let mut state = self.state.lock();
        state.peers.retain(|id, _| pool.peer(*id).is_some());
        for id in pool.peers.iter().map(|peer| peer.id).filter(|id| is_member && *id != self.local.id) {
            state.peers.entry(id).or_default().sent_at.get_or_insert_with(|| {
                let monitor = Arc::clone(self);
                threads::spawn(move || monitor.poll(id));
                Instant::now()
            });
        }
    }

    fn poll(&self, server: Uuid) {
        let reply = self
            .client
            .connect(raft_id(server))
            .and_then(|mut link| Ok((link.request(&PeerRequest::DownBricks)?, link.is_encrypted())));
        let peer = match reply {
            Ok((PeerReply::Bricks(down_bricks), is_encrypted)) => {
                PeerPoll { down_bricks, is_encrypted: Some(is_encrypted), ..PeerPoll::default() }
            }
            Ok((PeerReply::Refused(refusal), _)) => {
                PeerPoll { has_failed: true, refusal: Some(refusal), ..PeerPoll::default() }
            }
            failed => {
                let error = failed.err();
                let has_timed_out =
                    error.as_ref().is_some_and(|why| matches!(why.kind(), TimedOut | WouldBlock));
                let tls_error = error.and_then(|why| tls::Error::within(&why).cloned());
                PeerPoll { has_failed: true, has_timed_out, tls_error, ..PeerPoll::default() }
            }
        };
        let known = self.tls_error(server).map(|why| why.to_string());
        if let Some(why) = peer.tls_error.as_ref().filter(|why| Some(why.to_string()) != known)
            && let Some(other) = self.local.pool().peer(server)
        {
            tracing::warn!("no TLS connection with glusterd on {}: {why}", other.name());
        }
        let before = self.down_bricks(server);
        self.state.lock().peers.insert(server, peer);
        if self.down_bricks(server) != before {
            observe::refresh();
        }
    }

    /// Answers another server's poll. Without the pool's log, this server cannot know which of its bricks should run.
    pub fn answer_poll(&self) -> PeerReply {
        let until = Instant::now() + ADMISSION_GRACE;
        while !self.consensus.is_member() {
            if Instant::now() >= until {
                return PeerReply::Refused(Refusal("it lacks the pool's configuration".into()));
            }
            threads::sleep(ADMISSION_POLL);
        }
        PeerReply::Bricks(self.local_down_bricks(&self.local.pool()))
    }

    /// This server's bricks that should be running and are not.
    pub fn local_down_bricks(&self, pool: &Pool) -> Vec<String> {
        let own = pool
            .volumes
            .iter()
            .flat_map(|volume| self.local.bricks(volume).map(move |brick| (volume, brick)));
        let down = own.filter(|(volume, brick)| {
            self.is_due(volume, |volume| {
                volume.state == VolumeState::Started && volume.bricks.contains(brick)
            }) && self.processes.brick(&volume.name, brick).is_none()
        });
        down.map(|(_, brick)| brick.to_string()).collect()
    }
}
