//! Reads a brick's indices of the inodes that may need healing.

use gluster_sets::Result;
use gluster_sets::heal_progress::IndexEntry;
use gluster_sets::subvolume::SubvolumeHealer;
use uuid::Uuid;

/// Passes the entries of the indices `keys` to `visit`, in that order and one batch at a time. Fails with ENOTCONN if the
/// brick disconnects.
pub async fn for_each_batch(
    healer: SubvolumeHealer<'_>,
    brick: usize,
    keys: &[&'static str],
    mut visit: impl AsyncFnMut(Vec<IndexEntry<'_>>),
) -> Result<()> {
    for &index_key in keys {
        let Some(mut reader) = healer.brick(brick).open_index(index_key).await? else { continue };
        let index = reader.gfid();
        while let Some(names) = reader.next_names().await? {
            // The other names are the base files to which the brick links its entries.
            let entries = names.iter().filter_map(|name| {
                let gfid = Uuid::try_parse_ascii(name).ok()?.into_bytes();
                Some(IndexEntry { brick, index_key, index, name, gfid })
            });
            visit(entries.collect()).await;
        }
    }
    Ok(())
}
