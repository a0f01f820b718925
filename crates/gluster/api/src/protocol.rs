//! The requests that the `gluster` CLI sends to `glusterd` over the control socket, and the responses. Host
//! names travel as the user typed them, and `glusterd` resolves them to peers.

use gluster_format::crawl::CrawlEvent;
use serde::{Deserialize, Serialize};

use crate::bitrot::{BitrotChange, ServerScrub};
use crate::geo::{CopyStatus, GeoCommand, Progress, Session};
use crate::quota::{QuotaCommand, QuotaListing};
use crate::rebalance::{NodeReport, RebalanceMode, RemovalStep};
use crate::snapshot::{Schedule, Snapshot, SnapshotBrickStatus, SnapshotCommand};
use crate::{
    Brick, BrickStatistics, BrickTable, Geometry, PeerStatus, ProcessStatus, Refusal, StatisticsQuery,
    TableValues, Volume,
};

/// A self-heal feature that `volume heal` can enable or disable.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealFeature {
    /// `cluster.self-heal-daemon`: self-heal daemons run for the volume.
    #[serde(rename = "by-itself")]
    Daemon,
    /// `cluster.granular-entry-heal`: bricks record which names need healing, not only which directories.
    Granular,
}

/// Which implementation of `glusterfsd` serves a brick.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Implementation {
    Lockstep,
    GlusterFs,
}

