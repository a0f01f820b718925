//! The configuration of a volume, as `glusterd` replicates it and reports it to clients.

use gluster_conf::findings::{self, Component, Finding};
use gluster_conf::options;
use gluster_conf::store::FileKind;
use serde::{Deserialize, Serialize};
use support::{Risk, Support, Unsupported};
use uuid::Uuid;

use crate::quota::{QUOTA, QuotaRecord};
use crate::rebalance::Task;
use crate::snapshot::LogicalVolume;
use crate::{BrickSpec, Geometry, Refusal};

/// Both options are on while a volume is profiled (`glusterd_is_profile_on`).
pub const PROFILE_OPTIONS: [&str; 2] = ["diagnostics.count-fop-hits", "diagnostics.latency-measurement"];

/// The class of quota that Lockstep's first release took over. Its bricks did not count, so the figures are wrong.
const UNCOUNTED_QUOTA: Support = Support::Unsupported(
    Risk::Unsafe,
    "an earlier release of Lockstep stopped counting; disable quota, enable it and set the limits again",
);

/// The most replica sets with a thin arbiter. With more, GlusterFS's volfiles mix up bricks and thin arbiters.
pub const THIN_ARBITER_SETS_MAX: usize = 2;

const MISPLACED_THIN_ARBITER: Support =
    Support::Unsupported(Risk::Unsafe, "Lockstep has thin arbiters only for one or two replica sets");

/// The class of a thin arbiter whose `thin_arbiter_count` Lockstep's first release dropped at `adopt`.
const DROPPED_THIN_ARBITER: Support =
    Support::Unsupported(Risk::Degraded, "an earlier release of Lockstep made this volume a plain replica");

/// The numbers of `gf1_cluster_type`.
pub mod volume_type {
    pub const DISTRIBUTE: u32 = 0;
    pub const REPLICATE: u32 = 2;
    pub const DISPERSE: u32 = 4;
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
    #[serde(flatten)]
    pub geometry: Geometry,
    /// The bricks in order. Consecutive bricks form a replica set or a disperse set.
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
    /// `None` unless quota has been enabled, or taken over, by a release that counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaRecord>,
    /// The directory of the thin arbiter that all replica sets share. Its host need not be in the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thin_arbiter: Option<BrickSpec>,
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
    /// Set for the brick of a snapshot on LVM, and of a volume that was restored or cloned from one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical_volume: Option<Box<LogicalVolume>>,
}

impl std::fmt::Display for Brick {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.path)
    }
}

impl Volume {
    /// The number of DHT subvolumes: sets, or single bricks in a plain distributed volume.
    pub fn subvolume_count(&self) -> usize {
        self.bricks.len() / self.geometry.set_size()
    }

