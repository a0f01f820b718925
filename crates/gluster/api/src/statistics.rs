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
        /// The maximum number of files that `volume top` lists for a brick (`list-cnt`).
        files_max: u32,
        /// The block size in bytes and the block count, if `volume top` should also measure the throughput of
        /// each brick's disk.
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
    /// For `volume top`: the number of files open on the brick now, the highest number so far, and when that
    /// was reached.
    pub open_files: Option<(u64, u64, String)>,
    /// The brick's busiest files for `volume top`, the busiest first.
    pub busiest: Vec<TopFile>,
    /// For `volume top`: the throughput of the brick's disk in MB/s and the duration of that measurement in
    /// microseconds, if it was measured.
    pub speed: Option<(f64, f64)>,
}

/// One row of `volume top`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TopFile {
    /// The figure by which `volume top` ranks this file: a number of calls, or a throughput in MB/s.
    pub value: u64,
    /// The path of a file that `volume top` lists, within its GlusterFS volume.
    pub path: String,
    /// When this file's `volume top` figure was recorded, in seconds and microseconds since the Unix epoch.
    pub at: (i64, i64),
}
