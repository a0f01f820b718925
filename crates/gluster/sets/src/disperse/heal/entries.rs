//! Makes a directory's entries equal on all bricks.
//!
//! The healer sums the entries of each brick into a fixed number of buckets, so that it needs the same memory for
//! any directory, and looks up only the names in buckets that differ.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use futures_util::future::try_join_all;
use gluster_format::Gfid;

use crate::brick_set::BrickSet;
use crate::disperse::DisperseSet;
use crate::disperse::fragment::DATA;
use crate::disperse::sink_entries::is_parked;
use crate::disperse::transaction::Transaction;
use crate::{Errno, Result};

const BUCKETS: usize = 1024;

/// The passes in which clients may use the directory between two names. They also change it, without the sinks,
/// so the last pass keeps the lock.
const YIELDING_PASSES: usize = 2;

/// The bucket of an entry, and what it adds to the bucket's sum.
fn digest(name: &[u8], gfid: &Gfid) -> (usize, u64) {
    let mut hasher = DefaultHasher::new();
    hasher.write(name);
    let bucket = hasher.finish() as usize % BUCKETS;
    hasher.write(gfid);
    (bucket, hasher.finish())
}

/// The sums of each brick's entries.
struct Sums(Vec<(usize, Vec<u64>)>);

impl Sums {
    fn differ_in(&self, bucket: usize) -> bool {
        self.0.iter().any(|(_, sums)| sums[bucket] != self.0[0].1[bucket])
    }

    fn are_equal(&self) -> bool {
        !(0..BUCKETS).any(|bucket| self.differ_in(bucket))
    }

    /// Whether the brick at `position` has names in a bucket that differs, which no earlier brick has too.
    fn is_news(&self, position: usize, bucket: usize) -> bool {
        let own = self.0[position].1[bucket];
        self.differ_in(bucket) && self.0[..position].iter().all(|(_, sums)| sums[bucket] != own)
    }
}

impl DisperseSet {
    async fn sum_entries(&self, brick: usize, directory: Gfid) -> Result<(usize, Vec<u64>)> {
        let mut sums: Vec<u64> = vec![0; BUCKETS];
        let mut reader = self.brick(brick).open_directory(directory).await?;
        while let Some(entries) = reader.next_entries().await? {
            // An entry without a gfid, such as lost+found, is not part of the volume.
            for (name, attributes) in entries.iter().filter(|(_, it)| it.gfid != Gfid::default()) {
                // A parked name must go even if several bricks have it.
                let salt: u64 = if is_parked(name) { brick as u64 } else { 0 };
                let (bucket, hash) = digest(name, &attributes.gfid);
                sums[bucket] = sums[bucket].wrapping_add(hash ^ salt);
            }
        }
        Ok((brick, sums))
    }

    async fn entry_sums(&self, transaction: &Transaction) -> Result<Sums> {
        transaction.require_readable().await?;
        let bricks = transaction.found().present().intersection(transaction.lock().holders());
        try_join_all(bricks.iter().map(|brick| self.sum_entries(brick, transaction.gfid()))).await.map(Sums)
    }

    /// Heals the names in the buckets that differ: under `transaction`, or else under a lock for each.
    async fn heal_differences(
        self: &Arc<Self>,
        directory: Gfid,
        sums: &Sums,
        transaction: Option<&Transaction>,
    ) -> Result<()> {
        for (position, (brick, _)) in sums.0.iter().enumerate() {
            if !(0..BUCKETS).any(|bucket| sums.is_news(position, bucket)) {
                continue;
            }
            let mut reader = self.brick(*brick).open_directory(directory).await?;
            while let Some(mut entries) = reader.next_entries().await? {
                entries.retain(|(name, it)| {
                    it.gfid != Gfid::default() && sums.is_news(position, digest(name, &it.gfid).0)
                });
                for (name, _) in entries {
                    match transaction {
                        Some(transaction) => drop(self.heal_name(transaction, &name).await?),
                        None => {
                            for parked in self.settle_name(directory, &name).await?.parked {
                                self.heal_path(parked).await?;
                            }
                        }
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) async fn heal_entries(self: &Arc<Self>, directory: Gfid) -> Result<()> {
        let mut transaction = self.join_unchanged(directory).await?;
        let mut sums = self.entry_sums(&transaction).await?;
        for pass in 0..=YIELDING_PASSES {
            if sums.are_equal() {
                break;
            }
            if pass < YIELDING_PASSES {
                drop(transaction);
                self.heal_differences(directory, &sums, None).await?;
                transaction = self.join_unchanged(directory).await?;
            } else {
                self.heal_differences(directory, &sums, Some(&transaction)).await?;
            }
            sums = self.entry_sums(&transaction).await?;
        }
        if !sums.are_equal() || transaction.has_marked(DATA) {
            return Err(Errno::AGAIN);
        }
        let compared: BrickSet = sums.0.iter().map(|(brick, _)| *brick).collect();
        let sinks = compared.difference(transaction.found().sources(DATA));
        if sinks.is_empty() {
            return Ok(());
        }
        let flushed = self.flush_directory(transaction.connected(), directory, sinks).await.succeeded();
        self.promote_sinks(&transaction, flushed).await?;
        drop(transaction);
        self.end_transaction(directory).await;
        Ok(())
    }
}
