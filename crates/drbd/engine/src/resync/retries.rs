//! [`Retries`]: the blocks that a sync target requests again, because the source could not read them.

use std::collections::BTreeSet;
use std::time::Duration;

use units::SectorRange;

use crate::request::unreadable::{UNREADABLE_BLOCKS_MAX, blocks_of};
use crate::time::Instant;

/// The interval between two requests for an unreadable block. The source refuses them without reading its disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Leaves room for the blocks of all requests in flight, beside as many unreadable ones as a source records.
const BLOCKS_MAX: usize = 4 * UNREADABLE_BLOCKS_MAX;

/// Splits a refused request into single blocks, and repeats those that are refused again until they arrive.
///
/// Invariant: every block here is out of sync.
#[derive(Debug, Default)]
pub struct Retries {
    /// The blocks to request now, each by itself.
    due: BTreeSet<u64>,
    /// The blocks that were refused by themselves.
    unreadable: BTreeSet<u64>,
    next_round: Instant,
}

impl Retries {
    /// Records a refusal. Returns false if there is no room for it.
    pub fn refused(&mut self, range: SectorRange) -> bool {
        let blocks = blocks_of(range);
        if self.due.len().max(self.unreadable.len()) >= BLOCKS_MAX && !self.is_unreadable(blocks.start) {
            return false;
        }
        if blocks.end - blocks.start == 1 {
            self.unreadable.insert(blocks.start);
        } else {
            self.due.extend(blocks);
        }
        true
    }

    /// Makes the unreadable blocks due, once in each interval.
    pub fn begin_round_if_due(&mut self, now: Instant) {
        if now >= self.next_round {
            self.next_round = now + RETRY_INTERVAL;
            self.due.extend(&self.unreadable);
        }
    }

    /// Whether `block` must not share a request with others.
    pub fn contains(&self, block: u64) -> bool {
        self.due.contains(&block) || self.unreadable.contains(&block)
    }

    pub fn is_unreadable(&self, block: u64) -> bool {
        self.unreadable.contains(&block)
    }

    /// Whether `block` waits for the next round.
    pub fn is_postponed(&self, block: u64) -> bool {
        self.unreadable.contains(&block) && !self.due.contains(&block)
    }

    /// Whether all of the `left` blocks that are out of sync wait for the next round.
    pub fn postpones_all(&self, left: u64) -> bool {
        self.due.is_empty() && left <= self.unreadable_blocks()
    }

    pub fn requested(&mut self, block: u64) {
        self.due.remove(&block);
    }

    /// Records that the request that starts at `block` has brought it in sync. Only such a request covers a block
    /// that is recorded here.
    pub fn synced(&mut self, block: u64) {
        self.due.remove(&block);
        self.unreadable.remove(&block);
    }

    pub fn unreadable_blocks(&self) -> u64 {
        self.unreadable.len() as u64
    }
}
