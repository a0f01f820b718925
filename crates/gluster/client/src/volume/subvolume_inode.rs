//! DHT's internal operations on one subvolume's copy of an inode. They run as root and leave the visible
//! timestamps unchanged.

use std::collections::BTreeMap;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::PrePost;
use gluster_format::iatt::{Iatt, Times};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, brick};
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::keys::internal_xdata;
use gluster_sets::layout::LINK;
use gluster_sets::operation::{
    Loc, LookupResult, MetadataLock, MetadataTarget, NewEntry, NewInode, Reach, Removal, XattrChange,
};
use gluster_sets::subvolume::Subvolume;

use super::Volume;
use super::attributes::SetAttributes;
use super::entry_ops::{LINK_FILE, gfid_xdata};
use super::quota::LIMITS;
use crate::{Errno, Result};

/// The pid `GF_CLIENT_PID_DEFRAG`. Bricks exempt it from root squashing, and show it the xattr with the
/// stored timestamps.
const REBALANCE_PID: i32 = -3;

/// The xattr in which bricks store a client's SELinux label.
const SELINUX_LABEL: &str = "trusted.glusterfs.selinux";

pub(super) type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// The credentials of DHT's own requests, and of a rebalance.
pub fn dht_caller() -> Caller<'static> {
    Caller { pid: REBALANCE_PID, ..Caller::default() }
}

/// The copy of inode `gfid` on subvolume `at`, as the target of internal operations.
#[derive(Clone, Copy)]
pub(super) struct SubvolumeInode<'a> {
    pub volume: &'a Volume,
    pub at: usize,
    pub gfid: Gfid,
    /// A change to this inode fails unless every brick of the replica set applies it, not just a quorum.
    pub is_strict: bool,
    /// The caller already holds AFR's metadata lock on the inode.
    pub is_locked: bool,
}

impl Volume {
    pub(super) const fn inode_on(&self, at: usize, gfid: Gfid) -> SubvolumeInode<'_> {
        SubvolumeInode { volume: self, at, gfid, is_strict: false, is_locked: false }
    }
}

