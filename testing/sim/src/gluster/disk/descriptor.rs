//! System calls on the recorded disk, with Linux's errors in Linux's order.

use std::any::Any;
use std::ops::ControlFlow;
use std::sync::Arc;

use gluster_brick::disk::{Descriptor, DirEntry, Fd, SyncScope};
use rustix::fs::{
    Access, AtFlags, FallocateFlags, FileType, Mode, OFlags, SeekFrom, Stat, StatVfs, StatVfsMountFlags,
    Timestamps, UTIME_NOW, UTIME_OMIT, XattrFlags,
};
use rustix::io::{Errno, Result};

use super::image::{Change, Image, Ino, Name, Node, ROOT};
use super::{Disk, Space};

const BLOCK_BYTES: u64 = 4096;

/// The number of blocks and of inodes that statvfs reports.
const CAPACITY: u64 = 1 << 20;

#[derive(Debug)]
pub struct Open {
    disk: Disk,
    inode: Ino,
    flags: OFlags,
}

impl Open {
    pub fn root(disk: Disk) -> Fd {
        Arc::new(Self { disk, inode: ROOT, flags: OFlags::DIRECTORY })
    }

    fn look<T>(&self, path: &[u8], look: impl FnOnce(&Node) -> Result<T>) -> Result<T> {
        self.disk.inspect(|image| look(&image.nodes[image.find(self.inode, path)?]))
    }

    fn change(&self, plan: impl FnOnce(&Image) -> Result<Change>) -> Result<()> {
        let mut disk = self.disk.lock();
        let change = plan(&disk.image)?;
        disk.record_if_it_fits(change)
    }

    fn size(&self) -> u64 {
        self.disk.inspect(|image| image.nodes[self.inode].data.len() as u64)
    }

    fn other(&self, other: &dyn Descriptor) -> Result<Ino> {
        let other = (other as &dyn Any).downcast_ref::<Self>();
        other
            .filter(|other| Arc::ptr_eq(&other.disk.0, &self.disk.0))
            .map(|other| other.inode)
            .ok_or(Errno::XDEV)
    }
}

fn writes(flags: OFlags) -> bool {
    flags.intersects(OFlags::WRONLY | OFlags::RDWR)
}

fn make(name: Option<Name>, kind: FileType, mode: Mode, device: u64, data: &[u8]) -> Change {
    Change::Make { name, mode: kind.as_raw_mode() | mode.bits(), device, data: data.to_vec() }
}

fn fill(buffer: &mut [u8], bytes: &[u8]) -> Result<usize> {
    buffer.get_mut(..bytes.len()).ok_or(Errno::RANGE)?.copy_from_slice(bytes);
    Ok(bytes.len())
}

/// Checks that `node` may be removed by rmdir(2) (`as_directory`) or unlink(2), or replaced by the
/// corresponding rename(2).
fn check_removal(node: &Node, as_directory: bool) -> Result<()> {
    match (as_directory, node.kind().is_dir()) {
        (true, false) => Err(Errno::NOTDIR),
        (false, true) => Err(Errno::ISDIR),
        _ if node.entries.is_empty() => Ok(()),
        _ => Err(Errno::NOTEMPTY),
    }
}

/// Refuses `user.*` xattrs on anything but files and directories (xattr(7)).
fn check_namespace(node: &Node, name: &str) -> Result<()> {
    let is_allowed = node.kind().is_file() || node.kind().is_dir() || !name.starts_with("user.");
    if is_allowed { Ok(()) } else { Err(Errno::PERM) }
}

