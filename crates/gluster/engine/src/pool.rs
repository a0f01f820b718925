//! The configuration of a trusted storage pool: its peers and volumes.

mod bricks;
mod change;
mod create;
mod set;
mod tasks;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::rebalance::Task;
use crate::{Refusal, options};

pub use change::{Change, HealFeature};
pub use create::{NewBrick, NewVolume, default_options};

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
    /// The store has been handed back to GlusterFS's `glusterd`. Every change except `Adopt` is refused.
    #[serde(default)]
    pub is_handed_back: bool,
    /// The `operating-version` of an adopted pool. Servers that join store the same value, or GlusterFS would
    /// reject them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub op_version: Option<u32>,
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
    /// The primary name, or an empty string if the peer has none.
    pub fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }
}

/// A volume's life cycle state, with the numbers of `glusterd_volume_status`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum VolumeState {
    /// The volume has never been started.
    #[default]
    Created = 0,
    Started = 1,
    Stopped = 2,
}

/// Prints the state as `volume info` does.
impl std::fmt::Display for VolumeState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The configuration of one volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Volume {
    pub name: String,
    /// The `volume-id`, which is also stored on each brick's root.
    pub id: Uuid,
    /// The replica count, including the arbiter. 1 for a plain distributed volume.
    pub replicas: u32,
    /// The last brick of each replica set stores only names and metadata.
    pub has_arbiter: bool,
    /// The bricks in order. Each run of `replicas` bricks is one replica set.
    pub bricks: Vec<Brick>,
    /// The options that are set, newest first, as `volume info` lists them.
    pub options: Vec<(String, String)>,
    /// The user name with which trusted clients log in to bricks, from any address.
    pub user: String,
    /// The password for `user`.
    pub password: String,
    pub state: VolumeState,
    /// Incremented with each change of the volume.
    pub version: u32,
    /// The latest rebalance, or an uncommitted `remove-brick`.
    #[serde(default)]
    pub task: Option<Task>,
    /// The fields of an adopted `info` that Lockstep does not derive from its own state, such as `quota-version`.
    /// Empty if they are those of a new volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preserved: Vec<(String, String)>,
}

/// A directory on one server that stores part of a volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Brick {
    /// The UUID of the server that hosts the brick.
    pub server: Uuid,
    /// The host name as the user typed it. Clients connect to this name.
    pub host: String,
    /// The brick's directory on its server.
    pub path: String,
    /// The `brick-id`, VOLUME-client-N. The other replicas' AFR changelog xattrs are named after it, so it
    /// never changes.
    pub id: String,
}

impl std::fmt::Display for Brick {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.path)
    }
}

impl Volume {
    /// The number of DHT subvolumes: replica sets, or single bricks in a plain distributed volume.
    pub fn subvolume_count(&self) -> usize {
        self.bricks.len() / self.replicas.max(1) as usize
    }

    /// Whether each file is stored on more than one brick.
    pub const fn is_replicated(&self) -> bool {
        self.replicas > 1
    }

    /// Whether the brick at this position in `bricks` is an arbiter.
    pub const fn is_arbiter(&self, index: usize) -> bool {
        self.has_arbiter && (index + 1).is_multiple_of(self.replicas as usize)
    }

    /// Looks up a key in `preserved`.
    pub fn preserved_field(&self, key: &str) -> Option<&str> {
        self.preserved.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    /// The volume type as `volume info` prints it, such as `Distributed-Replicate`.
    pub fn type_name(&self) -> &'static str {
        if let Some(set) =
            self.preserved_field("disperse_count").and_then(|count| count.parse().ok()).filter(|set| *set > 0)
        {
            return if self.bricks.len() > set { "Distributed-Disperse" } else { "Disperse" };
        }
        match (self.is_replicated(), self.subvolume_count() > 1) {
            (false, _) => "Distribute",
            (true, false) => "Replicate",
            (true, true) => "Distributed-Replicate",
        }
    }

    /// Whether `volume profile … start` is in effect.
    pub fn is_profiled(&self) -> bool {
        let is_on =
            |key| self.options.iter().any(|(own, value)| own == key && options::boolean(value) == Some(true));
        set::PROFILE.into_iter().all(is_on)
    }

    /// Whether the volume's bricks may run only on servers that have server quorum.
    pub fn wants_server_quorum(&self) -> bool {
        options::value(&self.options, "cluster.server-quorum-type")
            .is_some_and(|kind| kind.eq_ignore_ascii_case("server"))
    }

    /// Whether the volume needs a self-heal daemon: it is replicated and started, and the daemon is not
    /// disabled.
    pub fn wants_self_heal(&self) -> bool {
        let is_off = self
            .options
            .iter()
            .any(|(key, value)| key == "cluster.self-heal-daemon" && options::boolean(value) == Some(false));
        self.is_replicated() && self.state == VolumeState::Started && !is_off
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

    /// How many servers must be up for server quorum (`cluster.server-quorum-ratio`).
    pub fn server_quorum(&self) -> usize {
        let ratio = self.options.iter().find(|(key, _)| key == "cluster.server-quorum-ratio");
        match ratio.and_then(|(_, ratio)| ratio.trim_end_matches('%').parse::<f64>().ok()) {
            Some(percent) => (self.peers.len() as f64 * percent / 100.0).ceil() as usize,
            None => self.peers.len() / 2 + 1,
        }
    }

    /// Finds a volume by name.
    ///
    /// # Errors
    /// If the volume does not exist.
    pub fn volume(&self, name: &str) -> Result<&Volume, Refusal> {
        let found = self.volumes.iter().find(|volume| volume.name == name);
        found.ok_or_else(|| Refusal(format!("Volume {name} does not exist")))
    }

    fn volume_mut(&mut self, name: &str) -> Result<&mut Volume, Refusal> {
        let found = self.volumes.iter_mut().find(|volume| volume.name == name);
        found.ok_or_else(|| Refusal(format!("Volume {name} does not exist")))
    }
}
