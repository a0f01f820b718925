//! Directory quota: a volume's record of its limits, the `volume quota` commands, and the queries with which
//! `glusterd` reads and sets limits through `gluster-quota`.

use gluster_conf::{Refusal, options};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Volume, VolumeState};

/// The option that switches accounting and limits on space.
pub const QUOTA: &str = "features.quota";
/// The option that switches limits on the number of inodes.
pub const INODE_QUOTA: &str = "features.inode-quota";
pub const DEEM_STATFS: &str = "features.quota-deem-statfs";

/// What a limit restricts, with the numbers of `quota.conf`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LimitKind {
    /// Bytes.
    Usage = 1,
    /// Files and directories.
    Objects = 2,
}

impl LimitKind {
    /// The xattr in which a directory has this limit.
    pub const fn xattr(self) -> &'static str {
        match self {
            Self::Usage => gluster_format::quota::LIMIT,
            Self::Objects => gluster_format::quota::LIMIT_OBJECTS,
        }
    }
}

/// What the pool records about a volume's quota. The limits' values are xattrs on the bricks.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct QuotaRecord {
    /// The `quota-version`, which is part of the xattrs' names and grows each time quota is enabled.
    pub xattr_version: u32,
    /// The version of `quota.conf`, by which GlusterFS's servers compare their copies.
    pub conf_version: u32,
    /// The gfids of the directories that have a limit.
    pub limits: Vec<(Uuid, LimitKind)>,
}

/// A subcommand of `volume quota` or `volume inode-quota`. Here and in the replies, paths are in the form of
/// [`crate::path_text`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum QuotaCommand {
    Enable,
    /// `volume inode-quota … enable`.
    EnableObjects,
    Disable,
    /// `limit-usage` or `limit-objects`. Without `soft_percent`, the directory keeps its soft limit.
    Limit {
        kind: LimitKind,
        path: String,
        hard: i64,
        soft_percent: Option<i64>,
    },
    /// `remove` or `remove-objects`.
    Remove {
        kind: LimitKind,
        path: String,
    },
    /// `list` or `list-objects`. Without `paths`, all directories with such a limit are listed.
    List {
        kind: LimitKind,
        paths: Vec<String>,
    },
    /// Sets the volume option `features.NAME`, such as `features.hard-timeout`.
    Set {
        name: String,
        value: String,
    },
}

/// The result of `volume quota … list` or `list-objects`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct QuotaListing {
    /// `features.default-soft-limit`, as the user typed it.
    pub default_soft_limit: String,
    pub rows: Vec<QuotaRow>,
}

/// A directory's path in its volume, with its figures or the errno of its lookup.
pub type QuotaRow = (String, Result<QuotaFigures, i32>);

/// One limit of a directory, and its usage in the whole volume.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct QuotaFigures {
    pub gfid: Uuid,
    /// The hard limit, and the soft one as a percentage of it. A negative percentage selects the default.
    pub limit: Option<(i64, i64)>,
    /// Bytes, files and directories. `None` until a brick has counted the directory.
    pub usage: Option<(i64, i64, i64)>,
}

/// A request to `gluster-quota query`, which replies with a `Result<Vec<QuotaRow>, i32>`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum QuotaQuery {
    ByPath(LimitKind, Vec<String>),
    ByGfid(LimitKind, Vec<Uuid>),
    /// Sets a directory's hard limit and soft percentage, or removes the limit. The reply has no rows.
    SetLimit(LimitKind, Uuid, Option<(i64, i64)>),
}

impl Volume {
    pub fn has_quota(&self) -> bool {
        options::is_on(&self.options, QUOTA)
    }

    pub fn has_inode_quota(&self) -> bool {
        options::is_on(&self.options, INODE_QUOTA)
    }

    pub fn wants_quota_daemon(&self) -> bool {
        self.has_quota() && self.state == VolumeState::Started
    }

    /// The `quota-version`.
    pub fn quota_version(&self) -> u32 {
        let preserved = || self.preserved_field("quota-version")?.parse().ok();
        self.quota.as_ref().map(|record| record.xattr_version).or_else(preserved).unwrap_or(0)
    }

    /// Refuses a quota command on a volume that is not started.
    ///
    /// # Errors
    /// With the message of GlusterFS.
    pub fn require_started_for_quota(&self) -> Result<(), Refusal> {
        if self.state == VolumeState::Started {
            return Ok(());
        }
        Refusal::new("Volume is stopped, start volume before executing quota command.")
    }

    /// Refuses a quota command unless the volume is started and can have limits of this kind.
    ///
    /// # Errors
    /// With the message of GlusterFS.
    pub fn require_quota(&self, kind: LimitKind) -> Result<(), Refusal> {
        self.require_started_for_quota()?;
        if !self.has_quota() {
            return Refusal::new("Quota is disabled, please enable quota");
        }
        if kind == LimitKind::Objects && !self.has_inode_quota() {
            return Refusal::new("Inode Quota is disabled, please enable inode quota");
        }
        Ok(())
    }
}
