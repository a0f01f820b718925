//! The tests that Lockstep cannot pass because of a limit of FUSE.

use super::catalog::Test;
use super::target::{Product, Target};
use super::transcript::Outcome;

/// Tests that one limit affects. A volume has none, because the original's client also uses FUSE.
struct Limit {
    /// Beginnings of the reasons with which tests decline.
    declined: &'static [&'static str],
    /// The tests that start and then fail.
    failed: &'static [&'static str],
    explanation: &'static str,
}

const GFS2_LIMITS: &[Limit] = &[
    Limit { declined: &["xfs_io fiemap "], failed: &[], explanation: "FUSE does not pass on FS_IOC_FIEMAP" },
    Limit {
        declined: &["gfs2 does not support freezing"],
        failed: &[],
        explanation: "FUSE does not pass on FIFREEZE",
    },
    Limit {
        declined: &["Require fcntl setdeleg support"],
        failed: &[],
        explanation: "FUSE grants no delegations of directories",
    },
    Limit { declined: &[], failed: &["424"], explanation: "FUSE does not report attributes to statx(2)" },
];

const SHARED_GFS2_LIMITS: &[Limit] = &[
    Limit {
        declined: &[],
        failed: &["504"],
        explanation: "FUSE does not list a daemon's locks in /proc/locks",
    },
    Limit {
        declined: &[],
        failed: &["108"],
        explanation: "FUSE cannot keep dirty pages under a glock, so write(2) reports the error before fsync(2)",
    },
];

/// Returns the limit that explains Lockstep's outcome of a test.
pub fn find(target: &Target, test: &Test, outcome: &Outcome) -> Option<&'static str> {
    let applies = |limit: &&Limit| match outcome {
        Outcome::Passed | Outcome::TimedOut => false,
        Outcome::Declined(reason) => limit.declined.iter().any(|start| reason.starts_with(start)),
        Outcome::Failed(_) => limit.failed.contains(&test.number.as_str()),
    };
    let gfs2 = GFS2_LIMITS.iter().filter(|_| target.product == Product::Gfs2);
    let shared = SHARED_GFS2_LIMITS.iter().filter(|_| target.name == "gfs2-shared");
    gfs2.chain(shared).find(applies).map(|limit| limit.explanation)
}
