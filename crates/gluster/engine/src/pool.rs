//! A pool's configuration: its servers and volumes, as plain data.

mod bricks;
mod change;
mod create;
mod set;
mod tasks;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::rebalance::Task;
use crate::{Refusal, options};

pub use change::{Change, Healing};
pub use create::{NewBrick, NewVolume, standard_options};

/// All that the servers agree on.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Pool {
    /// The servers, each in the order in which it came.
    pub peers: Vec<Peer>,
    /// The volumes, likewise.
    pub volumes: Vec<Volume>,
    /// Options of all volumes together (`volume set all`), newest first.
    pub options: Vec<(String, String)>,
    /// Counts their changes (`global-option-version`).
    #[serde(default)]
    pub options_version: u32,
    /// Upstream's `glusterd` is to go on with what is in the store: nothing changes here any more.
    #[serde(default)]
    pub is_handed_back: bool,
    /// `operating-version` of a pool that was adopted. Servers that join store the same, or GlusterFS would reject them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub op_version: Option<u32>,
}

/// A server.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Peer {
    /// `MYUUID`.
    pub id: Uuid,
    /// Names and addresses; the first one is what it is called.
    pub names: Vec<String>,
}

impl Peer {
    /// What it is called.
    pub fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }
}

/// Whether a volume is served. The numbers are `glusterd_volume_status`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// Never yet.
    #[default]
    Created = 0,
    /// It is.
    Started = 1,
    /// It was.
    Stopped = 2,
}

/// As `volume info` says it.
impl std::fmt::Display for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

/// A volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// `volume-id`.
    pub id: Uuid,
    /// Copies of each file, the arbiter's among them; 1 for a distributed volume.
    pub replicas: u32,
    /// The last brick of each set keeps names and attributes only.
    pub has_arbiter: bool,
    /// Its bricks; each `replicas` of them are a set.
    pub bricks: Vec<Brick>,
    /// What is set, newest first, as `volume info` lists it.
    pub options: Vec<(String, String)>,
    /// Whom bricks let in from anywhere.
    pub user: String,
    /// And by what.
    pub password: String,
    /// Whether it is served.
    pub state: State,
    /// Counts the changes.
    pub version: u32,
    /// Its latest rebalance, or its uncommitted `remove-brick`.
    #[serde(default)]
    pub task: Option<Task>,
    /// The fields of an adopted `info` that Lockstep does not derive from its own state, such as `quota-version`.
    /// Empty if they are those of a new volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preserved: Vec<(String, String)>,
}

/// A folder of a server that holds a part of a volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Brick {
    /// Whose folder.
    pub server: Uuid,
    /// The server's name as it was typed: clients connect to it.
    pub host: String,
    /// The folder.
    pub path: String,
    /// `brick-id`: VOLUME-client-N. What other bricks note about it bears this name, so it never changes.
    pub id: String,
}

impl std::fmt::Display for Brick {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.path)
    }
}

impl Volume {
    /// Sets of bricks among which files are distributed.
    pub fn sets(&self) -> usize {
        self.bricks.len() / self.replicas.max(1) as usize
    }

    /// Whether it keeps copies.
    pub const fn is_replicated(&self) -> bool {
        self.replicas > 1
    }

    /// Whether the brick of this index is an arbiter.
    pub const fn is_arbiter(&self, index: usize) -> bool {
        self.has_arbiter && (index + 1).is_multiple_of(self.replicas as usize)
    }

    /// The value of a preserved field.
    pub fn field(&self, key: &str) -> Option<&str> {
        self.preserved.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    /// `Distributed-Replicate` and the like.
    pub fn kind(&self) -> &'static str {
        if let Some(set) =
            self.field("disperse_count").and_then(|count| count.parse().ok()).filter(|set| *set > 0)
        {
            return if self.bricks.len() > set { "Distributed-Disperse" } else { "Disperse" };
        }
        match (self.is_replicated(), self.sets() > 1) {
            (false, _) => "Distribute",
            (true, false) => "Replicate",
            (true, true) => "Distributed-Replicate",
        }
    }

    /// Whether somebody wants to know what its bricks have to do.
    pub fn is_profiled(&self) -> bool {
        let is_on =
            |key| self.options.iter().any(|(own, value)| own == key && options::boolean(value) == Some(true));
        set::PROFILE.into_iter().all(is_on)
    }

    /// Whether its bricks run only on servers that have server quorum.
    pub fn wants_server_quorum(&self) -> bool {
        options::value(&self.options, "cluster.server-quorum-type")
            .is_some_and(|kind| kind.eq_ignore_ascii_case("server"))
    }

    /// Whether a self-heal daemon is to run for it.
    pub fn wants_self_heal(&self) -> bool {
        let is_off = self
            .options
            .iter()
            .any(|(key, value)| key == "cluster.self-heal-daemon" && options::boolean(value) == Some(false));
        self.is_replicated() && self.state == State::Started && !is_off
    }
}

impl Pool {
    /// A server.
    pub fn peer(&self, id: Uuid) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// The server that bears this name.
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

    /// A volume.
    ///
    /// # Errors
    /// If there is none of this name.
    pub fn volume(&self, name: &str) -> Result<&Volume, Refusal> {
        let found = self.volumes.iter().find(|volume| volume.name == name);
        found.ok_or_else(|| Refusal(format!("Volume {name} does not exist")))
    }

    fn volume_mut(&mut self, name: &str) -> Result<&mut Volume, Refusal> {
        let found = self.volumes.iter_mut().find(|volume| volume.name == name);
        found.ok_or_else(|| Refusal(format!("Volume {name} does not exist")))
    }
}
