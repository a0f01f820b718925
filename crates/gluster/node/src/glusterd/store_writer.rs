//! Writes the committed configuration to the working directory, as GlusterFS's store files and volfiles.

use std::io;
use std::path::Path;
use std::sync::Arc;

use gluster_api::{Brick, Volume};
use gluster_conf::findings::Component;
use gluster_conf::options::Release;
use gluster_conf::store::FileKind;
use gluster_engine::pool::Pool;
use gluster_engine::store::{self, LocalBrickInfo};
use gluster_engine::volgen::{self, Trust};
use gluster_format::store::StoreFile;

use super::generated_files::GeneratedFiles;
use super::local_server::LocalServer;
use super::processes::Processes;
use super::quota_processes::QuotaProcesses;
use super::rebalance_processes::RebalanceProcesses;
use super::volfiles::Volfiles;
use super::{disks, geo, store_files};

/// Writes the files in `glusterd`'s working directory, and tells the processes that read them.
pub struct StoreWriter {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    rebalance: Arc<RebalanceProcesses>,
    quota: Arc<QuotaProcesses>,
    volfiles: Arc<Volfiles>,
    generated: GeneratedFiles,
}

impl StoreWriter {
    pub fn new(
        local: Arc<LocalServer>,
        processes: Arc<Processes>,
        rebalance: Arc<RebalanceProcesses>,
        quota: Arc<QuotaProcesses>,
        volfiles: Arc<Volfiles>,
    ) -> Self {
        Self { local, processes, rebalance, quota, volfiles, generated: GeneratedFiles::default() }
    }

    /// Writes the whole configuration in the format of GlusterFS's store, so that the pool can be handed
    /// back.
    pub fn write(&self, before: &Pool, pool: &Pool) -> io::Result<()> {
        let peers = self.local.settings.directory.join("peers");
        std::fs::create_dir_all(&peers)?;
        for peer in before.peers.iter().filter(|peer| pool.peer(peer.id).is_none()) {
            let _ = std::fs::remove_file(peers.join(peer.id.to_string()));
        }
        for peer in pool.peers.iter().filter(|peer| peer.id != self.local.id) {
            store_files::merge(&peers.join(peer.id.to_string()), FileKind::Peer, &store::peer(peer))?;
        }
        if let Some(version) = pool.op_version {
            let mut identity = StoreFile::default();
            identity.push("UUID", self.local.id);
            identity.push("operating-version", version);
            store_files::merge(
                &self.local.settings.directory.join("glusterd.info"),
                FileKind::Identity,
                &identity,
            )?;
        }
        store_files::replace(&self.local.settings.directory.join("options"), &store::options(pool))?;
        geo::write_sessions(&self.local.settings, before, pool)?;
        self.generated.forget_removed();
        pool.volumes.iter().try_for_each(|volume| self.write_volume(volume, pool.release()))
    }

    /// Whether the volume's files are of this version or a later one.
    pub fn has_written(&self, volume: &Volume) -> bool {
        self.stored_version(volume) >= Some(volume.version)
    }

    fn stored_version(&self, volume: &Volume) -> Option<u32> {
        let info = store_files::read(&self.local.settings.volume_directory(&volume.name).join("info"))
            .unwrap_or_default();
        info.get("version")?.parse().ok().filter(|_| info.get("volume-id") == Some(&volume.id.to_string()))
    }

    fn write_volume(&self, volume: &Volume, release: Release) -> io::Result<()> {
        // The files of a held volume stay untouched until the pool commits a change to it, such as a repair.
        if !volume.is_held(Component::Clients) || self.stored_version(volume) != Some(volume.version) {
            self.write_files(volume, release)?;
        }
        self.rebalance.reconcile(&volume.name)
    }

    /// Writes a volume's volfiles and store files, and makes running bricks reload changed volfiles. `info`
    /// comes last, so that its version implies that the other files are current.
    pub fn write_files(&self, volume: &Volume, release: Release) -> io::Result<()> {
        let directory = self.local.settings.volume_directory(&volume.name);
        std::fs::create_dir_all(directory.join("bricks"))?;
        self.quota.schedule_crawls(volume)?;
        write_limits(&directory, volume)?;
        let name = &volume.name;
        let client = |trust| volgen::client(volume, trust, release);
        self.generated.write(&directory.join(format!("{name}.tcp-fuse.vol")), client(Trust::Untrusted))?;
        self.generated
            .write(&directory.join(format!("trusted-{name}.tcp-fuse.vol")), client(Trust::Trusted))?;
        if volume.subvolume_count() > 1 {
            self.generated
                .write(&directory.join(format!("{name}-rebalance.vol")), volgen::rebalance(volume))?;
        }
        if volume.is_redundant() {
            self.generated.write(&directory.join(format!("{name}-shd.vol")), volgen::self_heal(volume))?;
        }
        for brick in &volume.bricks {
            let running = self.processes.brick(name, brick);
            self.write_brick(volume, brick, running.map_or(0, |running| running.port))?;
            let path = self.local.settings.brick_volfile(name, brick);
            let has_changed =
                self.generated.write(&path, self.volfiles.brick_volfile(volume, brick, release))?;
            if let Some(running) = running
                && has_changed
            {
                self.processes.reload(running);
            }
        }
        if let Some(brick) = store::thin_arbiter_brick(volume) {
            self.write_brick(volume, &brick, 0)?;
        }
        store_files::replace(&directory.join("info"), &store::volume(volume, release))
    }

    /// Writes a brick's store file. `port` is 0 for a brick that is not running.
    pub fn write_brick(&self, volume: &Volume, brick: &Brick, port: u16) -> io::Result<()> {
        let local = if brick.server == self.local.id {
            disks::locate(Path::new(&brick.path), port)
        } else {
            LocalBrickInfo {
                port,
                real_path: brick.path.clone(),
                mount_directory: "/".into(),
                file_system: 0,
            }
        };
        let path = self.local.settings.brick_store(&volume.name, brick);
        let mut file = store::brick(volume, brick, &local);
        if brick.server != self.local.id && path.exists() {
            // Only the brick's own server knows these values.
            file.0.retain(|(key, _)| !["real_path", "listen-port", "brick-fsid"].contains(&key.as_str()));
        }
        store_files::merge(&path, FileKind::Brick, &file)
    }
}

/// Writes `quota.conf` and `quota.cksum` into the volume's directory, or removes them if quota has been disabled.
pub(super) fn write_limits(directory: &Path, volume: &Volume) -> io::Result<()> {
    let Some(record) = &volume.quota else { return Ok(()) };
    let conf = directory.join("quota.conf");
    let checksum = directory.join("quota.cksum");
    if !volume.has_quota() {
        return [conf, checksum].iter().filter(|path| path.exists()).try_for_each(std::fs::remove_file);
    }
    let bytes = store::quota::conf(record);
    if !std::fs::read(&conf).is_ok_and(|stored| stored == bytes) {
        store_files::write_atomically(&conf, &bytes, 0o600)?;
    }
    store_files::replace(&checksum, &store::quota::checksum(record))
}
