//! SETATTR and FSETATTR: mode, owner and times.

use std::sync::Arc;

use gluster_format::dict::Dict;
use gluster_format::fop::{FSetAttr, PrePost, SetAttr};
use gluster_format::iatt::Iatt;
use gluster_format::{Gfid, brick};
use rustix::fs::{FileType, Mode, Timespec, Timestamps, XattrFlags};
use rustix::io::Result;

use super::xattr_fill::XdataFiller;
use crate::attributes::{NOW, OMIT, TimeScope};
use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::object::Object;
use crate::outcome::{Outcome, Success};
use crate::policy::CurrentPolicy;
use crate::request::{ATIME, ATIME_NOW, CTIME, GID, MODE, MTIME, MTIME_NOW, UID};
use crate::retention::Retention;
use crate::store::Store;
use crate::upcall::{ClientCaches, UP_ATTR_FLAGS};

#[derive(Debug)]
pub struct SetAttrOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    caches: Arc<ClientCaches>,
    retention: Arc<Retention>,
    filler: Arc<XdataFiller>,
}

impl SetAttrOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        caches: &Arc<ClientCaches>,
        retention: &Arc<Retention>,
        filler: &Arc<XdataFiller>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            caches: Arc::clone(caches),
            retention: Arc::clone(retention),
            filler: Arc::clone(filler),
        }
    }

    pub fn setattr(&self, call: &Call<'_>, request: &SetAttr<'_>) -> Outcome<PrePost> {
        let object = self.store.open_or_named_inode(&request.gfid)?;
        let body = self.apply_setattr(call, &object, request.gfid, &request.attributes, request.valid)?;
        // Only a directory has xattrs that are returned unasked.
        let xdata = match request.xdata.pairs.is_empty() && !FileType::from_raw_mode(body.post.mode).is_dir()
        {
            true => Dict::default(),
            false => self.filler.xattr_fill(&object, request.gfid, &object.stat()?, &request.xdata),
        };
        Ok(Success::with_xdata(body, xdata))
    }

    pub fn fsetattr(&self, call: &Call<'_>, request: &FSetAttr<'_>) -> Outcome<PrePost> {
        let object = self.store.inode_of_fd(call, request.fd, &request.gfid)?;
        Ok(self.apply_setattr(call, &object, request.gfid, &request.attributes, request.valid)?.into())
    }

    fn apply_setattr(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        new: &Iatt,
        valid: i32,
    ) -> Result<PrePost> {
        let pre = self.store.attributes(object, gfid)?;
        // An application's chmod would turn the link file left by a migration into a second data file. ESTALE
        // makes the client repeat its lookup.
        if valid & MODE != 0 && call.caller.pid >= 0 && crate::migration::is_link_file_with(object, pre.mode)?
        {
            return Err(rustix::io::Errno::STALE);
        }
        self.retention.setattr_with_retention(call, object, &pre, new, valid, |valid| {
            self.set_attributes(call, object, &pre, new, valid)
        })?;
        let post = self.caches.touch(call, object, gfid, TimeScope::Inode)?;
        self.caches.invalidate_others(call.client.id, gfid, UP_ATTR_FLAGS, &post, &[]);
        Ok(PrePost { pre, post })
    }

    fn set_attributes(
        &self,
        call: &Call<'_>,
        object: &Object,
        pre: &Iatt,
        new: &Iatt,
        valid: i32,
    ) -> Result<()> {
        // A symbolic link has an owner and times, but its mode cannot be set.
        let inode = object.pin()?;
        let is_directory = FileType::from_raw_mode(pre.mode).is_dir();
        let modes = self.policy.get().modes(is_directory);
        {
            let _credentials = CredentialsGuard::assume(call.caller);
            if valid & (UID | GID) != 0 {
                let uid = (valid & UID != 0).then_some(new.uid);
                let gid = (valid & GID != 0).then_some(new.gid);
                inode.fd().chown(uid, gid)?;
            }
            if valid & MODE != 0 && !FileType::from_raw_mode(pre.mode).is_symlink() {
                inode.fd().chmod(Mode::from_raw_mode(modes.apply(new.mode) & 0o7777))?;
            }
            if valid & (ATIME | MTIME) != 0 {
                let time = |set: i32, now: i32, s: i64, nsec: u32| match valid {
                    valid if valid & set == 0 => Timespec { tv_sec: 0, tv_nsec: OMIT },
                    valid if valid & now != 0 && valid > 0 => Timespec { tv_sec: 0, tv_nsec: NOW },
                    _ => Timespec { tv_sec: s, tv_nsec: i64::from(nsec) },
                };
                let times = Timestamps {
                    last_access: time(ATIME, ATIME_NOW, new.atime, new.atime_nsec),
                    last_modification: time(MTIME, MTIME_NOW, new.mtime, new.mtime_nsec),
                };
                inode.fd().set_times(&times)?;
            }
        }
        self.set_mdata_times(call, object, pre.gfid, new, valid)
    }

    /// Writes explicitly set times to `trusted.glusterfs.mdata`, even if they are older. Does nothing if the
    /// inode lacks that xattr.
    fn set_mdata_times(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        new: &Iatt,
        valid: i32,
    ) -> Result<()> {
        if valid & (ATIME | MTIME | CTIME) == 0 || !self.policy.get().stores_times {
            return Ok(());
        }
        let _guard = self.store.lock_inode(&gfid);
        let Some(old) = self.store.times(object)? else { return Ok(()) };
        let mut times = old.clone();
        if valid & ATIME != 0 {
            times.atime = new.atime;
            times.atime_nsec = new.atime_nsec;
        }
        if valid & MTIME != 0 {
            times.mtime = new.mtime;
            times.mtime_nsec = new.mtime_nsec;
        }
        let call_time =
            call.caller.time.filter(|_| valid & (ATIME | MTIME) != 0).map(|time| (time.s as i64, time.nsec));
        let requested_ctime = (valid & CTIME != 0).then_some((new.ctime, new.ctime_nsec));
        let latest = call_time
            .into_iter()
            .chain(requested_ctime)
            .max()
            .unwrap_or_default()
            .max((old.ctime, old.ctime_nsec));
        (times.ctime, times.ctime_nsec) = latest;
        object.set_xattr(brick::MDATA, &brick::encode_mdata(&times), XattrFlags::empty())
    }
}
