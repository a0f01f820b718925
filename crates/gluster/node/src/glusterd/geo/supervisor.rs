//! Runs the sessions that this server owns, and takes over those of a server that is down.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use gluster_api::geo::{Session, SessionState};
use gluster_engine::pool::{Change, GeoChange, Pool};
use rustix::process::{Pid, Signal};
use threads::Instant;
use uuid::Uuid;

use super::participant::GeoParticipant;
use super::worker::Worker;
use crate::glusterd::consensus::Consensus;
use crate::glusterd::detached::find_process;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peer_monitor::PeerMonitor;
use crate::glusterd::servers::Servers;
use crate::glusterd::volfiles::Volfiles;
use crate::glusterd::workers::Wake;

const INTERVAL: Duration = Duration::from_millis(200);

/// A server without a majority gives its sessions up well before another takes them.
const ISOLATION_MAX: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A removal recurses to the depth of the tree. The worker blocks on real sockets, so it is no thread of `threads`.
const STACK_BYTES: usize = 128 << 20;

pub struct GeoSupervisor {
    pub(in crate::glusterd) local: Arc<LocalServer>,
    pub(in crate::glusterd) consensus: Arc<Consensus>,
    pub(in crate::glusterd) peer_monitor: Arc<PeerMonitor>,
    pub(in crate::glusterd) volfiles: Arc<Volfiles>,
    pub(in crate::glusterd) servers: Arc<Servers>,
    pub(in crate::glusterd) participant: Arc<GeoParticipant>,
}

struct Running {
    name: String,
    is_cancelled: Arc<AtomicBool>,
    thread: JoinHandle<()>,
    /// It was still running when the session had another owner.
    has_overlapped: bool,
}

/// What the supervisor knows of the sessions, by their ids.
#[derive(Default)]
pub struct Supervision {
    running: HashMap<Uuid, Running>,
    /// When a session's owner last answered.
    heard: HashMap<Uuid, Instant>,
    had_majority: Option<Instant>,
}

impl GeoSupervisor {
    pub(super) fn is_reachable(&self, server: Uuid) -> bool {
        server == self.local.id || self.peer_monitor.down_bricks(server).is_some()
    }

    /// Starts and cancels the workers of the sessions that this server owns.
    pub fn supervise(self: &Arc<Self>, supervision: &mut Supervision) -> Wake {
        let Supervision { running, heard, had_majority } = supervision;
        let had_majority = had_majority.get_or_insert_with(Instant::now);
        let pool = self.local.pool();
        if self.consensus.has_leader() {
            *had_majority = Instant::now();
        }
        let is_in_charge = self.consensus.is_member() && !pool.is_handed_back;
        let may_run = is_in_charge && had_majority.elapsed() < ISOLATION_MAX;
        let started: Vec<&Session> =
            pool.sessions.iter().filter(|it| it.state == SessionState::Started).collect();
        if is_in_charge {
            pool.sessions.iter().for_each(|session| self.stop_original(session));
        }
        for (id, worker) in &mut *running {
            let owner = started.iter().find(|session| session.id == *id).and_then(|session| session.owner);
            worker.is_cancelled.fetch_or(!may_run || owner != Some(self.local.id), Ordering::Relaxed);
            // A server that is cut off does not learn of the new owner.
            let is_replaced =
                owner.is_some_and(|owner| owner != self.local.id || had_majority.elapsed() > SILENCE_MAX);
            worker.has_overlapped |= is_replaced && !worker.thread.is_finished();
        }
        // Two workers may have overwritten each other's newer data.
        let recheck = |id: Uuid| {
            self.consensus.propose(Change::Geo(GeoChange::Recheck { id, new: Uuid::new_v4() })).is_ok()
        };
        running.retain(|id, worker| !worker.thread.is_finished() || worker.has_overlapped && !recheck(*id));
        heard.retain(|id, _| started.iter().any(|session| session.id == *id));
        for session in started {
            if !may_run || !self.consensus.has_leader() {
                continue;
            }
            self.claim_if_orphaned(&pool, session, heard.entry(session.id).or_insert_with(Instant::now));
            // The session may have had another id a moment ago.
            let is_running = running.values().any(|worker| worker.name == session.name());
            if session.owner == Some(self.local.id) && !is_running {
                running.extend(self.start(session).map(|worker| (session.id, worker)));
            }
        }
        Wake::polling(!pool.sessions.is_empty() || !running.is_empty(), INTERVAL)
    }

    fn claim_if_orphaned(&self, pool: &Pool, session: &Session, heard: &mut Instant) {
        if session.owner.is_some_and(|owner| self.is_reachable(owner)) {
            *heard = Instant::now();
        }
        let is_first =
            pool.peers.iter().map(|peer| peer.id).find(|id| self.is_reachable(*id)) == Some(self.local.id);
        if is_first && (session.owner.is_none() || heard.elapsed() > SILENCE_MAX) {
            // The next round tries again.
            let _ = self.consensus.propose(Change::Geo(GeoChange::Assign {
                id: session.id,
                from: session.owner,
                to: self.local.id,
            }));
        }
    }

    /// The next round tries again if no thread can be started.
    fn start(self: &Arc<Self>, session: &Session) -> Option<Running> {
        let name = session.name();
        let is_cancelled = Arc::new(AtomicBool::new(false));
        let supervisor = Arc::clone(self);
        let session = session.clone();
        let flag = Arc::clone(&is_cancelled);
        let builder = std::thread::Builder::new().name("geo-replication".into()).stack_size(STACK_BYTES);
        let thread = builder.spawn(move || Worker::new(supervisor, session, flag).run()).ok()?;
        Some(Running { name, is_cancelled, thread, has_overlapped: false })
    }

    /// Ends GlusterFS's monitor, and the workers in its process group. They resume from their marks, as after a crash.
    fn stop_original(&self, session: &Session) {
        let name =
            format!("gsyncd-{}-{}-{}.pid", session.primary, session.secondary.host, session.secondary.volume);
        let found = find_process(&self.local.settings.run.join(name), "gsyncd");
        if let Some(monitor) = found.and_then(|(pid, _)| Pid::from_raw(pid as i32)) {
            let _ = rustix::process::kill_process_group(monitor, Signal::KILL);
        }
    }
}
