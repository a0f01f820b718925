//! CREATE, MKNOD, SYMLINK and MKDIR. A regular file is linked into its directory last, so no client sees it
//! half initialized.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Create, Created, Linked, MkDir, MkNod, SymLink};
use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, XattrFlags};
use rustix::io::{Errno, Result};

use super::create_echo::echo;
use crate::attributes::{self, TimeScope};
use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::disk::Fd;
use crate::fd_table::{OpenFile, Opener};
use crate::handle::Directory;
use crate::index::Index;
use crate::object::Object;
use crate::outcome::{Failure, Outcome, Success};
use crate::policy::CurrentPolicy;
use crate::request::{gfid_request, host_flags};
use crate::retention::Retention;
use crate::store::{Store, is_new_link};
use crate::upcall::{ClientCaches, UP_TIMES};

/// This xdata key names an xattr of the parent directory. If the xattr differs from the value that the client
/// sends, the client's DHT layout is stale.
pub const PREOP_KEY: &str = "glusterfs.preop.parent.key";

/// The open(2) flags that apply to the open file. All others affect only its creation.
pub const OPEN_FILE_FLAGS: OFlags = OFlags::APPEND
    .union(OFlags::DIRECT)
    .union(OFlags::DSYNC)
    .union(OFlags::SYNC)
    .union(OFlags::NOATIME)
    .union(OFlags::NONBLOCK);

pub struct OpenedFile {
    pub fd: Fd,
    pub gfid: Gfid,
}

#[derive(Debug)]
pub struct CreateOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    index: Arc<Index>,
    caches: Arc<ClientCaches>,
    retention: Arc<Retention>,
}

