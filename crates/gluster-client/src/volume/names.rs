//! Names: which there are, and new ones.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Create, Created, Link, Linked, MkNod, Reply, Request, SymLink, Unlink,
};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::{ATIME, CTIME, MTIME, PARENT, Volume};
use crate::Errno;
use crate::inode::{DIRECTORY, FILE, Fds, Handle, Inode, SYMBOLIC_LINK, kind};
use crate::layout::{LAYOUT, LINK, Layout};
use crate::members::Members;
use crate::replicate::{Answers, Change, Counter, Found, Lock, Place};

/// The gfid that a new inode is to get.
const NEW_GFID: &str = "gfid-req";
/// An attribute of the directory which has to be as the request says: else the client does not know its layout any more.
const CHECKED: &str = "glusterfs.preop.parent.key";
/// Not a program's doing.
pub(super) const INTERNAL: &str = "glusterfs-internal-fop";
/// A file without contents may be replaced.
pub(super) const REPLACES: &str = "force-replace";

/// `S_IFREG | S_ISVTX`
pub(super) const LINK_MODE: u32 = 0o101_000;

impl Volume {
    /// What has a name in a directory.
    ///
    /// # Errors
    /// NOENT if nothing has; NOTCONN, IO, STALE.
    pub async fn lookup(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let layout = self.layout(caller, parent).await?;
        let place = Place::Name(parent.gfid, name);
        let Some(at) = layout.subvolume(name) else { return self.search(caller, place).await };
        let elsewhere = |has_link| self.look_elsewhere(caller, (parent.gfid, name), (&layout, at), has_link);
        match self.subvolumes[at].lookup(caller, place).await {
            Ok(found) if is_directory(&found.attributes) => {
                self.find_directory(caller, place, found.attributes.gfid).await
            }
            Ok(found) if !found.is_link() => Ok((self.know(at, &found), found.attributes)),
            Ok(Found { link, attributes: linked, .. }) => {
                let Some(at) = link.and_then(|link| self.linked(&link)) else {
                    return elsewhere(true).await;
                };
                match self.subvolumes[at].lookup(caller, place).await {
                    Ok(found) if !found.is_link() && found.attributes.gfid == linked.gfid => {
                        Ok((self.know(at, &found), found.attributes))
                    }
                    Ok(_) | Err(Errno::NOENT | Errno::STALE) => elsewhere(true).await,
                    Err(errno) => Err(errno),
                }
            }
            Err(Errno::NOENT) if self.subvolumes.len() > 1 => elsewhere(false).await,
            Err(errno) => Err(errno),
        }
    }

    /// Looks on all subvolumes: what was moved may not be where its name belongs.
    pub(super) async fn search(
        &self,
        caller: &Caller<'_>,
        place: Place<'_>,
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let mut found = self.look_at_all(caller, place).await;
        if found.iter().any(Result::is_ok) && found.iter().flatten().all(Found::is_link) {
            // A migration may have switched between the answers of its destination and its source.
            found = self.look_at_all(caller, place).await;
        }
        let there = || found.iter().enumerate().filter_map(|(at, found)| Some((at, found.as_ref().ok()?)));
        if let Some((_, directory)) = there().find(|(_, found)| is_directory(&found.attributes)) {
            return self.find_directory(caller, place, directory.attributes.gfid).await;
        }
        // A source in phase 1 is outdated as soon as its destination is no link file any more.
        let files = there().filter(|(_, found)| !found.is_link());
        if let Some((at, file)) =
            files.min_by_key(|(_, found)| super::moving::is_phase_one(&found.attributes))
        {
            return Ok((self.know(at, file), file.attributes.clone()));
        }
        let errors = || found.iter().filter_map(|found| found.as_ref().err().copied());
        // Who is not connected may have it. A subvolume that came later may not have the directory yet.
        let is_absent = |errno: &Errno| matches!(*errno, Errno::NOENT | Errno::STALE);
        let absent = || if errors().any(|errno| errno == Errno::NOENT) { Errno::NOENT } else { Errno::STALE };
        Err(errors().find(|errno| !is_absent(errno)).unwrap_or_else(absent))
    }

