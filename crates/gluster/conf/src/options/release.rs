//! Op-versions, and the GlusterFS release whose files and output a pool imitates.

use super::{Default, Since, ValueType, VolumeOption, all, boolean};

/// The op-version of a new pool: that of GlusterFS 10, so that either release can take the pool back.
pub const OP_VERSION_10: u32 = 100_000;

/// The highest op-version that Lockstep supports: that of GlusterFS 11.
pub const OP_VERSION_11: u32 = 110_000;

/// A release of GlusterFS, as Debian builds it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Release {
    /// GlusterFS 10.3.
    V10,
    /// GlusterFS 11.1, which is built without the NFS server.
    V11,
}

impl Release {
    /// The release that a pool with this op-version imitates.
    pub const fn of(op_version: u32) -> Self {
        if op_version < OP_VERSION_11 { Self::V10 } else { Self::V11 }
    }

    /// Whether the release has this volume option.
    pub fn has(self, option: &VolumeOption) -> bool {
        match self {
            Self::V10 => option.op_version() < OP_VERSION_11,
            Self::V11 => option.translator != "nfs/server" && option.key != "cluster.readdir-failover",
        }
    }

    /// Whether an earlier release had this key, and this one has dropped it.
    pub fn has_dropped(self, key: &str) -> bool {
        self == Self::V11 && all().any(|option| option.key == key && !self.has(option))
    }

    /// The option's default in this release.
    pub fn default_of(self, option: &VolumeOption) -> Default {
        match (self, option.key) {
            (Self::V11, "network.compression.min-size") => Default::Translator("1024"),
            (Self::V11, "network.compression.compression-level") => Default::Translator("1"),
            _ => option.default,
        }
    }
}

impl VolumeOption {
    /// The op-version that a pool needs for this option.
    pub const fn op_version(&self) -> u32 {
        let (Since::Bricks(version) | Since::Clients(version)) = self.since;
        version
    }
}

/// Whether an option with this value counts towards its volume's op-versions. A switch that is off does not.
pub fn raises_op_versions(key: &str, value: &str) -> bool {
    let is_switch = |option: &VolumeOption| matches!(option.value_type, ValueType::Boolean);
    boolean(value) != Some(false) || !all().find(|option| option.key == key).is_some_and(is_switch)
}

/// Computes the `op-version` and `client-op-version` that the options with these keys require of a volume.
pub fn op_versions<'a>(keys: impl Iterator<Item = &'a str>) -> (u32, u32) {
    // Every volume has open-behind, which needs version 2.
    keys.filter_map(|key| all().find(|option| option.key == key)).fold(
        (2, 2),
        |(servers, clients), option| match option.since {
            Since::Bricks(version) => (servers.max(version), clients),
            Since::Clients(version) => (servers.max(version), clients.max(version)),
        },
    )
}
