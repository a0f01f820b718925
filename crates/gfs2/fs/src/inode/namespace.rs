//! Namespace operations: lookup, create, link, unlink, rename, and the deletion of unlinked inodes.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags};
use gfs2_format::directory::{NAME_BYTES_MAX, NewEntry, PAYLOAD_FORMAT};
use gfs2_format::{BlockKind, Inum, directory};
use rustix::io::Errno;
use zerocopy::big_endian::{U32, U64};

use super::acl::InheritedAcls;
use super::attributes::{Attributes, NewInode};
use crate::error::{Abort, Attempt};
use crate::glock::name::{LockMode, LockName};
use crate::inode::attributes::Inode;
use crate::inode::directory::Directory;
use crate::inode::xattr::Xattrs;
use crate::quota::charge::QuotaRecords;
use crate::rgrp::allocate::Allocator;
use crate::transaction::Transaction;

/// The behavior of `rename` when the destination name exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RenameMode {
    Replace,
    /// Fail with EEXIST (`RENAME_NOREPLACE`).
    NoReplace,
    /// Swap source and destination (`RENAME_EXCHANGE`).
    Exchange,
}

/// A name in the directory with the inode number `dir`.
#[derive(Clone, Copy, Debug)]
pub struct EntryName<'a> {
    pub dir: u64,
    pub name: &'a [u8],
}

impl<'a> EntryName<'a> {
    pub fn new(dir: u64, name: &'a [u8]) -> Self {
        Self { dir, name }
    }
}

const SETGID: u32 = 0o2000;

fn check_name(name: &[u8]) -> Attempt<()> {
    match name {
        b"" | b"." | b".." => Err(Abort::Refused(Errno::INVAL)),
        name if name.len() > NAME_BYTES_MAX => Err(Abort::Refused(Errno::NAMETOOLONG)),
        _ => Ok(()),
    }
}

/// Fails with EPERM if the inode is immutable or append-only.
fn check_mutable(dinode: &Dinode) -> Attempt<()> {
    let flags = dinode.flags();
    if flags.contains(Flags::IMMUTABLE) || flags.contains(Flags::APPEND_ONLY) {
        Err(Abort::Refused(Errno::PERM))
    } else {
        Ok(())
    }
}

/// The operations on names within an attempt. They keep directory entries and link counts in step.
pub(crate) struct DirectoryTree<'t, 'c> {
    tx: &'t mut Transaction<'c>,
}

