//! The queries and results of `volume profile` and `volume top`.

use gluster_format::management::InfoOp;
use gluster_format::statistics::Period;
use serde::{Deserialize, Serialize};

use crate::BrickSpec;

/// Selects the statistics that bricks report.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StatisticsQuery {
    /// Call counts and latencies, for `volume profile … info`.
    Periods {
        /// Selects the cumulative or the incremental period, or clears both.
        what: InfoOp,
        /// Report the current profiling interval without starting a new one.
        is_peek: bool,
    },
    /// The busiest files, for `volume top`.
    Busiest {
        /// The ranking, as a `gf1_cli_top_op`. 0 clears all rankings.
        with: u32,
        /// The maximum number of files to list.
        files_max: u32,
        /// The block size in bytes and the block count, to also measure disk throughput.
        blocks: Option<(u32, u32)>,
    },
}

/// One brick's reply to a [`StatisticsQuery`].
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct BrickStatistics {
    pub brick: BrickSpec,
    /// The query has reset the brick's statistics.
    pub is_cleared: bool,
    /// The requested `volume profile` statistics: the cumulative ones, those of the current interval, or
    /// both.
    pub periods: Vec<Period>,
    /// The current number of open files, the maximum, and the time of the maximum.
    pub open_files: Option<(u64, u64, String)>,
    /// The ranked files, highest first.
    pub busiest: Vec<TopFile>,
    /// The throughput in MB/s and the duration in microseconds, if the disk was measured.
    pub speed: Option<(f64, f64)>,
}

/// One row of `volume top`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TopFile {
    /// A call count, or a throughput in MB/s.
    pub value: u64,
    /// The file's path in the volume.
    pub path: String,
    /// When the value was recorded, in seconds and microseconds since the epoch.
    pub at: (i64, i64),
}
