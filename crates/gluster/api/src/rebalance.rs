//! Rebalance and `remove-brick` tasks. The [`Task`] is replicated, and each server keeps its own progress in
//! a [`NodeState`].

use gluster_format::store::StoreFile;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Brick, Volume};

/// The `glusterd_op_t` values `GD_OP_REMOVE_BRICK` and `GD_OP_REBALANCE`.
const OP_REMOVE_BRICK: u32 = 9;
const OP_REBALANCE: u32 = 19;

/// Whether a task migrates files, with the numbers of `gf_cli_defrag_type`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RebalanceMode {
    /// Migrates files, except to a brick that has less free space.
    Migrate = 1,
    /// Rewrites directory layouts and migrates nothing.
    FixLayout = 4,
    /// Migrates files regardless of which brick has more free space.
    Force = 5,
}

/// The subcommand at the end of `volume remove-brick`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RemovalStep {
    /// Decommissions the bricks and starts migrating their files.
    Start,
    /// Cancels the removal and keeps the bricks.
    Stop,
    /// Reports progress and changes nothing.
    Status,
    /// Removes the decommissioned bricks from the volume.
    Commit,
    /// `remove-brick … force`: removes the bricks without migrating their files.
    Force,
}

/// A command after which the result of an earlier rebalance says nothing about one of the volume's bricks. The
/// numbers are those of `gf_defrag_status_t`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskReset {
    ReplaceBrick = 9,
    ResetBrick = 10,
}

/// A volume's latest rebalance, or its uncommitted `remove-brick`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Task {
    /// The `rebalance-id`.
    pub id: Uuid,
    pub mode: RebalanceMode,
    /// The `brick-id`s of the decommissioned bricks; empty for a rebalance.
    pub leaving: Vec<String>,
    /// The servers that are listed in the status output of this rebalance or `remove-brick`.
    pub servers: Vec<Uuid>,
    /// For each DHT subvolume, the server that migrates its files.
    #[serde(rename = "movers")]
    pub migrators: Vec<Uuid>,
    /// This rebalance or `remove-brick` was started by GlusterFS's `glusterd`, so Lockstep runs no rebalance
    /// process for it.
    pub is_stopped: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<TaskReset>,
}

impl Task {
    /// Plans a rebalance, or a `remove-brick` of the `leaving` bricks. Each subvolume's files are migrated by
    /// one of its own servers if possible. As in upstream, only the servers of the leaving bricks take part
    /// in a removal.
    pub fn new(volume: &Volume, id: Uuid, mode: RebalanceMode, leaving: Vec<String>) -> Self {
        let mut servers = Vec::new();
        for brick in volume.bricks.iter().filter(|brick| leaving.is_empty() || leaving.contains(&brick.id)) {
            if !servers.contains(&brick.server) {
                servers.push(brick.server);
            }
        }
        let mut migrators = Vec::new();
        for set in volume.sets() {
            let with_data = &set[..set.len() - usize::from(volume.geometry.has_arbiter())];
            let is_remote = |server| with_data.iter().all(|brick| brick.server != server);
            let load = |server| migrators.iter().filter(|migrator| **migrator == server).count();
            migrators
                .extend(servers.iter().copied().min_by_key(|server| (is_remote(*server), load(*server))));
        }
        Self { id, mode, leaving, servers, migrators, is_stopped: false, reset: None }
    }

    /// Whether the task is a `remove-brick` rather than a rebalance.
    pub fn is_removal(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// The volume's DHT commit hash from this task on. It is at least 8, because small values have special
    /// meanings in a layout.
    pub const fn commit_hash(&self) -> u32 {
        self.id.as_u128() as u32 | 8
    }

    /// The indices of the subvolumes whose files this server migrates.
    pub fn subvolumes_of(&self, server: Uuid) -> Vec<usize> {
        (0..self.migrators.len()).filter(|at| self.migrators[*at] == server).collect()
    }
}

impl Volume {
    /// The volume's uncommitted `remove-brick` task, if any.
    pub fn removal(&self) -> Option<&Task> {
        self.task.as_ref().filter(|task| task.is_removal())
    }

