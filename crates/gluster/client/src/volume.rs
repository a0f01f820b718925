//! The distribution layer (DHT, `cluster/distribute`). A mount reaches its file operations only through a
//! [`FileSystem`](crate::FileSystem). Self-heal, rebalance and quota call it directly, and see shards as ordinary files.

mod attributes;
mod commit_hash;
mod directories;
mod directory_renames;
mod directory_xattrs;
mod disk_usage;
mod entry_ops;
mod exclusion;
mod file_handles;
mod graph_switch;
mod health;
mod layering;
mod layouts;
mod link_files;
mod listing;
mod listing_dedup;
mod locations;
mod lookup;
mod migration;
mod mkdir;
mod namespace_locks;
mod open;
mod orphans;
mod posix_locks;
mod quota;
mod read;
pub mod rebalance;
mod remove_tree;
mod rename;
mod reopen;
mod retries;
mod rmdir;
mod split_brain;
mod statfs;
mod subvolume_inode;
mod takeover;
#[cfg(test)]
mod tests;
mod unlink;
mod write;
mod write_delegations;
mod xattrs;

use std::sync::Arc;

use disk_usage::Space;
use futures_util::future::join_all;
use gluster_format::fop::ANONYMOUS_FD;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::{CallTime, Caller};
use gluster_format::{Gfid, ROOT};
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::ensure;
use gluster_sets::inode::{Fds, Inode, InodeTable};
use gluster_sets::layout::Layout;
use gluster_sets::operation::{Loc, LookupResult};
use gluster_sets::replicate::Replicate;
use gluster_sets::subvolume::Subvolume;
use namespace_locks::NamespaceLocks;
use rename::HashedEntry;
use split_brain::SplitBrainXattrs;
use uuid::Uuid;

use crate::dht_options::DhtOptions;
use crate::{Errno, Graph, Result, TranslatorState, Transport};

pub use attributes::SetAttributes;
pub(crate) use entry_ops::GFID_REQUEST_KEY;
pub(crate) use entry_ops::create_or_open;
pub use exclusion::{Exclusion, HolderRecord, Standing};
pub use health::Health;
pub(crate) use layering::{Expected, FileLock, Inspection, Watch};
pub use listing::{DirEntry, DirStream};
pub(crate) use orphans::Presence;
pub use quota::DirectoryQuota;
pub(crate) use read::DataTarget;
pub(crate) use retries::Retries;
pub(crate) use write::ChangeOptions;
pub use write_delegations::WriteDelegations;

/// The `MDATA_*` bit that makes an operation update the inode's ctime. `MTIME` and `ATIME` are its siblings.
pub(crate) const CTIME: u32 = 1;
pub(crate) const MTIME: u32 = 2;
pub(crate) const ATIME: u32 = 4;
/// The `MDATA_*` bits that update the parent directory's ctime and mtime.
pub(crate) const PARENT_TIMES: u32 = 8 | 16;

/// Limit on the depth of a reconstructed path. Cached names can form a cycle after other clients' renames.
const DEPTH_MAX: usize = 2048;

/// The size that every directory reports, whatever it occupies on the bricks (`DHT_DIR_STAT_SIZE`,
/// `DHT_DIR_STAT_BLOCKS`).
const DIRECTORY_BYTES: u64 = 4096;
const DIRECTORY_BLOCKS: u64 = 8;

/// A client's view of one volume. Each file below `volume/` has the methods of one subject. They fail with the bricks'
/// error, or with ENOTCONN without quorum.
///
/// A volume is built from one [`Graph`] and never changes its topology; a new volfile means a new `Volume`. A
/// directory exists on every subvolume. A file's data is on one (its cached subvolume), and its name's hashed
/// subvolume holds either the file or a link file that points to it.
pub struct Volume {
    transport: Arc<dyn Transport>,
    subvolumes: Vec<Subvolume>,
    inodes: InodeTable,
    options: DhtOptions,
    usage: disk_usage::UsageCache,
    commit_hash: commit_hash::CommitHash,
    lasting_outage: write_delegations::LastingOutage,
}

