//! This server's quota daemon. One serves all volumes, and outlives `glusterd`. Bricks cannot check a limit without
//! it, so it is restarted if it dies.

mod crawls;

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use gluster_api::Volume;
use gluster_conf::findings::Component;
use gluster_engine::pool::Pool;
use gluster_engine::volgen;
use gluster_format::quota::QUOTAD_SOCKET;
use rustix::process::{Pid, Signal};
use threads::Mutex;

use super::consensus::Consensus;
use super::detached::{await_start, find_process, spawn_detached, terminate};
use super::local_server::LocalServer;
use super::processes::Processes;
use super::store_files::write_if_changed;
use super::workers::Wake;

/// The interval at which a dead daemon or crawl is restarted.
const SUPERVISION_PERIOD: Duration = Duration::from_secs(2);

/// Starts and stops the quota daemon and the crawls of this server's bricks.
pub struct QuotaProcesses {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    processes: Arc<Processes>,
    /// The configuration that the reconciler has stored last, because the processes read their volfiles
    /// from the store. Locked by the threads that start and stop them.
    stored: Mutex<Option<Arc<Pool>>>,
}

impl QuotaProcesses {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>, processes: Arc<Processes>) -> Self {
        Self { local, consensus, processes, stored: Mutex::default() }
    }

    /// Restarts dead quota processes.
    pub fn supervise(&self) -> Wake {
        if let Some(pool) = self.stored.lock().as_deref() {
            self.reconcile_locked(pool);
        }
        Wake::polling(
            self.local.pool().volumes.iter().any(|volume| volume.quota.is_some()),
            SUPERVISION_PERIOD,
        )
    }

    /// Makes the quota daemon and the crawls follow `pool`, which has been stored.
    pub fn reconcile(&self, pool: &Arc<Pool>) {
        let mut stored = self.stored.lock();
        self.reconcile_locked(pool);
        *stored = Some(Arc::clone(pool));
    }

    /// Suspends the supervision while the reconciler changes the store.
    pub fn suspend_supervision(&self) {
        *self.stored.lock() = None;
    }

    fn reconcile_locked(&self, pool: &Pool) {
        let mut with_quota = pool.volumes.iter().filter(|volume| volume.quota.is_some());
        let crawls = with_quota.try_for_each(|volume| self.reconcile_crawls(volume));
        if let Err(error) = self.reconcile_daemon(pool).and(crawls) {
            tracing::error!("cannot start a quota process: {error}");
        }
    }

    fn daemon_pid_file(&self) -> PathBuf {
        self.local.settings.run.join("quotad/quotad.pid")
    }

    /// The pid of the running quota daemon, whether Lockstep's or GlusterFS's.
    pub fn daemon_pid(&self) -> Option<u32> {
        find_process(&self.daemon_pid_file(), "quotad").map(|(pid, _)| pid)
    }

    fn reconcile_daemon(&self, pool: &Pool) -> io::Result<()> {
        let wanting = pool.volumes.iter().filter(|volume| volume.wants_quota_daemon());
        let (held, served): (Vec<&Volume>, Vec<&Volume>) =
            wanting.partition(|volume| volume.is_held(Component::Clients));
        let running = find_process(&self.daemon_pid_file(), "quotad");
        let is_upstreams = running.as_ref().is_some_and(|(_, words)| words.contains(&"--volfile-id".into()));
        let pid = running.map(|(pid, _)| pid);
        let is_adopted = self.consensus.is_member();
        // GlusterFS's bricks of a held volume depend on GlusterFS's daemon.
        if is_upstreams && (!is_adopted || !held.is_empty()) {
            return Ok(());
        }
        if served.is_empty() {
            pid.into_iter().for_each(terminate);
            return Ok(());
        }
        let volfile = self.local.settings.quota_daemon_volfile();
        fs::create_dir_all(self.local.settings.directory.join("quotad"))?;
        let has_changed =
            (is_adopted || !volfile.exists()) && write_if_changed(&volfile, &volgen::quota_daemon(&served))?;
        match pid {
            Some(_) if !has_changed => Ok(()),
            Some(pid) if !is_upstreams => Pid::from_raw(pid as i32)
                .map_or(Ok(()), |pid| Ok(rustix::process::kill_process(pid, Signal::HUP)?)),
            pid => {
                pid.into_iter().for_each(terminate);
                self.start_daemon(&volfile)
            }
        }
    }

    /// Returns once the daemon has opened its socket, from when on it also handles SIGHUP.
    fn start_daemon(&self, volfile: &Path) -> io::Result<()> {
        let pid_file = self.daemon_pid_file();
        let log = self.local.settings.logs.join("quotad.log");
        fs::create_dir_all(self.local.settings.run.join("quotad"))?;
        let mut command = self.processes.subcommand("quotad");
        command.arg("--volfile").arg(volfile).arg("--pid-file").arg(&pid_file).arg("--log-file").arg(&log);
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = spawn_detached(&mut command)?;
        let pid = child.id();
        let is_ready = || self.daemon_pid() == Some(pid) && UnixStream::connect(QUOTAD_SOCKET).is_ok();
        await_start(child, "quota daemon".into(), is_ready)
            .map_err(|error| io::Error::other(format!("quotad {error}: see {}", log.display())))
    }
}