impl Descriptor for Open {
    fn open(&self, path: &[u8], flags: OFlags, mode: Mode) -> Result<Fd> {
        let mut disk = self.disk.lock();
        let mut inode = disk.image.nodes.len();
        match disk.image.find(self.inode, path) {
            Ok(directory) if flags.contains(OFlags::TMPFILE) => {
                disk.image.directory(directory)?;
                disk.record_if_it_fits(make(None, FileType::RegularFile, mode, 0, &[]))?;
            }
            Err(Errno::NOENT) if flags.contains(OFlags::CREATE) => {
                let name = disk.image.new_name(self.inode, path)?;
                disk.record_if_it_fits(make(Some(name), FileType::RegularFile, mode, 0, &[]))?;
            }
            Ok(_) if flags.contains(OFlags::CREATE | OFlags::EXCL) => return Err(Errno::EXIST),
            found => {
                inode = found?;
                match disk.image.nodes[inode].kind() {
                    kind if flags.contains(OFlags::DIRECTORY) && !kind.is_dir() => return Err(Errno::NOTDIR),
                    _ if flags.contains(OFlags::PATH) => {}
                    FileType::Symlink => return Err(Errno::LOOP),
                    FileType::Directory if writes(flags) => return Err(Errno::ISDIR),
                    _ if flags.contains(OFlags::TRUNC) => {
                        disk.record(Change::Truncate { file: inode, size: 0 })
                    }
                    _ => {}
                }
            }
        }
        Ok(Arc::new(Self { disk: self.disk.clone(), inode, flags }))
    }

    fn stat(&self, path: &[u8]) -> Result<Stat> {
        let image = &self.disk.lock().image;
        let inode = image.find(self.inode, path)?;
        let node = &image.nodes[inode];
        // SAFETY: `struct stat` consists of integers, some of them private padding.
        let mut stat: Stat = unsafe { std::mem::zeroed() };
        stat.st_ino = inode as u64 + 1;
        stat.st_nlink = image.links(node).into();
        stat.st_mode = node.mode;
        stat.st_uid = node.uid;
        stat.st_gid = node.gid;
        stat.st_rdev = node.device;
        stat.st_size = node.data.len() as _;
        stat.st_blocks = node.data.len().div_ceil(512) as _;
        stat.st_mtime = node.mtime.0;
        stat.st_mtime_nsec = node.mtime.1 as _;
        stat.st_blksize = BLOCK_BYTES as _;
        Ok(stat)
    }

    fn statvfs(&self) -> Result<StatVfs> {
        let free = match self.disk.lock().space {
            Space::Ample => CAPACITY,
            Space::Reserve => CAPACITY / 200,
            Space::Exhausted => 0,
        };
        Ok(StatVfs {
            f_bsize: BLOCK_BYTES,
            f_frsize: BLOCK_BYTES,
            f_blocks: CAPACITY,
            f_bfree: free,
            f_bavail: free,
            f_files: CAPACITY,
            f_ffree: CAPACITY,
            f_favail: CAPACITY,
            f_fsid: 0,
            f_flag: StatVfsMountFlags::empty(),
            f_namemax: 255,
        })
    }

    fn access(&self, _: Access) -> Result<()> {
        Ok(())
    }

    fn chown(&self, uid: Option<u32>, gid: Option<u32>) -> Result<()> {
        self.change(|image| {
            let inode = self.inode;
            let node = &image.nodes[self.inode];
            // chown clears set-user-ID, and set-group-ID if the group may execute the file.
            let lost = if node.mode & 0o010 == 0 { 0o4000 } else { 0o6000 };
            let mode = if node.kind().is_dir() { node.mode } else { node.mode & !lost };
            Ok(Change::Own { inode, mode, uid: uid.unwrap_or(node.uid), gid: gid.unwrap_or(node.gid) })
        })
    }

    fn chmod(&self, mode: Mode) -> Result<()> {
        self.change(|image| {
            let inode = self.inode;
            let node = &image.nodes[self.inode];
            Ok(Change::Own {
                inode,
                mode: node.kind().as_raw_mode() | mode.bits(),
                uid: node.uid,
                gid: node.gid,
            })
        })
    }

    fn set_times(&self, times: &Timestamps) -> Result<()> {
        let mtime = match times.last_modification.tv_nsec {
            UTIME_OMIT => return Ok(()),
            UTIME_NOW => (self.disk.changes() as i64, 0),
            nsec => (times.last_modification.tv_sec, nsec),
        };
        self.change(|_| Ok(Change::Touch { inode: self.inode, mtime }))
    }

