//! What the servers of a pool say to each other: a program of our own beside upstream's, on the same port.
//!
//! Who calls says HELLO and shows with its next call that it knows the pool's secret; what is answered shows the same. The secret itself
//! travels once, in the clear, to a server that is taken into the pool: a probe belongs into a network that is trusted, as upstream's.

mod call;
mod links;
mod seal;

use gluster_engine::Refusal;
use gluster_engine::admin::{BrickStatistics, Maker, ProcessStatus, Wanted};
use gluster_engine::pool::Brick;
use gluster_format::crawl::Crawl;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::consensus::LogCopy;
use super::replicas::Inspection;
use super::signals::BrickSignal;

pub use call::{Link, PRIVILEGED_PORTS, Route, apply, ask, join, read_parts, write_parts};
pub use links::{Links, Ways};
pub use seal::{Seal, Secret, random};

/// Number and version of the program: "LKST".
pub const PROGRAM: (u32, u32) = (0x4c4b_5354, 1);

/// The caller's identifier and a nonce; answered by a nonce and a proof.
pub const HELLO: u32 = 1;
/// `Invitation`, from anybody.
pub const JOIN: u32 = 2;
/// A message of Raft, sealed.
pub const RAFT: u32 = 3;
/// A `Question`, sealed.
pub const ASK: u32 = 4;
/// An `Application`, from anybody.
pub const APPLY: u32 = 5;

/// A pool wants this server.
#[derive(Debug, Deserialize, Serialize)]
pub struct Invitation {
    /// Who asks.
    pub from: Uuid,
    /// What the pool's servers know each other by.
    pub secret: Secret,
    /// Of the volumes that both know from upstream's store: `adoption::likeness`.
    #[serde(default)]
    pub likeness: Option<[u8; 32]>,
    /// Only asks whether it would come.
    #[serde(default)]
    pub is_question: bool,
    /// By which a server of the pool recognises that it has lost its place.
    #[serde(default)]
    pub roster: Option<Roster>,
}

impl Invitation {
    /// To the pool of the server `from`.
    pub const fn new(from: Uuid, secret: Secret) -> Self {
        Self { from, secret, likeness: None, is_question: false, roster: None }
    }
}

/// The servers of the pool that invites.
#[derive(Debug, Deserialize, Serialize)]
pub struct Roster {
    /// All of them.
    pub members: Vec<Uuid>,
    /// Those that vote.
    pub voters: Vec<Uuid>,
    /// Of the `Application` that this invitation answers.
    pub token: Option<Vec<u8>>,
}

/// A server without the pool's secret asks to be invited again.
#[derive(Debug, Deserialize, Serialize)]
pub struct Application {
    /// Who it claims to be.
    pub id: Uuid,
    /// By which it recognises the invitation.
    pub token: Vec<u8>,
    /// Names and ids of the volumes in its store.
    pub volumes: Vec<(String, Uuid)>,
}

/// The answer to that.
#[derive(Debug, Deserialize, Serialize)]
pub enum Admission {
    /// It was invited, and has its place again.
    Granted,
    /// The pool has no such server, or is in touch with it.
    NotMissed,
    /// Why it is not taken back.
    Refused(Refusal),
}

/// What the server says to that.
#[derive(Debug, Deserialize, Serialize)]
pub enum Welcome {
    /// It waits for the pool's leader.
    Joined {
        /// Who it is.
        id: Uuid,
        /// What it calls the one that asked.
        caller: String,
    },
    /// It is of this pool already.
    Member {
        /// Who it is.
        id: Uuid,
    },
    /// It belongs to another pool, or has volumes.
    Taken,
    /// The one that asked is this very server.
    Yourself,
    /// It cannot take its place now, or its own files use something unsupported.
    Refused(Refusal),
}

