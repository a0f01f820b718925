//! Looks up directories and writes their layouts. A directory exists on every subvolume, and each copy stores
//! that subvolume's hash range.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::disperse::LOST_AND_FOUND;
use gluster_sets::keys::internal_xdata;
use gluster_sets::layout::{LAYOUT, Layout, UNCOMMITTED};
use gluster_sets::operation::{Loc, LookupResult, MetadataLock, MetadataTarget, XattrChange};

use super::Volume;
use super::entry_ops::is_directory;
use super::lookup::is_complete;
use super::subvolume_inode::dht_caller;
use super::{DEPTH_MAX, as_directory, merge};
use crate::{Errno, Inode, Result};

impl Volume {
    /// Looks up a directory on all subvolumes, and heals missing copies and layout holes. Fails with EAGAIN
    /// if a subvolume has another inode under the name.
    pub(super) async fn lookup_directory(
        &self,
        caller: &Caller<'_>,
        place: Loc<'_>,
        gfid: Gfid,
    ) -> Result<(Arc<Inode>, Iatt)> {
        let read_s = self.transport.now().0;
        let found = self.lookup_after_renames(caller, place).await?;
        self.complete_directory_lookup(caller, place, gfid, (found, read_s)).await
    }

    /// Like [`Self::lookup_directory`], by gfid.
    pub(super) async fn lookup_directory_gfid(
        &self,
        caller: &Caller<'_>,
        gfid: Gfid,
    ) -> Result<(Arc<Inode>, Iatt)> {
        self.lookup_directory(caller, Loc::Inode(gfid), gfid).await
    }

    pub(crate) fn belongs_to_self_heal(&self, gfid: Gfid) -> bool {
        gfid == LOST_AND_FOUND || self.replica_sets().any(|set| set.is_anonymous_directory(gfid))
    }

    pub(crate) async fn is_anywhere(&self, gfid: Gfid) -> bool {
        let found = self.lookup_on_all(&Caller::default(), Loc::Inode(gfid)).await;
        found.iter().flatten().any(|it| is_directory(&it.attributes))
    }

    /// Continues [`Self::lookup_directory`] with the results of all subvolumes, which were requested at `read_s`.
    pub(super) async fn complete_directory_lookup(
        &self,
        caller: &Caller<'_>,
        place: Loc<'_>,
        gfid: Gfid,
        (found, read_s): (Vec<Result<LookupResult>>, u64),
    ) -> Result<(Arc<Inode>, Iatt)> {
        if gfid == gluster_format::ROOT {
            self.commit_hash.update_from_root(&found);
        }
        if found.iter().any(|found| matches!(found, Err(Errno::NODATA))) {
            return Err(Errno::NODATA);
        }
        if matches!(place, Loc::Name(..)) && found.iter().flatten().any(|found| found.attributes.gfid != gfid)
        {
            return Err(Errno::AGAIN);
        }
        let (mut layout, mut attributes) = self.merge_lookups(&found, gfid)?;
        let inode =
            self.inodes.get_or_insert(gfid, attributes.mode, layout.heal_source().unwrap_or_default());
        for (at, found) in found.iter().enumerate() {
            inode.set_readable(at, found.as_ref().ok().map(|found| found.readable));
        }
        if let Loc::Name(parent, name) = place {
            inode.set_name(parent, name);
        }
        if is_complete(&found) {
            // If the directory is gone now, a rename may have given its name to another one.
            let replaced = |errno| {
                if errno == Errno::NOENT && matches!(place, Loc::Name(..)) { Errno::AGAIN } else { errno }
            };
            self.heal_directory_owner(&found, &layout).await;
            if let Loc::Name(parent, name) = place
                && found.iter().any(Result::is_err)
            {
                Box::pin(self.heal_directory_copies((parent, name), &found, &mut layout))
                    .await
                    .map_err(replaced)?;
            }
            self.heal_directory_xattrs(&found, &layout).await;
            // Without DHT, the rest of the hash space belongs to subvolumes that this client does not see.
            let is_partial_view = self.options.is_absent && layout.ranges.iter().all(Option::is_some);
            if !layout.is_complete() && !is_partial_view {
                // Wait for a concurrent mkdir, which holds the name's lock until it has written the layout.
                if let Loc::Name(parent, name) = place
                    && let Some(hashed) = layout.mds
                {
                    Box::pin(self.namespace().with_name(hashed, (parent, name), async { Ok(()) })).await?;
                }
                match self.heal_layout(caller, gfid).await {
                    // A snapshot stays as it is, and names are then searched on all subvolumes.
                    Err(Errno::ROFS) => {}
                    healed => (layout, attributes) = healed.map_err(replaced)?,
                }
            }
        }
        inode.set_layout(layout, read_s);
        Ok((inode, as_directory(attributes)))
    }

