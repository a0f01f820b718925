//! The reconciler: makes this server's store files, volfiles and processes follow the committed
//! configuration, and notifies clients of changed volfiles.

mod absent_brick;
mod starter;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Implementation, Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_engine::pool::{Change, Pool};
use threads::mpsc::{Receiver, channel};

use super::admission::ServiceRecord;
use super::brick_path;
use super::brick_supervisor::BrickSupervisor;
use super::consensus::{Committed, raft_id};
use super::hooks::Hooks;
use super::local_server::LocalServer;
use super::multiplexing::{Attached, Multiplexer};
use super::new_bricks::HealMarker;
use super::peer_monitor::PeerMonitor;
use super::processes::Processes;
use super::provisional::Provisional;
use super::quota_processes::QuotaProcesses;
use super::raft_transport::RaftTransport;
use super::self_heal_daemon::SelfHealDaemon;
use super::snapshots::{SnapshotDaemons, SnapshotServing, mount_logical_volume};
use super::standing::StandingCheck;
use super::store_writer::StoreWriter;
use super::volfiles::Volfiles;
use super::watchers::Watchers;
use crate::outline::Outline;
pub use starter::BrickStarter;

/// How long the disk of a brick that has left its volume may delay other work.
const RETIREMENT_TIMEOUT: Duration = Duration::from_secs(2);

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

/// Tells the directory of a brick that it has left `volume`. Its disk may have failed or may hang, so that is only tried.
fn mark_retired(volume: &Volume, brick: &Brick) {
    let outline = Outline::of(volume);
    let volume_id = volume.id;
    let brick = brick.clone();
    let (done, finished) = channel::<()>();
    threads::spawn(move || {
        if mount_logical_volume(&brick).is_ok()
            && brick_path::is_marked(&brick.path, volume_id)
            && let Err(error) = outline.record(&brick)
        {
            tracing::info!("cannot record in {brick} that it has left its volume: {error}");
        }
        drop(done);
    });
    let _ = finished.recv_timeout(RETIREMENT_TIMEOUT);
}

/// The one thread that acts on committed configurations, in their order.
pub struct Reconciler {
    pub(super) local: Arc<LocalServer>,
    pub(super) processes: Arc<Processes>,
    pub(super) watchers: Arc<Watchers>,
    pub(super) raft_transport: Arc<RaftTransport>,
    pub(super) peer_monitor: Arc<PeerMonitor>,
    pub(super) self_heal: Arc<SelfHealDaemon>,
    pub(super) quota: Arc<QuotaProcesses>,
    pub(super) volfiles: Arc<Volfiles>,
    pub(super) store: Arc<StoreWriter>,
    pub(super) multiplexer: Arc<Multiplexer>,
    pub(super) marker: Arc<HealMarker>,
    pub(super) bricks: Arc<BrickSupervisor>,
    pub(super) provisional: Arc<Provisional>,
    pub(super) snapshots: Arc<SnapshotServing>,
    pub(super) snapshot_daemons: Arc<SnapshotDaemons>,
    pub(super) standing: Arc<StandingCheck>,
    pub(super) starter: BrickStarter,
}

