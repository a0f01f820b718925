//! Queries and signals this server's bricks, through their sockets and on their disks.

mod drained;

use std::path::{Component, Path};
use std::sync::Arc;

use gluster_api::{
    BrickStatistics, BrickTable, Implementation, ProcessRole, ProcessStatus, Refusal, StatisticsQuery,
    TableValues, Volume, VolumeState,
};
use gluster_format::brick::GFID;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::local_server::LocalServer;
use super::processes::Processes;
use super::quota_processes::QuotaProcesses;
use super::self_heal_daemon::SelfHealDaemon;
use super::{brick_ops, disks};

/// What `glusterd` asks a brick process to do by sending it a signal: rotate its log or write a statedump.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum BrickSignal {
    /// Rotate the log. The old file gets this timestamp as a suffix.
    NewLog(u64),
    /// Write a statedump to the run directory.
    Statedump,
}

/// Counts the entries in a brick's heal index, without the base files. `None` if the index cannot be read.
pub fn pending_heals(brick: &str) -> Option<usize> {
    let index = std::fs::read_dir(Path::new(brick).join(".glusterfs/indices/xattrop")).ok()?;
    let names = index.filter_map(|entry| Some(entry.ok()?.file_name()));
    Some(names.filter(|name| !name.as_encoded_bytes().starts_with(b"xattrop-")).count())
}

/// Reads the gfid of `path` from the disk of the brick at `root`. Follows no symbolic link, because its target
/// could lie outside the brick.
fn gfid_on_disk(root: &Path, path: &str) -> Option<Uuid> {
    let mut at = root.to_owned();
    for component in Path::new(path).components() {
        match component {
            Component::RootDir | Component::CurDir => {}
            Component::Normal(name) if at == root || at.symlink_metadata().ok()?.is_dir() => at.push(name),
            _ => return None,
        }
    }
    let mut gfid = [0_u8; 16];
    // The final dot resolves a root that is a symbolic link.
    let len = rustix::fs::lgetxattr(if at == root { root.join(".") } else { at }, GFID, &mut gfid).ok()?;
    (len == gfid.len()).then_some(Uuid::from_bytes(gfid))
}

/// This server's half of the commands that query or signal bricks.
pub struct BrickAccess {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    self_heal: Arc<SelfHealDaemon>,
    quota: Arc<QuotaProcesses>,
}

impl BrickAccess {
    pub fn new(
        local: Arc<LocalServer>,
        processes: Arc<Processes>,
        self_heal: Arc<SelfHealDaemon>,
        quota: Arc<QuotaProcesses>,
    ) -> Self {
        Self { local, processes, self_heal, quota }
    }

