//! The time for inode timestamps and log headers.

use gfs2_format::dinode::Timestamp;

/// The current wall-clock time.
pub(crate) fn now() -> Timestamp {
    let since = threads::system_time();
    Timestamp { s: since.as_secs() as i64, ns: since.subsec_nanos() }
}
