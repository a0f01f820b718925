//! This server's rebalance processes. Like bricks, they outlive `glusterd`. Unlike bricks, they are restarted
//! until their work is done.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::rebalance::{NodeState, Task, TaskStatus};
use gluster_api::{Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_conf::options;
use gluster_conf::store::FileKind;
use gluster_engine::volgen;
use threads::Mutex;

use super::host::Launch;
use super::local_server::LocalServer;
use super::processes::Processes;
use super::store_files::{self, write_if_changed};
use super::workers::Wake;

/// The interval at which dead rebalance processes are restarted.
const SUPERVISION_PERIOD: Duration = Duration::from_secs(2);

/// The number of files to migrate concurrently (`cluster.rebal-throttle`).
fn parallelism(volume: &Volume) -> usize {
    match options::value(&volume.options, "cluster.rebal-throttle").unwrap_or_default() {
        "lazy" => 1,
        "aggressive" => 16,
        other => other.parse().unwrap_or(4).clamp(1, 64),
    }
}

/// Starts and stops this server's rebalance processes. At most one runs for each volume.
pub struct RebalanceProcesses {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    /// Held from reading the configuration until the pid file is written, because several threads can start
    /// or stop rebalance processes.
    lock: Mutex<()>,
}

impl RebalanceProcesses {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>) -> Self {
        Self { local, processes, lock: Mutex::default() }
    }

    fn node_state_path(&self, volume: &Volume) -> PathBuf {
        self.local.settings.volume_directory(&volume.name).join("node_state.info")
    }

    /// The pid file of the rebalance process, at upstream's path.
    fn pid_path(&self, volume: &Volume) -> PathBuf {
        self.local.settings.volume_directory(&volume.name).join(format!("rebalance/{}.pid", self.local.id))
    }

    fn stored_node_state(&self, volume: &Volume) -> NodeState {
        NodeState::read(&store_files::text(&self.node_state_path(volume)).unwrap_or_default())
    }

    /// Returns this server's progress in the volume's current rebalance or `remove-brick` task.
    pub fn node_state(&self, volume: &Volume) -> NodeState {
        NodeState::current(volume, self.local.id, self.stored_node_state(volume))
    }

    /// Starts or stops the rebalance process, and updates `node_state.info`, to match the volume's current
    /// task.
    pub fn reconcile(&self, name: &str) -> io::Result<()> {
        let _guard = self.lock.lock();
        let pool = self.local.pool();
        let Ok(volume) = pool.volume(name) else { return Ok(()) };
        let active = volume
            .task
            .as_ref()
            .filter(|task| !task.is_stopped && volume.state == VolumeState::Started && !pool.is_handed_back);
        if let Some((pid, _)) = self.local.host.find_process(&self.pid_path(volume), "rebalance") {
            if active.is_some_and(|task| task.id == self.stored_node_state(volume).id) {
                return Ok(());
            }
            self.local.host.terminate(pid);
        }
        // A stale pid file could later match an unrelated process.
        let _ = fs::remove_file(self.pid_path(volume));
        let state = self.node_state(volume);
        store_files::merge(&self.node_state_path(volume), FileKind::NodeState, &state.store())?;
        match active {
            Some(task) if state.status == TaskStatus::InProgress && !volume.is_held(Component::Clients) => {
                self.spawn(volume, task)
            }
            _ => Ok(()),
        }
    }

    fn spawn(&self, volume: &Volume, task: &Task) -> io::Result<()> {
        let name = &volume.name;
        let directory = self.local.settings.volume_directory(&volume.name);
        let volfile = directory.join(format!("{name}-rebalance.vol"));
        write_if_changed(&volfile, &volgen::rebalance(volume))?;
        fs::create_dir_all(directory.join("rebalance"))?;
        let log_path = self.local.settings.logs.join(format!("{name}-rebalance.log"));
        fs::create_dir_all(&self.local.settings.logs)?;
        let log = File::options().create(true).append(true).mode(0o600).open(&log_path)?;
        let mut command = self.processes.subcommand("gluster-rebalance");
        command.arg("--volfile").arg(volfile);
        command.arg("--state-file").arg(self.node_state_path(volume)).arg("--log-file").arg(log_path);
        command.arg(format!("--commit-hash={}", task.commit_hash()));
        command.arg(format!("--parallelism={}", parallelism(volume)));
        command.args(task.subvolumes_of(self.local.id).iter().map(usize::to_string));
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let launch = Launch {
            command,
            what: format!("rebalance of {name}"),
            record: &|pid| fs::write(self.pid_path(volume), format!("{pid}\n")),
            is_ready: &|| true,
        };
        self.local.host.start(launch).map(drop)
    }

    /// Restarts dead rebalance processes.
    pub fn supervise(&self) -> Wake {
        let pool = self.local.pool();
        let has_task = |volume: &Volume| volume.task.as_ref().is_some_and(|task| !task.is_stopped);
        for volume in pool.volumes.iter().filter(|volume| has_task(volume)) {
            if let Err(error) = self.reconcile(&volume.name) {
                tracing::error!("volume {}: cannot start the rebalance process: {error}", volume.name);
            }
        }
        Wake::polling(pool.volumes.iter().any(has_task), SUPERVISION_PERIOD)
    }
}
