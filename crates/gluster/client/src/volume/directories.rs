//! Directory lookup, mkdir and layout locking. A directory exists on every subvolume, and each copy stores
//! that subvolume's hash range.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Linked, LockKind, MkDir, Reply, Request, SetXattr};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::entry_ops::{INTERNAL_FOP_KEY, gfid_xdata, is_directory};
use super::lookup::is_complete;
use super::subvolume_inode::optional;
use super::{ATIME, CTIME, MTIME, PARENT_TIMES, Volume, as_directory, merge};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, Fds, Inode};
use crate::layout::{LAYOUT, Layout, MDS, UNCOMMITTED};
use crate::replicate::{
    HeldLocks, Loc, Lock, LookupResult, METADATA_START, Replicate, Transaction, TransactionType,
};

/// The lock domain for a directory's layout (`DHT_LAYOUT_HEAL_DOMAIN`). Layout changes lock it exclusively;
/// operations that place a name take a shared lock.
const LAYOUT_HEAL_DOMAIN: &str = "dht.layout.heal";
/// The lock domain for entry operations that span subvolumes (`DHT_ENTRY_SYNC_DOMAIN`).
pub(super) const ENTRY_SYNC_DOMAIN: &str = "dht.entry.sync";

impl Volume {
    /// Looks up a directory on all subvolumes, and heals missing copies and layout holes. Fails with EAGAIN
    /// if a subvolume has another inode under the name.
    pub(super) async fn lookup_directory(
        &self,
        caller: &Caller<'_>,
        place: Loc<'_>,
        gfid: Gfid,
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let read_s = self.transport.now().0;
        let found = self.lookup_after_renames(caller, place).await?;
        if gfid == gluster_format::ROOT {
            self.update_commit_hash(&found);
        }
        if found.iter().any(|found| matches!(found, Err(Errno::NODATA))) {
            return Err(Errno::NODATA);
        }
        if matches!(place, Loc::Name(..)) && found.iter().flatten().any(|found| found.attributes.gfid != gfid)
        {
            return Err(Errno::AGAIN);
        }
        let (mut layout, mut attributes) = self.merge_directory_lookups(&found, gfid)?;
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
            self.heal_owner(&found, &layout).await;
            if let Loc::Name(parent, name) = place
                && found.iter().any(Result::is_err)
            {
                Box::pin(self.heal_directory((parent, name), &found, &mut layout)).await.map_err(replaced)?;
            }
            if !layout.is_complete() {
                // Wait for a concurrent mkdir, which holds the name's lock until it has written the layout.
                if let Loc::Name(parent, name) = place
                    && let Some(hashed) = layout.mds
                {
                    Box::pin(self.with_namespace_lock(hashed, (parent, name), async { Ok(()) })).await?;
                }
                (layout, attributes) = self.heal_layout(caller, gfid).await.map_err(replaced)?;
            }
        }
        inode.set_layout(layout, read_s);
        Ok((inode, as_directory(attributes)))
    }

    pub(super) async fn lookup_on_all(
        &self,
        caller: &Caller<'_>,
        place: Loc<'_>,
    ) -> Vec<Result<LookupResult, Errno>> {
        join_all(self.subvolumes.iter().map(|subvolume| subvolume.lookup(caller, place))).await
    }

    /// Combines the subvolumes' lookup results for a directory into its layout and attributes.
    pub(super) fn merge_directory_lookups(
        &self,
        found: &[Result<LookupResult, Errno>],
        gfid: Gfid,
    ) -> Result<(Layout, Iatt), Errno> {
        let mut layout = self.empty_layout();
        let mut merged: Option<Iatt> = None;
        for (at, found) in found.iter().enumerate() {
            let Ok(found) = found else { continue };
            if found.attributes.gfid != gfid || !is_directory(&found.attributes) {
                return Err(Errno::IO);
            }
            layout.ranges[at] = found.range;
            if found.is_mds {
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
            (merged.mode, merged.uid, merged.gid) = (mode, uid, gid);
        }
        Ok((layout, merged))
    }

    /// Writes a new layout for a directory whose layout has holes or overlaps.
    async fn heal_layout(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<(Layout, Iatt), Errno> {
        let held = self.lock_layout(gfid).await?;
        // Another client may have repaired the layout before we got the lock.
        let found = self.lookup_on_all(caller, Loc::Inode(gfid)).await;
        let mut done = self.merge_directory_lookups(&found, gfid);
        if let Ok((layout, _)) = &mut done
            && !layout.is_complete()
        {
            let mds = layout.mds;
            *layout = Layout { mds, ..self.new_layout(gfid, &self.path(gfid, None), UNCOMMITTED).await };
            if let Err(errno) = self.write_layout(gfid, layout).await {
                done = Err(errno);
            }
        }
        self.unlock_layout(held);
        done
    }

    /// The subvolumes in locking order: sorted by name, as upstream does (`dht_lock_request_cmp`), so number
    /// 10 precedes number 2.
    fn in_lock_order(&self) -> Vec<&Arc<Replicate>> {
        let mut all: Vec<_> = self.subvolumes.iter().collect();
        all.sort_by_key(|subvolume| &subvolume.name);
        all
    }

    /// Locks a directory's layout exclusively on all subvolumes.
    pub(super) async fn lock_layout(&self, gfid: Gfid) -> Result<Vec<HeldLocks<'static>>, Errno> {
        let mut all = Vec::new();
        for subvolume in self.in_lock_order() {
            let lock = Lock::Inode { domain: LAYOUT_HEAL_DOMAIN, gfid, range: (0, 0), kind: LockKind::Write };
            match subvolume.lock(vec![lock]).await {
                Ok(held) => all.push(held),
                Err(errno) => {
                    self.unlock_layout(all);
                    return Err(errno);
                }
            }
        }
        Ok(all)
    }

    pub(super) fn unlock_layout(&self, all: Vec<HeldLocks<'static>>) {
        self.in_lock_order().into_iter().zip(all).for_each(|(subvolume, held)| subvolume.unlock(held));
    }

    pub(super) async fn write_layout(&self, gfid: Gfid, layout: &Layout) -> Result<(), Errno> {
        self.write_ranges(gfid, layout, true).await
    }

    async fn write_ranges(&self, gfid: Gfid, layout: &Layout, is_in_use: bool) -> Result<(), Errno> {
        let written = layout.ranges.iter().enumerate().filter_map(|(at, part)| {
            let values =
                Dict::from_iter([(LAYOUT.as_bytes(), Value::Binary((*part)?.encode().to_vec().into()))]);
            Some(self.write_range(at, gfid, values, is_in_use))
        });
        join_all(written).await.into_iter().collect()
    }

    /// Writes one subvolume's hash range. If the directory `is_in_use`, its entries are locked too, so that
    /// the replicas cannot disagree on whether a create used an outdated layout.
    async fn write_range(
        &self,
        at: usize,
        gfid: Gfid,
        values: Dict<'static>,
        is_in_use: bool,
    ) -> Result<(), Errno> {
        let xdata = Dict::from_iter([(INTERNAL_FOP_KEY.as_bytes(), Value::text("yes"))]);
        let request = |_| {
            let (values, xdata) = (values.clone(), xdata.clone());
            Request::SetXattr(SetXattr { gfid, values, xdata, ..SetXattr::default() })
        };
        let caller = Caller::default();
        let mut change = self.metadata_transaction(at, gfid, None);
        change.locks.extend(is_in_use.then(|| Lock::Entry {
            domain: &self.subvolumes[at].name,
            directory: gfid,
            name: b"",
        }));
        self.subvolumes[at].transact(&caller, change, request).await.map(drop)
    }

    /// Describes an AFR metadata transaction on an inode. With `open`, the lock is taken through those
    /// descriptors.
    pub(super) fn metadata_transaction(&self, at: usize, gfid: Gfid, open: Option<&Fds>) -> Transaction<'_> {
        let domain = &*self.subvolumes[at].name;
        Transaction {
            kind: TransactionType::Metadata,
            locks: vec![match open {
                Some(fds) => Lock::Open { domain, gfid, start: METADATA_START, fds: fds.clone() },
                None => Lock::Inode { domain, gfid, range: (METADATA_START, 0), kind: LockKind::Write },
            }],
            targets: vec![(gfid, &[])],
            creates: None,
        }
    }

    /// Locks a name against concurrent create, remove and rename, and the parent's layout against change
    /// (`dht_protect_namespace`).
    pub(super) async fn protect_namespace<'a>(
        &self,
        at: usize,
        parent: Gfid,
        name: &'a [u8],
    ) -> Result<HeldLocks<'a>, Errno> {
        let locks = vec![
            Lock::Inode { domain: LAYOUT_HEAL_DOMAIN, gfid: parent, range: (0, 0), kind: LockKind::Read },
            Lock::Entry { domain: ENTRY_SYNC_DOMAIN, directory: parent, name },
        ];
        self.subvolumes[at].lock(locks).await
    }

    /// Runs `work` while holding the locks of [`Self::protect_namespace`].
    pub(super) async fn with_namespace_lock<T>(
        &self,
        at: usize,
        (parent, name): (Gfid, &[u8]),
        work: impl Future<Output = Result<T, Errno>>,
    ) -> Result<T, Errno> {
        let guard = self.protect_namespace(at, parent, name).await?;
        let done = work.await;
        self.subvolumes[at].unlock(guard);
        done
    }

    async fn mkdir_at(
        &self,
        caller: &Caller<'_>,
        at: usize,
        (parent, name): (Gfid, &[u8]),
        (mode, umask): (u32, u32),
        gfid: Gfid,
        xdata: Dict<'static>,
    ) -> Result<Iatt, Errno> {
        let change =
            Transaction { creates: Some((gfid, DIRECTORY)), ..self.entry_transaction(at, parent, name) };
        let request = |_| {
            let (name, xdata) = (name.into(), xdata.clone());
            Request::MkDir(MkDir { parent, mode, umask, name, xdata })
        };
        let replies = self.subvolumes[at].transact(caller, change, request).await?;
        let answer = replies.into_best(BrickSet::NONE)?;
        Ok(answer.decode::<Reply<'_, Linked>>()?.0.body.attributes)
    }

    /// Creates a directory on all subvolumes and writes its layout. `mode` is the mode and the umask.
    ///
    /// # Errors
    /// EEXIST if the name exists, or the bricks' error.
    pub async fn mkdir(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        mode: (u32, u32),
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let caller = &self.with_timestamp(caller, CTIME | MTIME | ATIME | PARENT_TIMES);
        self.mkdir_as(caller, parent, name, mode, self.transport.new_gfid()).await
    }

    /// Creates a directory with the given gfid. Retries keep the gfid, because a replica with an outdated
    /// layout may have accepted an earlier attempt.
    async fn mkdir_as(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        mode: (u32, u32),
        gfid: Gfid,
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let parent_layout = self.layout(caller, parent).await?;
        let hashed = parent_layout.hashed_subvolume(name).ok_or(Errno::IO)?;
        if parent_layout.ranges.contains(&None) {
            // A newly added subvolume may not have the parent yet.
            Box::pin(self.heal_directory_path(caller, parent.gfid)).await?;
        }
        let make = async {
            if parent_layout.is_migrating() {
                // An interrupted mkdir may have left the directory on the name's previous hashed subvolume.
                for found in self.lookup_on_all(caller, Loc::Name(parent.gfid, name)).await {
                    if optional(found)?.is_some_and(|found| found.attributes.gfid != gfid) {
                        return Err(Errno::EXIST);
                    }
                }
            }
            let attributes = self
                .mkdir_everywhere(caller, parent.gfid, name, mode, gfid, (&parent_layout, hashed))
                .await?;
            let layout = self.child_layout(gfid, (parent.gfid, name), hashed).await;
            let held = self.lock_layout(gfid).await?;
            let written = self.write_ranges(gfid, &layout, false).await;
            self.unlock_layout(held);
            written.map(|()| (attributes, layout))
        };
        let (attributes, layout) = match self.with_namespace_lock(hashed, (parent.gfid, name), make).await {
            // Heal after unlocking, because the parent may need a new layout.
            Err(Errno::AGAIN) => {
                Box::pin(self.heal_directory_path(caller, parent.gfid)).await?;
                return Box::pin(self.lookup(caller, parent, name)).await;
            }
            // The brick rejected the request because our layout of the parent is outdated.
            Err(Errno::IO) => {
                self.newer_layout(caller, parent, &parent_layout).await?;
                return Box::pin(self.mkdir_as(caller, parent, name, mode, gfid)).await;
            }
            made => made?,
        };
        let inode = self.register_new_inode(hashed, &attributes, BrickSet::NONE);
        inode.set_readable(hashed, None);
        inode.set_layout(layout, self.transport.now().0);
        inode.set_name(parent.gfid, name);
        Ok((inode, as_directory(attributes)))
    }

    /// Creates the directory on the hashed subvolume, which becomes its MDS, and then on the others. Fails
    /// with EAGAIN if one of those lacks the parent.
    async fn mkdir_everywhere(
        &self,
        caller: &Caller<'_>,
        parent: Gfid,
        name: &[u8],
        mode: (u32, u32),
        gfid: Gfid,
        (parent_layout, hashed): (&Layout, usize),
    ) -> Result<Iatt, Errno> {
        let mut xdata = Self::create_xdata(parent_layout, hashed, gfid);
        xdata.push(MDS.as_bytes(), Value::Binary(vec![0; 4].into()));
        let attributes = self.mkdir_at(caller, hashed, (parent, name), mode, gfid, xdata).await?;
        let others = (0..self.subvolumes.len()).filter(|at| *at != hashed);
        let made = others.map(|at| {
            let xdata = gfid_xdata(gfid);
            self.mkdir_at(caller, at, (parent, name), mode, gfid, xdata)
        });
        let mut is_parent_missing = false;
        for made in join_all(made).await {
            match made {
                // Another client's lookup may have healed the directory onto this subvolume already.
                Err(Errno::EXIST) => {}
                Err(Errno::NOENT | Errno::STALE) => is_parent_missing = true,
                Err(errno) => return Err(errno),
                Ok(_) => {}
            }
        }
        if is_parent_missing { Err(Errno::AGAIN) } else { Ok(attributes) }
    }
}
