//! The tree of gfids: from the identifier of an inode to the inode.
//!
//! `.glusterfs/XX/YY/<gfid>` is a hard link for files and a symbolic link `../../PP/QQ/<gfid of the parent>/<name>` for directories.
//! The latter are read, never followed: clients make symbolic links too, and those have handles of the same form.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gluster_format::{Gfid, ROOT, brick};
use lru::LruCache;
use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::attributes::Turns;
use crate::disk::{Fd, Flush};
use crate::object::Object;
use crate::parked;

/// Directories that are kept open, of the million descriptors that a brick's process may have.
const DIRECTORIES_OPEN: NonZeroUsize = NonZeroUsize::new(4096).expect("not 0");

/// How deep a directory may be: a path of `PATH_MAX` bytes has no more parts.
const DEPTH_MAX: usize = 2048;

/// An open directory.
#[derive(Debug)]
pub struct Directory {
    /// Its identifier.
    pub gfid: Gfid,
    /// Open for reading.
    pub fd: Fd,
}

impl Directory {
    /// As an inode like any other.
    pub fn object(&self) -> Object {
        Object::Open(Arc::clone(&self.fd))
    }
}

/// All inodes of a brick.
#[derive(Debug)]
pub struct Tree {
    /// The brick's root.
    pub root: Arc<Directory>,
    open: Mutex<LruCache<Gfid, Arc<Directory>>>,
    /// Names of inodes that are being made.
    making: Turns,
}

impl Tree {
    /// The tree of a brick whose root has its gfid.
    pub fn new(root: Fd) -> Self {
        let root = Arc::new(Directory { gfid: ROOT, fd: root });
        Self { root, open: Mutex::new(LruCache::sparse(DIRECTORIES_OPEN)), making: Turns::default() }
    }

    fn open(&self) -> MutexGuard<'_, LruCache<Gfid, Arc<Directory>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The handle of an inode.
    fn handle(&self, gfid: &Gfid) -> Object {
        Object::At(Arc::clone(&self.root.fd), brick::handle(gfid).into_bytes())
    }

    /// A directory by its gfid; `ENOTDIR` for anything else.
    pub fn directory(&self, gfid: &Gfid) -> Result<Arc<Directory>> {
        if *gfid == ROOT {
            return Ok(Arc::clone(&self.root));
        }
        if let Some(directory) = self.open().get(gfid) {
            return Ok(Arc::clone(directory));
        }
        // Upwards until one is open, then down again.
        let mut missing = vec![(*gfid, self.place(gfid)?)];
        let mut directory = loop {
            let parent = missing[missing.len() - 1].1.0;
            if parent == ROOT {
                break Arc::clone(&self.root);
            }
            if let Some(directory) = self.open().get(&parent) {
                break Arc::clone(directory);
            }
            if missing.len() == DEPTH_MAX {
                return Err(Errno::LOOP);
            }
            missing.push((parent, self.place(&parent)?));
        };
        for (gfid, (_, name)) in missing.into_iter().rev() {
            directory = self.child(&directory, &name, &gfid)?;
        }
        Ok(directory)
    }

    /// Where a directory is, by its handle: the parent's gfid and the name there.
    fn place(&self, gfid: &Gfid) -> Result<(Gfid, Vec<u8>)> {
        self.read_handle(&brick::handle(gfid))
    }

    fn read_handle(&self, handle: &str) -> Result<(Gfid, Vec<u8>)> {
        let target = match self.root.fd.read_link(handle.as_bytes()) {
            Ok(target) => target,
            Err(Errno::INVAL) => return Err(Errno::NOTDIR),
            Err(error) => return Err(error),
        };
        // "../../PP/QQ/" and 36 characters of the parent.
        let parent = target.get(12..48).and_then(|text| Uuid::try_parse_ascii(text).ok());
        let name = target.get(49..).filter(|name| is_name(name));
        let place = parent.map(Uuid::into_bytes).zip(name.map(<[u8]>::to_vec)).ok_or(Errno::NOTDIR)?;
        let is_ours = brick::directory_target(&place.0, &place.1) == target;
        if is_ours { Ok(place) } else { Err(Errno::NOTDIR) }
    }

