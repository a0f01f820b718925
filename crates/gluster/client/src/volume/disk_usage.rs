//! Free space on subvolumes, which weights layouts and diverts new files from a full subvolume
//! (`dht-diskusage.c`).

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::ROOT;
use gluster_format::fop::StatFs;
use gluster_format::rpc::Caller;
use gluster_sets::layout::Layout;
use gluster_sets::subvolume::Subvolume;
use parking_lot::Mutex;

use crate::Transport;
use crate::dht_options::{DhtOptions, Preference};

/// The fastest rate at which a subvolume is assumed to fill up. A free-space measurement is cached until a
/// subvolume that fills this fast would reach its `min-free-disk` limit.
const FILL_BYTES_PER_S: u64 = 256 << 20;
const FILL_INODES_PER_S: u64 = 10_000;
const CACHE_MIN_S: u64 = 1;
const CACHE_MAX_S: u64 = 60;

/// A subvolume's capacity and free space, taken from its fullest data brick.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// Free space above `min-free-disk`. `spare_inodes` is the same for `min-free-inodes`.
    spare_bytes: u64,
    spare_inodes: u64,
}

impl Usage {
    /// Whether `bytes` more keep the subvolume above `min-free-disk` and `min-free-inodes`.
    pub const fn fits(&self, bytes: u64) -> bool {
        self.spare_bytes > bytes && self.spare_inodes > 0
    }

    fn lifetime_s(&self) -> u64 {
        (self.spare_bytes / FILL_BYTES_PER_S).min(self.spare_inodes / FILL_INODES_PER_S)
    }
}

/// Each subvolume's usage; `None` for one that did not reply.
pub(super) type Usages = Arc<[Option<Usage>]>;

/// The last measurements, and the seconds since the Unix epoch in which they may be reused.
#[derive(Debug, Default)]
pub(super) struct UsageCache(Mutex<(Usages, std::ops::Range<u64>)>);

/// Measures free space, and places files by it.
#[derive(Clone, Copy)]
pub(crate) struct Space<'v> {
    pub(super) subvolumes: &'v [Subvolume],
    pub(super) transport: &'v dyn Transport,
    pub(super) options: &'v DhtOptions,
    pub(super) usage: &'v UsageCache,
}

impl Space<'_> {
    /// The usage of all subvolumes, from the cache or measured again if that has expired.
    pub(super) async fn usages(self) -> Usages {
        let cache = || self.usage.0.lock();
        let now = self.transport.now().0;
        let (cached, valid) = cache().clone();
        if valid.contains(&now) {
            return cached;
        }
        let usages: Usages = join_all((0..self.subvolumes.len()).map(|at| self.measure(at))).await.into();
        let lifetime = usages.iter().map(|usage| usage.map_or(0, |usage| usage.lifetime_s())).min();
        *cache() = (Arc::clone(&usages), now..now + lifetime.unwrap_or(0).clamp(CACHE_MIN_S, CACHE_MAX_S));
        usages
    }

    pub(super) async fn measure(self, at: usize) -> Option<Usage> {
        let subvolume = &self.subvolumes[at];
        // A limit on the root is the same on every subvolume, and says nothing about their disks.
        let copies = subvolume.capacities(&Caller::default(), ROOT, true).await;
        let bricks = copies.successes().map(|(_, capacity)| {
            let StatFs { frsize, blocks, bavail, files, ffree, .. } = capacity.statfs;
            let total_bytes = blocks.saturating_mul(frsize);
            let free_bytes = bavail.saturating_mul(frsize);
            let spare_bytes = free_bytes.saturating_sub(self.options.min_free_disk.of(total_bytes));
            let spare_inodes = match files {
                // btrfs has no fixed number of inodes.
                0 => u64::MAX,
                _ => ffree.saturating_sub(self.options.min_free_inodes.of(files)),
            };
            Usage { total_bytes, free_bytes, spare_bytes, spare_inodes }
        });
        bricks.min_by_key(|usage| usage.free_bytes)
    }

    /// Chooses the subvolume for a new file: the one that NUFA prefers if that is usable, and otherwise as
    /// [`Self::placement`].
    pub async fn placement_of_new(self, layout: &Layout, hashed: usize) -> usize {
        let is_local = |at: &usize| {
            self.subvolumes[*at].brick_numbers().into_iter().any(|brick| self.transport.is_local(brick))
        };
        let preferred = match self.options.preference {
            Preference::None => None,
            Preference::Local => (0..self.subvolumes.len()).find(is_local),
            Preference::Subvolume(at) => Some(at),
        };
        if let Some(at) =
            preferred.filter(|at| layout.ranges[*at].is_some() && !self.options.is_decommissioned[*at])
            && self.subvolumes[at].is_connected()
            && self.usages().await[at].is_some_and(|usage| usage.fits(0))
        {
            return at;
        }
        self.placement(layout, hashed, 0).await
    }

    /// Chooses the subvolume for a file of `bytes` bytes (`dht_free_disk_available_subvol`). That is
    /// `hashed`, unless it is full or decommissioned and another one has space.
    pub(super) async fn placement(self, layout: &Layout, hashed: usize, bytes: u64) -> usize {
        if self.subvolumes.len() == 1 {
            return hashed;
        }
        let usages = self.usages().await;
        let stays = |at: usize| !self.options.is_decommissioned[at];
        if stays(hashed) && usages[hashed].is_none_or(|usage| usage.fits(bytes)) {
            return hashed;
        }
        let is_usable =
            |at: &usize| stays(*at) && layout.ranges[*at].is_some() && self.subvolumes[*at].is_connected();
        let usable = (0..usages.len()).filter(is_usable).filter_map(|at| Some((at, usages[at]?)));
        let roomy = usable.filter(|(_, usage)| usage.fits(bytes) || !stays(hashed));
        roomy.max_by_key(|(_, usage)| (usage.fits(bytes), usage.free_bytes)).map_or(hashed, |(at, _)| at)
    }
}
