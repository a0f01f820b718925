//! Server quorum (`cluster.server-quorum-type server`): a server that reaches too few of the others stops its bricks.
//!
//! A server counts while its management port accepts connections. That needs no pool secret, so it also holds before
//! `adopt` and beside GlusterFS's `glusterd`.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use gluster_api::rebalance::RemovalStep;
use gluster_api::{Brick, Implementation, Refusal, Request, Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_conf::options;
use gluster_engine::pool::{Peer, Pool};
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use super::processes::Processes;
use super::resolve;
use super::server::Glusterd;

/// The interval between quorum checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// A server that takes longer to accept a connection counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How many checks in a row must fail before bricks stop, so that restarting another `glusterd` stops none.
const MISSES_MAX: u32 = 3;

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
    fn withhold<'a>(&self, volume: &Volume, bricks: impl Iterator<Item = &'a Brick>, processes: &Processes) {
        let mut withheld = self.lock();
        for brick in bricks.filter(|brick| processes.brick(&volume.name, brick).is_some()) {
            tracing::warn!("server quorum is lost: stopping brick {brick}");
            withheld.insert((volume.id, brick.path.clone()));
            processes.stop_brick(&volume.name, brick);
        }
    }

    /// Forgets that a brick is waiting for server quorum. Returns whether it was waiting.
    fn release(&self, volume: &Volume, brick: &Brick) -> bool {
        self.lock().remove(&(volume.id, brick.path.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, BrickSet> {
        self.0.lock()
    }
}

fn is_subject(volume: &Volume) -> bool {
    volume.state == VolumeState::Started && volume.wants_server_quorum() && !volume.is_held(Component::Bricks)
}

/// Stops and restarts bricks as server quorum is lost and regained. Never returns.
pub fn run(glusterd: &Glusterd) {
    let mut misses: u32 = 0;
    loop {
        std::thread::sleep(INTERVAL);
        let pool = glusterd.pool();
        let is_lost = pool.volumes.iter().any(is_subject) && !glusterd.has_server_quorum(&pool);
        misses = if is_lost { misses.saturating_add(1) } else { 0 };
        // The check takes time, and a volume may have been stopped meanwhile.
        for volume in &glusterd.pool().volumes {
            if misses >= MISSES_MAX && is_subject(volume) {
                glusterd.withheld_bricks.withhold(volume, glusterd.local_bricks(volume), &glusterd.processes);
            } else if !is_lost || !is_subject(volume) {
                glusterd.start_withheld(volume);
            }
        }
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
        | Request::Profile { volume, .. } => Some(volume),
        _ => None,
    }
}

impl Glusterd {
    /// Refuses to change a volume that needs server quorum while this server lacks it.
    pub(super) fn check_server_quorum(&self, pool: &Pool, request: &Request) -> Result<(), Refusal> {
        let volume = changed_volume(request).and_then(|name| pool.volume(name).ok());
        if volume.is_some_and(Volume::wants_server_quorum) && !self.has_server_quorum(pool) {
            return Refusal::new("Quorum not met. Volume operation not allowed.");
        }
        Ok(())
    }

    /// Whether enough servers accept a connection. Blocks for the slowest of them.
    pub(super) fn has_server_quorum(&self, pool: &Pool) -> bool {
        let accepts = |address: IpAddr| {
            TcpStream::connect_timeout(&SocketAddr::new(address, self.settings.port), CONNECT_TIMEOUT).is_ok()
        };
        let is_up = |peer: &Peer| {
            peer.id == self.id || peer.names.iter().flat_map(|name| resolve::addresses(name)).any(accepts)
        };
        let up = std::thread::scope(|scope| {
            let threads: Vec<_> = pool.peers.iter().map(|peer| scope.spawn(move || is_up(peer))).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()).filter(|is_up| *is_up).count()
        });
        up >= pool.server_quorum()
    }

    fn start_withheld(&self, volume: &Volume) {
        for brick in self.local_bricks(volume) {
            if self.withheld_bricks.release(volume, brick)
                && volume.state == VolumeState::Started
                && let Err(error) = self.start_brick(volume, brick, Implementation::Lockstep, None)
            {
                tracing::error!("brick {brick} cannot be started: {error}");
            }
        }
    }
}