/// What one server wants of another one.
#[derive(Debug, Deserialize, Serialize)]
pub enum Question {
    /// Whether it is there.
    Ping,
    /// Whether it can set the options of GlusterFS 11 and reset unknown keys. An earlier release does not answer.
    KnowsAllKeys,
    /// Which of its bricks should run and do not.
    DownBricks,
    /// A folder is to become a brick of a volume.
    PrepareBrick {
        /// Which.
        path: String,
        /// The server's name as it was typed.
        host: String,
        /// Of which volume.
        volume_id: Uuid,
        /// Also where it is unwise.
        force: bool,
    },
    /// It does not become one after all.
    ForgetBrick {
        /// Which.
        path: String,
        /// Of which volume.
        volume_id: Uuid,
    },
    /// Whether its bricks of a volume are there and are that volume's.
    CheckBricks {
        /// Which.
        volume: String,
    },
    /// The processes of a volume.
    Status {
        /// Which.
        volume: String,
        /// Also who uses its bricks, and how much they have noted.
        in_depth: bool,
    },
    /// What its bricks of a volume tell of their work.
    Statistics {
        /// Which.
        volume: String,
        /// What about it.
        wanted: Wanted,
    },
    /// Its bricks of a volume are to do something.
    Signal {
        /// Which.
        volume: String,
        /// Only this brick.
        path: Option<String>,
        /// What.
        signal: BrickSignal,
    },
    /// Its self-heal daemon is to look at these sets of replicas.
    Heal {
        /// Of which volume.
        volume: String,
        /// Counted from 0.
        sets: Vec<u32>,
        /// At every file, not only at what bricks have noted.
        is_full: bool,
    },
    /// The last crawls of its self-heal daemon.
    Crawls {
        /// Of which volume.
        volume: String,
    },
    /// Its progress in a volume's rebalance or `remove-brick`.
    NodeState {
        /// Which.
        volume: String,
    },
    /// Whether a decommissioned brick holds no files any more.
    CheckDrained {
        /// Of which volume.
        volume: String,
        /// Which.
        path: String,
    },
    /// A brick's process is to end.
    StopBrick {
        /// Of which volume.
        volume: String,
        /// Which.
        path: String,
    },
    /// A brick's process is to end while it is decided whether the brick leaves. Refused if none runs.
    FenceBrick {
        /// Of which volume.
        volume: String,
        /// Which.
        path: String,
    },
    /// The brick stays after all.
    ResumeBrick {
        /// Of which volume.
        volume: String,
        /// Which.
        path: String,
    },
    /// What a brick's disk says. The server may not know of the brick yet.
    InspectBrick {
        /// Of which volume.
        volume: String,
        /// That volume's id.
        volume_id: Uuid,
        /// Which.
        brick: Brick,
        /// The ids of its replica set.
        set: Vec<String>,
    },
    /// Its log, for a server that has lost its own.
    Log,
    /// Another program is to serve a brick.
    Exchange {
        /// Of which volume.
        volume: String,
        /// Which.
        path: String,
        /// Whose.
        maker: Maker,
        /// Also if others have missed what only it has.
        force: bool,
    },
    /// It was removed from the pool.
    Leave,
    /// The pool is handed back: whether all of it is in the store.
    HandBack,
}

/// What it answers.
#[derive(Debug, Deserialize, Serialize)]
pub enum Reply {
    /// It is done, or it is there.
    Done,
    /// It is not done.
    Refused(Refusal),
    /// Bricks, as `HOST:PATH`.
    Bricks(Vec<String>),
    /// Of one brick.
    Inspection(Inspection),
    /// Its log.
    Log(LogCopy),
    /// Processes.
    Status(Vec<ProcessStatus>),
    /// Progress.
    NodeState(gluster_engine::rebalance::NodeState),
    /// Of bricks that run.
    Statistics(Vec<BrickStatistics>),
    /// For each brick of the volume; empty for those of other servers.
    Crawls(Vec<Vec<Crawl>>),
}