impl<'t, 'c> DirectoryTree<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>) -> Self {
        Self { tx }
    }

    /// Resolves `name` in `dir`, requiring the iopen glock of the inode found.
    pub fn lookup(&mut self, dir: u64, name: &[u8]) -> Attempt<Attributes> {
        if name.len() > NAME_BYTES_MAX {
            return Err(Abort::Refused(Errno::NAMETOOLONG));
        }
        let found = Directory::new(self.tx, dir).find_entry(name)?.ok_or(Abort::Refused(Errno::NOENT))?;
        self.tx.require_iopen(found.inum.addr.get())?;
        Inode::new(self.tx, found.inum.addr.get()).attributes()
    }

    /// Returns the dinode of `dir` if it allows a change of entries: an addition if `adds` is set, otherwise
    /// a removal.
    fn mutable_directory(&mut self, dir: u64, adds: bool) -> Attempt<Dinode> {
        let dinode = Directory::new(self.tx, dir).dinode()?;
        let flags = dinode.flags();
        if flags.contains(Flags::IMMUTABLE) || !adds && flags.contains(Flags::APPEND_ONLY) {
            return Err(Abort::Refused(Errno::PERM));
        }
        if dinode.nlink == 0 { Err(Abort::Refused(Errno::NOENT)) } else { Ok(dinode) }
    }

    /// Allocates an inode and links it into `dir` as `name`.
    ///
    /// # Errors
    /// EEXIST, ENOSPC, EDQUOT, EMLINK, ENAMETOOLONG.
    pub fn create_inode(&mut self, dir: u64, name: &[u8], new: &NewInode<'_>) -> Attempt<Attributes> {
        check_name(name)?;
        let kind = FileType::from_mode(new.mode).ok_or(Abort::Refused(Errno::INVAL))?;
        let parent = self.mutable_directory(dir, true)?;
        if Directory::new(self.tx, dir).find_entry(name)?.is_some() {
            return Err(Abort::Refused(Errno::EXIST));
        }
        if new.target.len() >= self.tx.core.geometry.stuffed_bytes_max {
            return Err(Abort::Refused(Errno::NAMETOOLONG));
        }
        let inherits_group = parent.mode.get() & SETGID != 0;
        let gid = if inherits_group { parent.gid.get() } else { new.gid };
        let acls = if kind == FileType::Symlink {
            InheritedAcls::none(new.mode)
        } else {
            Xattrs::new(self.tx, dir).inherited_acls(new)?
        };
        let inherited_label = if new.label.is_some() { None } else { Xattrs::new(self.tx, dir).label()? };
        let mode = acls.mode | if inherits_group && kind == FileType::Directory { SETGID } else { 0 };

        let is_spread = kind == FileType::Directory
            && (parent.flags().contains(Flags::TOP_DIR) || dir == self.tx.core.root);
        let near = if is_spread { self.tx.core.rgrps.next_spread_goal() } else { parent.goal_meta.get() + 1 };
        let (ino, generation) = Allocator::new(self.tx).allocate_dinode(near)?;
        self.tx.require_glocks(&LockName::of_new_inode(ino))?;
        if !parent.flags().contains(Flags::SYSTEM) {
            QuotaRecords::new(self.tx).charge(new.uid, gid, 1)?;
        }
        let inum = Inum::new(generation, ino);
        self.write_dinode(inum, kind, &parent, &NewInode { mode, gid, ..*new })?;
        if kind == FileType::Directory {
            self.write_dot_entries(inum, parent.num)?;
            self.add_links(dir, 1)?;
        }
        Xattrs::new(self.tx, ino).set_inherited_acls(&acls)?;
        if let Some(label) = new.label.or(inherited_label.as_deref()) {
            Xattrs::new(self.tx, ino).init_label(label)?;
        }
        Directory::new(self.tx, dir).add_entry(&NewEntry::new(name, inum, kind.dirent_kind()))?;
        Inode::new(self.tx, ino).attributes()
    }

    fn write_dinode(
        &mut self,
        inum: Inum,
        kind: FileType,
        parent: &Dinode,
        new: &NewInode<'_>,
    ) -> Attempt<()> {
        let now = self.tx.now();
        let is_directory = kind == FileType::Directory;
        let stuffed = self.tx.core.geometry.stuffed_bytes_max as u64;
        let inherited =
            parent.flags().0 & (Flags::SYSTEM.0 | if is_directory { Flags::INHERIT_JDATA.0 } else { 0 });
        let is_journaled =
            is_directory || kind == FileType::Regular && parent.flags().contains(Flags::INHERIT_JDATA);
        let addr = inum.addr.get();
        self.tx.create(addr, BlockKind::Dinode)?;
        let block = self.tx.modify(addr, BlockKind::Dinode)?;
        block[DINODE_BYTES..][..new.target.len()].copy_from_slice(new.target);
        let (dinode, _) =
            <Dinode as zerocopy::FromBytes>::mut_from_prefix(block).expect("a block can hold a dinode");
        dinode.num = inum;
        dinode.mode = U32::new(new.mode);
        dinode.uid = U32::new(new.uid);
        dinode.gid = U32::new(new.gid);
        dinode.nlink = U32::new(if is_directory { 2 } else { 1 });
        dinode.size = U64::new(if is_directory { stuffed } else { new.target.len() as u64 });
        dinode.blocks = U64::new(1);
        dinode.set_atime(now);
        dinode.set_mtime(now);
        dinode.set_ctime(now);
        dinode.major = U32::new(new.device.major);
        dinode.minor = U32::new(new.device.minor);
        dinode.goal_meta = inum.addr;
        dinode.goal_data = inum.addr;
        dinode.generation = inum.formal_ino;
        dinode.flags = U32::new(inherited | if is_journaled { Flags::JDATA.0 } else { 0 });
        dinode.payload_format = U32::new(if is_directory { PAYLOAD_FORMAT } else { 0 });
        Ok(())
    }

    fn write_dot_entries(&mut self, own: Inum, parent: Inum) -> Attempt<()> {
        let (dinode, names) = self.tx.modify_dinode(own.addr.get())?;
        directory::clear(names);
        let kind = FileType::Directory.dirent_kind();
        for (at, name, inum) in [(0, &b"."[..], own), (0, b"..", parent)] {
            directory::insert(names, at, &NewEntry::new(name, inum, kind));
        }
        dinode.entries = U32::new(2);
        Ok(())
    }

    /// Adjusts an inode's link count, updates its ctime, and returns the new count.
    fn add_links(&mut self, ino: u64, change: i32) -> Attempt<u32> {
        let now = self.tx.now();
        let (dinode, _) = self.tx.modify_dinode(ino)?;
        let links = dinode.nlink.get().checked_add_signed(change).ok_or(Abort::Refused(Errno::MLINK))?;
        dinode.nlink = U32::new(links);
        dinode.set_ctime(now);
        Ok(links)
    }

    /// Creates the hard link `name` in `dir` to the inode `ino`.
    pub fn link(&mut self, ino: u64, dir: u64, name: &[u8]) -> Attempt<Attributes> {
        check_name(name)?;
        self.mutable_directory(dir, true)?;
        let dinode = self.tx.copy_of_dinode(ino)?;
        check_mutable(&dinode)?;
        let kind = dinode.file_type().ok_or(Abort::Refused(Errno::INVAL))?;
        if kind == FileType::Directory {
            return Err(Abort::Refused(Errno::PERM));
        }
        if dinode.nlink == 0 {
            return Err(Abort::Refused(Errno::NOENT));
        }
        if Directory::new(self.tx, dir).find_entry(name)?.is_some() {
            return Err(Abort::Refused(Errno::EXIST));
        }
        self.tx.require_iopen(ino)?;
        self.add_links(ino, 1)?;
        Directory::new(self.tx, dir).add_entry(&NewEntry::new(name, dinode.num, kind.dirent_kind()))?;
        Inode::new(self.tx, ino).attributes()
    }

    /// Removes `name` from `dir`, as rmdir if `is_directory` is set and as unlink otherwise. Returns the
    /// inode number and whether that was its last link.
    pub fn unlink(&mut self, dir: u64, name: &[u8], is_directory: bool) -> Attempt<(u64, bool)> {
        check_name(name)?;
        self.mutable_directory(dir, false)?;
        let found = Directory::new(self.tx, dir).find_entry(name)?.ok_or(Abort::Refused(Errno::NOENT))?;
        let ino = found.inum.addr.get();
        let dinode = self.tx.copy_of_dinode(ino)?;
        match (dinode.is_directory(), is_directory) {
            (true, false) => return Err(Abort::Refused(Errno::ISDIR)),
            (false, true) => return Err(Abort::Refused(Errno::NOTDIR)),
            _ => {}
        }
        check_mutable(&dinode)?;
        Directory::new(self.tx, dir).remove_entry(&found)?;
        Ok((ino, self.drop_link(dir, &dinode)?))
    }

    /// Updates link counts after an entry for `dinode` was removed from `dir`. Returns true if the inode is
    /// now unlinked.
    fn drop_link(&mut self, dir: u64, dinode: &Dinode) -> Attempt<bool> {
        let ino = dinode.num.addr.get();
        if dinode.is_directory() {
            if dinode.entries.get() > 2 {
                return Err(Abort::Refused(Errno::NOTEMPTY));
            }
            self.add_links(dir, -1)?;
            self.add_links(ino, -(dinode.nlink.get().min(i32::MAX as u32) as i32))?;
        } else if self.add_links(ino, -1)? > 0 {
            return Ok(false);
        }
        Allocator::new(self.tx).mark_unlinked(ino)?;
        Ok(true)
    }

    /// Returns whether `dir` is the directory `above` or lies in its subtree.
    fn is_descendant(&mut self, dir: u64, above: u64) -> Attempt<bool> {
        // A kernel node locks one ancestor at a time, and relies on this glock to keep them in place.
        self.tx.require_glocks(&[(LockName::RENAME, LockMode::Exclusive)])?;
        let mut at = dir;
        // Bound the walk, in case corruption has created a cycle.
        for _ in 0..1 << 20 {
            if at == above {
                return Ok(true);
            }
            let parent =
                Directory::new(self.tx, at).find_entry(b"..")?.map_or(at, |found| found.inum.addr.get());
            if parent == at {
                return Ok(false);
            }
            at = parent;
        }
        Err(Abort::Refused(Errno::LOOP))
    }

    /// Moves an entry. Returns the replaced inode if it lost its last link.
    pub fn rename(
        &mut self,
        from: EntryName<'_>,
        to: EntryName<'_>,
        how: RenameMode,
    ) -> Attempt<Option<u64>> {
        check_name(from.name)?;
        check_name(to.name)?;
        self.mutable_directory(from.dir, false)?;
        let existing = Directory::new(self.tx, to.dir).find_entry(to.name)?;
        let target = self.mutable_directory(to.dir, existing.is_none())?;
        let old =
            Directory::new(self.tx, from.dir).find_entry(from.name)?.ok_or(Abort::Refused(Errno::NOENT))?;
        let moved = self.tx.copy_of_dinode(old.inum.addr.get())?;
        check_mutable(&moved)?;
        let ino = moved.num.addr.get();
        if from.dir != to.dir && moved.is_directory() && self.is_descendant(to.dir, ino)? {
            return Err(Abort::Refused(Errno::INVAL));
        }
        match (existing, how) {
            (Some(_), RenameMode::NoReplace) => Err(Abort::Refused(Errno::EXIST)),
            (None, RenameMode::Exchange) => Err(Abort::Refused(Errno::NOENT)),
            (Some(other), _) if other.inum.addr == old.inum.addr => Ok(None),
            (Some(other), RenameMode::Exchange) => {
                let back = self.tx.copy_of_dinode(other.inum.addr.get())?;
                check_mutable(&back)?;
                if from.dir != to.dir
                    && back.is_directory()
                    && self.is_descendant(from.dir, back.num.addr.get())?
                {
                    return Err(Abort::Refused(Errno::INVAL));
                }
                Directory::new(self.tx, to.dir).replace_entry(&other, moved.num, old.kind)?;
                Directory::new(self.tx, from.dir).replace_entry(&old, back.num, other.kind)?;
                self.update_after_move(&moved, from.dir, to.dir)?;
                self.update_after_move(&back, to.dir, from.dir)?;
                Ok(None)
            }
            (Some(other), _) => {
                let replaced = self.tx.copy_of_dinode(other.inum.addr.get())?;
                check_mutable(&replaced)?;
                match (moved.is_directory(), replaced.is_directory()) {
                    (true, false) => return Err(Abort::Refused(Errno::NOTDIR)),
                    (false, true) => return Err(Abort::Refused(Errno::ISDIR)),
                    _ => {}
                }
                Directory::new(self.tx, to.dir).replace_entry(&other, moved.num, old.kind)?;
                let is_unlinked = self.drop_link(to.dir, &replaced)?;
                Directory::new(self.tx, from.dir).remove_entry(&old)?;
                self.update_after_move(&moved, from.dir, to.dir)?;
                Ok(is_unlinked.then_some(replaced.num.addr.get()))
            }
            (None, _) => {
                Directory::new(self.tx, from.dir).remove_entry(&old)?;
                Directory::new(self.tx, to.dir).add_entry(&NewEntry::new(to.name, moved.num, old.kind))?;
                self.update_after_move(&moved, from.dir, target.num.addr.get())?;
                Ok(None)
            }
        }
    }

    /// Updates a renamed inode's ctime. For a directory with a new parent, also updates `..` and both
    /// parents' link counts.
    fn update_after_move(&mut self, dinode: &Dinode, from: u64, to: u64) -> Attempt<()> {
        let ino = dinode.num.addr.get();
        if dinode.is_directory() && from != to {
            let parent = Directory::new(self.tx, to).dinode()?.num;
            let found = Directory::new(self.tx, ino).find_entry(b"..")?.ok_or(Abort::Refused(Errno::IO))?;
            Directory::new(self.tx, ino).replace_entry(&found, parent, FileType::Directory.dirent_kind())?;
            self.add_links(from, -1)?;
            self.add_links(to, 1)?;
        }
        self.add_links(ino, 0).map(drop)
    }
}
