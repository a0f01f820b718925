//! The brick's directory tree: resolves gfids, descriptors and names to inodes, and reads their attributes.
//!
//! A path that a client sends is a single name below a directory identified by gfid. No operation follows a
//! symbolic link, so a client cannot reach anything outside the brick.

mod names;
mod paths;
mod setup;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gluster_format::fop::{ChangedFile, DataChange, Footprint};
use gluster_format::iatt::{Iatt, Times};
use gluster_format::rpc::CallTime;
use gluster_format::{Gfid, brick};
use parking_lot::MutexGuard;
use rustix::io::{Errno, Result};

use crate::attributes::{self, TimeScope};
use crate::client::Call;
use crate::fd_table::OpenInodes;
use crate::handle::{self, Directory, HandleTree, LINKS_OF_ONE_NAME, link_count};
use crate::object::Object;
use crate::policy::CurrentPolicy;
use crate::reservations::Reservations;
use crate::striped_locks::StripedLocks;

pub use names::is_new_link;
pub use setup::{BrickConfig, SetupError, create_private_directories};

/// The inodes on the disk, and those that exist only because a client has them open.
#[derive(Debug)]
pub struct Store {
    config: BrickConfig,
    policy: Arc<CurrentPolicy>,
    tree: HandleTree,
    inode_locks: StripedLocks,
    replacement_locks: StripedLocks,
    open_inodes: OpenInodes,
    reservations: Reservations,
    /// The disk was too full for some of the directories in `.glusterfs`.
    lacks_directories: AtomicBool,
}

impl Store {
    pub const fn config(&self) -> &BrickConfig {
        &self.config
    }

    pub const fn tree(&self) -> &HandleTree {
        &self.tree
    }

    pub const fn open_inodes(&self) -> &OpenInodes {
        &self.open_inodes
    }

    pub const fn reservations(&self) -> &Reservations {
        &self.reservations
    }

    /// Serializes read-modify-write sequences on an inode's xattrs.
    pub fn lock_inode(&self, gfid: &Gfid) -> MutexGuard<'_, ()> {
        self.inode_locks.lock(gfid)
    }

    /// Locks a name while its link file is replaced, which takes two steps. A lookup must not see the gap between them.
    pub fn lock_replacement(&self, directory: &Directory, name: &[u8]) -> MutexGuard<'_, ()> {
        self.replacement_locks.lock(&(directory.gfid, name))
    }

    /// Resolves a gfid, including an unlinked inode that is still open. Fails with ESTALE if the inode no
    /// longer exists, which makes the client repeat its lookup.
    pub fn inode(&self, gfid: &Gfid) -> Result<Object> {
        // Unlike the path of the handle, a descriptor stays valid if the file is removed during the request.
        if let Some(open) = self.open_inodes.object(gfid)
            && self
                .tree
                .handle(gfid)
                .stat()
                .is_ok_and(|named| open.stat().is_ok_and(|it| it.st_ino == named.st_ino))
        {
            return Ok(open);
        }
        match self.tree.object(gfid) {
            Err(Errno::NOENT) => self.open_inodes.object(gfid).ok_or(Errno::STALE),
            other => other,
        }
    }

    /// Like [`Self::inode`], but through a descriptor if a client has the file open, which saves a path walk in each
    /// later system call.
    pub fn open_or_named_inode(&self, gfid: &Gfid) -> Result<Object> {
        // Self-heal may have given the gfid of a deleted file to another inode.
        let is_named = |file: &Object| file.stat().is_ok_and(|stat| link_count(&stat) >= LINKS_OF_ONE_NAME);
        self.open_inodes.object(gfid).filter(is_named).map_or_else(|| self.inode(gfid), Ok)
    }

    /// Resolves a client's file descriptor, or the gfid if the descriptor is anonymous.
    pub fn inode_of_fd(&self, call: &Call<'_>, fd: i64, gfid: &Gfid) -> Result<Object> {
        if fd == gluster_format::fop::ANONYMOUS_FD {
            return self.inode(gfid);
        }
        call.client.fd_table.get_for(fd, gfid).map(|file| file.object())
    }

    /// Resolves the parent directory for an entry operation. Rejects invalid names (EINVAL) and `.glusterfs`
    /// in the root (EPERM).
    pub fn parent(&self, gfid: &Gfid, name: &[u8]) -> Result<Arc<Directory>> {
        if !handle::is_valid_name(name) {
            return Err(Errno::INVAL);
        }
        if *gfid == gluster_format::ROOT && name == brick::INTERNAL_DIR.as_bytes() {
            return Err(Errno::PERM);
        }
        self.directory(gfid)
    }

    /// Resolves a directory's gfid. Fails with ESTALE if the directory no longer exists, which makes the
    /// client repeat its lookup.
    pub fn directory(&self, gfid: &Gfid) -> Result<Arc<Directory>> {
        match self.tree.directory(gfid) {
            Err(Errno::NOENT) => Err(Errno::STALE),
            other => other,
        }
    }

    /// Resolves a name to its gfid. Returns `None` if the directory exists but the name does not.
    pub fn resolve(&self, directory: &Gfid, name: &[u8]) -> Result<Option<Gfid>> {
        match self.tree.entry(&*self.parent(directory, name)?, name) {
            Err(Errno::NOENT) => Ok(None),
            found => found?.1.map(Some).ok_or(Errno::NODATA),
        }
    }

    /// Looks up the directory entries that a request refers to, and returns the gfids of those that currently
    /// exist on the brick.
    pub fn resolve_names(&self, reach: &Footprint<'_>) -> impl Iterator<Item = Gfid> {
        reach.names().filter_map(|(directory, name)| self.resolve(&directory, name).ok()?)
    }

    /// The file whose contents a request changes. `None` if the request names one that does not exist.
    pub fn changed_file(&self, change: &DataChange<'_>) -> Option<Gfid> {
        match change.file {
            ChangedFile::Inode(gfid) => Some(gfid),
            ChangedFile::Name(directory, name) => self.resolve(&directory, name).ok()?,
        }
    }

    /// The inode's times from `trusted.glusterfs.mdata`, or `None` if the xattr is missing or
    /// `features.ctime` is off.
    pub fn times(&self, object: &Object) -> Result<Option<Times>> {
        if self.policy.get().stores_times { attributes::times(object) } else { Ok(None) }
    }

    /// Builds the inode's `iatt` as clients see it.
    pub fn attributes(&self, object: &Object, gfid: Gfid) -> Result<Iatt> {
        Ok(attributes::iatt(Some(gfid), &object.stat()?, self.times(object)?.as_ref()))
    }

    /// Advances the times that `time` selects, and returns the earlier ones with the new attributes.
    pub fn touch_at(
        &self,
        time: Option<CallTime>,
        object: &Object,
        gfid: Gfid,
        scope: TimeScope,
    ) -> Result<(Option<Times>, Iatt)> {
        if !self.policy.get().stores_times {
            return Ok((None, self.attributes(object, gfid)?));
        }
        attributes::touch(object, gfid, time, scope, &self.inode_locks)
    }
}
