//! What can be done with a mounted file system, one function for each system call.

use std::ops::Range;

use gfs2_format::attribute::Namespace;
use gfs2_format::dinode::Flags;
use rustix::io::Errno;

use crate::directory::DirectoryEntry;
use crate::file::{Piece, Seek};
use crate::file_system::FileSystem;
use crate::glock::Mode;
use crate::inode::{Attributes, Changes, NewInode, Renaming};
use crate::stop::Error;
use crate::xattr::Setting;

/// Blocks of pointers that one transaction goes through when it frees a file; fewer if the journal is too small for that.
const STEPS: u32 = 64;

/// Totals, as `statfs` tells them, in blocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Totals {
    /// Bytes of a block.
    pub block_bytes: u32,
    /// Blocks that files can have.
    pub blocks: u64,
    /// Free ones.
    pub free: u64,
    /// Inodes.
    pub inodes: u64,
}

impl FileSystem {
    /// The directory that is mounted.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn root(&self) -> Result<u64, Error> {
        Ok(self.core()?.root)
    }

    /// An inode's attributes.
    ///
    /// # Errors
    /// If the file system withdraws, or had; so does every function here.
    pub fn attributes(&self, ino: u64) -> Result<Attributes, Error> {
        self.run(|tx| tx.attributes(ino))
    }

    /// An inode by its number and generation.
    ///
    /// # Errors
    /// ESTALE where it is gone.
    pub fn attributes_of(&self, ino: u64, generation: u64) -> Result<Attributes, Error> {
        self.run(|tx| tx.attributes_of(ino, generation))
    }

    /// The inode that has a name.
    ///
    /// # Errors
    /// ENOENT, ENOTDIR, ENAMETOOLONG.
    pub fn lookup(&self, dir: u64, name: &[u8]) -> Result<Attributes, Error> {
        self.run(|tx| tx.lookup(dir, name))
    }

    /// Names of a directory from a place on, `.` and `..` among them, in an order that does not change: at least `max` of them
    /// if there are so many. A name that is there all the time comes exactly once.
    ///
    /// # Errors
    /// ENOTDIR.
    pub fn list(&self, dir: u64, from: u64, max: usize) -> Result<Vec<DirectoryEntry>, Error> {
        self.run(|tx| tx.list(dir, from, max))
    }

    /// The same with attributes, which are read side by side; `.` and `..` have none.
    ///
    /// # Errors
    /// ENOTDIR.
    pub fn list_inodes(
        &self,
        dir: u64,
        from: u64,
        max: usize,
    ) -> Result<Vec<(DirectoryEntry, Option<Attributes>)>, Error> {
        let has_attributes = |entry: &DirectoryEntry| !matches!(&entry.name[..], b"." | b"..");
        self.run(|tx| {
            let entries = tx.list(dir, from, max)?;
            let inodes: Vec<u64> =
                entries.iter().filter(|entry| has_attributes(entry)).map(|entry| entry.ino).collect();
            tx.introduce_all(&inodes)?;
            let with_attributes = entries.into_iter().map(|entry| {
                let inode = has_attributes(&entry).then(|| tx.attributes(entry.ino)).transpose()?;
                Ok((entry, inode))
            });
            with_attributes.collect()
        })
    }

    /// Makes a file, directory, device, pipe, socket or symbolic link, as `new.mode` says.
    ///
    /// # Errors
    /// EEXIST, ENOSPC, EDQUOT, EMLINK, ENAMETOOLONG, ENOENT in a directory that is gone.
    pub fn create(&self, dir: u64, name: &[u8], new: &NewInode<'_>) -> Result<Attributes, Error> {
        self.run(|tx| tx.create_inode(dir, name, new))
    }

    /// Gives an inode another name.
    ///
    /// # Errors
    /// EEXIST, ENOSPC, EPERM for a directory.
    pub fn link(&self, ino: u64, dir: u64, name: &[u8]) -> Result<Attributes, Error> {
        self.run(|tx| tx.link(ino, dir, name))
    }

    /// Removes a name. Gives the inode, and whether that was its last name: then `free` is to be called when nobody has it open.
    ///
    /// # Errors
    /// ENOENT, EISDIR, ENOTDIR, ENOTEMPTY, EPERM.
    pub fn unlink(&self, dir: u64, name: &[u8], is_directory: bool) -> Result<(u64, bool), Error> {
        self.run(|tx| tx.unlink(dir, name, is_directory))
    }

    /// Renames. Gives the inode that lost its last name by that, if one did.
    ///
    /// # Errors
    /// ENOENT, EEXIST, ENOTEMPTY, EISDIR, ENOTDIR, EINVAL for a directory into itself, ENOSPC.
    pub fn rename(&self, from: (u64, &[u8]), to: (u64, &[u8]), how: Renaming) -> Result<Option<u64>, Error> {
        self.run(|tx| tx.rename(from, to, how))
    }

    /// What a symbolic link leads to.
    ///
    /// # Errors
    /// EINVAL for anything else.
    pub fn read_link(&self, ino: u64) -> Result<Vec<u8>, Error> {
        self.run(|tx| tx.read_link(ino))
    }

    /// Changes attributes; the size is `resize`'s.
    ///
    /// # Errors
    /// EPERM, EDQUOT.
    pub fn set_attributes(&self, ino: u64, changes: &Changes) -> Result<Attributes, Error> {
        self.run(|tx| tx.set_attributes(ino, changes))
    }

    /// Notes that somebody reads an inode, as `relatime` has it: once after a change, and once a day. `is_each`: every time
    /// (`strictatime`). Gives whether it was noted; where nothing can be written now, it is not.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn note_access(&self, ino: u64, is_each: bool) -> Result<bool, Error> {
        self.run(|tx| tx.note_access(ino, is_each))
    }

    /// Sets `chattr`'s flags that are in `mask`.
    ///
    /// # Errors
    /// EOPNOTSUPP for `JDATA` of what is no file.
    pub fn set_flags(&self, ino: u64, wanted: Flags, mask: Flags) -> Result<(), Error> {
        let _held = self.hold_to_change(ino)?;
        let leaves_journal = mask.has(Flags::JDATA)
            && !wanted.has(Flags::JDATA)
            && self.attributes(ino)?.flags.has(Flags::JDATA);
        if leaves_journal {
            // No replay may put back what is written past the journal from now on.
            self.empty_journal()?;
        }
        self.run(|tx| {
            if leaves_journal {
                tx.drop_data(ino)?;
            }
            tx.set_flags(ino, wanted, mask)
        })
    }

    /// Fills `into` with a file's bytes from `offset` on; gives how many there were.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        let _held = self.hold(ino, Mode::Shared)?;
        self.read_held(ino, offset, into)
    }

    pub(crate) fn read_held(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        let mut rest = into;
        let mut done = 0;
        for piece in self.run(|tx| tx.plan_read(ino, offset, rest.len()))? {
            let len = match &piece {
                Piece::Bytes(bytes) => bytes.len(),
                Piece::Disk { len, .. } | Piece::Zeroes(len) => *len,
            };
            let (here, more) = std::mem::take(&mut rest).split_at_mut(len);
            match piece {
                Piece::Bytes(bytes) => here.copy_from_slice(&bytes),
                Piece::Disk { offset, .. } => self.device.read_at(here, offset)?,
                Piece::Zeroes(_) => here.fill(0),
            }
            (rest, done) = (more, done + len);
        }
        Ok(done)
    }

    /// Writes all of `payload`.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG, EPERM: then nothing was written.
    pub fn write(&self, ino: u64, offset: u64, payload: &[u8]) -> Result<(), Error> {
        if payload.is_empty() {
            return Ok(());
        }
        let _held = self.hold_to_change(ino)?;
        self.write_held(ino, offset, payload)
    }

    fn write_held(&self, ino: u64, offset: u64, payload: &[u8]) -> Result<(), Error> {
        self.finish_cut(ino)?;
        self.run_with(payload, |tx| tx.plan_write(ino, offset, payload))
    }

    /// Writes all of `payload` behind the last byte, and says where that was.
    ///
    /// # Errors
    /// As `write`.
    pub fn append(&self, ino: u64, payload: &[u8]) -> Result<u64, Error> {
        let _held = self.hold_to_change(ino)?;
        let end = self.attributes(ino)?.size;
        self.write_held(ino, end, payload).map(|()| end)
    }

    /// Somebody has closed a file: blocks that were kept for it are anybody's.
    pub fn closed(&self, ino: u64) {
        if let Ok(mut core) = self.core() {
            core.groups.reservations.drop_of(ino);
        }
    }

    /// Sets a file's length.
    ///
    /// # Errors
    /// EFBIG, EPERM, ENOSPC.
    pub fn resize(&self, ino: u64, size: u64) -> Result<Attributes, Error> {
        let _held = self.hold_to_change(ino)?;
        self.finish_cut(ino)?;
        self.run(|tx| tx.resize(ino, size))?;
        self.finish_cut(ino)?;
        self.attributes(ino)
    }

    /// Frees what is beyond the end of a file that was made shorter, also by a node that died over it.
    fn finish_cut(&self, ino: u64) -> Result<(), Error> {
        let attributes = self.attributes(ino)?;
        if !attributes.flags.has(Flags::TRUNCATING) {
            return Ok(());
        }
        self.free_range(ino, self.geometry.blocks(attributes.size)..u64::MAX)?;
        self.run(|tx| tx.end_cut(ino))
    }

    fn free_range(&self, ino: u64, range: Range<u64>) -> Result<(), Error> {
        let mut end = range.end;
        while end > range.start {
            end = self.in_steps(|steps| self.run(|tx| tx.free_range(ino, range.start..end, steps)))?;
        }
        Ok(())
    }

    /// Does as much at once as the journal has room for.
    fn in_steps<T>(&self, mut operation: impl FnMut(u32) -> Result<T, Error>) -> Result<T, Error> {
        let mut steps = STEPS;
        loop {
            match operation(steps) {
                Err(Error::Refused(Errno::NOBUFS)) if steps > 1 => steps /= 2,
                result => return result,
            }
        }
    }

    /// Gives a part of a file places on the disk.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG, EPERM.
    pub fn allocate(&self, ino: u64, range: Range<u64>, keeps_size: bool) -> Result<(), Error> {
        let _held = self.hold_to_change(ino)?;
        self.finish_cut(ino)?;
        let mut start = range.start;
        while start < range.end {
            start = self.run(|tx| tx.preallocate(ino, start..range.end, keeps_size))?;
        }
        Ok(())
    }

    /// Makes a part of a file a hole.
    ///
    /// # Errors
    /// EPERM.
    pub fn punch_hole(&self, ino: u64, range: Range<u64>) -> Result<(), Error> {
        let _held = self.hold_to_change(ino)?;
        let blocks = self.run(|tx| tx.begin_hole(ino, range.clone()))?;
        self.free_range(ino, blocks)
    }

    /// Where the next data or the next hole of a file begins.
    ///
    /// # Errors
    /// ENXIO beyond the end.
    pub fn seek(&self, ino: u64, offset: u64, wanted: Seek) -> Result<u64, Error> {
        let _held = self.hold(ino, Mode::Shared)?;
        self.run(|tx| tx.seek(ino, offset, wanted))
    }

    /// An extended attribute's value.
    ///
    /// # Errors
    /// ENODATA.
    pub fn xattr(&self, ino: u64, space: Namespace, name: &[u8]) -> Result<Vec<u8>, Error> {
        self.run(|tx| tx.xattr(ino, space, name))?.ok_or(Error::Refused(Errno::NODATA))
    }

    /// Whole names of all extended attributes.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn xattr_names(&self, ino: u64) -> Result<Vec<Vec<u8>>, Error> {
        self.run(|tx| tx.xattr_names(ino))
    }

    /// Sets an extended attribute.
    ///
    /// # Errors
    /// EEXIST, ENODATA, ERANGE, ENOSPC, EPERM.
    pub fn set_xattr(
        &self,
        ino: u64,
        space: Namespace,
        name: &[u8],
        value: &[u8],
        how: Setting,
    ) -> Result<(), Error> {
        self.run(|tx| tx.set_xattr(ino, space, name, value, how))
    }

    /// Removes an extended attribute.
    ///
    /// # Errors
    /// ENODATA, EPERM.
    pub fn remove_xattr(&self, ino: u64, space: Namespace, name: &[u8]) -> Result<(), Error> {
        self.run(|tx| tx.remove_xattr(ino, space, name))
    }

    /// Frees an inode that has no name, which nobody on this node has open. An inode that has one is left as it is. False: somebody on another
    /// node knows it still; this is to be called again when `granted` was.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn free(&self, ino: u64) -> Result<bool, Error> {
        let Some(taken) = self.take_nameless(ino)? else { return Ok(false) };
        let held = self.hold_to_change(ino)?;
        while !self.in_steps(|steps| self.run(|tx| tx.free_inode(ino, steps)))? {}
        drop(held);
        drop(taken);
        self.leave_nameless(ino)?;
        Ok(true)
    }

    /// Inodes of one more resource group that have no name: they are open, or were when their node died, and nobody has freed them. None when all groups
    /// were looked through.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn next_nameless(&self) -> Result<Option<Vec<u64>>, Error> {
        let Some(group) = self.core()?.groups.next_unswept() else { return Ok(None) };
        self.run(|tx| tx.unlinked(group)).map(Some)
    }

    /// Totals.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn totals(&self) -> Result<Totals, Error> {
        let statfs = self.core()?.statfs;
        let sum = |one: zerocopy::big_endian::I64, other: zerocopy::big_endian::I64| {
            (one.get() + other.get()).max(0) as u64
        };
        let blocks = sum(statfs.master.total, statfs.local.total);
        Ok(Totals {
            block_bytes: self.geometry.block.bytes() as u32,
            blocks,
            free: sum(statfs.master.free, statfs.local.free).min(blocks),
            inodes: sum(statfs.master.dinodes, statfs.local.dinodes),
        })
    }
}
