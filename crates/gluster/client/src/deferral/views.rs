//! Delegated directories and new files as the deferred operations will leave them.
//!
//! Bricks store the client's timestamps, so the attributes are exact. A view is used only while no lease on its inode
//! has been recalled, because the kernel caches the answers under those leases.

use std::collections::BTreeMap;
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::deferral::{Header, Kind};
use gluster_format::iatt::Iatt;

use crate::admission::ALL;
use crate::layout::Layout;
use crate::replicate::Replicate;
use crate::session::is_plain_name;
use crate::volume::holders_of;
use crate::{Inode, SetAttributes, Volume};

/// Beyond this many views, those without operations are given up.
const VIEWS_MAX: usize = 1024;

struct PendingName {
    sequence: u64,
    kind: Kind,
    gfid: Gfid,
}

pub(super) struct View {
    inode: Arc<Inode>,
    attributes: Iatt,
    /// Present for a directory.
    layout: Option<Arc<Layout>>,
    names: BTreeMap<Box<[u8]>, PendingName>,
    /// The bricks may not have the inode yet.
    is_new: bool,
    /// The inode has been removed, or an operation has failed.
    is_obsolete: bool,
    pins: u32,
}

impl View {
    pub const fn inode(&self) -> &Arc<Inode> {
        &self.inode
    }

    pub const fn attributes(&self) -> &Iatt {
        &self.attributes
    }

    pub fn layout(&self) -> Option<&Arc<Layout>> {
        self.layout.as_ref()
    }

    fn sets<'v>(&self, volume: &'v Volume) -> impl Iterator<Item = &'v Arc<Replicate>> + use<'v> {
        holders_of(volume.subvolumes(), &self.inode).iter().filter_map(|it| it.replicas())
    }
}

pub(super) struct Views {
    volume: Arc<Volume>,
    all: BTreeMap<Gfid, View>,
}

impl Views {
    pub const fn new(volume: Arc<Volume>) -> Self {
        Self { volume, all: BTreeMap::new() }
    }

    pub fn get(&self, gfid: &Gfid) -> Option<&View> {
        self.all.get(gfid)
    }

    /// The view, if it can answer requests and take further operations.
    pub fn valid(&self, gfid: &Gfid) -> Option<&View> {
        self.get(gfid).filter(|it| {
            !it.is_obsolete && it.sets(&self.volume).all(|set| set.delegations().has_write_delegation(gfid))
        })
    }

    /// Adds an inode that has no view. If it `is_new`, this claims its delegations.
    pub fn insert(&mut self, inode: Arc<Inode>, attributes: Iatt, is_new: bool) {
        let (gfid, layout) = (inode.gfid, inode.layout());
        let view =
            View { inode, attributes, layout, names: BTreeMap::new(), is_new, is_obsolete: false, pins: 0 };
        view.sets(&self.volume).filter(|_| is_new).for_each(|set| set.delegations().claim(gfid));
        self.all.insert(gfid, view);
    }

    /// Drops a view, or with [`ALL`] every one, unless it has operations.
    pub fn forget(&mut self, gfid: &Gfid) {
        let range = if *gfid == ALL { ALL..=[u8::MAX; 16] } else { *gfid..=*gfid };
        self.all.extract_if(range, |_, view| view.pins == 0).for_each(drop);
    }

    pub fn prune(&mut self) {
        if self.all.len() > VIEWS_MAX {
            self.all
                .extract_if(.., |_, view| view.pins == 0)
                .for_each(|(gfid, _)| self.volume.delegations().end(gfid));
        }
    }

    pub fn pin(&mut self, gfid: &Gfid) {
        let view = self.all.get_mut(gfid).expect("the operation was checked against this view");
        view.pins += 1;
        view.sets(&self.volume).for_each(|set| set.delegations().pin_granted(*gfid));
    }

