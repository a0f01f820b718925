//! Creates names for non-directories: create, mknod, symlink and link.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{CREATION_FLAGS, O_EXCL, O_TRUNC, OpenFlags};
use gluster_format::rpc::Caller;
use gluster_sets::errno::optional;
use gluster_sets::inode::{DIRECTORY, FILE, Fds, Handle, Inode, kind};
use gluster_sets::layout::{LAYOUT, Layout};
use gluster_sets::operation::{CreatedFile, DataChange, Loc, MadeInode, NewEntry, NewFile, NewInode};

use super::Volume;
use super::lookup::ATTEMPTS_MAX;
use super::rename::HashedEntry;
use super::{ATIME, CTIME, MTIME, PARENT_TIMES};
use crate::{Errno, Result};

pub const GFID_REQUEST_KEY: &str = "gfid-req";
/// The xdata key that makes a brick compare the parent's layout with the one in the request, and refuse if
/// they differ.
const PARENT_CHECK_KEY: &str = "glusterfs.preop.parent.key";
/// The xdata key that lets a brick replace an existing link file.
pub(super) const FORCE_REPLACE_KEY: &str = "force-replace";

pub(super) const LINK_MODE: u32 = 0o101_000;
pub(super) const LINK_FILE: NewInode<'_> = NewInode::Node { mode: LINK_MODE, umask: 0, dev: 0 };