impl Volume {
    /// `bricks` maps each brick of the graph to its transport number.
    pub fn new(graph: &Graph, bricks: &[usize], transport: Arc<dyn Transport>) -> Self {
        let subvolume = |(at, subvolume)| Subvolume::new(at, subvolume, bricks, Arc::clone(&transport));
        let subvolumes = graph.subvolumes.iter().enumerate().map(subvolume).collect();
        Self {
            transport,
            subvolumes,
            inodes: InodeTable::default(),
            options: DhtOptions::new(graph),
            usage: disk_usage::UsageCache::default(),
            commit_hash: commit_hash::CommitHash::default(),
            lasting_outage: write_delegations::LastingOutage::default(),
        }
    }

    pub(crate) fn cached_inode(&self, gfid: &Gfid) -> Option<Arc<Inode>> {
        self.inodes.find(gfid)
    }

    pub fn subvolumes(&self) -> &[Subvolume] {
        &self.subvolumes
    }

    /// Empty if the volume is dispersed.
    pub fn replica_sets(&self) -> impl Iterator<Item = &Arc<Replicate>> {
        self.subvolumes.iter().filter_map(Subvolume::replicas)
    }

    /// With only one subvolume, DHT passes operations straight through, as upstream does.
    pub(crate) fn is_distributed(&self) -> bool {
        self.subvolumes.len() > 1
    }

    /// On the volume's first mount this also writes the root's layout.
    pub(crate) async fn root(&self, caller: &Caller<'_>) -> Result<(Arc<Inode>, Iatt)> {
        for set in self.replica_sets() {
            set.prepare_thin_arbiter().await;
        }
        self.lookup_directory_gfid(caller, ROOT).await
    }

