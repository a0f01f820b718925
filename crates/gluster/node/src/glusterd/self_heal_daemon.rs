//! This server's self-heal daemon. One serves all volumes, outlives `glusterd`, and is restarted if it dies.
//!
//! Each volume has a pid file, as in GlusterFS. A daemon that GlusterFS started for a volume keeps it until the pool is
//! adopted, the volume's healing is switched off, or the daemon exits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use gluster_api::{Refusal, Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_engine::pool::Pool;
use gluster_format::crawl::{CrawlEvent, HealOp};
use gluster_format::dict::Dict;
use threads::Mutex;

use super::brick_ops;
use super::host::Launch;
use super::local_server::LocalServer;
use super::processes::Processes;
use super::workers::Wake;

/// The argument that marks the shared daemon.
const FLAG: &str = "--all-volumes";

/// The interval at which a dead daemon is restarted.
const SUPERVISION_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Assignment {
    /// The configuration that the reconciler has finished last.
    pool: Option<Arc<Pool>>,
    /// The daemon's pid, and the volumes that it has accepted, each with whether it is healed.
    accepted: Option<(u32, BTreeMap<String, bool>)>,
}

/// Starts the self-heal daemon, assigns its volumes and passes requests to it.
pub struct SelfHealDaemon {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    /// Locked by the threads that start the daemon and assign its volumes.
    assignment: Mutex<Assignment>,
}