impl<'a> SubvolumeInode<'a> {
    pub const fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    pub fn subvolume(self) -> &'a Subvolume {
        &self.volume.subvolumes[self.at]
    }

    pub fn members(self) -> BrickSet {
        self.subvolume().members()
    }

    pub const fn reach(self) -> Reach {
        if self.is_strict { Reach::AllCopies } else { Reach::Quorum }
    }

    const fn metadata_target(self) -> MetadataTarget<'static> {
        let lock = if self.is_locked { MetadataLock::Migration } else { MetadataLock::Operation };
        MetadataTarget { lock, reach: self.reach(), ..MetadataTarget::of(self.gfid) }
    }

    async fn change_xattrs(self, change: XattrChange<'_>) -> Result<()> {
        self.subvolume().change_xattrs(&dht_caller(), self.metadata_target(), &change).await.map(drop)
    }

    pub async fn lookup(self) -> Result<LookupResult> {
        self.subvolume().lookup(&dht_caller(), Loc::Inode(self.gfid)).await
    }

    pub async fn has_name(self, parent: Gfid, name: &[u8]) -> Result<bool> {
        let found = optional(self.subvolume().lookup(&dht_caller(), Loc::Name(parent, name)).await)?;
        Ok(found.is_some_and(|found| found.attributes.gfid == self.gfid))
    }

    /// The attributes, and the xattrs that match `patterns`, from each brick that has the inode. Fails unless
    /// every brick replies.
    pub async fn replicas(self, patterns: &[&str]) -> Result<Vec<(Iatt, Xattrs)>> {
        self.replicas_on(self.members(), patterns).await
    }

    /// Like [`Self::replicas`], for the connected bricks, which must be a quorum.
    pub async fn reachable_replicas(self, patterns: &[&str]) -> Result<Vec<(Iatt, Xattrs)>> {
        let members = self.subvolume().snapshot_connections().still_connected();
        ensure(self.subvolume().has_quorum(members), Errno::NOTCONN)?;
        self.replicas_on(members, patterns).await
    }

    async fn replicas_on(self, members: BrickSet, patterns: &[&str]) -> Result<Vec<(Iatt, Xattrs)>> {
        let xdata: Dict<'_> = patterns.iter().map(|key| (key.as_bytes(), Value::Uint(0))).collect();
        let copies =
            self.subvolume().describe_copies(members, &dht_caller(), Loc::Inode(self.gfid), &xdata).await;
        for errno in copies.errors() {
            optional::<()>(Err(errno))?;
        }
        Ok(copies.into_successes().map(|(_, copy)| (copy.attributes, to_xattrs(&copy.xattrs))).collect())
    }

    /// Returns the attributes from before and after, preferably of a `good` copy.
    async fn set_attributes(self, changes: SetAttributes, good: BrickSet) -> Result<PrePost> {
        let (attributes, valid) = changes.request();
        let target = MetadataTarget { good, ..self.metadata_target() };
        self.subvolume().set_attributes(&dht_caller(), target, &attributes, valid).await
    }

    pub async fn set(self, changes: SetAttributes) -> Result<()> {
        self.set_attributes(changes, BrickSet::NONE).await.map(drop)
    }

    /// Returns the previous attributes, from a brick whose metadata needs no heal.
    pub async fn replace_mode(self, mode: u32) -> Result<Iatt> {
        let current = self.lookup().await?.readable.metadata;
        let changes = SetAttributes { mode: Some(mode & 0o7777), ..SetAttributes::default() };
        Ok(self.set_attributes(changes, current).await?.pre)
    }

    pub async fn chmod(self, mode: u32) -> Result<()> {
        self.set(SetAttributes { mode: Some(mode & 0o7777), ..SetAttributes::default() }).await
    }

    pub async fn chown(self, like: &Iatt) -> Result<()> {
        self.set(SetAttributes { uid: Some(like.uid), gid: Some(like.gid), ..SetAttributes::default() }).await
    }

    pub async fn set_times(self, like: &Iatt) -> Result<()> {
        let atime = Some((like.atime, like.atime_nsec));
        let mtime = Some((like.mtime, like.mtime_nsec));
        self.set(SetAttributes { atime, mtime, ..SetAttributes::default() }).await
    }

    /// Raises each stored timestamp to the one in `times`, if that is later (`CTIME_MDATA_XDATA_KEY`).
    pub async fn advance_times(self, times: &Times) -> Result<()> {
        let values = Dict::from_iter([(&b"set-ctime-mdata"[..], Value::Times(times.clone().into()))]);
        self.change_xattrs(XattrChange::Set { values, flags: 0, xdata: Dict::default() }).await
    }

    /// The xattrs that must move with the file: applications' xattrs, the SELinux label, the stored
    /// timestamps and a directory's quota limits.
    pub async fn xattrs(self) -> Result<Xattrs> {
        self.xattrs_on(self.lookup().await?.readable.metadata.iter().next().ok_or(Errno::IO)?).await
    }

    async fn xattrs_on(self, member: usize) -> Result<Xattrs> {
        let member = BrickSet::one(member);
        let copies = self.subvolume().xattrs_of_copies(member, &dht_caller(), self.gfid).await;
        let mut xattrs = to_xattrs(&copies.into_best(member)?);
        xattrs.retain(|key, _| {
            !self.volume.is_internal_xattr(key)
                || key == brick::MDATA.as_bytes()
                || key == SELINUX_LABEL.as_bytes()
                || LIMITS.iter().any(|limit| key == limit.as_bytes())
        });
        Ok(xattrs)
    }

    /// Makes the xattrs that move with a migrating file equal to `wanted`. Checks every good brick, because
    /// an earlier attempt may have reached only some of them without setting a changelog.
    pub async fn replace_xattrs(self, wanted: &Xattrs) -> Result<()> {
        let current = self.lookup().await?.readable.metadata;
        if current.is_empty() {
            return Err(Errno::IO);
        }
        for member in current.iter() {
            let present = self.xattrs_on(member).await?;
            let is_internal = |key: &[u8]| self.volume.is_internal_xattr(key);
            for key in present.keys().filter(|key| !wanted.contains_key(*key) && !is_internal(key)) {
                self.remove_xattrs(&[key]).await?;
            }
            for (key, value) in wanted.iter().filter(|(key, value)| present.get(*key) != Some(value)) {
                self.set_xattr(key, value).await?;
            }
        }
        Ok(())
    }

    pub async fn set_xattr(self, key: impl AsRef<[u8]>, value: &[u8]) -> Result<()> {
        let values = Dict::from_iter([(key.as_ref(), Value::Binary(value.into()))]);
        self.change_xattrs(XattrChange::Set { values, flags: 0, xdata: internal_xdata() }).await
    }

    pub async fn add_to_counter(self, key: &str, delta: i32) -> Result<()> {
        self.change_xattrs(XattrChange::Add { key, delta }).await
    }

    pub async fn set_link_to(self, to: usize) -> Result<()> {
        self.set_xattr(LINK, &[self.volume.subvolumes[to].name().as_bytes(), b"\0"].concat()).await
    }

    pub async fn remove_xattr(self, key: &str) -> Result<()> {
        self.change_xattrs(XattrChange::Remove { name: key.as_bytes(), xdata: Dict::default() }).await
    }

    /// Removes xattrs with REMOVEXATTR's bulk form, which ignores missing ones.
    pub async fn remove_xattrs(self, keys: &[impl AsRef<[u8]>]) -> Result<()> {
        let xdata = keys.iter().map(|key| (key.as_ref(), Value::Uint(0))).collect();
        self.change_xattrs(XattrChange::Remove { name: b"", xdata }).await
    }

    /// Creates a link file with this gfid that points to subvolume `to`. If the inode exists already, it gets
    /// another name.
    pub async fn create_link_file(self, parent: Gfid, name: &[u8], to: usize) -> Result<()> {
        let mut xdata = gfid_xdata(self.gfid);
        xdata.pairs.extend(internal_xdata().pairs);
        xdata.push(LINK.as_bytes(), Value::text(self.volume.subvolumes[to].name()));
        self.make((parent, name), LINK_FILE, xdata).await
    }

    /// Makes this inode under a name. `xdata` has its gfid and its first xattrs.
    pub async fn make(self, name: (Gfid, &[u8]), inode: NewInode<'_>, xdata: Dict<'_>) -> Result<()> {
        let entry = NewEntry { reach: self.reach(), ..NewEntry::new(name, self.gfid, xdata) };
        self.subvolume().make_inode(&dht_caller(), &entry, inode).await.map(drop)
    }

    /// Removes `name` from `parent` if it still refers to this inode. `conditions` are xdata keys with which
    /// the brick refuses the UNLINK in some cases, for example if the file is open.
    pub async fn unlink(self, parent: Gfid, name: &[u8], conditions: &[&'static str]) -> Result<()> {
        if !self.has_name(parent, name).await? {
            return Ok(());
        }
        let mut xdata = internal_xdata();
        conditions.iter().for_each(|key| xdata.push(key.as_bytes(), Value::Int(1)));
        let removal = Removal { reach: self.reach(), ..Removal::new((parent, name), xdata) };
        optional(self.subvolume().unlink(&dht_caller(), &removal).await).map(drop)
    }

    /// Flushes the directory `gfid` on every copy of this subvolume.
    pub async fn sync_directory(self, gfid: Gfid) -> Result<()> {
        self.subvolume().sync_directory(&dht_caller(), gfid).await.errors().next().map_or(Ok(()), Err)
    }
}

fn to_xattrs(values: &Dict<'_>) -> Xattrs {
    values.pairs.iter().filter_map(|(key, value)| Some((key.to_vec(), value.as_bytes()?.to_vec()))).collect()
}
