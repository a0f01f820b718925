//! The timestamps that a mount's calls carry (`features/utime`).
//!
//! Bricks store these timestamps, and report them instead of their file system's. A file that has them keeps
//! its mtime when a client that sends none writes to it, so all clients of a volume must agree.

use std::sync::atomic::Ordering::Relaxed;

use gluster_client::{CompoundPurpose, Transport};
use gluster_format::fop::Request;
use gluster_format::rpc::{CallTime, Caller};

use super::BrickConnections;

/// The bit that makes a call update the inode's atime (`MDATA_ATIME`).
const ATIME: u32 = 4;

/// Which of a GlusterFS mount's calls to the bricks carry the client's timestamp (`features/utime`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimestampMode {
    /// No call carries the client's timestamp: `features.ctime` is off, or the pool's op-version is below
    /// 5.0.
    None,
    OfChanges,
    /// Both modifying calls and reads carry the client's timestamp: `ctime.noatime` is off.
    OfChangesAndReads,
}

impl BrickConnections {
    pub fn set_timestamp_mode(&self, times: TimestampMode) {
        self.times.store(times as u8, Relaxed);
    }

    /// Whether reads update the atime.
    pub fn stamps_reads(&self) -> bool {
        self.times.load(Relaxed) == TimestampMode::OfChangesAndReads as u8
    }

    /// Adjusts a call's credentials to the timestamp mode. Returns `None` if they can be sent unchanged.
    pub(super) fn restamp<'a>(
        &self,
        caller: &Caller<'a>,
        purpose: CompoundPurpose<'_>,
    ) -> Option<Caller<'a>> {
        if self.times.load(Relaxed) == TimestampMode::None as u8 {
            return Some(Caller { time: None, ..caller.clone() });
        }
        // Self-heal's reads, which have negative pids, must not update the atime.
        let is_read = matches!(purpose, CompoundPurpose::Request(Request::Read(_))) && caller.pid >= 0;
        (is_read && self.stamps_reads()).then(|| {
            let (s, nsec) = self.now();
            Caller { time: Some(CallTime { s, nsec, changes: ATIME }), ..caller.clone() }
        })
    }
}
