//! Sends deferred entry operations to the bricks. The delegations have kept other clients away since the operation was
//! checked, so nothing is looked up again, and each request can be repeated.
//!
//! A brick that misses an attempt may have the inode from an earlier one, so it is blamed only for the name. Self-heal
//! marks the inode if it has to create it.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::deferral::{ATTRIBUTES_KEY, CONTENTS_KEY, Header, KEY, Kind, Target};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, Create, Created, Listing, MkDir, Request, RmDir, SetAttr, Unlink};
use gluster_format::iatt::Iatt;
use gluster_format::lease::FLUSH_ON_REUSE_KEY;
use gluster_format::open_flags::{O_RDONLY, OpenFlags};
use gluster_format::rpc::{CallTime, Caller};

use super::entry_ops::gfid_xdata;
use super::{ATIME, CTIME, DeferredOps, MTIME, PARENT_TIMES, SetAttributes};
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::inode::{FILE, Fds};
use crate::layout::{HashRange, LAYOUT, Layout, MDS};
use crate::replicate::HeldLocks;
use crate::{Errno, Handle, Inode, Result};

/// The sum of a record's amendments.
#[derive(Default)]
pub(crate) struct Effect {
    pub changes: SetAttributes,
    pub ctime: (i64, u32),
    pub contents: Vec<u8>,
}

fn caller(header: &Header<'_>, (s, nsec): (i64, u32), changes: u32) -> Caller<'static> {
    let time = Some(CallTime { s: s.cast_unsigned(), nsec, changes });
    Caller { uid: header.uid, gid: header.gid, time, ..Caller::default() }
}

fn xdata<'a>(header: &Header<'_>) -> Dict<'a> {
    let is_new = matches!(header.kind, Kind::Create | Kind::MkDir);
    let mut xdata = if is_new { gfid_xdata(header.gfid) } else { Dict::default() };
    xdata.push(KEY.as_bytes(), Value::Gfid(header.gfid));
    xdata
}

impl<'v> DeferredOps<'v> {
    /// Looks a directory up. Fails with EAGAIN if its layout is being changed.
    pub async fn settled_directory(self, gfid: Gfid) -> Result<(Arc<Inode>, Iatt)> {
        let found = self.volume.directories().lookup_gfid(&Caller::default(), gfid).await?;
        let is_settled =
            |it: Arc<Layout>| it.is_complete() && !it.is_migrating() && !it.ranges.contains(&None);
        ensure(found.0.layout().is_some_and(is_settled), Errno::AGAIN)?;
        ensure(!self.volume.options.is_decommissioned.contains(&true), Errno::AGAIN)?;
        Ok(found)
    }

