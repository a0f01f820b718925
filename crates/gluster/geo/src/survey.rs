//! What is checked before a session is created.

use gluster_client::{Errno, FileSystem};
use gluster_format::brick::TRASH_GFID;
use gluster_format::rpc::Caller;

use crate::Volumes;

pub struct Survey {
    pub is_secondary_empty: bool,
    primary: Space,
    secondary: Space,
}

/// What the primary may have free beyond the secondary. Volumes on one file system are measured at different moments.
const TOLERANCE_BYTES: u64 = 100 << 20;

/// The size of the file systems under a volume. Files outside the bricks count as used.
#[derive(Clone, Copy)]
struct Space {
    total_bytes: u64,
    free_bytes: u64,
}

impl Survey {
    /// GlusterFS's messages for a secondary that could not take all that the primary can.
    pub fn shortages(&self) -> Vec<&'static str> {
        let primary = self.primary;
        let secondary = self.secondary;
        let is_smaller = secondary.total_bytes < primary.total_bytes;
        let is_fuller = secondary.free_bytes < primary.free_bytes.saturating_sub(TOLERANCE_BYTES);
        let smaller =
            is_smaller.then_some("Total disk size of primary is greater than disk size of secondary.");
        let fuller = is_fuller
            .then_some("Total available size of primary is greater than available size of secondary");
        smaller.into_iter().chain(fuller).collect()
    }
}

async fn space(volume: &FileSystem) -> Result<Space, Errno> {
    let caller = Caller::default();
    let found = volume.statfs(&caller, &*volume.root(&caller).await?).await?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.frsize);
    Ok(Space { total_bytes: bytes(found.blocks), free_bytes: bytes(found.bfree) })
}

async fn is_empty(volume: &FileSystem) -> Result<bool, Errno> {
    let caller = Caller::default();
    let mut count = 0;
    let mut is_empty = true;
    let mut has_more = Ok(true);
    let listing = volume.open_dir(volume.root(&caller).await?)?;
    while is_empty && has_more == Ok(true) {
        let read = volume.read_dir(&caller, &listing, count, |_, entry| {
            count += 1;
            is_empty &= matches!(&entry.name[..], b"." | b"..") || entry.attributes.gfid == TRASH_GFID;
            true
        });
        has_more = read.await;
    }
    volume.close_dir(&listing).await;
    has_more.map(|_| is_empty)
}

impl Volumes<'_> {
    /// # Errors
    /// If a volume fails.
    pub async fn survey(self) -> Result<Survey, Errno> {
        let primary = space(self.primary).await?;
        let secondary = space(self.secondary).await?;
        Ok(Survey { is_secondary_empty: is_empty(self.secondary).await?, primary, secondary })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each volume is given as its size and its free space, in MiB.
    fn shortages(primary: [u64; 2], secondary: [u64; 2]) -> Vec<&'static str> {
        let [primary, secondary] = [primary, secondary]
            .map(|[total, free]| Space { total_bytes: total << 20, free_bytes: free << 20 });
        let all = Survey { is_secondary_empty: true, primary, secondary }.shortages();
        all.iter().map(|message| message.split(' ').nth(1).unwrap()).collect()
    }

    #[test]
    fn the_secondary_needs_the_size_and_the_free_space_of_the_primary() {
        assert_eq!(
            shortages([9000, 1000], [9000, 950]),
            [""; 0],
            "both on one file system that is nearly full"
        );
        assert_eq!(shortages([9000, 1000], [9000, 899]), ["available"]);
        assert_eq!(shortages([9000, 1000], [8000, 8000]), ["disk"]);
        assert_eq!(shortages([9000, 9000], [8000, 8000]), ["disk", "available"]);
    }
}
