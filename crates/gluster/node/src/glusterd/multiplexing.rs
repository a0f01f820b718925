//! Brick processes that serve several bricks (`cluster.brick-multiplex`), Lockstep's or GlusterFS's.
//!
//! Each attached brick has a pid file of its own, and shares the port and the socket on the process's command
//! line. Bricks are attached only to Lockstep's processes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Implementation, Refusal, Volume, VolumeState};
use gluster_conf::options;
use gluster_engine::pool::Pool;
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use threads::Instant;

use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::processes::{BrickProcess, Processes};

/// The argument that marks a shared process.
pub const FLAG: &str = "--brick-mux";

/// The volume whose bricks share no process with other volumes, because other services keep their state in it.
const SHARED_STORAGE: &str = "gluster_shared_storage";

/// How long a starting server waits for its pool's leader, and then for the changes that it has missed.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

const POLL: Duration = Duration::from_millis(50);

/// Whether new bricks go into shared processes.
pub fn is_on(pool: &Pool) -> bool {
    options::is_on(&pool.options, "cluster.brick-multiplex")
}

/// Whether GlusterFS's process serves the brick at `root`: `storage/posix` keeps that directory open.
pub fn has_open(pid: u32, root: &str) -> bool {
    let Ok(root) = fs::canonicalize(root) else { return false };
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.any(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|target| target == root))
}

/// Whether Lockstep's process serves a brick: it keeps the brick's pid file locked.
pub fn is_locked(pid_file: &Path) -> bool {
    File::open(pid_file).is_ok_and(|file| {
        rustix::fs::flock(file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)
    })
}

fn select(options: &[(String, String)], is_wanted: impl Fn(&str) -> bool) -> BTreeMap<&str, &str> {
    options
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .filter(|(key, _)| is_wanted(key))
        .collect()
}

/// The options that must be equal for volumes to share a process. They are those that GlusterFS compares.
fn compared(options: &[(String, String)]) -> BTreeMap<&str, &str> {
    const FREE: [&str; 3] = ["diagnostics.brick-log", "diagnostics.client-log", "user."];
    select(options, |key| {
        !key.contains("auth")
            && !key.ends_with("event-threads")
            && !FREE.iter().any(|free| key.starts_with(free))
    })
}

/// The options that apply to a whole port.
fn tls_options(volume: &Volume) -> BTreeMap<&str, &str> {
    select(&volume.options, |key| key == "server.ssl" || key.starts_with("ssl."))
}

fn may_share(one: &Volume, other: &Volume) -> bool {
    let is_set_apart = one.name == SHARED_STORAGE || other.name == SHARED_STORAGE;
    one.id == other.id || !is_set_apart && compared(&one.options) == compared(&other.options)
}

/// A brick in one of Lockstep's shared processes.
pub struct Attached<'a> {
    pub volume: &'a Volume,
    pub brick: &'a Brick,
    pub process: BrickProcess,
}

/// Decides which bricks share a process.
pub struct Multiplexer {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    processes: Arc<Processes>,
}