impl SelfHealDaemon {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>) -> Self {
        Self { local, processes, assignment: Mutex::default() }
    }

    /// Restarts a dead daemon.
    pub fn supervise(&self) -> Wake {
        self.apply_assignment(&mut self.assignment.lock());
        Wake::polling(!self.local.pool().volumes.is_empty(), SUPERVISION_PERIOD)
    }

    /// Makes the self-heal daemons follow `pool`.
    pub fn reconcile(&self, pool: &Arc<Pool>) {
        let mut assignment = self.assignment.lock();
        assignment.pool = Some(Arc::clone(pool));
        self.apply_assignment(&mut assignment);
    }

    /// The pid of the daemon that serves the volume, if it is running.
    pub fn pid(&self, volume: &Volume) -> Option<u32> {
        self.separate_daemon(volume).or_else(|| self.shared_daemon_of(volume))
    }

    /// The socket of the daemon that serves the volume.
    fn socket(&self, volume: &Volume) -> PathBuf {
        match self.separate_daemon(volume) {
            Some(_) => self.local.settings.self_heal_socket(volume),
            None => self.shared_socket(),
        }
    }

    /// Stops the daemon that GlusterFS or an earlier release has started for the volume, if there is one.
    pub fn stop_separate_daemon(&self, volume: &Volume) {
        self.separate_daemon(volume).into_iter().for_each(|pid| self.local.host.terminate(pid));
    }

    /// Stops the volume's daemon if it is GlusterFS's. One of those can serve several volumes, and its command line names
    /// only the first.
    pub fn stop_original_daemon(&self, volume: &Volume) {
        if let Some((pid, _)) =
            self.local.host.find_process(&self.local.settings.self_heal_pid_file(volume), "shd/")
            && fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|program| program.ends_with("glusterfsd"))
        {
            self.local.host.terminate(pid);
        }
    }

    fn separate_daemon(&self, volume: &Volume) -> Option<u32> {
        let (pid, arguments) = self
            .local
            .host
            .find_process(&self.local.settings.self_heal_pid_file(volume), &format!("shd/{}", volume.name))?;
        arguments.iter().all(|word| word != FLAG).then_some(pid)
    }

    fn shared_daemon_of(&self, volume: &Volume) -> Option<u32> {
        self.local
            .host
            .find_process(&self.local.settings.self_heal_pid_file(volume), FLAG)
            .map(|(pid, _)| pid)
    }

    fn shared_pid_file(&self) -> PathBuf {
        self.local.settings.run.join("shd/all.pid")
    }

    fn shared_socket(&self) -> PathBuf {
        self.local.settings.run.join("shd/all.socket")
    }

    /// Whether the shared daemon should connect to the volume. As in GlusterFS, it does so even while healing is off.
    fn needs_shared_daemon(&self, volume: &Volume) -> bool {
        volume.state == VolumeState::Started
            && volume.is_redundant()
            && self.local.bricks(volume).next().is_some()
            && self.separate_daemon(volume).is_none()
            && (!volume.is_held(Component::Clients) || self.shared_daemon_of(volume).is_some())
    }

    fn apply_assignment(&self, assignment: &mut Assignment) {
        let Some(pool) = assignment.pool.clone() else { return };
        for volume in pool.volumes.iter().filter(|volume| !volume.is_held(Component::Clients)) {
            if !volume.wants_self_heal() || self.local.bricks(volume).next().is_none() {
                self.stop_separate_daemon(volume);
            }
        }
        let (served, others): (Vec<&Volume>, Vec<&Volume>) =
            pool.volumes.iter().partition(|volume| self.needs_shared_daemon(volume));
        for volume in others.into_iter().filter(|volume| self.shared_daemon_of(volume).is_some()) {
            let _ = fs::remove_file(self.local.settings.self_heal_pid_file(volume));
        }
        let running = || self.local.host.find_process(&self.shared_pid_file(), FLAG).map(|(pid, _)| pid);
        let outcome = match served[..] {
            [] => Ok(()),
            _ => self.assign_volumes(running(), &served, assignment),
        };
        if let Err(error) = &outcome {
            tracing::error!("cannot start the self-heal daemon, or assign its volumes: {error}");
        }
        // A daemon that does not reply may be healing a volume that it should leave alone.
        if served.is_empty() || outcome.is_err() {
            running().into_iter().for_each(|pid| self.local.host.terminate(pid));
            assignment.accepted = None;
        }
    }

    fn assign_volumes(
        &self,
        running: Option<u32>,
        served: &[&Volume],
        assignment: &mut Assignment,
    ) -> io::Result<()> {
        let pid = running.map_or_else(|| self.start_shared_daemon(), Ok)?;
        let wanted =
            (pid, served.iter().map(|volume| (volume.name.clone(), volume.wants_self_heal())).collect());
        if running.is_some() && assignment.accepted.as_ref() == Some(&wanted) {
            return Ok(());
        }
        brick_ops::assign_volumes(&*self.local.host, &self.shared_socket(), &wanted.1)?;
        for volume in served.iter().filter(|volume| self.shared_daemon_of(volume) != Some(pid)) {
            write_pid_file(&self.local.settings.self_heal_pid_file(volume), pid)?;
        }
        assignment.accepted = Some(wanted);
        Ok(())
    }

    /// Returns the daemon's pid once it has opened its socket.
    fn start_shared_daemon(&self) -> io::Result<u32> {
        let pid_file = self.shared_pid_file();
        let socket = self.shared_socket();
        let log = self.local.settings.logs.join("glustershd.log");
        fs::create_dir_all(self.local.settings.run.join("shd"))?;
        let mut command = self.processes.subcommand("glustershd");
        command.args([FLAG, "--server-id", &self.local.id.to_string(), "--process-name", "glustershd"]);
        command.args([
            "-s",
            &self.local.settings.own_host(),
            "--volfile-server-port",
            &self.local.settings.port.to_string(),
        ]);
        command.arg("-l").arg(&log).arg("-S").arg(&socket);
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let launch = Launch {
            command,
            what: "self-heal daemon".into(),
            // The pid file comes first, so that a second daemon is never started.
            record: &|pid| write_pid_file(&pid_file, pid),
            is_ready: &|| self.local.host.has_listener(&socket),
        };
        let started = self.local.host.start(launch);
        started.map_err(|error| io::Error::other(format!("glustershd {error}: see {}", log.display())))
    }

    pub fn heal(&self, name: &str, sets: &[u32], is_full: bool) -> Result<(), Refusal> {
        let op = if is_full { HealOp::Full } else { HealOp::Index };
        self.call(self.local.pool().volume(name)?, sets, op).map(drop)
    }

    pub fn crawls(&self, name: &str) -> Result<Vec<Vec<CrawlEvent>>, Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        volume.require_self_heal()?;
        let replicas = volume.geometry.set_size();
        let sets: Vec<u32> = (0..).take(volume.bricks.len() / replicas).collect();
        let output = self.call(volume, &sets, HealOp::Statistics)?;
        let output = Dict::deserialize(&output).unwrap_or_default();
        Ok((0..volume.bricks.len())
            .map(|at| CrawlEvent::read_all(&output, (at / replicas, at % replicas)))
            .collect())
    }

    fn call(&self, volume: &Volume, sets: &[u32], op: HealOp) -> Result<Vec<u8>, Refusal> {
        let socket = self.socket(volume);
        brick_ops::heal(&*self.local.host, &socket, volume, sets, op)
            .map_err(|error| Refusal(format!("{}: {error}", socket.display())))
    }
}

fn write_pid_file(path: &Path, pid: u32) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
    fs::write(path, format!("{pid}\n"))
}