    /// Combines the subvolumes' lookup results for a directory into its layout and attributes.
    pub(super) fn merge_lookups(&self, found: &[Result<LookupResult>], gfid: Gfid) -> Result<(Layout, Iatt)> {
        let mut layout = self.empty_layout();
        let mut merged: Option<Iatt> = None;
        for (at, found) in found.iter().enumerate() {
            let Ok(found) = found else { continue };
            if found.attributes.gfid != gfid || !is_directory(&found.attributes) {
                return Err(Errno::IO);
            }
            layout.ranges[at] = found.range;
            if found.missed_xattr_changes.is_some() {
                layout.mds = Some(at);
            }
            match &mut merged {
                Some(merged) => merge(merged, &found.attributes),
                None => merged = Some(found.attributes.clone()),
            }
        }
        // Prefer an error other than ENOENT: an unreachable subvolume may be the only one that has the
        // directory.
        let errors = found.iter().filter_map(|found| found.as_ref().err()).copied();
        let error = || errors.min_by_key(|errno| (*errno == Errno::STALE, *errno == Errno::NOENT));
        let mut merged = merged.ok_or_else(|| error().unwrap_or(Errno::NOTCONN))?;
        if let Some(Ok(owner)) = layout.heal_source().map(|at| &found[at]) {
            let Iatt { mode, uid, gid, .. } = owner.attributes;
            merged.mode = mode;
            merged.uid = uid;
            merged.gid = gid;
        }
        Ok((layout, merged))
    }

