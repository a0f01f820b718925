//! Caches which bricks have a good copy of an inode.
//!
//! *Invariant:* a cached result is used only while no brick has reconnected, this client has blamed no
//! connected brick, and the inode's leases have not ended.

use std::sync::atomic::{AtomicU64, Ordering};

use gluster_format::rpc::Caller;

use super::Replicate;
use crate::brick_set::BrickSet;
use crate::inode::{Inode, Readable, ReadableEpoch};
use crate::operation::Loc;
use crate::{Errno, LogicalTime, Result};

/// Counts how often this client has blamed a connected brick of one replica set.
#[derive(Default)]
pub(super) struct BlameCounter(AtomicU64);

impl Replicate {
    /// A counter that grows whenever a brick connects, disconnects or is blamed by this client.
    fn readable_generation(&self) -> u64 {
        self.transport.epoch() + self.blames.0.load(Ordering::Acquire)
    }

    pub(super) fn readable_epoch(&self) -> ReadableEpoch {
        ReadableEpoch { generation: self.readable_generation(), time: LogicalTime::now() }
    }

    /// Whether the generation is still the one in which `readable` was determined.
    pub(super) fn is_of_current_epoch(&self, readable: &Readable) -> bool {
        readable.epoch.generation == self.readable_generation()
    }

    /// Invalidates every inode's cached set of readable bricks, after this client has blamed the bricks in
    /// `blamed`. A disconnected brick needs no invalidation, because its reconnect causes one.
    pub(super) fn invalidate_readable(&self, blamed: BrickSet) {
        if !blamed.intersection(self.up()).is_empty() {
            self.blames.0.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// The bricks from which `inode` may be read. Uses the cached result if it is current, and otherwise does
    /// a lookup.
    pub async fn readable(&self, inode: &Inode) -> Result<Readable> {
        if self.bricks.len() == 1 {
            let one = BrickSet::one(0);
            return Ok(Readable { data: one, metadata: one, ..Readable::default() });
        }
        let known = inode.readable(self.index);
        // Another client's blaming of a brick first recalls our leases.
        let is_current = |known: &Readable| {
            self.is_of_current_epoch(known)
                && !self.needs_thin_arbiter()
                && self.is_leased_since(&inode.gfid, known.epoch.time)
        };
        // A split-brain is never cached, because it may be resolved at any time.
        if let Some(known) = known.filter(|known| is_current(known) && !known.is_split_brain()) {
            return Ok(known);
        }
        let caller = Caller::default();
        let place = Loc::Inode(inode.gfid);
        let found = match Box::pin(self.lookup(&caller, place)).await {
            Ok(found) if Box::pin(self.handle_split_brain(&found)).await => {
                Box::pin(self.lookup(&caller, place)).await
            }
            // Upstream's bricks reach an unlinked file only through its descriptors.
            Err(errno @ (Errno::NOENT | Errno::STALE)) if known.is_none() => {
                let fds = inode.open_fds().filter(|fds| fds.subvolume == self.index).ok_or(errno)?;
                Box::pin(self.lookup_open(inode.gfid, &fds)).await
            }
            found => found,
        };
        match (found, known) {
            (Ok(found), _) => {
                inode.set_readable(self.index, Some(found.readable));
                Ok(found.readable)
            }
            // The file is unlinked but open. It can be neither looked up nor healed, so the old result stays
            // valid.
            (Err(Errno::NOENT | Errno::STALE), Some(known)) if inode.is_open() => Ok(known),
            (Err(errno), _) => Err(errno),
        }
    }

    /// The bricks that may serve reads of an inode that was just created on the bricks in `made`.
    pub fn readable_after_create(&self, made: BrickSet) -> Readable {
        Readable { data: made.intersection(self.data_bricks()), metadata: made, epoch: self.readable_epoch() }
    }
}