    /// Whether `remove-brick … start` has been given for a brick.
    pub fn is_decommissioned(&self, brick: &Brick) -> bool {
        self.removal().is_some_and(|task| task.leaving.contains(&brick.id))
    }
}

/// A server's status in a rebalance or `remove-brick`, with the numbers of `gf_defrag_status_t`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskStatus {
    /// The server does not take part in the rebalance or `remove-brick`.
    #[default]
    NotStarted = 0,
    /// The rebalance process is running, or about to be restarted.
    InProgress = 1,
    /// The administrator stopped the rebalance or `remove-brick`.
    Stopped = 2,
    /// The rebalance process has visited all directories. It may have failed to migrate individual files.
    Completed = 3,
    /// The rebalance process could not continue.
    Failed = 4,
}

impl TaskStatus {
    /// Upstream numbers the four `fix-layout` statuses after the ordinary ones.
    const FIX_LAYOUT_OFFSET: u32 = 4;
    /// The statuses in order of precedence. The overall status of a rebalance or `remove-brick` is the first
    /// of these that any server reports.
    const BY_RANK: [Self; 4] = [Self::InProgress, Self::Failed, Self::Stopped, Self::Completed];

    /// Returns the code and the text, such as `in progress`, that GlusterFS reports for this status. A
    /// `fix-layout` task has its own codes and texts.
    pub fn describe(self, is_fix_layout: bool) -> (u32, String) {
        let words = ["not started", "in progress", "stopped", "completed", "failed"][self as usize];
        if is_fix_layout && self != Self::NotStarted {
            (self as u32 + Self::FIX_LAYOUT_OFFSET, format!("fix-layout {words}"))
        } else {
            (self as u32, words.to_owned())
        }
    }
}

/// One server's progress in a task, stored in `vols/VOLUME/node_state.info`. The rebalance process writes the
/// file while it runs, and `glusterd` at other times.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeState {
    /// The task's id, or nil if there is no task.
    pub id: Uuid,
    /// Whether the rebalance migrates files or only fixes layouts; `None` if there is no rebalance or
    /// `remove-brick`.
    pub mode: Option<RebalanceMode>,
    /// HOST:PATH of the decommissioned bricks.
    pub leaving: Vec<String>,
    pub status: TaskStatus,
    /// The number of files migrated.
    pub files: u64,
    /// The total size of the files that this server's rebalance process has migrated.
    pub bytes: u64,
    /// The number of files examined.
    pub scanned: u64,
    /// The number of files and directories on which this server's rebalance process failed.
    pub failures: u64,
    /// The number of files that the rebalance deliberately did not migrate, for example because they were
    /// locked.
    pub skipped: u64,
    /// The run time, summed over restarts of the process.
    pub run_time_s: u64,
    /// The running process's estimate of the remaining time.
    pub time_left_s: Option<u64>,
    /// What has outdated the finished task. It comes from the [`Task`], and is not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<TaskReset>,
}

impl NodeState {
    /// Returns a server's progress in the volume's current rebalance or `remove-brick`: `stored` if it was
    /// recorded for that same task, otherwise an initial state.
    pub fn current(volume: &Volume, server: Uuid, stored: Self) -> Self {
        let Some(task) = &volume.task else { return Self::default() };
        let mut state = stored;
        if state.id != task.id {
            let status = match (task.servers.contains(&server), task.migrators.contains(&server)) {
                (false, _) => TaskStatus::NotStarted,
                (true, false) => TaskStatus::Completed,
                (true, true) => TaskStatus::InProgress,
            };
            let leaving = volume
                .bricks
                .iter()
                .filter(|brick| volume.is_decommissioned(brick))
                .map(Brick::to_string)
                .collect();
            state = Self { id: task.id, mode: Some(task.mode), leaving, status, ..Self::default() };
        }
        if task.is_stopped {
            state.stop();
        }
        state.reset = task.reset.filter(|_| state.status != TaskStatus::InProgress);
        state
    }

    /// Changes this server's rebalance status to stopped if it is still in progress.
    pub fn stop(&mut self) {
        if self.status == TaskStatus::InProgress {
            self.status = TaskStatus::Stopped;
            self.time_left_s = None;
        }
    }

    /// Returns the status code and the text, such as `in progress`, that GlusterFS reports for this server's
    /// rebalance status.
    pub fn describe(&self) -> (u32, String) {
        self.describe_as(self.mode == Some(RebalanceMode::FixLayout))
    }

