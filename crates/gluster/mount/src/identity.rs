//! Identifiers that survive a restart of the mount's daemon: the mount ID, and gfids that encode the request
//! that created them.

use std::cell::Cell;
use std::sync::OnceLock;

use fuse::Unique;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::MOUNT_ID_KEY;

/// A random number that all daemons of one mount share. Other clients (healers, rebalance) have none.
pub static MOUNT_ID: OnceLock<u64> = OnceLock::new();

/// The number of leading gfid bytes that identify the creating request. 74 random bits remain, including the
/// inode number.
const TAG_BYTES: usize = 6;

/// Inodes created by this many consecutive FUSE request numbers get gfids with the same prefix, and so share
/// a gfid handle directory on the brick. That is about 70 files, which fill one directory block.
const RUN: u64 = 1024;

thread_local! {
    static SERVED: Cell<Option<Unique>> = const { Cell::new(None) };
}

/// Adds the mount ID to a SETVOLUME request. Our bricks then grant a grace period for its locks after a
/// disconnect.
pub fn add_mount_id(handshake: &mut Dict<'_>) {
    if let Some(id) = MOUNT_ID.get() {
        handshake.set(MOUNT_ID_KEY.as_bytes(), Value::Int(*id as i64));
    }
}

/// Wraps `work` so that the gfids it generates are tagged with `request`.
pub fn serving(request: Unique, mut work: impl Future<Output = ()> + Unpin) -> impl Future<Output = ()> {
    std::future::poll_fn(move |context| {
        SERVED.set(Some(request));
        let progress = std::pin::Pin::new(&mut work).poll(context);
        SERVED.set(None);
        progress
    })
}

fn tag(request: Unique) -> [u8; TAG_BYTES] {
    let mix = |number: u64| {
        (MOUNT_ID.get().unwrap_or(&0) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()
    };
    // The first two bytes select one of a brick's 65,536 handle directories. A run of inodes shares one, so
    // it is created, read and written once. Over many runs all are used evenly.
    let ([a, b, ..], [c, d, e, f, ..]) = (mix(request.number() / RUN), mix(request.number()));
    [a, b, c, d, e, f]
}

/// Generates a random gfid, tagged with the request being served, if any.
pub fn new_gfid() -> Gfid {
    let mut gfid = uuid::Uuid::new_v4().into_bytes();
    if let Some(request) = SERVED.get() {
        gfid[..TAG_BYTES].copy_from_slice(&tag(request));
    }
    gfid
}

/// Whether this mount created an inode for `request`, in this process or an earlier one.
pub fn is_created_by(gfid: &Gfid, request: Unique) -> bool {
    gfid.starts_with(&tag(request))
}