    /// Adds the current time to the credentials, for the inode timestamps in the mask `changes`.
    fn with_timestamp<'a>(&self, caller: &Caller<'a>, changes: u32) -> Caller<'a> {
        let (s, nsec) = self.transport.now();
        Caller { time: Some(CallTime { s, nsec, changes }), ..caller.clone() }
    }

    /// Like [`Self::with_timestamp`], but keeps a time that the caller has.
    fn with_own_timestamp<'a>(&self, caller: &Caller<'a>, changes: u32) -> Caller<'a> {
        match caller.time {
            Some(time) => Caller { time: Some(CallTime { changes, ..time }), ..caller.clone() },
            None => self.with_timestamp(caller, changes),
        }
    }

    fn register_inode(&self, at: usize, found: &LookupResult) -> Arc<Inode> {
        let inode = self.inodes.get_or_insert(found.attributes.gfid, found.attributes.mode, at);
        inode.set_readable(at, Some(found.readable));
        inode.set_requested_xattrs(&found.requested);
        inode
    }

    /// Enters a new inode in the inode table. `made` are the bricks that created it; if empty, the first read
    /// looks it up.
    fn register_new_inode(&self, at: usize, attributes: &Iatt, made: BrickSet) -> Arc<Inode> {
        let inode = self.inodes.get_or_insert(attributes.gfid, attributes.mode, at);
        inode.set_readable(at, (!made.is_empty()).then(|| self.subvolumes[at].readable_after_create(made)));
        inode
    }

    /// A directory's layout, reread if it is older than a second: other clients would not find a name placed
    /// by an outdated layout.
    async fn layout(&self, caller: &Caller<'_>, directory: &Inode) -> Result<Arc<Layout>> {
        ensure(directory.is_directory(), Errno::NOTDIR)?;
        let is_fresh = !self.is_distributed() || directory.layout_read_s() == self.transport.now().0;
        // The layout was read while a subvolume was unreachable that has returned since.
        let can_fill_hole = |layout: &Layout| {
            layout.ranges.iter().zip(&self.subvolumes).any(|(range, it)| range.is_none() && it.is_connected())
                && !layout.is_complete()
        };
        if let Some(layout) = directory.layout().filter(|layout| is_fresh && !can_fill_hole(layout)) {
            return Ok(layout);
        }
        self.lookup_directory_gfid(caller, directory.gfid).await?;
        directory.layout().ok_or(Errno::STALE)
    }

    /// Rereads a layout after a brick has rejected a name that was placed by it. Fails with EIO if the layout
    /// still equals `outdated`.
    async fn newer_layout(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        outdated: &Layout,
    ) -> Result<Arc<Layout>> {
        Box::pin(self.lookup_directory_gfid(caller, directory.gfid)).await?;
        directory.layout().filter(|layout| **layout != *outdated).ok_or(Errno::IO)
    }

    /// The index of the subvolume that a link file's `linkto` value names.
    fn subvolume_named(&self, name: &str) -> Option<usize> {
        self.subvolumes.iter().position(|subvolume| subvolume.is_named(name))
    }

    pub const fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// A directory's path for log messages, which is empty for the root.
    pub(crate) fn describe_directory(&self, gfid: Gfid) -> String {
        if gfid == ROOT { String::new() } else { self.path(gfid, None).escape_ascii().to_string() }
    }

    /// A directory's path from the cached names, with `child` appended. An unknown ancestor is written as
    /// `<gfid:…>`, as upstream does.
    pub fn path(&self, mut gfid: Gfid, child: Option<&[u8]>) -> Vec<u8> {
        let mut names: Vec<Vec<u8>> = child.into_iter().map(<[u8]>::to_vec).collect();
        while gfid != ROOT && names.len() < DEPTH_MAX {
            let Some((parent, name)) = self.inodes.find(&gfid).and_then(|inode| inode.name()) else { break };
            names.push(name);
            gfid = parent;
        }
        if gfid == ROOT && names.is_empty() {
            return b"/".to_vec();
        }
        let top = if gfid == ROOT { String::new() } else { format!("<gfid:{}>", Uuid::from_bytes(gfid)) };
        names.push(top.into());
        names.reverse();
        names.join(&b'/')
    }

    /// The numbers of the bricks on which a cached inode was last seen. Empty for any other inode.
    pub(crate) fn bricks_with(&self, gfid: Gfid) -> Vec<usize> {
        let Some(inode) = self.inodes.find(&gfid) else { return Vec::new() };
        holders_of(&self.subvolumes, &inode).iter().flat_map(Subvolume::brick_numbers).collect()
    }

    fn empty_layout(&self) -> Layout {
        Layout { ranges: vec![None; self.subvolumes.len()], mds: None, hash: Arc::clone(&self.options.hash) }
    }

    /// The subvolume on which `name` is locked and created. A hole in the layout fails with ENOTCONN if it may be the
    /// range of a subvolume that is down, and otherwise with EIO.
    fn hashed_subvolume(&self, layout: &Layout, name: &[u8]) -> Result<usize> {
        let hole = || if self.health().has_subvolume_down() { Errno::NOTCONN } else { Errno::IO };
        layout.hashed_subvolume(name).ok_or_else(hole)
    }

    async fn entry<'a>(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &'a [u8],
    ) -> Result<HashedEntry<'a>> {
        let hashed = self.hashed_subvolume(&*self.layout(caller, parent).await?, name)?;
        Ok(HashedEntry { parent: parent.gfid, name, hashed })
    }

    fn anonymous_fds(&self, at: usize) -> Fds {
        Fds::new(at, vec![ANONYMOUS_FD; self.subvolumes[at].member_count()])
    }

    fn can_migrate(&self, inode: &Inode) -> bool {
        self.is_distributed() && !inode.is_directory() && !inode.is_unlinked()
    }

    async fn lookup_on_all(&self, caller: &Caller<'_>, place: Loc<'_>) -> Vec<Result<LookupResult>> {
        join_all(self.subvolumes.iter().map(|subvolume| subvolume.lookup(caller, place))).await
    }

    pub(crate) fn enable_background_heals(&self) {
        self.subvolumes.iter().for_each(|it| it.healer().enable_background_heals());
    }

    /// Heals a dispersed inode now, and says which bricks are good afterwards. A directory gets a line for each set.
    pub(crate) async fn heal_fragments(&self, inode: &Inode) -> Result<String> {
        let mut lines = Vec::new();
        for subvolume in holders_of(&self.subvolumes, inode) {
            lines.push(subvolume.healer().heal_fragments(inode.gfid).await?);
        }
        Ok(lines.join("\n"))
    }

    /// The state of DHT and of each subvolume, for a statedump.
    pub fn translator_states(&self) -> Vec<TranslatorState> {
        self.subvolumes.iter().map(Subvolume::state).chain([self.options.state()]).collect()
    }

    /// Handles a brick's notice that another client wants this client's INODELK in `domain`.
    pub fn yield_lock(&self, gfid: &Gfid, domain: &[u8]) {
        let inode = self.inodes.find(gfid);
        self.subvolumes.iter().for_each(|subvolume| subvolume.yield_lock(gfid, inode.as_ref(), domain));
    }

    /// The inode of a listed entry, unless that needs a lookup.
    pub fn inode_of_entry(&self, named: &DirEntry) -> Option<Arc<Inode>> {
        let Iatt { gfid, mode, .. } = named.attributes;
        Some(self.inodes.get_or_insert(gfid, mode, named.trusted_subvolume()?))
    }

    /// Splits `NAME@VOLUME-dht:SUBVOLUME`, with which an application creates `NAME` on that subvolume.
    pub(crate) fn explicit_placement<'n>(&self, name: &'n [u8]) -> Option<(&'n [u8], usize)> {
        let (file, suffix) = name.split_at(name.iter().rposition(|byte| *byte == b'@').filter(|at| *at > 0)?);
        let subvolume =
            str::from_utf8(&suffix[1..]).ok()?.strip_prefix(&self.options.name)?.strip_prefix(':')?;
        Some((file, self.subvolume_named(subvolume)?))
    }
}

