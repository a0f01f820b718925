//! Executes the entry operations that a mount has acknowledged under a directory's write delegation.
//!
//! The mount repeats one after a disconnect or a restart. No other client has changed the directory meanwhile, so what
//! is found under the name is the work of an earlier attempt.

use std::sync::Arc;

use gluster_format::deferral::{ATTRIBUTES_KEY, CONTENTS_KEY, KEY};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Create, Created, Linked, MkDir, PrePost, Request};
use gluster_format::iatt::{Iatt, Times};
use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, Mode, OFlags, Timespec, Timestamps, XattrFlags};
use rustix::io::{Errno, Result};

use super::create::{CreateOps, OPEN_FILE_FLAGS, OpenedFile, set_name_xattrs, unnamed_file};
use crate::bitrot::DamageGuard;
use crate::client::Call;
use crate::disk::{EMPTY_PATH, Fd};
use crate::handle::Directory;
use crate::leases::Leases;
use crate::object::{Object, Pinned};
use crate::outcome::{Outcome, encode_reply};
use crate::policy::CurrentPolicy;
use crate::request::{gfid_request, host_flags};
use crate::response::{Response, error_response};
use crate::space::Space;
use crate::store::Store;

#[derive(Debug)]
pub struct DeferredOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    space: Arc<Space>,
    leases: Arc<Leases>,
    create: Arc<CreateOps>,
    guard: Arc<DamageGuard>,
}