    /// The status of this server's processes for a volume.
    pub fn status(&self, name: &str, in_depth: bool) -> Result<Vec<ProcessStatus>, Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        let host = pool.peer(self.local.id).map_or("", |peer| peer.name()).to_owned();
        let own = self.local.bricks(volume);
        let mut processes: Vec<ProcessStatus> = own
            .map(|brick| {
                let running = self.processes.brick(name, brick);
                let clients = if in_depth && running.is_some() {
                    let socket = self.processes.brick_socket(name, brick);
                    brick_ops::clients(&socket, &brick.path).unwrap_or_else(|error| {
                        tracing::warn!(
                            "cannot query brick {brick} for its client list at {}: {error}",
                            socket.display()
                        );
                        Vec::new()
                    })
                } else {
                    Vec::new()
                };
                ProcessStatus {
                    role: ProcessRole::Brick(brick.into()),
                    server: self.local.id,
                    host: host.clone(),
                    pid: running.map(|running| running.pid),
                    port: running.map_or(0, |running| running.port),
                    disk: disks::status(Path::new(&brick.path)),
                    clients,
                    pending_heals: if in_depth { pending_heals(&brick.path) } else { None },
                }
            })
            .collect();
        let daemon = |role: ProcessRole, pid: Option<u32>| ProcessStatus {
            role,
            server: self.local.id,
            host: host.clone(),
            pid,
            port: 0,
            disk: None,
            clients: Vec::new(),
            pending_heals: None,
        };
        if volume.wants_self_heal() && !processes.is_empty() {
            processes.push(daemon(ProcessRole::SelfHeal, self.self_heal.pid(volume)));
        }
        if volume.wants_quota_daemon() {
            processes.push(daemon(ProcessRole::Quota, self.quota.daemon_pid()));
        }
        Ok(processes)
    }

    pub fn table(&self, name: &str, path: &str, table: BrickTable) -> Result<TableValues, Refusal> {
        let pool = self.local.pool();
        let brick = self.local.brick(pool.volume(name)?, path)?;
        brick_ops::table(&self.processes.brick_socket(name, brick), path, table)
            .map_err(|error| Refusal(format!("{brick}: {error}")))
    }

    /// Queries this server's running bricks of a volume.
    pub fn statistics(&self, name: &str, query: &StatisticsQuery) -> Result<Vec<BrickStatistics>, Refusal> {
        let pool = self.local.pool();
        let own = self.local.bricks(pool.volume(name)?);
        let collected = own.filter(|brick| self.processes.brick(name, brick).is_some()).filter_map(|brick| {
            let socket = self.processes.brick_socket(name, brick);
            brick_ops::statistics(&socket, brick.into(), query)
                .inspect_err(|error| {
                    tracing::warn!(
                        "cannot query brick {brick} for its statistics at {}: {error}",
                        socket.display()
                    )
                })
                .ok()
        });
        Ok(collected.collect())
    }

    /// Signals this server's running bricks of a volume, or only the one with the given path.
    pub fn signal(&self, name: &str, only: Option<&str>, signal: BrickSignal) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let own = self.local.bricks(pool.volume(name)?);
        for brick in own.filter(|brick| only.is_none_or(|path| path == brick.path)) {
            let Some(running) = self.processes.brick(name, brick) else { continue };
            let number = match signal {
                BrickSignal::NewLog(suffix) => {
                    let log = self.local.settings.brick_log(brick);
                    if let Err(error) = std::fs::rename(&log, format!("{}.{suffix}", log.display())) {
                        tracing::warn!("cannot rotate the log {}: {error}", log.display());
                    }
                    Signal::HUP
                }
                BrickSignal::Statedump => Signal::USR1,
            };
            self.local.host.signal(running.pid, number);
        }
        Ok(())
    }

    /// Clears locks on this server's brick `root`. Returns no summary if the brick is down or lacks the file.
    pub fn clear_locks(
        &self,
        name: &str,
        root: &str,
        path: &str,
        locks: &str,
    ) -> Result<Option<String>, Refusal> {
        let pool = self.local.pool();
        let brick = self.local.brick(pool.volume(name)?, root)?;
        let (Some(running), Some(gfid)) =
            (self.processes.brick(name, brick), gfid_on_disk(Path::new(root), path))
        else {
            return Ok(None);
        };
        if running.implementation != Implementation::Lockstep {
            return Refusal::new(format!(
                "{brick}: GlusterFS's glusterfsd serves it. Switch it with 'gluster adopt {brick}', which also drops its locks"
            ));
        }
        let cleared =
            brick_ops::clear_locks(&self.processes.brick_socket(name, brick), &brick.into(), gfid, locks);
        cleared.map(Some).map_err(|error| Refusal(format!("{brick}: {error}")))
    }

    pub fn check_trash_name(&self, volume: &Volume, name: &str) -> Result<(), Refusal> {
        for brick in self.local.bricks(volume) {
            if Path::new(&brick.path).join(name).symlink_metadata().is_ok() {
                return Refusal::new(format!("Path {name} exists"));
            }
            if volume.state == VolumeState::Started && self.processes.brick(&volume.name, brick).is_none() {
                return Refusal::new("One or more bricks are down");
            }
        }
        Ok(())
    }
}
