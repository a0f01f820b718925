//! Lookups, and reads and changes of an inode's metadata.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::PrePost;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::{Subvolume, on_set, with_set};
use crate::brick_set::BrickSet;
use crate::disperse::WHOLE;
use crate::inode::{Fds, Readable};
use crate::operation::{Aspect, CounterUpdate, Loc, LookupResult, MetadataTarget, XattrChange};
use crate::{Inode, Result};

impl Subvolume {
    /// Looks up a name or gfid. A name on which the bricks disagree is healed first.
    pub async fn lookup(&self, caller: &Caller<'_>, place: Loc<'_>) -> Result<LookupResult> {
        on_set!(self, |set| set.lookup(caller, place))
    }

    /// Like a lookup by gfid, but through descriptors, which still reach a file that has been unlinked.
    pub async fn lookup_open(&self, gfid: Gfid, fds: &Fds) -> Result<LookupResult> {
        on_set!(self, |set| set.lookup_open(gfid, fds))
    }

    /// The good copies of an inode.
    pub async fn readable(&self, inode: &Inode) -> Result<Readable> {
        match self {
            Self::Replicated(set) => set.readable(inode).await,
            Self::Dispersed(set) => Ok(set.readable_after_create(WHOLE)),
        }
    }

    /// The good copies of an inode that was just created on the copies `made`.
    pub fn readable_after_create(&self, made: BrickSet) -> Readable {
        with_set!(self, |set| set.readable_after_create(made))
    }

    /// Reads the attributes from a copy that is good in the given `aspect`, and returns that copy's index with them.
    /// `open` are the descriptors of an unlinked file. Fails with EIO if no copy is good.
    pub async fn stat(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        open: Option<&Fds>,
        aspect: Aspect,
    ) -> Result<(usize, Iatt)> {
        on_set!(self, |set| set.stat(caller, inode, open, aspect))
    }

    /// The attributes to show after [`Self::stat`] has failed with EIO, if an administrator needs them to repair the inode.
    pub async fn stat_unreadable(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<Iatt> {
        on_set!(self, |set| set.stat_unreadable(caller, gfid))
    }

    /// Reads the xattr `name`, or all xattrs if `name` is empty.
    pub async fn xattrs(&self, caller: &Caller<'_>, inode: &Inode, name: &[u8]) -> Result<Dict<'static>> {
        on_set!(self, |set| set.xattrs(caller, inode, name))
    }

    pub async fn read_link(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<u8>> {
        on_set!(self, |set| set.read_link(caller, inode))
    }

    /// Sets those `attributes` that the mask `valid` selects (`GF_SET_ATTR_*`).
    pub async fn set_attributes(
        &self,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        attributes: &Iatt,
        valid: i32,
    ) -> Result<PrePost> {
        on_set!(self, |set| set.set_attributes(caller, target, attributes, valid))
    }

    /// Returns the inode's attributes if the change has asked for them, and the bricks report them.
    pub async fn change_xattrs(
        &self,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        change: &XattrChange<'_>,
    ) -> Result<Option<Iatt>> {
        on_set!(self, |set| set.change_xattrs(caller, target, change))
    }

    /// Returns the file's attributes, with its mode at the moment of the change.
    pub async fn set_counters(&self, target: MetadataTarget<'_>, update: CounterUpdate<'_>) -> Result<Iatt> {
        on_set!(self, |set| set.set_counters(target, update))
    }
}