    pub fn unpin(&mut self, gfid: &Gfid) {
        let view = self.all.get_mut(gfid).expect("a pinned view is kept");
        view.pins -= 1;
        if view.pins == 0 {
            debug_assert!(view.names.is_empty(), "a pending name has no operation");
            view.sets(&self.volume).for_each(|set| set.delegations().unpin(gfid));
            if view.is_obsolete || !view.inode.is_directory() {
                self.all.remove(gfid);
            }
        }
    }

    /// Resolves a name. `Some(None)` means that it is free, and `None` that the bricks must be asked. They must if a file
    /// is not on its hashed subvolume alone, or a directory not on all.
    pub fn resolve(&self, parent: &Gfid, name: &[u8]) -> Option<Option<Gfid>> {
        let view = self.valid(parent).filter(|_| is_plain_name(parent, name))?;
        match view.names.get(name) {
            // The lookup makes the bricks flush the removal.
            Some(PendingName { kind: Kind::RmDir, .. }) => return None,
            Some(PendingName { kind, gfid, .. }) => return Some((*kind != Kind::Unlink).then_some(*gfid)),
            None if view.is_new => return Some(None),
            None => {}
        }
        let (sets, hashed) = (self.volume.subvolumes(), view.layout()?.hashed_subvolume(name)?);
        let cached = |at: usize| sets[at].replicas()?.leases().cached_name(parent, name);
        let found = cached(hashed)?;
        let elsewhere =
            found.filter(|gfid| self.volume.cached_inode(gfid).is_some_and(|it| it.is_directory()));
        (0..sets.len()).all(|at| at == hashed || cached(at) == Some(elsewhere)).then_some(found)
    }

    pub fn is_empty_directory(&self, gfid: &Gfid) -> bool {
        self.valid(gfid).is_some_and(|view| {
            let has_no_other = |set: &Arc<Replicate>| {
                set.leases().has_only_names(gfid, &|name| view.names.contains_key(name))
            };
            view.names.values().all(|it| matches!(it.kind, Kind::Unlink | Kind::RmDir))
                && (view.is_new || self.volume.replica_sets().all(has_no_other))
        })
    }

    /// Shows the creation or removal of a name.
    pub fn note_entry(&mut self, header: &Header<'_>) {
        let &Header { sequence, kind, gfid, .. } = header;
        if let Some(View { attributes: it, names, .. }) = self.all.get_mut(&header.parent) {
            names.insert((*header.name).into(), PendingName { sequence, kind, gfid });
            let time: (i64, u32) = header.time.clone().into();
            (it.mtime, it.mtime_nsec) = time.max((it.mtime, it.mtime_nsec));
            (it.ctime, it.ctime_nsec) = time.max((it.ctime, it.ctime_nsec));
            // btrfs does not count subdirectories.
            if it.nlink > 1 {
                it.nlink =
                    it.nlink.saturating_add((kind == Kind::MkDir).into()) - u32::from(kind == Kind::RmDir);
            }
        }
        if let Some(view) = self.all.get_mut(&gfid) {
            view.is_obsolete |= matches!(kind, Kind::Unlink | Kind::RmDir);
        }
    }

    /// Shows a change of attributes or an append, and returns the resulting attributes.
    pub fn note_amendment(
        &mut self,
        gfid: &Gfid,
        time: (i64, u32),
        changes: &SetAttributes,
        appended: usize,
    ) -> Option<Iatt> {
        let it = &mut self.all.get_mut(gfid)?.attributes;
        changes.apply_to(it);
        (it.ctime, it.ctime_nsec) = time.max((it.ctime, it.ctime_nsec));
        it.size += appended as u64;
        it.blocks = it.size.div_ceil(512);
        Some(it.clone())
    }

    pub fn note_completed(&mut self, header: &Header<'_>, has_succeeded: bool) {
        if let Some(parent) = self.all.get_mut(&header.parent) {
            parent.is_obsolete |= !has_succeeded;
            if parent.names.get(&*header.name).is_some_and(|it| it.sequence == header.sequence) {
                parent.names.remove(&*header.name);
            }
        }
        if let Some(view) = self.all.get_mut(&header.gfid) {
            (view.is_new, view.is_obsolete) = (false, view.is_obsolete || !has_succeeded);
        }
    }
}
