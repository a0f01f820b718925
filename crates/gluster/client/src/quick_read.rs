//! Prefetches small files for an application that reads the files that it has listed or looked up, in that order.
//!
//! *Invariant:* prefetched data is used only if leases prove that the file has not changed since it was requested.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::Shared;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::inode::{FILE, kind};
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;

use crate::{Inode, LogicalTime, ReadBytes, Spawner, Volume};

const FILE_BYTES_MAX: u32 = 64 << 10;
const LISTED_MAX: usize = 8192;
const FETCHED_MAX: NonZeroUsize = NonZeroUsize::new(96).expect("the constant is nonzero");

/// How many files are fetched ahead of a reader.
const WINDOW: usize = 32;

pub(crate) struct QuickRead {
    volume: Arc<Volume>,
    spawner: Spawner,
    state: Mutex<State>,
}

struct State {
    order: ListingOrder,
    fetched: LruCache<Gfid, Fetch>,
}

#[derive(Clone)]
struct Fetch {
    since: LogicalTime,
    epoch: u64,
    subvolume: usize,
    /// Cancelled unless the whole file has been read.
    contents: Shared<oneshot::Receiver<Arc<ReadBytes>>>,
}

/// The small files of the latest listings and lookups, in the order in which applications saw them.
#[derive(Default)]
struct ListingOrder {
    /// Each file, and whether it has been read or requested.
    files: VecDeque<(Gfid, bool)>,
    /// The position of the first of `files`.
    first: usize,
    /// The positions of the files that have not been read.
    unread: FxHashMap<Gfid, usize>,
    last_read: Option<usize>,
}

impl ListingOrder {
    fn add(&mut self, gfid: Gfid) {
        if self.unread.contains_key(&gfid) {
            return;
        }
        self.unread.insert(gfid, self.first + self.files.len());
        self.files.push_back((gfid, false));
        if self.files.len() > LISTED_MAX
            && let Some((oldest, _)) = self.files.pop_front()
        {
            self.unread.remove(&oldest);
            self.first += 1;
        }
    }

    /// Returns the files to prefetch: none for a single read, and none while half of the window is still ahead.
    fn note_read(&mut self, gfid: &Gfid) -> Vec<Gfid> {
        let Some(position) = self.unread.remove(gfid) else { return Vec::new() };
        let is_near = self.last_read.replace(position).is_some_and(|last| last.abs_diff(position) <= WINDOW);
        let at = position - self.first;
        self.files[at].1 = true;
        if !is_near || self.files.range(at..).take(WINDOW / 2).all(|(_, is_requested)| *is_requested) {
            return Vec::new();
        }
        let ahead = self.files.range_mut(at..).take(WINDOW);
        ahead
            .filter_map(|(gfid, is_requested)| (!std::mem::replace(is_requested, true)).then_some(*gfid))
            .collect()
    }
}

impl QuickRead {
    pub fn new(volume: Arc<Volume>, spawner: Spawner) -> Self {
        let state = State { order: ListingOrder::default(), fetched: LruCache::sparse(FETCHED_MAX) };
        Self { volume, spawner, state: state.into() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn note_seen(&self, attributes: &Iatt) {
        if (1..=u64::from(FILE_BYTES_MAX)).contains(&attributes.size) && kind(attributes.mode) == FILE {
            self.state().order.add(attributes.gfid);
        }
    }

    /// Serves a read from prefetched data if possible, and prefetches the files that follow this one.
    pub async fn read(&self, inode: &Inode, offset: u64, size: u32) -> Option<ReadBytes> {
        let following = self.state().order.note_read(&inode.gfid);
        following.iter().filter_map(|gfid| self.volume.cached_inode(gfid)).for_each(|it| self.fetch(it));
        let Fetch { since, epoch, subvolume, contents } = self.state().fetched.get(&inode.gfid)?.clone();
        let contents = contents.await.ok()?;
        let is_current = (epoch, subvolume) == (self.volume.transport().epoch(), inode.subvolume())
            && self.volume.subvolumes()[subvolume].is_unchanged_since(&inode.gfid, since);
        let rest = contents.bytes().get(usize::try_from(offset).ok()?..).unwrap_or_default();
        if !is_current || rest.len() <= size as usize {
            self.state().fetched.pop(&inode.gfid);
        }
        is_current.then(|| ReadBytes::new(rest[..rest.len().min(size as usize)].to_vec()))
    }

    fn fetch(&self, inode: Arc<Inode>) {
        if !self.volume.subvolumes()[inode.subvolume()].is_unchanged_since(&inode.gfid, LogicalTime::now()) {
            return;
        }
        let (sender, receiver) = oneshot::channel::<Arc<ReadBytes>>();
        let since = LogicalTime::now();
        let epoch = self.volume.transport().epoch();
        let fetch = Fetch { since, epoch, subvolume: inode.subvolume(), contents: receiver.shared() };
        self.state().fetched.put(inode.gfid, fetch);
        let volume = Arc::clone(&self.volume);
        self.spawner.spawn(async move || {
            // The application's own read reports any error.
            if let Ok(read) = volume.read(&Caller::default(), (&inode, None), 0, FILE_BYTES_MAX + 1).await
                && read.bytes().len() <= FILE_BYTES_MAX as usize
            {
                let _ = sender.send(Arc::new(read));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefetched(reads: impl Iterator<Item = u128>) -> Vec<usize> {
        let mut order = ListingOrder::default();
        (0..10_000u128).for_each(|file| order.add(file.to_be_bytes()));
        reads.map(|file| order.note_read(&file.to_be_bytes()).len()).filter(|count| *count > 0).collect()
    }

    #[test]
    fn neighbouring_reads_prefetch_in_batches_and_scattered_ones_nothing() {
        assert_eq!(prefetched(5000..5040), [31, 17, 17]);
        assert_eq!(prefetched((0..10_000).step_by(100)), [0; 0]);
    }
}
