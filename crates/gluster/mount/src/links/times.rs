//! The timestamps that a mount's calls carry (`features/utime`).
//!
//! Bricks store these timestamps, and report them instead of their file system's. A file that has them keeps
//! its mtime when a client that sends none writes to it, so all clients of a volume must agree.

use std::sync::atomic::Ordering::Relaxed;

use gluster_client::{Errand, Port};
use gluster_format::fop::Request;
use gluster_format::rpc::{CallTime, Caller};

use super::Links;

/// The bit that makes a call update the inode's atime (`MDATA_ATIME`).
const ATIME: u32 = 4;

/// Which calls carry the client's timestamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Times {
    /// No call does: `features.ctime` is off, or the pool's op-version is below 5.0.
    None,
    OfChanges,
    /// Changes and reads do: `ctime.noatime` is off.
    OfChangesAndReads,
}

impl Links {
    pub fn send_times(&self, times: Times) {
        self.times.store(times as u8, Relaxed);
    }

    /// Adjusts a call's credentials to the timestamp mode. Returns `None` if they can be sent unchanged.
    pub(super) fn restamp<'a>(&self, caller: &Caller<'a>, errand: Errand<'_>) -> Option<Caller<'a>> {
        let sends = |times: Times| self.times.load(Relaxed) == times as u8;
        if sends(Times::None) {
            return Some(Caller { time: None, ..caller.clone() });
        }
        // Self-heal's reads, which have negative pids, must not update the atime.
        let is_read: bool = matches!(errand, Errand::Request(Request::Read(_))) && caller.pid >= 0;
        (is_read && sends(Times::OfChangesAndReads)).then(|| {
            let (s, nsec) = self.now();
            Caller { time: Some(CallTime { s, nsec, changes: ATIME }), ..caller.clone() }
        })
    }
}
