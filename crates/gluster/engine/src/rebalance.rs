//! Rebalance and `remove-brick` tasks. The pool agrees on the [`Task`]; each server keeps its own [`NodeState`].

use gluster_format::store::StoreFile;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::pool::{Brick, Volume};

/// `GD_OP_REMOVE_BRICK`, `GD_OP_REBALANCE`
const OP_REMOVE_BRICK: u32 = 9;
const OP_REBALANCE: u32 = 19;

/// What a task does to files. The numbers are `gf_cli_defrag_type`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Moves them, except to a fuller brick.
    Migrate = 1,
    /// Leaves them; only layouts change.
    FixLayout = 4,
    /// Moves them.
    Force = 5,
}

/// The last word of `volume remove-brick`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RemovalStep {
    /// Decommissions the bricks and begins to empty them.
    Start,
    /// Keeps the bricks after all.
    Stop,
    /// Changes nothing.
    Status,
    /// Removes the emptied bricks.
    Commit,
    /// Removes the bricks with whatever is on them.
    Force,
}

/// A volume's latest rebalance, or its uncommitted `remove-brick`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Task {
    /// `rebalance-id`.
    pub id: Uuid,
    /// What it does to files.
    pub mode: Mode,
    /// The `brick-id`s of the decommissioned bricks; empty for a rebalance.
    pub leaving: Vec<String>,
    /// The servers that report on it.
    pub servers: Vec<Uuid>,
    /// By subvolume: the server that moves its files.
    pub movers: Vec<Uuid>,
    /// It was begun by upstream's `glusterd`: no mover of ours runs for it.
    pub is_stopped: bool,
}

impl Task {
    /// Each subvolume is assigned to one of its own servers if possible. As upstream, only the servers of leaving bricks take part in a
    /// removal.
    pub fn new(volume: &Volume, id: Uuid, mode: Mode, leaving: Vec<String>) -> Self {
        let mut servers = Vec::new();
        for brick in volume.bricks.iter().filter(|brick| leaving.is_empty() || leaving.contains(&brick.id)) {
            if !servers.contains(&brick.server) {
                servers.push(brick.server);
            }
        }
        let mut movers = Vec::new();
        for set in volume.bricks.chunks(volume.replicas as usize) {
            let with_data = &set[..set.len() - usize::from(volume.has_arbiter)];
            let is_remote = |server| with_data.iter().all(|brick| brick.server != server);
            let load = |server| movers.iter().filter(|mover| **mover == server).count();
            movers.extend(servers.iter().copied().min_by_key(|server| (is_remote(*server), load(*server))));
        }
        Self { id, mode, leaving, servers, movers, is_stopped: false }
    }

    /// Whether it is a `remove-brick`.
    pub fn is_removal(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// The volume's commit hash from this task on. Small values have other meanings in a layout.
    pub const fn commit_hash(&self) -> u32 {
        self.id.as_u128() as u32 | 8
    }

    /// The subvolumes whose files a server moves.
    pub fn subvolumes_of(&self, server: Uuid) -> Vec<usize> {
        (0..self.movers.len()).filter(|at| self.movers[*at] == server).collect()
    }
}

impl Volume {
    /// Its uncommitted `remove-brick`.
    pub fn removal(&self) -> Option<&Task> {
        self.task.as_ref().filter(|task| task.is_removal())
    }

    /// Whether `remove-brick … start` has been given for a brick.
    pub fn is_decommissioned(&self, brick: &Brick) -> bool {
        self.removal().is_some_and(|task| task.leaving.contains(&brick.id))
    }
}

/// `gf_defrag_status_t`
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// The server takes no part.
    #[default]
    NotStarted = 0,
    /// Its mover runs, or is about to be restarted.
    InProgress = 1,
    /// By the administrator.
    Stopped = 2,
    /// All directories were visited; single files may have failed.
    Completed = 3,
    /// The mover could not go on.
    Failed = 4,
}

impl Status {
    /// The four statuses of `fix-layout` follow the others.
    const FIX_LAYOUT_OFFSET: u32 = 4;
    /// The first of these that any server has is the task's status.
    const BY_RANK: [Self; 4] = [Self::InProgress, Self::Failed, Self::Stopped, Self::Completed];

