//! Gfid handles, which map a gfid to its inode.
//!
//! `.glusterfs/XX/YY/<gfid>` is a hard link for a file, and a symbolic link to `../../PP/QQ/<parent
//! gfid>/<name>` for a directory. These symbolic links are parsed and never followed, because the handle of a
//! client's symbolic link looks the same and can point anywhere.

use std::num::NonZeroUsize;
use std::sync::Arc;

use gluster_format::{Gfid, ROOT, brick};
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::disk::{Fd, SyncScope};
use crate::object::Object;
use crate::parked;
use crate::striped_locks::StripedLocks;

/// The size of the cache of open directories. The brick process has about a million descriptors in total.
const CACHED_DIRECTORIES_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("the constant is nonzero");

/// The maximum directory depth. A path of `PATH_MAX` bytes cannot have more components.
pub const DEPTH_MAX: usize = 2048;

/// The `st_nlink` of a file with one name. The second link is its gfid handle.
pub const LINKS_OF_ONE_NAME: u64 = 2;

#[allow(clippy::useless_conversion, reason = "`st_nlink` has 32 bits on arm64, and 64 on x86-64")]
pub fn link_count(stat: &Stat) -> u64 {
    stat.st_nlink.into()
}

/// An open directory whose gfid xattr has been verified.
#[derive(Debug)]
pub struct Directory {
    pub gfid: Gfid,
    /// The directory's descriptor, opened read-only.
    pub fd: Fd,
}

impl Directory {
    pub fn object(&self) -> Object {
        Object::Open(Arc::clone(&self.fd))
    }
}

/// A name in a directory.
#[derive(Debug)]
pub struct Location {
    pub parent: Gfid,
    pub name: Vec<u8>,
}

/// Resolves gfids to inodes, maintains the handles in `.glusterfs`, and caches open directories.
#[derive(Debug)]
pub struct HandleTree {
    pub root: Arc<Directory>,
    open: Mutex<LruCache<Gfid, Arc<Directory>>>,
    /// Locked per name while an inode has its name but not yet its gfid.
    name_locks: StripedLocks,
}

impl HandleTree {
    /// Creates the gfid resolver for a brick. `root` must be the brick's root directory.
    pub fn new(root: Fd) -> Self {
        let root = Arc::new(Directory { gfid: ROOT, fd: root });
        Self {
            root,
            open: Mutex::new(LruCache::sparse(CACHED_DIRECTORIES_MAX)),
            name_locks: StripedLocks::default(),
        }
    }

