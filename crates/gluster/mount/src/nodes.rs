//! The kernel's node ids and file handles. Each also has a record in shared memory, from which a successor restores it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use front::holder::{Slot, Table};
use fuse::abi::ROOT_ID;
use fuse::{Errno, Unique};
use gluster_client::Inode;
use gluster_format::{Gfid, ROOT};
use rustc_hash::FxHashMap;
use uuid::Uuid;

use crate::pruning::Pruning;

/// Locks a mutex. A panic ends the process, so none is ever seen poisoned.
pub fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What stat(2) shows as an inode's number (`gfid_to_ino`).
pub fn number(gfid: &Gfid) -> u64 {
    if *gfid == ROOT { ROOT_ID } else { u64::from_be_bytes(gfid[8..].try_into().expect("eight bytes")) }
}

/// Objects by the kernel's number, which is the first word of their records. An object is None until it is restored.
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

    /// Sets the object; an existing record stays.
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

/// The inodes that the kernel knows. A record is the node id, the two halves of the gfid, and the lookup count.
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

    /// The node id that a gfid has, or would get. The first inode is the mount's root.
    fn id(&self, gfid: &Gfid) -> u64 {
        if self.gfid(ROOT_ID).is_none_or(|root| root == *gfid) {
            return ROOT_ID;
        }
        let mut node = number(gfid);
        // Two gfids may have the same number, and 0 is no id.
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

    /// Counts a lookup of an inode; returns its node id.
    pub fn introduce(&self, inode: Arc<Inode>) -> u64 {
        let mut all = held(&self.all);
        let (node, (high, low)) = (all.id(&inode.gfid), Uuid::from_bytes(inode.gfid).as_u64_pair());
        let slot = all.put([node, high, low, 0], inode);
        let lookups = all.records.get(slot)[LOOKUPS];
        all.records.set(slot, LOOKUPS, lookups + 1);
        held(&self.pruning).looked_up(node);
        node
    }

    /// The inode of a node id. One that is only known by its gfid, after a restart or a change of the volume, is found by `resolve`.
    ///
    /// # Errors
    /// STALE for an unknown id; from `resolve`.
    pub async fn get(
        &self,
        node: u64,
        resolve: impl AsyncFnOnce(Gfid) -> Result<Arc<Inode>, Errno>,
    ) -> Result<Arc<Inode>, Errno> {
        if let Some(inode) = held(&self.all).get(node) {
            return Ok(inode);
        }
        let inode = resolve(self.gfid(node).ok_or(Errno::STALE)?).await?;
        held(&self.all).replace(node, Arc::clone(&inode));
        Ok(inode)
    }

    pub fn gfid(&self, node: u64) -> Option<Gfid> {
        held(&self.all).gfid(node)
    }

    /// The node id of a gfid, if the kernel knows it.
    pub fn find(&self, gfid: &Gfid) -> Option<u64> {
        let all = held(&self.all);
        Some(all.id(gfid)).filter(|node| all.objects.contains_key(node))
    }

    /// All node ids.
    pub fn ids(&self) -> Vec<u64> {
        held(&self.all).objects.keys().copied().collect()
    }

    /// Replaces every inode by its counterpart in a changed volume.
    pub fn change(&self, adopt: impl Fn(&Inode) -> Option<Arc<Inode>>) {
        for (_, inode) in held(&self.all).objects.values_mut() {
            *inode = inode.take().and_then(|inode| adopt(&inode));
        }
    }

    /// The kernel gives back so many lookups.
    pub fn forget(&self, node: u64, times: u64) {
        let mut all = held(&self.all);
        let Some(&(slot, _)) = all.objects.get(&node) else { return };
        match all.records.get(slot)[LOOKUPS].saturating_sub(times) {
            0 if node != ROOT_ID => {
                all.remove(node);
                held(&self.pruning).forgotten(node);
            }
            lookups => all.records.set(slot, LOOKUPS, lookups),
        }
    }
}

/// Open files or directories. A record is the file handle, the node id, and the flags of open(2).
pub struct Opened<T>(Mutex<Mirrored<T, 3>>);

impl<T> Opened<T> {
    pub fn new(records: Table<3>) -> Self {
        Self(Mirrored::new(records).into())
    }

    /// Returns the file handle, which is the number of the request: never reused, and the same if the request is resent.
    pub fn add(&self, request: Unique, node: u64, flags: u32, opened: T) -> u64 {
        held(&self.0).put([request.number(), node, flags.into()], Arc::new(opened));
        request.number()
    }

    /// # Errors
    /// BADF for a handle that is unknown or not restored.
    pub fn get(&self, fh: u64) -> Result<Arc<T>, Errno> {
        held(&self.0).get(fh).ok_or(Errno::BADF)
    }

    /// The node id and flags of a predecessor's handle that is not restored yet.
    pub fn inherited(&self, fh: u64) -> Option<(u64, u32)> {
        let all = held(&self.0);
        let (slot, None) = all.objects.get(&fh)? else { return None };
        let [_, node, flags] = all.records.get(*slot);
        Some((node, flags as u32))
    }

    /// All handles, restored or not.
    pub fn handles(&self) -> Vec<u64> {
        held(&self.0).objects.keys().copied().collect()
    }

    /// All that are restored, with their handles.
    pub fn each(&self) -> Vec<(u64, Arc<T>)> {
        held(&self.0).objects.iter().filter_map(|(fh, (_, opened))| Some((*fh, opened.clone()?))).collect()
    }

    /// Replaces one, unless it was closed meanwhile.
    pub fn replace(&self, fh: u64, opened: T) {
        held(&self.0).replace(fh, Arc::new(opened));
    }

    /// Removes one that is closed.
    pub fn remove(&self, fh: u64) -> Option<Arc<T>> {
        held(&self.0).remove(fh)
    }
}
