//! Addresses an inode on the bricks of a set: through an open file if there is one, because an unlinked file can
//! be reached in no other way, and otherwise by gfid.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::brick::UNLINKED_LOOKUP;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, FGetXattr, FRemoveXattr, FSetAttr, FSetXattr, FStat, FXattrOp, GetXattr, Lookup,
    RemoveXattr, Request, SetAttr, SetXattr, Stat, XattrOp,
};
use gluster_format::open_flags::OpenFlags;

use super::journal::JOURNAL;
use super::open_files::OpenFile;
use crate::keys::{ADD_ARRAY64, LOCKS_IN_DOMAIN, internal_xdata};

/// An inode, and the open file through which it is reached. The file stays open while the target exists.
#[derive(Clone)]
pub struct Target {
    gfid: Gfid,
    file: Option<Arc<OpenFile>>,
}

impl Target {
    pub const fn new(gfid: Gfid, file: Option<Arc<OpenFile>>) -> Self {
        Self { gfid, file }
    }

    pub const fn gfid(&self) -> Gfid {
        self.gfid
    }

    /// The descriptor on the brick with this transport number. It is anonymous where the file is not open.
    pub fn fd(&self, number: usize) -> i64 {
        self.file.as_ref().map_or(ANONYMOUS_FD, |file| file.fd(number))
    }

    /// The flags with which the application opened the file.
    pub fn flags(&self) -> OpenFlags {
        self.file.as_ref().map_or(OpenFlags::NONE, |file| file.flags())
    }

    /// Converts a request on the inode to its variant for an open file, or back, as the brick needs it.
    pub fn address<'a>(&self, number: usize, request: Request<'a>) -> Request<'a> {
        let fd = self.fd(number);
        let by_gfid = match request {
            Request::FSetAttr(FSetAttr { gfid, attributes, valid, xdata, .. }) => {
                Request::SetAttr(SetAttr { gfid, attributes, valid, xdata })
            }
            Request::FXattrOp(FXattrOp { gfid, flags, values, xdata, .. }) => {
                Request::XattrOp(XattrOp { gfid, flags, values, xdata })
            }
            other => other,
        };
        match by_gfid {
            // Upstream's brick answers a STAT with the lock count of the parent.
            Request::Stat(Stat { gfid, mut xdata })
                if fd == ANONYMOUS_FD && xdata.contains(LOCKS_IN_DOMAIN) =>
            {
                xdata.set(UNLINKED_LOOKUP.as_bytes(), Value::Uint(1));
                Request::Lookup(Lookup { gfid, xdata, ..Lookup::default() })
            }
            request if fd == ANONYMOUS_FD => request,
            Request::Stat(Stat { gfid, xdata }) => Request::FStat(FStat { gfid, fd, xdata }),
            Request::SetAttr(SetAttr { gfid, attributes, valid, xdata }) => {
                Request::FSetAttr(FSetAttr { gfid, fd, attributes, valid, xdata })
            }
            Request::XattrOp(XattrOp { gfid, flags, values, xdata }) => {
                Request::FXattrOp(FXattrOp { gfid, fd, flags, values, xdata })
            }
            Request::GetXattr(GetXattr { gfid, name_bytes, name, xdata }) => {
                Request::FGetXattr(FGetXattr { gfid, fd, name_bytes, name, xdata })
            }
            Request::SetXattr(SetXattr { gfid, flags, values, xdata }) => {
                Request::FSetXattr(FSetXattr { gfid, fd, flags, values, xdata })
            }
            Request::RemoveXattr(RemoveXattr { gfid, name, xdata }) => {
                Request::FRemoveXattr(FRemoveXattr { gfid, fd, name, xdata })
            }
            other => other,
        }
    }

    pub fn stat<'a>(&self, number: usize, xdata: Dict<'a>) -> Request<'a> {
        self.address(number, Request::Stat(Stat { gfid: self.gfid, xdata }))
    }

    /// Adds `values` to the counters of the same names.
    pub fn add<'a>(&self, number: usize, values: Dict<'a>, xdata: Dict<'a>) -> Request<'a> {
        self.address(number, Request::XattrOp(XattrOp { gfid: self.gfid, flags: ADD_ARRAY64, values, xdata }))
    }

    pub fn set_xattr<'a>(&self, number: usize, key: &'a [u8], value: Value<'a>) -> Request<'a> {
        let gfid = self.gfid;
        let values = Dict::from_iter([(key, value)]);
        self.address(number, Request::SetXattr(SetXattr { gfid, flags: 0, values, xdata: internal_xdata() }))
    }

    /// Removes an xattr with REMOVEXATTR's bulk form, which ignores a missing one.
    pub fn remove_xattr<'a>(&self, number: usize, key: &'a [u8]) -> Request<'a> {
        let gfid = self.gfid;
        let xdata = Dict::from_iter([(key, Value::Uint(0))]);
        self.address(number, Request::RemoveXattr(RemoveXattr { gfid, xdata, ..Default::default() }))
    }

    /// Stores an encoded journal, or removes the stored one.
    pub fn set_journal<'a>(&self, number: usize, journal: Option<&'a [u8]>) -> Request<'a> {
        match journal {
            Some(bytes) => self.set_xattr(number, JOURNAL.as_bytes(), Value::Binary(bytes.into())),
            None => self.remove_xattr(number, JOURNAL.as_bytes()),
        }
    }
}