impl Reconciler {
    /// Updates this server's store files, volfiles and processes to match each new configuration, until the
    /// channel is closed.
    pub fn run(mut self, committed: &Receiver<Committed>, hooks: &Hooks) {
        let mut before = Arc::new(Pool::default());
        while let Some(Committed { pool, changes, is_replicated }) =
            self.starter.next_configuration(committed)
        {
            self.raft_transport.retain(|number| pool.peers.iter().any(|peer| raft_id(peer.id) == number));
            if is_replicated && before.peers.is_empty() {
                self.multiplexer.await_options(&pool);
                self.starter.take_standings(self.standing.before_starting(&pool));
            }
            self.provisional.confirm(&pool);
            let events = hooks.before(&before, &changes);
            self.quota.suspend_supervision();
            let moved = self.multiplexer.detach_for_tls(&before, &pool);
            if is_replicated && let Err(error) = self.store.write(&before, &pool) {
                tracing::error!(
                    "cannot write the store in {}: {error}",
                    self.local.settings.directory.display()
                );
            }
            if is_replicated
                && !pool.is_handed_back
                && (before.peers.is_empty() || before.snapshots != pool.snapshots)
            {
                self.snapshots.drop_obsolete(&pool);
            }
            for old in &before.volumes {
                let new = pool.volumes.iter().find(|volume| volume.id == old.id);
                self.stop_obsolete(old, new);
                if let Some(new) = new.filter(|new| {
                    new.bricks != old.bricks || !Outline::of(new).agrees_with(&Outline::of(old))
                }) {
                    for brick in self.local.bricks(new) {
                        ServiceRecord::new(&self.local, new.id, brick).update_place(new);
                    }
                }
            }
            // GlusterFS's daemon may never reconnect to a new `glusterd`, and then heals no brick that is added or replaced.
            if is_replicated && !pool.is_handed_back {
                for volume in &pool.volumes {
                    self.self_heal.stop_original_daemon(volume);
                }
            }
            for volume in pool.volumes.iter().filter(|volume| volume.state == VolumeState::Started) {
                let should_start =
                    changes.is_empty() || changes.iter().any(|change| starts_bricks(change, &volume.name));
                let old = before.volumes.iter().find(|old| old.id == volume.id);
                let should_start = should_start
                    || old.is_some_and(|old| {
                        old.is_held(Component::Bricks) && !volume.is_held(Component::Bricks)
                    });
                match old.map_or(Ok(()), |old| self.marker.mark_new_replicas(old, volume, &changes)) {
                    Ok(()) if should_start => self.starter.start_bricks(old, volume, &changes, is_replicated),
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
                    kept.map(|new| self.bricks.start(new, brick, Implementation::Lockstep, None))
                {
                    tracing::error!("brick {brick} cannot be started: {error}");
                }
            }
            self.snapshots.reconcile(&before, &pool, &changes, is_replicated);
            self.snapshot_daemons.reconcile(&before, &pool);
            self.self_heal.reconcile(&pool);
            self.quota.reconcile(&pool);
            self.watchers.notify_changed(|key, is_local| self.volfiles.client_volfile(&pool, key, is_local));
            self.peer_monitor.record_reconciled(&pool);
            self.local.configuration.record_reconciled();
            hooks.after(events);
            observe::refresh();
            before = pool;
        }
    }

    fn stop_obsolete(&self, old: &Volume, new: Option<&Volume>) {
        let served = new.filter(|volume| volume.state == VolumeState::Started);
        let still_served: HashSet<String> =
            served.into_iter().flat_map(|volume| &volume.bricks).map(Brick::to_string).collect();
        for brick in self.local.bricks(old).filter(|brick| !still_served.contains(&brick.to_string())) {
            self.quota.stop_crawls(old, brick);
            let was_running = self.processes.brick(&old.name, brick).is_some();
            self.processes.stop_brick(&old.name, brick);
            if was_running && new.is_some_and(|new| new.bricks.contains(brick)) {
                ServiceRecord::new(&self.local, old.id, brick).disown_copies();
            }
        }
        for brick in old.bricks.iter().filter(|brick| {
            new.is_some_and(|new| new.bricks.iter().all(|kept| kept.to_string() != brick.to_string()))
        }) {
            let _ = std::fs::remove_file(self.local.settings.brick_store(&old.name, brick));
            let _ = std::fs::remove_file(self.local.settings.brick_volfile(&old.name, brick));
        }
        let stays = |brick: &Brick| new.is_some_and(|new| self.local.brick(new, &brick.path).is_ok());
        for brick in self.local.bricks(old).filter(|brick| !stays(brick)) {
            if let Some(new) = new {
                mark_retired(new, brick);
            }
            let record = ServiceRecord::new(&self.local, old.id, brick);
            let _ = record.forget().and(record.end_reset());
        }
        if served.is_none() {
            self.self_heal.stop_separate_daemon(old);
        }
        if new.is_none() {
            let _ = std::fs::remove_dir_all(self.local.settings.volume_directory(&old.name));
            let _ = std::fs::remove_file(self.local.settings.self_heal_pid_file(old));
        }
    }
}
