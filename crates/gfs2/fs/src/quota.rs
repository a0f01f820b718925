//! Quota accounting and enforcement.
//!
//! A node records usage changes in its own `quota_change` file, in the same transaction as the allocation. It
//! adds them to the shared `quota` file periodically, and immediately when a user or group nears its limit.
//!
//! Each user and group has a glock, under which its shared record is cached. Allocations use that cached
//! record, so the holder of the `quota` file's glock never waits for operations on other files.

use std::cell::Cell;

use gfs2_format::quota::{Quota, QuotaChange, QuotaId};
use gfs2_format::{BlockKind, HEADER_BYTES};
use rustc_hash::FxHashMap;
use rustix::io::Errno;
use zerocopy::big_endian::{I64, U64};
use zerocopy::{FromBytes, IntoBytes};

use crate::error::{Abort, Attempt, Error};
use crate::file::{ReadSegment, Seek};
use crate::file_system::FileSystem;
use crate::glock::{LockMode, LockName};
use crate::transaction::Transaction;

/// The value of the `quota=` mount option.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum QuotaMode {
    /// Usage is neither accounted nor limited.
    #[default]
    Off,
    /// Usage is accounted, but limits are not enforced.
    Account,
    /// Allocations beyond a hard limit fail with EDQUOT, and crossing a warning limit is logged.
    On,
    /// Hard limits are enforced, but no warnings are logged.
    Quiet,
}

impl QuotaMode {
    /// Returns whether allocations beyond a hard limit fail.
    pub fn is_enforced(self) -> bool {
        matches!(self, Self::On | Self::Quiet)
    }
}

/// The usage and limits of a user or group, in file system blocks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct QuotaUsage {
    pub used: u64,
    /// The hard limit, beyond which allocations fail; 0 means no limit.
    pub limit: u64,
    /// The usage beyond which a warning is logged; 0 means no warning.
    pub warn: u64,
}

/// This node's in-memory quota state: the index of its `quota_change` file, and cached shared records.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    pub mode: QuotaMode,
    /// The block addresses of this node's `quota_change` file.
    blocks: Vec<u64>,
    /// The index of each user's or group's record in the `quota_change` file.
    records: FxHashMap<QuotaId, u32>,
    /// The index of the first unassigned record in the `quota_change` file.
    next_record: u32,
    /// The IDs that were assigned a record by the current attempt, for rollback.
    new_records: Vec<QuotaId>,
    /// Cached records of the `quota` file. On a shared mount, each is valid while this node holds its quota
    /// glock.
    cached: FxHashMap<QuotaId, Quota>,
    /// The number of journals, which bounds the number of nodes that can be allocating.
    pub journals: i64,
    /// The IDs that have used up this node's share of their remaining quota, and must be synced now.
    needs_sync: Vec<QuotaId>,
}

/// Number of `quota_change` blocks read in one batch. A larger batch might not fit into the cache.
const READ_BATCH_BLOCKS: usize = 64;

/// Maximum number of users and groups synced to the `quota` file in one transaction.
const SYNC_BATCH_IDS: usize = 64;

thread_local! {
    static IS_LIMITED: Cell<bool> = const { Cell::new(true) };
}

/// Runs `operations` without enforcing quota limits on this thread (`CAP_SYS_RESOURCE`). Usage is still
/// accounted.
pub fn ignoring_quota_limits<T>(operations: impl FnOnce() -> T) -> T {
    let before = IS_LIMITED.replace(false);
    let done = operations();
    IS_LIMITED.set(before);
    done
}

impl Quotas {
    /// Resets the per-attempt state at the start of an attempt.
    pub fn begin(&mut self) {
        self.new_records.clear();
        self.needs_sync.clear();
    }

    /// Returns the IDs whose usage must be synced to the `quota` file immediately after this attempt.
    pub fn take_needs_sync(&mut self) -> Vec<QuotaId> {
        std::mem::take(&mut self.needs_sync)
    }

