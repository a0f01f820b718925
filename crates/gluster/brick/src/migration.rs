//! Orders clients' writes with a rebalance process that migrates their file to or from this brick.

use std::collections::BTreeMap;
use std::time::Duration;

use gluster_format::brick::{LINK_TO, PROTECT_WRITES};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::Request;
use gluster_format::{Gfid, lock_domain};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::XattrFlags;
use rustix::io::{Errno, Result};

use crate::leases::Incoming;
use crate::object::Object;
use crate::{Brick, Response, TICK};

/// `GF_AVOID_OVERWRITE`: marks a write by the rebalance process, which must not overwrite newer client data.
pub const AVOID_OVERWRITE: &str = "glusterfs.avoid.overwrite";

/// `GF_CLEAN_WRITE_PROTECTION`: the rebalance process is starting the copy afresh.
const CLEAN_WRITE_PROTECTION: &str = "glusterfs.clean.writexattr";

/// How long a rebalance process, which may be frozen, can hold up the writes to a file.
const HOLD_TIME_MAX: Duration = Duration::from_secs(5);

/// How long each file has had writes waiting for a migration to begin.
#[derive(Debug, Default)]
pub struct HeldFiles(Mutex<BTreeMap<Gfid, Duration>>);

impl HeldFiles {
    fn times(&self) -> MutexGuard<'_, BTreeMap<Gfid, Duration>> {
        self.0.lock()
    }
}

/// Keeps the rebalance process from overwriting client data in a file that it is migrating to this brick.
/// Runs before each write. A client's write whose xdata asks for protection marks the file with an xattr, and
/// from then on the rebalance process's writes fail with EBUSY.
pub fn check_write_protection(object: &Object, request_xdata: &Dict<'_>) -> Result<()> {
    if let Some(value) = request_xdata.get(PROTECT_WRITES).and_then(Value::as_bytes) {
        return object.set_xattr(PROTECT_WRITES, value, XattrFlags::empty());
    }
    let would_overwrite = request_xdata.contains(AVOID_OVERWRITE) && object.xattr(PROTECT_WRITES)?.is_some();
    if would_overwrite { Err(Errno::BUSY) } else { Ok(()) }
}

/// Removes the xattr that marks a migration's destination file as written by a client, if a lookup announces
/// that the migration starts afresh.
pub fn clear_write_protection(object: &Object, request_xdata: &Dict<'_>) {
    if request_xdata.contains(CLEAN_WRITE_PROTECTION) {
        // The mark is usually absent.
        let _ = object.remove_xattr(PROTECT_WRITES);
    }
}

/// Whether the file is a DHT link file. The source of a migration also has the `linkto` xattr, but not the
/// mode `---------T`.
pub fn is_link_file(object: &Object) -> Result<bool> {
    Ok(object.stat()?.st_mode & 0o7777 == 0o1000 && object.xattr(LINK_TO)?.is_some())
}

impl Brick {
    /// Suspends an application's write while the file is locked in [`lock_domain::HOLD_WRITES`], for at most
    /// [`HOLD_TIME_MAX`]. A write that passes all the same only makes the migration start again.
    pub(crate) fn wait_for_migration(&self, incoming: &Incoming<'_>) -> Option<Response> {
        let Request::Write(write) = incoming.request else { return None };
        let is_held = incoming.call.caller.pid >= 0
            && self.is_held_for_migration(&write.gfid)
            && *self.held_files.times().entry(write.gfid).or_default() < HOLD_TIME_MAX;
        (is_held && !self.locked_io.is_full()).then(|| self.locked_io.park(incoming))
    }

    /// Counts one [`TICK`] for each file that is still held.
    pub(crate) fn age_held_files(&self) {
        self.held_files.times().retain(|gfid, time| {
            *time += TICK;
            self.is_held_for_migration(gfid)
        });
    }

    fn is_held_for_migration(&self, gfid: &Gfid) -> bool {
        self.locks.inodelk_count(gfid, Some(lock_domain::HOLD_WRITES.as_bytes())) > 0
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::fop::{InodeLk, LockCommand, LockKind, LockRange, Write};

    use super::*;
    use crate::Policy;
    use crate::test_brick::{File, TestBrick};

    #[test]
    fn a_write_waits_while_a_migration_begins() {
        let Some(brick) = TestBrick::new("a_write_waits_while_a_migration_begins", Policy::default()) else {
            return;
        };
        let File { gfid, fd } = brick.create("file");
        let lock = |kind: LockKind| {
            let (command, kind) = (LockCommand::Set as u32, kind as u32);
            let range = LockRange { kind, ..LockRange::default() };
            let domain = lock_domain::HOLD_WRITES.as_bytes().into();
            brick.call(&Request::InodeLk(InodeLk {
                gfid,
                command,
                kind,
                range,
                domain,
                ..InodeLk::default()
            }))
        };
        assert_eq!(lock(LockKind::Write), Ok(0));
        let write = Request::Write(Write { gfid, fd, size: 4, ..Write::default() });
        assert_eq!(brick.send(&write, b"late").reply, None);
        assert_eq!((brick.retry_locked_io().len(), brick.content("file").len()), (0, 0));
        assert_eq!(lock(LockKind::Unlock), Ok(0));
        assert_eq!((brick.retry_locked_io().len(), &brick.content("file")[..]), (1, &b"late"[..]));

        // A frozen rebalance process never unlocks.
        assert_eq!(lock(LockKind::Write), Ok(0));
        assert_eq!(brick.send(&write, b"next").reply, None);
        let ticks = (1..100).find(|_| !brick.retry_locked_io().is_empty());
        assert_eq!(ticks.map(|ticks| TICK * ticks), Some(HOLD_TIME_MAX));
        assert!(brick.send(&write, b"last").reply.is_some());
        assert_eq!(brick.content("file"), b"last");
    }
}
