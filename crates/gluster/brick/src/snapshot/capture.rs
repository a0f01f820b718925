//! What a brick was like at one moment, while it goes on changing.
//!
//! *Invariant:* an inode is in the image, and a name's old meaning is recorded, before their first change. What has
//! neither is therefore unchanged.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use gluster_format::{Gfid, brick};
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use uuid::Uuid;

use super::SnapshotError;
use super::image::{Image, is_directory};
use crate::disk::{EMPTY_PATH, Fd};
use crate::object::Object;
use crate::store::Store;
use crate::striped_locks::StripedLocks;

/// Bound the memory and the descriptors that record changes.
const RECORDS_MAX: usize = 4_000_000;
const PINNED_MAX: usize = 200_000;

/// A directory's device and inode numbers. Some directories have no gfid.
pub type DirectoryId = (u64, u64);

pub fn directory_id(directory: &Fd) -> Result<DirectoryId, Errno> {
    directory.stat(EMPTY_PATH).map(|stat| (stat.st_dev, stat.st_ino))
}

/// What a name refers to.
#[derive(Debug)]
pub enum Named {
    /// An inode other than a directory, which is in the image.
    File(Gfid),
    /// A directory, or an inode without a gfid. The descriptor follows it through renames.
    Pinned(Fd),
}

#[derive(Debug, Default)]
struct Changes {
    /// The inodes that requests have touched, new ones included.
    inodes: HashSet<Gfid>,
    /// The old meaning of each changed name, until its directory has been listed.
    names: HashMap<DirectoryId, HashMap<Vec<u8>, Option<Named>>>,
    listed: HashSet<DirectoryId>,
    name_count: usize,
    pinned_count: usize,
}

#[derive(Debug)]
pub struct Capture {
    pub id: Uuid,
    pub image: Image,
    changes: Mutex<Changes>,
    inode_locks: StripedLocks,
    failure: OnceLock<SnapshotError>,
}

pub fn gfid_of(inode: &Fd) -> Result<Option<Gfid>, Errno> {
    Ok(Object::Open(inode.clone()).xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok()))
}

pub fn pin(directory: &Fd, name: &[u8]) -> Result<Option<Fd>, Errno> {
    match directory.open(name, OFlags::PATH, Mode::empty()) {
        Err(Errno::NOENT | Errno::NAMETOOLONG) => Ok(None),
        opened => opened.map(Some),
    }
}

impl Capture {
    pub fn new(id: Uuid, image: Image) -> Self {
        Self {
            id,
            image,
            changes: Mutex::default(),
            inode_locks: StripedLocks::default(),
            failure: OnceLock::new(),
        }
    }

    pub fn fail(&self, error: SnapshotError) {
        let _ = self.failure.set(error);
    }

    pub fn check(&self) -> Result<(), SnapshotError> {
        self.failure.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Puts an inode into the image, unless it is there.
    pub fn preserve(&self, gfid: &Gfid, inode: &Fd) -> Result<(), SnapshotError> {
        let _guard = self.inode_locks.lock(gfid);
        if self.changes.lock().inodes.contains(gfid) {
            Ok(())
        } else {
            Ok(self.image.preserve(gfid, inode)?)
        }
    }

    /// Runs `place` while no request puts the inode into the image.
    pub fn with_inode_locked<T>(&self, gfid: &Gfid, place: impl FnOnce() -> T) -> T {
        let _guard = self.inode_locks.lock(gfid);
        place()
    }

    pub fn before_inode_change(&self, store: &Store, gfid: &Gfid) -> Result<(), SnapshotError> {
        if self.changes.lock().inodes.contains(gfid) {
            return Ok(());
        }
        match store.inode(gfid).and_then(|inode| inode.pin()) {
            Ok(inode) => self.preserve(gfid, &inode.into_fd())?,
            // It is new, or is a directory of a tree that waits in the landfill and has yet to be copied.
            Err(Errno::STALE | Errno::NOENT) => return Ok(()),
            Err(errno) => return Err(errno.into()),
        }
        self.record(|changes| _ = changes.inodes.insert(*gfid))
    }

    pub fn before_name_change(&self, directory: &Fd, name: &[u8]) -> Result<(), SnapshotError> {
        let id = directory_id(directory)?;
        let inode = pin(directory, name)?;
        // The order matters: without a record even now, `inode` is what the name meant at first.
        let is_needed = !self.is_changed(id, name) && !self.changes.lock().listed.contains(&id);
        let named = inode.map(|inode| self.preserve_named(inode)).transpose()?;
        if let Some(gfid) = named.as_ref().and_then(|(gfid, _)| *gfid) {
            self.record(|changes| _ = changes.inodes.insert(gfid))?;
        }
        self.record(|changes| {
            if is_needed && !changes.listed.contains(&id) {
                let named = named.map(|(_, named)| named);
                changes.name_count += 1;
                changes.pinned_count += usize::from(matches!(named, Some(Named::Pinned(_))));
                changes.names.entry(id).or_default().entry(name.to_vec()).or_insert(named);
            }
        })
    }

    /// Puts an inode that a name refers to into the image, if it has a gfid.
    pub fn preserve_named(&self, inode: Fd) -> Result<(Option<Gfid>, Named), SnapshotError> {
        let gfid = gfid_of(&inode)?;
        gfid.iter().try_for_each(|gfid| self.preserve(gfid, &inode))?;
        Ok(match gfid {
            Some(own) if !is_directory(&inode.stat(EMPTY_PATH)?) => (gfid, Named::File(own)),
            _ => (gfid, Named::Pinned(inode)),
        })
    }

    fn record(&self, add: impl FnOnce(&mut Changes)) -> Result<(), SnapshotError> {
        let mut changes = self.changes.lock();
        add(&mut changes);
        let is_full =
            changes.inodes.len() + changes.name_count > RECORDS_MAX || changes.pinned_count > PINNED_MAX;
        if is_full { Err(SnapshotError::TooManyChanges) } else { Ok(()) }
    }

    pub fn is_changed(&self, directory: DirectoryId, name: &[u8]) -> bool {
        self.changes.lock().names.get(&directory).is_some_and(|names| names.contains_key(name))
    }

    /// Ends the records of a directory that has been listed. Returns the old meanings of its changed names.
    pub fn close_directory(&self, directory: DirectoryId) -> Vec<(Vec<u8>, Named)> {
        let mut changes = self.changes.lock();
        changes.listed.insert(directory);
        let names = changes.names.remove(&directory).unwrap_or_default();
        changes.name_count -= names.len();
        changes.pinned_count -= names.values().filter(|it| matches!(it, Some(Named::Pinned(_)))).count();
        names.into_iter().filter_map(|(name, named)| Some((name, named?))).collect()
    }

    pub fn take_touched_inodes(&self) -> HashSet<Gfid> {
        std::mem::take(&mut self.changes.lock().inodes)
    }
}
