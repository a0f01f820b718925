//! Entry operations on non-directories: create, mknod, symlink, link and unlink.

use std::sync::Arc;

use futures_util::future::join;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Create, Created, Link, Linked, MkNod, Reply, Request, SymLink, Unlink,
};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::contents::TRUNCATES;
use super::instance::{ONLY_LINK_FILE, optional};
use super::lookup::ATTEMPTS_MAX;
use super::renaming::Entry;
use super::reopening::ONCE;
use super::{ATIME, CTIME, MTIME, PARENT, Volume};
use crate::Errno;
use crate::inode::{DIRECTORY, FILE, Fds, Handle, Inode, SYMBOLIC_LINK, kind};
use crate::layout::{LAYOUT, LINK, Layout};
use crate::members::Members;
use crate::replicate::{Answers, Change, Counter, Lock};

/// The xdata key that carries the gfid for a new inode.
const NEW_GFID: &str = "gfid-req";
/// The xdata key that makes a brick compare the parent's layout with the one in the request, and refuse if
/// they differ.
const CHECKED: &str = "glusterfs.preop.parent.key";
/// The xdata key that marks a request as internal rather than an application's.
pub(super) const INTERNAL: &str = "glusterfs-internal-fop";
/// The xdata key that lets a brick replace an existing link file.
pub(super) const REPLACES: &str = "force-replace";

const EXCLUSIVE: u32 = 0o200;

/// The mode of a link file: `S_IFREG | S_ISVTX`.
pub(super) const LINK_MODE: u32 = 0o101_000;