impl Multiplexer {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>, processes: Arc<Processes>) -> Self {
        Self { local, consensus, processes }
    }

    fn attached<'a>(&self, pool: &'a Pool) -> Vec<Attached<'a>> {
        let find =
            |volume: &'a Volume, brick: &'a Brick| {
                let process = self.processes.brick(&volume.name, brick)?;
                (process.is_shared && process.implementation == Implementation::Lockstep)
                    .then_some(Attached { volume, brick, process })
            };
        let of_volume =
            |volume: &'a Volume| self.local.bricks(volume).filter_map(move |brick| find(volume, brick));
        pool.volumes.iter().flat_map(of_volume).collect()
    }

    /// Gives a starting server a moment to learn the options that changed while it was down. They decide which bricks
    /// share a process, and a running brick is not moved later.
    pub fn await_options(&self, pool: &Pool) {
        let is_down = |volume: &Volume| {
            volume.state == VolumeState::Started
                && self.local.bricks(volume).any(|brick| self.processes.brick(&volume.name, brick).is_none())
        };
        if !is_on(pool) || pool.peers.len() < 2 || !pool.volumes.iter().any(is_down) {
            return;
        }
        let until = Instant::now() + LEADER_TIMEOUT;
        while Instant::now() < until {
            if self.consensus.has_leader() {
                return threads::sleep(CATCH_UP_TIME);
            }
            threads::sleep(POLL);
        }
    }

    /// Attaches a brick to a process that has room and serves a compatible volume, preferably its own. Returns
    /// `None` if no process takes it.
    ///
    /// # Errors
    /// If a process does not reply. It may still attach the brick, so no other process must be tried.
    pub fn attach_brick(
        &self,
        pool: &Pool,
        volume: &Volume,
        brick: &Brick,
    ) -> io::Result<Option<BrickProcess>> {
        let limit = options::value(&pool.options, "cluster.max-bricks-per-process");
        let limit: usize =
            limit.and_then(|limit| limit.parse().ok()).filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        // The reconciler may be working on an earlier configuration.
        let volume = pool.volumes.iter().find(|latest| latest.id == volume.id).unwrap_or(volume);
        let mut all = self.attached(pool);
        all.sort_by_key(|other| other.volume.id != volume.id);
        let mut tried: Vec<u32> = Vec::new();
        for host in all.iter().filter(|other| may_share(volume, other.volume)) {
            let pid = host.process.pid;
            if tried.contains(&pid) {
                continue;
            }
            tried.push(pid);
            // A process from before an upgrade is left to run empty.
            if all.iter().filter(|other| other.process.pid == pid).count() >= limit
                || !self.processes.runs_installed_program(pid)
            {
                continue;
            }
            match self.processes.attach_brick(host, &volume.name, brick) {
                Ok(()) => return Ok(Some(host.process)),
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    return Err(io::Error::other(format!("the shared process {pid} does not reply")));
                }
                Err(error) => tracing::warn!("cannot attach brick {brick} to process {pid}: {error}"),
            }
        }
        Ok(None)
    }

    /// Stops the bricks whose TLS options change while they share a port with another volume. Returns them, as they
    /// are in `before`, to be started again.
    pub fn detach_for_tls<'a>(&self, before: &'a Pool, pool: &Pool) -> Vec<Attached<'a>> {
        let has_changed = |old: &Volume| {
            pool.volumes.iter().any(|new| new.id == old.id && tls_options(new) != tls_options(old))
        };
        if !before.volumes.iter().any(has_changed) {
            return Vec::new();
        }
        let mut all = self.attached(before);
        let users: Vec<_> = all.iter().map(|one| (one.process.pid, one.volume.id)).collect();
        all.retain(|one| {
            has_changed(one.volume)
                && users.iter().any(|(pid, volume)| *pid == one.process.pid && *volume != one.volume.id)
        });
        for Attached { volume, brick, .. } in &all {
            tracing::info!("brick {brick} leaves its shared process, because its TLS options have changed");
            self.processes.stop_brick(&volume.name, brick);
        }
        all
    }

    /// Refuses unless this server's bricks run as GlusterFS would run them under `cluster.brick-multiplex`.
    /// Otherwise it would start a second process on a brick, or kill a shared one to stop a single brick.
    pub fn check_for_hand_back(&self) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let is_on = is_on(&pool);
        let mut bricks = pool
            .volumes
            .iter()
            .flat_map(|volume| self.local.bricks(volume).map(move |brick| (volume, brick)));
        let odd = bricks.find(|(volume, brick)| {
            let Some(running) = self.processes.brick(&volume.name, brick) else { return false };
            if is_on {
                return !running.is_shared || running.implementation == Implementation::Lockstep;
            }
            running.is_shared
                || self.processes.brick_socket(&volume.name, brick)
                    != self.local.settings.brick_socket(&volume.name, brick)
        });
        match odd {
            None => Ok(()),
            Some((_, brick)) if is_on => Refusal::new(format!(
                "cluster.brick-multiplex is on, and {brick} is not in one of GlusterFS's shared processes: run 'gluster \
                 volume set all cluster.brick-multiplex off'"
            )),
            Some((_, brick)) => Refusal::new(format!(
                "cluster.brick-multiplex is off, and {brick} is in a shared process, or has left its socket to one: run 'gluster hand-back {brick}'"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::compared;

    #[test]
    fn access_rules_and_the_order_of_options_do_not_keep_volumes_apart() {
        let options = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let one = options(&[("server.ssl", "on"), ("features.trash", "on"), ("auth.allow", "10.*")]);
        let same = options(&[("features.trash", "on"), ("user.note", "x"), ("server.ssl", "on")]);
        assert_eq!(compared(&one), compared(&same));
        assert_ne!(compared(&one), compared(&options(&[("features.trash", "on")])));
    }
}
