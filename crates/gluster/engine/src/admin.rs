//! What `gluster` asks of `glusterd` over the control socket, as plain data. Names of hosts are as typed: `glusterd` finds out whose they
//! are.

mod status;

use gluster_format::crawl::Crawl;
use gluster_format::management::InfoOp;
use gluster_format::statistics::Period;
use serde::{Deserialize, Serialize};

use crate::Refusal;
use crate::pool::{Brick, Healing, Volume};
use crate::rebalance::{Mode, NodeReport, RemovalStep};

pub use status::{ClientStatus, DiskStatus, PeerStatus, ProcessStatus, Role};

/// Whose program serves a brick.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Maker {
    /// This system's.
    Lockstep,
    /// The original's.
    GlusterFs,
}

/// One request.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// `peer probe`.
    Probe {
        /// Name or address.
        host: String,
    },
    /// `peer detach`.
    Detach {
        /// Name or address.
        host: String,
        /// Also while others are away.
        force: bool,
    },
    /// `adopt`: the volumes of upstream's `glusterd` become this pool's.
    Adopt {
        /// Also while servers of the pool are away.
        force: bool,
    },
    /// `hand-back`.
    HandBack,
    /// `adopt` and `hand-back` with a brick: another program serves it from here on.
    Exchange {
        /// Which.
        brick: Place,
        /// Whose.
        maker: Maker,
        /// Also if clients are without their files meanwhile.
        force: bool,
    },
    /// `peer status`, `pool list`.
    Peers,
    /// `volume create`.
    Create {
        /// Its name.
        volume: String,
        /// Copies, the arbiter's among them; 1: none.
        replicas: u32,
        /// The last of each set keeps no contents.
        has_arbiter: bool,
        /// Bricks.
        bricks: Vec<Place>,
        /// Also where it is unwise.
        force: bool,
    },
    /// `volume start`.
    Start {
        /// Which.
        volume: String,
        /// Also if it is started.
        force: bool,
    },
    /// `volume stop`.
    Stop {
        /// Which.
        volume: String,
        /// Also if it is not started.
        force: bool,
    },
    /// `volume delete`.
    Delete {
        /// Which.
        volume: String,
    },
    /// `volume set`.
    Set {
        /// Which, or `all`.
        volume: String,
        /// Keys and values.
        options: Vec<(String, String)>,
    },
    /// `volume reset`.
    Reset {
        /// Which, or `all`.
        volume: String,
        /// Which option; none: all.
        key: Option<String>,
    },
    /// `volume add-brick`.
    AddBricks {
        /// Which.
        volume: String,
        /// `replica`, if it is given.
        replicas: Option<u32>,
        /// `arbiter 1`.
        has_arbiter: bool,
        /// The new ones.
        bricks: Vec<Place>,
        /// Also where it is unwise.
        force: bool,
    },
    /// `volume remove-brick`.
    RemoveBricks {
        /// Which.
        volume: String,
        /// The ones that go.
        bricks: Vec<Place>,
        /// `replica`, if it is given.
        replicas: Option<u32>,
        /// The last word.
        step: RemovalStep,
    },
    /// `volume rebalance … start`.
    StartRebalance {
        /// Which.
        volume: String,
        /// What it does to files.
        mode: Mode,
    },
    /// `volume rebalance … status` and `stop`.
    RebalanceStatus {
        /// Which.
        volume: String,
        /// Stop it first.
        stops: bool,
    },
    /// `volume status … tasks`.
    Task {
        /// Which.
        volume: String,
    },
    /// `volume replace-brick … commit force`.
    ReplaceBrick {
        /// Which.
        volume: String,
        /// The one that goes.
        old: Place,
        /// The one that comes.
        new: Place,
    },
    /// `volume reset-brick … start`: the brick's process ends, so that its disk can be changed.
    ResetBrick {
        /// Which.
        volume: String,
        /// The brick.
        brick: Place,
    },
    /// `volume reset-brick … commit`: the same folder is a brick again.
    CommitBrick {
        /// Which.
        volume: String,
        /// The brick.
        old: Place,
        /// The same.
        new: Place,
        /// Also if it is marked as a brick already.
        force: bool,
    },
    /// `volume sync`.
    Sync {
        /// From which server.
        host: String,
        /// None: all.
        volume: Option<String>,
    },
    /// `--accept-data-loss`: the request may take the only current copy of a file out of its volume.
    AcceptingLoss(Box<Self>),
    /// `volume heal … enable` and `disable`.
    SetHealing {
        /// Which.
        volume: String,
        /// What about it.
        what: Healing,
        /// It is so from now on.
        is_on: bool,
    },
    /// `volume heal`.
    Heal {
        /// Which.
        volume: String,
        /// At every file, not only at what bricks have noted.
        is_full: bool,
    },
    /// `volume heal … statistics`.
    Crawls {
        /// Which.
        volume: String,
    },
    /// `volume profile … start` and `stop`.
    Profile {
        /// Which.
        volume: String,
        /// Begins.
        is_on: bool,
    },
    /// `volume profile … info`, `volume top`.
    Statistics {
        /// Which.
        volume: String,
        /// Of this brick only.
        brick: Option<Place>,
        /// What about it.
        wanted: Wanted,
    },
    /// `volume log … rotate`.
    RotateLogs {
        /// Which.
        volume: String,
        /// Of this brick only.
        brick: Option<Place>,
    },
    /// `volume statedump`.
    Statedump {
        /// Which.
        volume: String,
    },
    /// `get-state`.
    GetState {
        /// The folder; none: where processes have their files.
        directory: Option<String>,
        /// The name; none: one with the time.
        file: Option<String>,
    },
    /// `system:: getwd`: where `glusterd` keeps its files.
    WorkingDirectory,
    /// `system:: getspec`: what clients of this server run.
    Volfile {
        /// Of which volume.
        volume: String,
    },
    /// `volume info`, `volume list`, `volume get`.
    Volumes,
    /// Options of all volumes together.
    Options,
    /// `volume status`.
    Status {
        /// Which.
        volume: String,
        /// Also who uses its bricks, and how much they have noted.
        in_depth: bool,
    },
}