impl DeferredOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        space: &Arc<Space>,
        leases: &Arc<Leases>,
        create: &Arc<CreateOps>,
        guard: &Arc<DamageGuard>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            space: Arc::clone(space),
            leases: Arc::clone(leases),
            create: Arc::clone(create),
            guard: Arc::clone(guard),
        }
    }

    /// Returns `None` for a request that is to be executed as usual.
    pub fn serve_deferred(&self, call: &Call<'_>, request: &Request<'_>) -> Option<Response> {
        let (parent, name, xdata) = match request {
            Request::Create(it) => (&it.parent, &it.name, &it.xdata),
            Request::MkDir(it) => (&it.parent, &it.name, &it.xdata),
            Request::Unlink(it) => (&it.parent, &it.name, &it.xdata),
            Request::RmDir(it) => (&it.parent, &it.name, &it.xdata),
            _ => return None,
        };
        let &Value::Gfid(gfid) = xdata.get(KEY)? else { return Some(error_response(request, Errno::INVAL)) };
        if !self.leases.is_writer(call.client.id, parent) {
            return Some(error_response(request, Errno::NOTCONN));
        }
        if matches!(request, Request::Create(_) | Request::MkDir(_)) {
            self.leases.recall_writers_unless_ample();
        }
        let reply: Vec<u8> = match request {
            Request::Create(it) => encode_reply(
                self.guard.fill(gfid_request(xdata).unwrap_or(gfid), || self.create_filled(call, it)),
            ),
            Request::MkDir(it) => encode_reply(self.ensure_directory(call, it, gfid)),
            _ => encode_reply(match self.store.resolve(parent, name) {
                Ok(Some(found)) if found == gfid => return None,
                Ok(Some(_)) => Err(Errno::STALE.into()),
                Ok(None) => Ok(PrePost::default().into()),
                Err(errno) => Err(errno.into()),
            }),
        };
        Some(reply.into())
    }

    /// Creates a file that gets its name only when it is complete, and therefore needs no dirty mark.
    fn create_filled(&self, call: &Call<'_>, request: &Create<'_>) -> Outcome<Created> {
        let directory = self.store.parent(&request.parent, &request.name)?;
        let gfid = gfid_request(&request.xdata).ok_or(Errno::PERM)?;
        let flags = host_flags(request.flags) & OPEN_FILE_FLAGS;
        let mut fd = unnamed_file(call, &directory, flags, Mode::from_raw_mode(request.mode & 0o777))?;
        let object = Object::Open(Arc::clone(&fd));
        // The first xattrs are stored in the inode, and this one is read most often.
        object.set_xattr(brick::GFID, &gfid, XattrFlags::empty())?;
        self.fill(&fd, &request.xdata)?;
        set_name_xattrs(&object, &directory, &request.name, &Dict::ABSENT)?;
        match self.store.publish(&object, &gfid, &directory, &request.name) {
            Ok(true) => {}
            Ok(false) => return Err(Errno::EXIST.into()),
            Err(Errno::EXIST) => {
                fd = self.complete_earlier_file(&directory, request, gfid)?.open(flags | OFlags::RDWR)?
            }
            Err(errno) => return Err(errno.into()),
        }
        self.create.register_opened(call, request, &directory, Iatt::default(), OpenedFile { fd, gfid })
    }

    /// A crash may have left the handle without the name, and a power cut or a heal the name without the data.
    fn complete_earlier_file(
        &self,
        directory: &Directory,
        request: &Create<'_>,
        gfid: Gfid,
    ) -> Result<Pinned> {
        let file = self.store.inode(&gfid)?.pin()?;
        let named = self.store.resolve(&directory.gfid, &request.name)?;
        if named.is_some_and(|other| other != gfid) {
            return Err(Errno::EXIST);
        }
        self.fill(&file.open(OFlags::WRONLY)?, &request.xdata)?;
        if named.is_none() {
            file.link(&directory.fd, &request.name)?;
        }
        Ok(file)
    }

    fn fill(&self, fd: &Fd, xdata: &Dict<'_>) -> Result<()> {
        let Some(Value::Iatt(wanted)) = xdata.get(ATTRIBUTES_KEY) else { return Err(Errno::INVAL) };
        let contents = xdata.get(CONTENTS_KEY).and_then(Value::as_bytes).unwrap_or_default();
        let mut written: usize = if self.policy.get().is_arbiter { contents.len() } else { 0 };
        while written < contents.len() {
            match fd
                .write(written as u64, &contents[written..])
                .inspect_err(|errno| self.space.notice_full_disk(*errno))?
            {
                0 => return Err(Errno::IO),
                length => written += length,
            }
        }
        let Iatt { mode, uid, gid, atime, mtime, ctime, atime_nsec, mtime_nsec, ctime_nsec, .. } = **wanted;
        let found = fd.stat(EMPTY_PATH)?;
        if (found.st_uid, found.st_gid) != (uid, gid) {
            let given = |id: u32| (id != u32::MAX).then_some(id);
            fd.chown(given(uid), given(gid))?;
        }
        if (found.st_mode ^ mode) & 0o777 != 0 {
            fd.chmod(Mode::from_raw_mode(mode & 0o777))?;
        }
        if (mtime, mtime_nsec) != (ctime, ctime_nsec) {
            fd.set_times(&Timestamps {
                last_access: Timespec { tv_sec: atime, tv_nsec: atime_nsec.into() },
                last_modification: Timespec { tv_sec: mtime, tv_nsec: mtime_nsec.into() },
            })?;
        }
        let times = Times { atime, mtime, ctime, atime_nsec, mtime_nsec, ctime_nsec };
        fd.set_xattr(EMPTY_PATH, brick::MDATA, &brick::encode_mdata(&times), XattrFlags::empty())
    }

    fn ensure_directory(&self, call: &Call<'_>, request: &MkDir<'_>, gfid: Gfid) -> Outcome<Linked> {
        let directory = self.store.parent(&request.parent, &request.name)?;
        match self.store.tree().entry(&directory, &request.name) {
            Ok((object, Some(found))) if found == gfid => {
                set_name_xattrs(&object, &directory, &request.name, &request.xdata)?;
                return self.create.create_reply(call, &directory, Iatt::default(), gfid);
            }
            Ok((_, None)) => directory.fd.unlink(&request.name, AtFlags::REMOVEDIR)?,
            _ => {}
        }
        self.create.mkdir(call, request)
    }
}
