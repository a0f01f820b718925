//! Reads a file's data from its subvolume.

use std::sync::Arc;

use gluster_format::rpc::Caller;

use super::Volume;
use crate::{Handle, Inode, ReadBytes, Result};

/// A file, and the open file through which to reach it. Without one, anonymous descriptors are used.
pub(crate) type DataTarget<'a> = (&'a Arc<Inode>, Option<&'a Handle>);

impl Volume {
    pub(crate) async fn read(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        offset: u64,
        size: u32,
    ) -> Result<ReadBytes> {
        let read = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let (bytes, seen) =
                self.subvolumes[fds.subvolume].read(caller, (inode, &fds), offset, size).await?;
            Ok((bytes, Some(seen)))
        };
        self.at_current_location(inode, read).await
    }

    pub(crate) async fn seek(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64> {
        let seek = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            Ok((self.subvolumes[fds.subvolume].seek(caller, (inode, &fds), offset, finds_hole).await?, None))
        };
        self.at_current_location(inode, seek).await
    }

    pub(crate) async fn read_link(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<u8>> {
        let read = async |at: usize| Ok((self.subvolumes[at].read_link(caller, inode).await?, None));
        self.at_current_location(inode, read).await
    }
}
