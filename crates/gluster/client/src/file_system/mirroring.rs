//! What geo-replication needs in order to make a volume equal to another one, below the shard translator.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::brick::HAS_OVERWRITER;
use gluster_format::dict::{Dict, Value};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::operation::Loc;
use gluster_sets::shard_names::XATTRS;

use super::FileSystem;
use crate::volume::GFID_REQUEST_KEY;
use crate::{Errno, Inode, Result};

const TYPE_MASK: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const SYMBOLIC_LINK: u32 = 0o120_000;

impl FileSystem {
    /// Creates an empty inode that has the gfid, type and device number of `model`, and no permissions. `target` is that
    /// of a symbolic link. The volume must not have the gfid yet.
    pub async fn create_like(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        model: &Iatt,
        target: &[u8],
    ) -> Result<Arc<Inode>> {
        let extra = Dict::from_iter([(GFID_REQUEST_KEY.as_bytes(), Value::Gfid(model.gfid))]);
        let made = match model.mode & TYPE_MASK {
            DIRECTORY => Box::pin(self.volume.mkdir(caller, parent, name, (0, 0), model.gfid)).await,
            SYMBOLIC_LINK => Box::pin(self.volume.symlink(caller, parent, name, target, 0, &extra)).await,
            kind => {
                Box::pin(self.volume.mknod(
                    caller,
                    parent,
                    name,
                    model.device_number().into(),
                    (kind, 0),
                    &extra,
                ))
                .await
            }
        };
        made.map(|(inode, _)| inode)
    }

    /// The xattrs that make a file the base of a sharded one. Applications cannot read them.
    pub async fn shard_xattrs(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut found = Vec::new();
        for name in XATTRS.map(str::as_bytes) {
            match self.volume.stored_xattr(caller, inode, name).await {
                Ok(value) => found.push((name.to_vec(), value)),
                Err(Errno::NODATA) => break,
                Err(errno) => return Err(errno),
            }
        }
        Ok(found)
    }

    /// Reads an xattr that applications cannot read, such as a quota limit.
    pub async fn stored_xattr(&self, caller: &Caller<'_>, inode: &Inode, name: &[u8]) -> Result<Vec<u8>> {
        self.volume.stored_xattr(caller, inode, name).await
    }

    /// Each brick's own value of an xattr of the root, by subvolume.
    pub async fn root_xattr_by_brick(&self, name: &[u8]) -> Vec<Vec<Result<Vec<u8>>>> {
        self.volume.root_xattr_by_brick(name).await
    }

    /// Whether a brick says that some client has the file open for writing, and not only for appending.
    pub async fn has_overwriter(&self, file: &Inode) -> bool {
        let subvolume = &self.volume.subvolumes()[file.subvolume()];
        let xdata = Dict::from_iter([(HAS_OVERWRITER.as_bytes(), Value::Uint(1))]);
        let place = Loc::Inode(file.gfid);
        let copies = subvolume.describe_copies(subvolume.members(), &Caller::default(), place, &xdata).await;
        copies.successes().any(|(_, copy)| copy.xattrs.number(HAS_OVERWRITER) == Some(1))
    }

    /// Whether this is a hidden directory in which self-heal keeps inodes. Only some subvolumes have it.
    pub fn belongs_to_self_heal(&self, gfid: Gfid) -> bool {
        self.volume.belongs_to_self_heal(gfid)
    }

    /// Whether any subvolume has a directory with this gfid. One that an unfinished mkdir or rmdir has left on only some
    /// cannot be resolved, until a lookup of its name has completed it.
    pub async fn has_part_of_directory(&self, gfid: Gfid) -> bool {
        self.volume.is_distributed() && self.volume.is_anywhere(gfid).await
    }

    /// Sets or removes an xattr that [`Self::xattrs`] or [`Self::shard_xattrs`] has returned.
    pub async fn copy_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<()> {
        self.volume.store_xattr(caller, inode, name, value, 0).await
    }
}
