//! Produces the list for `gluster volume heal VOLNAME info`.

use futures_util::{StreamExt, stream};
use gluster_sets::heal_progress::IndexEntry;
use gluster_sets::subvolume::SubvolumeHealer;
use gluster_sets::{HealEntry, Result};

use super::indices;

const CONCURRENT_LOOKUPS: usize = 16;

/// Reports each inode in a brick's indices that needs healing, and each that the brick keeps without a name.
pub async fn report(
    healer: SubvolumeHealer<'_>,
    brick: usize,
    mut report: impl FnMut(HealEntry),
) -> Result<()> {
    let describe = async |entries: Vec<IndexEntry<'_>>| {
        let mut lines =
            stream::iter(entries).map(|entry| healer.describe_indexed(entry)).buffered(CONCURRENT_LOOKUPS);
        while let Some(line) = lines.next().await {
            if let Some(line) = line {
                report(line);
            }
        }
    };
    indices::for_each_batch(healer, brick, healer.indices_for_info(), describe).await?;
    healer.report_nameless(brick, report).await
}
