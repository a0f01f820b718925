//! New inodes. A regular file gets its name when everything else is in place, so that nobody ever finds half of one.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Create, Created, Linked, MkDir, MkNod, SymLink};
use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, XattrFlags};
use rustix::io::{Errno, Result};

use crate::acting::Acting;
use crate::answer::{Failed, Outcome};
use crate::attributes::{self, Whose};
use crate::disk::Fd;
use crate::interest::ENTERED;
use crate::naming::gfid_request;
use crate::object::Object;
use crate::tree::Directory;
use crate::{Brick, Call, Opening};

/// Names an attribute of the directory that must have the value that the client knows, or its layout is out of date.
const PREOP_KEY: &str = "glusterfs.preop.parent.key";

/// Flags of open(2) that a file keeps; the others only say how it comes to be.
const LASTING: OFlags = OFlags::APPEND
    .union(OFlags::DIRECT)
    .union(OFlags::DSYNC)
    .union(OFlags::SYNC)
    .union(OFlags::NOATIME)
    .union(OFlags::NONBLOCK);

impl Brick {
    /// CREATE: a new file, or the one of that name, opened.
    pub(crate) fn create(&self, call: &Call<'_>, request: &Create<'_>) -> Outcome<Created> {
        let directory = self.parent(&request.parent, &request.name)?;
        let parent_pre = self.attributes(&directory.object(), directory.gfid)?;
        let flags = OFlags::from_bits_retain(request.flags);
        let is_there = directory.fd.stat(&request.name).is_ok();
        let opening = if is_there {
            self.open_existing(call, &directory, request, flags)?
        } else {
            check_layout(&directory, &request.xdata)?;
            let mode = self.mode(&directory, request.mode, request.umask, false)?;
            let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
            let fd =
                self.new_file(call, &directory, mode, flags & LASTING, gfid, &request.xdata, &request.name)?;
            match fd {
                Some(fd) => Opening { fd, gfid },
                // Another client was faster.
                None => self.open_existing(call, &directory, request, flags)?,
            }
        };
        let Opening { fd, gfid } = opening;
        let attributes = self.touched(call, &Object::Open(Arc::clone(&fd)), gfid, Whose::Inode)?;
        let parent_post = self.touched(call, &directory.object(), directory.gfid, Whose::Parent)?;
        self.changed_by(call.client.id, directory.gfid, ENTERED, &parent_post, &[]);
        let fd = call.client.files.add(gfid, fd, false, &self.opened)?;
        Ok(Created { attributes, fd, parent_pre, parent_post }.into())
    }

    fn open_existing(
        &self,
        call: &Call<'_>,
        directory: &Directory,
        request: &Create<'_>,
        flags: OFlags,
    ) -> Result<Opening> {
        if flags.contains(OFlags::EXCL) {
            return Err(Errno::EXIST);
        }
        let (object, gfid) = self.tree.entry(directory, &request.name)?;
        let gfid = gfid.ok_or(Errno::NODATA)?;
        let pinned = object.pin()?;
        let _acting = Acting::begin(call.caller);
        Ok(Opening { fd: pinned.open(flags.difference(OFlags::CREATE))?, gfid })
    }

    /// Makes a regular file; none if the name is taken. Before it has the name it has no other than its handle, and whatever is left
    /// behind by a crash is a handle that nothing refers to.
    #[allow(clippy::too_many_arguments, reason = "what makes a file what it is")]
    fn new_file(
        &self,
        call: &Call<'_>,
        directory: &Directory,
        mode: Mode,
        flags: OFlags,
        gfid: Gfid,
        xdata: &Dict<'_>,
        name: &[u8],
    ) -> Result<Option<Fd>> {
        let fd = {
            let _acting = Acting::begin(call.caller);
            let flags = flags | OFlags::TMPFILE | OFlags::RDWR;
            directory.fd.open(b".", flags, mode)?
        };
        let object = Object::Open(Arc::clone(&fd));
        self.furnish(call, &object, directory, name, gfid, xdata)?;
        let file = object.pin()?;
        self.tree.add_file(&gfid, &file)?;
        match file.link(&directory.fd, name) {
            Ok(()) => Ok(Some(fd)),
            Err(error) => {
                self.tree.remove(&gfid)?;
                if error == Errno::EXIST { Ok(None) } else { Err(error) }
            }
        }
    }

