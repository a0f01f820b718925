//! Link files that lose their last name while they are open: the sources of migrations.
//!
//! A client with an idle descriptor has not noticed the move. If the file comes back, it must be the same inode, or that client would write
//! to a dead one. Linux cannot link an inode without names again, so it keeps one in `.glusterfs/unlink`, as with upstream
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

/// Below the brick's root.
pub const FOLDER: &str = ".glusterfs/unlink";

/// A name in that folder, removed when this is dropped.
#[derive(Debug)]
pub struct Parked {
    root: Fd,
    path: String,
}

impl Drop for Parked {
    fn drop(&mut self) {
        // What stays is removed at the next start.
        let _ = self.root.unlink(self.path.as_bytes(), AtFlags::empty());
    }
}

/// Removes what an earlier process has left.
pub fn clear(root: &Fd) -> Result<()> {
    let folder = root.open_directory(FOLDER.as_bytes())?;
    folder.names(|_| true, usize::MAX)?.iter().try_for_each(|name| folder.unlink(name, AtFlags::empty()))
}

impl Brick {
    /// Parks an inode whose handle is about to go, if it is an open link file. `name_key` is the attribute of its last name.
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

    /// Gives an inode another name; a parked one gets its handle back, too.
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
