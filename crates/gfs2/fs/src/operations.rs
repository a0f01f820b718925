//! The public operations of a mounted file system, roughly one for each system call.

use std::ops::Range;

use gfs2_format::dinode::Flags;
use gfs2_format::xattr::Namespace;
use rustix::io::Errno;

use crate::directory::DirectoryEntry;
use crate::error::Error;
use crate::file::{ReadSegment, Seek};
use crate::file_system::FileSystem;
use crate::inode::{AttributeChanges, Attributes, NewInode, RenameMode};
use crate::io_lock::IoMode;
use crate::xattr::SetXattrMode;

/// Maximum number of pointer blocks that one transaction processes when freeing a file. Halved until it fits
/// the journal.
const FREE_STEPS_MAX: u32 = 64;

/// The size and usage of the file system, as reported by statfs(2).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Statistics {
    pub block_bytes: u32,
    /// Total number of allocatable blocks.
    pub blocks: u64,
    /// Number of free blocks.
    pub free: u64,
    /// Number of allocated inodes.
    pub inodes: u64,
}

impl FileSystem {
    /// Returns the inode number of the root directory.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn root(&self) -> Result<u64, Error> {
        Ok(self.core()?.root)
    }

    /// Returns the attributes of `ino`, which must be an allocated inode.
    ///
    /// # Errors
    /// If the file system has withdrawn, which makes every other operation fail too.
    pub fn attributes(&self, ino: u64) -> Result<Attributes, Error> {
        self.run(|tx| tx.attributes(ino))
    }

    /// Returns the attributes of the inode that an NFS file handle identifies by number and generation.
    ///
    /// # Errors
    /// ESTALE if that inode no longer exists.
    pub fn attributes_by_handle(&self, ino: u64, generation: u64) -> Result<Attributes, Error> {
        self.run(|tx| tx.attributes_by_handle(ino, generation))
    }

    /// Resolves `name` in the directory `dir` and returns the inode's attributes.
    ///
    /// # Errors
    /// ENOENT, ENOTDIR, ENAMETOOLONG.
    pub fn lookup(&self, dir: u64, name: &[u8]) -> Result<Attributes, Error> {
        self.run(|tx| tx.lookup(dir, name))
    }

    /// Lists a directory from the cookie `from`, including `.` and `..`. Returns at least `max` entries
    /// unless it reaches the end. The order is stable, so an entry that exists throughout a listing appears
    /// exactly once.
    ///
    /// # Errors
    /// ENOTDIR.
    pub fn list(&self, dir: u64, from: u64, max: usize) -> Result<Vec<DirectoryEntry>, Error> {
        self.run(|tx| tx.list(dir, from, max))
    }

    /// Lists a directory like `list`, with the attributes of every entry but `.` and `..`. The dinodes are
    /// read in one batch.
    ///
    /// # Errors
    /// ENOTDIR.
    pub fn list_with_attributes(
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
            tx.prefetch_inodes(&inodes)?;
            let with_attributes = entries.into_iter().map(|entry| {
                let inode = has_attributes(&entry).then(|| tx.attributes(entry.ino)).transpose()?;
                Ok((entry, inode))
            });
            with_attributes.collect()
        })
    }

    /// Creates an inode of the type in `new.mode` and links it into `dir` as `name`.
    ///
    /// # Errors
    /// EEXIST, ENOSPC, EDQUOT, EMLINK, ENAMETOOLONG; ENOENT if `dir` has been removed.
    pub fn create(&self, dir: u64, name: &[u8], new: &NewInode<'_>) -> Result<Attributes, Error> {
        self.run(|tx| tx.create_inode(dir, name, new))
    }

    /// Creates the hard link `name` in `dir` to the inode `ino`.
    ///
    /// # Errors
    /// EEXIST, ENOSPC; EPERM if `ino` is a directory.
    pub fn link(&self, ino: u64, dir: u64, name: &[u8]) -> Result<Attributes, Error> {
        self.run(|tx| tx.link(ino, dir, name))
    }

    /// Removes a directory entry. Returns the inode number and whether that was its last link; if so, call
    /// `delete_unlinked` once the inode is no longer open.
    ///
    /// # Errors
    /// ENOENT, EISDIR, ENOTDIR, ENOTEMPTY, EPERM.
    pub fn unlink(&self, dir: u64, name: &[u8], is_directory: bool) -> Result<(u64, bool), Error> {
        self.run(|tx| tx.unlink(dir, name, is_directory))
    }

    /// Moves an entry; `from` and `to` are pairs of directory and name. Returns the replaced inode if it lost
    /// its last link.
    ///
    /// # Errors
    /// ENOENT, EEXIST, ENOTEMPTY, EISDIR, ENOTDIR, ENOSPC; EINVAL for moving a directory into itself.
    pub fn rename(
        &self,
        from: (u64, &[u8]),
        to: (u64, &[u8]),
        how: RenameMode,
    ) -> Result<Option<u64>, Error> {
        self.run(|tx| tx.rename(from, to, how))
    }

    /// Returns the target of a symbolic link.
    ///
    /// # Errors
    /// EINVAL if `ino` is not a symbolic link.
    pub fn read_link(&self, ino: u64) -> Result<Vec<u8>, Error> {
        self.run(|tx| tx.read_link(ino))
    }

    /// Changes an inode's mode, owner or times, and returns the new attributes. Use `resize` to change the
    /// size.
    ///
    /// # Errors
    /// EPERM, EDQUOT.
    pub fn set_attributes(&self, ino: u64, changes: &AttributeChanges) -> Result<Attributes, Error> {
        self.run(|tx| tx.set_attributes(ino, changes))
    }

    /// Updates the access time after a read: once after each change and once a day (`relatime`), or always if
    /// `is_strict` is set. Returns whether it was updated, which it is not while read-only or frozen.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn update_atime(&self, ino: u64, is_strict: bool) -> Result<bool, Error> {
        self.run(|tx| tx.update_atime(ino, is_strict))
    }

    /// Sets the chattr(1) flags selected by `mask` to their values in `wanted`.
    ///
    /// # Errors
    /// EOPNOTSUPP for changing `JDATA` on anything but a regular file.
    pub fn set_flags(&self, ino: u64, wanted: Flags, mask: Flags) -> Result<(), Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        let leaves_journal = mask.contains(Flags::JDATA)
            && !wanted.contains(Flags::JDATA)
            && self.attributes(ino)?.flags.contains(Flags::JDATA);
        if leaves_journal {
            // Data now bypasses the journal, so no older copy may remain there for a replay to restore.
            self.flush_and_checkpoint()?;
        }
        self.run(|tx| {
            if leaves_journal {
                tx.evict_journaled_data(ino)?;
            }
            tx.set_flags(ino, wanted, mask)
        })
    }

    /// Reads file data at `offset` into `into`, and returns the number of bytes read.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        let _guard = self.lock_inode(ino, IoMode::Shared)?;
        self.read_locked(ino, offset, into)
    }

    pub(crate) fn read_locked(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        let mut rest = into;
        let mut done = 0;
        for segment in self.run(|tx| tx.plan_read(ino, offset, rest.len()))? {
            let len = match &segment {
                ReadSegment::Bytes(bytes) => bytes.len(),
                ReadSegment::Disk { len, .. } | ReadSegment::Zeroes(len) => *len,
            };
            let (here, more) = std::mem::take(&mut rest).split_at_mut(len);
            match segment {
                ReadSegment::Bytes(bytes) => here.copy_from_slice(&bytes),
                ReadSegment::Disk { offset, .. } => self.device.read_at(here, offset)?,
                ReadSegment::Zeroes(_) => here.fill(0),
            }
            (rest, done) = (more, done + len);
        }
        Ok(done)
    }

    /// Writes all of `payload` at `offset`. There are no short writes.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG or EPERM, in which case nothing was written.
    pub fn write(&self, ino: u64, offset: u64, payload: &[u8]) -> Result<(), Error> {
        if payload.is_empty() {
            return Ok(());
        }
        let _guard = self.lock_inode_for_write(ino)?;
        self.write_locked(ino, offset, payload)
    }

    fn write_locked(&self, ino: u64, offset: u64, payload: &[u8]) -> Result<(), Error> {
        self.finish_truncate(ino)?;
        self.run_with(payload, |tx| tx.plan_write(ino, offset, payload))
    }

    /// Atomically appends all of `payload` to the file, and returns the offset at which it was written.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG or EPERM, in which case nothing was written.
    pub fn append(&self, ino: u64, payload: &[u8]) -> Result<u64, Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        let end = self.attributes(ino)?.size;
        self.write_locked(ino, end, payload).map(|()| end)
    }

    /// Drops the inode's block reservation. Call it when the file is closed.
    pub fn release_reservation(&self, ino: u64) {
        if let Ok(mut core) = self.core() {
            core.rgrps.reservations.remove(ino);
        }
    }

    /// Truncates or extends a file to `size` bytes.
    ///
    /// # Errors
    /// EFBIG, EPERM, ENOSPC.
    pub fn resize(&self, ino: u64, size: u64) -> Result<Attributes, Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        self.finish_truncate(ino)?;
        self.run(|tx| tx.resize(ino, size))?;
        self.finish_truncate(ino)?;
        self.attributes(ino)
    }

    /// Frees the blocks beyond the end of a file with the `TRUNCATING` flag. Also completes a truncation that
    /// a crash interrupted.
    fn finish_truncate(&self, ino: u64) -> Result<(), Error> {
        let attributes = self.attributes(ino)?;
        if !attributes.flags.contains(Flags::TRUNCATING) {
            return Ok(());
        }
        self.free_range(ino, self.geometry.blocks(attributes.size)..u64::MAX)?;
        self.run(|tx| tx.end_truncate(ino))
    }

    fn free_range(&self, ino: u64, range: Range<u64>) -> Result<(), Error> {
        let mut end = range.end;
        while end > range.start {
            end = self.in_steps(|steps| self.run(|tx| tx.free_range(ino, range.start..end, steps)))?;
        }
        Ok(())
    }

    /// Runs `operation` with the largest step count that fits into the journal.
    fn in_steps<T>(&self, mut operation: impl FnMut(u32) -> Result<T, Error>) -> Result<T, Error> {
        let mut steps = FREE_STEPS_MAX;
        loop {
            match operation(steps) {
                Err(Error::Refused(Errno::NOBUFS)) if steps > 1 => steps /= 2,
                result => return result,
            }
        }
    }

    /// Allocates zeroed blocks for the holes in a byte range (fallocate(2)), extending the file unless
    /// `keeps_size` is set.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG, EPERM.
    pub fn allocate(&self, ino: u64, range: Range<u64>, keeps_size: bool) -> Result<(), Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        self.finish_truncate(ino)?;
        let mut start = range.start;
        while start < range.end {
            start = self.run(|tx| tx.preallocate(ino, start..range.end, keeps_size))?;
        }
        Ok(())
    }

    /// Deallocates a byte range of a file, which then reads as zeroes. The size does not change.
    ///
    /// # Errors
    /// EPERM.
    pub fn punch_hole(&self, ino: u64, range: Range<u64>) -> Result<(), Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        let blocks = self.run(|tx| tx.begin_punch_hole(ino, range.clone()))?;
        self.free_range(ino, blocks)
    }

    /// Returns the offset of the next data or hole at or after `offset`.
    ///
    /// # Errors
    /// ENXIO if `offset` is at or beyond the end of the file, or no data follows.
    pub fn seek(&self, ino: u64, offset: u64, wanted: Seek) -> Result<u64, Error> {
        let _guard = self.lock_inode(ino, IoMode::Shared)?;
        self.run(|tx| tx.seek(ino, offset, wanted))
    }

    /// Returns the value of an extended attribute. `name` excludes the namespace prefix.
    ///
    /// # Errors
    /// ENODATA if the attribute does not exist.
    pub fn xattr(&self, ino: u64, space: Namespace, name: &[u8]) -> Result<Vec<u8>, Error> {
        self.run(|tx| tx.xattr(ino, space, name))?.ok_or(Error::Refused(Errno::NODATA))
    }

    /// Lists the names of an inode's extended attributes, including their namespace prefixes.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn xattr_names(&self, ino: u64) -> Result<Vec<Vec<u8>>, Error> {
        self.run(|tx| tx.xattr_names(ino))
    }

    /// Creates or replaces an extended attribute. Setting the access ACL also updates the mode.
    ///
    /// # Errors
    /// EEXIST, ENODATA, ERANGE, ENOSPC, EPERM.
    pub fn set_xattr(
        &self,
        ino: u64,
        space: Namespace,
        name: &[u8],
        value: &[u8],
        how: SetXattrMode,
    ) -> Result<(), Error> {
        self.run(|tx| tx.set_xattr(ino, space, name, value, how))
    }

    /// Removes an extended attribute and frees the blocks of its value.
    ///
    /// # Errors
    /// ENODATA, EPERM.
    pub fn remove_xattr(&self, ino: u64, space: Namespace, name: &[u8]) -> Result<(), Error> {
        self.run(|tx| tx.remove_xattr(ino, space, name))
    }

    /// Frees an unlinked inode that is not open on this node; an inode that has links is left unchanged.
    /// Returns false if another node still references it, in which case call again after `lock_granted`.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn delete_unlinked(&self, ino: u64) -> Result<bool, Error> {
        let Some(iopen) = self.try_lock_iopen_exclusive(ino)? else { return Ok(false) };
        let guard = self.lock_inode_for_write(ino)?;
        while !self.in_steps(|steps| self.run(|tx| tx.free_inode(ino, steps)))? {}
        drop(guard);
        drop(iopen);
        self.release_iopen(ino)?;
        Ok(true)
    }

    /// Returns the unlinked inodes of the next resource group not yet scanned, or `None` once all are
    /// scanned. Such inodes are still open, or were left by a failed node.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn scan_next_rgrp_for_unlinked(&self) -> Result<Option<Vec<u64>>, Error> {
        let Some(group) = self.core()?.rgrps.next_unscanned() else { return Ok(None) };
        self.run(|tx| tx.unlinked_inodes(group)).map(Some)
    }

    /// Returns the usage counters, including this node's changes. Other nodes' changes appear only after a
    /// statfs sync.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn statfs(&self) -> Result<Statistics, Error> {
        let statfs = self.core()?.statfs;
        let sum = |one: zerocopy::big_endian::I64, other: zerocopy::big_endian::I64| {
            (one.get() + other.get()).max(0) as u64
        };
        let blocks = sum(statfs.master.total, statfs.local.total);
        Ok(Statistics {
            block_bytes: self.geometry.block.bytes() as u32,
            blocks,
            free: sum(statfs.master.free, statfs.local.free).min(blocks),
            inodes: sum(statfs.master.dinodes, statfs.local.dinodes),
        })
    }
}
