//! The kernel's node ids and file handles. Each also has a record in shared memory, from which a successor restores it.

use std::sync::Arc;

use fuse::abi::ROOT_ID;
use fuse::{Errno, Pruning, Unique};
use gluster_client::Inode;
use gluster_format::{Gfid, ROOT, brick};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use shared_memory::{Slot, Table};
use uuid::Uuid;

use crate::meta;

/// The inode number that stat(2) shows for a gfid (`gfid_to_ino`).
pub fn inode_number(gfid: &Gfid) -> u64 {
    if *gfid == ROOT { ROOT_ID } else { u64::from_be_bytes(gfid[8..].try_into().expect("eight bytes")) }
}

/// The values of [`brick::short_id`] from which a node ID may have been derived.
pub fn short_ids(node: u64) -> impl Iterator<Item = u64> {
    std::iter::once(node).chain(Some(!node).filter(|other| meta::NODES.contains(other)))
}

/// A table of inodes or open files, indexed by FUSE node ID or file handle. Each also has a shared-memory
/// record that starts with that number and survives a daemon restart. After a restart an object is `None`
/// until it is restored.
struct Mirrored<T, const WORDS: usize> {
    objects: FxHashMap<u64, (Slot, Option<Arc<T>>)>,
    records: Table<WORDS>,
}

impl<T, const WORDS: usize> Mirrored<T, WORDS> {
    fn new(records: Table<WORDS>) -> Self {
        Self { objects: records.iter().map(|(slot, record)| (record[0], (slot, None))).collect(), records }
    }

    fn get(&self, number: u64) -> Option<Arc<T>> {
        self.objects.get(&number)?.1.clone()
    }

    /// Stores an inode or open file under its FUSE node ID or file handle, which is `record[0]`. Unless that
    /// number already has one, also writes `record` to shared memory, from which a restarted daemon can
    /// restore the object.
    fn put(&mut self, record: [u64; WORDS], object: Arc<T>) -> Slot {
        let entry = self.objects.entry(record[0]).or_insert_with(|| (self.records.insert(record), None));
        entry.1 = Some(object);
        entry.0
    }

    fn replace(&mut self, number: u64, object: Arc<T>) {
        self.objects.entry(number).and_modify(|entry| entry.1 = Some(object));
    }

    fn remove(&mut self, number: u64) -> Option<Arc<T>> {
        let (slot, object) = self.objects.remove(&number)?;
        self.records.remove(slot);
        object
    }
}

/// The inodes that the kernel knows by FUSE node id. So that they survive a daemon restart, each has a record
/// in shared memory: the node id, the two halves of the gfid, and the lookup count.
pub struct Nodes {
    all: Mutex<Mirrored<Inode, 4>>,
    pruning: Mutex<Pruning>,
}

const LOOKUPS: usize = 3;

impl Mirrored<Inode, 4> {
    fn gfid(&self, node: u64) -> Option<Gfid> {
        let [_, high, low, _] = self.records.get(self.objects.get(&node)?.0);
        Some(Uuid::from_u64_pair(high, low).into_bytes())
    }

    /// The node ID that a gfid has, or would get. The first inode registered becomes the mount's root.
    fn id(&self, gfid: &Gfid) -> u64 {
        if self.gfid(ROOT_ID).is_none_or(|root| root == *gfid) {
            return ROOT_ID;
        }
        let mut node = brick::short_id(gfid);
        if meta::NODES.contains(&node) {
            node = !node;
        }
        // Probe linearly: two gfids may have the same number, and 0 is not a valid ID.
        while node == 0 || self.gfid(node).is_some_and(|other| other != *gfid) {
            node = node.wrapping_add(1);
        }
        node
    }
}

impl Nodes {
    pub fn new(records: Table<4>, pruning: Pruning) -> Self {
        Self { all: Mirrored::new(records).into(), pruning: pruning.into() }
    }

    /// What tells an inode from another that had its node ID. The kernel gives the root 0.
    pub fn generation(&self, node: u64, gfid: &Gfid) -> u64 {
        let [_, _, a, b, c, d, ..] = *gfid;
        if node == ROOT_ID { 0 } else { u32::from_be_bytes([a, b, c, d]).into() }
    }

    /// Registers the mount's root, which is looked up at its first use.
    pub fn register_root(&self, gfid: &Gfid) {
        let all = &mut *self.all.lock();
        let (high, low) = Uuid::from_bytes(*gfid).as_u64_pair();
        all.objects.insert(ROOT_ID, (all.records.insert([ROOT_ID, high, low, 1]), None));
    }

    /// Whether `gfid` is the mount's root, which may be a subdirectory of the volume.
    pub fn is_root(&self, gfid: &Gfid) -> bool {
        self.all.lock().gfid(ROOT_ID) == Some(*gfid)
    }

    /// Registers an inode and increments its lookup count. Returns its node ID.
    pub fn register(&self, inode: Arc<Inode>) -> u64 {
        let mut all = self.all.lock();
        let node = all.id(&inode.gfid);
        let (high, low) = Uuid::from_bytes(inode.gfid).as_u64_pair();
        let slot = all.put([node, high, low, 0], inode);
        let lookups = all.records.get(slot)[LOOKUPS];
        all.records.set(slot, LOOKUPS, lookups + 1);
        self.pruning.lock().looked_up(node);
        node
    }

