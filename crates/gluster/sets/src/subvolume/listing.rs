//! Lists a subvolume's copy of a directory.

use futures_util::FutureExt;
use gluster_format::rpc::Caller;

use super::Subvolume;
use crate::operation::ListedEntry;
use crate::{Errno, Inode, Result, disperse, replicate};

/// A listing in progress. It is not closed on drop: pass it to [`Subvolume::close_directory`].
#[derive(Debug)]
pub enum OpenDirectory {
    Replicated(replicate::OpenDirectory),
    Dispersed(Box<disperse::OpenDirectory>),
}

impl Subvolume {
    /// Whether the set can list names without reading their inodes.
    pub const fn can_list_bare(&self) -> bool {
        self.replicas().is_some()
    }

    pub async fn open_directory(&self, caller: &Caller<'_>, directory: &Inode) -> Result<OpenDirectory> {
        Ok(match self {
            Self::Replicated(set) => OpenDirectory::Replicated(set.open_directory(caller, directory).await?),
            Self::Dispersed(set) => OpenDirectory::Dispersed(set.open_directory(directory)?.into()),
        })
    }

    /// Reads the next entries, or none at the end. With `is_bare` they may lack attributes. Fails with ENOTCONN if the
    /// connection on which the listing began has ended.
    pub async fn read_directory(
        &self,
        caller: &Caller<'_>,
        directory: &mut OpenDirectory,
        is_bare: bool,
    ) -> Result<Vec<ListedEntry>> {
        match (self, directory) {
            (Self::Replicated(set), OpenDirectory::Replicated(open)) => {
                set.read_directory(caller, open, is_bare).await
            }
            (Self::Dispersed(set), OpenDirectory::Dispersed(open)) => {
                set.read_directory(caller, open).boxed().await
            }
            _ => Err(Errno::BADF),
        }
    }

    pub fn close_directory(&self, directory: OpenDirectory) {
        match (self, directory) {
            (Self::Replicated(set), OpenDirectory::Replicated(open)) => set.close_directory(open),
            (Self::Dispersed(set), OpenDirectory::Dispersed(open)) => set.close_directory(*open),
            _ => debug_assert!(false, "a directory is closed on another subvolume than its own"),
        }
    }
}
