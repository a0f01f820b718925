//! [`UnreadableBlocks`]: the blocks that a disk has failed to read without being detached.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use units::SectorRange;

use crate::event::Tag;
use crate::metadata::disk::BLOCK_SECTORS;
use crate::time::Instant;

/// The most blocks that are known to be unreadable (16 MiB), and the most that wait for a probe.
pub(crate) const UNREADABLE_BLOCKS_MAX: usize = 4096;

/// A known block is read again after a delay that doubles between these limits. The error may be transient, but a
/// failing read can stall a disk for seconds.
const RECHECK_DELAY_MIN: Duration = Duration::from_secs(2);
const RECHECK_DELAY_MAX: Duration = Duration::from_secs(120);

/// Returns the numbers of the bitmap blocks that `range` touches.
pub(crate) fn blocks_of(range: SectorRange) -> Range<u64> {
    range.start / BLOCK_SECTORS..range.end().div_ceil(BLOCK_SECTORS)
}

/// What a probe has changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Finding {
    /// The block is the first of a run of unreadable ones.
    Unreadable,
    /// The last block of a run can be read again.
    Recovered,
}

/// Narrows failed reads down to single blocks, by reading one block at a time, and notices when these recover.
///
/// Invariants: a block is known only because a probe of it has failed, and at most one probe is in flight.
#[derive(Debug, Default)]
pub struct UnreadableBlocks {
    known: BTreeSet<u64>,
    /// The blocks that wait for a probe.
    suspects: BTreeSet<u64>,
    /// The read in flight, and its block.
    probe: Option<(Tag, u64)>,
    recheck_at: Instant,
    recheck_delay: Duration,
    /// The known blocks are rechecked in turn, from this one on.
    recheck_from: u64,
}

impl UnreadableBlocks {
    pub fn count(&self) -> u64 {
        self.known.len() as u64
    }

    /// Whether further unreadable blocks go unrecorded.
    pub fn is_full(&self) -> bool {
        self.known.len() >= UNREADABLE_BLOCKS_MAX
    }

    pub fn overlaps(&self, range: SectorRange) -> bool {
        self.known.range(blocks_of(range)).next().is_some()
    }

    pub fn ranges(&self) -> impl Iterator<Item = SectorRange> {
        self.known.iter().map(|block| SectorRange::new(block * BLOCK_SECTORS, BLOCK_SECTORS))
    }

    /// Schedules probes for the blocks of a read that has failed.
    pub fn suspect(&mut self, range: SectorRange) {
        let room = UNREADABLE_BLOCKS_MAX.saturating_sub(self.known.len() + self.suspects.len());
        self.suspects.extend(blocks_of(range).filter(|block| !self.known.contains(block)).take(room));
    }

    /// Schedules probes for the known blocks in `range`, because a disk usually repairs a sector that is written.
    pub fn written(&mut self, range: SectorRange) {
        let blocks = blocks_of(range);
        self.suspects.extend(self.known.range(blocks.clone()));
        self.suspects.extend(self.probe.map(|(_, block)| block).filter(|block| blocks.contains(block)));
    }

    /// Forgets the blocks from `blocks` on, because the device has shrunk.
    pub fn truncate(&mut self, blocks: u64) {
        self.known.retain(|&block| block < blocks);
        self.suspects.retain(|&block| block < blocks);
        self.probe.take_if(|(_, block)| *block >= blocks);
    }

    /// Returns when the next known block is due to be read again.
    pub fn deadline(&self) -> Option<Instant> {
        (self.probe.is_none() && !self.known.is_empty()).then_some(self.recheck_at)
    }

    /// Returns the block to read now, if any, with a tag from `new_tag`.
    pub fn begin_probe(&mut self, now: Instant, new_tag: impl FnOnce() -> Tag) -> Option<(Tag, u64)> {
        if self.probe.is_some() {
            return None;
        }
        let block = self.suspects.pop_first().or_else(|| self.next_recheck(now))?;
        self.probe = Some((new_tag(), block));
        self.probe
    }

    fn next_recheck(&mut self, now: Instant) -> Option<u64> {
        if now < self.recheck_at {
            return None;
        }
        let block = *self.known.range(self.recheck_from..).next().or(self.known.first())?;
        self.recheck_from = block + 1;
        self.recheck_delay = (self.recheck_delay * 2).min(RECHECK_DELAY_MAX);
        Some(block)
    }

    /// Records the outcome of a probe. Returns its block and what is worth a log message. A probe of an earlier disk
    /// is ignored.
    pub fn finish_probe(&mut self, now: Instant, tag: Tag, is_readable: bool) -> Option<(u64, Finding)> {
        let (_, block) = self.probe.take_if(|(awaited, _)| *awaited == tag)?;
        if is_readable {
            let has_recovered = self.known.remove(&block);
            if has_recovered {
                // The cause may have gone for the other blocks too.
                self.recheck_at = now;
                self.recheck_delay = RECHECK_DELAY_MIN;
            }
            return (has_recovered && !self.known.contains(&(block + 1)))
                .then_some((block, Finding::Recovered));
        }
        let is_new = self.known.insert(block);
        if is_new {
            self.recheck_delay = RECHECK_DELAY_MIN;
        }
        self.recheck_at = now + self.recheck_delay;
        let continues_run = block > 0 && self.known.contains(&(block - 1));
        (is_new && !continues_run).then_some((block, Finding::Unreadable))
    }
}
