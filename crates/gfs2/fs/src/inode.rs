//! Inodes and their names.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags, Timestamp};
use gfs2_format::directory::{self, NAME_BYTES_MAX, NewEntry, PAYLOAD_FORMAT};
use gfs2_format::resource_group::BlockState;
use gfs2_format::{BlockKind, Inum};
use rustix::io::Errno;
use zerocopy::big_endian::{U32, U64};

use crate::acl;
use crate::stop::{At, Attempt, Stop};
use crate::transaction::Transaction;

/// What `stat` tells of an inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Attributes {
    /// Its number: the address of its dinode.
    pub ino: u64,
    /// Tells it from earlier inodes with this number.
    pub generation: u64,
    /// Type and permissions, as `st_mode`.
    pub mode: u32,
    /// Names.
    pub nlink: u32,
    /// Owner.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Major and minor number of a device.
    pub device: (u32, u32),
    /// Bytes.
    pub size: u64,
    /// Blocks of the file system that belong to it.
    pub blocks: u64,
    /// Last read.
    pub atime: Timestamp,
    /// Last change of content.
    pub mtime: Timestamp,
    /// Last change of anything.
    pub ctime: Timestamp,
    /// `chattr`'s, and the file system's own.
    pub flags: Flags,
    /// Whether it has extended attributes.
    pub has_xattrs: bool,
}

impl Attributes {
    /// From a dinode that was checked.
    pub fn of(dinode: &Dinode) -> Self {
        Self {
            ino: dinode.num.addr.get(),
            generation: dinode.num.formal_ino.get(),
            mode: dinode.mode.get(),
            nlink: dinode.nlink.get(),
            uid: dinode.uid.get(),
            gid: dinode.gid.get(),
            device: (dinode.major.get(), dinode.minor.get()),
            size: dinode.size.get(),
            blocks: dinode.blocks.get(),
            atime: dinode.atime(),
            mtime: dinode.mtime(),
            ctime: dinode.ctime(),
            flags: dinode.flags(),
            has_xattrs: dinode.eattr != 0,
        }
    }

    /// What it is.
    pub fn file_type(&self) -> Option<FileType> {
        FileType::of_mode(self.mode)
    }
}

/// An inode to be.
#[derive(Clone, Copy, Debug)]
pub struct NewInode<'a> {
    /// Type and permissions, as asked for.
    pub mode: u32,
    /// Permissions that are not given, unless the directory has an access list for what is new in it.
    pub umask: u32,
    /// Who makes it.
    pub uid: u32,
    /// The group of who makes it.
    pub gid: u32,
    /// Major and minor number of a device.
    pub device: (u32, u32),
    /// What a symbolic link leads to.
    pub target: &'a [u8],
}

/// What `SETATTR` changes of an inode, the size excepted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Changes {
    /// Permissions; the type stays.
    pub mode: Option<u32>,
    /// Owner.
    pub uid: Option<u32>,
    /// Group.
    pub gid: Option<u32>,
    /// Last read.
    pub atime: Option<Timestamp>,
    /// Last change of content.
    pub mtime: Option<Timestamp>,
    /// Last change of anything; otherwise it is now.
    pub ctime: Option<Timestamp>,
    /// Flags of `chattr` that do not forbid it.
    pub despite: Flags,
}

/// How `rename` treats a name that is there already.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Renaming {
    /// It is replaced.
    Replace,
    /// EEXIST (`RENAME_NOREPLACE`).
    NoReplace,
    /// The two change places (`RENAME_EXCHANGE`).
    Exchange,
}

const SET_GROUP: u32 = 0o2000;

/// With `relatime`, a time of access that is so old is outdated, as the kernel has it.
const RELATIVE_S: i64 = 86_400;

fn check_name(name: &[u8]) -> Attempt<()> {
    match name {
        b"" | b"." | b".." => Err(Stop::Refused(Errno::INVAL)),
        name if name.len() > NAME_BYTES_MAX => Err(Stop::Refused(Errno::NAMETOOLONG)),
        _ => Ok(()),
    }
}

/// Nothing may be done to what may not change.
fn check_mutable(dinode: &Dinode) -> Attempt<()> {
    let flags = dinode.flags();
    if flags.has(Flags::IMMUTABLE) || flags.has(Flags::APPEND_ONLY) {
        Err(Stop::Refused(Errno::PERM))
    } else {
        Ok(())
    }
}

