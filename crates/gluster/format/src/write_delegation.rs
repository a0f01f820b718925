//! Write delegations, which revision 2 adds to the [lease protocol](crate::lease), and the records of the changes that
//! a mount buffers under them (docs/gluster-write-behind.md).

use std::time::Duration;

use crate::Gfid;
use crate::dict::{Dict, Value};
use crate::xdr::structures;

/// The xdata key with which a WRITE requests a write delegation, and its reply grants it. A deferred LEASE request
/// gives it up and keeps the lease.
pub const KEY: &str = "lockstep.write-delegation";

/// The key in SETVOLUME that lists the write delegations which a restarted mount needs, and in the reply those that it
/// has got back. The brick ends the mount's others.
const RECLAIM_KEY: &str = "lockstep.reclaimed-writes";

/// How long a brick keeps what a disconnected mount may reclaim. It is long enough for a restarted mount daemon that
/// first waits 10 s for a dead server.
pub const GRACE: Duration = Duration::from_secs(15);

/// Reads the reclaimed files from SETVOLUME or its reply.
pub fn reclaims(handshake: &Dict<'_>) -> Vec<Gfid> {
    handshake.get(RECLAIM_KEY).and_then(Value::as_bytes).unwrap_or_default().as_chunks().0.to_vec()
}

/// The pair that [`reclaims`] reads, unless there are no files.
pub fn reclaim_pair(files: &[Gfid]) -> Option<(&'static str, Value<'static>)> {
    (!files.is_empty()).then(|| (RECLAIM_KEY, Value::Binary(files.concat().into())))
}

structures! {
    /// The start of a buffered change in a mount's shared memory, which a later release must be able to read.
    BufferHeader {
        gfid: Gfid,
        /// Orders the changes of one file.
        sequence: u64,
        /// Present for a write, whose data follows the header.
        offset: Option<u64>,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        atime: Option<Timestamp>,
        mtime: Option<Timestamp>,
    }
    /// A time since the Unix epoch.
    Timestamp { s: i64, nsec: u32, }
}
