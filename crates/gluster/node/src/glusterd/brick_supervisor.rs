//! Starts, fences and restarts this server's bricks, and stops them while server quorum is lost.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Implementation, Refusal, Volume, VolumeState};
use gluster_conf::findings::{self, Component};
use threads::Instant;

use super::admission::{self, ServiceRecord};
use super::brick_access::pending_heals;
use super::bypassed_bricks::BypassedBricks;
use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::multiplexing::{self, Multiplexer};
use super::new_bricks::HealMarker;
use super::processes::Processes;
use super::server_quorum::{self, WithheldBricks};
use super::store_writer::StoreWriter;
use super::volfiles::Volfiles;
use super::workers::Wake;
use super::{brick_ops, brick_path, expected_mounts, stray_bricks};

const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a switch waits for the brick's clients to return. GlusterFS's try every three seconds.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(8);

const RECONNECT_POLL: Duration = Duration::from_millis(100);

/// How many checks in a row must fail before bricks stop, so that restarting another `glusterd` stops none.
const MISSES_MAX: u32 = 3;

/// Whether server quorum decides if the volume's bricks run.
fn is_subject(volume: &Volume) -> bool {
    volume.state == VolumeState::Started && volume.wants_server_quorum() && !volume.is_held(Component::Bricks)
}

/// Every brick start passes through this type, which applies admission, holds, server quorum and multiplexing.
pub struct BrickSupervisor {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    volfiles: Arc<Volfiles>,
    store: Arc<StoreWriter>,
    multiplexer: Arc<Multiplexer>,
    marker: Arc<HealMarker>,
    withheld: WithheldBricks,
    pub(super) bypassed: BypassedBricks,
}

impl BrickSupervisor {
    pub fn new(
        local: Arc<LocalServer>,
        processes: Arc<Processes>,
        volfiles: Arc<Volfiles>,
        store: Arc<StoreWriter>,
        multiplexer: Arc<Multiplexer>,
        marker: Arc<HealMarker>,
    ) -> Self {
        Self {
            local,
            processes,
            volfiles,
            store,
            multiplexer,
            marker,
            withheld: WithheldBricks::default(),
            bypassed: BypassedBricks::default(),
        }
    }

    pub fn start(
        &self,
        volume: &Volume,
        brick: &Brick,
        implementation: Implementation,
        port: Option<u16>,
    ) -> io::Result<()> {
        let holds = volume.blocking_findings(Component::Bricks);
        if implementation == Implementation::Lockstep && !holds.is_empty() {
            return Err(io::Error::other(findings::lines(&holds)));
        }
        if self.local.successor().is_some_and(|successor| successor.has_removed(volume, brick)) {
            return Err(io::Error::other("the pool that has replaced this one has removed it"));
        }
        let _permit = self
            .withheld
            .permit_start(volume, brick, || server_quorum::is_met(&self.local, &self.local.pool()))?;
        if self.processes.brick(&volume.name, brick).is_some() {
            return Ok(());
        }
        let record = ServiceRecord::new(&self.local, volume.id, brick);
        if record.is_being_reset() {
            return Err(io::Error::other("it waits for 'reset-brick … commit'"));
        }
        expected_mounts::require_disk(&*self.local.host, &brick.host, &brick.path)
            .map_err(io::Error::other)?;
        brick_path::require_mark(&brick.path, volume.id, false).map_err(io::Error::other)?;
        self.judge_bypasses(volume, brick)?;
        admission::check_start(&self.local, volume, brick).map_err(io::Error::other)?;
        // The record must outlast an attempt without the directory.
        std::fs::metadata(&brick.path)
            .map_err(|why| io::Error::new(why.kind(), format!("{}: {why}", brick.path)))?;
        record.flush_foreign_files()?;
        record.forget_predecessor()?;
        record.disown_copies();
        record.end_reset()?;
        let pool = self.local.pool();
        let is_shared = implementation == Implementation::Lockstep && multiplexing::is_on(&pool);
        let running =
            match if is_shared { self.multiplexer.attach_brick(&pool, volume, brick)? } else { None } {
                Some(running) => running,
                None => self.processes.start_brick(&volume.name, brick, implementation, port, is_shared)?,
            };
        tracing::info!("brick {brick}: process {}, port {}", running.pid, running.port);
        record.update(volume);
        self.store.write_brick(volume, brick, running.port)
    }