    /// Like [`Self::describe`], with or without the codes and texts of `fix-layout`.
    pub fn describe_as(&self, is_fix_layout: bool) -> (u32, String) {
        match self.reset {
            Some(reset @ TaskReset::ReplaceBrick) => (reset as u32, "reset due to replace-brick".into()),
            Some(reset @ TaskReset::ResetBrick) => (reset as u32, "reset due to reset-brick".into()),
            None => self.status.describe(is_fix_layout),
        }
    }

    /// Serializes the state with upstream's keys (`glusterd_store_node_state_write`). `time-left` is
    /// Lockstep's addition.
    pub fn store(&self) -> StoreFile {
        let mut file = StoreFile::default();
        file.push("rebalance_status", self.mode.map_or(0, |mode| mode as u32));
        file.push("status", self.status.describe(self.mode == Some(RebalanceMode::FixLayout)).0);
        let operation = if self.leaving.is_empty() { OP_REBALANCE } else { OP_REMOVE_BRICK };
        file.push("rebalance_op", self.mode.map_or(0, |_| operation));
        file.push("rebalance-id", self.id);
        file.push("rebalanced-files", self.files);
        file.push("size", self.bytes);
        file.push("scanned", self.scanned);
        file.push("failures", self.failures);
        file.push("skipped", self.skipped);
        file.push("run-time", format!("{}.000000", self.run_time_s));
        for (index, brick) in self.leaving.iter().enumerate() {
            file.push(format!("brick{}", index + 1), brick);
        }
        if !self.leaving.is_empty() {
            file.push("count", self.leaving.len());
        }
        if let Some(seconds) = self.time_left_s {
            file.push("time-left", seconds);
        }
        file
    }

    /// Parses `node_state.info`. Missing or malformed values read as zero, which at worst repeats work.
    pub fn read(text: &str) -> Self {
        let file = StoreFile::parse(text).unwrap_or_default();
        let given = |key| file.get(key)?.split('.').next()?.parse::<u64>().ok();
        let number = |key| given(key).unwrap_or(0);
        let mode = [RebalanceMode::Migrate, RebalanceMode::FixLayout, RebalanceMode::Force]
            .into_iter()
            .find(|mode| *mode as u64 == number("rebalance_status"));
        let is_stored = |status: &TaskStatus| {
            u64::from(status.describe(mode == Some(RebalanceMode::FixLayout)).0) == number("status")
        };
        Self {
            id: file.get("rebalance-id").and_then(|id| id.parse().ok()).unwrap_or_default(),
            mode,
            leaving: (1..)
                .map_while(|number| file.get(&format!("brick{number}")).map(str::to_owned))
                .collect(),
            status: TaskStatus::BY_RANK.into_iter().find(is_stored).unwrap_or_default(),
            files: number("rebalanced-files"),
            bytes: number("size"),
            scanned: number("scanned"),
            failures: number("failures"),
            skipped: number("skipped"),
            run_time_s: number("run-time"),
            time_left_s: given("time-left"),
            reset: None,
        }
    }
}

/// One row of `volume rebalance … status`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeReport {
    pub server: Uuid,
    /// The server's name, or `localhost` for the responding server.
    pub host: String,
    pub state: NodeState,
}

/// Combines all rows into the aggregate row: counters are summed, and times are the maximum.
pub fn aggregate(nodes: &[NodeReport]) -> NodeState {
    let states = || nodes.iter().map(|node| &node.state);
    NodeState {
        status: TaskStatus::BY_RANK
            .into_iter()
            .find(|status| states().any(|state| state.status == *status))
            .unwrap_or_default(),
        reset: states().map(|state| state.reset).reduce(|one, other| one.and(other)).flatten(),
        files: states().map(|state| state.files).sum(),
        bytes: states().map(|state| state.bytes).sum(),
        scanned: states().map(|state| state.scanned).sum(),
        failures: states().map(|state| state.failures).sum(),
        skipped: states().map(|state| state.skipped).sum(),
        run_time_s: states().map(|state| state.run_time_s).max().unwrap_or(0),
        time_left_s: states().filter_map(|state| state.time_left_s).max(),
        ..states().next().cloned().unwrap_or_default()
    }
}
