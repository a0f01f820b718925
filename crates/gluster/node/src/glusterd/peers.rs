//! The protocol between the servers of a pool: Lockstep's own RPC program, on glusterd's port.
//!
//! A server that has a node certificate starts each connection with STARTTLS. HELLO then derives a session key from the
//! pool's secret, with which later calls prove membership. The secret itself is sent once, to a server that joins, so
//! probing without TLS needs a trusted network, as it does upstream.
//!
//! A reply without parts means that the call was not executed, because the server's certificate or authorities have
//! changed since STARTTLS. The caller repeats it on a new connection.

mod auth;
mod channel;
mod client;
#[cfg(test)]
mod tests;

use gluster_api::{
    Brick, BrickStatistics, BrickTable, Implementation, ProcessStatus, Refusal, StatisticsQuery, TableValues,
};
use gluster_format::crawl::CrawlEvent;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::admission::Past;
use super::brick_access::BrickSignal;
use super::consensus::LogCopy;
use super::replicas::{Finding, Fragment, Inspection, NamePage, Position, RelativePath};
use crate::outline::Outline;

pub use auth::{Secret, SessionAuth, random};
pub use channel::{Channel, Route, TcpChannel, is_superseded};
pub use client::{
    PRIVILEGED_PORTS, PeerConnection, fetch_log, is_closed, read_parts, send_invitation, send_rejoin_request,
    send_request, write_parts,
};

/// The RPC program number ("LKST" in ASCII) and version of Lockstep's own protocol between the servers of a
/// pool.
pub const PROGRAM: (u32, u32) = (0x4c4b_5354, 1);

/// The peer RPC procedure that opens a session. It carries the caller's UUID and a nonce. The reply holds
/// another nonce and a proof that the called server knows the pool's secret.
pub const HELLO: u32 = 1;
/// The peer RPC procedure that invites a server to join the pool. It is not authenticated.
pub const JOIN: u32 = 2;
/// The peer RPC procedure that carries a Raft message. It is authenticated with the pool's secret.
pub const RAFT: u32 = 3;
/// The peer RPC procedure that carries a [`PeerRequest`]. It is authenticated with the pool's secret.
pub const REQUEST: u32 = 4;
/// The peer RPC procedure by which a server that has lost the pool's secret asks to be invited again. It is
/// not authenticated.
pub const REJOIN: u32 = 5;
/// The peer RPC procedure that continues the connection with TLS and the node certificates. It has no arguments and
/// no results. A server without a certificate rejects it as unknown.
pub const STARTTLS: u32 = 6;

/// Asks a server to join the sender's pool.
#[derive(Debug, Deserialize, Serialize)]
pub struct Invitation {
    /// The inviting server's UUID.
    pub from: Uuid,
    pub secret: Secret,
    /// Set by `gluster adopt`: a digest of the volume configuration that the inviting server took over from
    /// GlusterFS. It proves to the invited server that both have the same configuration.
    #[serde(default)]
    #[serde(rename = "likeness")]
    pub volumes_digest: Option<[u8; 32]>,
    /// Only ask whether the invited server would join the pool, without making it join.
    #[serde(default)]
    #[serde(rename = "is_question")]
    pub is_dry_run: bool,
    /// The members of the inviting pool, by which the invited server can recognize that it is a member that
    /// has lost its state.
    #[serde(default)]
    pub roster: Option<Roster>,
    /// The administrator has given up the invited server's later changes of volumes.
    #[serde(default)]
    pub accepts_loss: bool,
}

impl Invitation {
    /// Creates an ordinary invitation, as for `peer probe`, to join the pool of the server `from`.
    pub const fn new(from: Uuid, secret: Secret) -> Self {
        Self { from, secret, volumes_digest: None, is_dry_run: false, roster: None, accepts_loss: false }
    }
}

/// The members of the inviting pool.
#[derive(Debug, Deserialize, Serialize)]
pub struct Roster {
    /// The UUIDs of all peers.
    pub members: Vec<Uuid>,
    pub voters: Vec<Uuid>,
    /// The token of the [`RejoinRequest`] that this invitation answers, if any.
    pub token: Option<Vec<u8>>,
}

/// Sent by a server that has lost the pool's secret, to be invited again.
#[derive(Debug, Deserialize, Serialize)]
pub struct RejoinRequest {
    /// The UUID of the server that asks to rejoin the pool. The request is not authenticated, so this is only
    /// a claim.
    pub id: Uuid,
    /// A value that the pool repeats in the invitation with which it answers this request to rejoin, so that
    /// the requesting server can recognize that invitation.
    pub token: Vec<u8>,
    /// The names and ids of the volumes in the configuration files of the server that asks to rejoin the
    /// pool.
    pub volumes: Vec<(String, Uuid)>,
    /// The outlines of those volumes, unless the administrator has accepted their loss.
    #[serde(default)]
    pub outlines: Vec<Outline>,
    /// No administrator has asked for this. A server with volumes is then taken back only if it has been a voter.
    #[serde(default)]
    pub is_automatic: bool,
    /// The administrator has given up this server's later changes of volumes. The invitation repeats that.
    #[serde(default)]
    pub accepts_loss: bool,
}

