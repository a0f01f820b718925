//! The client's in-memory inodes.

mod handle;
mod readable;
mod requested_xattrs;
mod write_failure;

use std::any::Any;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::sync::{Arc, OnceLock, Weak};

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;

use crate::brick_set::BrickSet;
use crate::layout::Layout;

pub use handle::Fds;
pub use handle::Handle;
pub(crate) use readable::Readable;
pub use readable::ReadableEpoch;
pub use requested_xattrs::RequestedXattrs;
pub use write_failure::WriteFailure;

/// State that a higher layer attaches to an inode. Each slot belongs to one layer, which alone knows the type.
type Attachment = Arc<dyn Any + Send + Sync>;

/// The file type `S_IFDIR`. `FILE` and `SYMBOLIC_LINK` are `S_IFREG` and `S_IFLNK`.
pub const DIRECTORY: u32 = 0o040_000;
pub const FILE: u32 = 0o100_000;
pub const SYMBOLIC_LINK: u32 = 0o120_000;

pub const fn kind(mode: u32) -> u32 {
    mode & 0o170_000
}

/// Whether the mode is that of a link file (`IS_DHT_LINKFILE_MODE`). A real link file also has the `linkto`
/// xattr. The size is not checked, because a migration's destination has the file's size.
pub fn is_link(attributes: &Iatt) -> bool {
    attributes.mode & 0o7777 == 0o1000 && kind(attributes.mode) == FILE
}

/// The set-ID bits, which a brick may clear, and the sticky bit, which marks a migration.
pub const SPECIAL_MODE_BITS: u32 = 0o7000;

/// An inode in use on this client, with cached DHT and AFR state. A volume has at most one per gfid.
#[derive(Debug)]
pub struct Inode {
    pub gfid: Gfid,
    pub kind: u32,
    ctx: Mutex<InodeCtx>,
    is_unlinked: AtomicBool,
    handles: Mutex<Vec<Weak<Handle>>>,
    /// The sharding layer's state, which a graph switch carries over.
    shard: OnceLock<Attachment>,
}

/// The mutable per-inode state of DHT and AFR (upstream's inode context).
#[derive(Debug, Default)]
struct InodeCtx {
    /// The cached subvolume: the one that holds a file's data. Directories exist on all subvolumes.
    subvolume: usize,
    layout: Option<Arc<Layout>>,
    /// When `layout` was read from the bricks, in seconds since the Unix epoch.
    layout_read_s: u64,
    /// For a directory or a sharded file, its parent and name as last seen.
    name: Option<(Gfid, Vec<u8>)>,
    /// The bricks with good copies, for each subvolume that has been queried.
    readable: Vec<(usize, Readable)>,
    /// The eager lock on each subvolume. A file under migration is written on two.
    eager_locks: Vec<(usize, Attachment)>,
    /// From the last lookup, for the layer above DHT.
    requested_xattrs: RequestedXattrs,
    /// For a directory, the attributes that applications have last seen.
    last_attributes: Option<Box<Iatt>>,
}

impl Inode {
    pub const fn is_directory(&self) -> bool {
        self.kind == DIRECTORY
    }

