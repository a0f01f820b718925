//! Applications' extended attributes, including while files migrate and subvolumes are removed.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{join, join_all};
use gluster_format::ROOT;
use gluster_format::brick::FENCED;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::Values;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::errno::optional;
use gluster_sets::healer_client::HealerClient;
use gluster_sets::keys::DIRTY;
use gluster_sets::lock::HeldLocks;
use gluster_sets::operation::{Aspect, MetadataLock, MetadataTarget, XattrChange, xattrs_request};

use super::CTIME;
use super::Volume;
use super::split_brain::is_split_brain_command;
use crate::{Errno, Inode, Result};

pub(super) const ACCESS_ACL: &[u8] = b"system.posix_acl_access";

const GLUSTERFS_PREFIX: &str = "trusted.glusterfs.";
const AFR_PREFIX: &str = "trusted.afr.";

/// Prefixes of GlusterFS's internal xattrs, which applications can neither see nor set.
const INTERNAL_PREFIXES: [&str; 5] =
    [GLUSTERFS_PREFIX, AFR_PREFIX, "trusted.gfid", "trusted.pgfid.", "trusted.ec."];

/// The prefix of the signatures that upstream's bricks keep for bitrot detection.
const BITROT_PREFIX: &[u8] = b"trusted.bit-rot.";

/// Setting this xattr on a directory spreads its new files over all subvolumes.
const FIX_LAYOUT: &[u8] = b"distribute.fix.layout";

/// The prefix of a virtual xattr that returns the spelling of the name that follows it. Samba uses it.
const REAL_NAME: &[u8] = b"glusterfs.get_real_filename:";

/// A setxattr(2), or a removexattr(2) if `value` is `None`.
#[derive(Clone, Copy)]
struct UserChange<'a> {
    name: &'a [u8],
    value: Option<&'a [u8]>,
    flags: u32,
    /// The xattr change has already succeeded on another subvolume's copy of the inode, so it must not fail
    /// here because the xattr exists or is missing.
    is_repeated: bool,
}

impl UserChange<'_> {
    const fn repeated(self) -> Self {
        Self { flags: 0, is_repeated: true, ..self }
    }
}

impl Volume {
    pub(super) fn is_internal_xattr(&self, name: &[u8]) -> bool {
        // A dispersed volume has no changelogs, but its bricks would index a dirty mark.
        let is_unused = self.subvolumes[0].replicas().is_none()
            && name.starts_with(AFR_PREFIX.as_bytes())
            && name != DIRTY.as_bytes();
        INTERNAL_PREFIXES.iter().any(|own| name.starts_with(own.as_bytes()))
            && name != FENCED.as_bytes()
            && !is_unused
    }

    /// Reads the xattr `name`, or all visible xattrs if `name` is empty, as pairs of name and value.
    /// Fails with ENODATA if the xattr does not exist or is internal.
    pub(crate) async fn xattrs(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        if let Some(value) = Box::pin(self.location_xattr(inode, name)).await? {
            return Ok(vec![(name.to_vec(), value)]);
        }
        if self.is_internal_xattr(name) {
            return Err(Errno::NODATA);
        }
        if let Some(value) = self.split_brain().xattr(inode, name).await? {
            return Ok(vec![(name.to_vec(), value)]);
        }
        if name.starts_with(REAL_NAME) && inode.is_directory() {
            return Box::pin(self.real_name(caller, inode, name)).await;
        }
        let model = inode.layout().and_then(|layout| layout.heal_source());
        let ask = async |at: usize| {
            if self.can_migrate(inode) {
                return self.read_movable_xattrs(caller, inode, at, name).await;
            }
            let at = model.unwrap_or(at);
            Ok((Some(self.subvolumes[at].xattrs(caller, inode, name).await?), None))
        };
        let values = self.at_current_location(inode, ask).await?.ok_or(Errno::NODATA)?;
        let visible = values.pairs.iter().filter(|(key, _)| !self.is_internal_xattr(key));
        Ok(visible.filter_map(|(key, value)| Some((key.to_vec(), value.as_bytes()?.to_vec()))).collect())
    }

