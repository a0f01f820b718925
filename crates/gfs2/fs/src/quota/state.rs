//! The quota mode, and this node's in-memory quota state.

use gfs2_format::quota::{Quota, QuotaChange, QuotaId};
use gfs2_format::{Geometry, HEADER_BYTES};
use rustc_hash::FxHashMap;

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

/// This node's in-memory quota state: an index of its `quota_change` file, and cached records of the shared
/// `quota` file.
///
/// Invariants: each user or group has at most one record in the `quota_change` file, and an operation that is
/// rolled back leaves no new record assigned. A cached record is dropped before the `quota` file changes.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    mode: QuotaMode,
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
    /// The records that the current attempt has written. They are cached only if it is not rolled back.
    staged: Vec<(QuotaId, Quota)>,
    /// The number of journals, which bounds the number of nodes that can be allocating.
    journals: i64,
    /// The users and groups for which this node has allocated its share of the remaining quota. Their usage
    /// must be synced to the shared `quota` file now.
    needs_sync: Vec<QuotaId>,
}

impl Quotas {
    pub fn mode(&self) -> QuotaMode {
        self.mode
    }

    /// Changes the quota mode. This node's `quota_change` file must have been loaded with `load_changes`
    /// before accounting starts.
    pub(super) fn set_mode(&mut self, mode: QuotaMode) {
        self.mode = mode;
    }

    /// Sets the number of journals, which is taken as the number of nodes that may be allocating when
    /// deciding whether quota usage must be synced early.
    pub fn set_journal_count(&mut self, journals: usize) {
        self.journals = journals as i64;
    }

    /// Adopts the block addresses of this node's `quota_change` file, and the index of each used record.
    pub(super) fn load_changes(&mut self, blocks: Vec<u64>, records: FxHashMap<QuotaId, u32>) {
        self.next_record = records.values().max().map_or(0, |last| last + 1);
        self.blocks = blocks;
        self.records = records;
    }

    /// The IDs that have a record in this node's `quota_change` file.
    pub(super) fn tracked_ids(&self) -> Vec<QuotaId> {
        self.records.keys().copied().collect()
    }

    /// Assigns `id` a record in the `quota_change` file, unless it has one.
    pub(super) fn assign_record(&mut self, id: QuotaId) {
        let next = self.next_record;
        if *self.records.entry(id).or_insert(next) == next {
            self.next_record += 1;
            self.new_records.push(id);
        }
    }

    /// The block address and byte offset of the ID's `quota_change` record. Returns `None` if it has none, or if
    /// the record lies beyond the end of the file.
    pub(super) fn locate_record(&self, id: QuotaId, geometry: &Geometry) -> Option<(u64, usize)> {
        let record = *self.records.get(&id)? as usize;
        let per_block = geometry.quota_changes_per_block;
        Some((
            *self.blocks.get(record / per_block)?,
            HEADER_BYTES + record % per_block * size_of::<QuotaChange>(),
        ))
    }

    /// The cached record of the shared `quota` file for `id`, if any.
    pub(super) fn cached(&self, id: QuotaId) -> Option<Quota> {
        self.cached.get(&id).copied()
    }

    /// Caches a record of the shared `quota` file. On a shared mount, the caller must hold its quota glock.
    pub(super) fn cache(&mut self, id: QuotaId, quota: Quota) {
        self.cached.insert(id, quota);
    }

    /// Replaces the cached record for `id` once the current attempt has completed.
    pub(super) fn stage(&mut self, id: QuotaId, quota: Quota) {
        self.cached.remove(&id);
        self.staged.push((id, quota));
    }

    /// The cached copy of record number `index` of the `quota` file, if any.
    pub fn cached_at(&self, index: u64) -> Option<Quota> {
        self.cached(QuotaId::from_index(index)?)
    }

    /// Schedules an immediate sync if the limit would be reached had every node allocated as much as this one
    /// (`need_sync`).
    pub(super) fn check_need_sync(&mut self, id: QuotaId, shared: &Quota, change: i64) {
        let limit = i64::try_from(shared.limit.get()).unwrap_or(i64::MAX);
        let value = shared.value.get();
        let by_all = change.saturating_mul(self.journals).saturating_add(value);
        if limit > 0 && change > 0 && value < limit && by_all >= limit {
            self.needs_sync.push(id);
        }
    }

    /// Prepares for a new attempt at an operation: forgets which `quota_change` records the previous attempt
    /// assigned, and which IDs it marked for a sync.
    pub fn begin(&mut self) {
        self.new_records.clear();
        self.needs_sync.clear();
        self.staged.clear();
    }

    /// Completes an attempt. Returns the users and groups whose usage must now be synced to the `quota` file.
    pub fn complete(&mut self) -> Vec<QuotaId> {
        self.cached.extend(self.staged.drain(..));
        std::mem::take(&mut self.needs_sync)
    }

    /// Drops the cached copy of record number `index` of the `quota` file. Returns the record's user or group
    /// if that has a hard limit and a record in this node's `quota_change` file.
    pub fn invalidate(&mut self, index: u64) -> Option<QuotaId> {
        let id = QuotaId::from_index(index)?;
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
