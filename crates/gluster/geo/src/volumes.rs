//! Finds inodes on the two volumes, and tells one that is missing from one that cannot be reached.

use std::sync::Arc;

use gluster_client::{Errno, FileSystem, Inode};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};

type Result<T> = std::result::Result<T, Errno>;

/// An inode with its attributes.
pub type Found = (Arc<Inode>, Iatt);

/// Clients without a shard translator. Bricks must take them for geo-replication, which may write to a read-only volume.
#[derive(Clone, Copy)]
pub struct Volumes<'a> {
    pub primary: &'a FileSystem,
    pub secondary: &'a FileSystem,
}

pub fn unless_missing<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Errno::NOENT | Errno::STALE) => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl Volumes<'_> {
    /// A file on a subvolume that is down would seem not to exist.
    pub(crate) fn check_whole(self) -> Result<()> {
        let is_whole = |volume: &FileSystem| volume.health().unavailable_subvolumes().is_empty();
        if is_whole(self.primary) && is_whole(self.secondary) { Ok(()) } else { Err(Errno::NOTCONN) }
    }

    pub(crate) async fn if_present<T>(self, search: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        self.check_whole()?;
        let found = unless_missing(search.await)?;
        self.check_whole().map(|()| found)
    }

    pub(crate) async fn find(self, volume: &FileSystem, gfid: Gfid) -> Result<Option<Arc<Inode>>> {
        if volume.belongs_to_self_heal(gfid) {
            return Ok(None);
        }
        let search = async {
            if gfid == ROOT { volume.root(&Caller::default()).await } else { volume.resolve(gfid).await }
        };
        match self.if_present(search).await? {
            // The files in it would be dropped, or removed from the secondary.
            None if std::ptr::eq(volume, self.primary) && volume.has_part_of_directory(gfid).await => {
                Err(Errno::AGAIN)
            }
            found => Ok(found),
        }
    }

    /// Like [`Self::find`], but not a deleted file that is still open.
    pub(crate) async fn describe(self, volume: &FileSystem, gfid: Gfid) -> Result<Option<Found>> {
        let Some(inode) = self.find(volume, gfid).await? else { return Ok(None) };
        let found = self.if_present(volume.attributes(&Caller::default(), &inode)).await?;
        Ok(found.filter(|found| found.nlink > 0).map(|found| (inode, found)))
    }

    pub(crate) async fn lookup(
        self,
        volume: &FileSystem,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Option<Found>> {
        self.if_present(volume.lookup(&Caller::default(), parent, name)).await
    }
}