    /// The attributes of a new inode.
    fn furnish(
        &self,
        call: &Call<'_>,
        object: &Object,
        directory: &Directory,
        name: &[u8],
        gfid: Gfid,
        xdata: &Dict<'_>,
    ) -> Result<()> {
        let is_kept = self.policy().keeps_times;
        if let Some(time) = call.caller.time.filter(|time| time.changes != 0 && is_kept) {
            let times = attributes::all_at((time.s as i64, time.nsec));
            object.set_xattr(brick::MDATA, &brick::encode_mdata(&times), XattrFlags::empty())?;
        }
        // A healer sends changelogs along.
        self.index.expect(&gfid, xdata, &Dict::ABSENT)?;
        entitle(object, directory, name, xdata)?;
        // Last: a crash must not leave an inode that counts, without the changelog that says that it is empty.
        object.set_xattr(brick::GFID, &gfid, XattrFlags::CREATE)
    }

    /// The permissions of something new: where a directory has a default list, it counts instead of the umask (acl(5)).
    fn mode(&self, directory: &Directory, mode: u32, umask: u32, is_directory: bool) -> Result<Mode> {
        let is_masked = mode & umask != 0 && directory.object().xattr("system.posix_acl_default")?.is_none();
        let mode = if is_masked { mode & !umask } else { mode };
        Ok(Mode::from_raw_mode(self.policy().modes(is_directory).apply(mode) & 0o7777))
    }

    /// MKNOD: a file, a pipe, a socket, a device.
    pub(crate) fn mknod(&self, call: &Call<'_>, request: &MkNod<'_>) -> Outcome<Linked> {
        let directory = self.parent(&request.parent, &request.name)?;
        let parent_pre = self.attributes(&directory.object(), directory.gfid)?;
        let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
        // A pointer to a file that this brick has under another name is one more name of it.
        // Asked anew for the second attempt: the name that gave way may have been its last.
        let existing = || match request.xdata.contains("glusterfs-internal-fop") {
            true => self.inode(&gfid).ok().or_else(|| self.opened.any_object(&gfid)),
            false => None,
        };
        let mode = self.mode(&directory, request.mode, request.umask, false)?;
        let kind = match FileType::from_raw_mode(request.mode) {
            // As mknod(2) has it; who cuts files into pieces counts on it.
            FileType::Unknown => FileType::RegularFile,
            kind => kind,
        };
        let make = || -> Result<bool> {
            if let Some(object) = &existing() {
                let is_linked = linked(self.relink(object, &gfid, &directory, &request.name))?;
                if is_linked {
                    entitle(object, &directory, &request.name, &request.xdata)?;
                }
                return Ok(is_linked);
            }
            if kind.is_file() {
                let flags = OFlags::empty();
                let made =
                    self.new_file(call, &directory, mode, flags, gfid, &request.xdata, &request.name)?;
                return Ok(made.is_some());
            }
            let _making = self.tree.making(&directory, &request.name);
            {
                let _acting = Acting::begin(call.caller);
                directory.fd.mknod(&request.name, kind, mode, request.dev)?;
            }
            self.settle(call, &directory, &request.name, gfid, &request.xdata)?;
            Ok(true)
        };
        if !(make()? || self.gives_way(&directory, &request.name, &request.xdata)? && make()?) {
            return Err(Errno::EXIST.into());
        }
        self.made(call, &directory, parent_pre, gfid)
    }

    /// SYMLINK.
    pub(crate) fn symlink(&self, call: &Call<'_>, request: &SymLink<'_>) -> Outcome<Linked> {
        let directory = self.parent(&request.parent, &request.name)?;
        let parent_pre = self.attributes(&directory.object(), directory.gfid)?;
        let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
        let _making = self.tree.making(&directory, &request.name);
        {
            let _acting = Acting::begin(call.caller);
            directory.fd.symlink(&request.name, &request.target)?;
        }
        self.settle(call, &directory, &request.name, gfid, &request.xdata)?;
        self.made(call, &directory, parent_pre, gfid)
    }

