//! Discards free blocks for fstrim(8).

use std::ops::Range;

use rustix::io::Errno;

use super::FileRequest;
use crate::error::{Abort, Error};
use crate::rgrp::allocate::Allocator;

/// The size of one discard request of `trim`, which blocks all other operations while it runs.
const TRIM_BYTES_MAX: u64 = 128 << 20;

impl FileRequest<'_> {
    /// Discards the free extents of at least `min_bytes` within a byte range of the device (FITRIM). Returns
    /// the number of bytes discarded.
    ///
    /// # Errors
    /// EROFS on a spectator mount; EOPNOTSUPP if the device does not support discard; EINVAL if the range is shorter
    /// than a block or starts beyond the file system, or if no resource group has `min_bytes`.
    pub fn trim(&self, range: Range<u64>, min_bytes: u64) -> Result<u64, Error> {
        if self.state.core()?.log().is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        let shift = self.state.geometry.block.shift();
        let (end, largest_group) =
            self.runner.run(|tx| Ok((tx.core.rgrps.end(), tx.core.rgrps.largest())))?;
        let is_empty = range.end.saturating_sub(range.start) >> shift == 0;
        if is_empty || range.start >> shift > end || min_bytes >> shift > largest_group {
            return Err(Error::Refused(Errno::INVAL));
        }
        let blocks_max = u32::try_from(min_bytes.max(TRIM_BYTES_MAX) >> shift).unwrap_or(u32::MAX);
        let mut trimmed = 0;
        let groups = self.state.core()?.rgrps.len();
        for group in 0..groups {
            let mut from = range.start.div_ceil(1 << shift);
            loop {
                let discarded = self.runner.run(|tx| {
                    let Some(free) =
                        Allocator::new(tx).free_run(group, from..range.end >> shift, blocks_max)?
                    else {
                        return Ok(None);
                    };
                    let start = free.start << shift;
                    let len = (free.end - free.start) << shift;
                    if len < min_bytes {
                        return Ok(Some((free.end, 0)));
                    }
                    // Discard inside the transaction, so that the blocks cannot be allocated meanwhile.
                    let done = self.state.device.discard(start, len);
                    done.map_err(|why| Abort::Refused(Errno::from_io_error(&why).unwrap_or(Errno::IO)))?;
                    Ok(Some((free.end, len)))
                })?;
                let Some((end, len)) = discarded else { break };
                from = end;
                trimmed += len;
            }
        }
        Ok(trimmed)
    }
}
