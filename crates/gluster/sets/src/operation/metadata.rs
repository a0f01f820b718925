//! Reads and changes of an inode's mode, owner, times and xattrs.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    FSetAttr, FXattrOp, GetXattr, ReadLink, RemoveXattr, Reply, Request, SetAttr, SetXattr, XattrOp,
};
use gluster_format::iatt::Iatt;

use super::{LookupResult, Reach};
use crate::brick_set::BrickSet;
use crate::inode::Fds;
use crate::keys::WITH_ATTRIBUTES;
use crate::lock::HeldLocks;
use crate::{RawReply, Result};

/// The xdata key that makes XATTROP return the file's mode, which reveals a migration (`DHT_MODE_IN_XDATA_KEY`).
const WITH_MODE: &str = "dht-get-mode-in-xattr";

/// The longest target of a symbolic link (`PATH_MAX`).
const TARGET_BYTES_MAX: u32 = 4096;

/// Who takes the inode's metadata lock for a change.
#[derive(Clone, Copy)]
pub enum MetadataLock<'a> {
    Operation,
    /// The operation, which also keeps the entries of the directory from changing on some copies meanwhile.
    OperationWithEntries,
    /// The change fails with ENOTCONN if a reconnect has released this lock.
    Caller(&'a HeldLocks<'a>),
    /// A migration holds the lock, and checks its connections itself.
    Migration,
}

/// The inode whose metadata is changed, and the conditions of the change.
#[derive(Clone, Copy)]
pub struct MetadataTarget<'a> {
    pub gfid: Gfid,
    /// The descriptors of an unlinked file, which nothing else reaches on upstream's bricks.
    pub fds: Option<&'a Fds>,
    pub lock: MetadataLock<'a>,
    pub reach: Reach,
    /// The copies whose answer is preferred.
    pub good: BrickSet,
}

impl MetadataTarget<'_> {
    pub const fn of(gfid: Gfid) -> Self {
        Self { gfid, fds: None, lock: MetadataLock::Operation, reach: Reach::Quorum, good: BrickSet::NONE }
    }

    /// `valid` is the mask of the `attributes` to set (`GF_SET_ATTR_*`).
    pub fn set_attributes_request(&self, copy: usize, attributes: &Iatt, valid: i32) -> Request<'static> {
        let gfid = self.gfid;
        let attributes = attributes.clone();
        match self.fds {
            Some(fds) => {
                Request::FSetAttr(FSetAttr { gfid, fd: fds[copy], attributes, valid, ..FSetAttr::default() })
            }
            None => Request::SetAttr(SetAttr { gfid, attributes, valid, ..SetAttr::default() }),
        }
    }
}

/// A change of an inode's xattrs.
#[derive(Clone, Debug)]
pub enum XattrChange<'a> {
    /// `flags` are those of setxattr(2).
    Set { values: Dict<'a>, flags: u32, xdata: Dict<'a> },
    /// Without a `name`, removes those keys of `xdata` that the inode has.
    Remove { name: &'a [u8], xdata: Dict<'a> },
    /// Adds to a big-endian 32-bit counter.
    Add { key: &'a str, delta: i32 },
}

impl<'a> XattrChange<'a> {
    pub fn request(&self, gfid: Gfid) -> Request<'a> {
        match self.clone() {
            Self::Set { values, flags, xdata } => Request::SetXattr(SetXattr { gfid, flags, values, xdata }),
            Self::Remove { name, xdata } => {
                Request::RemoveXattr(RemoveXattr { gfid, name: name.into(), xdata })
            }
            Self::Add { key, delta } => {
                let operand = Value::Binary(delta.to_be_bytes().to_vec().into());
                let values = Dict::from_iter([(key.as_bytes(), operand)]);
                Request::XattrOp(XattrOp { gfid, values, ..XattrOp::default() })
            }
        }
    }

    /// The attributes in a brick's reply, if the request has asked for them with [`WITH_ATTRIBUTES`].
    pub fn attributes_in(reply: &RawReply) -> Option<Iatt> {
        match reply.decode::<Reply<'_, ()>>().ok()?.0.xdata.get(WITH_ATTRIBUTES)? {
            Value::Iatt(attributes) => Some((**attributes).clone()),
            _ => None,
        }
    }
}

/// New values for the requested xattr `key`, an array of big-endian 64-bit counters.
#[derive(Clone, Copy)]
pub struct CounterUpdate<'a> {
    pub key: &'a str,
    pub new: &'a [u64],
    /// A lookup of the file under the metadata lock.
    pub found: &'a LookupResult,
}

impl CounterUpdate<'_> {
    /// The XATTROP whose operation is `flags`, through the descriptor `fd` if there is one.
    pub fn request<'a>(&'a self, fd: Option<i64>, flags: u32, operand: &'a [u8]) -> Request<'a> {
        let gfid = self.found.attributes.gfid;
        let values = Dict::from_iter([(self.key.as_bytes(), Value::Binary(operand.into()))]);
        let xdata = Dict::from_iter([(WITH_MODE.as_bytes(), Value::Int(1))]);
        match fd {
            Some(fd) => Request::FXattrOp(FXattrOp { gfid, fd, flags, values, xdata }),
            None => Request::XattrOp(XattrOp { gfid, flags, values, xdata }),
        }
    }

    /// The file's attributes, with the mode that a brick's reply reports.
    pub fn attributes_after(&self, reply: &RawReply) -> Result<Iatt> {
        let (reply, _) = reply.decode::<Reply<'_, ()>>()?;
        let mode = reply.xdata.number(WITH_MODE).map_or(self.found.attributes.mode, |mode| mode as u32);
        Ok(Iatt { mode, ..self.found.attributes })
    }
}

/// Asks for the xattr `name`, or for all if it is empty.
pub fn xattrs_request(gfid: Gfid, name: &[u8]) -> Request<'_> {
    let name_bytes = name.len() as u32;
    Request::GetXattr(GetXattr { gfid, name_bytes, name: name.into(), ..GetXattr::default() })
}

pub(crate) fn read_link_request(gfid: Gfid) -> Request<'static> {
    Request::ReadLink(ReadLink { gfid, size: TARGET_BYTES_MAX, ..ReadLink::default() })
}
