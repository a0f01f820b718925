//! Which times a mount's calls carry (`features/utime`).
//!
//! Bricks store such times, and show them in place of their disk's. A file that has them keeps its mtime when a client that
//! sends none writes to it, so all clients of a volume have to agree.

use std::sync::atomic::Ordering::Relaxed;

use gluster_client::{Errand, Port};
use gluster_format::fop::Request;
use gluster_format::rpc::{CallTime, Caller};

use super::Links;

/// `MDATA_ATIME`
const ATIME: u32 = 4;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Times {
    /// `features.ctime` is off, or the pool's op-version is below 5.0.
    None,
    OfChanges,
    /// `ctime.noatime` is off.
    OfChangesAndReads,
}

impl Links {
    pub fn send_times(&self, times: Times) {
        self.times.store(times as u8, Relaxed);
    }

    /// The caller to send instead of this one, which has the time of a change.
    pub(super) fn restamp<'a>(&self, caller: &Caller<'a>, errand: Errand<'_>) -> Option<Caller<'a>> {
        let sends = |times: Times| self.times.load(Relaxed) == times as u8;
        if sends(Times::None) {
            return Some(Caller { time: None, ..caller.clone() });
        }
        // Negative pids are healers'.
        let is_read: bool = matches!(errand, Errand::Request(Request::Read(_))) && caller.pid >= 0;
        (is_read && sends(Times::OfChangesAndReads)).then(|| {
            let (s, nsec) = self.now();
            Caller { time: Some(CallTime { s, nsec, changes: ATIME }), ..caller.clone() }
        })
    }
}
