//! Discards free blocks on the device, for the `discard` mount option and for fstrim(8).

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, state};
use rustix::io::Errno;

use crate::error::{Abort, Error};
use crate::file_system::FileSystem;
use crate::log::Batch;
use crate::transaction::Core;

/// The size of one discard request of `trim`, which blocks all other operations while it runs.
const TRIM_BYTES_MAX: u64 = 128 << 20;

impl Core {
    /// The block ranges that the committed `batch` freed. They cannot be reallocated before `end_commit`.
    fn freed_by(&mut self, batch: &Batch) -> Vec<Range<u64>> {
        let mut freed = Vec::new();
        for (addr, after) in batch.metadata() {
            let Some(before) = self.cache.peek(*addr).and_then(|slot| slot.committed.as_ref()) else {
                continue;
            };
            let Some((first, bytes)) = self.rgrps.bitmap(*addr, &self.geometry) else { continue };
            push_freed(&before[bytes.clone()], &after[bytes], first, &mut freed);
        }
        freed
    }
}

/// Appends the ranges that are free in the bitmap `after` but not in `before`. Both bitmaps start at block
/// `first`.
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
    /// Enables or disables discarding of blocks as they are freed.
    pub fn set_discards(&self, discards: bool) {
        self.discards.store(discards, Relaxed);
    }

    /// Discards the blocks that `batch` freed. Must run after the commit is durable and before they can be
    /// reallocated.
    pub(crate) fn discard_freed(&self, batch: &Batch) -> Result<(), Error> {
        if !self.discards.load(Relaxed) {
            return Ok(());
        }
        let (freed, shift) = (self.core()?.freed_by(batch), self.geometry.block.shift());
        for run in freed {
            let Err(why) = self.device.discard(run.start << shift, (run.end - run.start) << shift) else {
                continue;
            };
            tracing::warn!(%why, "a discard request failed; the discard option is now disabled for this mount");
            self.discards.store(false, Relaxed);
            break;
        }
        Ok(())
    }

    /// Discards the free extents of at least `min_bytes` within a byte range of the device (FITRIM). Returns
    /// the number of bytes discarded.
    ///
    /// # Errors
    /// EROFS on a spectator mount; EOPNOTSUPP if the device does not support discard.
    pub fn trim(&self, range: Range<u64>, min_bytes: u64) -> Result<u64, Error> {
        if self.core()?.log.is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        let shift = self.geometry.block.shift();
        let blocks_max = u32::try_from(min_bytes.max(TRIM_BYTES_MAX) >> shift).unwrap_or(u32::MAX);
        let (mut trimmed, groups) = (0, self.core()?.rgrps.len());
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
                    // Discard inside the transaction, so that the blocks cannot be allocated meanwhile.
                    let done = self.device.discard(start, len);
                    done.map_err(|why| Abort::Refused(Errno::from_io_error(&why).unwrap_or(Errno::IO)))?;
                    Ok(Some((free.end, len)))
                })?;
                let Some((end, len)) = discarded else { break };
                (from, trimmed) = (end, trimmed + len);
            }
        }
        Ok(trimmed)
    }
}
