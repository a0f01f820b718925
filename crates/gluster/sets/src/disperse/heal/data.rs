//! Rebuilds a file's fragments on the sinks, and checks those of the good bricks against each other.
//!
//! A sink is marked as being healed and emptied. From then on clients send it their writes, so each window needs
//! to be copied only once. A client that cannot reach the sink steps the version of the other bricks.

use std::ops::Range;
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::fop::{Fsync, Request};

use crate::brick_set::BrickSet;
use crate::disperse::DisperseSet;
use crate::disperse::brick_lock::BrickLock;
use crate::disperse::eager_lock::Access;
use crate::disperse::fragment::{DATA, METADATA, SIZE, VERSION};
use crate::disperse::journal::EXTENT_STRIPES_MAX;
use crate::disperse::resize::set_length;
use crate::disperse::target::Target;
use crate::disperse::transaction::Transaction;
use crate::disperse::version::HEALING;
use crate::errno::ensure;
use crate::{Errno, Result};

/// The bricks that a healer is rebuilding.
struct Sinks<'a> {
    bricks: BrickSet,
    /// A brick that no longer holds this lock may have lost what it was sent, or been emptied by another healer.
    heal_lock: &'a BrickLock,
}

impl Sinks<'_> {
    /// Gives up the sinks that have missed a change.
    fn check(&mut self, transaction: &Transaction) {
        let found = transaction.found();
        let in_step =
            found.select(|it| it.version[DATA] == found.version()[DATA] | HEALING && it.size == found.size());
        self.bricks =
            transaction.remaining(self.bricks.intersection(in_step)).intersection(self.heal_lock.holders());
    }
}

impl DisperseSet {
    /// Returns the number of bytes written to sinks.
    pub(super) async fn heal_data(self: &Arc<Self>, gfid: Gfid, heal_lock: &BrickLock) -> Result<u64> {
        let transaction = self.join_unchanged(gfid).await?;
        let mut sinks = self.empty_sinks(&transaction, heal_lock).await?;
        let torn = transaction.contents().journal.torn().to_vec();
        let is_rebuilding = !sinks.bricks.is_empty();
        // A file with torn stripes stays dirty. The rest of it is checked once they are overwritten.
        let whole_file = self.stripes_of(0..transaction.size());
        let ranges = if is_rebuilding || torn.is_empty() { vec![whole_file] } else { torn };
        drop(transaction);
        self.end_transaction(gfid).await;
        let window = self.options.heal_window * self.transport.heal_unit_bytes() / self.stripe_bytes();
        let mut copied_bytes: u64 = 0;
        for Range { mut start, end } in ranges {
            while start < end {
                let stripes = start..end.min(start + window.clamp(1, EXTENT_STRIPES_MAX));
                let transaction = self.join(gfid, stripes.clone(), Access::Write).await?;
                sinks.check(&transaction);
                if is_rebuilding && sinks.bricks.is_empty() || !transaction.contents().undecided.is_empty() {
                    return Err(Errno::NOTCONN);
                }
                let repaired = transaction.repair_stripes(&stripes, sinks.bricks).await?;
                sinks.bricks = repaired.sinks;
                copied_bytes += repaired.copied_bytes;
                // Holes are skipped where the bricks can find them.
                start = stripes.end;
                if start < end && transaction.contents().journal.torn().is_empty() {
                    start = transaction.seek_stripe(start, false).await.unwrap_or(start);
                }
            }
        }
        if is_rebuilding {
            self.finish_sinks(gfid, sinks).await?;
        }
        Ok(copied_bytes)
    }

    /// Marks the stale bricks as being healed, and turns their fragments into holes.
    async fn empty_sinks<'a>(
        &self,
        transaction: &Transaction,
        heal_lock: &'a BrickLock,
    ) -> Result<Sinks<'a>> {
        transaction.require_readable().await?;
        ensure(transaction.contents().undecided.is_empty(), Errno::NOTCONN)?;
        let found = transaction.found();
        let bricks = found.present().difference(found.sources(DATA));
        // Another healer may have filled such a sink, and would go on to make the empty fragment good.
        if !bricks.difference(heal_lock.holders()).is_empty() {
            return Err(Errno::AGAIN);
        }
        if !bricks.is_empty() && !found.is_dirty(DATA) && !found.is_dirty(METADATA) {
            self.request_heal(transaction.gfid(), found.sources(DATA), false).await?;
        }
        for (sink, fragment) in found.fragments(bricks) {
            let version = [found.version()[DATA] | HEALING, fragment.version[METADATA]];
            transaction.set_counters(sink, VERSION, &version).await?;
            transaction.set_counters(sink, SIZE, &[found.size()]).await?;
            for length in [0, self.fragment_bytes(found.size())] {
                transaction.heal_brick(sink, |target, number| set_length(target, number, length)).await?;
            }
        }
        Ok(Sinks { bricks, heal_lock })
    }

    /// Flushes the sinks, and makes them good.
    async fn finish_sinks(self: &Arc<Self>, gfid: Gfid, mut sinks: Sinks<'_>) -> Result<()> {
        let flush = |target: &Target, number: usize| {
            Request::Fsync(Fsync { gfid, fd: target.fd(number), ..Fsync::default() })
        };
        let transaction = self.join_unchanged(gfid).await?;
        sinks.check(&transaction);
        let journal = transaction.found().journal().map(|journal| journal.encode());
        let copy_journal = |target: &Target, number: usize| target.set_journal(number, journal.as_deref());
        for sink in sinks.bricks.iter() {
            transaction.heal_brick(sink, &copy_journal).await?;
            transaction.heal_brick(sink, flush).await?;
        }
        self.promote_sinks(&transaction, sinks.bricks).await?;
        drop(transaction);
        self.end_transaction(gfid).await;
        Ok(())
    }
}