    /// Checks what the previous step has left.
    fn ctx(&self) -> MutexGuard<'_, InodeCtx> {
        let ctx = self.ctx.lock();
        debug_assert!(self.is_directory() || ctx.layout.is_none() && ctx.last_attributes.is_none());
        debug_assert!(has_unique_keys(&ctx.readable) && has_unique_keys(&ctx.eager_locks));
        ctx
    }

    /// The descriptors of an inode that is known to be unlinked. On upstream's bricks they alone still reach it.
    pub fn unlinked_fds(&self) -> Option<Fds> {
        self.is_unlinked().then(|| self.open_fds())?
    }

    /// Borrows the brick descriptors of one of this client's open files, which cannot be closed until they are dropped.
    pub fn open_fds(&self) -> Option<Fds> {
        self.handles().iter().find_map(|handle| handle.lend_fds())
    }

    /// Whether this client has the file open on any brick.
    pub fn is_open(&self) -> bool {
        self.handles().iter().any(|handle| handle.has_descriptors())
    }

    /// The copies on which one of this client's open files has the same descriptor as `fds`.
    pub(crate) fn copies_sharing(&self, fds: &Fds) -> BrickSet {
        let mut shared = BrickSet::NONE;
        for other in self.handles().iter().filter(|other| !other.is_closed()).map(|other| other.fds()) {
            if other.subvolume == fds.subvolume {
                shared = shared.union((0..fds.len()).filter(|copy| other[*copy] == fds[*copy]).collect());
            }
        }
        shared
    }

    /// Records that a link was removed. `names` is the link count before the removal.
    pub fn note_unlink(&self, names: u32) {
        self.is_unlinked.fetch_or(names <= 1, AcqRel);
    }

    pub fn note_link(&self) {
        self.is_unlinked.fetch_and(false, AcqRel);
    }

    pub fn handles(&self) -> Vec<Arc<Handle>> {
        let handles = self.handles.lock();
        handles.iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn register_handle(&self, handle: &Arc<Handle>) {
        let handles = &mut self.handles.lock();
        handles.retain(|known| known.strong_count() > 0);
        debug_assert!(std::ptr::eq(&*handle.inode, self), "the file is open on another inode");
        handles.push(Arc::downgrade(handle));
    }

    pub fn subvolume(&self) -> usize {
        self.ctx().subvolume
    }

    pub(crate) fn set_subvolume(&self, subvolume: usize) {
        self.ctx().subvolume = subvolume;
    }

    pub fn name(&self) -> Option<(Gfid, Vec<u8>)> {
        self.ctx().name.clone()
    }

    pub fn set_name(&self, parent: Gfid, name: &[u8]) {
        self.ctx().name = Some((parent, name.to_vec()));
    }

    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.ctx().layout.clone()
    }

    pub fn layout_read_s(&self) -> u64 {
        self.ctx().layout_read_s
    }

    pub fn set_layout(&self, layout: Layout, read_s: u64) {
        let mut place = self.ctx();
        place.layout_read_s = read_s;
        if place.layout.as_deref() != Some(&layout) {
            place.layout = Some(Arc::new(layout));
        }
    }

    pub fn readable(&self, subvolume: usize) -> Option<Readable> {
        self.ctx().readable.iter().find(|(at, _)| *at == subvolume).map(|(_, readable)| *readable)
    }

    pub fn set_readable(&self, subvolume: usize, readable: Option<Readable>) {
        let known = &mut self.ctx().readable;
        known.retain(|(at, _)| *at != subvolume);
        known.extend(readable.map(|readable| (subvolume, readable)));
    }

    /// The requested xattrs as the last lookup found them. Call it before the next `await` after the lookup.
    pub fn requested_xattrs(&self) -> RequestedXattrs {
        self.ctx().requested_xattrs.clone()
    }

    pub fn set_requested_xattrs(&self, found: &RequestedXattrs) {
        self.ctx().requested_xattrs.clone_from(found);
    }

    pub(crate) fn eager_lock<T: Any + Default + Send + Sync>(&self, subvolume: usize) -> Arc<T> {
        let all = &mut self.ctx().eager_locks;
        let at = all.iter().position(|(at, _)| *at == subvolume).unwrap_or_else(|| {
            all.push((subvolume, Arc::<T>::default()));
            all.len() - 1
        });
        Arc::clone(&all[at].1).downcast().expect("only replication uses this slot")
    }

    pub fn shard_state<T: Any + Default + Send + Sync>(&self) -> &T {
        self.shard.get_or_init(|| Arc::<T>::default()).downcast_ref().expect("only sharding uses this slot")
    }

    pub fn has_shard_state(&self) -> bool {
        self.shard.get().is_some()
    }

    pub fn adopt_shard_state(&self, old: &Self) {
        if let Some(state) = old.shard.get() {
            self.shard.get_or_init(|| Arc::clone(state));
        }
    }

    /// Whether this client has removed the inode's last name, or has found it without one.
    pub fn is_unlinked(&self) -> bool {
        self.is_unlinked.load(Acquire)
    }

    /// Keeps the attributes of a directory, which the bricks forget when it is removed. Ignores other inodes.
    pub fn note_attributes(&self, attributes: &Iatt) {
        if self.is_directory() {
            **self.ctx().last_attributes.get_or_insert_default() = attributes.clone();
        }
    }

    pub fn last_attributes(&self) -> Option<Iatt> {
        self.ctx().last_attributes.as_deref().cloned()
    }
}

