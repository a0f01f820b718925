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

use crate::disk::Fd;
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
    pub fn create(root: &Fd, gfid: &Gfid, file: &Object, is_link_file: bool) -> Result<Self> {
        let path = format!("{UNLINK_DIRECTORY}/{}", Uuid::from_bytes(*gfid));
        file.pin()?.link(root, path.as_bytes())?;
        Ok(Self { root: Arc::clone(root), path, is_link_file })
    }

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
