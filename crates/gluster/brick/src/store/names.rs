//! Keeps a file's gfid handle, its gfid2path xattrs and its link in `.glusterfs/unlink` in step with its names.

use gluster_format::dict::Dict;
use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, FileType};
use rustix::io::{Errno, Result};

use super::Store;
use crate::handle::{Directory, LINKS_OF_ONE_NAME, link_count};
use crate::migration::is_link_file;
use crate::object::{Object, Pinned};
use crate::parked::ParkedLink;

impl Store {
    /// Gives an unnamed file its handle and its name. Returns false if the name exists, and fails with EEXIST if the
    /// handle does.
    pub fn publish(&self, object: &Object, gfid: &Gfid, directory: &Directory, name: &[u8]) -> Result<bool> {
        let file = object.pin()?;
        self.tree.add_file(gfid, &file)?;
        let linked = file.link(&directory.fd, name);
        if linked.is_err() {
            self.tree.remove(gfid)?;
        }
        is_new_link(linked)
    }

    /// Creates a hard link to an inode. An unlinked inode that was kept alive in `.glusterfs/unlink` also
    /// gets its gfid handle back.
    pub fn relink(&self, object: &Object, gfid: &Gfid, directory: &Directory, name: &[u8]) -> Result<()> {
        // Like link(2), because the parked link would otherwise bring a deleted file back.
        if self.is_deleted(object, gfid)? {
            return Err(Errno::NOENT);
        }
        let file = object.pin()?;
        file.link(&directory.fd, name)?;
        self.restore_handle(gfid, &file)
    }

    /// Must follow a new name for an inode that was kept alive in `.glusterfs/unlink`.
    pub fn restore_handle(&self, gfid: &Gfid, file: &Pinned) -> Result<()> {
        self.open_inodes.unpark(gfid);
        self.tree.add_file(gfid, file)
    }

    /// Whether the file has lost its last name, and is still open.
    pub fn is_deleted(&self, object: &Object, gfid: &Gfid) -> Result<bool> {
        // Self-heal may have created another inode with the gfid.
        Ok(self.open_inodes.is_deleted(gfid) && link_count(&object.stat()?) < LINKS_OF_ONE_NAME)
    }

    /// Removes a DHT link file (`---------T`) that occupies the name, if the request has `force-replace`.
    /// Returns whether it did.
    pub fn replace_link_file(
        &self,
        directory: &Directory,
        name: &[u8],
        request_xdata: &Dict<'_>,
    ) -> Result<bool> {
        if !request_xdata.contains("force-replace") {
            return Ok(false);
        }
        let (object, gfid) = self.tree.entry(directory, name)?;
        let stat = object.stat()?;
        let is_replaceable = is_link_file(&object)?;
        if is_replaceable {
            self.remove_file(directory, name, gfid, link_count(&stat))?;
        }
        Ok(is_replaceable)
    }

    /// Unlinks a name, and also the gfid handle if the name was the last.
    fn remove_file(&self, directory: &Directory, name: &[u8], gfid: Option<Gfid>, links: u64) -> Result<()> {
        directory.fd.unlink(name, AtFlags::empty())?;
        self.after_unlink(directory, name, gfid, links)
    }

    /// Cleans up after a name was removed: drops its gfid2path xattr, or the handle if it was the last name.
    pub fn after_unlink(
        &self,
        directory: &Directory,
        name: &[u8],
        gfid: Option<Gfid>,
        links: u64,
    ) -> Result<()> {
        let Some(gfid) = gfid else { return Ok(()) };
        let (key, _) = brick::gfid2path(&directory.gfid, name);
        if links <= LINKS_OF_ONE_NAME {
            // The handle must go even if parking fails. The inode then cannot be relinked while it is open.
            let _ = self.park(&gfid, &key);
            return match self.tree.remove(&gfid) {
                Err(Errno::NOENT) => Ok(()),
                other => other,
            };
        }
        match self.inode(&gfid)?.remove_xattr(&key) {
            Err(Errno::NODATA) => Ok(()),
            other => other,
        }
    }

    /// Cleans up after the inode that a rename has replaced.
    pub fn after_replace(
        &self,
        directory: &Directory,
        name: &[u8],
        stat: &rustix::fs::Stat,
        gfid: Option<Gfid>,
    ) -> Result<()> {
        if !FileType::from_raw_mode(stat.st_mode).is_dir() {
            return self.after_unlink(directory, name, gfid, link_count(stat));
        }
        let Some(gfid) = gfid else { return Ok(()) };
        self.tree.evict(&gfid);
        match self.tree.remove(&gfid) {
            Err(Errno::NOENT) => Ok(()),
            other => other,
        }
    }

    /// If the inode is open and about to lose its gfid handle, gives it a
    /// link in `.glusterfs/unlink`. `name_key` is the gfid2path xattr of its last name.
    fn park(&self, gfid: &Gfid, name_key: &str) -> Result<()> {
        let Some(object) = self.open_inodes.object(gfid) else { return Ok(()) };
        let is_link_file = is_link_file(&object)?;
        self.open_inodes.park(*gfid, ParkedLink::create(&self.tree.root.fd, gfid, &object, is_link_file)?);
        if is_link_file { object.remove_xattr(name_key) } else { Ok(()) }
    }
}

/// Turns the EEXIST of a link(2) into `false`.
pub fn is_new_link(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Ok(()) => Ok(true),
        Err(Errno::EXIST) => Ok(false),
        Err(error) => Err(error),
    }
}