    /// Asks every subvolume, because names that differ in case have different hashes.
    async fn real_name(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        key: &[u8],
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut error = Errno::NODATA;
        let answers = (0..self.subvolumes.len()).map(|at| self.subvolumes[at].xattrs(caller, directory, key));
        for answer in join_all(answers).await {
            match answer {
                Ok(values) => {
                    if let Some(name) = values.text(key) {
                        return Ok(vec![(key.to_vec(), name.to_vec())]);
                    }
                }
                Err(Errno::NODATA | Errno::NOENT | Errno::STALE) => {}
                Err(errno) => error = errno,
            }
        }
        Err(error)
    }

    /// Reads xattrs of a file that may be migrating; ENODATA becomes `None`. Also reads the attributes,
    /// because a GETXATTR reply does not reveal a migration.
    async fn read_movable_xattrs(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        at: usize,
        name: &[u8],
    ) -> Result<(Option<Dict<'static>>, Option<Iatt>)> {
        let read = self.subvolumes[at].xattrs(caller, inode, name);
        let (answer, seen) = if name.is_empty() || name == ACCESS_ACL {
            // A destination gets its ACL only after it has become the file, so finish any switch first.
            let found = self.inode_on(at, inode.gfid).lookup().await?;
            if Box::pin(self.is_switching(inode, at, &found)).await? {
                Box::pin(self.finish_switch(inode, at)).await?;
            }
            (read.await, found.attributes)
        } else {
            // Either order will do: a source keeps the xattrs that it had when it was last the file.
            let (answer, stat) =
                join(read, self.subvolumes[at].stat(caller, inode, None, Aspect::Metadata)).await;
            (answer, stat?.1)
        };
        match answer {
            Err(Errno::NODATA) => Ok((None, Some(seen))),
            answer => Ok((Some(answer?), Some(seen))),
        }
    }

