//! Reads and changes the attributes in a dinode.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags, Timestamp};
use gfs2_format::resource_group::BlockState;
use rustix::io::Errno;
use zerocopy::big_endian::U32;

use crate::error::{Abort, AtBlock, Attempt};
use crate::inode::bmap::BlockMap;
use crate::inode::directory::Directory;
use crate::inode::xattr::Xattrs;
use crate::quota::charge::QuotaRecords;
use crate::rgrp::allocate::Allocator;
use crate::transaction::Transaction;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DeviceNumber {
    pub major: u32,
    pub minor: u32,
}

/// The attributes of an inode, as reported by stat(2).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Attributes {
    /// The inode number, which is the block address of the dinode.
    pub ino: u64,
    /// Distinguishes this inode from earlier ones with the same number.
    pub generation: u64,
    /// File type and permission bits, as in `st_mode`.
    pub mode: u32,
    pub nlink: u32,
    pub uid: u32,
    pub gid: u32,
    /// Zero unless the inode is a device node.
    pub device: DeviceNumber,
    pub size: u64,
    /// Number of file system blocks allocated to the inode, including metadata.
    pub blocks: u64,
    pub atime: Timestamp,
    pub mtime: Timestamp,
    pub ctime: Timestamp,
    /// The dinode flags: those of chattr(1), and internal ones.
    pub flags: Flags,
    pub has_xattrs: bool,
}

impl Attributes {
    /// Extracts the attributes from a validated dinode.
    pub fn of(dinode: &Dinode) -> Self {
        Self {
            ino: dinode.num.addr.get(),
            generation: dinode.num.formal_ino.get(),
            mode: dinode.mode.get(),
            nlink: dinode.nlink.get(),
            uid: dinode.uid.get(),
            gid: dinode.gid.get(),
            device: DeviceNumber { major: dinode.major.get(), minor: dinode.minor.get() },
            size: dinode.size.get(),
            blocks: dinode.blocks.get(),
            atime: dinode.atime(),
            mtime: dinode.mtime(),
            ctime: dinode.ctime(),
            flags: dinode.flags(),
            has_xattrs: dinode.eattr != 0,
        }
    }

    /// The file type, or `None` if the type bits of `mode` are invalid.
    pub fn file_type(&self) -> Option<FileType> {
        FileType::from_mode(self.mode)
    }

    /// Whether a read at the time `now` changes the access time: by the `relatime` rules, or always if `is_strict`.
    pub fn is_atime_due(&self, now: Timestamp, is_strict: bool) -> bool {
        let is_due = is_strict
            || self.atime <= self.mtime
            || self.atime <= self.ctime
            || now.s.saturating_sub(self.atime.s) >= RELATIME_SECONDS;
        is_due && !self.flags.contains(Flags::NO_ATIME)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct NewInode<'a> {
    /// The requested file type and permission bits, before the umask is applied.
    pub mode: u32,
    /// Permission bits to clear. Ignored if the parent directory has a default ACL.
    pub umask: u32,
    /// The user ID of the creating process.
    pub uid: u32,
    /// The group ID of the creating process. A setgid parent directory overrides it.
    pub gid: u32,
    /// Zero unless the inode is a device node.
    pub device: DeviceNumber,
    /// The target of a symbolic link; empty for other types.
    pub target: &'a [u8],
    /// The SELinux label. Without one, the inode gets that of its directory, as under a policy without transition rules.
    pub label: Option<&'a [u8]>,
}

/// The attributes that a `SETATTR` request changes, except for the size. `None` leaves an attribute
/// unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct AttributeChanges {
    /// The new permission bits. The file type bits are ignored.
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub atime: Option<Timestamp>,
    pub mtime: Option<Timestamp>,
    /// Inode flags (immutable, append-only) that would normally forbid an attribute change, but are
    /// disregarded for this one.
    pub ignored_flags: Flags,
}

/// With `relatime`, an access time at least this old is updated, as in the kernel.
const RELATIME_SECONDS: i64 = 86_400;

/// The dinode of one inode, within an attempt.
pub(crate) struct Inode<'t, 'c> {
    tx: &'t mut Transaction<'c>,
    ino: u64,
}

