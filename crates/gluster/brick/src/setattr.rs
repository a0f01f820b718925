//! SETATTR and FSETATTR: mode, owner and times.

use gluster_format::Gfid;
use gluster_format::brick;
use gluster_format::fop::{FSetAttr, PrePost, SetAttr};
use gluster_format::iatt::Iatt;
use rustix::fs::{FileType, Mode, Timespec, Timestamps, XattrFlags};
use rustix::io::Result;

use crate::attributes::TimeScope;
use crate::credentials::CredentialsGuard;
use crate::object::Object;
use crate::outcome::{Outcome, Success};
use crate::upcall::UP_ATTR_FLAGS;
use crate::{Brick, Call};

/// Bits of the request's `valid` mask: `GF_SET_ATTR_*` and `GF_ATTR_*_NOW`.
pub const MODE: i32 = 0x1;
const UID: i32 = 0x2;
const GID: i32 = 0x4;
pub const ATIME: i32 = 0x10;
pub const MTIME: i32 = 0x20;
const CTIME: i32 = 0x40;
const ATIME_NOW: i32 = 0x80;
const MTIME_NOW: i32 = 0x100;

/// The special `tv_nsec` values `UTIME_OMIT` and `UTIME_NOW` of utimensat(2).
pub const OMIT: i64 = 0x3fff_fffe;
const NOW: i64 = 0x3fff_ffff;

impl Brick {
    pub(crate) fn setattr(&self, call: &Call<'_>, request: &SetAttr<'_>) -> Outcome<PrePost> {
        let object = self.inode(&request.gfid)?;
        let body = self.apply_setattr(call, &object, request.gfid, &request.attributes, request.valid)?;
        let xdata = self.xattr_fill(&object, request.gfid, &object.stat()?, &request.xdata);
        Ok(Success::with_xdata(body, xdata))
    }

    pub(crate) fn fsetattr(&self, call: &Call<'_>, request: &FSetAttr<'_>) -> Outcome<PrePost> {
        let object = self.inode_of_fd(call, request.fd, &request.gfid)?;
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
        let pre = self.attributes(object, gfid)?;
        // An application's chmod would turn the link file left by a migration into a second data file. ESTALE
        // makes the client repeat its lookup.
        if valid & MODE != 0 && call.caller.pid >= 0 && crate::migration::is_link_file(object)? {
            return Err(rustix::io::Errno::STALE);
        }
        self.setattr_with_retention(call, (object, &pre), (new, valid), |valid| {
            self.set_attributes(call, object, &pre, new, valid)
        })?;
        let post = self.touch(call, object, gfid, TimeScope::Inode)?;
        self.invalidate_others(call.client.id, gfid, UP_ATTR_FLAGS, &post, &[]);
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
        let modes = self.policy().modes(is_directory);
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
        if valid & (ATIME | MTIME | CTIME) == 0 || !self.policy().stores_times {
            return Ok(());
        }
        let _guard = self.inode_locks.lock(&gfid);
        let Some(old) = self.times(object)? else { return Ok(()) };
        let mut times = old.clone();
        if valid & ATIME != 0 {
            (times.atime, times.atime_nsec) = (new.atime, new.atime_nsec);
        }
        if valid & MTIME != 0 {
            (times.mtime, times.mtime_nsec) = (new.mtime, new.mtime_nsec);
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
