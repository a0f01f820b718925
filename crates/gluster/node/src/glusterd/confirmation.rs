//! Finds out where a command has reached the bricks. A majority commits a change, but only a brick's own `glusterd`
//! passes it on, and a brick serves without one.

use std::collections::BTreeSet;
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, UnexpectedEof};
use std::sync::Arc;

use gluster_api::rebalance::RemovalStep;
use gluster_api::{Refusal, Request, Volume, VolumeState, outcome};
use gluster_engine::pool::Pool;
use uuid::Uuid;

use super::local_server::LocalServer;
use super::peer_monitor::PeerMonitor;
use super::peers::{PeerReply, PeerRequest};
use super::servers::Servers;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Effect {
    Start,
    Stop { force: bool },
    Options,
    Bricks,
}

impl Effect {
    /// What it means that a server has not followed.
    const fn consequence(self) -> &'static str {
        match self {
            Self::Start => "Its bricks may not be running",
            Self::Stop { .. } => {
                "Its bricks may still serve the clients that are connected, and accept their writes"
            }
            Self::Options => "Its bricks may still serve clients with the former settings",
            Self::Bricks => "Its bricks may still run as they did before",
        }
    }
}

/// What a command is to do to the bricks of a volume, or of `all`.
pub struct Intent {
    volume: String,
    effect: Effect,
}

impl Intent {
    pub fn of(request: &Request) -> Option<Self> {
        let (volume, effect) = match request {
            Request::AcceptingLoss(request) => return Self::of(request),
            _ if request.is_query() => return None,
            Request::RemoveBricks { step: RemovalStep::Stop, .. } => return None,
            Request::Start { volume, .. } => (volume, Effect::Start),
            Request::Stop { volume, force } => (volume, Effect::Stop { force: *force }),
            Request::Set { volume, .. }
            | Request::Reset { volume, .. }
            | Request::Profile { volume, .. }
            | Request::Quota { volume, .. }
            | Request::Bitrot { volume, .. }
            | Request::SetHealing { volume, .. } => (volume, Effect::Options),
            Request::AddBricks { volume, .. }
            | Request::RemoveBricks { volume, .. }
            | Request::ReplaceBrick { volume, .. }
            | Request::CommitBrick { volume, .. } => (volume, Effect::Bricks),
            _ => return None,
        };
        Some(Self { volume: volume.clone(), effect })
    }

    fn volumes<'a>(&self, pool: &'a Pool) -> Vec<&'a Volume> {
        let is_named = |volume: &&Volume| self.volume == "all" || self.volume == volume.name;
        let is_affected = |volume: &&Volume| {
            volume.state == VolumeState::Started || matches!(self.effect, Effect::Stop { .. })
        };
        pool.volumes.iter().filter(is_named).filter(is_affected).collect()
    }
}

/// Qualifies the statement that a volume is not started, if it is stopped and servers of its bricks are not `is_up`.
pub fn doubt_about_stop(volume: &Volume, is_up: impl Fn(Uuid) -> bool) -> Option<String> {
    let unseen =
        volume.bricks.iter().filter(|brick| volume.state == VolumeState::Stopped && !is_up(brick.server));
    let unseen: Vec<String> = unseen.map(ToString::to_string).collect();
    (!unseen.is_empty()).then(|| {
        format!(
            "these bricks may still be running, because their glusterd does not answer: {}",
            unseen.join(", ")
        )
    })
}

/// Why a server has not confirmed a change.
enum Doubt {
    /// The machine answers, so nothing suggests that its bricks have ended.
    NoDaemon,
    Silent,
    Outdated,
    Behind(Refusal),
}

impl Doubt {
    fn describe(&self) -> &str {
        match self {
            Self::NoDaemon => "the server is up, but its glusterd is not running",
            Self::Silent => "its glusterd does not answer",
            Self::Outdated => "its glusterd has closed the connection, as an earlier release does",
            Self::Behind(refusal) => &refusal.0,
        }
    }
}

pub struct Confirmation {
    local: Arc<LocalServer>,
    servers: Arc<Servers>,
    peer_monitor: Arc<PeerMonitor>,
}

impl Confirmation {
    pub fn new(local: Arc<LocalServer>, servers: Arc<Servers>, peer_monitor: Arc<PeerMonitor>) -> Self {
        Self { local, servers, peer_monitor }
    }

    /// Waits for the servers with bricks after a command has succeeded. `before` is the configuration that it found.
    /// Returns a warning that names those that have not confirmed the change.
    ///
    /// # Errors
    /// If a stop without `force` has not reached a server that is up.
    pub fn collect(&self, intent: &Intent, before: &Pool) -> Result<Option<String>, Refusal> {
        let pool = self.local.pool();
        let volumes = intent.volumes(&pool);
        let versions: Vec<(Uuid, u32)> = volumes.iter().map(|volume| (volume.id, volume.version)).collect();
        let former = before.volumes.iter().filter(|old| volumes.iter().any(|volume| volume.id == old.id));
        let bricks = volumes.iter().copied().chain(former).flat_map(|volume| &volume.bricks);
        let doubts = self.ask(bricks.map(|brick| brick.server).collect(), &versions);
        let describe = |(server, doubt): &(Uuid, Doubt)| {
            Some(format!(
                "{} has not confirmed this change: {}. {}, until its glusterd has caught up with the pool",
                pool.peer(*server)?.name(),
                doubt.describe(),
                intent.effect.consequence()
            ))
        };
        let lines: Vec<String> = doubts.iter().filter_map(describe).collect();
        let is_left_serving = doubts.iter().any(|(_, doubt)| matches!(doubt, Doubt::NoDaemon));
        if is_left_serving && intent.effect == (Effect::Stop { force: false }) {
            let failure = Refusal(format!("{}. Start glusterd there", lines.join(". ")));
            return Err(outcome::partial("the volume is marked as stopped", &failure));
        }
        Ok((!lines.is_empty()).then(|| lines.join("\n")))
    }

    fn ask(&self, servers: BTreeSet<Uuid>, versions: &[(Uuid, u32)]) -> Vec<(Uuid, Doubt)> {
        // A server that is known to hang would delay every command.
        let (silent, asked): (Vec<Uuid>, Vec<Uuid>) =
            servers.into_iter().partition(|server| self.peer_monitor.is_silent(*server));
        let request = |_| PeerRequest::ConfirmVolumes { versions: versions.to_vec() };
        let replies = self.servers.request_all(asked.into_iter(), request);
        let doubts = replies.into_iter().filter_map(|(server, reply)| {
            let doubt = match reply.map_err(|error| error.kind()) {
                Ok(PeerReply::Done) => return None,
                Ok(PeerReply::Refused(refusal)) => Doubt::Behind(refusal),
                Err(ConnectionRefused) => Doubt::NoDaemon,
                Err(UnexpectedEof | ConnectionReset) => Doubt::Outdated,
                _ => Doubt::Silent,
            };
            Some((server, doubt))
        });
        doubts.chain(silent.into_iter().map(|server| (server, Doubt::Silent))).collect()
    }
}
