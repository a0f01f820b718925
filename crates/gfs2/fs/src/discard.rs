//! Telling the disk which blocks nobody needs.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, state};
use rustix::io::Errno;

use crate::file_system::FileSystem;
use crate::log::Batch;
use crate::stop::{Error, Stop};
use crate::transaction::Core;

/// What `trim` discards at once, while everybody else waits.
const TRIM_BYTES_MAX: u64 = 128 << 20;

impl Core {
    /// What a transaction has freed that is stable now. Nobody is given these blocks before `end_commit`.
    fn freed_by(&mut self, batch: &Batch) -> Vec<Range<u64>> {
        let mut freed = Vec::new();
        for (addr, after) in batch.metadata() {
            let Some(before) = self.cache.peek(*addr).and_then(|slot| slot.stable.as_ref()) else { continue };
            let Some((first, bytes)) = self.groups.bitmap(*addr, &self.geometry) else { continue };
            push_freed(&before[bytes.clone()], &after[bytes], first, &mut freed);
        }
        freed
    }
}

/// Blocks that are free in one bitmap and were not in another one, the first of which is `first`.
fn push_freed(before: &[u8], after: &[u8], first: u64, freed: &mut Vec<Range<u64>>) {
    let bytes = before.iter().zip(after).enumerate().filter(|(_, (before, after))| before != after);
    let pairs =
        bytes.flat_map(|(at, _)| (0..BLOCKS_PER_BYTE).map(move |pair| at as u32 * BLOCKS_PER_BYTE + pair));
    let is_freed =
        |pair: &u32| state(after, *pair) == BlockState::Free && state(before, *pair) != BlockState::Free;
    for block in pairs.filter(is_freed).map(|pair| first + u64::from(pair)) {
        match freed.last_mut() {
            Some(run) if run.end == block => run.end += 1,
            _ => freed.push(block..block + 1),
        }
    }
}

impl FileSystem {
    /// Whether the disk is told which blocks are freed, from now on.
    pub fn set_discards(&self, discards: bool) {
        self.discards.store(discards, Relaxed);
    }

    /// Discards what a transaction has freed: after it is stable, and before anybody is given these blocks.
    pub(crate) fn discard_freed(&self, batch: &Batch) -> Result<(), Error> {
        if !self.discards.load(Relaxed) {
            return Ok(());
        }
        let (freed, shift) = (self.core()?.freed_by(batch), self.geometry.block.shift());
        for run in freed {
            let Err(why) = self.device.discard(run.start << shift, (run.end - run.start) << shift) else {
                continue;
            };
            tracing::warn!(%why, "the disk discards nothing, and is asked no more");
            self.discards.store(false, Relaxed);
            break;
        }
        Ok(())
    }

    /// Discards all free blocks in a range of bytes, but for runs that are shorter than `min_bytes`. Gives how many bytes.
    ///
    /// # Errors
    /// EROFS where nothing is written; EOPNOTSUPP from a disk that discards nothing.
    pub fn trim(&self, range: Range<u64>, min_bytes: u64) -> Result<u64, Error> {
        if self.core()?.log.is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        let shift = self.geometry.block.shift();
        let blocks_max = u32::try_from(min_bytes.max(TRIM_BYTES_MAX) >> shift).unwrap_or(u32::MAX);
        let (mut trimmed, groups) = (0, self.core()?.groups.len());
        for group in 0..groups {
            let mut from = range.start.div_ceil(1 << shift);
            loop {
                let discarded = self.run(|tx| {
                    let Some(free) = tx.free_run(group, from..range.end >> shift, blocks_max)? else {
                        return Ok(None);
                    };
                    let (start, len) = (free.start << shift, (free.end - free.start) << shift);
                    if len < min_bytes {
                        return Ok(Some((free.end, 0)));
                    }
                    // Here, because nobody else is given blocks meanwhile.
                    let done = self.device.discard(start, len);
                    done.map_err(|why| Stop::Refused(Errno::from_io_error(&why).unwrap_or(Errno::IO)))?;
                    Ok(Some((free.end, len)))
                })?;
                let Some((end, len)) = discarded else { break };
                (from, trimmed) = (end, trimmed + len);
            }
        }
        Ok(trimmed)
    }
}