    /// The inode of a node ID. If only its gfid is known, after a restart or graph switch, `resolve` looks it
    /// up.
    ///
    /// # Errors
    /// ESTALE for an unknown ID, or the error of `resolve`.
    pub async fn get(
        &self,
        node: u64,
        resolve: impl AsyncFnOnce(Gfid) -> Result<Arc<Inode>, Errno>,
    ) -> Result<Arc<Inode>, Errno> {
        if let Some(inode) = self.all.lock().get(node) {
            return Ok(inode);
        }
        let inode = resolve(self.gfid(node).ok_or(Errno::STALE)?).await?;
        self.all.lock().replace(node, Arc::clone(&inode));
        Ok(inode)
    }

    pub fn gfid(&self, node: u64) -> Option<Gfid> {
        self.all.lock().gfid(node)
    }

    /// The node id of a gfid, if the kernel knows it.
    pub fn find(&self, gfid: &Gfid) -> Option<u64> {
        let all = self.all.lock();
        Some(all.id(gfid)).filter(|node| all.objects.contains_key(node))
    }

    /// The IDs of all nodes that the kernel knows.
    pub fn ids(&self) -> Vec<u64> {
        self.all.lock().objects.keys().copied().collect()
    }

    /// The number of nodes that the kernel knows.
    pub fn count(&self) -> usize {
        self.all.lock().objects.len()
    }

    /// Replaces every inode with its counterpart in a new graph. Returns the nodes that have none.
    pub fn switch_graph(&self, adopt: impl Fn(&Inode) -> Option<Arc<Inode>>) -> Vec<u64> {
        let mut without_counterpart = Vec::new();
        for (node, (_, inode)) in &mut self.all.lock().objects {
            *inode = inode.take().and_then(|inode| adopt(&inode));
            if inode.is_none() {
                without_counterpart.push(*node);
            }
        }
        without_counterpart
    }

    /// Subtracts `times` from a node's lookup count, and drops the node at zero.
    pub fn forget(&self, node: u64, times: u64) {
        let mut all = self.all.lock();
        let Some(&(slot, _)) = all.objects.get(&node) else { return };
        match all.records.get(slot)[LOOKUPS].saturating_sub(times) {
            0 if node != ROOT_ID => {
                all.remove(node);
                self.pruning.lock().forgotten(node);
            }
            lookups => all.records.set(slot, LOOKUPS, lookups),
        }
    }
}

/// The open files or directories of a mount, by FUSE file handle. So that they survive a daemon restart, each
/// has a record in shared memory: the file handle, the node id, and the flags of open(2).
pub struct HandleTable<T>(Mutex<Mirrored<T, 3>>);

impl<T> HandleTable<T> {
    pub fn new(records: Table<3>) -> Self {
        Self(Mirrored::new(records).into())
    }

    /// Registers an open file or directory, and returns its FUSE file handle. The handle is the id of the
    /// FUSE request that opened it, because that id is never reused and stays the same if the kernel resends
    /// the request.
    pub fn add(&self, request: Unique, node: u64, flags: u32, opened: T) -> u64 {
        self.0.lock().put([request.number(), node, flags.into()], Arc::new(opened));
        request.number()
    }

    /// The open object for a file handle.
    ///
    /// # Errors
    /// EBADF if the handle is unknown or not restored yet.
    pub fn get(&self, fh: u64) -> Result<Arc<T>, Errno> {
        self.0.lock().get(fh).ok_or(Errno::BADF)
    }

    /// The node ID and open flags of a file handle that the previous daemon process had open and this one has
    /// not reopened yet.
    pub fn inherited(&self, fh: u64) -> Option<(u64, u32)> {
        let all = self.0.lock();
        let (slot, None) = all.objects.get(&fh)? else { return None };
        let [_, node, flags] = all.records.get(*slot);
        Some((node, flags as u32))
    }

    /// The node ID of each open file or directory.
    pub fn nodes(&self) -> Vec<u64> {
        self.0.lock().records.iter().map(|(_, [_, node, _])| node).collect()
    }

    /// All FUSE file handles, including those from before a daemon restart that have not been reopened yet.
    pub fn handles(&self) -> Vec<u64> {
        self.0.lock().objects.keys().copied().collect()
    }

    /// All open files or directories with their FUSE handles, except those from before a daemon restart that
    /// have not been reopened yet.
    pub fn entries(&self) -> Vec<(u64, Arc<T>)> {
        self.0.lock().objects.iter().filter_map(|(fh, (_, opened))| Some((*fh, opened.clone()?))).collect()
    }

    /// Replaces the open file or directory behind the FUSE handle `fh`, unless the handle has been closed
    /// meanwhile.
    pub fn replace(&self, fh: u64, opened: T) {
        self.0.lock().replace(fh, Arc::new(opened));
    }

    /// Unregisters a FUSE file handle, and returns its open file or directory. Returns `None` if that has not
    /// been reopened since a daemon restart.
    pub fn remove(&self, fh: u64) -> Option<Arc<T>> {
        self.0.lock().remove(fh)
    }
}