    fn open(&self) -> MutexGuard<'_, LruCache<Gfid, Arc<Directory>>> {
        self.open.lock()
    }

    /// Refers to the handle itself, without resolving it.
    pub fn handle(&self, gfid: &Gfid) -> Object {
        Object::At(Arc::clone(&self.root.fd), brick::handle(gfid).into_bytes())
    }

    /// Opens a directory by gfid. Fails with ENOTDIR for any other file type.
    pub fn directory(&self, gfid: &Gfid) -> Result<Arc<Directory>> {
        if *gfid == ROOT {
            return Ok(Arc::clone(&self.root));
        }
        if let Some(directory) = self.open().get(gfid) {
            return Ok(Arc::clone(directory));
        }
        // Walk up to the nearest cached ancestor, then open each directory on the way down.
        let mut missing = vec![(*gfid, self.location(gfid)?)];
        let mut directory = loop {
            let parent = missing[missing.len() - 1].1.parent;
            if parent == ROOT {
                break Arc::clone(&self.root);
            }
            if let Some(directory) = self.open().get(&parent) {
                break Arc::clone(directory);
            }
            if missing.len() == DEPTH_MAX {
                return Err(Errno::LOOP);
            }
            missing.push((parent, self.location(&parent)?));
        };
        for (gfid, Location { name, .. }) in missing.into_iter().rev() {
            directory = self.child(&directory, &name, &gfid)?;
        }
        Ok(directory)
    }

    /// The gfids that have a handle and this [`brick::short_id`]. More than one are very rare.
    pub fn with_short_id(&self, id: u64) -> Result<Vec<Gfid>> {
        const MATCHES_MAX: usize = 16;
        let gfid = |name: &[u8]| uuid::Uuid::try_parse_ascii(name).ok().map(uuid::Uuid::into_bytes);
        let directory = match self.root.fd.open_directory(brick::handle_directory(id).as_bytes()) {
            Err(Errno::NOENT) => return Ok(Vec::new()),
            opened => opened?,
        };
        let names =
            directory.names(|name| gfid(name).is_some_and(|it| brick::short_id(&it) == id), MATCHES_MAX)?;
        Ok(names.iter().filter_map(|name| gfid(name)).collect())
    }

    /// Reads a directory's parent gfid and name from its handle.
    pub fn location(&self, gfid: &Gfid) -> Result<Location> {
        self.read_handle(&brick::handle(gfid))
    }

    fn read_handle(&self, handle: &str) -> Result<Location> {
        let target = match self.root.fd.read_link(handle.as_bytes()) {
            Ok(target) => target,
            Err(Errno::INVAL) => return Err(Errno::NOTDIR),
            Err(error) => return Err(error),
        };
        // The target is "../../PP/QQ/", the 36 characters of the parent's gfid, a slash and the name.
        let parent = target.get(12..48).and_then(|text| Uuid::try_parse_ascii(text).ok());
        let name = target.get(49..).filter(|name| is_valid_name(name));
        let (parent, name) = parent.map(Uuid::into_bytes).zip(name).ok_or(Errno::NOTDIR)?;
        let is_ours = brick::directory_target(&parent, name) == target;
        if is_ours { Ok(Location { parent, name: name.to_vec() }) } else { Err(Errno::NOTDIR) }
    }

    /// Opens and caches a subdirectory. Fails with ESTALE if it does not have the expected gfid.
    fn child(&self, parent: &Directory, name: &[u8], gfid: &Gfid) -> Result<Arc<Directory>> {
        let fd = parent.fd.open_directory(name)?;
        let directory = Arc::new(Directory { gfid: *gfid, fd });
        if directory.object().xattr(brick::GFID)?.as_deref() != Some(gfid) {
            return Err(Errno::STALE);
        }
        self.open().put(*gfid, Arc::clone(&directory));
        Ok(directory)
    }

    /// Whether the directory is in the cache, which implies that its location has been verified.
    pub fn is_cached(&self, gfid: &Gfid) -> bool {
        self.open().contains(gfid)
    }

    /// The number of directories in the cache, and its capacity.
    pub fn cache_size(&self) -> (usize, usize) {
        (self.open().len(), CACHED_DIRECTORIES_MAX.get())
    }

    /// Makes an inode's metadata, including its xattrs, durable.
    pub fn sync_inode(&self, object: &Object) -> Result<()> {
        match object.pin()?.open(OFlags::RDONLY) {
            Ok(fd) => fd.sync(SyncScope::Inode),
            // Symbolic links and special files cannot be opened for fsync.
            Err(_) => self.root.fd.sync(SyncScope::FileSystem),
        }
    }

    /// Evicts a removed or replaced directory from the cache.
    pub fn evict(&self, gfid: &Gfid) {
        self.open().pop(gfid);
    }

    /// Empties the directory cache, after a whole subtree was removed.
    pub fn evict_all(&self) {
        self.open().clear();
    }

    /// Resolves the gfid of any file type through its handle.
    pub fn object(&self, gfid: &Gfid) -> Result<Object> {
        if *gfid == ROOT || self.open().contains(gfid) {
            return self.directory(gfid).map(|directory| directory.object());
        }
        let object = self.handle(gfid);
        let is_link = FileType::from_raw_mode(object.stat()?.st_mode).is_symlink();
        // A client's symbolic link has a gfid xattr. A directory's handle has none.
        if is_link && object.xattr(brick::GFID)?.is_none() {
            return self.directory(gfid).map(|directory| directory.object());
        }
        Ok(object)
    }

    /// Locks a name. Hold the guard from creating the entry until its gfid is set, so that [`Self::entry`]
    /// does not see it without one.
    pub fn lock_name(&self, directory: &Directory, name: &[u8]) -> MutexGuard<'_, ()> {
        self.name_locks.lock(&(directory.gfid, name))
    }

    /// Resolves a name to its inode and gfid, if it has one. Waits for a creation in progress.
    pub fn entry(&self, directory: &Directory, name: &[u8]) -> Result<(Object, Option<Gfid>)> {
        let found = Self::entry_now(directory, name)?;
        if found.1.is_some() {
            return Ok(found);
        }
        drop(self.lock_name(directory, name));
        Self::entry_now(directory, name)
    }

    fn entry_now(directory: &Directory, name: &[u8]) -> Result<(Object, Option<Gfid>)> {
        let object = Object::within(&directory.fd, name);
        let gfid = object.xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok());
        Ok((object, gfid))
    }

    /// Whether the directory's handle points to this parent and name.
    pub fn points_to(&self, gfid: &Gfid, parent: &Gfid, name: &[u8]) -> bool {
        self.location(gfid).is_ok_and(|location| location.parent == *parent && location.name == name)
    }

    /// Builds a directory's path in the volume, with a leading and a trailing slash.
    pub fn path(&self, gfid: &Gfid) -> Result<Vec<u8>> {
        let mut names = Vec::new();
        let mut gfid = *gfid;
        while gfid != ROOT {
            if names.len() == DEPTH_MAX {
                return Err(Errno::LOOP);
            }
            let Location { parent, name } = self.location(&gfid)?;
            names.push(name);
            gfid = parent;
        }
        let mut path = vec![b'/'];
        for name in names.iter().rev() {
            path.extend_from_slice(name);
            path.push(b'/');
        }
        Ok(path)
    }

    /// Creates a file's handle, which is a hard link.
    pub fn add_file(&self, gfid: &Gfid, file: &crate::object::Pinned) -> Result<()> {
        match self.make_handle(gfid, |handle| file.link(&self.root.fd, handle.as_bytes())) {
            // A concurrent lookup has already created the handle.
            Err(Errno::EXIST) if self.handle(gfid).stat()?.st_ino == file.inode()? => Ok(()),
            made => made,
        }
    }

    /// Creates a directory's handle, or replaces one that points elsewhere.
    pub fn add_directory(&self, gfid: &Gfid, parent: &Gfid, name: &[u8]) -> Result<()> {
        let target = brick::directory_target(parent, name);
        loop {
            match self.make_handle(gfid, |handle| self.root.fd.symlink(handle.as_bytes(), &target)) {
                // A concurrent lookup has created the handle. Removing it, even briefly, would make a lookup
                // create it again.
                Err(Errno::EXIST) if self.points_to(gfid, parent, name) => return Ok(()),
                Err(Errno::EXIST) => self.remove(gfid)?,
                made => return made,
            }
        }
    }

    /// Moves a directory by calling `rename`, then updates its handle. The new handle is prepared first, so
    /// that [`Self::finish_moves`] can install it after a crash. Otherwise self-heal would not find the
    /// directory by gfid and would create a second copy.
    pub fn move_directory(
        &self,
        gfid: &Gfid,
        parent: &Gfid,
        name: &[u8],
        rename: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let root = &self.root.fd;
        let prepared = prepared_handle(gfid);
        root.symlink(prepared.as_bytes(), &brick::directory_target(parent, name))?;
        rename().and_then(|()| self.install_handle(gfid)).inspect_err(|_| {
            // Cleanup errors are ignored in favour of the original error.
            let _ = root.unlink(prepared.as_bytes(), AtFlags::empty());
        })
    }

    fn install_handle(&self, gfid: &Gfid) -> Result<()> {
        let root = &self.root.fd;
        let prepared = prepared_handle(gfid);
        self.make_handle(gfid, |handle| root.rename(prepared.as_bytes(), &**root, handle.as_bytes()))
    }

    /// Installs the prepared handles of directories that an earlier process renamed before it crashed.
    pub fn finish_moves(&self) -> Result<()> {
        let names =
            self.root.fd.open_directory(parked::UNLINK_DIRECTORY.as_bytes())?.names(|_| true, usize::MAX)?;
        let mut waiting: Vec<Gfid> =
            names.iter().filter_map(|name| Some(Uuid::try_parse_ascii(name).ok()?.into_bytes())).collect();
        let open = |gfid: &Gfid| {
            let Location { parent, name } = self.read_handle(&prepared_handle(gfid))?;
            self.child(&*self.directory(&parent)?, &name, gfid)
        };
        // Repeat, because one moved directory may lie inside another.
        while let Some(at) = waiting.iter().position(|gfid| open(gfid).is_ok()) {
            self.install_handle(&waiting.swap_remove(at))?;
        }
        Ok(())
    }

    /// Calls `make` with the handle's path, creating the two fan-out directories if they are missing.
    pub fn make_handle(&self, gfid: &Gfid, make: impl Fn(&str) -> Result<()>) -> Result<()> {
        let handle = brick::handle(gfid);
        match make(&handle) {
            Err(Errno::NOENT) => {
                self.make_fanout_directories(&handle)?;
                make(&handle)
            }
            made => made,
        }
    }

    pub fn remove(&self, gfid: &Gfid) -> Result<()> {
        self.root.fd.unlink(brick::handle(gfid).as_bytes(), AtFlags::empty())
    }

    /// Creates `.glusterfs/XX` and `.glusterfs/XX/YY` for a handle.
    fn make_fanout_directories(&self, handle: &str) -> Result<()> {
        for length in [brick::INTERNAL_DIR.len() + 3, brick::INTERNAL_DIR.len() + 6] {
            match self.root.fd.mkdir(&handle.as_bytes()[..length], Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The path at which a directory's new gfid handle is prepared before a rename. It lies in
/// `.glusterfs/unlink`, which upstream also empties at each start.
fn prepared_handle(gfid: &Gfid) -> String {
    format!("{}/{}", parked::UNLINK_DIRECTORY, Uuid::from_bytes(*gfid))
}

/// Whether `name` is a valid single path component, and so cannot lead out of its directory.
pub fn is_valid_name(name: &[u8]) -> bool {
    !name.is_empty() && name != b"." && name != b".." && !name.contains(&b'/') && !name.contains(&0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// MKDIR and a concurrent LOOKUP both create the handle. Neither may remove the other's.
    #[test]
    fn a_correct_handle_is_not_replaced() {
        let brick_dir = tempfile::tempdir().unwrap();
        let root = crate::disk::Local::root(brick_dir.path()).unwrap();
        std::fs::create_dir(brick_dir.path().join(brick::INTERNAL_DIR)).unwrap();
        let tree = HandleTree::new(root);
        let gfid = [7; 16];
        let handle = brick_dir.path().join(brick::handle(&gfid));
        let number = || std::fs::symlink_metadata(&handle).unwrap().ino();
        tree.add_directory(&gfid, &ROOT, b"here").unwrap();
        let first = number();
        // The extra link keeps the inode number from being reused.
        std::fs::hard_link(&handle, brick_dir.path().join("first")).unwrap();
        tree.add_directory(&gfid, &ROOT, b"here").unwrap();
        assert_eq!(number(), first);
        tree.add_directory(&gfid, &ROOT, b"there").unwrap();
        assert!(tree.points_to(&gfid, &ROOT, b"there"));
    }
}
