//! Makes this server's store files, mounts and brick processes follow the pool's snapshots.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use gluster_api::snapshot::{Snapshot, SnapshotBrickStatus};
use gluster_api::{Brick, Implementation, Volume, VolumeState};
use gluster_engine::pool::{Change, Pool, SnapshotChange};
use gluster_engine::store;
use gluster_engine::volgen::{self, BrickContext, Trust};
use threads::Mutex;

use super::{copies, examination, lvm};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::processes::Processes;
use crate::glusterd::settings::Settings;
use crate::glusterd::{brick_path, replicas, store_files, store_writer, takeover};

/// Where snapshots are stored in the working directory. GlusterFS does not look in the second place.
const SHELVES: [&str; 2] = ["snaps", "lockstep/snaps"];

/// Marks the volume of a snapshot that the pool has known. Earlier releases left GlusterFS's snapshots in the store, unknown.
const KNOWN: &str = "known-to-lockstep";

fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_dir())
}

/// The directories of the snapshots in the store.
pub fn stored_directories(settings: &Settings) -> impl Iterator<Item = PathBuf> {
    SHELVES.iter().flat_map(|shelf| subdirectories(&settings.directory.join(shelf)))
}

/// A snapshot's directory, relative to the working directory.
fn place_in_store(snapshot: &Snapshot) -> PathBuf {
    Path::new(SHELVES[usize::from(!snapshot.suits_glusterfs())]).join(&snapshot.name)
}

/// One line for each stored snapshot that has lost a directory to a volume. A restore would mix that volume's files with
/// the snapshot's.
pub fn reuse_problems(settings: &Settings, pool: &Pool) -> Vec<String> {
    let describe = |(snapshot, brick): (&Snapshot, &Brick)| {
        format!(
            "snapshot {} is no longer whole, because {brick} is a volume's brick now. To forget the snapshot, move {} away \
             on all servers, and restart glusterd. Leave the directories of all bricks as they are",
            snapshot.name,
            settings.directory.join(place_in_store(snapshot)).display()
        )
    };
    pool.snapshots_in_use().into_iter().map(describe).collect()
}

/// Reads the snapshot that is stored in `directory`.
pub fn read_stored(directory: &Path) -> anyhow::Result<Snapshot> {
    let volume_directory = subdirectories(directory).find(|path| path.join("info").exists()).with_context(|| {
        format!("{} has no volume: copy that directory from another server, or move it away if none has the snapshot", directory.display())
    })?;
    let volume = takeover::read_volume(&volume_directory)?;
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    Ok(store::read_snapshot(&name, &store_files::read(&directory.join("info"))?, volume)?)
}

pub struct SnapshotServing {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    /// Whether LVM has been told to leave the copies inactive at boot. `None` until it has been told anything.
    skips_activation: Mutex<Option<bool>>,
}

