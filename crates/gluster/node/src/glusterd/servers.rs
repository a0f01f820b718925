//! Sends the requests of a command to the pool's servers.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{PeerStatus, Refusal, outcome};
use threads::Instant;
use uuid::Uuid;

use super::consensus::raft_id;
use super::local_server::LocalServer;
use super::parallel;
use super::peer_client::PeerClient;
use super::peer_requests::PeerRequests;
use super::peers::{PeerReply, PeerRequest};

/// How long a command waits for a new member to store the pool's log.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

const JOIN_POLL: Duration = Duration::from_millis(50);

/// Selects the wording of an error from another server. Upstream has two generations of its transaction
/// protocol, each with its own.
#[derive(Clone, Copy, Debug)]
pub enum Phase {
    /// Errors are worded "Staging failed", as in upstream's `gd_stage_op_phase`.
    Staging,
    /// Errors are worded "Pre Validation failed", as in upstream's `glusterd_mgmt_v3_pre_validate`.
    PreValidation,
}

/// Reaches every server of the pool in the same way, including this one.
#[derive(Clone)]
pub struct Servers {
    local: Arc<LocalServer>,
    client: Arc<PeerClient>,
    peer_requests: Arc<PeerRequests>,
}

impl Servers {
    pub fn new(local: Arc<LocalServer>, client: Arc<PeerClient>, peer_requests: Arc<PeerRequests>) -> Self {
        Self { local, client, peer_requests }
    }

    /// Whether a server answers, and has a log of the pool. One that has only the secret follows no change.
    pub fn has_log(&self, server: Uuid) -> bool {
        matches!(self.request(server, PeerRequest::Log), Ok(PeerReply::Log(_)))
    }

    /// Waits until a new member has stored the pool's log. Before that, it would forget the pool in a restart. Returns
    /// false after a timeout.
    pub fn await_log(&self, server: Uuid) -> bool {
        let until = Instant::now() + JOIN_TIMEOUT;
        while !self.has_log(server) {
            if Instant::now() >= until {
                return false;
            }
            threads::sleep(JOIN_POLL);
        }
        true
    }

    /// A request to this server is handled directly.
    pub fn request(&self, server: Uuid, request: PeerRequest) -> io::Result<PeerReply> {
        if server == self.local.id {
            return Ok(self.peer_requests.handle(request));
        }
        if !request.is_about_membership() {
            self.require_returned(server)?;
        }
        self.client.request(server, &request)
    }

    /// A server that still has the pool from before `--force-new-pool` answers, but would apply no change.
    fn require_returned(&self, server: Uuid) -> io::Result<()> {
        if self.local.pool().unreturned.contains(&server) {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "not probed since --force-new-pool"));
        }
        Ok(())
    }

    /// Sends a request to several servers in parallel and collects the results.
    pub fn request_all(
        &self,
        servers: impl Iterator<Item = Uuid>,
        request: impl Fn(Uuid) -> PeerRequest,
    ) -> Vec<(Uuid, std::io::Result<PeerReply>)> {
        let own = self.clone();
        parallel::map(servers.map(|id| (id, request(id))), move |(id, request)| {
            (id, own.request(id, request))
        })
    }

    /// Sends a request to a server and converts a refusal or a connection failure into upstream's error
    /// message.
    pub fn require(
        &self,
        server: Uuid,
        host: &str,
        request: PeerRequest,
        step: Phase,
    ) -> Result<(), Refusal> {
        self.judge(server, host, self.request(server, request), step)
    }

    /// Like [`Self::require`], for a request that has a lasting effect. If only its reply is missing, the outcome is
    /// unknown.
    pub fn order(&self, server: Uuid, host: &str, request: PeerRequest, step: Phase) -> Result<(), Refusal> {
        if server == self.local.id {
            return self.require(server, host, request, step);
        }
        let reply = match self.require_returned(server).and_then(|()| self.client.connect(raft_id(server))) {
            Ok(mut connection) => Ok(connection.request(&request).map_err(|error| {
                let advice = format!("Once {host} is connected, 'gluster volume status' shows the outcome");
                outcome::unknown(format!("{host} has not answered ({error})"), advice)
            })?),
            Err(error) => Err(error),
        };
        self.judge(server, host, reply, step)
    }

    fn judge(
        &self,
        server: Uuid,
        host: &str,
        reply: io::Result<PeerReply>,
        step: Phase,
    ) -> Result<(), Refusal> {
        match reply {
            Ok(PeerReply::Refused(refusal)) if server != self.local.id => Refusal::new(match step {
                Phase::Staging => format!("Staging failed on {host}. Error: {refusal}"),
                Phase::PreValidation => format!("Pre Validation failed on {host}. {refusal}"),
            }),
            Ok(PeerReply::Refused(refusal)) => Err(refusal),
            Ok(_) => Ok(()),
            Err(error) => {
                tracing::info!("cannot send a request to server {host}: {error}");
                Refusal::new(format!("Host {host} not connected"))
            }
        }
    }

    /// Pings all peers and returns their status, with this server last.
    pub fn peer_status(&self) -> Vec<PeerStatus> {
        let pool = self.local.pool();
        let others = pool.peers.iter().filter(|peer| peer.id != self.local.id).map(|peer| peer.id);
        let connected: HashSet<Uuid> = self
            .request_all(others, |_| PeerRequest::Ping)
            .into_iter()
            .filter_map(|(id, reply)| reply.is_ok_and(|reply| matches!(reply, PeerReply::Done)).then_some(id))
            .collect();
        let mut peers: Vec<PeerStatus> = pool
            .peers
            .iter()
            .map(|peer| PeerStatus {
                id: peer.id,
                names: peer.names.clone(),
                is_connected: peer.id == self.local.id || connected.contains(&peer.id),
                unjoined_state: None,
            })
            .collect();
        peers.sort_by_key(|peer| peer.id == self.local.id);
        peers
    }
}
