//! The configuration of a volume, as `glusterd` replicates it and reports it to clients.

use gluster_conf::findings::{self, Component, Finding};
use gluster_conf::options;
use gluster_conf::store::FileKind;
use serde::{Deserialize, Serialize};
use support::{Risk, Unsupported};
use uuid::Uuid;

use crate::rebalance::Task;

/// Both options are on while a volume is profiled (`glusterd_is_profile_on`).
pub const PROFILE_OPTIONS: [&str; 2] = ["diagnostics.count-fop-hits", "diagnostics.latency-measurement"];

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
    /// The fields of the `info` file taken over from GlusterFS that Lockstep does not derive from its own
    /// state, such as `quota-version`. Empty if they equal those of a newly created volume.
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

    /// Returns the value of a field that was kept from the volume's `info` file when it was taken over from
    /// GlusterFS.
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
        PROFILE_OPTIONS.into_iter().all(is_on)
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

    /// The volume's settings that Lockstep does not support.
    pub fn findings(&self) -> Vec<Finding> {
        findings::find(FileKind::Info, self.preserved.iter().chain(&self.options))
    }

    /// The unsupported settings that are unsafe to ignore and prevent this component from serving the volume.
    pub fn blocking_findings(&self, component: Component) -> Vec<Finding> {
        let mut findings: Vec<Finding> = self.findings();
        findings.retain(|finding| finding.setting.risk == Risk::Unsafe && finding.component >= component);
        findings
    }

    /// Whether `component` must refuse to serve the volume, because the volume has a setting that Lockstep
    /// does not support and cannot safely ignore.
    pub fn is_held(&self, component: Component) -> bool {
        !self.blocking_findings(component).is_empty()
    }

    /// Whether the volume has a type that Lockstep's volfiles cannot describe, such as dispersed.
    pub fn has_foreign_layout(&self) -> bool {
        findings::find(FileKind::Info, &self.preserved)
            .iter()
            .any(|finding| finding.setting.risk == Risk::Unsafe)
    }

    /// The volume's stored option keys that Lockstep does not know.
    pub fn unknown_keys(&self) -> Vec<Unsupported> {
        findings::unknown_keys(FileKind::Info, &self.options)
    }
}

/// The options that GlusterFS 10.3 sets on each new volume (`glusterd_enable_default_options`), newest first.
pub fn default_options(is_replicated: bool) -> Vec<(String, String)> {
    let all = [
        (is_replicated, "cluster.granular-entry-heal", "on"),
        (true, "storage.fips-mode-rchecksum", "on"),
        (true, "transport.address-family", "inet"),
        (true, "nfs.disable", "on"),
        (is_replicated, "performance.client-io-threads", "off"),
    ];
    all.iter().filter(|row| row.0).map(|(_, key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}