    /// Stops the local brick `path` of the started volume `name` if `is_fenced` is set, and restarts it
    /// otherwise. This keeps writes away from a brick that is about to be removed.
    pub fn set_fence(&self, name: &str, path: &str, is_fenced: bool) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        let brick = self
            .local
            .bricks(volume)
            .find(|brick| brick.path == path && volume.state == VolumeState::Started);
        let brick =
            brick.ok_or_else(|| Refusal(format!("{path} is not a brick of the started volume {name}")))?;
        match (is_fenced, self.processes.brick(name, brick)) {
            (true, Some(_)) => {
                self.processes.stop_brick(name, brick);
                Ok(())
            }
            (true, None) => Refusal::new(format!("{brick} is not running")),
            (false, Some(_)) => Ok(()),
            (false, None) => ServiceRecord::new(&self.local, volume.id, brick)
                .allow_start()
                .and_then(|()| self.start(volume, brick, Implementation::Lockstep, None))
                .map_err(|error| Refusal(format!("{brick}: {error}"))),
        }
    }

    /// Restarts a brick of this server with the given implementation.
    pub fn switch(
        &self,
        name: &str,
        path: &str,
        implementation: Implementation,
        force: bool,
    ) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        let brick = self.local.brick(volume, path)?;
        // A brick that an earlier release has put below an empty mount point would not start again.
        expected_mounts::require_disk(&*self.local.host, &brick.host, path)?;
        admission::check_start(&self.local, volume, brick)?;
        let missed = pending_heals(path).unwrap_or_default();
        // The index of a disperse brick also lists the files that are being written.
        if missed > 0 && !force && !volume.is_dispersed() {
            return Refusal::new(format!(
                "{missed} files wait to be healed from {brick}: wait until 'gluster volume heal {name} info' has none, or use 'force'"
            ));
        }
        if implementation == Implementation::Lockstep && !force {
            self.volfiles
                .check_tls_files(volume, brick)
                .map_err(|error| Refusal(format!("{brick}: {error}")))?;
        }
        self.marker.mark_if_empty(volume, brick).map_err(|error| Refusal(format!("{brick}: {error:#}")))?;
        // A shared process keeps its port for its other bricks.
        let port = self
            .processes
            .brick(name, brick)
            .filter(|running| !running.is_shared)
            .map(|running| running.port);
        let clients = self.count_clients(name, brick);
        self.processes.stop_brick(name, brick);
        if self.processes.brick(name, brick).is_some() {
            return Refusal::new(format!("{brick} does not stop: see the log of glusterd"));
        }
        let started = self.start(volume, brick, implementation, port);
        started.or_else(|error| {
            tracing::error!("brick {brick} cannot be started: {error}");
            // Any running brick is better than none.
            let _ = self.start(volume, brick, Implementation::Lockstep, port);
            Refusal::new(format!("{brick}: {error}"))
        })?;
        // The next brick of the set may be switched as soon as this returns. A client that has ended never comes back.
        let until = Instant::now() + RECONNECT_TIMEOUT;
        while self.count_clients(name, brick) < clients && Instant::now() < until {
            threads::sleep(RECONNECT_POLL);
        }
        Ok(())
    }

    fn count_clients(&self, volume: &str, brick: &Brick) -> usize {
        let socket = self.processes.brick_socket(volume, brick);
        brick_ops::clients(&socket, &brick.path).map_or(0, |clients| clients.len())
    }

    /// Refuses while Lockstep keeps a local brick from starting, because GlusterFS would serve whatever its directory holds.
    pub fn check_for_hand_back(&self) -> Result<(), Refusal> {
        for volume in &self.local.pool().volumes {
            for brick in
                self.local.bricks(volume).filter(|brick| self.processes.brick(&volume.name, brick).is_none())
            {
                if ServiceRecord::new(&self.local, volume.id, brick).is_being_reset() {
                    return Refusal::new(format!(
                        "{brick} waits for 'reset-brick … commit', and GlusterFS would start it unchecked. Finish the reset first"
                    ));
                }
                if volume.state != VolumeState::Created {
                    admission::check_start(&self.local, volume, brick).map_err(|refusal| {
                        Refusal(format!("GlusterFS would serve a wrong directory: {refusal}"))
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Stops the bricks that the pool's latest configuration does not run. Returns false if that is not known yet.
    pub fn stop_strays(&self, consensus: &Consensus) -> bool {
        let has_strays = !stray_bricks::find(&self.local, &self.processes, &self.local.pool()).is_empty();
        if has_strays {
            if consensus.catch_up().is_err() {
                return false;
            }
            self.local.configuration.wait_until_reconciled();
            let pool = self.local.pool();
            for stray in stray_bricks::find(&self.local, &self.processes, &pool) {
                stray.stop(&self.local, &self.processes);
            }
        }
        true
    }

    /// Stops the bricks that the successor of this server's pool has removed from their volumes.
    pub fn stop_removed_by_successor(&self) {
        let Some(successor) = self.local.successor() else { return };
        for volume in &self.local.pool().volumes {
            for brick in self.local.bricks(volume).filter(|brick| successor.has_removed(volume, brick)) {
                self.processes.stop_brick(&volume.name, brick);
            }
        }
    }

    fn judge_bypasses(&self, volume: &Volume, brick: &Brick) -> io::Result<()> {
        self.bypassed.judge(&self.local, volume, brick, || self.processes.stop_brick(&volume.name, brick))
    }

    /// Stops the bricks that have kept running while they were bypassed, if they have changes that were given up.
    pub fn stop_bypassed(&self) {
        for volume in &self.local.pool().volumes {
            for brick in self.local.bricks(volume) {
                if let Err(error) = self.judge_bypasses(volume, brick) {
                    tracing::warn!("cannot record which disk serves as brick {brick}: {error}");
                }
            }
        }
    }

    /// Stops and restarts bricks as server quorum is lost and regained. `misses` counts the checks in a row that have failed.
    pub fn enforce_server_quorum(&self, misses: &mut u32) -> Wake {
        let pool = self.local.pool();
        let is_lost = pool.volumes.iter().any(is_subject) && !server_quorum::is_met(&self.local, &pool);
        *misses = if is_lost { misses.saturating_add(1) } else { 0 };
        // The check takes time, and a volume may have been stopped meanwhile.
        for volume in &self.local.pool().volumes {
            if *misses >= MISSES_MAX && is_subject(volume) {
                self.withheld.withhold(volume, self.local.bricks(volume), &self.processes);
            } else if !is_lost || !is_subject(volume) {
                self.start_withheld(volume);
            }
        }
        Wake::polling(pool.volumes.iter().any(is_subject), QUORUM_CHECK_INTERVAL)
    }

    fn start_withheld(&self, volume: &Volume) {
        for brick in self.local.bricks(volume) {
            if self.withheld.release(volume, brick)
                && volume.state == VolumeState::Started
                && let Err(error) = self.start(volume, brick, Implementation::Lockstep, None)
            {
                tracing::error!("brick {brick} cannot be started: {error}");
            }
        }
    }
}
