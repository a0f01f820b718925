//! Syncs this node's usage to the shared `quota` file, and reads and sets limits there.

use gfs2_format::quota::{Quota, QuotaChange, QuotaId};
use gfs2_format::{BlockKind, HEADER_BYTES};
use rustc_hash::FxHashMap;
use zerocopy::FromBytes;
use zerocopy::big_endian::{I64, U64};

use super::state::QuotaMode;
use crate::error::{Attempt, Error};
use crate::glock::name::{LockMode, LockName};
use crate::inode::attributes::Inode;
use crate::inode::file::{FileData, Seek};
use crate::mount::system_files::system_file_extents;
use crate::quota::charge::QuotaRecords;
use crate::state::MountState;
use crate::transaction::run::Runner;

/// The usage and limits of a user or group, in file system blocks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct QuotaUsage {
    pub used: u64,
    /// The hard limit, beyond which allocations fail; 0 means no limit.
    pub limit: u64,
    /// The usage beyond which a warning is logged; 0 means no warning.
    pub warn: u64,
}

/// Number of `quota_change` blocks read in one batch. A larger batch might not fit into the cache.
const READ_BATCH_BLOCKS: usize = 64;

/// Maximum number of users and groups synced to the `quota` file in one transaction.
const SYNC_BATCH_IDS: usize = 64;

/// Reads and sets the quotas of users and groups.
pub struct QuotaManager<'a> {
    state: &'a MountState,
    runner: Runner<'a>,
}

impl<'a> QuotaManager<'a> {
    pub(crate) fn new(state: &'a MountState, runner: Runner<'a>) -> Self {
        Self { state, runner }
    }

    pub(crate) fn mode(&self) -> Result<QuotaMode, Error> {
        Ok(self.state.core()?.quotas.mode())
    }

    /// Changes the quota mode, loading this node's `quota_change` file if accounting was off.
    pub fn set_mode(&self, mode: QuotaMode) -> Result<(), Error> {
        let core = self.state.core()?;
        let were_counted = core.quotas.mode() != QuotaMode::Off;
        let file = core.system_inodes.quota_change;
        drop(core);
        if mode != QuotaMode::Off && !were_counted {
            self.read_quota_changes(file)?;
        }
        self.state.core()?.quotas.set_mode(mode);
        Ok(())
    }

    /// Indexes this node's `quota_change` file, including changes that the journal's previous user left
    /// unsynced.
    fn read_quota_changes(&self, file: u64) -> Result<(), Error> {
        let (_, extents) = system_file_extents(&self.runner, file)?;
        let places =
            extents.iter().filter_map(|extent| Some(extent.physical?..extent.physical? + extent.blocks));
        let blocks: Vec<u64> = places.flatten().collect();
        let mut records = FxHashMap::default();
        let mut number = 0;
        for batch in blocks.chunks(READ_BATCH_BLOCKS) {
            let read = self.runner.run(|tx| {
                tx.require_blocks(batch)?;
                let mut read = |addr: &u64| tx.with_inode(file, |tx| tx.block(*addr, BlockKind::QuotaChange));
                batch.iter().map(&mut read).collect::<Attempt<Vec<_>>>()
            })?;
            for block in &read {
                let (changes, _) =
                    <[QuotaChange]>::ref_from_prefix(&block[HEADER_BYTES..]).expect("any bytes are records");
                let used = changes.iter().zip(number..).filter(|(change, _)| change.change != 0);
                records.extend(used.map(|(change, number)| (change.quota_id(), number)));
                number += changes.len() as u32;
            }
        }
        self.state.core()?.quotas.load_changes(blocks, records);
        Ok(())
    }

    /// Adds this node's usage changes to the shared `quota` file. Does nothing while read-only or frozen.
    pub fn sync(&self) -> Result<(), Error> {
        sync_all_usage(&self.runner)
    }

    /// Returns the limits and usage of a user or group, including this node's unsynced changes.
    pub fn usage(&self, id: QuotaId) -> Result<QuotaUsage, Error> {
        self.runner.run(|tx| {
            let change = QuotaRecords::new(tx).quota_change(id)?;
            let quota = QuotaRecords::new(tx).read_shared_quota(id)?;
            let used = quota.value.get().saturating_add(change).max(0) as u64;
            Ok(QuotaUsage { used, limit: quota.limit.get(), warn: quota.warn.get() })
        })
    }