/// The reply to a [`RejoinRequest`].
#[derive(Debug, Deserialize, Serialize)]
pub enum RejoinReply {
    /// The server that asked to rejoin the pool was invited and is a member again.
    Granted,
    /// The sender is not a member of the pool, or the pool can still reach it, so it is not invited again.
    NotMissed,
    Refused(Refusal),
}

/// The reply to an [`Invitation`].
#[derive(Debug, Deserialize, Serialize)]
pub enum InvitationReply {
    /// The server has accepted the invitation, and waits for the pool's Raft leader to contact it.
    Joined {
        id: Uuid,
        /// The inviter's host name, as the invited server resolves it.
        caller: String,
    },
    /// The invited server is already a member of the inviting server's pool.
    Member { id: Uuid },
    /// The invited server cannot join, because it belongs to another pool or has volumes of its own.
    Taken,
    /// The invitation to the pool has reached the server that sent it, so the probed host name is one of its
    /// own.
    Yourself,
    /// The invited server cannot join the pool: it cannot recover its lost Raft log now, or its GlusterFS
    /// configuration files use an unsupported setting.
    Refused(Refusal),
}

/// A request from one server of the pool to another. It concerns only the receiver's own bricks and
/// processes.
#[derive(Debug, Deserialize, Serialize)]
pub enum PeerRequest {
    /// Checks that the server is reachable.
    Ping,
    /// Release 0.3.0 asks this before some changes, to find servers of 0.1.0.
    KnowsAllKeys,
    /// Asks whether the release is supported. Releases up to 0.2.0 close the connection.
    IsAfterSecondRelease,
    /// Asks for the highest protocol that the server understands. One of protocol 0 does not reply.
    Protocol,
    /// Lists the bricks that should be running and are not.
    DownBricks,
    /// Creates and validates a brick's directory, and marks it with the volume id.
    PrepareBrick {
        path: String,
        /// The host name of the brick's server as the user typed it, for error messages.
        host: String,
        volume_id: Uuid,
        /// Skip the checks for mount points, the root file system and earlier use.
        force: bool,
    },
    /// Undoes `PrepareBrick` after the command has failed.
    ForgetBrick {
        path: String,
        volume_id: Uuid,
    },
    /// Checks that the volume's brick directories exist and have its id.
    CheckBricks {
        volume: String,
    },
    /// Checks that the volume's bricks can rename their trash directories to `name`.
    CheckTrashName {
        volume: String,
        name: String,
    },
    /// Lists the volume's processes.
    Status {
        volume: String,
        /// Also report each brick's clients and the size of its heal index.
        in_depth: bool,
    },
    /// Collects statistics from the volume's running bricks.
    Statistics {
        volume: String,
        #[serde(rename = "wanted")]
        query: StatisticsQuery,
    },
    /// Reads a table of the running brick with this path.
    BrickTable {
        volume: String,
        path: String,
        table: BrickTable,
    },
    /// Sends `signal` to the volume's brick processes that run on the receiving server.
    Signal {
        volume: String,
        /// If set, only the process of the brick with this path gets the signal.
        path: Option<String>,
        signal: BrickSignal,
    },
    /// Triggers a crawl of the self-heal daemon.
    Heal {
        volume: String,
        /// The replica sets to crawl, numbered from 0.
        sets: Vec<u32>,
        /// Crawl every file, not only those in the heal index.
        is_full: bool,
    },
    /// Lists the recent crawls of the self-heal daemon.
    Crawls {
        volume: String,
    },
    /// Reports the scrubbing of the volume's bricks, after starting a scrub if asked to.
    Scrub {
        volume: String,
        starts: bool,
    },
    Snapshot(super::snapshots::SnapshotRequest),
    Geo(super::geo::GeoRequest),
    /// Reports progress in the volume's rebalance or `remove-brick`.
    NodeState {
        volume: String,
    },
    /// Checks that a decommissioned brick holds no more files.
    CheckDrained {
        volume: String,
        path: String,
    },
    /// Stops a brick's process, if it is running.
    StopBrick {
        volume: String,
        path: String,
    },
    /// Stops a brick's process while its removal is being checked. Refused if the process is not running.
    FenceBrick {
        volume: String,
        path: String,
    },
    /// Restarts a brick after `FenceBrick`, when the removal is cancelled.
    ResumeBrick {
        volume: String,
        path: String,
    },
    /// Pauses the mounts that follow the volume on the receiving server, and waits until they confirm that.
    PauseMounts {
        volume: String,
    },
    /// Lets those mounts continue, once the receiving server has this version of the volume.
    ResumeMounts {
        volume: String,
        version: u32,
    },
    /// Starts a brick from a directory that another one had replaced. Only sent to a server that has reported that.
    ReinstateBrick {
        volume: String,
        path: String,
    },
    /// Makes every directory that has served as the brick outdated. Needs protocol 1.
    DisownBrick {
        volume: String,
        path: String,
    },
    /// Reads a brick's heal state from its disk. The brick need not be in the configuration yet.
    InspectBrick {
        volume: String,
        volume_id: Uuid,
        brick: Brick,
        /// The `brick-id`s of all bricks in the replica set of the brick whose heal state is requested.
        set: Vec<String>,
    },
    /// Reads what earlier use has left in a directory that is to be a brick of a new volume. Needs protocol 1.
    ReadPast {
        path: String,
    },
    /// Waits until the server's files and processes follow these versions of the volumes with these ids. Needs
    /// protocol 1.
    ConfirmVolumes {
        versions: Vec<(Uuid, u32)>,
    },
    /// Lists the lowest gfids above `after` in a brick's heal index.
    DirtyInodes {
        volume: String,
        path: String,
        after: Uuid,
    },
    /// Reads the versions of inodes from the disk of a brick of a dispersed volume.
    Fragments {
        volume: String,
        path: String,
        gfids: Vec<Uuid>,
    },
    /// Reads some files of a brick past the kernel's cache. Needs protocol 1.
    ProbeDisk {
        volume: String,
        path: String,
    },
    /// Lists the next names on a brick's disk. Needs protocol 1.
    ListNames {
        volume: String,
        path: String,
        from: Position,
    },
    /// Reads a stopped brick's inventory, after storing `counted` if that is given. Needs protocol 1.
    Inventory {
        volume: String,
        path: String,
        counted: Option<super::admission::Inventory>,
    },
    /// Reads what a brick's disk has under these names. Needs protocol 1.
    ExamineNames {
        volume: String,
        path: String,
        names: Vec<RelativePath>,
        /// The `brick-id` of the brick whose blame is of interest.
        accused: String,
    },
    /// Makes the brick with the path `brick` clear locks of the volume's file `path`.
    ClearLocks {
        volume: String,
        brick: String,
        path: String,
        locks: String,
    },
    /// Checks that GlusterFS's `glusterd` would recognize the server's running bricks.
    CheckHandBack,
    /// Requests a copy of the Raft log, for a server that has lost its own.
    Log,
    /// Restarts a brick with Lockstep's or with upstream GlusterFS's brick daemon, as `implementation` says.
    #[serde(rename = "Exchange")]
    SwitchBrick {
        volume: String,
        path: String,
        #[serde(rename = "maker")]
        implementation: Implementation,
        /// Proceed even if other replicas still need healing from this brick.
        force: bool,
    },
    /// Asks whether `server` is still a member, and which bricks it has. Needs protocol 1.
    Standing {
        server: Uuid,
    },
    /// Tells the receiving server that `peer detach` has removed it from the pool.
    Leave,
    /// Asks the server to write its store files and to confirm that it has applied `gluster hand-back`.
    HandBack,
}

