//! What programs do with a volume.

mod attributes;
mod changing;
mod contents;
mod directories;
mod directory_renames;
mod healing;
mod health;
mod instance;
mod layouts;
mod link_files;
mod listed_once;
mod listing;
mod locking;
mod lookup;
mod moving;
mod names;
pub(crate) mod rebalance;
mod renaming;
mod reopening;
mod resuming;
mod rmdir;
mod space;
mod split_brain;
mod statfs;
#[cfg(test)]
mod tests;
mod xattrs;

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use gluster_format::ROOT;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::{CallTime, Caller};

use crate::Errno;
use crate::distribution::Distribution;
use crate::graph::{Graph, Subvolume};
use crate::inode::{Inode, Inodes};
use crate::layout::Layout;
use crate::members::Members;
use crate::port::Port;
use crate::replicate::{Found, Place, Replicate};

pub use attributes::SetAttributes;
pub use contents::{Allocation, ReadBytes};
pub use healing::BrickPlace;
pub use listing::{Listing, Named};
pub use split_brain::FileName;

/// `MDATA_*`: which times an operation changes.
pub(crate) const CTIME: u32 = 1;
pub(crate) const MTIME: u32 = 2;
pub(crate) const ATIME: u32 = 4;
/// Of the directory that a name is in.
pub(crate) const PARENT: u32 = 8 | 16;

/// `DHT_DIR_STAT_SIZE`, `DHT_DIR_STAT_BLOCKS`: what every directory says, whatever it takes on its bricks.
const DIRECTORY_BYTES: u64 = 4096;
const DIRECTORY_BLOCKS: u64 = 8;

/// A volume.
pub struct Volume {
    port: Arc<dyn Port>,
    subvolumes: Vec<Arc<Replicate>>,
    inodes: Inodes,
    distribution: Distribution,
    usage: space::UsageCache,
    /// The commit hash as it was last read.
    commit: AtomicU32,
}

impl Volume {
    /// As its volfile describes it. `bricks` are the port's numbers of the graph's.
    pub fn new(graph: &Graph, bricks: &[usize], port: Arc<dyn Port>) -> Self {
        let replicate = |(at, subvolume): (usize, &Subvolume)| {
            Arc::new_cyclic(|this| Replicate::new(at, subvolume, bricks, Arc::clone(&port), this.clone()))
        };
        let subvolumes = graph.subvolumes.iter().enumerate().map(replicate).collect();
        Self {
            port,
            subvolumes,
            inodes: Inodes::default(),
            distribution: Distribution::new(graph),
            usage: space::UsageCache::default(),
            commit: AtomicU32::new(0),
        }
    }

    /// Whether names are distributed over several subvolumes. If there is only one, the original leaves everything to that.
    pub fn is_distributed(&self) -> bool {
        self.subvolumes.len() > 1
    }

    /// Its root directory. A volume that nobody has mounted before gets its layout.
    ///
    /// # Errors
    /// NOTCONN if too few bricks are connected.
    pub async fn root(&self, caller: &Caller<'_>) -> Result<(Arc<Inode>, Iatt), Errno> {
        self.find_directory(caller, Place::Inode(ROOT), ROOT).await
    }

    /// The caller of an operation that changes these times.
    fn at_this_time<'a>(&self, caller: &Caller<'a>, changes: u32) -> Caller<'a> {
        let (s, nsec) = self.port.now();
        Caller { time: Some(CallTime { s, nsec, changes }), ..caller.clone() }
    }

    /// Remembers what was found.
    fn know(&self, at: usize, found: &Found) -> Arc<Inode> {
        let inode = self.inodes.get(found.attributes.gfid, found.attributes.mode, at);
        inode.set_readable(at, Some(found.readable));
        inode
    }

    /// A new inode, which these members of a subvolume have made. If none has, it has to be looked up before it is read.
    fn know_new(&self, at: usize, attributes: &Iatt, made: Members) -> Arc<Inode> {
        let inode = self.inodes.get(attributes.gfid, attributes.mode, at);
        inode.set_readable(at, (!made.is_empty()).then(|| self.subvolumes[at].fresh(made)));
        inode
    }

    /// A directory's layout, at most a second old: other clients do not find a name that was placed by an outdated one.
    async fn layout(&self, caller: &Caller<'_>, directory: &Inode) -> Result<Arc<Layout>, Errno> {
        if !directory.is_directory() {
            return Err(Errno::NOTDIR);
        }
        let is_fresh = !self.is_distributed() || directory.layout_read_s() == self.port.now().0;
        if let Some(layout) = directory.layout().filter(|_| is_fresh) {
            return Ok(layout);
        }
        self.find_directory(caller, Place::Inode(directory.gfid), directory.gfid).await?;
        directory.layout().ok_or(Errno::STALE)
    }

    /// Reads a layout again after a name that was placed by it has been refused. Fails with IO if it was not `outdated` after all.
    async fn newer_layout(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        outdated: &Layout,
    ) -> Result<Arc<Layout>, Errno> {
        Box::pin(self.find_directory(caller, Place::Inode(directory.gfid), directory.gfid)).await?;
        directory.layout().filter(|layout| **layout != *outdated).ok_or(Errno::IO)
    }

    /// The subvolume of a link's name.
    fn linked(&self, name: &str) -> Option<usize> {
        self.subvolumes.iter().position(|subvolume| subvolume.is_named(name))
    }
}

/// One directory's attributes of what several subvolumes say of it (`dht_iatt_merge`).
fn merge(into: &mut Iatt, other: &Iatt) {
    let later = |a: (i64, u32), b: (i64, u32)| a.max(b);
    (into.atime, into.atime_nsec) = later((into.atime, into.atime_nsec), (other.atime, other.atime_nsec));
    (into.mtime, into.mtime_nsec) = later((into.mtime, into.mtime_nsec), (other.mtime, other.mtime_nsec));
    (into.ctime, into.ctime_nsec) = later((into.ctime, into.ctime_nsec), (other.ctime, other.ctime_nsec));
    into.nlink = into.nlink.max(other.nlink);
}

fn as_directory(mut attributes: Iatt) -> Iatt {
    (attributes.size, attributes.blocks) = (DIRECTORY_BYTES, DIRECTORY_BLOCKS);
    attributes
}