    /// The bricks of each DHT subvolume.
    pub fn sets(&self) -> std::slice::Chunks<'_, Brick> {
        self.bricks.chunks(self.geometry.set_size())
    }

    /// The name of the translator that joins the set with this number.
    pub fn set_name(&self, number: usize) -> String {
        format!("{}-{}-{number}", self.name, self.geometry.translator())
    }

    /// Whether each file has more than one copy.
    pub fn is_replicated(&self) -> bool {
        self.geometry.replicas() > 1
    }

    pub const fn is_dispersed(&self) -> bool {
        matches!(self.geometry, Geometry::Dispersed { .. })
    }

    /// Whether a brick can be healed from the others of its set: the volume is replicated or dispersed.
    pub fn is_redundant(&self) -> bool {
        self.geometry.set_size() > 1
    }

    /// Whether the brick at this position in `bricks` is an arbiter.
    pub fn is_arbiter(&self, index: usize) -> bool {
        self.geometry.has_arbiter() && (index + 1).is_multiple_of(self.geometry.set_size())
    }

    /// How many bricks of a disperse set must be up for writes (`disperse.quorum-count`), or `None` unless the
    /// volume is dispersed.
    pub fn disperse_quorum(&self) -> Option<usize> {
        let count =
            options::value(&self.options, "disperse.quorum-count").and_then(|count| count.parse().ok());
        Some(self.geometry.data_bricks()?.max(count.unwrap_or(0)))
    }

    /// Refuses a command that needs the volume's self-heal daemons.
    ///
    /// # Errors
    /// If no daemons should be running.
    pub fn require_self_heal(&self) -> Result<(), Refusal> {
        let name = &self.name;
        if self.state != VolumeState::Started {
            return Refusal::new(format!("Volume {name} is not started."));
        }
        if !self.wants_self_heal() {
            return Refusal::new(format!(
                "Self-heal-daemon is disabled. Heal will not be triggered on volume {name}"
            ));
        }
        Ok(())
    }

    /// Refuses `volume heal … statistics`, which only replicated volumes have.
    ///
    /// # Errors
    /// If the volume is not replicated, or has no self-heal daemons.
    pub fn require_heal_statistics(&self) -> Result<(), Refusal> {
        self.require_self_heal()?;
        if self.is_replicated() {
            return Ok(());
        }
        Refusal::new(format!(
            "This command is supported for only volume of replicated type. Volume {} is not of type replicate",
            self.name
        ))
    }

    /// The option that switches the volume's self-heal daemon on and off.
    pub const fn self_heal_key(&self) -> &'static str {
        if self.is_dispersed() { "cluster.disperse-self-heal-daemon" } else { "cluster.self-heal-daemon" }
    }

    /// Returns the value of a field that was kept from the volume's `info` file when it was taken over from
    /// GlusterFS.
    pub fn preserved_field(&self, key: &str) -> Option<&str> {
        self.preserved.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    /// The volume as users with the view role may see it. No tool needs the bricks' credentials.
    pub fn without_secrets(&self) -> Self {
        let mut volume = Self { user: String::new(), password: String::new(), ..self.clone() };
        // The list of limits can be long, and `volume quota` has its own request.
        volume.quota.iter_mut().for_each(|record| record.limits.clear());
        volume
    }

    /// The [`volume_type`] of the volume's sets.
    pub fn type_number(&self) -> u32 {
        match self.geometry {
            Geometry::Dispersed { .. } => volume_type::DISPERSE,
            Geometry::Replicated { .. } if self.is_replicated() => volume_type::REPLICATE,
            Geometry::Replicated { .. } => volume_type::DISTRIBUTE,
        }
    }

    /// The volume type as `volume info` prints it, such as `Distributed-Replicate`.
    pub fn type_name(&self) -> &'static str {
        match (self.is_dispersed(), self.subvolume_count() > 1) {
            _ if !self.is_redundant() => "Distribute",
            (false, false) => "Replicate",
            (false, true) => "Distributed-Replicate",
            (true, false) => "Disperse",
            (true, true) => "Distributed-Disperse",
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

    /// Whether the volume needs a self-heal daemon: it is redundant and started, and the daemon is not
    /// disabled.
    pub fn wants_self_heal(&self) -> bool {
        self.is_redundant() && self.state == VolumeState::Started && !self.has_self_heal_disabled()
    }

    pub fn has_self_heal_disabled(&self) -> bool {
        self.options
            .iter()
            .any(|(key, value)| key == self.self_heal_key() && options::boolean(value) == Some(false))
    }

    /// The volume's settings that Lockstep does not support.
    pub fn findings(&self) -> Vec<Finding> {
        let is_on = |key: &str| options::is_on(&self.options, key);
        let options = self.options.iter().filter(|(key, _)| !findings::is_replaced(key, is_on));
        let mut found = findings::find(FileKind::Info, self.preserved.iter().chain(options));
        if self.has_quota() && self.quota.is_none() {
            let setting = UNCOUNTED_QUOTA.check(format_args!("{QUOTA}=on"));
            found.extend(setting.map(|setting| Finding { setting, component: Component::Bricks }));
        }
        if self.thin_arbiter.is_some() && self.subvolume_count() > THIN_ARBITER_SETS_MAX {
            let setting = MISPLACED_THIN_ARBITER.check("thin_arbiter_count=1");
            found.extend(setting.map(|setting| Finding { setting, component: Component::Clients }));
        }
        let stray = self.options.iter().filter(|(key, _)| key.starts_with("ta-brick-"));
        let stray =
            stray.filter_map(|(key, value)| DROPPED_THIN_ARBITER.check(format_args!("{key}={value}")));
        found.extend(stray.map(|setting| Finding { setting, component: Component::Clients }));
        found
    }

    /// The name of the `protocol/client` translator through which a replica set reaches the thin arbiter. It is
    /// numbered like a third brick of the set.
    pub fn thin_arbiter_id(&self, set: usize) -> String {
        format!("{}-ta-{}", self.name, 3 * set + 2)
    }

    /// The unsupported settings that are unsafe to ignore and prevent this component from serving the volume.
    pub fn blocking_findings(&self, component: Component) -> Vec<Finding> {
        let mut findings = self.findings();
        findings.retain(|finding| finding.setting.risk == Risk::Unsafe && finding.component >= component);
        findings
    }

    /// Whether `component` must refuse to serve the volume, because the volume has a setting that Lockstep
    /// does not support and cannot safely ignore.
    pub fn is_held(&self, component: Component) -> bool {
        !self.blocking_findings(component).is_empty()
    }

    /// Whether the volume has a type that Lockstep's volfiles cannot describe, such as striped.
    pub fn has_foreign_layout(&self) -> bool {
        let is_unsafe = |finding: &Finding| finding.setting.risk == Risk::Unsafe;
        findings::find(FileKind::Info, &self.preserved).iter().any(is_unsafe)
            || self.thin_arbiter.is_some() && self.subvolume_count() > THIN_ARBITER_SETS_MAX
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