    /// Writes a new layout for a directory whose layout has holes or overlaps.
    async fn heal_layout(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<(Layout, Iatt)> {
        let held = self.namespace().lock_layout(&[], gfid).await?;
        // Another client or an administrator may have repaired the layout before we got the lock.
        self.replica_sets().for_each(|set| set.forget_attributes(&gfid));
        let found = self.lookup_on_all(caller, Loc::Inode(gfid)).await;
        let mut done = self.merge_lookups(&found, gfid);
        // The range of an unreachable subvolume is no hole.
        if let Ok((layout, _)) = &mut done
            && is_complete(&found)
            && !layout.is_complete()
        {
            match Box::pin(self.replace_layout(gfid, layout)).await {
                Ok(new) => *layout = new,
                Err(errno) => done = Err(errno),
            }
        }
        self.namespace().unlock_layout(held);
        done
    }

    async fn replace_layout(&self, gfid: Gfid, old: &Layout) -> Result<Layout> {
        let shares = self.layout_shares(gfid, &self.path(gfid, None), false, &[]).await;
        let new = Layout { mds: old.mds, ..self.empty_layout().divided(&shares, UNCOMMITTED) };
        match self.prepare_new_holders(gfid, old, &new).await {
            // A split brain can be resolved only if the lookup succeeds.
            Ok(()) | Err(Errno::IO) => self.write_layout(gfid, &new).await.map(|()| new),
            Err(errno) => Err(errno),
        }
    }

    pub(super) async fn write_layout(&self, gfid: Gfid, layout: &Layout) -> Result<()> {
        self.write_ranges(gfid, layout, true).await
    }

    pub(super) async fn write_ranges(&self, gfid: Gfid, layout: &Layout, is_in_use: bool) -> Result<()> {
        let written = layout.ranges.iter().enumerate().filter_map(|(at, part)| {
            let values =
                Dict::from_iter([(LAYOUT.as_bytes(), Value::Binary((*part)?.encode().to_vec().into()))]);
            Some(self.write_range(at, gfid, values, is_in_use))
        });
        join_all(written).await.into_iter().collect()
    }

    /// Writes one subvolume's hash range. If the directory `is_in_use`, its entries are locked too, so that
    /// the replicas cannot disagree on whether a create used an outdated layout.
    async fn write_range(&self, at: usize, gfid: Gfid, values: Dict<'static>, is_in_use: bool) -> Result<()> {
        let change = XattrChange::Set { values, flags: 0, xdata: internal_xdata() };
        let lock = if is_in_use { MetadataLock::OperationWithEntries } else { MetadataLock::Operation };
        let target = MetadataTarget { lock, ..MetadataTarget::of(gfid) };
        self.subvolumes[at].change_xattrs(&Caller::default(), target, &change).await.map(drop)
    }

    /// Heals a directory and its ancestors, from the top down, so that they exist on all subvolumes.
    async fn heal_directory_path(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<()> {
        let mut path = Vec::new();
        let mut at = self.inodes.find(&gfid);
        while let Some(directory) = at
            && path.len() < DEPTH_MAX
        {
            let Some((parent, name)) = directory.name() else { break };
            path.push((parent, name, directory.gfid));
            at = self.inodes.find(&parent);
        }
        for (parent, name, gfid) in path.into_iter().rev() {
            // The name may belong to another directory by now.
            let found = self.lookup_directory(caller, Loc::Name(parent, &name), gfid).await;
            found.map_err(|errno| errno.replace(Errno::AGAIN, Errno::STALE))?;
        }
        Ok(())
    }

    /// Creates `parent` on the subvolumes where `inode` is about to get a name in it. A subvolume lacks a directory
    /// that was made before it was added, or while it was down.
    pub(super) async fn prepare_parent(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        inode: &Inode,
    ) -> Result<()> {
        let is_missing = |layout: Arc<Layout>| match inode.is_directory() {
            true => layout.ranges.contains(&None),
            false => self.is_distributed() && layout.ranges[inode.subvolume()].is_none(),
        };
        if parent.layout().is_some_and(is_missing) {
            Box::pin(self.heal_directory_path_for(caller, parent.gfid)).await?;
        }
        Ok(())
    }

    /// Heals a directory and its ancestors. The caller needs no right to search those, and root may be squashed.
    pub(super) async fn heal_directory_path_for(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<()> {
        match self.heal_directory_path(caller, gfid).await {
            Err(Errno::ACCES) => self.heal_directory_path(&Caller::default(), gfid).await,
            healed => healed,
        }
    }

    /// Makes a directory's entries durable on all connected bricks that have it. Upstream's bricks acknowledge this
    /// without flushing.
    pub(crate) async fn flush_directory(&self, gfid: Gfid) -> Result<()> {
        let caller = &dht_caller();
        let outcomes = join_all(self.subvolumes.iter().map(|it| it.sync_directory(caller, gfid))).await;
        for (subvolume, flushed) in self.subvolumes.iter().zip(outcomes) {
            // A replica whose disk has failed counts as one that is down.
            if !subvolume.has_quorum(flushed.succeeded()) {
                let counts = |errno: &Errno| match *errno {
                    Errno::NOENT | Errno::STALE => false,
                    Errno::NOTCONN => !subvolume.is_connected(),
                    _ => true,
                };
                flushed.errors().find(counts).map_or(Ok(()), Err)?;
            }
        }
        Ok(())
    }
}