    /// Opens a directory where it should be, and looks whether it is the one.
    fn child(&self, parent: &Directory, name: &[u8], gfid: &Gfid) -> Result<Arc<Directory>> {
        let fd = parent.fd.open_directory(name)?;
        let directory = Arc::new(Directory { gfid: *gfid, fd });
        if directory.object().xattr(brick::GFID)?.as_deref() != Some(gfid) {
            return Err(Errno::STALE);
        }
        self.open().put(*gfid, Arc::clone(&directory));
        Ok(directory)
    }

    /// Whether a directory has been found where it is.
    pub fn is_open(&self, gfid: &Gfid) -> bool {
        self.open().contains(gfid)
    }

    /// An inode's attributes are on stable storage when this returns.
    pub fn keep(&self, object: &Object) -> Result<()> {
        match object.pin()?.open(OFlags::RDONLY) {
            Ok(fd) => fd.sync(Flush::Inode),
            // Links and devices cannot be opened as themselves.
            Err(_) => self.root.fd.sync(Flush::FileSystem),
        }
    }

    /// A directory is no more, or not where it was.
    pub fn forget(&self, gfid: &Gfid) {
        self.open().pop(gfid);
    }

    /// Any directory may be no more.
    pub fn forget_all(&self) {
        self.open().clear();
    }

    /// An inode by its gfid.
    pub fn object(&self, gfid: &Gfid) -> Result<Object> {
        if *gfid == ROOT || self.open().contains(gfid) {
            return self.directory(gfid).map(|directory| directory.object());
        }
        let object = self.handle(gfid);
        let is_link = FileType::from_raw_mode(object.stat()?.st_mode).is_symlink();
        // A symbolic link that a client made has a gfid; the handle of a directory has none.
        if is_link && object.xattr(brick::GFID)?.is_none() {
            return self.directory(gfid).map(|directory| directory.object());
        }
        Ok(object)
    }

