//! This server's quota daemon. One serves all volumes, and outlives `glusterd`. Bricks cannot check a limit without
//! it, so it is restarted if it dies.

use std::fs;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gluster_api::Volume;
use gluster_conf::findings::Component;
use gluster_engine::pool::Pool;
use gluster_engine::volgen;
use gluster_format::quota::QUOTAD_SOCKET;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal};

use super::detached::{find_process, reap, spawn_detached, terminate};
use super::server::Glusterd;
use super::store_files::write_if_changed;

/// The interval at which a dead daemon or crawl is restarted.
const SUPERVISION_PERIOD: Duration = Duration::from_secs(2);

/// How long the daemon may take to open its socket.
const START_TIMEOUT: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(20);

/// Serializes the threads that start and stop quota processes. It holds the configuration that the reconciler has
/// stored last, because the processes read their volfiles from the store.
#[derive(Debug, Default)]
pub struct QuotaLock(Mutex<Option<Arc<Pool>>>);

impl QuotaLock {
    pub fn lock(&self) -> MutexGuard<'_, Option<Arc<Pool>>> {
        self.0.lock()
    }
}

/// Restarts dead quota processes. Never returns.
pub fn supervise(glusterd: &Glusterd) {
    loop {
        std::thread::sleep(SUPERVISION_PERIOD);
        if let Some(pool) = glusterd.quota_lock.lock().as_deref() {
            glusterd.reconcile_quota_locked(pool);
        }
    }
}

impl Glusterd {
    /// Makes the quota daemon and the crawls follow `pool`, which has been stored.
    pub(super) fn reconcile_quota(&self, pool: &Arc<Pool>) {
        let mut stored = self.quota_lock.lock();
        self.reconcile_quota_locked(pool);
        *stored = Some(Arc::clone(pool));
    }

    /// Suspends the supervision while the reconciler changes the store.
    pub(super) fn suspend_quota_supervision(&self) {
        *self.quota_lock.lock() = None;
    }

    fn reconcile_quota_locked(&self, pool: &Pool) {
        let mut with_quota = pool.volumes.iter().filter(|volume| volume.quota.is_some());
        let crawls = with_quota.try_for_each(|volume| self.reconcile_quota_crawls(volume));
        if let Err(error) = self.reconcile_quota_daemon(pool).and(crawls) {
            tracing::error!("cannot start a quota process: {error}");
        }
    }

    pub(super) fn quota_daemon_volfile(&self) -> PathBuf {
        self.settings.directory.join("quotad/quotad.vol")
    }

    fn quota_daemon_pid_file(&self) -> PathBuf {
        self.settings.run.join("quotad/quotad.pid")
    }

    /// The pid of the running quota daemon, whether Lockstep's or GlusterFS's.
    pub(super) fn quota_daemon_pid(&self) -> Option<u32> {
        find_process(&self.quota_daemon_pid_file(), "quotad").map(|(pid, _)| pid)
    }

    fn reconcile_quota_daemon(&self, pool: &Pool) -> io::Result<()> {
        let wanting = pool.volumes.iter().filter(|volume| volume.wants_quota_daemon());
        let (held, served): (Vec<&Volume>, Vec<&Volume>) =
            wanting.partition(|volume| volume.is_held(Component::Clients));
        let running = find_process(&self.quota_daemon_pid_file(), "quotad");
        let is_upstreams = running.as_ref().is_some_and(|(_, words)| words.contains(&"--volfile-id".into()));
        let (pid, is_adopted) = (running.map(|(pid, _)| pid), self.consensus().is_member());
        // GlusterFS's bricks of a held volume depend on GlusterFS's daemon.
        if is_upstreams && (!is_adopted || !held.is_empty()) {
            return Ok(());
        }
        if served.is_empty() {
            pid.into_iter().for_each(terminate);
            return Ok(());
        }
        let volfile = self.quota_daemon_volfile();
        fs::create_dir_all(self.settings.directory.join("quotad"))?;
        let has_changed =
            (is_adopted || !volfile.exists()) && write_if_changed(&volfile, &volgen::quota_daemon(&served))?;
        match pid {
            Some(_) if !has_changed => Ok(()),
            Some(pid) if !is_upstreams => Pid::from_raw(pid as i32)
                .map_or(Ok(()), |pid| Ok(rustix::process::kill_process(pid, Signal::HUP)?)),
            pid => {
                pid.into_iter().for_each(terminate);
                self.start_quota_daemon(&volfile)
            }
        }
    }

    /// Returns once the daemon has opened its socket, from when on it also handles SIGHUP.
    fn start_quota_daemon(&self, volfile: &Path) -> io::Result<()> {
        let (pid_file, log) = (self.quota_daemon_pid_file(), self.settings.logs.join("quotad.log"));
        fs::create_dir_all(self.settings.run.join("quotad"))?;
        let mut command = self.processes.subcommand("quotad");
        command.arg("--volfile").arg(volfile).arg("--pid-file").arg(&pid_file).arg("--log-file").arg(&log);
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = spawn_detached(&mut command)?;
        let until = Instant::now() + START_TIMEOUT;
        while self.quota_daemon_pid() != Some(child.id()) || UnixStream::connect(QUOTAD_SOCKET).is_err() {
            if child.try_wait()?.is_some() || Instant::now() > until {
                child.kill()?;
                return Err(io::Error::other(format!(
                    "quotad ended with {}: see {}",
                    child.wait()?,
                    log.display()
                )));
            }
            std::thread::sleep(POLL);
        }
        reap(child, "quota daemon".into());
        Ok(())
    }
}
