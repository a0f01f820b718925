//! Write delegations, which revision 2 adds to the [lease protocol](crate::lease), and the records of the changes that
//! a mount buffers under them (docs/dev/gluster-write-behind.md).

use std::time::Duration;

use crate::Gfid;
use crate::dict::{Dict, Value};
use crate::xdr::structures;

/// The xdata key with which a WRITE or a LEASE requests the write delegation of a file, and the reply grants it. A
/// deferred LEASE without it gives a delegation up, and keeps the lease.
pub const KEY: &str = "lockstep.write-delegation";

/// The xdata key of a change of names that a mount of release 0.3.0 has deferred. Bricks refuse such a request.
pub const DEFERRED_ENTRY_KEY: &str = "lockstep.deferred";

/// The key in SETVOLUME that lists the write delegations which a reconnecting mount needs, and in the reply those that it
/// has got back. The brick ends the mount's others.
const RECLAIM_KEY: &str = "lockstep.reclaimed-writes";

/// The least time for which a brick keeps what a disconnected mount may reclaim. It is long enough for a restarted mount
/// daemon that first waits 10 s for a dead server.
pub const GRACE_MIN: Duration = Duration::from_secs(15);

/// Changes are acknowledged from memory only while a brick has this many bytes and inodes available. That is much more
/// than the buffers of a mount can hold.
pub const AMPLE_BYTES: u64 = 64 << 20;
pub const AMPLE_INODES: u64 = 4096;

/// How long a restarted brick waits for the mounts that had write delegations. They try to connect twice a second.
pub const RESTART_GRACE: Duration = Duration::from_secs(3);

/// The xattr of a brick's `.glusterfs` that lists those mounts, as big-endian IDs of 64 bits.
pub const WRITING_MOUNTS: &str = "trusted.lockstep.writing-mounts";

/// The most write delegations that one connection may have.
pub const DELEGATIONS_MAX: usize = 2048;

/// Reads the reclaimed files from SETVOLUME or its reply.
pub fn reclaims(handshake: &Dict<'_>) -> Vec<Gfid> {
    handshake.get(RECLAIM_KEY).and_then(Value::as_bytes).unwrap_or_default().as_chunks().0.to_vec()
}

/// The pair that [`reclaims`] reads, unless there are no files.
pub fn reclaim_pair(files: &[Gfid]) -> Option<(&'static str, Value<'static>)> {
    (!files.is_empty()).then(|| (RECLAIM_KEY, Value::Binary(files.concat().into())))
}

structures! {
    /// The start of a buffered write in a mount's shared memory, which a later release must be able to read. The data
    /// follows.
    BufferHeader {
        gfid: Gfid,
        /// Orders the writes of one file.
        sequence: u64,
        /// [`BufferHeader::WRITE`], except in what a mount of release 0.3.0 has deferred.
        kind: u32,
        offset: u64,
        reserved: [u8; 20],
    }
}

impl BufferHeader {
    pub const WRITE: u32 = 1;
}
