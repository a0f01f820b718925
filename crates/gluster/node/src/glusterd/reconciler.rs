//! The reconciler: makes this server's store files, volfiles and processes follow the committed
//! configuration, and notifies clients of changed volfiles.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use gluster_api::{Brick, Implementation, Volume, VolumeState};
use gluster_conf::findings::{self, Component, Finding};
use gluster_conf::store::FileKind;
use gluster_engine::pool::{Change, Pool};
use gluster_engine::store::{self, LocalBrickInfo};
use gluster_engine::volgen::{self, BrickContext, Trust};
use gluster_format::store::StoreFile;

use super::consensus::{Committed, write_atomically};
use super::new_bricks::BrickStarter;
use super::processes::Processes;
use super::server::Glusterd;
use super::{disks, settings, store_files};

/// Reconciles each new configuration, until the channel is closed.
pub fn run(glusterd: &Glusterd, committed: &Receiver<Committed>) {
    let mut before = Arc::new(Pool::default());
    let mut empty_bricks = BrickStarter::default();
    while let Some(Committed { pool, changes, is_replicated }) =
        empty_bricks.next_configuration(glusterd, committed)
    {
        glusterd
            .raft_transport
            .retain(|number| pool.peers.iter().any(|peer| super::consensus::raft_id(peer.id) == number));
        if is_replicated && let Err(error) = glusterd.write_store(&before, &pool) {
            tracing::error!("cannot write the store in {}: {error}", glusterd.settings.directory.display());
        }
        for old in &before.volumes {
            let new = pool.volumes.iter().find(|volume| volume.id == old.id);
            glusterd.stop_obsolete(old, new);
        }
        for volume in pool.volumes.iter().filter(|volume| volume.state == VolumeState::Started) {
            let should_start =
                changes.is_empty() || changes.iter().any(|change| starts_bricks(change, &volume.name));
            let old = before.volumes.iter().find(|old| old.id == volume.id);
            let should_start: bool = should_start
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
            if volume.is_held(Component::Clients) {
                continue;
            }
            if volume.wants_self_heal() && volume.bricks.iter().any(|brick| brick.server == glusterd.id) {
                glusterd.processes.start_self_heal(volume, glusterd.id);
            } else {
                glusterd.processes.stop_self_heal(volume);
            }
        }
        glusterd.watchers.notify_changed(|key, is_local| glusterd.client_volfile(&pool, key, is_local));
        glusterd.peer_monitor.record_reconciled(&pool);
        glusterd.progress.record_reconciled();
        observe::refresh();
        before = pool;
    }
}

/// Whether a change asks for the volume's bricks to run. Other changes do not restart a brick that an
/// administrator has killed.
fn starts_bricks(change: &Change, name: &str) -> bool {
    match change {
        Change::Start { volume, .. }
        | Change::AddBricks { volume, .. }
        | Change::ReplaceBrick { volume, .. } => volume == name,
        _ => false,
    }
}