/// A command from the CLI. Most variants carry the arguments of one `gluster` subcommand.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// `peer probe`: adds a server to the pool.
    Probe {
        host: String,
    },
    /// `peer detach`: removes a server from the pool.
    Detach {
        host: String,
        /// Proceed even if other peers are disconnected.
        force: bool,
    },
    /// `adopt`: takes over the pool that GlusterFS's `glusterd` left in the working directory.
    Adopt {
        /// Proceed even if peers are disconnected.
        force: bool,
    },
    /// `hand-back`: freezes the configuration so that GlusterFS's `glusterd` can take over the store.
    HandBack,
    /// Restarts one brick with the given `implementation`, Lockstep's or GlusterFS's (`gluster adopt` or
    /// `hand-back` for one brick).
    #[serde(rename = "exchange")]
    SwitchBrick {
        brick: BrickSpec,
        #[serde(rename = "maker")]
        implementation: Implementation,
        /// Restart the brick even if clients lose access to files while it is down.
        force: bool,
    },
    /// Lists the peers, for `peer status` and `pool list`.
    Peers,
    /// Creates a volume from the given bricks, without starting it (`volume create`).
    Create {
        volume: String,
        #[serde(flatten)]
        geometry: Geometry,
        bricks: Vec<BrickSpec>,
        /// Skip the safety checks on brick placement.
        force: bool,
    },
    /// `volume create … replica 2 thin-arbiter 1`. It is a request of its own, so that an earlier release rejects it
    /// instead of creating a plain replica.
    CreateWithThinArbiter {
        volume: String,
        bricks: Vec<BrickSpec>,
        thin_arbiter: BrickSpec,
        force: bool,
    },
    /// Starts the volume's bricks (`volume start`).
    Start {
        volume: String,
        /// If the volume is already started, restart its missing brick processes.
        force: bool,
    },
    /// Stops the volume's bricks (`volume stop`).
    Stop {
        volume: String,
        /// Succeed even if the volume is not started.
        force: bool,
    },
    /// Removes the volume from the pool's configuration (`volume delete`).
    Delete {
        volume: String,
    },
    /// Sets options of a volume, or pool-wide options (`volume set`).
    Set {
        /// A volume name, or `all` for the pool-wide options.
        volume: String,
        /// The option keys and values, as the user typed them.
        options: Vec<(String, String)>,
    },
    /// Restores the default of one option or of all options (`volume reset`).
    Reset {
        /// A volume name, or `all` for the pool-wide options.
        volume: String,
        /// The option to reset. `None` resets all of them.
        key: Option<String>,
    },
    /// Adds bricks to a volume, either as new subvolumes or as further replicas (`volume add-brick`).
    AddBricks {
        volume: String,
        /// The replica count that follows the keyword `replica` in the command, if given.
        replicas: Option<u32>,
        /// `arbiter 1` was given.
        has_arbiter: bool,
        bricks: Vec<BrickSpec>,
        /// Skip the safety checks on brick placement.
        force: bool,
    },
    /// Runs one subcommand of `volume remove-brick`, such as `start` or `commit`.
    RemoveBricks {
        volume: String,
        bricks: Vec<BrickSpec>,
        /// The replica count that follows the keyword `replica` in the command, if given.
        replicas: Option<u32>,
        step: RemovalStep,
    },
    /// Starts rewriting the volume's directory layouts and, depending on `mode`, migrating its files (`volume
    /// rebalance … start`).
    StartRebalance {
        volume: String,
        mode: RebalanceMode,
    },
    /// Reports each server's progress in the volume's rebalance, optionally after stopping it (`volume
    /// rebalance … status` and `stop`).
    RebalanceStatus {
        volume: String,
        /// Stop the rebalance before reporting its status.
        stops: bool,
    },
    /// Reports the volume's rebalance or `remove-brick`, if it has one (`volume status … tasks`).
    Task {
        volume: String,
    },
    /// Puts the brick `new` in the place of the brick `old` (`volume replace-brick … commit force`).
    ReplaceBrick {
        volume: String,
        old: BrickSpec,
        new: BrickSpec,
    },
    /// `volume reset-brick … start`: stops the brick's process so that its disk can be replaced.
    ResetBrick {
        volume: String,
        brick: BrickSpec,
    },
    /// `volume reset-brick … commit`: puts the same directory back into service.
    CommitBrick {
        volume: String,
        old: BrickSpec,
        /// The brick to put back into service. It must be the same brick as `old`.
        new: BrickSpec,
        /// Proceed even if the directory still has a volume id.
        force: bool,
    },
    /// Brings this server's copy of the configuration up to date with a peer's (`volume sync`).
    Sync {
        /// The peer to synchronize from.
        host: String,
        /// The volume to synchronize. `None` means all volumes.
        volume: Option<String>,
    },
    /// `--accept-data-loss`: runs the inner request even if it removes the only up-to-date copy of a file.
    AcceptingLoss(Box<Self>),
    /// Turns a self-heal feature on or off (`volume heal … enable` and `disable`).
    SetHealing {
        volume: String,
        what: HealFeature,
        is_on: bool,
    },
    /// `volume heal`: triggers a crawl of the self-heal daemons.
    Heal {
        volume: String,
        /// Crawl every file, not only those in the heal index.
        is_full: bool,
    },
    /// Lists the recent crawls of the volume's self-heal daemons (`volume heal … statistics`).
    Crawls {
        volume: String,
    },
    /// Turns profiling of the volume on or off (`volume profile … start` and `stop`).
    Profile {
        volume: String,
        is_on: bool,
    },
    /// Collects statistics from the volume's bricks (`volume profile … info` and `volume top`).
    Statistics {
        volume: String,
        /// The only brick whose statistics are collected. `None` means all bricks of the volume.
        brick: Option<BrickSpec>,
        #[serde(rename = "wanted")]
        query: StatisticsQuery,
    },
    /// Makes the volume's bricks start new log files (`volume log … rotate`).
    RotateLogs {
        volume: String,
        /// The only brick whose log is rotated. `None` means all bricks of the volume.
        brick: Option<BrickSpec>,
    },
    /// Makes each running brick of the volume write a statedump (`volume statedump`).
    Statedump {
        volume: String,
    },
    /// Removes locks of one file from all bricks (`volume clear-locks`).
    ClearLocks {
        volume: String,
        /// The file's path in the volume.
        path: String,
        /// The locks as `tTYPE.kKIND`, optionally followed by a dot and a range or a name.
        locks: String,
    },
    /// `volume quota` and `volume inode-quota`.
    Quota {
        volume: String,
        command: QuotaCommand,
    },
    /// The `volume bitrot` commands that change options.
    Bitrot {
        volume: String,
        change: BitrotChange,
    },
    /// `volume bitrot … scrub status`, or `scrub ondemand` if it `starts` a scrub.
    Scrub {
        volume: String,
        starts: bool,
    },
    Snapshot(SnapshotCommand),
    Geo(GeoCommand),
    /// Reads a table of one running brick (`volume status … mem`, `inode`, `fd` and `callpool`).
    BrickTable {
        volume: String,
        brick: BrickSpec,
        table: BrickTable,
    },
    /// `get-state`: writes glusterd's state to a file.
    GetState {
        /// The directory in which `gluster get-state` writes its file. The default is the runtime directory.
        directory: Option<String>,
        /// The name of the file that `gluster get-state` writes. The default contains a timestamp.
        file: Option<String>,
        /// Whether it lists the clients of this server's bricks.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_detail: bool,
    },
    /// `get-state volumeoptions`: writes all options of all volumes to a file, which is named as for `GetState`.
    GetVolumeOptions {
        directory: Option<String>,
        file: Option<String>,
    },
    /// `system:: getwd`: returns glusterd's working directory.
    WorkingDirectory,
    /// `system:: workers`: returns a table of glusterd's background jobs.
    Workers,
    /// `system:: uuid reset`: makes `glusterd` restart with a new UUID.
    ResetIdentity,
    /// `system:: getspec`: returns a volume's client volfile.
    Volfile {
        volume: String,
    },
    /// Returns all volumes, for `volume info`, `volume list` and `volume get`.
    Volumes,
    /// Returns the pool-wide options.
    Options,
    OpVersion,
    /// Lists the volume's brick and self-heal processes (`volume status`).
    Status {
        volume: String,
        /// Also report each brick's clients and the size of its heal index.
        in_depth: bool,
    },
}

