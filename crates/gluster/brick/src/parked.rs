//! Keeps a link in `.glusterfs/unlink` to each file that is unlinked while open, as upstream does. An administrator
//! finds there what still takes space.
//!
//! Self-heal may give such a file a name that other replicas have. Otherwise only a DHT link file can get a name again.
//! It is the source of a finished migration, which a client with an idle descriptor has not noticed. If the file later
//! migrates back, it must reuse the same inode, or that client would write to a deleted one
//! (`posix_create_link_if_gfid_exists`).

use std::sync::Arc;

use gluster_format::Gfid;
use rustix::fs::{AtFlags, FileType, OFlags};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::disk::Fd;
use crate::handle::link_count;
use crate::migration::is_link_file;
use crate::object::Object;

/// The directory, relative to the brick's root, whose hard links are those of open but unlinked files.
pub const UNLINK_DIRECTORY: &str = ".glusterfs/unlink";

/// The most levels of directories that are removed from [`UNLINK_DIRECTORY`].
const DEPTH_MAX: usize = 64;

/// The most files that are kept over a restart.
const RECOVERED_MAX: usize = 64 << 10;

/// A hard link in `.glusterfs/unlink` to an open but unlinked file. Dropping this value removes the link.
#[derive(Debug)]
pub struct ParkedLink {
    root: Fd,
    /// `None` if the link is to stay.
    path: Option<String>,
    is_link_file: bool,
}

fn path_of(gfid: &Gfid) -> String {
    format!("{UNLINK_DIRECTORY}/{}", Uuid::from_bytes(*gfid))
}

impl ParkedLink {
    pub fn create(root: &Fd, gfid: &Gfid, file: &Object, is_link_file: bool) -> Result<Self> {
        let path = path_of(gfid);
        file.pin()?.link(root, path.as_bytes())?;
        Ok(Self { root: Arc::clone(root), path: Some(path), is_link_file })
    }

    /// Takes over the link that an earlier process has left, and opens its file. Returns `None` for anything but a
    /// regular file that has no other link and is no DHT link file.
    fn adopt(root: &Fd, gfid: &Gfid) -> Option<(Fd, Self)> {
        let path = path_of(gfid);
        let object = Object::within(root, path.as_bytes());
        let stat = object.stat().ok()?;
        if !FileType::from_raw_mode(stat.st_mode).is_file()
            || link_count(&stat) != 1
            || is_link_file(&object).ok()?
        {
            return None;
        }
        let fd = object.pin().ok()?.open(OFlags::RDONLY).ok()?;
        Some((fd, Self { root: Arc::clone(root), path: Some(path), is_link_file: false }))
    }

    pub fn leave(mut self) {
        self.path = None;
    }

    pub const fn is_link_file(&self) -> bool {
        self.is_link_file
    }
}

impl Drop for ParkedLink {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            // A leftover link is removed after the next start.
            let _ = self.root.unlink(path.as_bytes(), AtFlags::empty());
        }
    }
}

/// Returns the files that an earlier brick process has left in `.glusterfs/unlink`, which mounts may still have open.
/// Removes everything else there.
pub fn recover(root: &Fd) -> Result<Vec<(Gfid, Fd, ParkedLink)>> {
    let directory = root.open_directory(UNLINK_DIRECTORY.as_bytes())?;
    let mut files = Vec::new();
    for name in directory.names(|_| true, usize::MAX)? {
        let gfid = Uuid::try_parse_ascii(&name).ok().map(Uuid::into_bytes);
        let gfid =
            gfid.filter(|gfid| path_of(gfid).as_bytes().ends_with(&name) && files.len() < RECOVERED_MAX);
        match gfid.and_then(|gfid| Some((gfid, ParkedLink::adopt(root, &gfid)?))) {
            Some((gfid, (fd, link))) => files.push((gfid, fd, link)),
            None => remove(&directory, &name, DEPTH_MAX)?,
        }
    }
    Ok(files)
}

fn remove(directory: &Fd, name: &[u8], levels: usize) -> Result<()> {
    match directory.unlink(name, AtFlags::empty()) {
        Err(Errno::ISDIR) => {
            let below = directory.open_directory(name)?;
            let levels = levels.checked_sub(1).ok_or(Errno::LOOP)?;
            below.names(|_| true, usize::MAX)?.iter().try_for_each(|name| remove(&below, name, levels))?;
            directory.unlink(name, AtFlags::REMOVEDIR)
        }
        removed => removed,
    }
}
