//! The configuration of a trusted storage pool: its peers and volumes.

mod bitrot;
mod bricks;
mod bypasses;
mod change;
mod create;
mod geo;
mod invariants;
mod proposal;
mod protocol;
mod quota;
mod restore;
mod set;
mod snapshots;
mod tasks;

use gluster_api::geo::Session;
use gluster_api::snapshot::{Schedule, Snapshot};
use gluster_api::{Refusal, Volume};
use gluster_conf::findings::{self, Finding};
use gluster_conf::options::{OP_VERSION_10, Release};
use gluster_conf::store::FileKind;
use serde::{Deserialize, Serialize};
use support::Unsupported;
use uuid::Uuid;

pub use bypasses::Bypass;
pub use change::Change;
pub use create::{NewBrick, NewVolume};
pub use geo::GeoChange;
pub use proposal::check_volfile_names;
pub use protocol::PROTOCOL;
pub use quota::QuotaChange;
pub use restore::{BrickCondition, Layout, Restoration, Survey, keeps_files_with};
pub use set::check_disperse_option;
pub use snapshots::{Making, SnapshotChange, UnusedBricks};
pub use tasks::latest_rebalance;

/// The replicated configuration of a pool. It changes only through [`Pool::apply`], and is equal on all
/// servers that have applied the same log.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Pool {
    /// The servers, in the order in which they joined.
    pub peers: Vec<Peer>,
    /// The volumes, in the order in which they were created.
    pub volumes: Vec<Volume>,
    /// The pool-wide options (`volume set all`), newest first.
    pub options: Vec<(String, String)>,
    /// Incremented with each change of the pool-wide options (`global-option-version`).
    #[serde(default)]
    pub options_version: u32,
    /// `gluster hand-back` has returned the pool's configuration files to upstream's `glusterd`. Every change
    /// is refused until `gluster adopt`.
    #[serde(default)]
    pub is_handed_back: bool,
    /// The `operating-version`, unless an earlier release founded the pool. Servers that join store the same
    /// value, or GlusterFS would reject them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub op_version: Option<u32>,
    /// The protocol that all servers have confirmed, and that one must understand to join. See [`Pool::protocol`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub required_protocol: u32,
    /// The snapshots of all volumes, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<Snapshot>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<Schedule>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused_bricks: Vec<UnusedBricks>,
    /// The geo-replication sessions of all volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sessions: Vec<Session>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refounding: Option<Refounding>,
    /// The peers that have not been probed since the refounding. They do not follow this configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreturned: Vec<Uuid>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bypasses: Vec<Bypass>,
}

/// The end of the Raft log from which `--force-new-pool` has last taken the configuration.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Refounding {
    /// The term in which the new log begins.
    pub term: u64,
    /// The server on which the new log begins.
    pub founder: Uuid,
    pub last_term: u64,
    pub last_index: u64,
    pub volumes_digest: [u8; 32],
}

impl Refounding {
    /// Of two pools that were founded without knowing each other, the founders decide.
    pub fn is_later_than(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| (self.term, self.founder) > (other.term, other.founder))
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// A server in the pool.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Peer {
    /// The server's UUID (`MYUUID`).
    pub id: Uuid,
    /// Host names and addresses. The first is the primary name.
    pub names: Vec<String>,
}

impl Peer {
    /// The server's first host name or address, or an empty string if it has none.
    pub fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }
}

impl Pool {
    pub fn peer(&self, id: Uuid) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// Finds the peer that has this host name or address, ignoring case.
    pub fn peer_named(&self, name: &str) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.names.iter().any(|own| own.eq_ignore_ascii_case(name)))
    }

    /// The pool's op-version (`cluster.op-version`).
    pub fn op_version(&self) -> u32 {
        self.op_version.unwrap_or(OP_VERSION_10)
    }

    /// The GlusterFS release whose files and output the pool imitates.
    pub fn release(&self) -> Release {
        Release::of(self.op_version())
    }

    /// How many servers must be up for server quorum (`cluster.server-quorum-ratio`).
    pub fn server_quorum(&self) -> usize {
        let ratio = self.options.iter().find(|(key, _)| key == "cluster.server-quorum-ratio");
        match ratio.and_then(|(_, ratio)| ratio.trim_end_matches('%').parse::<f64>().ok()) {
            Some(percent) => (self.peers.len() as f64 * percent / 100.0).ceil() as usize,
            None => self.peers.len() / 2 + 1,
        }
    }

    pub fn volume(&self, name: &str) -> Result<&Volume, Refusal> {
        let found = self.volumes.iter().find(|volume| volume.name == name);
        found.ok_or_else(|| Refusal(format!("Volume {name} does not exist")))
    }

    /// The pool-wide options that Lockstep does not support.
    pub fn findings(&self) -> Vec<Finding> {
        findings::find(FileKind::Options, &self.options)
    }

    /// The stored pool-wide option keys that Lockstep does not know.
    pub fn unknown_keys(&self) -> Vec<Unsupported> {
        findings::unknown_keys(FileKind::Options, &self.options)
    }

    fn volume_mut(&mut self, name: &str) -> Result<&mut Volume, Refusal> {
        let found = self.volumes.iter_mut().find(|volume| volume.name == name);
        found.ok_or_else(|| Refusal(format!("Volume {name} does not exist")))
    }
}
