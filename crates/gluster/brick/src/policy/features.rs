//! The options of quota, the trash, retention, mandatory locking, bitrot detection and the reserve.

use std::time::Duration;

/// The options of `features/marker` and `features/quota`, with upstream's defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaPolicy {
    /// `quota`: the brick keeps the usage of every directory.
    pub is_accounted: bool,
    /// `server-quota`: requests that would exceed a limit fail with EDQUOT.
    pub is_enforced: bool,
    /// `quota-version`: the suffix of the xattrs that count.
    pub version: u32,
    /// `volume-uuid`: the name under which `quotad` knows the volume.
    pub volume: String,
    /// `default-soft-limit`: the soft limit of a directory that has none of its own.
    pub default_soft_percent: i64,
    /// `soft-timeout`: how long a directory's usage is cached while it is below the soft limit.
    pub soft_timeout: Duration,
    /// `hard-timeout`: how long a directory's usage is cached while it is above the soft limit.
    pub hard_timeout: Duration,
    /// `alert-time`: how often the log repeats that a directory is above its soft limit.
    pub alert_interval: Duration,
    /// `deem-statfs`: STATFS reports the nearest limit instead of the disk.
    pub deems_statfs: bool,
}

impl Default for QuotaPolicy {
    fn default() -> Self {
        Self {
            is_accounted: false,
            is_enforced: false,
            version: 0,
            volume: String::new(),
            default_soft_percent: 80,
            soft_timeout: Duration::from_secs(60),
            hard_timeout: Duration::from_secs(5),
            alert_interval: Duration::from_secs(86_400),
            deems_statfs: true,
        }
    }
}

/// The options of `features/trash`, with upstream's defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct TrashPolicy {
    /// `trash-dir`: a name in the brick's root.
    pub directory: String,
    /// `trash-max-filesize`: larger files are not kept.
    pub file_bytes_max: u64,
    /// `trash-eliminate-path`: directories of the volume whose files are not kept.
    pub excluded: Vec<String>,
    /// `trash-internal-op`: what internal clients remove is kept too.
    pub keeps_internal: bool,
}

impl Default for TrashPolicy {
    fn default() -> Self {
        Self {
            directory: ".trashcan".into(),
            file_bytes_max: 5 << 20,
            excluded: Vec::new(),
            keeps_internal: false,
        }
    }
}

/// The options of file-level WORM.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RetentionPolicy {
    /// `default-retention-period`
    pub period_s: i64,
    /// `auto-commit-period`
    pub commit_period_s: i64,
    /// `retention-mode` is not `relax`: a retention can only be extended.
    pub is_enterprise: bool,
    /// `worm-files-deletable`: a file can be deleted after its retention.
    pub is_deletable: bool,
}

impl Default for RetentionPolicy {
    fn default() -> Self {
        Self { period_s: 120, commit_period_s: 180, is_enterprise: false, is_deletable: true }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MandatoryPolicy {
    /// Every lock is mandatory (`forced`), and not only those that ask for it (`optimal`).
    pub is_forced: bool,
    /// `enforce-mandatory-lock`: clients may switch the fencing of a file.
    pub allows_fencing: bool,
}

/// The options of `features/bit-rot`, with upstream's defaults.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BitrotPolicy {
    /// `expiry-time`: how long a closed file must be unchanged before it is signed.
    pub signing_delay: Duration,
    /// `scrub-freq`: the time between two scrubs.
    pub scrub_interval: Duration,
    /// `scrub-throttle`: how many times as long as it has worked the scrubber rests.
    pub scrub_rest: u32,
    pub is_scrub_paused: bool,
}

impl Default for BitrotPolicy {
    fn default() -> Self {
        Self {
            signing_delay: Duration::from_secs(120),
            scrub_interval: Duration::from_hours(14 * 24),
            scrub_rest: 4,
            is_scrub_paused: false,
        }
    }
}

/// The amount of disk space that clients may not use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reserve {
    /// `storage.reserve` given as a percentage of the size of the brick's file system.
    Percent(f64),
    Bytes(u64),
}
