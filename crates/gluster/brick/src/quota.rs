//! Directory quota: upstream's `features/marker`, which accounts for what this brick stores, and `features/quota`,
//! which enforces limits on what all bricks store together.

mod accounting;
mod ledger;
mod limits;
#[cfg(test)]
mod tests;
mod waiting;
mod xattrs;

use std::time::{Duration, Instant};

use gluster_format::Gfid;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::Brick;

pub use limits::{QuotaReport, VolumeUsage};
pub use xattrs::is_bookkeeping;

/// The shortest interval between two warnings about quota xattrs. Every request may meet the same fault.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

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

/// A brick's quota state in memory. All that must last is in xattrs.
#[derive(Debug, Default)]
pub struct Quota {
    ledger: Mutex<()>,
    cache: limits::UsageCache,
    waiting: waiting::WaitQueue,
    warned_at: Mutex<Option<Instant>>,
}

impl Brick {
    /// Logs a fault in the quota xattrs of an inode or of its entries.
    fn warn_of_quota(&self, gfid: &Gfid, fault: impl std::fmt::Display) {
        let mut warned_at = self.quota.warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        drop(warned_at);
        let path = self.path(gfid).unwrap_or_else(|_| format!("/<{}>", Uuid::from_bytes(*gfid)).into());
        tracing::warn!("quota of {}{}: {fault}", self.root_path().display(), path.escape_ascii());
    }
}
