//! The options of bricks whose value selects a mode, of which Lockstep supports only some.

use support::Risk::Unsafe;
use support::Support::{self, Unsupported};

use super::{NEUTRAL, boolean, class};

/// The translators of a brick above which a debugging translator can stand, from the bottom up.
pub const DEBUG_POSITIONS: [&str; 21] = [
    "posix",
    "arbiter",
    "trash",
    "changelog",
    "bitrot-stub",
    "access-control",
    "locks",
    "worm",
    "read-only",
    "leases",
    "upcall",
    "io-threads",
    "selinux",
    "marker",
    "barrier",
    "index",
    "quota",
    "cdc",
    "namespace",
    "sdfs",
    "io-stats",
];

/// The support class of a value, if it differs from that of its option. `name` is the name in the option table.
pub(super) fn support(name: &str, value: &str) -> Option<Support> {
    match (name, value) {
        ("!debug" | "mandatory-locking", _) if boolean(value) == Some(false) => Some(NEUTRAL),
        ("!debug", _) if !DEBUG_POSITIONS.contains(&value) => Some(class::DEBUGGING),
        ("mandatory-locking", "forced" | "optimal") => None,
        ("mandatory-locking", "file") => Some(class::OBSOLETE),
        ("mandatory-locking", _) => Some(Unsupported(Unsafe, "the modes are off, file, forced and optimal")),
        _ => None,
    }
}