/// Writes a file if its content differs. Returns whether it did.
pub(super) fn write_if_changed(path: &Path, text: &str) -> io::Result<bool> {
    if std::fs::read(path).is_ok_and(|there| there == text.as_bytes()) {
        return Ok(false);
    }
    write_atomically(path, text.as_bytes(), 0o600)?;
    Ok(true)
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
            self.processes.stop_brick(&old.name, brick);
        }
        for brick in old.bricks.iter().filter(|brick| {
            new.is_some_and(|new| new.bricks.iter().all(|kept| kept.to_string() != brick.to_string()))
        }) {
            let _ = std::fs::remove_file(self.settings.brick_store(&old.name, brick));
            let _ = std::fs::remove_file(self.settings.brick_volfile(&old.name, brick));
        }
        if served.is_none() {
            self.processes.stop_self_heal(old);
        }
        if new.is_none() {
            let _ = std::fs::remove_dir_all(self.settings.volume_directory(&old.name));
        }
    }

    pub(super) fn start_brick(
        &self,
        volume: &Volume,
        brick: &Brick,
        implementation: Implementation,
        port: Option<u16>,
    ) -> io::Result<()> {
        let holds: Vec<Finding> = volume.blocking_findings(Component::Bricks);
        if implementation == Implementation::Lockstep && !holds.is_empty() {
            return Err(io::Error::other(findings::lines(&holds)));
        }
        let _start_guard = self.claim_server_quorum(volume, brick)?;
        if self.processes.brick(&volume.name, brick).is_some() {
            return Ok(());
        }
        let running = self.processes.start_brick(&volume.name, brick, implementation, port)?;
        tracing::info!("brick {brick}: process {}, port {}", running.pid, running.port);
        self.write_brick(volume, brick, running.port)
    }

    /// Writes the whole configuration in the format of GlusterFS's store, so that the pool can be handed
    /// back.
    pub(super) fn write_store(&self, before: &Pool, pool: &Pool) -> io::Result<()> {
        let peers = self.settings.directory.join("peers");
        std::fs::create_dir_all(&peers)?;
        for peer in before.peers.iter().filter(|peer| pool.peer(peer.id).is_none()) {
            let _ = std::fs::remove_file(peers.join(peer.id.to_string()));
        }
        for peer in pool.peers.iter().filter(|peer| peer.id != self.id) {
            store_files::merge(&peers.join(peer.id.to_string()), FileKind::Peer, &store::peer(peer))?;
        }
        if let Some(version) = pool.op_version {
            let mut identity = StoreFile::default();
            identity.push("UUID", self.id);
            identity.push("operating-version", version);
            store_files::merge(
                &self.settings.directory.join("glusterd.info"),
                FileKind::Identity,
                &identity,
            )?;
        }
        store_files::replace(&self.settings.directory.join("options"), &store::options(pool))?;
        pool.volumes.iter().try_for_each(|volume| self.write_volume(volume))
    }

    fn write_volume(&self, volume: &Volume) -> io::Result<()> {
        // The files of a held volume stay untouched until the pool commits a change to it, such as a repair.
        let is_stored = || {
            let info = store_files::read(&self.settings.volume_directory(&volume.name).join("info"))
                .unwrap_or_default();
            info.get("version") == Some(&volume.version.to_string())
                && info.get("volume-id") == Some(&volume.id.to_string())
        };
        if !volume.is_held(Component::Mounts) || !is_stored() {
            self.write_files(volume)?;
        }
        self.reconcile_rebalance(&volume.name)
    }

    /// Writes a volume's volfiles and store files, and makes running bricks reload changed volfiles. `info`
    /// comes last, so that its version implies that the other files are current.
    pub(super) fn write_files(&self, volume: &Volume) -> io::Result<()> {
        let directory = self.settings.volume_directory(&volume.name);
        std::fs::create_dir_all(directory.join("bricks"))?;
        let name = &volume.name;
        let client = |trust| volgen::client(volume, trust);
        write_if_changed(&directory.join(format!("{name}.tcp-fuse.vol")), &client(Trust::Untrusted))?;
        write_if_changed(&directory.join(format!("trusted-{name}.tcp-fuse.vol")), &client(Trust::Trusted))?;
        if volume.is_replicated() {
            write_if_changed(&directory.join(format!("{name}-shd.vol")), &volgen::self_heal(volume))?;
        }
        for brick in &volume.bricks {
            let running = self.processes.brick(name, brick);
            self.write_brick(volume, brick, running.map_or(0, |running| running.port))?;
            let path = self.settings.brick_volfile(name, brick);
            let has_changed = write_if_changed(&path, &self.brick_volfile(volume, brick))?;
            if let Some(running) = running.filter(|_| has_changed) {
                Processes::reload(running);
            }
        }
        store_files::replace(&directory.join("info"), &store::volume(volume))
    }

    fn write_brick(&self, volume: &Volume, brick: &Brick, port: u16) -> io::Result<()> {
        let mut local = LocalBrickInfo {
            port,
            real_path: brick.path.clone(),
            mount_directory: "/".into(),
            file_system: 0,
        };
        if brick.server == self.id {
            (local.real_path, local.mount_directory, local.file_system) =
                disks::locate(Path::new(&brick.path));
        }
        let path: PathBuf = self.settings.brick_store(&volume.name, brick);
        let mut file: StoreFile = store::brick(volume, brick, &local);
        if brick.server != self.id && path.exists() {
            // Only the brick's own server knows these values.
            file.0.retain(|(key, _)| !["real_path", "listen-port", "brick-fsid"].contains(&key.as_str()));
        }
        store_files::merge(&path, FileKind::Brick, &file)
    }

    /// Generates a brick's volfile with this server's local details.
    pub(super) fn brick_volfile(&self, volume: &Volume, brick: &Brick) -> String {
        let own = disks::locate(Path::new(&brick.path)).2;
        let shares = |other: &&Brick| disks::locate(Path::new(&other.path)).2 == own;
        let shared_bricks =
            if brick.server == self.id { self.local_bricks(volume).filter(shares).count() } else { 0 };
        let bind = self.settings.bind.map(|address| address.to_string());
        let directory = self.settings.directory.to_string_lossy();
        let stored = store_files::text(&self.settings.brick_volfile(&volume.name, brick));
        let has_simple_quota: bool = stored.is_ok_and(|text| text.contains("type features/simple-quota"));
        volgen::brick(
            volume,
            brick,
            &BrickContext {
                directory: &directory,
                shared_bricks,
                bind_address: bind.as_deref(),
                has_simple_quota,
            },
        )
    }

    /// Finds the brick that has this volfile id.
    pub(super) fn brick_of_volfile<'a>(&self, pool: &'a Pool, id: &str) -> Option<(&'a Volume, &'a Brick)> {
        let all =
            pool.volumes.iter().flat_map(|volume| volume.bricks.iter().map(move |brick| (volume, brick)));
        all.into_iter().find(|(volume, brick)| settings::brick_volfile_id(&volume.name, brick) == id)
    }
}
