//! What is checked before a session is created.

use gluster_client::{Errno, FileSystem};
use gluster_format::brick::TRASH_GFID;
use gluster_format::rpc::Caller;

use crate::Volumes;

pub struct Survey {
    pub is_secondary_empty: bool,
    /// The used space of the primary's bricks, and the free space of the secondary's.
    pub needed_bytes: u64,
    pub available_bytes: u64,
}

async fn is_empty(volume: &FileSystem) -> Result<bool, Errno> {
    let (caller, mut count, mut is_empty, mut has_more) = (Caller::default(), 0, true, Ok(true));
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
        let caller = Caller::default();
        let space = async |volume: &FileSystem| volume.statfs(&caller, &*volume.root(&caller).await?).await;
        let (primary, secondary) = (space(self.primary).await?, space(self.secondary).await?);
        Ok(Survey {
            is_secondary_empty: is_empty(self.secondary).await?,
            needed_bytes: primary.blocks.saturating_sub(primary.bfree).saturating_mul(primary.frsize),
            available_bytes: secondary.bavail.saturating_mul(secondary.frsize),
        })
    }
}