    /// To be kept from before something gets a name until it has its gfid, where it cannot have that first.
    pub fn making(&self, directory: &Directory, name: &[u8]) -> MutexGuard<'_, ()> {
        self.making.take(&(directory.gfid, name))
    }

    /// What has this name in a directory, and its gfid, if it has one. Waits for whoever is making it.
    pub fn entry(&self, directory: &Directory, name: &[u8]) -> Result<(Object, Option<Gfid>)> {
        let found = Self::entry_now(directory, name)?;
        if found.1.is_some() {
            return Ok(found);
        }
        drop(self.making(directory, name));
        Self::entry_now(directory, name)
    }

    fn entry_now(directory: &Directory, name: &[u8]) -> Result<(Object, Option<Gfid>)> {
        let object = Object::within(&directory.fd, name);
        let gfid = object.xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok());
        Ok((object, gfid))
    }

    /// Whether the handle of a directory says that it is there.
    pub fn is_at(&self, gfid: &Gfid, parent: &Gfid, name: &[u8]) -> bool {
        self.place(gfid).is_ok_and(|place| place.0 == *parent && place.1 == name)
    }

    /// The path of a directory in the volume, with slashes at both ends.
    pub fn path(&self, gfid: &Gfid) -> Result<Vec<u8>> {
        let mut names = Vec::new();
        let mut gfid = *gfid;
        while gfid != ROOT {
            if names.len() == DEPTH_MAX {
                return Err(Errno::LOOP);
            }
            let (parent, name) = self.place(&gfid)?;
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

    /// Makes the handle of a file: another name for it.
    pub fn add_file(&self, gfid: &Gfid, file: &crate::object::Pinned) -> Result<()> {
        match self.make_handle(gfid, |handle| file.link(&self.root.fd, handle.as_bytes())) {
            // Whoever looked the file up meanwhile has made it.
            Err(Errno::EXIST) if self.handle(gfid).stat()?.st_ino == file.inode()? => Ok(()),
            made => made,
        }
    }

    /// Makes the handle of a directory, or lets it tell another place.
    pub fn add_directory(&self, gfid: &Gfid, parent: &Gfid, name: &[u8]) -> Result<()> {
        let target = brick::directory_target(parent, name);
        loop {
            match self.make_handle(gfid, |handle| self.root.fd.symlink(handle.as_bytes(), &target)) {
                // Whoever looked it up meanwhile has made it: without it for a moment, he would do so again.
                Err(Errno::EXIST) if self.is_at(gfid, parent, name) => return Ok(()),
                Err(Errno::EXIST) => self.remove(gfid)?,
                made => return made,
            }
        }
    }

    /// Has `rename` move a directory to a new place, and lets its handle follow. The new handle is prepared first, for [`Self::finish_moves`]
    /// to find after a crash: a healer that does not reach the directory by its gfid would make it a second time.
    pub fn move_directory(
        &self,
        gfid: &Gfid,
        (parent, name): (&Gfid, &[u8]),
        rename: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let (root, prepared) = (&self.root.fd, prepared_handle(gfid));
        root.symlink(prepared.as_bytes(), &brick::directory_target(parent, name))?;
        rename().and_then(|()| self.install_handle(gfid)).inspect_err(|_| {
            // The first error is the one to tell.
            let _ = root.unlink(prepared.as_bytes(), AtFlags::empty());
        })
    }

    fn install_handle(&self, gfid: &Gfid) -> Result<()> {
        let (root, prepared) = (&self.root.fd, prepared_handle(gfid));
        self.make_handle(gfid, |handle| root.rename(prepared.as_bytes(), &**root, handle.as_bytes()))
    }

    /// Installs the handles that an earlier process has prepared for directories that it did move.
    pub fn finish_moves(&self) -> Result<()> {
        let names = self.root.fd.open_directory(parked::FOLDER.as_bytes())?.names(|_| true, usize::MAX)?;
        let mut waiting: Vec<Gfid> =
            names.iter().filter_map(|name| Some(Uuid::try_parse_ascii(name).ok()?.into_bytes())).collect();
        let open = |gfid: &Gfid| {
            let (parent, name) = self.read_handle(&prepared_handle(gfid))?;
            self.child(&*self.directory(&parent)?, &name, gfid)
        };
        // One may have been moved into another.
        while let Some(at) = waiting.iter().position(|gfid| open(gfid).is_ok()) {
            self.install_handle(&waiting.swap_remove(at))?;
        }
        Ok(())
    }

    /// Makes a handle, with the two folders above it if they are not there.
    fn make_handle(&self, gfid: &Gfid, make: impl Fn(&str) -> Result<()>) -> Result<()> {
        let handle = brick::handle(gfid);
        match make(&handle) {
            Err(Errno::NOENT) => {
                self.make_folders(&handle)?;
                make(&handle)
            }
            made => made,
        }
    }

    /// Removes a handle.
    pub fn remove(&self, gfid: &Gfid) -> Result<()> {
        self.root.fd.unlink(brick::handle(gfid).as_bytes(), AtFlags::empty())
    }

    /// The two folders above a handle.
    fn make_folders(&self, handle: &str) -> Result<()> {
        for length in [brick::PRIVATE.len() + 3, brick::PRIVATE.len() + 6] {
            match self.root.fd.mkdir(&handle.as_bytes()[..length], Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// In a folder that is emptied at each start, by upstream too.
fn prepared_handle(gfid: &Gfid) -> String {
    format!("{}/{}", parked::FOLDER, Uuid::from_bytes(*gfid))
}

/// Whether these bytes may name an entry: whatever leads out of a directory may not.
pub fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name != b"." && name != b".." && !name.contains(&b'/') && !name.contains(&0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// Who makes a directory and who looks it up meanwhile both do this: neither takes it away from the other.
    #[test]
    fn a_handle_that_is_right_stays() {
        let folder = tempfile::tempdir().unwrap();
        let root = crate::disk::Local::root(folder.path()).unwrap();
        std::fs::create_dir(folder.path().join(brick::PRIVATE)).unwrap();
        let (tree, gfid) = (Tree::new(root), [7; 16]);
        let handle = folder.path().join(brick::handle(&gfid));
        let number = || std::fs::symlink_metadata(&handle).unwrap().ino();
        tree.add_directory(&gfid, &ROOT, b"here").unwrap();
        let first = number();
        // No other gets its number.
        std::fs::hard_link(&handle, folder.path().join("first")).unwrap();
        tree.add_directory(&gfid, &ROOT, b"here").unwrap();
        assert_eq!(number(), first);
        tree.add_directory(&gfid, &ROOT, b"there").unwrap();
        assert!(tree.is_at(&gfid, &ROOT, b"there"));
    }
}