    /// Upstream's number and words.
    pub fn describe(self, is_fix_layout: bool) -> (u32, String) {
        let words = ["not started", "in progress", "stopped", "completed", "failed"][self as usize];
        if is_fix_layout && self != Self::NotStarted {
            (self as u32 + Self::FIX_LAYOUT_OFFSET, format!("fix-layout {words}"))
        } else {
            (self as u32, words.to_owned())
        }
    }
}

/// One server's progress: `vols/VOLUME/node_state.info`. The mover writes it while it runs, and `glusterd` otherwise.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeState {
    /// The task's; nil if there is none.
    pub id: Uuid,
    /// The task's.
    pub mode: Option<Mode>,
    /// HOST:PATH of the decommissioned bricks.
    pub leaving: Vec<String>,
    /// How far it is.
    pub status: Status,
    /// Files moved.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// Files examined.
    pub scanned: u64,
    /// Files and directories that could not be handled.
    pub failures: u64,
    /// Files left in place on purpose.
    pub skipped: u64,
    /// Summed over restarts.
    pub run_time_s: u64,
    /// The estimate of a running mover.
    pub time_left_s: Option<u64>,
}

impl NodeState {
    /// A server's state in the volume's present task, given what it has `stored`.
    pub fn of(volume: &Volume, server: Uuid, stored: Self) -> Self {
        let Some(task) = &volume.task else { return Self::default() };
        let mut state = stored;
        if state.id != task.id {
            let status = match (task.servers.contains(&server), task.movers.contains(&server)) {
                (false, _) => Status::NotStarted,
                (true, false) => Status::Completed,
                (true, true) => Status::InProgress,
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
        state
    }

    /// Marks unfinished work as stopped.
    pub fn stop(&mut self) {
        if self.status == Status::InProgress {
            (self.status, self.time_left_s) = (Status::Stopped, None);
        }
    }

    /// The number and the words of its status.
    pub fn describe(&self) -> (u32, String) {
        self.status.describe(self.mode == Some(Mode::FixLayout))
    }

    /// In upstream's keys (`glusterd_store_node_state_write`); `time-left` is ours.
    pub fn store(&self) -> StoreFile {
        let mut file = StoreFile::default();
        file.push("rebalance_status", self.mode.map_or(0, |mode| mode as u32));
        file.push("status", self.describe().0);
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

    /// The other way round. What is missing or malformed reads as zero: the work is then done again.
    pub fn read(text: &str) -> Self {
        let file = StoreFile::parse(text).unwrap_or_default();
        let given = |key| file.get(key)?.split('.').next()?.parse::<u64>().ok();
        let number = |key| given(key).unwrap_or(0);
        let mode = [Mode::Migrate, Mode::FixLayout, Mode::Force]
            .into_iter()
            .find(|mode| *mode as u64 == number("rebalance_status"));
        let is_stored =
            |status: &Status| u64::from(status.describe(mode == Some(Mode::FixLayout)).0) == number("status");
        Self {
            id: file.get("rebalance-id").and_then(|id| id.parse().ok()).unwrap_or_default(),
            mode,
            leaving: (1..)
                .map_while(|number| file.get(&format!("brick{number}")).map(str::to_owned))
                .collect(),
            status: Status::BY_RANK.into_iter().find(is_stored).unwrap_or_default(),
            files: number("rebalanced-files"),
            bytes: number("size"),
            scanned: number("scanned"),
            failures: number("failures"),
            skipped: number("skipped"),
            run_time_s: number("run-time"),
            time_left_s: given("time-left"),
        }
    }
}

/// A row of `rebalance … status`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeReport {
    /// Which server.
    pub server: Uuid,
    /// Its name; `localhost` for the one that answers.
    pub host: String,
    /// Its progress.
    pub state: NodeState,
}

/// The sums of all rows, with the longest times.
pub fn aggregate(nodes: &[NodeReport]) -> NodeState {
    let states = || nodes.iter().map(|node| &node.state);
    NodeState {
        status: Status::BY_RANK
            .into_iter()
            .find(|status| states().any(|state| state.status == *status))
            .unwrap_or_default(),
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