impl CreateOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        index: &Arc<Index>,
        caches: &Arc<ClientCaches>,
        retention: &Arc<Retention>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            index: Arc::clone(index),
            caches: Arc::clone(caches),
            retention: Arc::clone(retention),
        }
    }

    /// Handles CREATE: creates and opens a file, or opens the existing file of that name.
    pub fn create(&self, call: &Call<'_>, request: &Create<'_>) -> Outcome<Created> {
        let directory = self.store.parent(&request.parent, &request.name)?;
        let parent_pre = self.store.attributes(&directory.object(), directory.gfid)?;
        let flags = host_flags(request.flags);
        let exists = directory.fd.stat(&request.name).is_ok();
        let opened = if exists {
            self.open_existing(call, &directory, request, flags)?
        } else {
            check_layout(&directory, &request.xdata)?;
            let mode = self.creation_mode(&directory, request.mode, request.umask, false)?;
            let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
            let fd = self.new_file(
                call,
                &directory,
                mode,
                flags & OPEN_FILE_FLAGS,
                gfid,
                &request.xdata,
                &request.name,
            )?;
            match fd {
                Some(fd) => {
                    self.retention.start_commit_period(call, &Object::Open(Arc::clone(&fd)))?;
                    OpenedFile { fd, gfid }
                }
                // Another client created the name first.
                None => self.open_existing(call, &directory, request, flags)?,
            }
        };
        self.register_opened(call, request, &directory, parent_pre, opened)
    }

    /// Updates the times after a CREATE, and gives the client its descriptor.
    pub fn register_opened(
        &self,
        call: &Call<'_>,
        request: &Create<'_>,
        directory: &Directory,
        parent_pre: gluster_format::iatt::Iatt,
        OpenedFile { fd, gfid }: OpenedFile,
    ) -> Outcome<Created> {
        let attributes = self.caches.touch(call, &Object::Open(Arc::clone(&fd)), gfid, TimeScope::Inode)?;
        let parent_post = self.caches.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        self.caches.invalidate_others(call.client.id, directory.gfid, UP_TIMES, &parent_post, &[]);
        let xdata = echo(&request.xdata, &Object::Open(Arc::clone(&fd)));
        let opener = Opener { client: Some(call.client.id), pid: call.caller.pid, flags: request.flags };
        let fd =
            call.client.fd_table.add(OpenFile::new(gfid, fd, false, opener), self.store.open_inodes())?;
        Ok(Success::with_xdata(Created { attributes, fd, parent_pre, parent_post }, xdata))
    }

    fn open_existing(
        &self,
        call: &Call<'_>,
        directory: &Directory,
        request: &Create<'_>,
        flags: OFlags,
    ) -> Result<OpenedFile> {
        if flags.contains(OFlags::EXCL) {
            return Err(Errno::EXIST);
        }
        let (object, gfid) = self.store.tree().entry(directory, &request.name)?;
        let gfid = gfid.ok_or(Errno::NODATA)?;
        let pinned = object.pin()?;
        let _credentials = CredentialsGuard::assume(call.caller);
        Ok(OpenedFile { fd: pinned.open(flags.difference(OFlags::CREATE))?, gfid })
    }

    /// Creates a regular file. Returns `None` if the name exists. The file gets its xattrs and its gfid
    /// handle before its name, so a crash leaves at most an unreferenced handle.
    #[allow(clippy::too_many_arguments, reason = "all are properties of the new file")]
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
        let fd = unnamed_file(call, directory, flags, mode)?;
        let object = Object::Open(Arc::clone(&fd));
        self.init_xattrs(call, &object, directory, name, gfid, xdata)?;
        Ok(self.store.publish(&object, &gfid, directory, name)?.then_some(fd))
    }

    /// Sets a new inode's xattrs: times, gfid2path, those that the client sent, and the gfid.
    fn init_xattrs(
        &self,
        call: &Call<'_>,
        object: &Object,
        directory: &Directory,
        name: &[u8],
        gfid: Gfid,
        xdata: &Dict<'_>,
    ) -> Result<()> {
        let stores_times = self.policy.get().stores_times;
        if let Some(time) = call.caller.time.filter(|time| time.changes != 0 && stores_times) {
            let times = attributes::times_at_creation(time);
            object.set_xattr(brick::MDATA, &brick::encode_mdata(&times), XattrFlags::empty())?;
        }
        // Self-heal sends AFR changelogs with the create.
        self.index.before_xattrop(&gfid, xdata, &Dict::ABSENT)?;
        set_name_xattrs(object, directory, name, xdata)?;
        // The gfid comes last: a crash must not leave a valid inode without the changelog that marks it as
        // empty.
        object.set_xattr(brick::GFID, &gfid, XattrFlags::CREATE)
    }

    /// Computes a new inode's permissions. A default ACL on the parent replaces the umask (acl(5)).
    fn creation_mode(
        &self,
        directory: &Directory,
        mode: u32,
        umask: u32,
        is_directory: bool,
    ) -> Result<Mode> {
        let is_masked = mode & umask != 0 && directory.object().xattr("system.posix_acl_default")?.is_none();
        let mode = if is_masked { mode & !umask } else { mode };
        Ok(Mode::from_raw_mode(self.policy.get().modes(is_directory).apply(mode) & 0o7777))
    }

    /// Handles MKNOD for regular files, FIFOs, sockets and devices.
    pub fn mknod(&self, call: &Call<'_>, request: &MkNod<'_>) -> Outcome<Linked> {
        let directory = self.store.parent(&request.parent, &request.name)?;
        let parent_pre = self.store.attributes(&directory.object(), directory.gfid)?;
        let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
        // A link file for a gfid that already exists on this brick becomes a hard link to that inode. The
        // closure runs again for the second attempt, because the replaced name may have been the inode's
        // last.
        let existing = || match request.xdata.contains("glusterfs-internal-fop") {
            true => self.store.inode(&gfid).ok().or_else(|| self.store.open_inodes().any_object(&gfid)),
            false => None,
        };
        let mode = self.creation_mode(&directory, request.mode, request.umask, false)?;
        let kind = match FileType::from_raw_mode(request.mode) {
            // mknod(2) treats type 0 as a regular file, and the shard translator relies on that.
            FileType::Unknown => FileType::RegularFile,
            kind => kind,
        };
        let make = || -> Result<bool> {
            if let Some(object) = &existing() {
                let is_linked = is_new_link(self.store.relink(object, &gfid, &directory, &request.name))?;
                if is_linked {
                    set_name_xattrs(
                        object,
                        &directory,
                        &request.name,
                        &xdata_for_existing(object, &request.xdata),
                    )?;
                }
                return Ok(is_linked);
            }
            if kind.is_file() {
                let flags = OFlags::empty();
                let made =
                    self.new_file(call, &directory, mode, flags, gfid, &request.xdata, &request.name)?;
                return Ok(made.is_some());
            }
            let _creation_guard = self.store.tree().lock_name(&directory, &request.name);
            {
                let _credentials = CredentialsGuard::assume(call.caller);
                directory.fd.mknod(&request.name, kind, mode, request.dev)?;
            }
            self.finish_create(call, &directory, &request.name, gfid, &request.xdata)?;
            Ok(true)
        };
        let replace = || -> Result<bool> {
            let _replacement = self.store.lock_replacement(&directory, &request.name);
            Ok(self.store.replace_link_file(&directory, &request.name, &request.xdata)? && make()?)
        };
        if !(make()? || replace()?) {
            return Err(Errno::EXIST.into());
        }
        self.create_reply(call, &directory, parent_pre, gfid)
    }

    pub fn symlink(&self, call: &Call<'_>, request: &SymLink<'_>) -> Outcome<Linked> {
        let directory = self.store.parent(&request.parent, &request.name)?;
        let parent_pre = self.store.attributes(&directory.object(), directory.gfid)?;
        let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
        let _creation_guard = self.store.tree().lock_name(&directory, &request.name);
        {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.symlink(&request.name, &request.target)?;
        }
        self.finish_create(call, &directory, &request.name, gfid, &request.xdata)?;
        self.create_reply(call, &directory, parent_pre, gfid)
    }

    pub fn mkdir(&self, call: &Call<'_>, request: &MkDir<'_>) -> Outcome<Linked> {
        let directory = self.store.parent(&request.parent, &request.name)?;
        let parent_pre = self.store.attributes(&directory.object(), directory.gfid)?;
        let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
        check_layout(&directory, &request.xdata)?;
        let mode = self.creation_mode(&directory, request.mode, request.umask, true)?;
        let _creation_guard = self.store.tree().lock_name(&directory, &request.name);
        {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.mkdir(&request.name, mode)?;
        }
        self.finish_create(call, &directory, &request.name, gfid, &request.xdata)?;
        self.create_reply(call, &directory, parent_pre, gfid)
    }

    /// Adds the xattrs and the handle to an inode that had to be created with its name. Removes the name
    /// again on failure.
    fn finish_create(
        &self,
        call: &Call<'_>,
        directory: &Directory,
        name: &[u8],
        gfid: Gfid,
        xdata: &Dict<'_>,
    ) -> Result<()> {
        let object = Object::within(&directory.fd, name);
        let is_directory = FileType::from_raw_mode(object.stat()?.st_mode).is_dir();
        let init_xattrs = || self.init_xattrs(call, &object, directory, name, gfid, xdata);
        let finished = if is_directory {
            // The handle comes first: self-heal would create a second copy of a directory that has a gfid but
            // no handle.
            self.store.tree().evict(&gfid);
            self.store.tree().add_directory(&gfid, &directory.gfid, name).and_then(|()| init_xattrs())
        } else {
            init_xattrs().and_then(|()| self.store.tree().add_file(&gfid, &object.pin()?))
        };
        finished.inspect_err(|_| {
            let flags = if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
            // Cleanup errors are ignored in favour of the original error.
            let _ = directory.fd.unlink(name, flags);
            if self.store.tree().points_to(&gfid, &directory.gfid, name) {
                let _ = self.store.tree().remove(&gfid);
            }
        })
    }

    pub fn create_reply(
        &self,
        call: &Call<'_>,
        directory: &Directory,
        parent_pre: gluster_format::iatt::Iatt,
        gfid: Gfid,
    ) -> Outcome<Linked> {
        let object = self.store.inode(&gfid)?;
        let attributes = self.store.attributes(&object, gfid)?;
        let parent_post = self.caches.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        self.caches.record_access(call.client.id, gfid);
        self.caches.invalidate_others(call.client.id, directory.gfid, UP_TIMES, &parent_post, &[]);
        Ok(Linked { attributes, parent_pre, parent_post }.into())
    }
}