impl SnapshotServing {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>) -> Self {
        Self { local, processes, skips_activation: Mutex::default() }
    }

    /// The settings with which paths are those of the snapshot's volume.
    fn settings(&self, snapshot: &Snapshot) -> Settings {
        Settings { volumes: place_in_store(snapshot), ..self.local.settings.clone() }
    }

    pub fn processes(&self, snapshot: &Snapshot) -> Processes {
        self.processes.with_settings(self.settings(snapshot))
    }

    /// The port of a snapshot's running brick at `path`.
    pub fn port(&self, pool: &Pool, path: &str) -> Option<u16> {
        pool.snapshots.iter().find_map(|snapshot| {
            let brick = self.local.brick(&snapshot.volume, path).ok()?;
            Some(self.processes(snapshot).brick(&snapshot.volume.name, brick)?.port)
        })
    }

    pub fn status(&self, snapshot: &Snapshot) -> Vec<SnapshotBrickStatus> {
        let listing = lvm::Listing::default();
        let describe = |brick: &Brick| SnapshotBrickStatus {
            brick: brick.to_string(),
            pid: self.processes(snapshot).brick(&snapshot.volume.name, brick).map(|running| running.pid),
            logical_volume: brick.logical_volume.as_deref().and_then(lvm::status),
            fault: examination::glance(snapshot, brick, &listing),
        };
        self.local.bricks(&snapshot.volume).map(describe).collect()
    }

    /// Stops and forgets the stored snapshots that the pool no longer has. Their bricks stay.
    pub fn drop_obsolete(&self, pool: &Pool) {
        for directory in stored_directories(&self.local.settings) {
            let is_current = |snapshot: &Snapshot| {
                self.settings(snapshot).volume_directory(&snapshot.volume.name).exists()
                    && directory.ends_with(self.settings(snapshot).volumes)
            };
            if pool.snapshots.iter().any(is_current) {
                continue;
            }
            if !subdirectories(&directory).any(|volume| volume.join(KNOWN).exists()) {
                tracing::warn!(
                    "{} is a snapshot that the pool lacks. To manage it, hand the pool back and adopt it again",
                    directory.display()
                );
                continue;
            }
            if let Ok(old) = read_stored(&directory) {
                self.stop(&old);
                let _ = fs::remove_dir_all(self.local.settings.run.join(self.settings(&old).volumes));
            }
            let _ = fs::remove_dir_all(directory);
        }
    }

    /// Acts on the snapshots that differ from those of `before`. Only an adopted pool's store is written.
    pub fn reconcile(&self, before: &Pool, pool: &Pool, changes: &[Change], is_replicated: bool) {
        let earlier: Vec<Snapshot> =
            before.snapshots.iter().map(|it| before.with_current_access(it)).collect();
        for stored in &pool.snapshots {
            let snapshot = &pool.with_current_access(stored);
            // An adoption changes no snapshot, but GlusterFS has served each with the rules of its time.
            let has_other_rules = stored.volume.state == VolumeState::Started && snapshot != stored;
            if earlier.contains(snapshot) && !has_other_rules {
                if is_replicated && let Err(error) = self.mark_known(snapshot) {
                    tracing::error!("cannot store snapshot {}: {error}", snapshot.name);
                }
                continue;
            }
            if is_replicated && let Err(error) = self.write(snapshot, pool) {
                tracing::error!("cannot store snapshot {}: {error}", snapshot.name);
            }
            let is_reused = pool.snapshots_in_use().iter().any(|(other, _)| other.id == snapshot.id);
            if snapshot.volume.state == VolumeState::Started && !is_reused {
                self.start(snapshot);
                continue;
            }
            self.stop(snapshot);
            let deactivation = Change::Snapshot(SnapshotChange::Deactivate { name: snapshot.name.clone() });
            if !changes.contains(&deactivation) {
                continue;
            }
            for brick in self.local.bricks(&snapshot.volume) {
                if let Err(error) = lvm::unmount(brick) {
                    tracing::info!("snapshot {}: {error:#}", snapshot.name);
                }
            }
        }
        if is_replicated {
            self.guard_logical_volumes(pool);
        }
    }

    /// Keeps all copies on LVM from being activated at boot, where one could be mounted in the place of its origin.
    /// GlusterFS cannot activate such a copy, so a hand-back ends that.
    fn guard_logical_volumes(&self, pool: &Pool) {
        let skips = !pool.is_handed_back;
        if self.skips_activation.lock().replace(skips) == Some(skips) {
            return;
        }
        let volumes = pool.volumes.iter().chain(pool.snapshots.iter().map(|snapshot| &snapshot.volume));
        let bricks = volumes.flat_map(|volume| self.local.bricks(volume));
        if let Err(error) = lvm::skip_activation(bricks.filter_map(|it| it.logical_volume.as_deref()), skips)
        {
            tracing::error!(
                "cannot set whether the logical volumes of snapshots are activated at boot: {error:#}"
            );
        }
    }

    fn mark_known(&self, snapshot: &Snapshot) -> io::Result<()> {
        let path = self.settings(snapshot).volume_directory(&snapshot.volume.name).join(KNOWN);
        if path.exists() { Ok(()) } else { store_files::write_atomically(&path, b"", 0o600) }
    }

    fn stop(&self, snapshot: &Snapshot) {
        let processes = self.processes(snapshot);
        self.local
            .bricks(&snapshot.volume)
            .for_each(|brick| processes.stop_brick(&snapshot.volume.name, brick));
    }

    fn start(&self, snapshot: &Snapshot) {
        let volume = &store::served_volume(snapshot);
        let processes = self.processes(snapshot);
        for brick in self.local.bricks(volume).filter(|brick| processes.brick(&volume.name, brick).is_none())
        {
            let start = || {
                copies::make_ready(volume, brick)?;
                brick_path::require_mark(&brick.path, volume.id, false)?;
                // The process would make it look like a replica that has all files.
                let is_unfilled = volume.is_redundant() && replicas::is_blank(Path::new(&brick.path));
                anyhow::ensure!(!is_unfilled, "it is empty");
                anyhow::Ok(processes.start_brick(
                    &volume.name,
                    brick,
                    Implementation::Lockstep,
                    None,
                    false,
                )?)
            };
            if let Err(error) = start() {
                tracing::error!("brick {brick} cannot be started: {error:#}");
            }
        }
    }

    /// GlusterFS's process does not read the stored volfile, so it makes way for Lockstep's.
    fn apply_volfile(&self, snapshot: &Snapshot, brick: &Brick) {
        let processes = self.processes(snapshot);
        match processes.brick(&snapshot.volume.name, brick) {
            Some(running) if running.implementation == Implementation::Lockstep => {
                self.processes.reload(running)
            }
            Some(_) => processes.stop_brick(&snapshot.volume.name, brick),
            None => {}
        }
    }

    /// The snapshot's own `info` comes last, so that it implies the other files.
    fn write(&self, snapshot: &Snapshot, pool: &Pool) -> io::Result<()> {
        let volume = &snapshot.volume;
        let settings = self.settings(snapshot);
        let release = pool.release();
        let name = &volume.name;
        let directory = settings.volume_directory(&volume.name);
        fs::create_dir_all(directory.join("bricks"))?;
        self.mark_known(snapshot)?;
        store_writer::write_limits(&directory, volume)?;
        for (prefix, trust) in [("", Trust::Untrusted), ("trusted-", Trust::Trusted)] {
            let path = directory.join(format!("{prefix}{name}.tcp-fuse.vol"));
            store_files::write_if_changed(&path, &volgen::snapshot_client(snapshot, trust, release))?;
        }
        let served: Volume = store::served_volume(snapshot);
        let working_directory = settings.directory.to_string_lossy();
        let bind = settings.bind.map(|it| it.to_string());
        let context = BrickContext {
            directory: &working_directory,
            shared_bricks: 1,
            bind_address: bind.as_deref(),
            has_simple_quota: false,
        };
        for brick in &volume.bricks {
            let has_changed = store_files::write_if_changed(
                &settings.brick_volfile(name, brick),
                &volgen::brick(&served, brick, &context),
            )?;
            if has_changed && brick.server == self.local.id {
                self.apply_volfile(snapshot, brick);
            }
            let path = settings.brick_store(name, brick);
            let real_path = brick.path.clone();
            if !path.exists() {
                let local =
                    store::LocalBrickInfo { real_path, mount_directory: "/".into(), ..Default::default() };
                store_files::replace(&path, &store::brick(volume, brick, &local))?;
            }
        }
        // GlusterFS does not start without this file.
        if !directory.join("node_state.info").exists() {
            store_files::write_atomically(
                &directory.join("node_state.info"),
                b"rebalance_status=0\n",
                0o600,
            )?;
        }
        store_files::replace(&directory.join("info"), &store::volume(volume, release))?;
        store_files::replace(&directory.with_file_name("info"), &store::snapshot(snapshot))
    }
}