impl Transaction<'_> {
    fn copy_of_dinode(&mut self, ino: u64) -> Attempt<Dinode> {
        let block = self.dinode(ino)?;
        Dinode::of(&block).at(ino).copied()
    }

    /// An inode that still exists.
    pub fn attributes(&mut self, ino: u64) -> Attempt<Attributes> {
        Ok(Attributes::of(&self.copy_of_dinode(ino)?))
    }

    /// An inode by its number and generation, as a network file system names it.
    pub fn attributes_of(&mut self, ino: u64, generation: u64) -> Attempt<Attributes> {
        let is_dinode = self.core.groups.of(ino).is_some() && self.block_state(ino)? == BlockState::Dinode;
        let attributes =
            if is_dinode { self.attributes(ino)? } else { return Err(Stop::Refused(Errno::STALE)) };
        let is_same = generation == attributes.generation && !attributes.flags.has(Flags::SYSTEM);
        if is_same { Ok(attributes) } else { Err(Stop::Refused(Errno::STALE)) }
    }

    /// The inode of a name.
    pub fn lookup(&mut self, dir: u64, name: &[u8]) -> Attempt<Attributes> {
        if name.len() > NAME_BYTES_MAX {
            return Err(Stop::Refused(Errno::NAMETOOLONG));
        }
        let found = self.find_name(dir, name)?.ok_or(Stop::Refused(Errno::NOENT))?;
        self.introduce(found.inum.addr.get())?;
        self.attributes(found.inum.addr.get())
    }

    /// A directory that may get or lose names.
    fn open_directory(&mut self, dir: u64, adds: bool) -> Attempt<Dinode> {
        let dinode = self.directory(dir)?;
        let flags = dinode.flags();
        if flags.has(Flags::IMMUTABLE) || !adds && flags.has(Flags::APPEND_ONLY) {
            return Err(Stop::Refused(Errno::PERM));
        }
        if dinode.nlink == 0 { Err(Stop::Refused(Errno::NOENT)) } else { Ok(dinode) }
    }

    /// Makes an inode and gives it a name.
    ///
    /// # Errors
    /// EEXIST, ENOSPC, EDQUOT, EMLINK, ENAMETOOLONG.
    pub fn create_inode(&mut self, dir: u64, name: &[u8], new: &NewInode<'_>) -> Attempt<Attributes> {
        check_name(name)?;
        let kind = FileType::of_mode(new.mode).ok_or(Stop::Refused(Errno::INVAL))?;
        let parent = self.open_directory(dir, true)?;
        if self.find_name(dir, name)?.is_some() {
            return Err(Stop::Refused(Errno::EXIST));
        }
        if new.target.len() >= self.core.geometry.stuffed_bytes_max {
            return Err(Stop::Refused(Errno::NAMETOOLONG));
        }
        let inherits_group = parent.mode.get() & SET_GROUP != 0;
        let gid = if inherits_group { parent.gid.get() } else { new.gid };
        let lists = if kind == FileType::Symlink {
            acl::Inherited::none(new.mode)
        } else {
            self.inherited(dir, new)?
        };
        let mode = lists.mode | if inherits_group && kind == FileType::Directory { SET_GROUP } else { 0 };

        let is_spread =
            kind == FileType::Directory && (parent.flags().has(Flags::TOP_DIR) || dir == self.core.root);
        let near = if is_spread { self.core.groups.spread() } else { parent.goal_meta.get() + 1 };
        let (ino, generation) = self.allocate_dinode(near)?;
        self.introduce_new(ino)?;
        if !parent.flags().has(Flags::SYSTEM) {
            self.charge(new.uid, gid, 1)?;
        }
        let inum = Inum::new(generation, ino);
        self.write_dinode(inum, kind, &parent, &NewInode { mode, gid, ..*new })?;
        if kind == FileType::Directory {
            self.write_first_names(inum, parent.num)?;
            self.add_links(dir, 1)?;
        }
        self.set_inherited(ino, &lists)?;
        self.add_name(dir, &NewEntry::new(name, inum, kind.dirent_kind()))?;
        self.attributes(ino)
    }

    fn write_dinode(
        &mut self,
        inum: Inum,
        kind: FileType,
        parent: &Dinode,
        new: &NewInode<'_>,
    ) -> Attempt<()> {
        let (now, is_directory) = (self.now, kind == FileType::Directory);
        let stuffed = self.core.geometry.stuffed_bytes_max as u64;
        let inherited =
            parent.flags().0 & (Flags::SYSTEM.0 | if is_directory { Flags::INHERIT_JDATA.0 } else { 0 });
        let is_journaled =
            is_directory || kind == FileType::Regular && parent.flags().has(Flags::INHERIT_JDATA);
        let addr = inum.addr.get();
        self.create(addr, BlockKind::Dinode)?;
        let block = self.change(addr, BlockKind::Dinode)?;
        block[DINODE_BYTES..][..new.target.len()].copy_from_slice(new.target);
        let (dinode, _) = <Dinode as zerocopy::FromBytes>::mut_from_prefix(block).expect("a block is longer");
        dinode.num = inum;
        dinode.mode = U32::new(new.mode);
        (dinode.uid, dinode.gid) = (U32::new(new.uid), U32::new(new.gid));
        dinode.nlink = U32::new(if is_directory { 2 } else { 1 });
        dinode.size = U64::new(if is_directory { stuffed } else { new.target.len() as u64 });
        dinode.blocks = U64::new(1);
        dinode.set_atime(now);
        dinode.set_mtime(now);
        dinode.set_ctime(now);
        (dinode.major, dinode.minor) = (U32::new(new.device.0), U32::new(new.device.1));
        (dinode.goal_meta, dinode.goal_data) = (inum.addr, inum.addr);
        dinode.generation = inum.formal_ino;
        dinode.flags = U32::new(inherited | if is_journaled { Flags::JDATA.0 } else { 0 });
        dinode.payload_format = U32::new(if is_directory { PAYLOAD_FORMAT } else { 0 });
        Ok(())
    }

    fn write_first_names(&mut self, own: Inum, parent: Inum) -> Attempt<()> {
        let (dinode, names) = self.change_dinode(own.addr.get())?;
        directory::clear(names);
        let kind = FileType::Directory.dirent_kind();
        for (at, name, inum) in [(0, &b"."[..], own), (0, b"..", parent)] {
            directory::insert(names, at, &NewEntry::new(name, inum, kind));
        }
        dinode.entries = U32::new(2);
        Ok(())
    }

    /// Changes how many names an inode has.
    fn add_links(&mut self, ino: u64, change: i32) -> Attempt<u32> {
        let now = self.now;
        let (dinode, _) = self.change_dinode(ino)?;
        let links = dinode.nlink.get().checked_add_signed(change).ok_or(Stop::Refused(Errno::MLINK))?;
        dinode.nlink = U32::new(links);
        dinode.set_ctime(now);
        Ok(links)
    }

    /// Gives an inode another name.
    pub fn link(&mut self, ino: u64, dir: u64, name: &[u8]) -> Attempt<Attributes> {
        check_name(name)?;
        self.open_directory(dir, true)?;
        let dinode = self.copy_of_dinode(ino)?;
        check_mutable(&dinode)?;
        let kind = dinode.file_type().ok_or(Stop::Refused(Errno::INVAL))?;
        if kind == FileType::Directory {
            return Err(Stop::Refused(Errno::PERM));
        }
        if dinode.nlink == 0 {
            return Err(Stop::Refused(Errno::NOENT));
        }
        if self.find_name(dir, name)?.is_some() {
            return Err(Stop::Refused(Errno::EXIST));
        }
        self.introduce(ino)?;
        self.add_links(ino, 1)?;
        self.add_name(dir, &NewEntry::new(name, dinode.num, kind.dirent_kind()))?;
        self.attributes(ino)
    }

    /// Takes a name from an inode; `is_directory` says what the caller means to remove. Gives the inode and whether that was
    /// its last name.
    pub fn unlink(&mut self, dir: u64, name: &[u8], is_directory: bool) -> Attempt<(u64, bool)> {
        check_name(name)?;
        self.open_directory(dir, false)?;
        let found = self.find_name(dir, name)?.ok_or(Stop::Refused(Errno::NOENT))?;
        let ino = found.inum.addr.get();
        let dinode = self.copy_of_dinode(ino)?;
        match (dinode.is_directory(), is_directory) {
            (true, false) => return Err(Stop::Refused(Errno::ISDIR)),
            (false, true) => return Err(Stop::Refused(Errno::NOTDIR)),
            _ => {}
        }
        check_mutable(&dinode)?;
        self.remove_name(dir, &found)?;
        Ok((ino, self.drop_link(dir, &dinode)?))
    }

    /// An inode has lost a name in `dir`.
    fn drop_link(&mut self, dir: u64, dinode: &Dinode) -> Attempt<bool> {
        let ino = dinode.num.addr.get();
        if dinode.is_directory() {
            if dinode.entries.get() > 2 {
                return Err(Stop::Refused(Errno::NOTEMPTY));
            }
            self.add_links(dir, -1)?;
            self.add_links(ino, -(dinode.nlink.get().min(i32::MAX as u32) as i32))?;
        } else if self.add_links(ino, -1)? > 0 {
            return Ok(false);
        }
        self.mark_unlinked(ino)?;
        Ok(true)
    }

    /// Whether a directory is another one, or in it.
    fn is_below(&mut self, dir: u64, above: u64) -> Attempt<bool> {
        let mut at = dir;
        // A path cannot have more steps than there are directories.
        for _ in 0..1 << 20 {
            if at == above {
                return Ok(true);
            }
            let parent = self.find_name(at, b"..")?.map_or(at, |found| found.inum.addr.get());
            if parent == at {
                return Ok(false);
            }
            at = parent;
        }
        Err(Stop::Refused(Errno::LOOP))
    }

    /// Gives an inode a name in place of another one. Gives the inode that lost its last name by that, if one did.
    pub fn rename(&mut self, from: (u64, &[u8]), to: (u64, &[u8]), how: Renaming) -> Attempt<Option<u64>> {
        check_name(from.1)?;
        check_name(to.1)?;
        self.open_directory(from.0, false)?;
        let target = self.open_directory(to.0, false)?;
        let old = self.find_name(from.0, from.1)?.ok_or(Stop::Refused(Errno::NOENT))?;
        let moved = self.copy_of_dinode(old.inum.addr.get())?;
        check_mutable(&moved)?;
        let ino = moved.num.addr.get();
        if from.0 != to.0 && moved.is_directory() && self.is_below(to.0, ino)? {
            return Err(Stop::Refused(Errno::INVAL));
        }
        let there = self.find_name(to.0, to.1)?;
        match (there, how) {
            (Some(_), Renaming::NoReplace) => Err(Stop::Refused(Errno::EXIST)),
            (None, Renaming::Exchange) => Err(Stop::Refused(Errno::NOENT)),
            (Some(other), _) if other.inum.addr == old.inum.addr => Ok(None),
            (Some(other), Renaming::Exchange) => {
                let back = self.copy_of_dinode(other.inum.addr.get())?;
                check_mutable(&back)?;
                if from.0 != to.0 && back.is_directory() && self.is_below(from.0, back.num.addr.get())? {
                    return Err(Stop::Refused(Errno::INVAL));
                }
                self.replace_name(to.0, &other, moved.num, old.kind)?;
                self.replace_name(from.0, &old, back.num, other.kind)?;
                self.moved(&moved, from.0, to.0)?;
                self.moved(&back, to.0, from.0)?;
                Ok(None)
            }
            (Some(other), _) => {
                let replaced = self.copy_of_dinode(other.inum.addr.get())?;
                check_mutable(&replaced)?;
                match (moved.is_directory(), replaced.is_directory()) {
                    (true, false) => return Err(Stop::Refused(Errno::NOTDIR)),
                    (false, true) => return Err(Stop::Refused(Errno::ISDIR)),
                    _ => {}
                }
                self.replace_name(to.0, &other, moved.num, old.kind)?;
                let is_gone = self.drop_link(to.0, &replaced)?;
                self.remove_name(from.0, &old)?;
                self.moved(&moved, from.0, to.0)?;
                Ok(is_gone.then_some(replaced.num.addr.get()))
            }
            (None, _) => {
                self.remove_name(from.0, &old)?;
                self.add_name(to.0, &NewEntry::new(to.1, moved.num, old.kind))?;
                self.moved(&moved, from.0, target.num.addr.get())?;
                Ok(None)
            }
        }
    }

    /// An inode is in another directory now: one that is a directory itself has a name for it, which counts there.
    fn moved(&mut self, dinode: &Dinode, from: u64, to: u64) -> Attempt<()> {
        let ino = dinode.num.addr.get();
        if dinode.is_directory() && from != to {
            let parent = self.directory(to)?.num;
            let found = self.find_name(ino, b"..")?.ok_or(Stop::Refused(Errno::IO))?;
            self.replace_name(ino, &found, parent, FileType::Directory.dirent_kind())?;
            self.add_links(from, -1)?;
            self.add_links(to, 1)?;
        }
        self.add_links(ino, 0).map(drop)
    }

    /// What a symbolic link leads to.
    pub fn read_link(&mut self, ino: u64) -> Attempt<Vec<u8>> {
        let block = self.dinode(ino)?;
        let dinode = Dinode::of(&block).at(ino)?;
        if dinode.file_type() != Some(FileType::Symlink) {
            return Err(Stop::Refused(Errno::INVAL));
        }
        Ok(block[DINODE_BYTES..][..dinode.size.get() as usize].to_vec())
    }

    /// Changes attributes.
    pub fn set_attributes(&mut self, ino: u64, changes: &Changes) -> Attempt<Attributes> {
        let before = self.copy_of_dinode(ino)?;
        let flags = before.flags().without(changes.despite);
        if flags.has(Flags::IMMUTABLE) || flags.has(Flags::APPEND_ONLY) {
            return Err(Stop::Refused(Errno::PERM));
        }
        let (uid, gid) = (changes.uid.unwrap_or(before.uid.get()), changes.gid.unwrap_or(before.gid.get()));
        if (uid, gid) != (before.uid.get(), before.gid.get()) {
            let blocks = before.blocks.get() as i64;
            self.charge(before.uid.get(), before.gid.get(), -blocks)?;
            self.charge(uid, gid, blocks)?;
        }
        let now = self.now;
        let (dinode, _) = self.change_dinode(ino)?;
        if let Some(mode) = changes.mode {
            dinode.mode = U32::new(dinode.mode.get() & !0o7777 | mode & 0o7777);
        }
        (dinode.uid, dinode.gid) = (U32::new(uid), U32::new(gid));
        if let Some(time) = changes.atime {
            dinode.set_atime(time);
        }
        if let Some(time) = changes.mtime {
            dinode.set_mtime(time);
        }
        dinode.set_ctime(changes.ctime.unwrap_or(now));
        if let Some(mode) = changes.mode {
            self.set_access_list_mode(ino, mode)?;
        }
        self.attributes(ino)
    }

    /// Sets the time of the last access if that is due.
    pub fn note_access(&mut self, ino: u64, is_each: bool) -> Attempt<bool> {
        let before = self.copy_of_dinode(ino)?;
        let (last, now) = (before.atime(), self.now);
        let is_due =
            is_each || last <= before.mtime() || last <= before.ctime() || now.s - last.s >= RELATIVE_S;
        if !is_due || before.flags().has(Flags::NO_ATIME) || !self.core.is_writable() {
            return Ok(false);
        }
        self.change_dinode(ino)?.0.set_atime(now);
        Ok(true)
    }

    /// Sets what `chattr` sets. `wanted` counts for the flags in `mask`.
    pub fn set_flags(&mut self, ino: u64, wanted: Flags, mask: Flags) -> Attempt<()> {
        let before = self.copy_of_dinode(ino)?;
        let flags = Flags(before.flags().0 & !mask.0 | wanted.0 & mask.0);
        if flags == before.flags() {
            return Ok(());
        }
        let changes_journaling = (flags.0 ^ before.flags().0) & Flags::JDATA.0 != 0;
        if changes_journaling && before.file_type() != Some(FileType::Regular) {
            return Err(Stop::Refused(Errno::OPNOTSUPP));
        }
        let now = self.now;
        let (dinode, _) = self.change_dinode(ino)?;
        dinode.flags = U32::new(flags.0);
        dinode.set_ctime(now);
        Ok(())
    }

    /// Frees a part of an inode that has no name and that nobody has open. True when all of it is gone.
    pub fn free_inode(&mut self, ino: u64, steps: u32) -> Attempt<bool> {
        if self.block_state(ino)? != BlockState::Unlinked {
            return Ok(true);
        }
        let dinode = self.copy_of_dinode(ino)?;
        if dinode.nlink != 0 {
            return Ok(true);
        }
        if dinode.is_directory() && !self.free_leaves(ino, steps)? {
            return Ok(false);
        }
        if !self.free_xattrs(ino, steps)? || self.free_range(ino, 0..u64::MAX, steps)? > 0 {
            return Ok(false);
        }
        if !dinode.flags().has(Flags::SYSTEM) {
            self.charge(dinode.uid.get(), dinode.gid.get(), -1)?;
        }
        self.release_dinode(ino)?;
        self.core.groups.reservations.drop_of(ino);
        Ok(true)
    }
}
