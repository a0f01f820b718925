//! Keeps a link in `.glusterfs/unlink` to each file that is unlinked while open, as upstream does. An administrator
//! finds there what still takes space.
//!
//! Only a DHT link file can get a name again. It is the source of a finished migration, which a client with an idle
//! descriptor has not noticed. If the file later migrates back, it must reuse the same inode, or that client would
//! write to a deleted one (`posix_create_link_if_gfid_exists`).

use std::sync::Arc;

use gluster_format::Gfid;
use rustix::fs::AtFlags;
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::Brick;
use crate::disk::Fd;
use crate::entry_ops::LINKS_OF_ONE_NAME;
use crate::handle::Directory;
use crate::migration::is_link_file;
use crate::object::Object;

/// The directory, relative to the brick's root, whose hard links are those of open but unlinked files.
pub const UNLINK_DIRECTORY: &str = ".glusterfs/unlink";

/// The most levels of directories that are removed from [`UNLINK_DIRECTORY`].
const DEPTH_MAX: usize = 64;

/// A hard link in `.glusterfs/unlink` to an open but unlinked file. Dropping this value removes the link.
#[derive(Debug)]
pub struct ParkedLink {
    root: Fd,
    path: String,
    is_link_file: bool,
}

impl ParkedLink {
    pub const fn is_link_file(&self) -> bool {
        self.is_link_file
    }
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
    /// If the inode is open and about to lose its gfid handle, gives it a
    /// link in `.glusterfs/unlink`. `name_key` is the gfid2path xattr of its last name.
    pub(crate) fn park(&self, gfid: &Gfid, name_key: &str) -> Result<()> {
        let Some(object) = self.open_inodes.object(gfid) else { return Ok(()) };
        let is_link_file = is_link_file(&object)?;
        let (root, path) =
            (Arc::clone(&self.tree.root.fd), format!("{UNLINK_DIRECTORY}/{}", Uuid::from_bytes(*gfid)));
        object.pin()?.link(&root, path.as_bytes())?;
        self.open_inodes.park(*gfid, ParkedLink { root, path, is_link_file });
        if is_link_file { object.remove_xattr(name_key) } else { Ok(()) }
    }

    /// Fails with ENOENT, like link(2), for a deleted file, which its parked link would otherwise bring back.
    pub(crate) fn refuse_deleted(&self, object: &Object, gfid: &Gfid) -> Result<()> {
        // Self-heal may have created another inode with the gfid.
        let is_deleted = self.open_inodes.is_deleted(gfid) && object.stat()?.st_nlink < LINKS_OF_ONE_NAME;
        if is_deleted { Err(Errno::NOENT) } else { Ok(()) }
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
        self.refuse_deleted(object, gfid)?;
        let file = object.pin()?;
        file.link(&directory.fd, name)?;
        self.open_inodes.unpark(gfid);
        self.tree.add_file(gfid, &file)
    }
}