fn has_unique_keys<T>(pairs: &[(usize, T)]) -> bool {
    (1..pairs.len()).all(|at| pairs[..at].iter().all(|(key, _)| *key != pairs[at].0))
}

/// Maps gfids to the inodes in use, so that all hard links of a file share one [`Inode`].
#[derive(Debug, Default)]
pub struct InodeTable(Mutex<FxHashMap<Gfid, Weak<Inode>>>);

/// The table drops unused entries whenever its size reaches a multiple of this.
const PRUNE_INTERVAL: usize = 4096;

impl InodeTable {
    pub fn handles(&self) -> Vec<Arc<Handle>> {
        self.all().iter().flat_map(|inode| inode.handles()).collect()
    }

    /// The inodes that may have an open transaction, or a delayed update of their shards' totals.
    pub fn possibly_unsettled(&self) -> Vec<Arc<Inode>> {
        let mut inodes = self.all();
        inodes.retain(|inode| inode.shard.get().is_some() || !inode.ctx().eager_locks.is_empty());
        inodes
    }

    fn all(&self) -> Vec<Arc<Inode>> {
        self.0.lock().values().filter_map(Weak::upgrade).collect()
    }

    pub fn find(&self, gfid: &Gfid) -> Option<Arc<Inode>> {
        self.0.lock().get(gfid).and_then(Weak::upgrade).inspect(|inode| debug_assert_eq!(inode.gfid, *gfid))
    }

    /// Copies an inode from another graph's table into this one, with `subvolume` as its cached subvolume.
    pub fn adopt(&self, inode: &Inode, subvolume: usize) -> Arc<Inode> {
        let adopted = self.get_or_insert(inode.gfid, inode.kind, subvolume);
        adopted.is_unlinked.fetch_or(inode.is_unlinked.load(Acquire), AcqRel);
        adopted.ctx().name = inode.name();
        inode.last_attributes().inspect(|attributes| adopted.note_attributes(attributes));
        adopted.adopt_shard_state(inode);
        adopted
    }

    /// Finds or creates the inode `gfid`, and records that it was just seen on `subvolume`. An entry of
    /// another file type is replaced.
    pub fn get_or_insert(&self, gfid: Gfid, mode: u32, subvolume: usize) -> Arc<Inode> {
        let mut all = self.0.lock();
        if let Some(known) = all.get(&gfid).and_then(Weak::upgrade).filter(|known| known.kind == kind(mode)) {
            known.set_subvolume(subvolume);
            return known;
        }
        if all.len() % PRUNE_INTERVAL == PRUNE_INTERVAL - 1 {
            all.retain(|_, inode| inode.strong_count() > 0);
        }
        let ctx = Mutex::new(InodeCtx { subvolume, ..InodeCtx::default() });
        let (is_unlinked, handles, shard) = Default::default();
        let inode = Arc::new(Inode { gfid, kind: kind(mode), ctx, is_unlinked, handles, shard });
        all.insert(gfid, Arc::downgrade(&inode));
        inode
    }
}
