//! Snapshots of volumes, and the `snapshot` commands.

use gluster_conf::options;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Brick, Volume};

/// The pool-wide options. The first is also a field of each volume.
pub const HARD_LIMIT: &str = "snap-max-hard-limit";
pub const SOFT_LIMIT: &str = "snap-max-soft-limit";
pub const AUTO_DELETE: &str = "auto-delete";
pub const ACTIVATE_ON_CREATE: &str = "snap-activate-on-create";

/// The most snapshots of one volume.
pub const HARD_LIMIT_MAX: u64 = 256;
const DEFAULT_SOFT_PERCENT: u64 = 90;

/// The longest name of a snapshot or clone. GlusterFS's buffers hold no more.
pub const NAME_BYTES_MAX: usize = 254;

/// The directory beside a brick that holds its copies made with reflinks.
pub const REFLINK_DIRECTORY: &str = ".lockstep-snapshots";

/// A read-only copy of a volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Snapshot {
    pub name: String,
    pub id: Uuid,
    pub description: Option<String>,
    /// Seconds since the Unix epoch.
    pub created_s: i64,
    /// The name of the volume that it was taken of.
    pub origin: String,
    /// Its name is its id without hyphens. It is started while the snapshot is activated.
    pub volume: Volume,
    /// Set if the bricks are those that a restore has taken from the volume. They keep that volume's id, which this is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_volume_id: Option<Uuid>,
}

/// Whether a volume's name has the form of a snapshot's volume: an id without hyphens.
pub fn is_snapshot_volume_name(name: &str) -> bool {
    Uuid::try_parse(name).is_ok_and(|id| id.simple().to_string() == name)
}

impl Snapshot {
    /// Whether a restore has left this snapshot, so that restoring it undoes that restore. It counts against no
    /// limit, and only a command deletes it.
    pub const fn is_undo_point(&self) -> bool {
        self.former_volume_id.is_some()
    }

    /// Whether GlusterFS could manage the snapshot after a hand-back.
    pub fn suits_glusterfs(&self) -> bool {
        !self.uses_reflinks() && !self.is_undo_point()
    }

    /// The volume id on the roots of its bricks.
    pub fn brick_mark(&self) -> Uuid {
        self.former_volume_id.unwrap_or(self.volume.id)
    }

    /// Whether its bricks are directories that share extents, which GlusterFS could not manage.
    pub fn uses_reflinks(&self) -> bool {
        self.volume.bricks.iter().any(Brick::is_reflink_copy)
    }
}

/// The LVM snapshot that holds a brick. `glusterd` mounts it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LogicalVolume {
    pub device: String,
    pub file_system: String,
    pub mount_options: String,
    /// The brick's path below the mount point, with a leading slash.
    pub mount_directory: String,
}

impl Brick {
    /// Where `glusterd` mounts the brick's logical volume.
    pub fn mount_point(&self) -> Option<&str> {
        self.path.strip_suffix(self.logical_volume.as_ref()?.mount_directory.trim_end_matches('/'))
    }

    /// Whether a snapshot or clone has made the brick, rather than an administrator. Only such bricks are ever removed.
    pub fn is_copy(&self) -> bool {
        self.logical_volume.is_some() || self.is_reflink_copy()
    }

    pub fn is_reflink_copy(&self) -> bool {
        self.logical_volume.is_none() && self.path.rsplit('/').nth(1) == Some(REFLINK_DIRECTORY)
    }
}

/// Takes a volume's snapshots at regular times.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Schedule {
    pub volume: String,
    pub interval_s: u32,
    /// Older scheduled snapshots than this many are deleted.
    pub keep: u32,
}

impl Schedule {
    /// The name of its snapshots, without the time.
    pub fn snapshot_name(&self) -> String {
        format!("scheduled-{}", self.volume)
    }

    pub fn has_made(&self, snapshot: &Snapshot) -> bool {
        snapshot.origin == self.volume
            && snapshot.name.strip_prefix(&self.snapshot_name()).is_some_and(|rest| rest.starts_with("_GMT-"))
    }
}

/// What `snapshot config` sets.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotSetting {
    Limits { hard: Option<u64>, soft_percent: Option<u64> },
    VolumeLimit { volume: String, hard: u64 },
    AutoDelete(String),
    ActivateOnCreate(String),
}

/// The limits on the number of one volume's snapshots.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    pub pool_hard: u64,
    pub volume_hard: u64,
    pub soft_percent: u64,
}

impl Limits {
    pub fn of(pool_options: &[(String, String)], volume: Option<&Volume>) -> Self {
        let stored =
            |key: &str| pool_options.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str());
        let number =
            |text: Option<&str>, default: u64| text.and_then(|it| it.parse().ok()).unwrap_or(default);
        Self {
            pool_hard: number(stored(HARD_LIMIT), HARD_LIMIT_MAX),
            volume_hard: number(volume.and_then(|it| it.preserved_field(HARD_LIMIT)), HARD_LIMIT_MAX),
            soft_percent: number(stored(SOFT_LIMIT), DEFAULT_SOFT_PERCENT),
        }
    }

    pub fn hard(self) -> u64 {
        self.pool_hard.min(self.volume_hard)
    }

    pub fn soft(self) -> u64 {
        self.hard().saturating_mul(self.soft_percent) / 100
    }
}

/// Whether [`AUTO_DELETE`] or [`ACTIVATE_ON_CREATE`] is on.
pub fn is_enabled(pool_options: &[(String, String)], key: &str) -> bool {
    pool_options.iter().any(|(own, value)| own == key && options::boolean(value) == Some(true))
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotCommand {
    /// The response has all snapshots, oldest first, and the schedules.
    List,
    Status {
        name: String,
    },
    /// The response's remark is the name that the snapshot has got.
    Create {
        name: String,
        volume: String,
        adds_time: bool,
        description: Option<String>,
    },
    Clone {
        clone: String,
        name: String,
    },
    /// The response's remark says what has changed.
    Restore {
        name: String,
        /// Go on without some bricks or servers, if each set still has its files.
        #[serde(default)]
        force: bool,
    },
    Delete {
        name: String,
    },
    Activate {
        name: String,
        force: bool,
    },
    Deactivate {
        name: String,
    },
    Configure(SnapshotSetting),
    Schedule(Schedule),
    Unschedule {
        volume: String,
    },
}

/// One brick in `snapshot status`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SnapshotBrickStatus {
    /// HOST:PATH.
    pub brick: String,
    pub pid: Option<u32>,
    /// The volume group, the share of the data that is allocated, and the size, as lvs(8) prints them.
    pub logical_volume: Option<[String; 3]>,
    /// Why the brick cannot be relied on: it is lost or damaged, or its server does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
}
