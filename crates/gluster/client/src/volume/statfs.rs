//! statfs(2): the size of the volume and its free space.

use futures_util::future::join_all;
use gluster_format::fop::StatFs;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use gluster_sets::operation::Capacity;
use gluster_sets::subvolume::Subvolume;

use super::disk_usage::Space;
use crate::{Errno, Inode, Result};

impl Space<'_> {
    /// Sums the subvolumes that reply. `inode` matters only if it is a directory with a quota.
    pub async fn statfs(self, caller: &Caller<'_>, inode: &Inode) -> Result<StatFs> {
        let directory = if inode.is_directory() { inode.gfid } else { ROOT };
        let calls = self.subvolumes.iter().map(async |subvolume| {
            let (mut results, mut error) = capacities(subvolume, caller, directory).await;
            if directory != ROOT && matches!(error, Some(Errno::NOENT | Errno::STALE)) {
                // A brick that is new or being healed lacks the directory.
                (results, error) = capacities(subvolume, caller, ROOT).await;
            }
            fullest(results).ok_or(error.unwrap_or(Errno::NOTCONN))
        });
        let results = join_all(calls).await;
        let error: Option<Errno> = results.iter().find_map(|results| results.as_ref().err().copied());
        total(results.into_iter().flatten().collect()).ok_or(error.unwrap_or(Errno::NOTCONN))
    }
}

/// The space of a subvolume's copies, and the first error other than ENOTCONN.
async fn capacities(
    subvolume: &Subvolume,
    caller: &Caller<'_>,
    gfid: Gfid,
) -> (Vec<Capacity>, Option<Errno>) {
    let copies = subvolume.capacities(caller, gfid, false).await;
    let error = copies.errors().find(|errno| *errno != Errno::NOTCONN);
    (copies.into_successes().map(|(_, capacity)| capacity).collect(), error)
}

/// The result of the fullest brick, since a replica set is full when any brick is (`afr_statfs_cbk`).
fn fullest(bricks: Vec<Capacity>) -> Option<Capacity> {
    bricks.into_iter().min_by_key(|it| (it.bytes(it.statfs.bavail), it.bytes(it.statfs.blocks)))
}

/// Sums the subvolumes' results in the largest block size, or returns a quota's figures (`dht_statfs_cbk`).
fn total(subvolumes: Vec<Capacity>) -> Option<StatFs> {
    let used = |it: &&Capacity| it.bytes(it.statfs.blocks.saturating_sub(it.statfs.bfree));
    if let Some(quota) = subvolumes.iter().filter(|it| it.is_of_quota).max_by_key(used) {
        return Some(quota.statfs.clone());
    }
    let coarsest = subvolumes.iter().map(|it| &it.statfs).max_by_key(|statfs| statfs.frsize)?;
    let blocks = |field: fn(&StatFs) -> u64| {
        let bytes = subvolumes.iter().map(|it| it.bytes(field(&it.statfs))).fold(0, u128::saturating_add);
        u64::try_from(bytes / u128::from(coarsest.frsize.max(1))).unwrap_or(u64::MAX)
    };
    let inodes = |field: fn(&StatFs) -> u64| {
        subvolumes.iter().map(|it| field(&it.statfs)).fold(0, u64::saturating_add)
    };
    Some(StatFs {
        blocks: blocks(|it| it.blocks),
        bfree: blocks(|it| it.bfree),
        bavail: blocks(|it| it.bavail),
        files: inodes(|it| it.files),
        ffree: inodes(|it| it.ffree),
        favail: inodes(|it| it.favail),
        ..coarsest.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(frsize: u64, blocks: u64, free: u64) -> Capacity {
        let statfs = StatFs { frsize, blocks, bfree: free, bavail: free, files: 10, ..StatFs::default() };
        Capacity { statfs, is_of_quota: false }
    }

    #[test]
    fn a_replica_set_has_the_space_of_its_fullest_brick() {
        let found = fullest(vec![disk(4096, 100, 30), disk(1024, 900, 100), disk(4096, 50, 40)]).unwrap();
        assert_eq!(found.statfs.blocks, 900);
    }

    #[test]
    fn subvolumes_add_up_in_the_largest_block_size() {
        let sum = total(vec![disk(1024, 400, 40), disk(4096, 100, 30)]).unwrap();
        assert_eq!((sum.frsize, sum.blocks, sum.bavail, sum.files), (4096, 200, 40, 20));
        assert_eq!(total(vec![disk(4096, u64::MAX, 0); 2]).unwrap().blocks, u64::MAX);
    }

    #[test]
    fn a_quota_counts_once() {
        let quota = |free| Capacity { is_of_quota: true, ..disk(4096, 50, free) };
        let found = total(vec![quota(20), disk(4096, 900, 900), quota(10)]).unwrap();
        assert_eq!((found.blocks, found.bfree), (50, 10));
    }
}