    fn target(self, at: usize, layout: Option<&Layout>) -> Target<'v> {
        Target {
            subvolume: self.subvolumes[at].name().as_bytes().into(),
            range: layout.and_then(|it| it.ranges[at]).map(HashRange::encode),
        }
    }

    pub fn file_targets(self, at: usize) -> Listing<Target<'v>> {
        Listing(vec![self.target(at, None)])
    }

    pub fn directory_targets(self, first: usize, layout: Option<&Layout>) -> Listing<Target<'v>> {
        let count = self.subvolumes.len();
        Listing((first..first + count).map(|at| self.target(at % count, layout)).collect())
    }

    /// The handle gets its descriptors in [`Self::apply`].
    pub fn register_file(self, at: usize, attributes: &Iatt, flags: OpenFlags) -> Arc<Handle> {
        let inode = self.volume.register_new_inode(at, attributes, BrickSet::NONE);
        Handle::new(
            inode,
            (&Caller::default(), flags),
            self.volume.anonymous_fds(at),
            self.subvolumes[at].snapshot_connections(),
        )
    }

    pub fn register_directory(
        self,
        (parent, name): (Gfid, &[u8]),
        attributes: &Iatt,
        layout: Layout,
    ) -> Arc<Inode> {
        let inode =
            self.volume.register_new_inode(layout.mds.unwrap_or_default(), attributes, BrickSet::NONE);
        inode.set_name(parent, name);
        inode.set_layout(layout, self.volume.transport.now().0);
        inode
    }

    /// Executes an operation, waiting for bricks that are briefly away. A new file is opened for `handle`.
    pub async fn apply(self, header: &Header<'_>, effect: &Effect, handle: Option<&Handle>) -> Result<()> {
        let index = |target: &Target<'_>| {
            let name = str::from_utf8(&target.subvolume).ok();
            name.and_then(|name| self.volume.subvolume_named(name)).ok_or(Errno::STALE)
        };
        let (first, others) = header.targets.0.split_first().ok_or(Errno::INVAL)?;
        let hashed = index(first)?;
        let apply = async |target: &Target<'_>| {
            let at = index(target)?;
            let attempt = async || match header.kind {
                Kind::Create => Box::pin(self.create(at, header, effect, handle)).await,
                Kind::MkDir => Box::pin(self.mkdir(at, header, target, at == hashed)).await,
                Kind::Unlink => Box::pin(self.unlink(at, header)).await,
                Kind::RmDir => Box::pin(self.rmdir(at, header)).await,
                Kind::SetAttr => Box::pin(self.set_attributes(at, header, effect)).await,
            };
            let attempt_aligned = async || match attempt().await {
                Err(_) if Box::pin(self.align_replicas(at, header)).await => attempt().await,
                outcome => outcome,
            };
            self.volume.delegations().outlast_outage(attempt_aligned).await
        };
        // A lookup that this mount began earlier must not heal the directory while some subvolumes lack it.
        let mut guard: Option<HeldLocks<'_>> = None;
        if !others.is_empty() && header.kind != Kind::SetAttr {
            let protect = async || self.volume.namespace().protect(hashed, header.parent, &header.name).await;
            guard = Some(self.volume.delegations().outlast_outage(protect).await?);
        }
        let mut phases = [std::slice::from_ref(first), others];
        if header.kind == Kind::RmDir {
            phases.reverse();
        }
        let mut outcome = Ok(());
        for phase in phases {
            if outcome.is_ok() {
                outcome = join_all(phase.iter().map(&apply)).await.into_iter().collect();
            }
        }
        guard.into_iter().for_each(|held| self.subvolumes[hashed].unlock(held));
        outcome
    }

    /// Makes the bricks agree on the name of an operation that has failed, and returns whether they do. It can then
    /// succeed on all of them, which needs no source among the directory's copies.
    async fn align_replicas(self, at: usize, header: &Header<'_>) -> bool {
        let Some(set) = self.subvolumes[at].replicas() else { return false };
        let Header { parent, name, .. } = header;
        match header.kind {
            _ if !self.subvolumes[at].has_all_bricks() => false,
            Kind::Create | Kind::MkDir => set.names().heal_name(*parent, name).await.is_ok(),
            Kind::Unlink | Kind::RmDir => set.names().finish_removal(*parent, name).await.is_ok(),
            Kind::SetAttr => false,
        }
    }

    async fn create(
        self,
        at: usize,
        header: &Header<'_>,
        effect: &Effect,
        handle: Option<&Handle>,
    ) -> Result<()> {
        let &Header { gfid, parent, uid, gid, mode, ref name, .. } = header;
        let ((s, nsec), (ctime, ctime_nsec)): ((i64, u32), (i64, u32)) =
            (header.time.clone().into(), effect.ctime);
        let mut file = Iatt {
            mode: FILE | mode,
            uid,
            gid,
            atime: s,
            mtime: s,
            ctime,
            atime_nsec: nsec,
            mtime_nsec: nsec,
            ctime_nsec,
            ..Iatt::default()
        };
        effect.changes.apply_to(&mut file);
        let request = |member: usize| {
            let mut xdata = xdata(header);
            xdata.push(ATTRIBUTES_KEY.as_bytes(), Value::Iatt(file.clone().into()));
            if !effect.contents.is_empty() && self.subvolumes[at].data_members().contains(member) {
                xdata.push(CONTENTS_KEY.as_bytes(), Value::Binary(effect.contents[..].into()));
            }
            let flags = handle.map_or(O_RDONLY, |handle| handle.flags);
            Request::Create(Create { parent, flags, mode: file.mode, umask: 0, name: name.clone(), xdata })
        };
        let change = self.volume.entry_transaction(at, parent, name);
        let replies =
            self.subvolumes[at].transact(&caller(header, (s, nsec), PARENT_TIMES), change, request).await?;
        let connected = replies.connected.clone().ok_or(Errno::NOTCONN)?;
        let mut fds = vec![ANONYMOUS_FD; self.subvolumes[at].member_count()];
        for (member, answer) in replies.successes() {
            fds[member] = answer.body::<Created>()?.fd as i64;
        }
        if let Some(handle) = handle {
            let _guard = handle.reopen_lock.lock().await;
            if !handle.is_closed() {
                handle.set_fds(at, fds, connected);
                return Ok(());
            }
        }
        let inode = self.volume.inodes.get_or_insert(gfid, FILE, at);
        self.volume.descriptors().close_file(&inode, &Fds::new(at, fds).bound_to(&connected)).await;
        Ok(())
    }

    async fn mkdir(self, at: usize, header: &Header<'_>, target: &Target<'_>, is_mds: bool) -> Result<()> {
        let &Header { parent, mode, ref name, .. } = header;
        let mut xdata = xdata(header);
        if is_mds {
            xdata.push(MDS.as_bytes(), Value::Binary(vec![0; 4].into()));
        }
        if let Some(range) = &target.range {
            xdata.push(LAYOUT.as_bytes(), Value::Binary(range.into()));
        }
        let request =
            |_| Request::MkDir(MkDir { parent, mode, umask: 0, name: name.clone(), xdata: xdata.clone() });
        let change = self.volume.entry_transaction(at, parent, name);
        let caller = caller(header, header.time.clone().into(), CTIME | MTIME | ATIME | PARENT_TIMES);
        self.subvolumes[at].transact(&caller, change, request).await.map(drop)
    }

    async fn unlink(self, at: usize, header: &Header<'_>) -> Result<()> {
        let &Header { parent, ref name, .. } = header;
        let request =
            |_| Request::Unlink(Unlink { parent, name: name.clone(), flags: 0, xdata: xdata(header) });
        let caller = caller(header, header.time.clone().into(), CTIME | PARENT_TIMES);
        let change = self.volume.entry_transaction(at, parent, name);
        self.subvolumes[at].transact(&caller, change, request).await.map(drop)
    }

    async fn rmdir(self, at: usize, header: &Header<'_>) -> Result<()> {
        let mut request =
            RmDir { parent: header.parent, name: header.name.clone(), flags: 0, xdata: xdata(header) };
        if self.volume.is_distributed() {
            request.xdata.push(FLUSH_ON_REUSE_KEY.as_bytes(), Value::Int(1));
        }
        if let Some(set) = self.subvolumes[at].replicas()
            && !set.delegations().is_undisturbed(&header.gfid)
        {
            // Each brick may have missed another unlink, so that too few copies are empty.
            Box::pin(set.names().finish_removals_in(header.gfid)).await?;
            let _ = Box::pin(set.healer().heal_now(header.gfid)).await;
        }
        let caller = caller(header, header.time.clone().into(), CTIME | PARENT_TIMES);
        self.volume.remover().send_rmdir(&caller, at, request, header.gfid).await
    }

    async fn set_attributes(self, at: usize, header: &Header<'_>, effect: &Effect) -> Result<()> {
        let (gfid, (attributes, valid)) = (header.gfid, effect.changes.request());
        let request = |_| {
            Request::SetAttr(SetAttr { gfid, attributes: attributes.clone(), valid, ..SetAttr::default() })
        };
        let change = self.volume.metadata_transaction(at, gfid, None);
        self.subvolumes[at].transact(&caller(header, effect.ctime, CTIME), change, request).await.map(drop)
    }
}
