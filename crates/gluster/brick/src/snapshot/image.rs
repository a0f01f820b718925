//! The directory that receives the copy of a brick.
//!
//! An inode is first copied to a place that its gfid determines, and gets its names later: a file to its handle, and a
//! directory, still empty, to [`STAGING`]. No default ACL applies there.

use gluster_format::bitrot::QUARANTINE;
use gluster_format::{Gfid, ROOT, brick, quota};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, Timespec, Timestamps, XattrFlags};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::bitrot::block_sums;
use crate::disk::{EMPTY_PATH, Fd, SyncScope};
use crate::handle::{HandleTree, link_count};
use crate::object::Object;
use crate::store::create_private_directories;

const STAGING: &str = ".glusterfs/lockstep-staging";
const PENDING_INDEX: &str = ".glusterfs/indices/xattrop";
const DIRTY_INDEX: &str = ".glusterfs/indices/dirty";

/// copy_file_range(2) shares extents where the file system can, up to this much in a call.
const COPY_BYTES: usize = 1 << 30;

/// The offsets of the counters in an AFR changelog, which are big-endian.
const DATA_COUNTER_END: usize = 3;
const ENTRY_COUNTER: std::ops::Range<usize> = 8..12;

fn staged(gfid: &Gfid) -> Vec<u8> {
    format!("{STAGING}/{}", Uuid::from_bytes(*gfid)).into_bytes()
}

pub fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode).is_dir()
}

pub fn times(stat: &Stat) -> Timestamps {
    Timestamps {
        last_access: Timespec { tv_sec: stat.st_atime, tv_nsec: stat.st_atime_nsec as _ },
        last_modification: Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec as _ },
    }
}

fn ignoring(errno: Errno, outcome: Result<()>) -> Result<()> {
    if outcome == Err(errno) { Ok(()) } else { outcome }
}

#[derive(Debug)]
pub struct Image {
    tree: HandleTree,
    /// The brick's root, if its files have sums.
    sums: Option<Fd>,
}

impl Image {
    /// Prepares the empty directory `target`, and gives it the attributes of `source`, a brick's root.
    pub fn new(target: Fd, source: &Fd) -> Result<Self> {
        for inherited in ["system.posix_acl_default", "system.posix_acl_access"] {
            if target.get_xattr(EMPTY_PATH, inherited, &mut [0; 4096]).is_ok() {
                target.remove_xattr(EMPTY_PATH, inherited)?;
            }
        }
        // The disk may be full by the time that the copy is opened as a brick.
        create_private_directories(&target)?;
        target.mkdir(STAGING.as_bytes(), Mode::from_raw_mode(0o600))?;
        let image = Self {
            tree: HandleTree::new(target),
            sums: block_sums::are_kept(source).then(|| source.clone()),
        };
        // The handles of all directories lead through it.
        image.tree.make_handle(&ROOT, |handle| image.root().symlink(handle.as_bytes(), b"../../.."))?;
        image.copy_attributes(source, &source.stat(EMPTY_PATH)?, image.root(), &ROOT)?;
        // Its xattrs say which signatures count.
        if let Ok(quarantine) = source.open_directory(QUARANTINE.as_bytes()) {
            let stat = quarantine.stat(EMPTY_PATH)?;
            image.create(&quarantine, &stat, QUARANTINE.as_bytes())?;
            image.fill(&quarantine, &stat, QUARANTINE.as_bytes(), &Gfid::default())?;
        }
        Ok(image)
    }

    pub fn root(&self) -> &Fd {
        &self.tree.root.fd
    }

    /// Copies an inode without its names, unless that has been done. Calls for one gfid must not overlap.
    pub fn preserve(&self, gfid: &Gfid, source: &Fd) -> Result<()> {
        let exists = |path: &[u8]| self.root().stat(path).is_ok();
        let handle = brick::handle(gfid);
        if *gfid == ROOT || exists(handle.as_bytes()) {
            return Ok(());
        }
        let stat = source.stat(EMPTY_PATH)?;
        if !is_directory(&stat) {
            self.tree.make_handle(gfid, |handle| self.create(source, &stat, handle.as_bytes()))?;
            if let Some(root) = self.sums.as_ref()
                && stat.st_size >= block_sums::BLOCK_BYTES as i64
            {
                block_sums::copy(root, self.root(), gfid)?;
            }
            return self.fill(source, &stat, handle.as_bytes(), gfid);
        }
        if exists(&staged(gfid)) {
            return Ok(());
        }
        self.create(source, &stat, &staged(gfid))?;
        self.fill(source, &stat, &staged(gfid), gfid)
    }

    /// Gives a preserved file a name.
    pub fn link_file(&self, gfid: &Gfid, directory: &Fd, name: &[u8]) -> Result<()> {
        self.root().link(brick::handle(gfid).as_bytes(), &**directory, name)
    }

    /// Moves a preserved directory to its place. It has no handle if its parent has no gfid.
    pub fn place_directory(
        &self,
        gfid: &Gfid,
        parent: Option<Gfid>,
        directory: &Fd,
        name: &[u8],
    ) -> Result<()> {
        self.root().rename(&staged(gfid), &**directory, name)?;
        parent.map_or(Ok(()), |parent| self.tree.add_directory(gfid, &parent, name))
    }