impl Volume {
    /// The xdata for CREATE and MKDIR: the new gfid, and the hash range that the brick should verify. Other
    /// requests carry only the gfid, because the brick would store the range as an xattr of the new inode.
    pub(super) fn create_xdata(layout: &Layout, at: usize, gfid: Gfid) -> Dict<'static> {
        let mut xdata = gfid_xdata(gfid);
        if let Some(part) = layout.ranges.get(at).copied().flatten() {
            xdata.push(PARENT_CHECK_KEY.as_bytes(), Value::text(LAYOUT));
            xdata.push(LAYOUT.as_bytes(), Value::Binary(part.encode().to_vec().into()));
        }
        xdata
    }

    /// Heals a name that is about to be created, if the directory's good copies are no quorum: new replicas would accept a
    /// name that exists.
    pub(super) async fn prepare_name(&self, at: usize, (parent, name): (Gfid, &[u8])) {
        let subvolume = &self.subvolumes[at];
        let readable = self.inodes.find(&parent).and_then(|parent| parent.readable(at));
        if readable.is_some_and(|readable| !subvolume.has_quorum(readable.data)) {
            // Usually the name does not exist.
            let _ = Box::pin(subvolume.lookup(&Caller::default(), Loc::Name(parent, name))).await;
        }
    }

    pub(crate) async fn create(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        flags: OpenFlags,
        mode: (u32, u32),
    ) -> Result<(Arc<Handle>, Iatt)> {
        let xdata = &Dict::default();
        let create = || self.create_new(caller, parent, name, flags, mode, xdata);
        create_or_open(flags, create, || self.open_existing(caller, parent, name, flags)).await
    }

    /// Opens a file that another client created after the kernel's lookup.
    async fn open_existing(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        flags: OpenFlags,
    ) -> Result<(Arc<Handle>, Iatt)> {
        let name = self.explicit_placement(name).map_or(name, |(name, _)| name);
        let (inode, mut attributes) = self.lookup(caller, parent, name).await?;
        if flags.intersects(O_TRUNC) {
            attributes = self.apply_data_change(caller, (&inode, None), DataChange::Truncate(0)).await?;
        }
        Ok((self.open(caller, inode, flags & !CREATION_FLAGS).await?, attributes))
    }

    /// Creates a file, always with `O_EXCL`: otherwise a brick would open a link file or a stale copy, and
    /// truncate it outside any data transaction.
    /// Bricks store the xattrs in `extra` on the new file.
    pub(crate) async fn create_new<'n>(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &'n [u8],
        flags: OpenFlags,
        (mode, umask): (u32, u32),
        extra: &Dict<'static>,
    ) -> Result<(Arc<Handle>, Iatt)> {
        let caller = &self.with_timestamp(caller, CTIME | MTIME | ATIME | PARENT_TIMES);
        let file = NewFile { flags: flags | O_EXCL, mode, umask };
        let create = |at: usize, entry: NewEntry<'n>| async move {
            self.subvolumes[at].create(caller, &entry, file).await
        };
        let (at, created) = self.create_entry(caller, parent, (name, FILE), true, extra, create).await?;
        let CreatedFile { inode: MadeInode { attributes, good }, fds, connected } = created;
        let inode = self.register_new_inode(at, &attributes, good);
        Ok((Handle::new(inode, (caller, flags), Fds::new(at, fds), connected), attributes))
    }

    /// Bricks store the xattrs in `extra` on the new inode.
    pub(crate) async fn mknod(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        dev: u64,
        (mode, umask): (u32, u32),
        extra: &Dict<'static>,
    ) -> Result<(Arc<Inode>, Iatt)> {
        self.make_inode(caller, parent, name, NewInode::Node { mode, umask, dev }, extra).await
    }

    pub(crate) async fn symlink(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        target: &[u8],
        umask: u32,
        extra: &Dict<'static>,
    ) -> Result<(Arc<Inode>, Iatt)> {
        self.make_inode(caller, parent, name, NewInode::SymbolicLink { target, umask }, extra).await
    }

    async fn make_inode<'n>(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &'n [u8],
        inode: NewInode<'_>,
        extra: &Dict<'static>,
    ) -> Result<(Arc<Inode>, Iatt)> {
        let caller = &self.with_timestamp(caller, CTIME | MTIME | ATIME | PARENT_TIMES);
        let make = |at: usize, entry: NewEntry<'n>| async move {
            self.subvolumes[at].make_inode(caller, &entry, inode).await
        };
        let (at, MadeInode { attributes, good }) =
            self.create_entry(caller, parent, (name, inode.kind()), false, extra, make).await?;
        Ok((self.register_new_inode(at, &attributes, good), attributes))
    }

    /// Creates a non-directory on the subvolume that the layout and free space select. If `is_checked` is
    /// true, the brick compares layouts and refuses an outdated one; the layout is then reread and the create
    /// retried.
    async fn create_entry<'r, T, F: Future<Output = Result<T>>>(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        (name, kind): (&'r [u8], u32),
        is_checked: bool,
        extra: &Dict<'static>,
        create: impl Fn(usize, NewEntry<'r>) -> F,
    ) -> Result<(usize, T)> {
        let placed = if is_checked { self.explicit_placement(name) } else { None };
        let name = placed.map_or(name, |(name, _)| name);
        let mut layout = self.layout(caller, parent).await?;
        loop {
            let hashed = self.hashed_subvolume(&layout, name)?;
            let at = match placed {
                Some((_, at)) if !self.options.is_decommissioned[at] => at,
                _ if kind == FILE => self.space().placement_of_new(&layout, hashed).await,
                _ => hashed,
            };
            let gfid = match extra.get(GFID_REQUEST_KEY) {
                Some(Value::Gfid(wanted)) => *wanted,
                _ => self.transport.new_gfid(),
            };
            let mut xdata = if is_checked { Self::create_xdata(&layout, at, gfid) } else { gfid_xdata(gfid) };
            xdata
                .pairs
                .extend(extra.pairs.iter().filter(|(key, _)| **key != *GFID_REQUEST_KEY.as_bytes()).cloned());
            self.prepare_name(at, (parent.gfid, name)).await;
            let create = create(at, NewEntry::new((parent.gfid, name), gfid, xdata));
            let entry = HashedEntry { parent: parent.gfid, name, hashed };
            match self.create_link_file_at(entry, &layout, gfid, at, is_checked, create).await {
                Ok(made) => return Ok((at, made)),
                Err(Errno::IO | Errno::AGAIN) => layout = self.newer_layout(caller, parent, &layout).await?,
                Err(errno) => return Err(errno),
            }
        }
    }

    /// Also creates a link file if the new name hashes to another subvolume.
    pub(crate) async fn link(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Iatt> {
        let mut layout = self.layout(caller, parent).await?;
        self.prepare_parent(caller, parent, inode).await?;
        if let Some(set) = self.subvolumes[inode.subvolume()].replicas() {
            set.introduce_inode(inode).await;
        }
        loop {
            let hashed = self.hashed_subvolume(&layout, name)?;
            let pinned = if self.is_distributed() { Some(self.pin_file(inode, None).await?) } else { None };
            let cached = inode.subvolume();
            let xdata = Dict::default();
            let link = self.link_on(caller, cached, inode.gfid, parent.gfid, name, &xdata);
            let entry = HashedEntry { parent: parent.gfid, name, hashed };
            let linked = self.create_link_file_at(entry, &layout, inode.gfid, cached, false, link).await;
            if let (Ok(file), true) = (&linked, hashed != cached) {
                Box::pin(self.give_away_link_file(caller, hashed, file)).await;
            }
            self.unpin_file(pinned);
            match linked {
                Err(Errno::AGAIN) => layout = self.newer_layout(caller, parent, &layout).await?,
                linked => return linked,
            }
        }
    }

    pub(super) async fn link_on(
        &self,
        caller: &Caller<'_>,
        at: usize,
        gfid: Gfid,
        new_parent: Gfid,
        name: &[u8],
        xdata: &Dict<'static>,
    ) -> Result<Iatt> {
        let caller = self.with_timestamp(caller, CTIME | PARENT_TIMES);
        self.subvolumes[at].link(&caller, &NewEntry::new((new_parent, name), gfid, xdata.clone())).await
    }
}

/// Runs `create`, which fails with EEXIST if the name exists. Unless `flags` has `O_EXCL`, then runs `open`.
/// Repeats both if the file is removed in between.
pub(crate) async fn create_or_open<T, C, O>(
    flags: OpenFlags,
    create: impl Fn() -> C,
    open: impl Fn() -> O,
) -> Result<T>
where
    C: Future<Output = Result<T>>,
    O: Future<Output = Result<T>>,
{
    for _ in 0..ATTEMPTS_MAX {
        match create().await {
            Err(Errno::EXIST) if !flags.intersects(O_EXCL) => {}
            created => return created,
        }
        if let Some(opened) = optional(Box::pin(open()).await)? {
            return Ok(opened);
        }
    }
    Err(Errno::STALE)
}

pub(super) fn gfid_xdata(gfid: Gfid) -> Dict<'static> {
    Dict::from_iter([(GFID_REQUEST_KEY.as_bytes(), Value::Gfid(gfid))])
}

pub(super) fn is_directory(attributes: &Iatt) -> bool {
    kind(attributes.mode) == DIRECTORY
}