/// A brick as the user names it: `HOST:PATH`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BrickSpec {
    /// A host name or IP address.
    pub host: String,
    /// The brick's directory on that host.
    pub path: String,
}

impl From<&Brick> for BrickSpec {
    fn from(brick: &Brick) -> Self {
        Self { host: brick.host.clone(), path: brick.path.clone() }
    }
}

impl std::fmt::Display for BrickSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.path)
    }
}

/// The reply of `glusterd` to a [`Request`].
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Response {
    /// The command succeeded.
    Done {
        /// Additional text for the CLI to print.
        remark: Option<String>,
    },
    /// The command was rejected or failed.
    Refused(Refusal),
    /// All peers. The responding server comes last.
    Peers(Vec<PeerStatus>),
    Volumes(Vec<Volume>),
    /// The pool-wide options as key and value pairs.
    Options(Vec<(String, String)>),
    OpVersion(u32),
    /// The progress of a rebalance or `remove-brick` on each server.
    Task(Vec<NodeReport>),
    /// The brick and self-heal processes of a volume.
    Status(Vec<ProcessStatus>),
    Statistics(Vec<BrickStatistics>),
    /// The recent self-heal crawls of each brick, in volume order.
    Crawls(Vec<(BrickSpec, Vec<CrawlEvent>)>),
    Quota(QuotaListing),
    Scrubs(Vec<ServerScrub>),
    Snapshots(Vec<Snapshot>, Vec<Schedule>),
    /// A started session has no progress if its server does not answer.
    Sessions(Vec<(Session, Option<Progress>)>),
    Copies(Vec<CopyStatus>),
    SnapshotStatus(Vec<SnapshotBrickStatus>),
    BrickTable(TableValues),
}

/// The path of glusterd's control socket, derived from that of its GlusterFS-compatible Unix socket.
pub fn control_socket(socket: &std::path::Path) -> std::path::PathBuf {
    socket.with_extension("control")
}