    /// Copies an inode that has no gfid of its own, and can therefore be reached only by its name.
    pub fn copy_unidentified(&self, source: &Fd, directory: &Fd, name: &[u8]) -> Result<()> {
        let stat = source.stat(EMPTY_PATH)?;
        let path = staged(&Gfid::default());
        self.create(source, &stat, &path)?;
        self.fill(source, &stat, &path, &Gfid::default())?;
        self.root().rename(&path, &**directory, name)
    }

    /// Whether a directory with this gfid has been placed.
    pub fn has_handle(&self, gfid: &Gfid) -> bool {
        *gfid == ROOT || self.tree.handle(gfid).stat().is_ok()
    }

    /// Removes those of the `preserved` inodes that had no name, and makes the copy durable.
    pub fn finish(&self, preserved: impl Iterator<Item = Gfid>) -> Result<()> {
        for gfid in preserved {
            let is_nameless = |stat: &Stat| link_count(stat) == 1 && !self.is_directory_handle(&gfid);
            if self.tree.handle(&gfid).stat().is_ok_and(|stat| is_nameless(&stat)) {
                self.tree.remove(&gfid)?;
            }
            ignoring(Errno::NOENT, self.root().unlink(&staged(&gfid), AtFlags::REMOVEDIR))?;
        }
        self.root().unlink(STAGING.as_bytes(), AtFlags::REMOVEDIR)?;
        self.root().sync(SyncScope::FileSystem)
    }

    fn is_directory_handle(&self, gfid: &Gfid) -> bool {
        self.tree.handle(gfid).xattr(brick::GFID) == Ok(None)
    }

    fn create(&self, source: &Fd, stat: &Stat, path: &[u8]) -> Result<()> {
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => self.root().mkdir(path, Mode::RWXU),
            FileType::Symlink => self.root().symlink(path, &source.read_link(EMPTY_PATH)?),
            kind => self.root().mknod(path, kind, Mode::RUSR, stat.st_rdev),
        }
    }

    fn fill(&self, source: &Fd, stat: &Stat, path: &[u8], gfid: &Gfid) -> Result<()> {
        if !FileType::from_raw_mode(stat.st_mode).is_file() {
            return self.copy_attributes(
                source,
                stat,
                &self.root().open(path, OFlags::PATH, Mode::empty())?,
                gfid,
            );
        }
        let source = source.open(EMPTY_PATH, OFlags::RDONLY | OFlags::NOATIME, Mode::empty())?;
        let copy = self.root().open(path, OFlags::WRONLY, Mode::empty())?;
        let mut offset: u64 = 0;
        while offset < stat.st_size as u64 {
            match source.copy(offset, &*copy, offset, COPY_BYTES)? {
                0 => break,
                copied => offset += copied as u64,
            }
        }
        self.copy_attributes(&source, stat, &copy, gfid)
    }

    fn copy_attributes(&self, source: &Fd, stat: &Stat, copy: &Fd, gfid: &Gfid) -> Result<()> {
        // A change of owner clears set-ID bits and capabilities, so it comes first.
        copy.chown(Some(stat.st_uid), Some(stat.st_gid))?;
        if !FileType::from_raw_mode(stat.st_mode).is_symlink() {
            copy.chmod(Mode::from_raw_mode(stat.st_mode))?;
        }
        let source = Object::Open(source.clone());
        let mut is_counted = false;
        for name in source.xattr_names()? {
            let Some(mut value) = source.xattr(&name)? else { continue };
            self.carry_changelog(gfid, &name, &mut value)?;
            is_counted |= name.starts_with(quota::SIZE);
            copy.set_xattr(EMPTY_PATH, &name, &value, XattrFlags::empty())?;
        }
        // Usage reaches the ancestors later than the change that causes it.
        if is_counted {
            copy.set_xattr(EMPTY_PATH, quota::DIRTY, b"1\0", XattrFlags::empty())?;
        }
        copy.set_times(&times(stat))
    }

    /// Enters an inode that needs healing in the heal index.
    fn carry_changelog(&self, gfid: &Gfid, name: &str, value: &mut [u8]) -> Result<()> {
        let index = match name {
            _ if value.iter().all(|byte| *byte == 0) || *gfid == Gfid::default() => return Ok(()),
            "trusted.afr.dirty" => DIRTY_INDEX,
            "trusted.ec.dirty" => PENDING_INDEX,
            _ if name.starts_with("trusted.afr.") => PENDING_INDEX,
            _ => return Ok(()),
        };
        // The copy has no list of the missed names, and a data count asks for the heal of all.
        if index == PENDING_INDEX
            && name != "trusted.ec.dirty"
            && value.get(ENTRY_COUNTER).is_some_and(|it| it != [0; 4])
        {
            value[DATA_COUNTER_END] |= 1;
        }
        let entry = format!("{index}/{}", Uuid::from_bytes(*gfid));
        ignoring(Errno::EXIST, self.root().mknod(entry.as_bytes(), FileType::RegularFile, Mode::empty(), 0))
    }
}