impl PeerRequest {
    /// Whether the request is part of a probe, and so also goes to a server that does not follow the pool yet.
    pub const fn is_about_membership(&self) -> bool {
        matches!(
            self,
            Self::KnowsAllKeys | Self::IsAfterSecondRelease | Self::Protocol | Self::Log | Self::Leave
        )
    }
}

/// The reply to a [`PeerRequest`].
#[derive(Debug, Deserialize, Serialize)]
pub enum PeerReply {
    /// The other server has carried out the request, which has no result.
    Done,
    Refused(Refusal),
    Protocol(u32),
    /// The replying server's bricks that should be running and are not, each as `HOST:PATH`.
    Bricks(Vec<String>),
    /// The reply to `InspectBrick`: the heal state that was read from the brick's disk.
    Inspection(Inspection),
    Past(Box<Past>),
    /// The reply to `ClearLocks`: the brick's summary, if it runs and has the file.
    Cleared(Option<String>),
    /// The reply to `DirtyInodes`.
    Inodes(std::collections::BTreeSet<Uuid>),
    /// The reply to `Fragments`, with the paths of the first few inodes.
    Fragments {
        fragments: Vec<Fragment>,
        paths: Vec<String>,
    },
    Standing(super::standing::Standing),
    /// The reply to `ListNames`.
    Names(NamePage),
    Inventory(Option<super::admission::Inventory>),
    /// The reply to `ExamineNames`, for the first of the names.
    Findings(Vec<Finding>),
    /// A copy of the pool's Raft log, for a server that has lost its own.
    Log(LogCopy),
    Status(Vec<ProcessStatus>),
    /// The replying server's progress in the volume's rebalance or `remove-brick`.
    NodeState(gluster_api::rebalance::NodeState),
    BrickTable(TableValues),
    Scrub(gluster_api::bitrot::ServerScrub),
    Snapshot(super::snapshots::SnapshotReply),
    Geo(super::geo::GeoReply),
    /// The statistics of the server's running bricks.
    Statistics(Vec<BrickStatistics>),
    /// The recent crawls of each brick of the volume. Empty for the bricks of other servers.
    Crawls(Vec<Vec<CrawlEvent>>),
}
