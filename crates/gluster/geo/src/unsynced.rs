//! An xattr of the secondary's root that says since when its files may be torn.
//!
//! A copy gets the primary's size and mtime with each part of a change, so these do not prove equal contents while
//! records are outstanding. The cursors on the bricks say since when that is so, but a later session does not have them.

use gluster_client::{Errno, FileSystem};
use gluster_format::rpc::Caller;

/// How the names of geo-replication's own xattrs begin. They are not copied.
pub const XATTR_PREFIX: &[u8] = b"trusted.lockstep.geo-";
const XATTR: &[u8] = b"trusted.lockstep.geo-unsynced-since";

/// How far the stored time may lag while changes keep coming.
const LAG_MAX_S: u64 = 60;

/// The time in a volume's mark. A malformed one makes all files suspect.
pub async fn read(volume: &FileSystem) -> Result<Option<u64>, Errno> {
    let caller = &Caller::default();
    let found = match volume.xattrs(caller, &*volume.root(caller).await?, XATTR).await {
        Err(Errno::NODATA) => return Ok(None),
        found => found?,
    };
    Ok(found.first().map(|(_, value)| value[..].try_into().map_or(0, u64::from_be_bytes)))
}

async fn write(volume: &FileSystem, since_s: Option<u64>) -> Result<(), Errno> {
    let caller = &Caller::default();
    let value = since_s.map(u64::to_be_bytes);
    let root = volume.root(caller).await?;
    match volume.copy_xattr(caller, &root, XATTR, value.as_ref().map(|it| &it[..])).await {
        Err(Errno::NODATA) if since_s.is_none() => Ok(()),
        Ok(()) if since_s.is_some() => volume.sync_directory(&root).await,
        written => written,
    }
}

#[derive(Default)]
pub struct UnsyncedMark {
    /// The outer option is empty until the mark has been read.
    stored: Option<Option<u64>>,
    /// Up to when the records had been read, in the first round after the last change.
    idle_since_s: Option<u64>,
}

impl UnsyncedMark {
    async fn stored(&mut self, secondary: &FileSystem) -> Result<Option<u64>, Errno> {
        let stored = if let Some(known) = self.stored { known } else { read(secondary).await? };
        Ok(*self.stored.insert(stored))
    }

    async fn store(&mut self, secondary: &FileSystem, since_s: Option<u64>) -> Result<(), Errno> {
        self.stored = None;
        write(secondary, since_s).await.map(|()| self.stored = Some(since_s))
    }

    /// Must precede changes of the secondary. With `is_settled`, no file that was changed before `synced_s` differs.
    pub async fn set(
        &mut self,
        secondary: &FileSystem,
        synced_s: u64,
        is_settled: bool,
    ) -> Result<(), Errno> {
        self.idle_since_s = None;
        match self.stored(secondary).await? {
            Some(stored) if stored <= synced_s && (!is_settled || synced_s - stored < LAG_MAX_S) => Ok(()),
            _ => self.store(secondary, Some(synced_s)).await,
        }
    }

    /// Follows a round without work. Removes the mark once the bricks would have recorded all that the last change saw.
    pub async fn clear(&mut self, secondary: &FileSystem, read_until_s: u64) -> Result<(), Errno> {
        let is_quiet = read_until_s.saturating_sub(*self.idle_since_s.get_or_insert(read_until_s)) > 1;
        if is_quiet && self.stored(secondary).await?.is_some() {
            self.store(secondary, None).await
        } else {
            Ok(())
        }
    }
}
