//! Computes new layouts, and heals directories that are missing or differ on a subvolume (`dht-selfheal.c`).

use gluster_format::brick::MDATA;
use gluster_format::dict::Value;
use gluster_format::iatt::Iatt;
use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::{ensure, optional};
use gluster_sets::layout::{HashRange, LAYOUT, Layout, UNCOMMITTED};
use gluster_sets::operation::{LookupResult, NewInode};
use uuid::Uuid;

use super::directory_renames::RenameIntent;
use super::entry_ops::gfid_xdata;
use super::lookup::ATTEMPTS_MAX;
use super::subvolume_inode::{SubvolumeInode, Xattrs, dht_caller};
use super::{SetAttributes, Volume};
use crate::{Errno, Result};

impl Volume {
    /// The subvolumes that get a hash range in a directory, in range order, with their weights. If the
    /// directory `is_new`, full subvolumes are left out. The `absent` ones always are.
    pub(super) async fn layout_shares(
        &self,
        gfid: Gfid,
        path: &[u8],
        is_new: bool,
        absent: &[usize],
    ) -> Vec<(usize, u64)> {
        let options = &self.options;
        let mut order: Vec<usize> = (0..self.subvolumes.len()).collect();
        order.sort_by_key(|at| self.subvolumes[*at].name());
        let id = Uuid::from_bytes(gfid).to_string();
        let first = options.hash.of(if options.rotates_by_gfid { id.as_bytes() } else { path });
        order.rotate_left(first as usize % self.subvolumes.len());
        order.retain(|at| !absent.contains(at));
        if order.iter().any(|at| !options.is_decommissioned[*at]) {
            order.retain(|at| !options.is_decommissioned[*at]);
        }
        if is_new && order.len() > 1 {
            let usages = self.space().usages().await;
            let has_room = |at: &usize| usages[*at].is_none_or(|usage| usage.fits(0));
            if order.iter().any(has_room) {
                order.retain(has_room);
            }
        }
        order.truncate(options.spread);
        if options.is_weighted && order.len() > 1 {
            let usages = self.space().usages().await;
            let mib = |at: usize| Some(usages[at]?.total_bytes.div_ceil(1 << 20)).filter(|mib| *mib > 0);
            if let Some(shares) = order.iter().map(|at| Some((*at, mib(*at)?))).collect() {
                return shares;
            }
        }
        order.into_iter().map(|at| (at, 1)).collect()
    }

    /// The layout of a new directory, which the `absent` subvolumes lack. It has no misplaced names, so it is
    /// committed.
    pub(crate) async fn child_layout(
        &self,
        absent: &[usize],
        gfid: Gfid,
        (parent, name): (Gfid, &[u8]),
        first: usize,
    ) -> Layout {
        let Volume { options, commit_hash, .. } = self;
        let commit = if options.optimizes_lookups { commit_hash.current() } else { UNCOMMITTED };
        let shares = self.layout_shares(gfid, &self.path(parent, Some(name)), true, absent).await;
        let mut layout = Layout { mds: Some(first), ..self.empty_layout().divided(&shares, commit) };
        absent.iter().for_each(|at| layout.ranges[*at] = None);
        layout
    }

    /// Copies the MDS's owner and mode to subvolumes that differ (`dht_dir_attr_heal`).
    pub(super) async fn heal_directory_owner(&self, found: &[Result<LookupResult>], layout: &Layout) {
        // The root has no MDS, and a new brick's root has no hash range.
        let is_root = found.iter().flatten().any(|found| found.attributes.gfid == ROOT);
        let source = if is_root { layout.heal_source() } else { layout.mds };
        let Some((model, Ok(LookupResult { attributes, .. }))) = source.map(|at| (at, &found[at])) else {
            return;
        };
        let differs = |own: &LookupResult| ownership(&own.attributes) != ownership(attributes);
        for at in (0..found.len()).filter(|at| found[*at].as_ref().is_ok_and(differs)) {
            let copy = self.inode_on(at, attributes.gfid);
            let apply = async |attributes: &Iatt, _: &Xattrs| copy.set(ownership(attributes)).await;
            // The next lookup tries again.
            let _ = Box::pin(replicate_from_mds(self.inode_on(model, attributes.gfid), apply)).await;
        }
    }

    /// Copies a directory's metadata to the subvolumes that have a hash range only in the `new` layout. Bricks check
    /// permissions, and inherit groups and default ACLs, from their own copy, whose heal may have been interrupted.
    pub(super) async fn prepare_new_holders(&self, gfid: Gfid, old: &Layout, new: &Layout) -> Result<()> {
        let Some(model) = old.heal_source() else { return Ok(()) };
        let has_range = |layout: &Layout, at: usize| layout.ranges[at].is_some_and(HashRange::has_range);
        let is_new_holder = |at: &usize| *at != model && has_range(new, *at) && !has_range(old, *at);
        for at in (0..new.ranges.len()).filter(is_new_holder) {
            let model = self.inode_on(model, gfid);
            let copy = self.inode_on(at, gfid);
            copy_directory_metadata(model, copy).await?;
        }
        Ok(())
    }