    /// What CREATE and MKDIR tell the brick: the new inode's gfid, and the layout by which they were sent there. Others only tell the gfid: the
    /// brick would keep the layout as an attribute of what they make.
    pub(super) fn request_for(layout: &Layout, at: usize, gfid: Gfid) -> Dict<'static> {
        let mut xdata = new_gfid(gfid);
        if let Some(part) = layout.parts.get(at).copied().flatten() {
            xdata.push(CHECKED.as_bytes(), Value::text(LAYOUT));
            xdata.push(LAYOUT.as_bytes(), Value::Binary(part.encode().to_vec().into()));
        }
        xdata
    }

    /// A change of one name, in the words of replication.
    pub(super) fn entry_change<'a>(&'a self, at: usize, parent: Gfid, name: &'a [u8]) -> Change<'a> {
        let domain = &*self.subvolumes[at].name;
        Change {
            counter: Counter::Entry,
            locks: vec![Lock::Name { domain, directory: parent, name }],
            places: vec![(parent, name)],
            creates: None,
        }
    }

    /// Creates and opens a file.
    ///
    /// # Errors
    /// EXIST; from the bricks.
    pub async fn create(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        flags: u32,
        (mode, umask): (u32, u32),
    ) -> Result<(Arc<Handle>, Iatt), Errno> {
        let caller = &self.at_this_time(caller, CTIME | MTIME | ATIME | PARENT);
        let connected: Vec<_> = self.subvolumes.iter().map(|subvolume| subvolume.connected()).collect();
        let (at, answers) = self
            .make(caller, parent, (name, FILE), true, |xdata| {
                let (parent, name) = (parent.gfid, name.into());
                Request::Create(Create { parent, flags, mode, umask, name, xdata: xdata.clone() })
            })
            .await?;
        let mut fds = vec![ANONYMOUS_FD; self.subvolumes[at].size()];
        for (member, answer) in answers.each() {
            fds[member] = answer.read::<Reply<'_, Created>>()?.0.body.fd as i64;
        }
        let made = answers.created;
        let best = answers.into_best(Members::NONE)?;
        let attributes = best.read::<Reply<'_, Created>>()?.0.body.attributes;
        let inode = self.know_new(at, &attributes, made);
        Ok((Handle::new(inode, flags, Fds::new(at, fds), connected[at].clone()), attributes))
    }

    /// Makes a pipe, a socket, a device, or a file that is not opened.
    ///
    /// # Errors
    /// EXIST; from the bricks.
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

    /// Makes a symbolic link.
    ///
    /// # Errors
    /// EXIST; from the bricks.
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

    /// Makes a name where it belongs, of anything but a directory. If it `is_checked`, a brick refuses who goes by an old layout: then that is
    /// read again.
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
            match self.create_at((parent.gfid, name), gfid, (hashed, at), create).await {
                Ok(answers) => return Ok((at, answers)),
                Err(Errno::IO) => {
                    let before = layout;
                    self.find_directory(caller, Place::Inode(parent.gfid), parent.gfid).await?;
                    layout = self.layout(caller, parent).await?;
                    if before == layout {
                        return Err(Errno::IO);
                    }
                }
                Err(errno) => return Err(errno),
            }
        }
    }

    /// Where a name belongs whose contents are elsewhere there is a file that says where.
    pub(super) async fn make_link(
        &self,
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
        let caller = self.at_this_time(&Caller::default(), CTIME | MTIME | ATIME | PARENT);
        let request = |_| {
            let (name, xdata) = (name.into(), xdata.clone());
            Request::MkNod(MkNod { parent, mode: LINK_MODE, name, xdata, ..MkNod::default() })
        };
        let change = Change { creates: Some((gfid, FILE)), ..self.entry_change(belongs, parent, name) };
        match self.subvolumes[belongs].change(&caller, change, request).await {
            Ok(_) | Err(Errno::EXIST) => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    /// Gives a file a further name.
    ///
    /// # Errors
    /// EXIST; from the bricks.
    pub async fn link(
        &self,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Iatt, Errno> {
        let layout = self.layout(caller, parent).await?;
        let belongs = layout.subvolume(name).ok_or(Errno::IO)?;
        let pinned = if self.is_distributed() { Some(self.pin(inode).await?) } else { None };
        let (has, xdata) = (inode.subvolume(), Dict::default());
        let link = self.add_name(caller, has, inode.gfid, parent.gfid, name, &xdata);
        let linked = self.create_at((parent.gfid, name), inode.gfid, (belongs, has), link).await;
        self.unpin(pinned);
        linked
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

    /// Removes a name that is no directory's.
    ///
    /// # Errors
    /// NOENT; ISDIR; from the bricks.
    pub async fn unlink(&self, caller: &Caller<'_>, parent: &Inode, name: &[u8]) -> Result<(), Errno> {
        let (inode, found) = self.lookup(caller, parent, name).await?;
        if inode.is_directory() {
            return Err(Errno::ISDIR);
        }
        let layout = self.layout(caller, parent).await?;
        let pinned = if layout.is_migrating() { Some(self.pin(&inode).await?) } else { None };
        let (belongs, has) = (layout.subvolume(name), inode.subvolume());
        let remove = async {
            self.keep_open(caller, &inode).await?;
            self.remove_name(caller, has, parent.gfid, name, Dict::default()).await
        };
        let removed = remove.await;
        self.unpin(pinned);
        removed?;
        inode.lose_name(found.nlink);
        if let Some(belongs) = belongs.filter(|belongs| *belongs != has) {
            let xdata = Dict::from_iter([(INTERNAL.as_bytes(), Value::text("yes"))]);
            // Whoever finds it without contents removes it.
            let _ = self.remove_name(&Caller::default(), belongs, parent.gfid, name, xdata).await;
        }
        Ok(())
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

/// The gfid that a new inode is to get.
pub(super) fn new_gfid(gfid: Gfid) -> Dict<'static> {
    Dict::from_iter([(NEW_GFID.as_bytes(), Value::Gfid(gfid))])
}

pub(super) fn is_directory(attributes: &Iatt) -> bool {
    kind(attributes.mode) == DIRECTORY
}