    /// Drops the cached record at `index` of the `quota` file. Returns its ID if it has a limit and this node
    /// tracks changes for it.
    pub fn invalidate(&mut self, index: u64) -> Option<QuotaId> {
        let id = self.cached.keys().copied().find(|id| id.index() == index)?;
        let quota = self.cached.remove(&id)?;
        Some(id).filter(|id| quota.limit != 0 && self.records.contains_key(id))
    }

    /// Unassigns the `quota_change` records that an aborted attempt assigned.
    pub fn roll_back(&mut self) {
        for id in self.new_records.drain(..) {
            self.records.remove(&id);
        }
    }
}

impl Transaction<'_> {
    /// Adds `blocks`, which may be negative, to the usage of a user and a group.
    ///
    /// # Errors
    /// EDQUOT if that exceeds an enforced limit.
    pub fn charge(&mut self, uid: u32, gid: u32, blocks: i64) -> Attempt<()> {
        if self.core.quotas.mode == QuotaMode::Off || blocks == 0 {
            return Ok(());
        }
        for id in [QuotaId::User(uid), QuotaId::Group(gid)] {
            let change = self.change_quota(id, blocks)?;
            if blocks > 0 && self.core.quotas.mode.is_enforced() {
                let shared = self.cached_quota(id)?;
                let used = shared.value.get().saturating_add(change).max(0) as u64;
                self.check_need_sync(id, &shared, change);
                let exceeds = |limit: u64, used: u64| limit > 0 && used > limit;
                if exceeds(shared.limit.get(), used) && IS_LIMITED.get() {
                    return Err(Abort::Refused(Errno::DQUOT));
                }
                let warn = shared.warn.get();
                let is_new = exceeds(warn, used) && !exceeds(warn, used.saturating_sub(blocks as u64));
                if is_new && self.core.quotas.mode != QuotaMode::Quiet {
                    tracing::warn!(whose = ?id, blocks = used, warn, "quota warning limit exceeded");
                }
            }
        }
        Ok(())
    }

    /// Schedules an immediate sync if the limit would be reached had every node allocated as much as this one
    /// (`need_sync`).
    fn check_need_sync(&mut self, id: QuotaId, shared: &Quota, change: i64) {
        let (limit, value) = (i64::try_from(shared.limit.get()).unwrap_or(i64::MAX), shared.value.get());
        let by_all = change.saturating_mul(self.core.quotas.journals).saturating_add(value);
        if self.core.glocks.is_some() && limit > 0 && change > 0 && value < limit && by_all >= limit {
            self.core.quotas.needs_sync.push(id);
        }
    }

    /// Adds `blocks` to the ID's record in this node's `quota_change` file, and returns the record's new
    /// value.
    fn change_quota(&mut self, id: QuotaId, blocks: i64) -> Attempt<i64> {
        let each = self.core.geometry.quota_changes_per_block;
        let quotas = &mut self.core.quotas;
        let next = quotas.next_record;
        let record = *quotas.records.entry(id).or_insert(next);
        if record == next {
            quotas.next_record += 1;
            quotas.new_records.push(id);
        }
        let record = record as usize;
        let addr = *quotas.blocks.get(record / each).ok_or(Abort::Refused(Errno::NOSPC))?;
        self.with_inode(self.core.system_inodes.quota_change, |tx| {
            let bytes = &mut tx.modify(addr, BlockKind::QuotaChange)?[HEADER_BYTES..]
                [record % each * size_of::<QuotaChange>()..];
            let (record_on_disk, _) = QuotaChange::mut_from_prefix(bytes).expect("within the block");
            let change = record_on_disk.change.get().saturating_add(blocks);
            *record_on_disk = QuotaChange::new(id, change);
            Ok(change)
        })
    }

    /// Returns this node's change of usage for `id` that is not yet in the `quota` file.
    fn quota_change(&mut self, id: QuotaId) -> Attempt<i64> {
        let Some(record) = self.core.quotas.records.get(&id).map(|record| *record as usize) else {
            return Ok(0);
        };
        let each = self.core.geometry.quota_changes_per_block;
        let Some(addr) = self.core.quotas.blocks.get(record / each).copied() else { return Ok(0) };
        let block = self
            .with_inode(self.core.system_inodes.quota_change, |tx| tx.block(addr, BlockKind::QuotaChange))?;
        let bytes = &block[HEADER_BYTES..][record % each * size_of::<QuotaChange>()..];
        Ok(QuotaChange::ref_from_prefix(bytes).map_or(0, |(record_on_disk, _)| record_on_disk.change.get()))
    }

    /// Returns the cached shared record, or aborts so that it is loaded. An allocation must not wait for the
    /// `quota` file while it holds other glocks.
    fn cached_quota(&mut self, id: QuotaId) -> Attempt<Quota> {
        self.require_glocks(&[(LockName::quota(id), LockMode::Shared)])?;
        self.core.quotas.cached.get(&id).copied().ok_or(Abort::NeedsQuota(id))
    }

    /// Reads the record for `id` from the shared `quota` file. A hole reads as a zeroed record.
    fn read_shared_quota(&mut self, id: QuotaId) -> Attempt<Quota> {
        let mut bytes = [0; size_of::<Quota>()];
        let mut done = 0;
        for segment in self.plan_read(self.core.system_inodes.quota, id.offset(), bytes.len())? {
            done += match segment {
                ReadSegment::Bytes(part) => {
                    bytes[done..done + part.len()].copy_from_slice(&part);
                    part.len()
                }
                ReadSegment::Zeroes(len) | ReadSegment::Disk { len, .. } => len,
            };
        }
        Ok(Quota::read_from_bytes(&bytes).expect("the slice has the size of a record"))
    }

    fn write_shared_quota(&mut self, id: QuotaId, quota: &Quota) -> Attempt<()> {
        // The exclusive glock invalidates other nodes' cached copies.
        self.require_glocks(&[(LockName::quota(id), LockMode::Exclusive)])?;
        // Drop the cached record instead of updating it, because this attempt may still be rolled back.
        self.core.quotas.cached.remove(&id);
        self.plan_write(self.core.system_inodes.quota, id.offset(), quota.as_bytes())
    }
}