    /// Sets an xattr, or removes it if `value` is `None`. `flags` are those of setxattr(2).
    /// Fails with EPERM for an internal xattr; EEXIST, ENODATA.
    pub(crate) async fn set_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
        value: Option<&[u8]>,
        flags: u32,
    ) -> Result<()> {
        if let Some(value) = value
            && is_split_brain_command(name)
        {
            return Box::pin(self.split_brain().command(inode, name, value)).await;
        }
        if name == FIX_LAYOUT && value.is_some() {
            return Box::pin(self.fix_layout_on_request(caller, inode)).await;
        }
        let is_of_distribution = name.starts_with(GLUSTERFS_PREFIX.as_bytes());
        if name.starts_with(BITROT_PREFIX)
            || self.is_internal_xattr(name) && (self.is_distributed() || !is_of_distribution)
        {
            return Err(Errno::PERM);
        }
        self.store_xattr(caller, inode, name, value, flags).await
    }

    /// Reads an xattr, also an internal one.
    pub(crate) async fn stored_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
    ) -> Result<Vec<u8>> {
        let values = self.subvolumes[inode.subvolume()].xattrs(caller, inode, name).await?;
        values.get(name).and_then(Value::as_bytes).map(<[u8]>::to_vec).ok_or(Errno::NODATA)
    }

    /// Reads an xattr of the root from each brick, by subvolume. Takes no lock and repairs nothing.
    pub(crate) async fn root_xattr_by_brick(&self, name: &[u8]) -> Vec<Vec<Result<Vec<u8>>>> {
        let read = async |brick: usize| {
            let answer = HealerClient::new(&self.transport, brick).call(xattrs_request(ROOT, name)).await?;
            let values = answer.body::<Values<'_>>()?.values;
            values.get(name).and_then(Value::as_bytes).map(<[u8]>::to_vec).ok_or(Errno::NODATA)
        };
        let sets = self.subvolumes.iter().map(|set| join_all(set.brick_numbers().into_iter().map(&read)));
        join_all(sets).await
    }

    /// Like [`Self::set_xattr`], also for an internal xattr.
    pub(crate) async fn store_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
        value: Option<&[u8]>,
        flags: u32,
    ) -> Result<()> {
        let caller = &self.with_timestamp(caller, CTIME);
        let change = UserChange { name, value, flags, is_repeated: false };
        if inode.is_directory() {
            return self.change_directory_xattr(caller, inode, change).await;
        }
        if self.can_migrate(inode) {
            return self.change_movable_xattr(caller, inode, change).await;
        }
        self.change_xattr(caller, inode, inode.subvolume(), change, None).await.map(drop)
    }

    /// Changes a directory's xattr on the MDS first, which [`super::layouts::replicate_from_mds`] relies on,
    /// and then on the other subvolumes.
    async fn change_directory_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        change: UserChange<'_>,
    ) -> Result<()> {
        let model = inode.layout().and_then(|layout| layout.heal_source()).unwrap_or(inode.subvolume());
        self.change_xattr(caller, inode, model, change, None).await?;
        let others = (0..self.subvolumes.len()).filter(|at| *at != model);
        let done = join_all(others.map(|at| self.change_xattr(caller, inode, at, change.repeated(), None)));
        // A subvolume that lacks the directory gets the xattr when the directory is healed.
        let failure = (done.await.into_iter().filter_map(|done| optional(done).err()))
            .min_by_key(|errno| *errno == Errno::NOTCONN);
        match (failure, inode.layout().and_then(|layout| layout.mds)) {
            // An MDS that is being removed may have handed over already, and its count would go with it.
            (Some(Errno::NOTCONN), Some(mds)) if !self.options.is_decommissioned[mds] => {
                Box::pin(self.count_missed_xattr_change(mds, inode.gfid)).await
            }
            (failure, _) => failure.map_or(Ok(()), Err),
        }
    }

    async fn change_movable_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        change: UserChange<'_>,
    ) -> Result<()> {
        let is_made = AtomicBool::new(false);
        let make = async |at: usize| {
            let change = if is_made.load(Relaxed) { change.repeated() } else { change };
            self.subvolumes[at].healer().prepare_metadata_change(inode).await?;
            let held = Box::pin(self.lock_outside_switch(inode, at)).await?;
            let done = self.change_xattr(caller, inode, at, change, Some(&held)).await;
            self.subvolumes[at].unlock(held);
            let Some(seen) = done? else { return Ok(((), None)) };
            is_made.store(true, Relaxed);
            // Upstream's rebalance takes no lock, and relies on clients to repeat changes on the destination.
            if let Some(copy) =
                optional(Box::pin(self.migration_destination(inode, at, &seen)).await)?.flatten()
                && let Err(Errno::NOTCONN) =
                    Box::pin(self.change_xattr(caller, inode, copy, change.repeated(), None)).await
            {
                return Err(Errno::NOTCONN);
            }
            Ok(((), Some(seen)))
        };
        self.at_current_location(inode, make).await
    }

    /// Changes an xattr on one subvolume's copy. Returns the inode's attributes if the bricks report them.
    async fn change_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        at: usize,
        UserChange { name, value, flags, is_repeated }: UserChange<'_>,
        held: Option<&HeldLocks<'_>>,
    ) -> Result<Option<Iatt>> {
        let subvolume = &self.subvolumes[at];
        let xdata = self.attributes_xdata();
        let change = match value {
            Some(value) => XattrChange::Set {
                values: Dict::from_iter([(name, Value::Binary(value.into()))]),
                flags,
                xdata,
            },
            None => XattrChange::Remove { name, xdata },
        };
        let mut target = MetadataTarget::of(inode.gfid);
        match held {
            Some(held) => target.lock = MetadataLock::Caller(held),
            None => subvolume.healer().prepare_metadata_change(inode).await?,
        }
        match subvolume.change_xattrs(caller, target, &change).await {
            Err(Errno::NODATA) if is_repeated && value.is_none() => Ok(None),
            done => done,
        }
    }
}
