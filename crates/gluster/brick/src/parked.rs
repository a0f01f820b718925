//! Keeps a link to each DHT link file that is unlinked while open. These are the sources of finished
//! migrations.
//!
//! A client with an idle descriptor has not noticed the migration. If the file later migrates back, it must
//! reuse the same inode, or that client would write to a deleted one. Linux cannot relink an inode whose link
//! count is 0, so the brick parks a link in `.glusterfs/unlink`, as upstream does
//! (`posix_create_link_if_gfid_exists`).

use std::sync::Arc;

use gluster_format::Gfid;
use rustix::fs::AtFlags;
use rustix::io::Result;
use uuid::Uuid;

use crate::Brick;
use crate::copying::is_link_file;
use crate::disk::Fd;
use crate::object::Object;
use crate::tree::Directory;

/// The directory of parked links, relative to the brick's root.
pub const FOLDER: &str = ".glusterfs/unlink";

/// A link in `.glusterfs/unlink`, removed on drop.
#[derive(Debug)]
pub struct Parked {
    root: Fd,
    path: String,
}

impl Drop for Parked {
    fn drop(&mut self) {
        // A leftover link is removed at the next start.
        let _ = self.root.unlink(self.path.as_bytes(), AtFlags::empty());
    }
}

/// Removes the links that an earlier brick process left behind.
pub fn clear(root: &Fd) -> Result<()> {
    let folder = root.open_directory(FOLDER.as_bytes())?;
    folder.names(|_| true, usize::MAX)?.iter().try_for_each(|name| folder.unlink(name, AtFlags::empty()))
}

impl Brick {
    /// Parks an inode that is about to lose its handle, if it is an open link file. `name_key` is the
    /// gfid2path xattr of its last name.
    pub(crate) fn park(&self, gfid: &Gfid, name_key: &str) -> Result<()> {
        let Some(object) = self.opened.object(gfid) else { return Ok(()) };
        if is_link_file(&object)? {
            let (root, path) =
                (Arc::clone(&self.tree.root.fd), format!("{FOLDER}/{}", Uuid::from_bytes(*gfid)));
            object.pin()?.link(&root, path.as_bytes())?;
            self.opened.park(*gfid, Parked { root, path });
            object.remove_xattr(name_key)?;
        }
        Ok(())
    }

    /// Creates a hard link to an inode. A parked inode also gets its gfid handle back.
    pub(crate) fn relink(
        &self,
        object: &Object,
        gfid: &Gfid,
        directory: &Directory,
        name: &[u8],
    ) -> Result<()> {
        let file = object.pin()?;
        file.link(&directory.fd, name)?;
        self.opened.unpark(gfid);
        self.tree.add_file(gfid, &file)
    }
}
