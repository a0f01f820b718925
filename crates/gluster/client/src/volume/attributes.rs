//! Inode attributes: stat(2), chmod(2), chown(2), utimes(2) and truncate(2).

use futures_util::future::join_all;
use gluster_format::ROOT;
use gluster_format::iatt::{Iatt, Times};
use gluster_format::rpc::Caller;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::optional;
use gluster_sets::inode::{Inode, is_link};
use gluster_sets::operation::{Aspect, MetadataLock, MetadataTarget};

use super::Volume;
use super::layouts::ownership;
use super::migration::PHASE_ONE_BITS;
use super::{CTIME, as_directory, merge};
use crate::{Errno, Result};

/// The bits of SETATTR's `valid` mask (`GF_SET_ATTR_*`).
const SET_MODE: i32 = 0x1;
const SET_UID: i32 = 0x2;
const SET_GID: i32 = 0x4;
const SET_ATIME: i32 = 0x10;
const SET_MTIME: i32 = 0x20;
/// `GF_ATTR_ATIME_NOW` and `GF_ATTR_MTIME_NOW`: the given times are the present, which any writer may set.
const BOTH_NOW: i32 = 0x80 | 0x100;

/// `None` leaves an attribute unchanged. Times are seconds and nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct SetAttributes {
    /// The permission bits, without the file type.
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub atime: Option<(i64, u32)>,
    pub mtime: Option<(i64, u32)>,
}

impl SetAttributes {
    /// Makes the changes in a copy of an inode's attributes.
    pub fn apply_to(&self, it: &mut Iatt) {
        it.mode = self.mode.map_or(it.mode, |mode| gluster_sets::inode::kind(it.mode) | mode);
        it.uid = self.uid.unwrap_or(it.uid);
        it.gid = self.gid.unwrap_or(it.gid);
        (it.atime, it.atime_nsec) = self.atime.unwrap_or((it.atime, it.atime_nsec));
        (it.mtime, it.mtime_nsec) = self.mtime.unwrap_or((it.mtime, it.mtime_nsec));
    }

    pub(super) fn request(&self) -> (Iatt, i32) {
        let mut attributes = Iatt::default();
        let mut valid = 0;
        if let Some(mode) = self.mode {
            attributes.mode = mode;
            valid |= SET_MODE;
        }
        if let Some(uid) = self.uid {
            attributes.uid = uid;
            valid |= SET_UID;
        }
        if let Some(gid) = self.gid {
            attributes.gid = gid;
            valid |= SET_GID;
        }
        if let Some((s, nsec)) = self.atime {
            attributes.atime = s;
            attributes.atime_nsec = nsec;
            valid |= SET_ATIME;
        }
        if let Some((s, nsec)) = self.mtime {
            attributes.mtime = s;
            attributes.mtime_nsec = nsec;
            valid |= SET_MTIME;
        }
        (attributes, valid)
    }
}

impl Volume {
    /// Runs `act` on every subvolume for a directory, or on the cached subvolume for a file. Returns the
    /// resulting attributes.
    async fn on_all_copies(&self, inode: &Inode, act: impl AsyncFn(usize) -> Result<Iatt>) -> Result<Iatt> {
        if inode.is_directory() {
            let results = join_all((0..self.subvolumes.len()).map(|at| act(at))).await;
            let mut owners = results.iter().flatten().map(ownership);
            if inode.gfid == ROOT && owners.next().is_some_and(|first| owners.any(|other| other != first)) {
                // A lookup heals the copies, and the kernel never looks the root up. The next call tries again.
                let _ = Box::pin(self.resolve(ROOT)).await;
            }
            return Self::merge_directory_attributes(inode, results);
        }
        let act = async |at| act(at).await.map(|found| (found.clone(), Some(found)));
        let follow = async || self.at_current_location(inode, &act).await;
        self.reach_if_unlinked(inode, follow).await
    }

    /// Owner and mode come from the MDS.
    fn merge_directory_attributes(inode: &Inode, results: Vec<Result<Iatt>>) -> Result<Iatt> {
        let owner = inode.layout().and_then(|layout| layout.heal_source());
        let error =
            results.iter().filter_map(|it| it.as_ref().err().copied()).fold(Errno::NOTCONN, Errno::higher);
        let mut copies = results.iter().flatten();
        let mut merged = copies.next().ok_or(error)?.clone();
        copies.for_each(|copy| merge(&mut merged, copy));
        if let Some(Ok(owner)) = owner.and_then(|at| results.get(at)) {
            merged.mode = owner.mode;
            merged.uid = owner.uid;
            merged.gid = owner.gid;
        }
        Ok(as_directory(merged))
    }