    fn get_xattr(&self, path: &[u8], name: &str, value: &mut [u8]) -> Result<usize> {
        self.look(path, |node| fill(value, node.xattr(name).ok_or(Errno::NODATA)?))
    }

    fn list_xattrs(&self, path: &[u8], list: &mut [u8]) -> Result<usize> {
        self.look(path, |node| {
            let mut parts = node.xattrs.iter().flat_map(|(name, _)| [name.as_bytes(), b"\0"]);
            parts.try_fold(0, |at, part| Ok(at + fill(&mut list[at..], part)?))
        })
    }

    fn set_xattr(&self, path: &[u8], name: &str, value: &[u8], flags: XattrFlags) -> Result<()> {
        self.change(|image| {
            let inode = image.find(self.inode, path)?;
            check_namespace(&image.nodes[inode], name)?;
            match image.nodes[inode].xattr(name) {
                Some(_) if flags.contains(XattrFlags::CREATE) => Err(Errno::EXIST),
                None if flags.contains(XattrFlags::REPLACE) => Err(Errno::NODATA),
                _ => Ok(Change::Xattr { inode, name: name.to_owned(), value: Some(value.to_vec()) }),
            }
        })
    }

    fn remove_xattr(&self, path: &[u8], name: &str) -> Result<()> {
        self.change(|image| {
            let inode = image.find(self.inode, path)?;
            check_namespace(&image.nodes[inode], name)?;
            image.nodes[inode].xattr(name).ok_or(Errno::NODATA)?;
            Ok(Change::Xattr { inode, name: name.to_owned(), value: None })
        })
    }

    fn mkdir(&self, path: &[u8], mode: Mode) -> Result<()> {
        self.mknod(path, FileType::Directory, mode - Mode::SUID - Mode::SGID, 0)
    }

    fn mknod(&self, path: &[u8], kind: FileType, mode: Mode, device: u64) -> Result<()> {
        self.change(|image| Ok(make(Some(image.new_name(self.inode, path)?), kind, mode, device, &[])))
    }

    fn symlink(&self, path: &[u8], target: &[u8]) -> Result<()> {
        let mode = Mode::from_raw_mode(0o777);
        self.change(|image| {
            Ok(make(Some(image.new_name(self.inode, path)?), FileType::Symlink, mode, 0, target))
        })
    }

    fn read_link(&self, path: &[u8]) -> Result<Vec<u8>> {
        self.look(path, |node| node.kind().is_symlink().then(|| node.data.clone()).ok_or(Errno::INVAL))
    }

