//! The arguments and results of the operations that replica sets and disperse sets offer alike. [`crate::subvolume`]
//! has the operations themselves.

mod data;
mod entries;
mod listing;
mod lookup;
mod metadata;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Reply, Request, StatFs, StatFsOf};
use gluster_format::{Gfid, quota};

pub use data::{Allocation, ReadBytes};
pub use data::{DataChange, DataOptions};
pub(crate) use data::{interrupt_request, posix_lock_request, protection_request};
pub use entries::{CreatedFile, MadeInode, NewEntry, NewFile, NewInode, Removal};
pub use listing::{DT_DIR, ListedEntry, is_private_name};
pub(crate) use listing::{READDIR_BYTES, listing_xdata};
pub use lookup::{Aspect, Description, Loc, LookupResult};
pub(crate) use metadata::read_link_request;
pub use metadata::{CounterUpdate, MetadataLock, MetadataTarget, XattrChange, xattrs_request};

/// The copies that must apply a change for it to succeed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reach {
    Quorum,
    AllCopies,
}

/// The size and free space of one copy's disks.
#[derive(Clone, Debug)]
pub struct Capacity {
    pub statfs: StatFs,
    /// The figures are those of a directory's quota, which covers the whole volume.
    pub is_of_quota: bool,
}

impl Capacity {
    pub fn bytes(&self, blocks: u64) -> u128 {
        u128::from(blocks) * u128::from(self.statfs.frsize)
    }

    pub fn request(gfid: Gfid, ignores_quota: bool) -> Request<'static> {
        let mut xdata = Dict::default();
        if ignores_quota {
            xdata.push(quota::IGNORE_DEEM_STATFS.as_bytes(), Value::Int(1));
        }
        Request::StatFs(StatFsOf { gfid, xdata })
    }

    pub fn new(reply: Reply<'_, StatFs>) -> Self {
        Self { is_of_quota: reply.xdata.contains(quota::DEEM_STATFS), statfs: reply.body }
    }
}