/// What bricks are to tell of their work.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wanted {
    /// How much there was to do.
    Periods {
        /// Since when.
        what: InfoOp,
        /// The next question is about the same interval.
        is_peek: bool,
    },
    /// With which files there was most to do.
    Busiest {
        /// What with (`gf1_cli_top_op`); 0: nothing, all that is known of files is forgotten.
        with: u32,
        /// So many at most.
        files_max: u32,
        /// Measure the disk, too: bytes of a block, and how many.
        blocks: Option<(u32, u32)>,
    },
}

/// What one brick tells of its work.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct BrickStatistics {
    /// Which.
    pub brick: Place,
    /// It counts from 0 again.
    pub is_cleared: bool,
    /// How much there was to do.
    pub periods: Vec<Period>,
    /// How many files are open, how many were at most, and when.
    pub open_files: Option<(u64, u64, String)>,
    /// The files.
    pub busiest: Vec<BusyFile>,
    /// Megabytes a second, and microseconds, if the disk was measured.
    pub speed: Option<(f64, f64)>,
}

/// A file that keeps a brick busy.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BusyFile {
    /// How often, or megabytes a second.
    pub value: u64,
    /// The path in the volume.
    pub path: String,
    /// When that was: seconds and microseconds.
    pub at: (i64, i64),
}

/// HOST:PATH as typed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Place {
    /// Name or address.
    pub host: String,
    /// The folder.
    pub path: String,
}

impl From<&Brick> for Place {
    fn from(brick: &Brick) -> Self {
        Self { host: brick.host.clone(), path: brick.path.clone() }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.path)
    }
}

/// One answer.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// It is done; sometimes there is something to say to that.
    Done {
        /// What.
        remark: Option<String>,
    },
    /// It is not.
    Refused(Refusal),
    /// The servers; the one that answers comes last.
    Peers(Vec<PeerStatus>),
    /// The volumes.
    Volumes(Vec<Volume>),
    /// Keys and values.
    Options(Vec<(String, String)>),
    /// The progress of a volume's task, by server.
    Task(Vec<NodeReport>),
    /// A volume's processes.
    Status(Vec<ProcessStatus>),
    /// What bricks that run tell of their work.
    Statistics(Vec<BrickStatistics>),
    /// The last crawls of each brick, in the order of the volume.
    Crawls(Vec<(Place, Vec<Crawl>)>),
}

/// Where `glusterd` listens for `gluster`: beside the socket that it has for upstream's programs.
pub fn control_socket(socket: &std::path::Path) -> std::path::PathBuf {
    socket.with_extension("control")
}