impl<'t, 'c> Inode<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>, ino: u64) -> Self {
        Self { tx, ino }
    }

    /// Returns the attributes. The inode must be allocated.
    pub fn attributes(&mut self) -> Attempt<Attributes> {
        Ok(Attributes::of(&self.tx.copy_of_dinode(self.ino)?))
    }

    /// Resolves the inode number of a file handle, requiring the inode's iopen glock. Fails with ESTALE unless a
    /// user's inode with a name is at that address.
    pub fn lookup_by_number(&mut self) -> Attempt<Attributes> {
        // The bitmap comes first, because the block may hold anything.
        if self.tx.core.rgrps.containing(self.ino).is_none()
            || Allocator::new(self.tx).block_state(self.ino)? != BlockState::Dinode
        {
            return Err(Abort::Refused(Errno::STALE));
        }
        let attributes = self.attributes()?;
        if attributes.flags.contains(Flags::SYSTEM) {
            return Err(Abort::Refused(Errno::STALE));
        }
        self.tx.require_iopen(self.ino)?;
        Ok(attributes)
    }

    /// Returns the target of a symbolic link, or fails with EINVAL for another file type.
    pub fn read_link(&mut self) -> Attempt<Vec<u8>> {
        let block = self.tx.dinode(self.ino)?;
        let dinode = Dinode::from_block(&block).at(self.ino)?;
        if dinode.file_type() != Some(FileType::Symlink) {
            return Err(Abort::Refused(Errno::INVAL));
        }
        Ok(block[DINODE_BYTES..][..dinode.size.get() as usize].to_vec())
    }

    /// Applies `changes`, transferring quota usage on a change of owner and updating the ACL on a change of
    /// mode.
    pub fn set_attributes(&mut self, changes: &AttributeChanges) -> Attempt<Attributes> {
        let before = self.tx.copy_of_dinode(self.ino)?;
        let flags = before.flags().without(changes.ignored_flags);
        if flags.contains(Flags::IMMUTABLE) || flags.contains(Flags::APPEND_ONLY) {
            return Err(Abort::Refused(Errno::PERM));
        }
        let uid = changes.uid.unwrap_or(before.uid.get());
        let gid = changes.gid.unwrap_or(before.gid.get());
        if (uid, gid) != (before.uid.get(), before.gid.get()) {
            let blocks = before.blocks.get() as i64;
            QuotaRecords::new(self.tx).charge(before.uid.get(), before.gid.get(), -blocks)?;
            QuotaRecords::new(self.tx).charge(uid, gid, blocks)?;
        }
        let now = self.tx.now();
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        if let Some(mode) = changes.mode {
            dinode.mode = U32::new(dinode.mode.get() & !0o7777 | mode & 0o7777);
        }
        dinode.uid = U32::new(uid);
        dinode.gid = U32::new(gid);
        if let Some(time) = changes.atime {
            dinode.set_atime(time);
        }
        if let Some(time) = changes.mtime {
            dinode.set_mtime(time);
        }
        dinode.set_ctime(now);
        if let Some(mode) = changes.mode {
            Xattrs::new(self.tx, self.ino).chmod_acl(mode)?;
        }
        self.attributes()
    }

    /// Updates the access time by the `relatime` rules, or always if `is_strict` is set. Returns whether it
    /// was updated.
    pub fn update_atime(&mut self, is_strict: bool) -> Attempt<bool> {
        let now = self.tx.now();
        if !self.attributes()?.is_atime_due(now, is_strict) || !self.tx.core.is_writable() {
            return Ok(false);
        }
        self.tx.modify_dinode(self.ino)?.0.set_atime(now);
        Ok(true)
    }

    /// Sets the dinode flags selected by `mask` to their values in `wanted`.
    pub fn set_flags(&mut self, wanted: Flags, mask: Flags) -> Attempt<()> {
        let before = self.tx.copy_of_dinode(self.ino)?;
        let flags = Flags(before.flags().0 & !mask.0 | wanted.0 & mask.0);
        if flags == before.flags() {
            return Ok(());
        }
        let changes_journaling = (flags.0 ^ before.flags().0) & Flags::JDATA.0 != 0;
        if changes_journaling && before.file_type() != Some(FileType::Regular) {
            return Err(Abort::Refused(Errno::OPNOTSUPP));
        }
        let now = self.tx.now();
        let (dinode, _) = self.tx.modify_dinode(self.ino)?;
        dinode.flags = U32::new(flags.0);
        dinode.set_ctime(now);
        Ok(())
    }

    /// Returns whether the bitmap marks the inode as unlinked.
    pub fn is_unlinked(&mut self) -> Attempt<bool> {
        Ok(Allocator::new(self.tx).block_state(self.ino)? == BlockState::Unlinked)
    }

    /// Frees a bounded part of an unlinked inode that no node has open. Returns true when nothing is left to
    /// free.
    pub fn free_inode(&mut self, steps: u32) -> Attempt<bool> {
        if !self.is_unlinked()? {
            return Ok(true);
        }
        let dinode = self.tx.copy_of_dinode(self.ino)?;
        if dinode.nlink != 0 {
            return Ok(true);
        }
        if dinode.is_directory() && !Directory::new(self.tx, self.ino).free_leaves(steps)? {
            return Ok(false);
        }
        if !Xattrs::new(self.tx, self.ino).free_xattrs(steps)?
            || BlockMap::new(self.tx, self.ino).free_range(0..u64::MAX, steps)? > 0
        {
            return Ok(false);
        }
        if !dinode.flags().contains(Flags::SYSTEM) {
            QuotaRecords::new(self.tx).charge(dinode.uid.get(), dinode.gid.get(), -1)?;
        }
        Allocator::new(self.tx).free_dinode(self.ino)?;
        self.tx.core.rgrps.reservations.remove(self.ino);
        Ok(true)
    }
}