    /// Creates a directory on the subvolumes that lack it, with its owner, mode, times and xattrs. The caller
    /// must not hold the name's namespace lock.
    pub(super) async fn heal_directory_copies(
        &self,
        (parent, name): (Gfid, &[u8]),
        found: &[Result<LookupResult>],
        layout: &mut Layout,
    ) -> Result<()> {
        let missing: Vec<_> = (0..found.len()).filter(|at| matches!(found[*at], Err(Errno::NOENT))).collect();
        let at = layout.heal_source().or_else(|| found.iter().position(Result::is_ok)).unwrap_or_default();
        let (Ok(model), false) = (&found[at], missing.is_empty()) else { return Ok(()) };
        let record = &model.rename;
        let mode = model.attributes.mode & 0o7777;
        let model = self.inode_on(at, model.attributes.gfid);
        // Without the lock, this would resurrect a directory that is being removed or renamed.
        let hashed = self.hashed_entry((parent, name)).await?.map_or(model.at, |entry| entry.hashed);
        let guard = self.namespace().protect(hashed, parent, name).await?;
        let healed = async {
            if !model.has_name(parent, name).await? || model.lookup().await?.rename != *record {
                return Err(Errno::AGAIN);
            }
            for at in &missing {
                let copy = self.inode_on(*at, model.gfid);
                if let Some(found) = optional(copy.lookup().await)? {
                    // A concurrent mkdir has finished meanwhile.
                    if copy.has_name(parent, name).await? {
                        continue;
                    }
                    if let Some(set) = copy.subvolume().replicas()
                        && Box::pin(set.unpark_directory(copy.gfid, parent, name)).await?
                    {
                        return Err(Errno::AGAIN);
                    }
                    let member = found.readable.data.iter().next().unwrap_or_default();
                    let other_name = copy.subvolume().healer().locate(member, copy.gfid).await;
                    return other_name.map(Some).ok_or(Errno::AGAIN);
                }
                if let Some(set) = copy.subvolume().replicas() {
                    Box::pin(set.park_subdirectories(copy.gfid)).await?;
                }
                ensure(self.subvolumes[hashed].still_holds(&guard), Errno::AGAIN)?;
                let mut xdata = gfid_xdata(model.gfid);
                let part =
                    HashRange { commit: layout.commit().unwrap_or(UNCOMMITTED), ..HashRange::default() };
                xdata.push(LAYOUT.as_bytes(), Value::Binary(part.encode().to_vec().into()));
                match copy.make((parent, name), NewInode::Directory { mode, umask: 0 }, xdata).await {
                    Err(Errno::EXIST) if copy.has_name(parent, name).await? => continue,
                    Err(Errno::EXIST) => return Err(Errno::AGAIN),
                    made => made?,
                }
                match copy_directory_metadata(model, copy).await {
                    // The model is in split brain, which can be resolved only if the lookup succeeds.
                    Err(Errno::IO) => {}
                    // An rmdir that had lost its lock has removed the model. The bare copy must not take its place.
                    Err(errno @ (Errno::NOENT | Errno::STALE))
                        if !model.has_name(parent, name).await? && copy.has_name(parent, name).await? =>
                    {
                        let _ = Box::pin(self.rmdir_at(&dht_caller(), *at, parent, name, model.gfid)).await;
                        return Err(errno);
                    }
                    copied => copied?,
                }
                layout.ranges[*at] = Some(part);
            }
            Ok(None)
        };
        let healed = healed.await;
        self.subvolumes[hashed].unlock(guard);
        let Some((other_parent, other_name)) = healed? else { return Ok(()) };
        // The subvolume has the directory under another name: upstream's renames leave no record. A second
        // directory with this gfid would hide the first one's files, so finish the rename.
        let intent = RenameIntent { old: (other_parent, &other_name), new: (parent, name), replaces: false };
        if intent.old != intent.new {
            self.recover_rename(model.gfid, intent).await?;
        }
        Err(Errno::AGAIN)
    }
}

/// Calls `apply` to copy a directory's attributes and xattrs from its authoritative copy, `model`, to other
/// subvolumes, and repeats this until that copy stays unchanged. A repeat is needed because `apply` may
/// overwrite a client's change, which always reaches the authoritative copy first. Returns false if that copy
/// kept changing.
pub(super) async fn replicate_from_mds(
    model: SubvolumeInode<'_>,
    apply: impl AsyncFn(&Iatt, &Xattrs) -> Result<()>,
) -> Result<bool> {
    let mut applied = None;
    for _ in 0..ATTEMPTS_MAX {
        let attributes = model.lookup().await?.attributes;
        let xattrs = model.xattrs().await?;
        let mut timeless = xattrs.clone();
        timeless.remove(MDATA.as_bytes());
        let state = Some((ownership(&attributes), timeless));
        if applied == state {
            return Ok(true);
        }
        apply(&attributes, &xattrs).await?;
        applied = state;
    }
    Ok(false)
}

/// The changes that give an inode the owner, group and permissions of `like`.
pub(super) fn ownership(like: &Iatt) -> SetAttributes {
    let mode = Some(like.mode & 0o7777);
    let uid = Some(like.uid);
    let gid = Some(like.gid);
    SetAttributes { mode, uid, gid, ..SetAttributes::default() }
}

/// Copies a directory's owner, mode, xattrs and times to another subvolume. Gives up if clients keep changing
/// them, since those changes reach the copy too.
async fn copy_directory_metadata(model: SubvolumeInode<'_>, copy: SubvolumeInode<'_>) -> Result<()> {
    let apply = async |attributes: &Iatt, xattrs: &Xattrs| {
        copy.chown(attributes).await?;
        copy.replace_xattrs(xattrs).await?;
        copy.chmod(attributes.mode).await?;
        copy.set_times(attributes).await
    };
    replicate_from_mds(model, apply).await.map(drop)
}
