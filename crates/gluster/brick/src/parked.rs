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
use crate::disk::Fd;
use crate::handle::Directory;
use crate::migration::is_link_file;
use crate::object::Object;

/// The directory, relative to the brick's root, whose hard links keep open but unlinked DHT link files alive.
pub const UNLINK_DIRECTORY: &str = ".glusterfs/unlink";

/// A hard link in `.glusterfs/unlink` that keeps an open but unlinked DHT link file alive. Dropping this
/// value removes the link.
#[derive(Debug)]
pub struct ParkedLink {
    root: Fd,
    path: String,
}

impl Drop for ParkedLink {
    fn drop(&mut self) {
        // A leftover link is removed at the next start.
        let _ = self.root.unlink(self.path.as_bytes(), AtFlags::empty());
    }
}

/// Removes the links in `.glusterfs/unlink` that an earlier brick process left behind.
pub fn clear(root: &Fd) -> Result<()> {
    let directory = root.open_directory(UNLINK_DIRECTORY.as_bytes())?;
    directory
        .names(|_| true, usize::MAX)?
        .iter()
        .try_for_each(|name| directory.unlink(name, AtFlags::empty()))
}

impl Brick {
    /// If the inode is an open DHT link file that is about to lose its gfid handle, keeps it alive with a
    /// link in `.glusterfs/unlink`. `name_key` is the gfid2path xattr of its last name.
    pub(crate) fn park(&self, gfid: &Gfid, name_key: &str) -> Result<()> {
        let Some(object) = self.open_inodes.object(gfid) else { return Ok(()) };
        if is_link_file(&object)? {
            let (root, path) =
                (Arc::clone(&self.tree.root.fd), format!("{UNLINK_DIRECTORY}/{}", Uuid::from_bytes(*gfid)));
            object.pin()?.link(&root, path.as_bytes())?;
            self.open_inodes.park(*gfid, ParkedLink { root, path });
            object.remove_xattr(name_key)?;
        }
        Ok(())
    }

    /// Creates a hard link to an inode. An unlinked inode that was kept alive in `.glusterfs/unlink` also
    /// gets its gfid handle back.
    pub(crate) fn relink(
        &self,
        object: &Object,
        gfid: &Gfid,
        directory: &Directory,
        name: &[u8],
    ) -> Result<()> {
        let file = object.pin()?;
        file.link(&directory.fd, name)?;
        self.open_inodes.unpark(gfid);
        self.tree.add_file(gfid, &file)
    }
}
