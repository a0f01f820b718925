//! System calls on attributes and extended attributes.

use std::time::Duration;

use gfs2_fs::{AttributeChanges, Attributes, Error, FileRequest, Flags, Namespace, SetXattrMode};
use rustix::io::Errno;

use super::kernel::{Inode, tag_of};
use super::session::{Outcome, Session};
use super::supervisor::Request;
use crate::gfs2::cells;
use crate::gfs2::history::{Object, Value};

const XATTR_NAME: &[u8] = b"stamp";

impl Session {
    /// Checks that the attributes are those of the inode that the kernel knows by their number.
    pub(super) fn judge_identity(&self, inode: &Inode, attributes: &Attributes) {
        let tag = tag_of(attributes);
        if tag != inode.tag {
            self.judge(|_| Err(format!("still references {inode:?}, but that number now belongs to #{tag}")));
        }
    }

    /// Returns the size of an inode.
    pub fn stat(&self, inode: &Inode) -> Outcome<u64> {
        self.call(format_args!("stat({inode:?})"), &[], |call| {
            let attributes = match self.kernel.attributes(inode) {
                Some(cached) => cached,
                None => self.supervisor.request(|request| self.request_attributes(&request.files, inode))?,
            };
            self.judge_identity(inode, &attributes);
            if !inode.is_directory {
                self.judge(|history| {
                    cells::read_attributes(history, call, inode.tag, attributes.size, attributes.mode)
                });
            }
            Ok(attributes.size)
        })
    }

    fn request_attributes(&self, files: &FileRequest<'_>, inode: &Inode) -> Result<Attributes, Error> {
        let since = self.kernel.version();
        let attributes = files.attributes(inode.ino)?;
        if files.is_reply_cacheable() {
            threads::sleep(Duration::ZERO);
            self.kernel.cache_attributes(&attributes, since);
        }
        Ok(attributes)
    }

    /// Does what the daemon does when a file is opened for reading.
    pub fn update_atime(&self, inode: &Inode) -> Outcome<bool> {
        self.call(format_args!("open({inode:?})"), &[], |_| {
            self.request(|request| request.files.update_atime(inode.ino, false))
        })
    }

    /// Gives a file new permissions and, optionally, a new owner.
    pub fn set_attributes(&self, file: &Inode, owner: Option<u32>) -> Outcome {
        let mode = self.new_stamp() & cells::PERMISSIONS;
        let changes =
            AttributeChanges { mode: Some(mode), uid: owner, gid: owner, ..AttributeChanges::default() };
        self.call(format_args!("setattr({file:?}, mode {mode}, owner {owner:?})"), &[], |call| {
            self.announce(call, Object::Mode(file.tag), 0..1, Value::Is(mode));
            self.change(file, |files| files.set_attributes(file.ino, &changes)).map(drop)
        })
    }

    /// Switches the journaling of a file's data on or off.
    pub fn set_journaling(&self, file: &Inode, is_on: bool) -> Outcome {
        let wanted = if is_on { Flags::JDATA } else { Flags::default() };
        self.call(format_args!("chattr({file:?}, journaled: {is_on})"), &[], |_| {
            self.request(|request| request.files.set_flags(file.ino, wanted, Flags::JDATA))
        })
    }

    /// Sets the extended attribute to a value of `length` cells, or removes it if that is 0.
    pub fn set_xattr(&self, inode: &Inode, length: u32) -> Outcome {
        let stamp: u32 = if length == 0 { 0 } else { self.new_stamp() };
        self.call(format_args!("setxattr({inode:?}, {length} cells of {stamp})"), &[Errno::NODATA], |call| {
            self.announce(call, Object::Xattr(inode.tag), 0..1, Value::Is(stamp));
            let value = cells::fill(stamp, length);
            self.change_once(&[inode], |Request { files, .. }| match length {
                0 => files.remove_xattr(inode.ino, Namespace::User, XATTR_NAME),
                _ => files.set_xattr(inode.ino, Namespace::User, XATTR_NAME, &value, SetXattrMode::Any),
            })
        })
    }

    pub fn get_xattr(&self, inode: &Inode) -> Outcome {
        self.call(format_args!("getxattr({inode:?})"), &[], |call| {
            let value =
                match self.request(|request| request.files.xattr(inode.ino, Namespace::User, XATTR_NAME)) {
                    Err(Error::Refused(Errno::NODATA)) => cells::fill(0, 1),
                    value => value?,
                };
            self.judge(|history| {
                history.read(call, Object::Xattr(inode.tag), 0..1, cells::stamp_of(&value)?)
            });
            Ok(())
        })
    }
}
