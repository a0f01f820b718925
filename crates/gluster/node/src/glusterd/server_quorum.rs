//! Server quorum (`cluster.server-quorum-type server`): a server that reaches too few of the others stops its bricks.
//!
//! A server counts while its management port accepts connections. That needs no pool secret, so it also holds before
//! `adopt` and beside GlusterFS's `glusterd`.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use gluster_api::{Brick, Implementation, Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_engine::pool::{Peer, Pool};
use uuid::Uuid;

use super::resolve;
use super::server::Glusterd;

/// The interval between quorum checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// A server that takes longer to accept a connection counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How many checks in a row must fail before bricks stop, so that restarting another `glusterd` stops none.
const MISSES_MAX: u32 = 3;

/// The bricks that wait for server quorum, each as its volume's id and its path.
pub type Withheld = HashSet<(Uuid, String)>;

fn is_subject(volume: &Volume) -> bool {
    volume.state == VolumeState::Started && volume.wants_server_quorum() && !volume.is_held(Component::Bricks)
}

/// Stops and restarts bricks as server quorum is lost and regained. Never returns.
pub fn run(glusterd: &Glusterd) {
    let mut misses: u32 = 0;
    loop {
        std::thread::sleep(INTERVAL);
        let pool = glusterd.pool();
        let is_lost: bool = pool.volumes.iter().any(is_subject) && !glusterd.has_server_quorum(&pool);
        misses = if is_lost { misses.saturating_add(1) } else { 0 };
        // The check takes time, and a volume may have been stopped meanwhile.
        for volume in &glusterd.pool().volumes {
            if misses >= MISSES_MAX && is_subject(volume) {
                glusterd.withhold(volume);
            } else if !is_lost || !is_subject(volume) {
                glusterd.release(volume);
            }
        }
    }
}

impl Glusterd {
    fn withheld(&self) -> MutexGuard<'_, Withheld> {
        self.withheld.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_server_quorum(&self, pool: &Pool) -> bool {
        let accepts = |address: IpAddr| {
            TcpStream::connect_timeout(&SocketAddr::new(address, self.settings.port), CONNECT_TIMEOUT).is_ok()
        };
        let is_up = |peer: &Peer| {
            peer.id == self.id || peer.names.iter().flat_map(|name| resolve::addresses(name)).any(accepts)
        };
        let up: usize = std::thread::scope(|scope| {
            let threads: Vec<_> = pool.peers.iter().map(|peer| scope.spawn(move || is_up(peer))).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()).filter(|is_up| *is_up).count()
        });
        up >= pool.server_quorum()
    }

    /// Takes the lock that serializes brick starts, if the volume's server quorum allows a start.
    ///
    /// # Errors
    /// If the volume needs server quorum and lacks it. The brick is then started when quorum returns.
    pub(super) fn claim_server_quorum(
        &self,
        volume: &Volume,
        brick: &Brick,
    ) -> io::Result<MutexGuard<'_, Withheld>> {
        let mut withheld = self.withheld();
        if volume.wants_server_quorum() && !self.has_server_quorum(&self.pool()) {
            withheld.insert((volume.id, brick.path.clone()));
            return Err(io::Error::other("server quorum is not met; the brick starts when it is"));
        }
        Ok(withheld)
    }

    fn withhold(&self, volume: &Volume) {
        let mut withheld = self.withheld();
        for brick in
            self.local_bricks(volume).filter(|brick| self.processes.brick(&volume.name, brick).is_some())
        {
            tracing::warn!("server quorum is lost: stopping brick {brick}");
            withheld.insert((volume.id, brick.path.clone()));
            self.processes.stop_brick(&volume.name, brick);
        }
    }

    fn release(&self, volume: &Volume) {
        for brick in self.local_bricks(volume) {
            let was_withheld: bool = self.withheld().remove(&(volume.id, brick.path.clone()));
            if was_withheld
                && volume.state == VolumeState::Started
                && let Err(error) = self.start_brick(volume, brick, Implementation::Lockstep, None)
            {
                tracing::error!("brick {brick} cannot be started: {error}");
            }
        }
    }
}
