//! Rewrites a directory's layout to match the volume's current subvolumes (`dht_fix_layout_of_directory`).

use gluster_format::Gfid;
use gluster_format::brick::{MDATA, decode_mdata};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::errno::ensure;
use gluster_sets::layout::{HashRange, Layout, UNCOMMITTED};
use gluster_sets::operation::Loc;

use crate::volume::Volume;
use crate::volume::layouts::{ownership, replicate_from_mds};
use crate::volume::subvolume_inode::{Xattrs, dht_caller};
use crate::{Errno, Inode, Result};

impl Volume {
    /// Reads a directory's layout from the bricks. Fails with EBUSY unless every subvolume has the directory.
    async fn read_layout(&self, gfid: Gfid) -> Result<Layout> {
        let found = self.lookup_on_all(&dht_caller(), Loc::Inode(gfid)).await;
        let (layout, _) = self.merge_lookups(&found, gfid)?;
        if found.iter().all(Result::is_ok) { Ok(layout) } else { Err(Errno::BUSY) }
    }

    /// Applies `update` to a directory's layout under the layout lock, and returns the new layout.
    pub async fn update_layout(&self, gfid: Gfid, update: impl Fn(&Layout) -> Layout) -> Result<Layout> {
        let old = self.read_layout(gfid).await?;
        if update(&old) == old {
            return Ok(old);
        }
        let held = self.namespace().lock_layout(&[], gfid).await?;
        let updated = async {
            let old = self.read_layout(gfid).await?;
            let new = update(&old);
            self.prepare_new_holders(gfid, &old, &new).await?;
            let mut changed = new.clone();
            for (at, part) in changed.ranges.iter_mut().enumerate() {
                part.take_if(|part| Some(*part) == old.ranges[at]);
            }
            if old.has_ranges_of(&new) {
                self.write_layout(gfid, &changed).await?;
            } else {
                self.write_layout_durably(gfid, &changed).await?;
            }
            Ok(new)
        };
        let updated = updated.await;
        self.namespace().unlock_layout(held);
        updated
    }

    /// Writes and fsyncs a layout. Files are about to be placed by it, so a power failure must not bring back
    /// the old one.
    async fn write_layout_durably(&self, gfid: Gfid, layout: &Layout) -> Result<()> {
        loop {
            let epoch = self.transport.epoch();
            self.write_layout(gfid, layout).await?;
            let flush = (0..self.subvolumes.len()).map(|at| self.inode_on(at, gfid).sync_directory(gfid));
            let flushed = futures_util::future::join_all(flush).await.into_iter().collect();
            // Repeat if a brick disconnected before its flush: it then gets the layout again, or is blamed.
            if self.transport.epoch() == epoch {
                return flushed;
            }
        }
    }

    /// Copies to the remaining subvolumes what only a decommissioned one may know about a directory: the
    /// latest timestamps and, if it is the MDS, the owner, mode and xattrs.
    /// Fails with EBUSY if clients keep changing those.
    pub async fn hand_over(&self, gfid: Gfid, layout: &Layout, from: usize) -> Result<()> {
        let is_leaving = &self.options.is_decommissioned;
        if !is_leaving[from] {
            return Ok(());
        }
        let is_model = layout.mds == Some(from);
        let apply = async |attributes: &Iatt, xattrs: &Xattrs| {
            let mut xattrs = xattrs.clone();
            let times = xattrs.remove(MDATA.as_bytes()).and_then(|bytes| decode_mdata(&bytes).ok());
            for at in (0..is_leaving.len()).filter(|at| !is_leaving[*at]) {
                let heir = self.inode_on(at, gfid).strict();
                if let Some(times) = &times {
                    heir.advance_times(times).await?;
                }
                if is_model {
                    heir.replace_xattrs(&xattrs).await?;
                    heir.set(ownership(attributes)).await?;
                    heir.sync_directory(gfid).await?;
                }
            }
            Ok(())
        };
        ensure(replicate_from_mds(self.inode_on(from, gfid), apply).await?, Errno::BUSY)
    }

    /// Fixes one directory's layout outside a rebalance. Only root may ask for that.
    pub(in crate::volume) async fn fix_layout_on_request(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
    ) -> Result<()> {
        ensure(caller.uid == 0, Errno::PERM)?;
        ensure(inode.is_directory(), Errno::NOTDIR)?;
        if self.is_distributed() {
            // Without a commit hash, clients search all subvolumes for the files that are now misplaced.
            let read_s = self.transport.now().0;
            inode.set_layout(self.fix_layout(inode.gfid, UNCOMMITTED, UNCOMMITTED).await?, read_s);
        }
        Ok(())
    }

    /// Redistributes a directory's hash ranges over the current subvolumes. Each range gets `mark` as its
    /// commit hash, unless it already has `committed`, the commit hash of this rebalance.
    pub async fn fix_layout(&self, gfid: Gfid, mark: u32, committed: u32) -> Result<Layout> {
        let shares = self.layout_shares(gfid, &self.path(gfid, None), false, &[]).await;
        let fix = |old: &Layout| {
            let is_leaving = |(part, is_leaving): (&Option<HashRange>, &bool)| {
                *is_leaving && part.is_some_and(HashRange::has_range)
            };
            let is_pinned = old.is_set_by_user()
                && !old.ranges.iter().zip(&self.options.is_decommissioned).any(is_leaving);
            let mut new = if is_pinned { old.clone() } else { old.rebalanced(&shares, mark) };
            let parts = new.ranges.iter_mut().map(Option::get_or_insert_default);
            for part in parts.filter(|part| part.commit != committed) {
                part.commit = mark;
            }
            new
        };
        self.update_layout(gfid, fix).await
    }
}
