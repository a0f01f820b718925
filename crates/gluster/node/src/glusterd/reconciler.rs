//! The reconciler: makes this server's store files, volfiles and processes follow the committed
//! configuration, and notifies clients of changed volfiles.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use gluster_api::{Brick, Geometry, Implementation, Volume, VolumeState};
use gluster_conf::findings::{self, Component};
use gluster_engine::pool::{Change, Pool};

use super::consensus::Committed;
use super::hooks::Hooks;
use super::multiplexing::{self, Attached};
use super::new_bricks::BrickStarter;
use super::server::Glusterd;
use super::settings;

/// Updates this server's store files, volfiles and processes to match each new configuration, until the
/// channel is closed.
pub fn run(glusterd: &Glusterd, committed: &Receiver<Committed>, hooks: &Hooks) {
    let mut before = Arc::new(Pool::default());
    let mut empty_bricks = BrickStarter::default();
    while let Some(Committed { pool, changes, is_replicated }) =
        empty_bricks.next_configuration(glusterd, committed)
    {
        glusterd
            .raft_transport
            .retain(|number| pool.peers.iter().any(|peer| super::consensus::raft_id(peer.id) == number));
        if is_replicated && before.peers.is_empty() {
            glusterd.await_options_for_multiplexing(&pool);
        }
        let events = hooks.before(&before, &changes);
        glusterd.suspend_quota_supervision();
        let moved = glusterd.detach_for_tls(&before, &pool);
        if is_replicated && let Err(error) = glusterd.write_store(&before, &pool) {
            tracing::error!("cannot write the store in {}: {error}", glusterd.settings.directory.display());
        }
        for old in &before.volumes {
            let new = pool.volumes.iter().find(|volume| volume.id == old.id);
            glusterd.stop_obsolete(old, new);
        }
        // GlusterFS's daemon never finishes a dispersed file that is being written, which would stall the takeover.
        let is_dispersed = |volume: &&Volume| matches!(volume.geometry, Geometry::Dispersed { .. });
        for volume in
            pool.volumes.iter().filter(is_dispersed).filter(|_| is_replicated && !pool.is_handed_back)
        {
            glusterd.stop_original_daemon(volume);
        }
        for volume in pool.volumes.iter().filter(|volume| volume.state == VolumeState::Started) {
            let should_start =
                changes.is_empty() || changes.iter().any(|change| starts_bricks(change, &volume.name));
            let old = before.volumes.iter().find(|old| old.id == volume.id);
            let should_start = should_start
                || old
                    .is_some_and(|old| old.is_held(Component::Bricks) && !volume.is_held(Component::Bricks));
            match old.map_or(Ok(()), |old| glusterd.mark_new_replicas(old, volume, &changes)) {
                Ok(()) if should_start => empty_bricks.start_bricks(glusterd, old, volume, &changes),
                Ok(()) => {}
                Err(error) => tracing::error!(
                    "volume {}: cannot bring a new replica into service: {error:#}",
                    volume.name
                ),
            }
        }
        for Attached { volume, brick, .. } in moved {
            let kept = pool.volumes.iter().find(|new| {
                new.id == volume.id && new.state == VolumeState::Started && new.bricks.contains(brick)
            });
            if let Some(Err(error)) =
                kept.map(|new| glusterd.start_brick(new, brick, Implementation::Lockstep, None))
            {
                tracing::error!("brick {brick} cannot be started: {error}");
            }
        }
        glusterd.reconcile_self_heal(&pool);
        glusterd.reconcile_quota(&pool);
        glusterd.watchers.notify_changed(|key, is_local| glusterd.client_volfile(&pool, key, is_local));
        glusterd.peer_monitor.record_reconciled(&pool);
        glusterd.configuration.record_reconciled();
        hooks.after(events);
        observe::refresh();
        before = pool;
    }
}

/// Whether a configuration change requires starting the bricks of the volume `name`: `volume start`,
/// `add-brick` or `replace-brick`. Other changes do not restart a brick that an administrator has killed.
fn starts_bricks(change: &Change, name: &str) -> bool {
    match change {
        Change::Start { volume, .. }
        | Change::AddBricks { volume, .. }
        | Change::ReplaceBrick { volume, .. } => volume == name,
        _ => false,
    }
}

impl Glusterd {
    pub(super) fn local_bricks<'a>(&self, volume: &'a Volume) -> impl Iterator<Item = &'a Brick> + use<'a> {
        let own = self.id;
        volume.bricks.iter().filter(move |brick| brick.server == own)
    }

    fn stop_obsolete(&self, old: &Volume, new: Option<&Volume>) {
        let served = new.filter(|volume| volume.state == VolumeState::Started);
        let still_served: HashSet<String> =
            served.into_iter().flat_map(|volume| &volume.bricks).map(Brick::to_string).collect();
        for brick in self.local_bricks(old).filter(|brick| !still_served.contains(&brick.to_string())) {
            self.stop_quota_crawls(old, brick);
            self.processes.stop_brick(&old.name, brick);
        }
        for brick in old.bricks.iter().filter(|brick| {
            new.is_some_and(|new| new.bricks.iter().all(|kept| kept.to_string() != brick.to_string()))
        }) {
            let _ = std::fs::remove_file(self.settings.brick_store(&old.name, brick));
            let _ = std::fs::remove_file(self.settings.brick_volfile(&old.name, brick));
        }
        if served.is_none() {
            self.stop_separate_daemon(old);
        }
        if new.is_none() {
            let _ = std::fs::remove_dir_all(self.settings.volume_directory(&old.name));
            let _ = std::fs::remove_file(self.settings.self_heal_paths(old).0);
        }
    }

    pub(super) fn start_brick(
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
        let _permit =
            self.withheld_bricks.permit_start(volume, brick, || self.has_server_quorum(&self.pool()))?;
        if self.processes.brick(&volume.name, brick).is_some() {
            return Ok(());
        }
        let pool = self.pool();
        let is_shared = implementation == Implementation::Lockstep && multiplexing::is_on(&pool);
        let running = match if is_shared { self.attach_brick(&pool, volume, brick)? } else { None } {
            Some(running) => running,
            None => self.processes.start_brick(&volume.name, brick, implementation, port, is_shared)?,
        };
        tracing::info!("brick {brick}: process {}, port {}", running.pid, running.port);
        self.write_brick(volume, brick, running.port)
    }

    /// Finds the brick that has this volfile id.
    pub(super) fn brick_of_volfile<'a>(&self, pool: &'a Pool, id: &str) -> Option<(&'a Volume, &'a Brick)> {
        let all =
            pool.volumes.iter().flat_map(|volume| volume.bricks.iter().map(move |brick| (volume, brick)));
        all.into_iter().find(|(volume, brick)| settings::brick_volfile_id(&volume.name, brick) == id)
    }
}
