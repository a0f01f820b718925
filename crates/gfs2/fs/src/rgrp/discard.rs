//! The `discard` mount option: finds the blocks that a commit freed, and discards them.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use block::Device;
use gfs2_format::BlockSize;
use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, state};

/// Discards blocks as they are freed, until the device fails a discard request.
#[derive(Debug, Default)]
pub(crate) struct OnlineDiscard {
    is_enabled: AtomicBool,
}

impl OnlineDiscard {
    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Relaxed);
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Relaxed)
    }

    /// Discards the block ranges `freed`. The first failure is logged, and disables further discards.
    pub fn discard(&self, device: &dyn Device, size: BlockSize, freed: &[Range<u64>]) {
        for run in freed {
            if let Err(why) = device.discard(run.start << size.shift(), (run.end - run.start) << size.shift())
            {
                tracing::warn!(%why, "a discard request failed; the discard option is now disabled for this mount");
                self.set_enabled(false);
                return;
            }
        }
    }
}

/// Appends the ranges that are free in the bitmap `after` but not in `before`. Both bitmaps start at block
/// `first`.
pub(crate) fn push_freed(before: &[u8], after: &[u8], first: u64, freed: &mut Vec<Range<u64>>) {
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
