//! Runs GlusterFS's snapshot daemon, from which GlusterFS's clients get `.snaps`. Lockstep's mounts need none.
//!
//! A daemon starts only when a client asks for its port, which that client repeats every few seconds.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use gluster_api::{Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_conf::options;
use gluster_engine::pool::Pool;
use gluster_format::program::Callback;
use gluster_rpc::Server;
use threads::{Instant, Mutex};

use crate::glusterd::detached::{find_process, reap, spawn_detached, terminate};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::processes::{self, Processes};
use crate::glusterd::service::{ManagementService, is_silent_and_local};

/// The least time between two attempts to start a volume's daemon.
const START_INTERVAL: Duration = Duration::from_secs(30);

pub struct SnapshotDaemons {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    /// By the volume's name. Locked while a daemon starts or ends.
    attempts: Mutex<HashMap<String, Instant>>,
    server: OnceLock<Weak<Server<ManagementService>>>,
}

pub fn wants_snapshot_daemon(volume: &Volume) -> bool {
    volume.state == VolumeState::Started && options::is_on(&volume.options, "features.uss")
}

impl SnapshotDaemons {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>) -> Self {
        Self { local, processes, attempts: Mutex::default(), server: OnceLock::new() }
    }

    /// Names the server to which the daemons connect.
    pub fn attach(&self, server: &Arc<Server<ManagementService>>) {
        self.server.get_or_init(|| Arc::downgrade(server));
    }

    fn pid_file(&self, volume: &str) -> PathBuf {
        self.local.settings.run.join(format!("vols/{volume}/{volume}-snapd.pid"))
    }

    fn find(&self, volume: &str) -> Option<(u32, Vec<String>)> {
        find_process(&self.pid_file(volume), &format!("snapd/{volume}"))
    }

    /// The port for the name that a client has asked for, if that is `snapd-VOLUME` and the daemon runs.
    pub fn port(&self, name: &str) -> Option<u16> {
        let name = name.strip_prefix("snapd-")?;
        let mut attempts = self.attempts.try_lock()?;
        let pool = self.local.pool();
        let volume = pool.volume(name).ok().filter(|volume| wants_snapshot_daemon(volume))?;
        if let Some((_, arguments)) = self.find(name) {
            return processes::port(&arguments);
        }
        if !volume.is_held(Component::Clients)
            && attempts.get(name).is_none_or(|last| last.elapsed() > START_INTERVAL)
        {
            let is_first = attempts.insert(name.to_owned(), Instant::now()).is_none();
            if let Some(error) = self.start(name).err()
                && is_first
            {
                tracing::warn!("GlusterFS's clients get no snapshot directory in {name}: {error}");
            }
        }
        None
    }

    fn start(&self, volume: &str) -> io::Result<()> {
        let settings = &self.local.settings;
        let mut command = self.processes.original_glusterfsd()?;
        let port = self.processes.free_port()?;
        let pid_file = self.pid_file(volume);
        let logs = settings.logs.join("snaps").join(volume);
        [&logs, &settings.run.join("vols").join(volume)].into_iter().try_for_each(fs::create_dir_all)?;
        let server = settings.bind.map_or_else(|| "localhost".to_owned(), |address| address.to_string());
        command.args([
            "-N",
            "-s",
            &server,
            "--volfile-id",
            &format!("snapd/{volume}"),
            "--process-name",
            "snapd",
        ]);
        command.args(["--brick-name", &format!("snapd-{volume}"), "--brick-port", &port.to_string()]);
        command.args([
            "--xlator-option",
            &format!("{volume}-server.listen-port={port}"),
            "--no-mem-accounting",
        ]);
        command.arg("-l").arg(logs.join("snapd.log")).current_dir("/");
        let child = spawn_detached(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()))?;
        let pid = child.id();
        reap(child, format!("snapshot daemon of {volume}"));
        // Without its pid file, each attempt would start another.
        fs::write(pid_file, format!("{pid}\n")).inspect_err(|_| terminate(pid))
    }

    /// Ends the daemons that are no longer wanted, and tells the others of changed snapshots.
    pub fn reconcile(&self, before: &Pool, pool: &Pool) {
        let is_wanted = |name: &str| pool.volume(name).is_ok_and(wants_snapshot_daemon);
        for old in before.volumes.iter().filter(|old| wants_snapshot_daemon(old) && !is_wanted(&old.name)) {
            let mut attempts = self.attempts.lock();
            self.find(&old.name).into_iter().for_each(|(pid, _)| terminate(pid));
            attempts.remove(&old.name);
        }
        let has_daemon = |volume: &Volume| wants_snapshot_daemon(volume) && self.find(&volume.name).is_some();
        if before.snapshots != pool.snapshots && pool.volumes.iter().any(has_daemon) {
            // A daemon hears this only on a second connection, on which it never calls.
            let all = self.server.get().and_then(Weak::upgrade).map(|server| server.connections());
            let silent = all.into_iter().flatten().filter(|connection| is_silent_and_local(connection));
            silent.for_each(|connection| connection.notify(Callback::GetSnapshots, &[]));
        }
    }
}
