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
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::Brick;
use crate::disk::Fd;
use crate::handle::Directory;
use crate::migration::is_link_file;
use crate::object::Object;

/// The directory, relative to the brick's root, whose hard links keep open but unlinked DHT link files alive.
pub const UNLINK_DIRECTORY: &str = ".glusterfs/unlink";

/// The most levels of directories that are removed from [`UNLINK_DIRECTORY`].
const DEPTH_MAX: usize = 64;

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

/// Removes everything that an earlier brick process left behind in `.glusterfs/unlink`.
pub fn clear(root: &Fd) -> Result<()> {
    empty(&root.open_directory(UNLINK_DIRECTORY.as_bytes())?, DEPTH_MAX)
}

fn empty(directory: &Fd, levels: usize) -> Result<()> {
    for name in directory.names(|_| true, usize::MAX)? {
        match directory.unlink(&name, AtFlags::empty()) {
            Err(Errno::ISDIR) => {
                empty(&directory.open_directory(&name)?, levels.checked_sub(1).ok_or(Errno::LOOP)?)?;
                directory.unlink(&name, AtFlags::REMOVEDIR)?;
            }
            removed => removed?,
        }
    }
    Ok(())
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