pub fn unnamed_file(call: &Call<'_>, directory: &Directory, flags: OFlags, mode: Mode) -> Result<Fd> {
    let _credentials = CredentialsGuard::assume(call.caller);
    directory.fd.open(b".", flags | OFlags::TMPFILE | OFlags::RDWR, mode)
}

/// Sets the gfid2path xattr for a new name, and the xattrs that the client sent in xdata.
pub fn set_name_xattrs(object: &Object, directory: &Directory, name: &[u8], xdata: &Dict<'_>) -> Result<()> {
    if !FileType::from_raw_mode(object.stat()?.st_mode).is_dir() {
        let (key, value) = brick::gfid2path(&directory.gfid, name);
        object.set_xattr(&key, &value, XattrFlags::empty())?;
    }
    let preop_key = xdata.text(PREOP_KEY);
    for (key, value) in &xdata.pairs {
        let (Ok(name), Some(value)) = (std::str::from_utf8(key), value.as_bytes()) else { continue };
        let is_storable =
            ["trusted.", "user.", "security."].iter().any(|namespace| name.starts_with(namespace));
        if is_storable && !brick::is_identity(name) && preop_key != Some(&**key) {
            object.set_xattr(name, value, XattrFlags::empty())?;
        }
    }
    Ok(())
}

/// The part of a MKNOD's xdata that applies to an existing inode. Another name for a link file must not reset its state,
/// such as the version and size of a migration's dispersed destination.
fn xdata_for_existing<'a>(object: &Object, xdata: &Dict<'a>) -> Dict<'a> {
    let mut kept = xdata.clone();
    if xdata.contains(brick::LINK_TO) {
        let is_stored = |name: &str| name != brick::LINK_TO && matches!(object.xattr(name), Ok(Some(_)));
        kept.pairs.retain(|(key, _)| !std::str::from_utf8(key).is_ok_and(is_stored));
    }
    kept
}

/// Fails with EIO if the client chose this brick by a stale DHT layout.
fn check_layout(directory: &Directory, xdata: &Dict<'_>) -> std::result::Result<(), Failure> {
    let Some(key) = xdata.text(PREOP_KEY).and_then(|key| std::str::from_utf8(key).ok()) else {
        return Ok(());
    };
    let Some(expected) = xdata.get(key).and_then(Value::as_bytes) else { return Ok(()) };
    if directory.object().xattr(key)?.as_deref() == Some(expected) {
        return Ok(());
    }
    let xdata = Dict::from_iter([(&b"glusterfs.preop.check.failed"[..], Value::Int(1))]);
    Err(Failure { errno: Errno::IO, xdata })
}
