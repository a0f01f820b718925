//! Server quorum (`cluster.server-quorum-type server`): a server that reaches too few of the others stops its bricks.
//!
//! A server counts while its management port accepts connections. That needs no pool secret, so it also holds before
//! `adopt` and beside GlusterFS's `glusterd`.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use gluster_api::rebalance::RemovalStep;
use gluster_api::{Brick, Refusal, Request, Volume};
use gluster_conf::options;
use gluster_engine::pool::{Peer, Pool};
use threads::{Mutex, MutexGuard};
use uuid::Uuid;

use super::local_server::LocalServer;
use super::processes::Processes;
use super::{parallel, resolve};

/// A server that takes longer to accept a connection counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Bricks, each as its volume's id and its path.
type BrickSet = HashSet<(Uuid, String)>;

/// The bricks that were stopped or not started for lack of server quorum. Only these are started when quorum
/// returns.
///
/// The set is locked while any brick starts, so that no brick starts twice or escapes a concurrent stop.
#[derive(Debug, Default)]
pub struct WithheldBricks(Mutex<BrickSet>);

/// Permits one brick start. Must be kept until the brick's pid file is written.
pub struct StartPermit<'a> {
    _guard: MutexGuard<'a, BrickSet>,
}

impl WithheldBricks {
    /// Waits until no other brick is starting, then permits this brick to start if the volume's server quorum
    /// allows it.
    ///
    /// # Errors
    /// If the volume needs server quorum and lacks it. The brick is then started when quorum returns.
    pub fn permit_start(
        &self,
        volume: &Volume,
        brick: &Brick,
        has_quorum: impl FnOnce() -> bool,
    ) -> io::Result<StartPermit<'_>> {
        let mut withheld = self.lock();
        if volume.wants_server_quorum() && !has_quorum() {
            withheld.insert((volume.id, brick.path.clone()));
            return Err(io::Error::other("server quorum is not met; the brick starts when it is"));
        }
        Ok(StartPermit { _guard: withheld })
    }

    /// Stops those of `bricks` that are running, and records that they must restart when server quorum
    /// returns.
    pub fn withhold<'a>(
        &self,
        volume: &Volume,
        bricks: impl Iterator<Item = &'a Brick>,
        processes: &Processes,
    ) {
        let mut withheld = self.lock();
        for brick in bricks.filter(|brick| processes.brick(&volume.name, brick).is_some()) {
            tracing::warn!("server quorum is lost: stopping brick {brick}");
            withheld.insert((volume.id, brick.path.clone()));
            processes.stop_brick(&volume.name, brick);
        }
    }

    /// Forgets that a brick is waiting for server quorum. Returns whether it was waiting.
    pub fn release(&self, volume: &Volume, brick: &Brick) -> bool {
        self.lock().remove(&(volume.id, brick.path.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, BrickSet> {
        self.0.lock()
    }
}

/// The volume that a request changes, unless the request may be the way to regain server quorum.
fn changed_volume(request: &Request) -> Option<&str> {
    let is_about_quorum =
        |key: &str| options::key(key).is_ok_and(|key| key.starts_with("cluster.server-quorum-"));
    match request {
        Request::Set { options, .. } if options.iter().all(|(key, _)| is_about_quorum(key)) => None,
        Request::Reset { key: Some(key), .. } if is_about_quorum(key) => None,
        Request::RemoveBricks { step: RemovalStep::Status, .. } => None,
        Request::Set { volume, .. }
        | Request::Reset { volume, .. }
        | Request::Start { volume, .. }
        | Request::Stop { volume, .. }
        | Request::Delete { volume }
        | Request::AddBricks { volume, .. }
        | Request::RemoveBricks { volume, .. }
        | Request::ReplaceBrick { volume, .. }
        | Request::ResetBrick { volume, .. }
        | Request::CommitBrick { volume, .. }
        | Request::StartRebalance { volume, .. }
        | Request::SetHealing { volume, .. }
        | Request::Quota { volume, .. }
        | Request::Bitrot { volume, .. }
        | Request::Profile { volume, .. } => Some(volume),
        _ => None,
    }
}

/// Refuses to change a volume that needs server quorum while this server lacks it.
pub fn check(local: &LocalServer, pool: &Pool, request: &Request) -> Result<(), Refusal> {
    let volume = changed_volume(request).and_then(|name| pool.volume(name).ok());
    if volume.is_some_and(Volume::wants_server_quorum) && !is_met(local, pool) {
        return Refusal::new("Quorum not met. Volume operation not allowed.");
    }
    Ok(())
}

/// Whether enough servers accept a connection. Blocks for the slowest of them.
pub fn is_met(local: &LocalServer, pool: &Pool) -> bool {
    let host = Arc::clone(&local.host);
    let own = local.id;
    let port = local.settings.port;
    let is_up = move |peer: Peer| {
        let accepts = |address: IpAddr| host.accepts(SocketAddr::new(address, port), CONNECT_TIMEOUT);
        peer.id == own || peer.names.iter().flat_map(|name| resolve::addresses(name)).any(accepts)
    };
    let answers = parallel::map(pool.peers.iter().cloned(), is_up);
    answers.into_iter().filter(|is_up| *is_up).count() >= pool.server_quorum()
}
