//! Compares the contents of a file on both volumes.

use std::ops::Range;
use std::sync::Arc;

use gluster_client::Handle;
use gluster_format::open_flags::O_RDONLY;
use gluster_format::rpc::Caller;

use super::Mirror;
use super::contents::{BLOCK_BYTES, Changes, Original, has_holes, next_data};
use crate::error::{During, Result, Step};
use crate::volumes::Found;

/// Most rewritten files differ at their beginning, so the first block is small.
const PROBE_BYTES: u64 = 4 << 10;

impl Mirror<'_> {
    /// Whether the changes would alter any byte that the copy has.
    pub(super) async fn differs(
        &self,
        original: &Original<'_>,
        copy: &Found,
        changes: &Changes,
    ) -> Result<bool> {
        let mut is_equal = true;
        let note = |_, is_block_equal: bool| {
            is_equal = is_block_equal;
            is_equal
        };
        self.compare(original, copy, changes.up_to(copy.1.size), note).await?;
        Ok(!is_equal)
    }

    /// Tells `note` of each block whether it is equal, until that returns false. Skips holes that both files have.
    pub(super) async fn compare(
        &self,
        original: &Original<'_>,
        (copy, found): &Found,
        ranges: impl Iterator<Item = Range<u64>>,
        mut note: impl FnMut(Range<u64>, bool) -> bool,
    ) -> Result<()> {
        let secondary = self.volumes.secondary;
        let compare = async |from: &Handle, to: &Handle| {
            let mut block_bytes = PROBE_BYTES;
            for mut range in ranges {
                loop {
                    self.watch.check().await?;
                    if has_holes(&original.attributes) && has_holes(found) {
                        let data = next_data(original.volume, from, range.start).await;
                        range.start = data.min(next_data(secondary, to, range.start).await);
                    }
                    if range.is_empty() {
                        break;
                    }
                    let block = range.start..range.end.min(range.start.saturating_add(block_bytes));
                    let wanted = self.read_block(original.volume, from, &block).await?;
                    let is_equal = wanted == self.read_block(secondary, to, &block).await?;
                    range.start = block.end;
                    block_bytes = BLOCK_BYTES;
                    if !note(block, is_equal) {
                        return Ok(());
                    }
                }
            }
            Ok(())
        };
        let from = original.open().await.during(Step::ReadPrimary)?;
        let compared = match secondary.open(&Caller::default(), Arc::clone(copy), O_RDONLY).await {
            Ok(to) => {
                let compared = compare(&from, &to).await;
                secondary.release(&to).await;
                compared
            }
            Err(errno) => Err(errno).during(Step::ReadSecondary),
        };
        original.volume.release(&from).await;
        compared
    }
}