    fn link(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()> {
        self.change(|image| {
            let inode = image.find(self.inode, path)?;
            let name = image.new_name(self.other(to)?, to_path)?;
            match &image.nodes[inode] {
                node if node.kind().is_dir() => Err(Errno::PERM),
                node if node.names == 0 && node.parent.is_some() => Err(Errno::NOENT),
                _ => Ok(Change::Link(inode, name)),
            }
        })
    }

    fn rename(&self, path: &[u8], to: &dyn Descriptor, to_path: &[u8]) -> Result<()> {
        let mut disk = self.disk.lock();
        let image = &disk.image;
        let (old, moved) = image.name(self.inode, path)?;
        let (new, replaced) = image.name(self.other(to)?, to_path)?;
        let moved = moved.ok_or(Errno::NOENT)?;
        match replaced {
            _ if image.is_within(new.0, moved) => return Err(Errno::INVAL),
            Some(replaced) if replaced == moved => return Ok(()),
            Some(replaced) if image.is_within(old.0, replaced) => return Err(Errno::NOTEMPTY),
            Some(replaced) => check_removal(&image.nodes[replaced], image.nodes[moved].kind().is_dir())?,
            None => {}
        }
        disk.record(Change::Rename(old, new));
        Ok(())
    }

    fn unlink(&self, path: &[u8], flags: AtFlags) -> Result<()> {
        self.change(|image| {
            let (name, inode) = image.name(self.inode, path)?;
            check_removal(&image.nodes[inode.ok_or(Errno::NOENT)?], flags.contains(AtFlags::REMOVEDIR))?;
            Ok(Change::Unlink(name))
        })
    }

    fn list(&self, offset: u64, visit: &mut dyn FnMut(DirEntry<'_>) -> ControlFlow<()>) -> Result<()> {
        // The visitor may make system calls.
        let entries: Vec<_> = self.disk.inspect(|image| {
            let directory =
                Some(image.directory(self.inode)?).filter(|node| node.names > 0).ok_or(Errno::NOENT)?;
            let dots = [(&b"."[..], self.inode, 1), (b"..", directory.parent.unwrap_or(ROOT), 2)];
            let named = directory.entries.iter().map(|entry| (&*entry.name, entry.inode, entry.cookie));
            let rest = dots.into_iter().chain(named).filter(|(.., cookie)| *cookie > offset);
            Result::Ok(
                rest.map(|(name, inode, next)| (name.to_vec(), inode, image.nodes[inode].kind(), next))
                    .collect(),
            )
        })?;
        for (name, inode, kind, next) in entries {
            if visit(DirEntry { name: &name, ino: inode as u64 + 1, kind, next }).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn read(&self, offset: u64, size: usize) -> Result<Vec<u8>> {
        self.look(b"", |node| match node.data.get(offset as usize..).unwrap_or_default() {
            _ if self.flags.intersects(OFlags::WRONLY | OFlags::PATH) => Err(Errno::BADF),
            _ if node.kind().is_dir() => Err(Errno::ISDIR),
            rest => Ok(rest[..size.min(rest.len())].to_vec()),
        })
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<usize> {
        if !writes(self.flags) {
            return Err(Errno::BADF);
        }
        let offset = if self.flags.contains(OFlags::APPEND) { self.size() } else { offset } as usize;
        if !bytes.is_empty() {
            self.change(|_| Ok(Change::Write { file: self.inode, offset, bytes: bytes.to_vec() }))?;
        }
        if self.flags.intersects(OFlags::SYNC) {
            self.sync(SyncScope::Data)?;
        }
        Ok(bytes.len())
    }

    fn copy(&self, offset: u64, to: &dyn Descriptor, to_offset: u64, size: usize) -> Result<usize> {
        to.write(to_offset, &self.read(offset, size)?)
    }

    fn truncate(&self, size: u64) -> Result<()> {
        let change = Change::Truncate { file: self.inode, size: size as usize };
        self.change(|_| writes(self.flags).then_some(change).ok_or(Errno::INVAL))
    }

    fn allocate(&self, flags: FallocateFlags, offset: u64, size: u64) -> Result<()> {
        if !writes(self.flags) {
            return Err(Errno::BADF);
        }
        if !flags.contains(FallocateFlags::KEEP_SIZE) && offset + size > self.size() {
            self.truncate(offset + size)?;
        }
        let bytes = vec![0; size.min(self.size().saturating_sub(offset)) as usize];
        if flags.intersects(FallocateFlags::PUNCH_HOLE | FallocateFlags::ZERO_RANGE) && !bytes.is_empty() {
            self.disk.lock().record(Change::Write { file: self.inode, offset: offset as usize, bytes });
        }
        Ok(())
    }

    fn seek(&self, to: SeekFrom) -> Result<u64> {
        match to {
            SeekFrom::Data(offset) if offset < self.size() => Ok(offset),
            SeekFrom::Hole(offset) if offset < self.size() => Ok(self.size()),
            _ => Err(Errno::NXIO),
        }
    }

    fn sync(&self, what: SyncScope) -> Result<()> {
        if self.flags.contains(OFlags::PATH) {
            return Err(Errno::BADF);
        }
        self.disk.lock().sync((what != SyncScope::FileSystem).then_some(self.inode));
        Ok(())
    }
}