// These parts borrow only what they use.
impl Volume {
    fn split_brain(&self) -> SplitBrainXattrs<'_> {
        SplitBrainXattrs { subvolumes: &self.subvolumes }
    }

    pub(crate) fn namespace(&self) -> NamespaceLocks<'_> {
        NamespaceLocks { subvolumes: &self.subvolumes }
    }

    pub(crate) fn space(&self) -> Space<'_> {
        let Self { subvolumes, transport, options, usage, .. } = self;
        Space { subvolumes, transport: &**transport, options, usage }
    }

    pub fn delegations(&self) -> WriteDelegations<'_> {
        let Self { subvolumes, transport, lasting_outage, .. } = self;
        WriteDelegations { subvolumes, transport: &**transport, health: self.health(), lasting_outage }
    }

    pub fn health(&self) -> Health<'_> {
        let Self { subvolumes, transport, options, .. } = self;
        Health { subvolumes, is_decommissioned: &options.is_decommissioned, transport: &**transport }
    }
}

/// Merges one subvolume's attributes of a directory into `into`, keeping the latest times and the highest
/// link count (`dht_iatt_merge`).
fn merge(into: &mut Iatt, other: &Iatt) {
    let later = |a: (i64, u32), b: (i64, u32)| a.max(b);
    (into.atime, into.atime_nsec) = later((into.atime, into.atime_nsec), (other.atime, other.atime_nsec));
    (into.mtime, into.mtime_nsec) = later((into.mtime, into.mtime_nsec), (other.mtime, other.mtime_nsec));
    (into.ctime, into.ctime_nsec) = later((into.ctime, into.ctime_nsec), (other.ctime, other.ctime_nsec));
    into.nlink = into.nlink.max(other.nlink);
}

pub(crate) fn as_directory(mut attributes: Iatt) -> Iatt {
    attributes.size = DIRECTORY_BYTES;
    attributes.blocks = DIRECTORY_BLOCKS;
    attributes
}

/// The subvolumes that have an inode: all for a directory.
pub(crate) fn holders_of<'a>(all: &'a [Subvolume], inode: &Inode) -> &'a [Subvolume] {
    if inode.is_directory() { all } else { &all[inode.subvolume()..][..1] }
}