    /// Sets the hard and warning limits of a user or group, in blocks; 0 removes a limit.
    ///
    /// # Errors
    /// ENOSPC, EROFS.
    pub fn set_limits(&self, id: QuotaId, limit: u64, warn: u64) -> Result<(), Error> {
        self.runner.run(|tx| {
            let mut quota = QuotaRecords::new(tx).read_shared_quota(id)?;
            quota.limit = U64::new(limit);
            quota.warn = U64::new(warn);
            QuotaRecords::new(tx).write_shared_quota(id, &quota)
        })
    }

    /// Overwrites the recorded usage of a user or group, in blocks, after a recount.
    ///
    /// # Errors
    /// ENOSPC, EROFS.
    pub fn set_usage(&self, id: QuotaId, used: u64) -> Result<(), Error> {
        self.runner.run(|tx| {
            let change = QuotaRecords::new(tx).quota_change(id)?;
            let mut quota = QuotaRecords::new(tx).read_shared_quota(id)?;
            quota.value = I64::new(used as i64 - change);
            QuotaRecords::new(tx).write_shared_quota(id, &quota)
        })
    }

    /// Lists all users and groups that have usage or limits.
    pub fn list(&self) -> Result<Vec<(QuotaId, QuotaUsage)>, Error> {
        let file = self.state.core()?.system_inodes.quota;
        let size = size_of::<Quota>() as u64;
        let mut ids = self.state.core()?.quotas.tracked_ids();
        let seek = |from, wanted| self.runner.run(|tx| FileData::new(tx, file).seek(from, wanted));
        let mut at = 0;
        let end = self.runner.run(|tx| Inode::new(tx, file).attributes())?.size;
        while at < end {
            let Ok(data) = seek(at, Seek::Data) else { break };
            let hole = seek(data, Seek::Hole)?;
            ids.extend((data / size..hole.div_ceil(size)).filter_map(QuotaId::from_index));
            at = hole;
        }
        ids.sort_unstable();
        ids.dedup();
        let all = ids.into_iter().map(|id| Ok((id, self.usage(id)?)));
        let is_used = |entry: &Result<(QuotaId, QuotaUsage), Error>| {
            entry.as_ref().map_or(true, |(_, quota)| *quota != QuotaUsage::default())
        };
        all.filter(is_used).collect()
    }
}

pub(crate) fn sync_all_usage(runner: &Runner<'_>) -> Result<(), Error> {
    let ids = runner.state().core()?.quotas.tracked_ids();
    sync_usage(runner, &ids)
}

/// Adds this node's usage changes of `ids` to the shared `quota` file. Does nothing while read-only or frozen.
pub(crate) fn sync_usage(runner: &Runner<'_>, ids: &[QuotaId]) -> Result<(), Error> {
    for batch in ids.chunks(SYNC_BATCH_IDS) {
        runner.run(|tx| {
            if !tx.core.is_writable() {
                return Ok(());
            }
            for id in batch {
                let change = QuotaRecords::new(tx).quota_change(*id)?;
                if change == 0 {
                    continue;
                }
                let mut quota = QuotaRecords::new(tx).read_shared_quota(*id)?;
                quota.value = I64::new(quota.value.get().saturating_add(change).max(0));
                QuotaRecords::new(tx).write_shared_quota(*id, &quota)?;
                QuotaRecords::new(tx).change_quota(*id, change.saturating_neg())?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Reads the record of the user or group `id` from the cluster-wide `quota` file into the cache, so that
/// an operation that was aborted for lack of it can be retried.
pub(crate) fn load_record(runner: &Runner<'_>, id: QuotaId) -> Result<(), Error> {
    runner.run(|tx| {
        tx.require_glocks(&[(LockName::quota(id), LockMode::Shared)])?;
        let quota = QuotaRecords::new(tx).read_shared_quota(id)?;
        tx.core.quotas.cache(id, quota);
        Ok(())
    })
}
