//! Charges allocations to users and groups, and accesses the quota files within an attempt.

use gfs2_format::BlockKind;
use gfs2_format::quota::{Quota, QuotaChange, QuotaId};
use rustix::io::Errno;
use zerocopy::{FromBytes, IntoBytes};

use super::state::QuotaMode;
use crate::error::{Abort, Attempt};
use crate::glock::name::{LockMode, LockName};
use crate::inode::file::{FileData, ReadSegment};
use crate::transaction::Transaction;

/// The records of the `quota` file and of this node's `quota_change` file, within an attempt.
pub(crate) struct QuotaRecords<'t, 'c> {
    tx: &'t mut Transaction<'c>,
}

impl<'t, 'c> QuotaRecords<'t, 'c> {
    pub fn new(tx: &'t mut Transaction<'c>) -> Self {
        Self { tx }
    }

    /// Adds `blocks`, which may be negative, to the usage of a user and a group.
    ///
    /// # Errors
    /// EDQUOT if that exceeds an enforced limit.
    pub fn charge(&mut self, uid: u32, gid: u32, blocks: i64) -> Attempt<()> {
        if self.tx.core.quotas.mode() == QuotaMode::Off || blocks == 0 {
            return Ok(());
        }
        for id in [QuotaId::User(uid), QuotaId::Group(gid)] {
            let change = self.change_quota(id, blocks)?;
            if blocks > 0 && self.tx.core.quotas.mode().is_enforced() {
                let shared = self.cached_quota(id)?;
                let used = shared.value.get().saturating_add(change).max(0) as u64;
                if self.tx.core.glocks.is_some() {
                    self.tx.core.quotas.check_need_sync(id, &shared, change);
                }
                let exceeds = |limit: u64, used: u64| limit > 0 && used > limit;
                if exceeds(shared.limit.get(), used) && self.tx.is_quota_limited() {
                    return Err(Abort::Refused(Errno::DQUOT));
                }
                let warn = shared.warn.get();
                let is_new = exceeds(warn, used) && !exceeds(warn, used.saturating_sub(blocks as u64));
                if is_new && self.tx.core.quotas.mode() != QuotaMode::Quiet {
                    tracing::warn!(whose = ?id, blocks = used, warn, "quota warning limit exceeded");
                }
            }
        }
        Ok(())
    }

    /// The number of blocks that a user and a group can be charged before an enforced limit refuses more.
    pub fn blocks_within_quota(&mut self, uid: u32, gid: u32) -> Attempt<u64> {
        let mut blocks = u64::MAX;
        if self.tx.core.quotas.mode().is_enforced() {
            for id in [QuotaId::User(uid), QuotaId::Group(gid)] {
                let shared = self.cached_quota(id)?;
                let used = shared.value.get().saturating_add(self.quota_change(id)?).max(0) as u64;
                if shared.limit.get() > 0 {
                    blocks = blocks.min(shared.limit.get().saturating_sub(used));
                }
            }
        }
        Ok(blocks)
    }

    /// Adds `blocks` to the ID's record in this node's `quota_change` file, and returns the record's new
    /// value.
    pub(super) fn change_quota(&mut self, id: QuotaId, blocks: i64) -> Attempt<i64> {
        self.tx.core.quotas.assign_record(id);
        let location = self.tx.core.quotas.locate_record(id, &self.tx.core.geometry);
        let (addr, offset) = location.ok_or(Abort::Refused(Errno::NOSPC))?;
        self.tx.with_inode(self.tx.core.system_inodes.quota_change, |tx| {
            let bytes = &mut tx.modify(addr, BlockKind::QuotaChange)?[offset..];
            let record = QuotaChange::mut_from_prefix(bytes).expect("within the block").0;
            let change = record.change.get().saturating_add(blocks);
            *record = QuotaChange::new(id, change);
            Ok(change)
        })
    }

    /// Returns this node's change of usage for `id` that is not yet in the `quota` file.
    pub(super) fn quota_change(&mut self, id: QuotaId) -> Attempt<i64> {
        let Some((addr, offset)) = self.tx.core.quotas.locate_record(id, &self.tx.core.geometry) else {
            return Ok(0);
        };
        let block = self.tx.with_inode(self.tx.core.system_inodes.quota_change, |tx| {
            tx.block(addr, BlockKind::QuotaChange)
        })?;
        Ok(QuotaChange::ref_from_prefix(&block[offset..]).map_or(0, |(record, _)| record.change.get()))
    }

    /// Returns the cached copy of the record for `id` in the shared `quota` file. If there is none, aborts
    /// the operation, to be retried once the record is loaded. An allocation must not wait for the `quota`
    /// file while it holds other glocks.
    fn cached_quota(&mut self, id: QuotaId) -> Attempt<Quota> {
        self.tx.require_glocks(&[(LockName::quota(id), LockMode::Shared)])?;
        self.tx.core.quotas.cached(id).ok_or(Abort::NeedsQuota(id))
    }

    /// Reads the record for `id` from the shared `quota` file. A hole reads as a zeroed record.
    pub(super) fn read_shared_quota(&mut self, id: QuotaId) -> Attempt<Quota> {
        let mut bytes = [0; size_of::<Quota>()];
        let mut done = 0;
        for segment in
            FileData::new(self.tx, self.tx.core.system_inodes.quota).plan_read(id.offset(), bytes.len())?
        {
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

    pub(super) fn write_shared_quota(&mut self, id: QuotaId, quota: &Quota) -> Attempt<()> {
        // The exclusive glock invalidates other nodes' cached copies.
        self.tx.require_glocks(&[(LockName::quota(id), LockMode::Exclusive)])?;
        self.tx.core.quotas.stage(id, *quota);
        FileData::new(self.tx, self.tx.core.system_inodes.quota).plan_write(id.offset(), quota.as_bytes())
    }
}