    /// Fails with ENOENT or ESTALE if the inode has been removed, and with EIO without a good copy.
    pub(crate) async fn attributes(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Iatt> {
        let ask = async |at: usize| {
            let open = &inode.unlinked_fds();
            let aspect = if inode.is_directory() { Aspect::Metadata } else { Aspect::Data };
            let gfid = inode.gfid;
            let subvolume = &self.subvolumes[at];
            let (member, found) = match subvolume.stat(caller, inode, open.as_ref(), aspect).await {
                Err(Errno::IO) => return Box::pin(subvolume.stat_unreadable(caller, gfid)).await,
                answer => answer?,
            };
            if is_link(&found) && self.can_migrate(inode) {
                // A migration publishes its destination on one replica after the other, and lookups decide when it counts.
                let copy = Box::pin(self.inode_on(at, gfid).lookup()).await?;
                return Ok(copy.attributes);
            }
            if inode.readable(at).is_none_or(|readable| readable.metadata.contains(member)) {
                return Ok(found);
            }
            // That brick has good data but stale metadata, so read mode and owner from another.
            let (_, Iatt { mode, uid, gid, .. }) =
                Box::pin(subvolume.stat(caller, inode, open.as_ref(), Aspect::Metadata)).await?;
            Ok(Iatt { mode, uid, gid, ..found })
        };
        self.on_all_copies(inode, ask).await
    }

    /// Changes an inode's mode, owner or times, and returns the new attributes. If the caller has a time, that
    /// becomes the ctime, and an atime and mtime that both equal it need only the right to write.
    pub(crate) async fn set_attributes(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        changes: &SetAttributes,
    ) -> Result<Iatt> {
        let volume = self;
        let has_owner = changes.mode.or(changes.uid).or(changes.gid).is_some();
        let now = caller.time.map(|time| (time.s as i64, time.nsec));
        let is_touch = now.is_some() && [changes.atime, changes.mtime] == [now; 2];
        let (attributes, valid) = changes.request();
        let attributes = &attributes;
        let valid = &(valid | if is_touch { BOTH_NOW } else { 0 });
        // Bricks derive the ctime of a change of times themselves.
        let caller = &volume.with_own_timestamp(caller, if has_owner || *valid == 0 { CTIME } else { 0 });
        let set = async |at: usize, attributes: &Iatt| {
            let open = &inode.unlinked_fds();
            let subvolume = &self.subvolumes[at];
            let good = inode.readable(at).map_or(BrickSet::NONE, |readable| readable.metadata);
            let target = MetadataTarget { fds: open.as_ref(), good, ..MetadataTarget::of(inode.gfid) };
            if !has_owner || !volume.can_migrate(inode) {
                return subvolume.set_attributes(caller, target, attributes, *valid).await;
            }
            // A chmod would make a migrated source look like the real file. Like a chown, it would also end the
            // mirroring of writes to a destination that some replicas have published.
            let held = Box::pin(volume.lock_outside_switch(inode, at)).await?;
            let locked = MetadataTarget { lock: MetadataLock::Caller(&held), ..target };
            let done = Box::pin(subvolume.set_attributes(caller, locked, attributes, *valid)).await;
            subvolume.unlock(held);
            done
        };
        let set_all = async |at: usize| {
            self.subvolumes[at].healer().prepare_metadata_change(inode).await?;
            let done = set(at, attributes).await?;
            if !inode.is_directory() && volume.is_migrated_away(inode, at, &done.pre).await {
                // Restore the mode, or the migrated source would look like the real file.
                volume.inode_on(at, inode.gfid).chmod(done.pre.mode).await?;
                return Ok(done.pre);
            }
            if changes.mode.is_some() && volume.is_migrated_by_upstream(inode, at, &done.pre).await? {
                // Keep the phase-1 bits, so that writers still see that the file is being migrated.
                let marked = Iatt { mode: attributes.mode | PHASE_ONE_BITS, ..attributes.clone() };
                return Ok(set(at, &marked).await?.post);
            }
            Ok(done.post)
        };
        if inode.is_directory() && volume.is_distributed() {
            let layout = if has_owner { inode.layout() } else { None };
            // Change the MDS first, which `replicate_from_mds` relies on.
            let first = match layout.as_ref().and_then(|layout| layout.heal_source()) {
                Some(model) => Some((model, Box::pin(set_all(model)).await)),
                None => None,
            };
            let set_once = async |at: usize| match &first {
                Some((model, results)) if *model == at => results.clone(),
                _ => set_all(at).await,
            };
            let results = join_all((0..self.subvolumes.len()).map(&set_once)).await;
            // A failure on the MDS fails the call, because a heal would undo the change on the others. If the
            // MDS is unknown, any failed subvolume may be it. If it is being removed, it may have handed over
            // its attributes already.
            let is_leaving: &[bool] = &volume.options.is_decommissioned;
            let owner = layout.and_then(|layout| layout.mds).filter(|owner| !is_leaving[*owner]);
            for at in (0..results.len()).filter(|at| owner.is_none_or(|owner| owner == *at)) {
                if has_owner && inode.gfid != ROOT {
                    optional(results[at].clone())?;
                }
            }
            return Self::merge_directory_attributes(inode, results);
        }
        self.on_all_copies(inode, set_all).await
    }

    pub(crate) async fn store_times(&self, inode: &Inode, found: &Iatt) -> Result<()> {
        let Iatt { atime, mtime, ctime, atime_nsec, mtime_nsec, ctime_nsec, .. } = *found;
        let times = Times { atime, mtime, ctime, atime_nsec, mtime_nsec, ctime_nsec };
        for at in (0..self.subvolumes.len()).filter(|at| inode.is_directory() || *at == inode.subvolume()) {
            let copy = self.inode_on(at, inode.gfid);
            // While a copy is stale or absent, this would only add to what must be healed.
            let readable = copy.lookup().await?.readable;
            if readable.metadata == copy.members() && !readable.data.is_empty() {
                copy.advance_times(&times).await?;
            }
        }
        Ok(())
    }
}
