//! Holds up applications' writes to a file while a rebalance process begins its migration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gluster_format::fop::Request;
use gluster_format::{Gfid, lock_domain};
use parking_lot::Mutex;

use crate::incoming::Incoming;
use crate::leases::TICK;
use crate::locked_io::LockedIo;
use crate::locks::Locks;
use crate::response::Response;

/// How long a rebalance process, which may be frozen, can hold up the writes to a file.
const HOLD_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct HeldFiles {
    locks: Arc<Locks>,
    locked_io: Arc<LockedIo>,
    /// How long each file has had writes waiting for a migration to begin.
    times: Mutex<BTreeMap<Gfid, Duration>>,
}

impl HeldFiles {
    pub fn new(locks: &Arc<Locks>, locked_io: &Arc<LockedIo>) -> Self {
        Self { locks: Arc::clone(locks), locked_io: Arc::clone(locked_io), times: Mutex::default() }
    }

    /// Suspends an application's write while the file is locked in [`lock_domain::HOLD_WRITES`], for at most
    /// [`HOLD_TIME_MAX`]. A write that passes all the same only makes the migration start again.
    pub fn wait_for_migration(&self, incoming: &Incoming<'_>) -> Option<Response> {
        let Request::Write(write) = incoming.request else { return None };
        let is_held = incoming.call.caller.pid >= 0
            && self.is_held_for_migration(&write.gfid)
            && *self.times.lock().entry(write.gfid).or_default() < HOLD_TIME_MAX;
        (is_held && !self.locked_io.is_full()).then(|| self.locked_io.park(incoming))
    }

    /// Counts one [`TICK`] for each file that is still held.
    pub fn age_held_files(&self) {
        self.times.lock().retain(|gfid, time| {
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
            let command = LockCommand::Set as u32;
            let kind = kind as u32;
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
