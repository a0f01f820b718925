//! The distribution layer (DHT, `cluster/distribute`), and the file system operations that it offers to a
//! mount.

mod attributes;
mod commit_hash;
mod deferred;
mod directories;
mod directory_renames;
mod directory_xattrs;
mod disk_usage;
mod entry_ops;
mod file_io;
mod graph_switch;
mod healing;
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
mod orphans;
mod posix_locks;
mod quota;
mod quota_crawl;
pub(crate) mod rebalance;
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
mod write_delegations;
mod xattrs;

use std::sync::Arc;

use gluster_format::iatt::Iatt;
use gluster_format::rpc::{CallTime, Caller};
use gluster_format::{Gfid, ROOT};

use crate::Errno;
use crate::brick_set::BrickSet;
use crate::dht_options::DhtOptions;
use crate::graph::Graph;
use crate::inode::{Inode, InodeTable};
use crate::layout::Layout;
use crate::replicate::{Loc, LookupResult, Replicate};
use crate::subvolume::Subvolume;
use crate::transport::Transport;

pub use attributes::SetAttributes;
pub(crate) use deferred::Effect;
pub(crate) use entry_ops::create_or_open;
pub use file_io::{Allocation, ReadBytes};
pub(crate) use file_io::{ChangeOptions, DataChange, DataTarget};
pub use healing::BrickPosition;
pub use health::Health;
pub(crate) use layering::{Expected, FileLock, Inspection, Presence};
pub use listing::{DirEntry, DirStream};
pub use quota::DirectoryQuota;
pub use quota_crawl::QuotaCrawl;

pub(crate) use retries::Retries;
pub use split_brain::FileName;
pub(crate) use subvolume_inode::internal_xdata;

/// The `MDATA_*` bit that makes an operation update the inode's ctime. `MTIME` and `ATIME` are its siblings.
pub(crate) const CTIME: u32 = 1;
pub(crate) const MTIME: u32 = 2;
pub(crate) const ATIME: u32 = 4;
/// The `MDATA_*` bits that update the parent directory's ctime and mtime.
pub(crate) const PARENT_TIMES: u32 = 8 | 16;

/// The size that every directory reports, whatever it occupies on the bricks (`DHT_DIR_STAT_SIZE`,
/// `DHT_DIR_STAT_BLOCKS`).
const DIRECTORY_BYTES: u64 = 4096;
const DIRECTORY_BLOCKS: u64 = 8;

/// A client's view of one volume, with an `async` method for each file system operation.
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
    /// Creates the volume that `graph` describes. `bricks` maps each brick of the graph to its transport
    /// number.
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

    pub(crate) fn subvolumes(&self) -> &[Subvolume] {
        &self.subvolumes
    }

    /// The subvolumes that have an inode: all for a directory.
    pub(crate) fn holders_of(&self, inode: &Inode) -> &[Subvolume] {
        if inode.is_directory() { &self.subvolumes } else { &self.subvolumes[inode.subvolume()..][..1] }
    }

    /// Empty if the volume is dispersed.
    pub(crate) fn replica_sets(&self) -> impl Iterator<Item = &Arc<Replicate>> {
        self.subvolumes.iter().filter_map(Subvolume::replicas)
    }

    /// Lets lookups start heals of dispersed inodes. Replica sets follow their options alone.
    pub(crate) fn enable_background_heals(&self) {
        self.subvolumes.iter().for_each(|it| it.healer().enable_background_heals());
    }

    /// Heals an inode's fragments now, and says which bricks are good. A directory gets a line for each set.
    ///
    /// # Errors
    /// ENODATA unless the volume is dispersed, or the heal's error.
    pub async fn heal_fragments(&self, inode: &Inode) -> Result<String, Errno> {
        let mut lines: Vec<String> = Vec::new();
        for subvolume in self.holders_of(inode) {
            lines.push(subvolume.healer().heal_fragments(inode.gfid).await?);
        }
        Ok(lines.join("\n"))
    }

    /// Whether the volume has more than one subvolume. With only one, DHT passes operations straight through,
    /// as upstream does.
    pub fn is_distributed(&self) -> bool {
        self.subvolumes.len() > 1
    }

    /// Looks up the root directory. On the volume's first mount this also writes the root's layout.
    ///
    /// # Errors
    /// ENOTCONN if too few bricks are connected.
    pub async fn root(&self, caller: &Caller<'_>) -> Result<(Arc<Inode>, Iatt), Errno> {
        for set in self.replica_sets() {
            set.arbitration().prepare().await;
        }
        self.lookup_directory(caller, Loc::Inode(ROOT), ROOT).await
    }

    /// Returns a copy of the caller's credentials that also carries the current time, and the mask `changes`
    /// of the inode timestamps that the bricks must set to that time.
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

    /// Enters the result of a lookup on subvolume `at` in the inode table.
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
    async fn layout(&self, caller: &Caller<'_>, directory: &Inode) -> Result<Arc<Layout>, Errno> {
        if !directory.is_directory() {
            return Err(Errno::NOTDIR);
        }
        let is_fresh = !self.is_distributed() || directory.layout_read_s() == self.transport.now().0;
        // The layout was read while a subvolume was unreachable that has returned since.
        let can_fill_hole = |layout: &Layout| {
            layout.ranges.iter().zip(&self.subvolumes).any(|(range, it)| range.is_none() && it.is_connected())
                && !layout.is_complete()
        };
        if let Some(layout) = directory.layout().filter(|layout| is_fresh && !can_fill_hole(layout)) {
            return Ok(layout);
        }
        self.lookup_directory(caller, Loc::Inode(directory.gfid), directory.gfid).await?;
        directory.layout().ok_or(Errno::STALE)
    }

    /// Rereads a layout after a brick has rejected a name that was placed by it. Fails with EIO if the layout
    /// still equals `outdated`.
    async fn newer_layout(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        outdated: &Layout,
    ) -> Result<Arc<Layout>, Errno> {
        Box::pin(self.lookup_directory(caller, Loc::Inode(directory.gfid), directory.gfid)).await?;
        directory.layout().filter(|layout| **layout != *outdated).ok_or(Errno::IO)
    }

    /// The index of the subvolume that a link file's `linkto` value names.
    fn subvolume_named(&self, name: &str) -> Option<usize> {
        self.subvolumes.iter().position(|subvolume| subvolume.is_named(name))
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
    (attributes.size, attributes.blocks) = (DIRECTORY_BYTES, DIRECTORY_BLOCKS);
    attributes
}