impl FileSystem {
    /// Changes the quota mode, loading this node's `quota_change` file if accounting was off.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn set_quota_mode(&self, mode: QuotaMode) -> Result<(), Error> {
        let core = self.core()?;
        let (were_counted, file) = (core.quotas.mode != QuotaMode::Off, core.system_inodes.quota_change);
        drop(core);
        if mode != QuotaMode::Off && !were_counted {
            self.read_quota_changes(file)?;
        }
        self.core()?.quotas.mode = mode;
        Ok(())
    }

    /// Indexes this node's `quota_change` file, including changes that the journal's previous user left
    /// unsynced.
    fn read_quota_changes(&self, file: u64) -> Result<(), Error> {
        let (_, extents) = self.run(|tx| tx.extents(file))?;
        let places =
            extents.iter().filter_map(|extent| Some(extent.physical?..extent.physical? + extent.blocks));
        let blocks: Vec<u64> = places.flatten().collect();
        let mut records = FxHashMap::default();
        let mut number = 0;
        for batch in blocks.chunks(READ_BATCH_BLOCKS) {
            let read = self.run(|tx| {
                tx.require_blocks(batch)?;
                let mut read = |addr: &u64| tx.with_inode(file, |tx| tx.block(*addr, BlockKind::QuotaChange));
                batch.iter().map(&mut read).collect::<Attempt<Vec<_>>>()
            })?;
            for bytes in
                read.iter().flat_map(|block| block[HEADER_BYTES..].chunks_exact(size_of::<QuotaChange>()))
            {
                let change = QuotaChange::read_from_bytes(bytes).expect("the slice has the size of a record");
                if change.change != 0 {
                    records.insert(change.quota_id(), number);
                }
                number += 1;
            }
        }
        let quotas = &mut self.core()?.quotas;
        quotas.next_record = records.values().max().map_or(0, |last| last + 1);
        (quotas.blocks, quotas.records) = (blocks, records);
        Ok(())
    }

    /// Adds this node's usage changes to the shared `quota` file. Does nothing while read-only or frozen.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn sync_quotas(&self) -> Result<(), Error> {
        let core = self.core()?;
        if !core.is_writable() {
            return Ok(());
        }
        let ids: Vec<QuotaId> = core.quotas.records.keys().copied().collect();
        drop(core);
        self.sync_quotas_of(&ids)
    }

    pub(crate) fn sync_quotas_of(&self, ids: &[QuotaId]) -> Result<(), Error> {
        for batch in ids.chunks(SYNC_BATCH_IDS) {
            self.run(|tx| {
                for id in batch {
                    let change = tx.quota_change(*id)?;
                    if change == 0 {
                        continue;
                    }
                    let mut quota = tx.read_shared_quota(*id)?;
                    quota.value = I64::new(quota.value.get().saturating_add(change).max(0));
                    tx.write_shared_quota(*id, &quota)?;
                    tx.change_quota(*id, change.saturating_neg())?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Caches the shared record for `id`, so that an operation aborted for lack of it can be retried.
    pub(crate) fn load_quota(&self, id: QuotaId) -> Result<(), Error> {
        self.run(|tx| {
            tx.require_glocks(&[(LockName::quota(id), LockMode::Shared)])?;
            let quota = tx.read_shared_quota(id)?;
            tx.core.quotas.cached.insert(id, quota);
            Ok(())
        })
    }

    /// Returns the limits and usage of a user or group, including this node's unsynced changes.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn quota(&self, id: QuotaId) -> Result<QuotaUsage, Error> {
        self.run(|tx| {
            let change = tx.quota_change(id)?;
            let quota = tx.read_shared_quota(id)?;
            let used = quota.value.get().saturating_add(change).max(0) as u64;
            Ok(QuotaUsage { used, limit: quota.limit.get(), warn: quota.warn.get() })
        })
    }

    /// Sets the hard and warning limits of a user or group, in blocks; 0 removes a limit.
    ///
    /// # Errors
    /// ENOSPC, EROFS.
    pub fn set_quota_limits(&self, id: QuotaId, limit: u64, warn: u64) -> Result<(), Error> {
        self.run(|tx| {
            let mut quota = tx.read_shared_quota(id)?;
            (quota.limit, quota.warn) = (U64::new(limit), U64::new(warn));
            tx.write_shared_quota(id, &quota)
        })
    }

    /// Overwrites the recorded usage of a user or group, in blocks, after a recount.
    ///
    /// # Errors
    /// ENOSPC, EROFS.
    pub fn set_quota_usage(&self, id: QuotaId, used: u64) -> Result<(), Error> {
        self.run(|tx| {
            let change = tx.quota_change(id)?;
            let mut quota = tx.read_shared_quota(id)?;
            quota.value = I64::new(used as i64 - change);
            tx.write_shared_quota(id, &quota)
        })
    }

    /// Lists all users and groups that have usage or limits.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn quotas(&self) -> Result<Vec<(QuotaId, QuotaUsage)>, Error> {
        let file = self.core()?.system_inodes.quota;
        let size = size_of::<Quota>() as u64;
        let mut ids: Vec<QuotaId> = self.core()?.quotas.records.keys().copied().collect();
        let (mut at, end) = (0, self.attributes(file)?.size);
        while at < end {
            let Ok(data) = self.seek(file, at, Seek::Data) else { break };
            let hole = self.seek(file, data, Seek::Hole)?;
            ids.extend((data / size..hole.div_ceil(size)).filter_map(|index| {
                let id = u32::try_from(index / 2).ok()?;
                Some(if index % 2 == 0 { QuotaId::User(id) } else { QuotaId::Group(id) })
            }));
            at = hole;
        }
        ids.sort_unstable();
        ids.dedup();
        let all = ids.into_iter().map(|id| Ok((id, self.quota(id)?)));
        let is_used = |entry: &Result<(QuotaId, QuotaUsage), Error>| {
            entry.as_ref().map_or(true, |(_, quota)| *quota != QuotaUsage::default())
        };
        all.filter(is_used).collect()
    }
}