impl Volume {
    /// The xdata for CREATE and MKDIR: the new gfid, and the hash range that the brick should verify. Other
    /// requests carry only the gfid, because the brick would store the range as an xattr of the new inode.
    pub(super) fn request_for(layout: &Layout, at: usize, gfid: Gfid) -> Dict<'static> {
        let mut xdata = new_gfid(gfid);
        if let Some(part) = layout.parts.get(at).copied().flatten() {
            xdata.push(CHECKED.as_bytes(), Value::text(LAYOUT));
            xdata.push(LAYOUT.as_bytes(), Value::Binary(part.encode().to_vec().into()));
        }
        xdata
    }

    /// Describes an AFR entry transaction on one name.
    pub(super) fn entry_change<'a>(&'a self, at: usize, parent: Gfid, name: &'a [u8]) -> Change<'a> {
        let domain = &*self.subvolumes[at].name;
        Change {
            counter: Counter::Entry,
            locks: vec![Lock::Name { domain, directory: parent, name }],
            places: vec![(parent, name)],
            creates: None,
        }
    }

    /// Creates and opens a regular file. Without `O_EXCL`, opens an existing one. `mode` is the mode and the
    /// umask.
    ///
    /// # Errors
    /// EEXIST with `O_EXCL` if the name exists, or the bricks' error.
    pub async fn create(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        flags: u32,
        mode: (u32, u32),
    ) -> Result<(Arc<Handle>, Iatt), Errno> {
        for _ in 0..ATTEMPTS_MAX {
            match self.create_new(caller, parent, name, flags, mode).await {
                Err(Errno::EXIST) if flags & EXCLUSIVE == 0 => {}
                created => return created,
            }
            if let Some(opened) = optional(Box::pin(self.open_existing(caller, parent, name, flags)).await)? {
                return Ok(opened);
            }
        }
        Err(Errno::STALE)
    }

    /// Opens a file that another client created after the kernel's lookup.
    async fn open_existing(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        flags: u32,
    ) -> Result<(Arc<Handle>, Iatt), Errno> {
        let (inode, mut attributes) = self.lookup(caller, parent, name).await?;
        if flags & TRUNCATES != 0 {
            attributes = self.truncate(caller, &inode, 0).await?;
        }
        Ok((self.open(caller, inode, flags & !ONCE).await?, attributes))
    }

    /// Creates a file, always with `O_EXCL`: otherwise a brick would open a link file or a stale copy, and
    /// truncate it outside any data transaction.
    async fn create_new(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        flags: u32,
        (mode, umask): (u32, u32),
    ) -> Result<(Arc<Handle>, Iatt), Errno> {
        let caller = &self.at_this_time(caller, CTIME | MTIME | ATIME | PARENT);
        let (at, answers) = self
            .make(caller, parent, (name, FILE), true, |xdata| {
                let (parent, name) = (parent.gfid, name.into());
                Request::Create(Create {
                    parent,
                    flags: flags | EXCLUSIVE,
                    mode,
                    umask,
                    name,
                    xdata: xdata.clone(),
                })
            })
            .await?;
        let mut fds = vec![ANONYMOUS_FD; self.subvolumes[at].size()];
        for (member, answer) in answers.each() {
            fds[member] = answer.read::<Reply<'_, Created>>()?.0.body.fd as i64;
        }
        let (made, connected) = (answers.created, answers.connected.clone().ok_or(Errno::NOTCONN)?);
        let best = answers.into_best(Members::NONE)?;
        let attributes = best.read::<Reply<'_, Created>>()?.0.body.attributes;
        let inode = self.know_new(at, &attributes, made);
        Ok((Handle::new(inode, flags, Fds::new(at, fds), connected), attributes))
    }

    /// Creates a FIFO, socket, device or regular file without opening it.
    ///
    /// # Errors
    /// EEXIST if the name exists, or the bricks' error.
    pub async fn mknod(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        dev: u64,
        (mode, umask): (u32, u32),
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let caller = &self.at_this_time(caller, CTIME | MTIME | ATIME | PARENT);
        let request = |xdata: &Dict<'static>| {
            let (parent, name) = (parent.gfid, name.into());
            Request::MkNod(MkNod { parent, dev, mode, umask, name, xdata: xdata.clone() })
        };
        let made = self.make(caller, parent, (name, kind(mode)), false, request).await?;
        self.made(made)
    }

    /// Creates a symbolic link to `target`.
    ///
    /// # Errors
    /// EEXIST if the name exists, or the bricks' error.
    pub async fn symlink(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        target: &[u8],
        umask: u32,
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let caller = &self.at_this_time(caller, CTIME | MTIME | ATIME | PARENT);
        let request = |xdata: &Dict<'static>| {
            let (parent, name, target) = (parent.gfid, name.into(), target.into());
            Request::SymLink(SymLink { parent, name, umask, target, xdata: xdata.clone() })
        };
        let made = self.make(caller, parent, (name, SYMBOLIC_LINK), false, request).await?;
        self.made(made)
    }

    fn made(&self, (at, answers): (usize, Answers)) -> Result<(Arc<Inode>, Iatt), Errno> {
        let made = answers.created;
        let answer = answers.into_best(Members::NONE)?;
        let attributes = answer.read::<Reply<'_, Linked>>()?.0.body.attributes;
        Ok((self.know_new(at, &attributes, made), attributes))
    }

    /// Creates a non-directory on the subvolume that the layout and free space select. If the request
    /// `is_checked`, the brick refuses an outdated layout; the layout is then reread and the create retried.
    async fn make<'r>(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        (name, kind): (&[u8], u32),
        is_checked: bool,
        request: impl Fn(&Dict<'static>) -> Request<'r>,
    ) -> Result<(usize, Answers), Errno> {
        let mut layout = self.layout(caller, parent).await?;
        loop {
            let hashed = layout.subvolume(name).ok_or(Errno::IO)?;
            let at = if kind == FILE { self.placement(&layout, hashed, 0).await } else { hashed };
            let gfid = self.port.new_gfid();
            let xdata = if is_checked { Self::request_for(&layout, at, gfid) } else { new_gfid(gfid) };
            let change = Change { creates: Some((gfid, kind)), ..self.entry_change(at, parent.gfid, name) };
            let create = self.subvolumes[at].change(caller, change, |_| request(&xdata));
            match self.create_at((parent.gfid, name), &layout, gfid, (hashed, at), is_checked, create).await {
                Ok(answers) => return Ok((at, answers)),
                Err(Errno::IO | Errno::AGAIN) => layout = self.newer_layout(caller, parent, &layout).await?,
                Err(errno) => return Err(errno),
            }
        }
    }

    /// Creates a link file on the first of the two subvolumes that points to the second.
    pub(super) async fn make_link(
        &self,
        caller: &Caller<'_>,
        (belongs, has): (usize, usize),
        gfid: Gfid,
        parent: Gfid,
        name: &[u8],
    ) -> Result<(), Errno> {
        let xdata = Dict::from_iter(
            [
                (NEW_GFID, Value::Gfid(gfid)),
                (INTERNAL, Value::text("yes")),
                (REPLACES, Value::text("yes")),
                (LINK, Value::text(&self.subvolumes[has].name)),
            ]
            .map(|(key, value)| (key.as_bytes(), value)),
        );
        // The caller owns the link file, so that the caller can rename it in a sticky directory.
        let caller = self.at_this_time(caller, CTIME | MTIME | ATIME | PARENT);
        let request = |_| {
            let (name, xdata) = (name.into(), xdata.clone());
            Request::MkNod(MkNod { parent, mode: LINK_MODE, name, xdata, ..MkNod::default() })
        };
        let change = Change { creates: Some((gfid, FILE)), ..self.entry_change(belongs, parent, name) };
        match self.subvolumes[belongs].change(&caller, change, request).await {
            Err(Errno::EXIST) if self.instance(belongs, gfid).has_name(parent, name).await? => Ok(()),
            made => made.map(drop),
        }
    }

    /// Creates a hard link to `inode`, and a link file if the new name hashes to another subvolume.
    ///
    /// # Errors
    /// EEXIST if the name exists, or the bricks' error.
    pub async fn link(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Iatt, Errno> {
        let mut layout = self.layout(caller, parent).await?;
        loop {
            let belongs = layout.subvolume(name).ok_or(Errno::IO)?;
            let pinned = if self.is_distributed() { Some(self.pin(inode).await?) } else { None };
            let (has, xdata) = (inode.subvolume(), Dict::default());
            let link = self.add_name(caller, has, inode.gfid, parent.gfid, name, &xdata);
            let linked =
                self.create_at((parent.gfid, name), &layout, inode.gfid, (belongs, has), false, link).await;
            self.unpin(pinned);
            match linked {
                Err(Errno::AGAIN) => layout = self.newer_layout(caller, parent, &layout).await?,
                linked => return linked,
            }
        }
    }

    pub(super) async fn add_name(
        &self,
        caller: &Caller<'_>,
        at: usize,
        gfid: Gfid,
        new_parent: Gfid,
        name: &[u8],
        xdata: &Dict<'static>,
    ) -> Result<Iatt, Errno> {
        let caller = self.at_this_time(caller, CTIME | PARENT);
        let request = |_| {
            let (new_name, xdata) = (name.into(), xdata.clone());
            Request::Link(Link { gfid, new_parent, new_name, xdata })
        };
        let answers =
            self.subvolumes[at].change(&caller, self.entry_change(at, new_parent, name), request).await?;
        let answer = answers.into_best(Members::NONE)?;
        Ok(answer.read::<Reply<'_, Linked>>()?.0.body.attributes)
    }

    /// Removes the name of a non-directory, and its link file if it has one.
    ///
    /// # Errors
    /// ENOENT, EISDIR, or the bricks' error.
    pub async fn unlink(&self, caller: &Caller<'_>, parent: &Inode, name: &[u8]) -> Result<(), Errno> {
        for _ in 0..ATTEMPTS_MAX {
            let (inode, found) = self.lookup(caller, parent, name).await?;
            if inode.is_directory() {
                return Err(Errno::ISDIR);
            }
            let layout = self.layout(caller, parent).await?;
            // Upstream's bricks delay an UNLINK while another client has the inode locked
            // (`pl_inode_remove_prepare`). A rename locks the inode before the name, so unlink must use the
            // same order.
            let may_wait = self.is_distributed() && !self.subvolumes[inode.subvolume()].has_leases();
            let mut pinned = None;
            if may_wait || layout.is_migrating() {
                pinned = super::instance::optional(Box::pin(self.pin(&inode)).await)?;
                if pinned.is_none() {
                    continue;
                }
            }
            let removed =
                self.unlink_found(caller, &inode, (parent.gfid, name), layout.subvolume(name)).await;
            self.unpin(pinned);
            if removed == Err(Errno::AGAIN) {
                self.newer_layout(caller, parent, &layout).await?;
            } else if removed? {
                inode.lose_name(found.nlink);
                return Ok(());
            }
        }
        Err(Errno::STALE)
    }

    /// Unlinks `inode` under the namespace lock, which keeps it from interleaving with a multi-step rename.
    /// Returns false if the name now belongs to another file, and fails with EAGAIN if it now hashes
    /// elsewhere.
    async fn unlink_found(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        (parent, name): (Gfid, &[u8]),
        hashed: Option<usize>,
    ) -> Result<bool, Errno> {
        self.keep_open(caller, inode).await?;
        let has = inode.subvolume();
        let remove = self.remove_name(caller, has, parent, name, Dict::default());
        let Some(hashed) = hashed.filter(|_| self.is_distributed()) else {
            return remove.await.map(|()| true);
        };
        self.protected(hashed, (parent, name), async {
            let (entry, file) = (Entry { parent, name, belongs: hashed }, self.instance(has, inode.gfid));
            let (is_current, has_name) = join(self.confirm_layout(&entry), file.has_name(parent, name)).await;
            if !is_current.and(has_name)? {
                return Ok(false);
            }
            remove.await?;
            if hashed != has {
                // If this fails, the next lookup removes it.
                let _ = self.instance(hashed, inode.gfid).unlink(parent, name, &[ONLY_LINK_FILE]).await;
            }
            Ok(true)
        })
        .await
    }

    pub(super) async fn remove_name(
        &self,
        caller: &Caller<'_>,
        at: usize,
        parent: Gfid,
        name: &[u8],
        xdata: Dict<'static>,
    ) -> Result<(), Errno> {
        let caller = self.at_this_time(caller, CTIME | PARENT);
        let request = |_| {
            let (name, xdata) = (name.into(), xdata.clone());
            Request::Unlink(Unlink { parent, name, flags: 0, xdata })
        };
        self.subvolumes[at].change(&caller, self.entry_change(at, parent, name), request).await.map(drop)
    }
}

/// The xdata that asks a brick to give a new inode this gfid.
pub(super) fn new_gfid(gfid: Gfid) -> Dict<'static> {
    Dict::from_iter([(NEW_GFID.as_bytes(), Value::Gfid(gfid))])
}

pub(super) fn is_directory(attributes: &Iatt) -> bool {
    kind(attributes.mode) == DIRECTORY
}