    /// MKDIR.
    pub(crate) fn mkdir(&self, call: &Call<'_>, request: &MkDir<'_>) -> Outcome<Linked> {
        let directory = self.parent(&request.parent, &request.name)?;
        let parent_pre = self.attributes(&directory.object(), directory.gfid)?;
        let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
        check_layout(&directory, &request.xdata)?;
        let mode = self.mode(&directory, request.mode, request.umask, true)?;
        let _making = self.tree.making(&directory, &request.name);
        {
            let _acting = Acting::begin(call.caller);
            directory.fd.mkdir(&request.name, mode)?;
        }
        self.settle(call, &directory, &request.name, gfid, &request.xdata)?;
        self.made(call, &directory, parent_pre, gfid)
    }

    /// Something that could only be made with its name gets the rest; if that fails, the name goes.
    fn settle(
        &self,
        call: &Call<'_>,
        directory: &Directory,
        name: &[u8],
        gfid: Gfid,
        xdata: &Dict<'_>,
    ) -> Result<()> {
        let object = Object::within(&directory.fd, name);
        let is_directory = FileType::from_raw_mode(object.stat()?.st_mode).is_dir();
        let furnish = || self.furnish(call, &object, directory, name, gfid, xdata);
        let settled = if is_directory {
            // The handle first: a healer would make a directory again that has a gfid and cannot be reached by it.
            self.tree.forget(&gfid);
            self.tree.add_directory(&gfid, &directory.gfid, name).and_then(|()| furnish())
        } else {
            furnish().and_then(|()| self.tree.add_file(&gfid, &object.pin()?))
        };
        settled.inspect_err(|_| {
            let flags = if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
            // The first error is the one to tell.
            let _ = directory.fd.unlink(name, flags);
            if self.tree.is_at(&gfid, &directory.gfid, name) {
                let _ = self.tree.remove(&gfid);
            }
        })
    }

    fn made(
        &self,
        call: &Call<'_>,
        directory: &Directory,
        parent_pre: gluster_format::iatt::Iatt,
        gfid: Gfid,
    ) -> Outcome<Linked> {
        let object = self.inode(&gfid)?;
        let attributes = self.attributes(&object, gfid)?;
        let parent_post = self.touched(call, &directory.object(), directory.gfid, Whose::Parent)?;
        self.seen(call.client.id, gfid);
        self.changed_by(call.client.id, directory.gfid, ENTERED, &parent_post, &[]);
        Ok(Linked { attributes, parent_pre, parent_post }.into())
    }
}

/// What an inode gets with a name: an attribute that tells it, and those that the client sends along.
fn entitle(object: &Object, directory: &Directory, name: &[u8], xdata: &Dict<'_>) -> Result<()> {
    if !FileType::from_raw_mode(object.stat()?.st_mode).is_dir() {
        let (key, value) = brick::gfid2path(&directory.gfid, name);
        object.set_xattr(&key, &value, XattrFlags::empty())?;
    }
    let is_checked = xdata.text(PREOP_KEY);
    for (key, value) in &xdata.pairs {
        let (Ok(name), Some(value)) = (std::str::from_utf8(key), value.as_bytes()) else { continue };
        let is_ours = ["trusted.", "user.", "security."].iter().any(|space| name.starts_with(space));
        if is_ours && !brick::is_identity(name) && is_checked != Some(&**key) {
            object.set_xattr(name, value, XattrFlags::empty())?;
        }
    }
    Ok(())
}

fn linked(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Ok(()) => Ok(true),
        Err(Errno::EXIST) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Refuses what a client puts here by an old layout of the volume.
fn check_layout(directory: &Directory, xdata: &Dict<'_>) -> std::result::Result<(), Failed> {
    let Some(key) = xdata.text(PREOP_KEY).and_then(|key| std::str::from_utf8(key).ok()) else {
        return Ok(());
    };
    let Some(expected) = xdata.get(key).and_then(Value::as_bytes) else { return Ok(()) };
    if directory.object().xattr(key)?.as_deref() == Some(expected) {
        return Ok(());
    }
    let xdata = Dict::from_iter([(&b"glusterfs.preop.check.failed"[..], Value::Int(1))]);
    Err(Failed { errno: Errno::IO, xdata })
}
