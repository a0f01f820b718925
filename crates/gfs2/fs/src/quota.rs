//! Who has how many blocks, and how many each may have.
//!
//! A node counts in a file of its own, `quota_change`, in the same transaction as the blocks; now and then that goes to the file
//! `quota`, which all nodes share: at the latest when somebody is near to his limit.
//!
//! A lock for each user and group says that nobody changes what that file says of them. Whoever has the lock of the file itself waits for nobody who
//! changes other files.

use std::cell::Cell;

use gfs2_format::quota::{Quota, QuotaChange, QuotaId};
use gfs2_format::{BlockKind, HEADER_BYTES};
use rustc_hash::FxHashMap;
use rustix::io::Errno;
use zerocopy::big_endian::{I64, U64};
use zerocopy::{FromBytes, IntoBytes};

use crate::cluster::{LockMode, LockName};
use crate::file::{Piece, Seek};
use crate::file_system::FileSystem;
use crate::stop::{Attempt, Error, Stop};
use crate::transaction::Transaction;

/// `quota=`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum QuotaMode {
    /// Nobody counts.
    #[default]
    Off,
    /// Blocks are counted; limits are not looked at.
    Account,
    /// Whoever would be beyond a limit is refused.
    On,
    /// The same, and nobody is warned.
    Quiet,
}

impl QuotaMode {
    /// Whether limits hold.
    pub fn is_enforced(self) -> bool {
        matches!(self, Self::On | Self::Quiet)
    }
}

/// A user's or group's quota, in blocks of the file system.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct QuotaUse {
    /// In use.
    pub used: u64,
    /// Refused beyond; 0: no limit.
    pub limit: u64,
    /// Warned of beyond; 0: never.
    pub warn: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Quotas {
    pub mode: QuotaMode,
    /// Blocks of the node's own file.
    blocks: Vec<u64>,
    /// Which record of it is whose.
    records: FxHashMap<QuotaId, u32>,
    /// The first one that is nobody's.
    next_record: u32,
    /// Records that the attempt under way has given away.
    new_records: Vec<QuotaId>,
    /// What the file `quota` says, of those who were asked for: where there are several nodes, as long as this one has their locks.
    shared: FxHashMap<QuotaId, Quota>,
    /// So many nodes may be counting.
    pub journals: i64,
    /// Who has used up this node's part of what is left of a limit: the others are to know that.
    spent: Vec<QuotaId>,
}

/// Blocks that are read side by side; more may not stay in memory together.
const BLOCKS_AT_ONCE: usize = 64;

/// Users and groups whose changes go to the shared file in one transaction.
const SYNCED_MAX: usize = 64;

thread_local! {
    static IS_LIMITED: Cell<bool> = const { Cell::new(true) };
}

/// Runs operations for a caller whom no limit stops (`CAP_SYS_RESOURCE`). What is used is counted all the same.
pub fn beyond_limits<T>(operations: impl FnOnce() -> T) -> T {
    let before = IS_LIMITED.replace(false);
    let done = operations();
    IS_LIMITED.set(before);
    done
}

impl Quotas {
    /// An attempt begins.
    pub fn begin(&mut self) {
        self.new_records.clear();
        self.spent.clear();
    }

    /// Whose use is to go to the shared file at once.
    pub fn take_spent(&mut self) -> Vec<QuotaId> {
        std::mem::take(&mut self.spent)
    }

    /// Another node may change what the shared file says of this record. Gives whose it is if that is limited, and this node counts his blocks, too.
    pub fn forget(&mut self, index: u64) -> Option<QuotaId> {
        let id = self.shared.keys().copied().find(|id| id.index() == index)?;
        let quota = self.shared.remove(&id)?;
        Some(id).filter(|id| quota.limit != 0 && self.records.contains_key(id))
    }

    /// It did not come to its end.
    pub fn roll_back(&mut self) {
        for id in self.new_records.drain(..) {
            self.records.remove(&id);
        }
    }
}

impl Transaction<'_> {
    /// A user and a group have so many blocks more.
    ///
    /// # Errors
    /// EDQUOT.
    pub fn charge(&mut self, uid: u32, gid: u32, blocks: i64) -> Attempt<()> {
        if self.core.quotas.mode == QuotaMode::Off || blocks == 0 {
            return Ok(());
        }
        for id in [QuotaId::User(uid), QuotaId::Group(gid)] {
            let change = self.change_quota(id, blocks)?;
            if blocks > 0 && self.core.quotas.mode.is_enforced() {
                let shared = self.known_quota(id)?;
                let used = shared.value.get().saturating_add(change).max(0) as u64;
                self.note_spent(id, &shared, change);
                let is_beyond = |most: u64, used: u64| most > 0 && used > most;
                if is_beyond(shared.limit.get(), used) && IS_LIMITED.get() {
                    return Err(Stop::Refused(Errno::DQUOT));
                }
                let warn = shared.warn.get();
                let is_new = is_beyond(warn, used) && !is_beyond(warn, used.saturating_sub(blocks as u64));
                if is_new && self.core.quotas.mode != QuotaMode::Quiet {
                    tracing::warn!(whose = ?id, blocks = used, warn, "more is in use than was to be warned of");
                }
            }
        }
        Ok(())
    }

    /// As `need_sync` has it: if all nodes had spent as much, somebody would be at his limit.
    fn note_spent(&mut self, id: QuotaId, shared: &Quota, change: i64) {
        let (limit, value) = (i64::try_from(shared.limit.get()).unwrap_or(i64::MAX), shared.value.get());
        let by_all = change.saturating_mul(self.core.quotas.journals).saturating_add(value);
        if self.core.held.is_some() && limit > 0 && change > 0 && value < limit && by_all >= limit {
            self.core.quotas.spent.push(id);
        }
    }

    /// Adds to the node's own record; gives what it says then.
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
        let addr = *quotas.blocks.get(record / each).ok_or(Stop::Refused(Errno::NOSPC))?;
        self.aside(self.core.files.quota_change, |tx| {
            let bytes = &mut tx.change(addr, BlockKind::QuotaChange)?[HEADER_BYTES..]
                [record % each * size_of::<QuotaChange>()..];
            let (there, _) = QuotaChange::mut_from_prefix(bytes).expect("within the block");
            let change = there.change.get().saturating_add(blocks);
            *there = QuotaChange::new(id, change);
            Ok(change)
        })
    }

    /// What the node's own record says.
    fn quota_change(&mut self, id: QuotaId) -> Attempt<i64> {
        let Some(record) = self.core.quotas.records.get(&id).map(|record| *record as usize) else {
            return Ok(0);
        };
        let each = self.core.geometry.quota_changes_per_block;
        let Some(addr) = self.core.quotas.blocks.get(record / each).copied() else { return Ok(0) };
        let block = self.aside(self.core.files.quota_change, |tx| tx.block(addr, BlockKind::QuotaChange))?;
        let bytes = &block[HEADER_BYTES..][record % each * size_of::<QuotaChange>()..];
        Ok(QuotaChange::ref_from_prefix(bytes).map_or(0, |(there, _)| there.change.get()))
    }

    /// What the shared file says, as far as this node knows it: who spends must not wait for that file while he keeps locks.
    fn known_quota(&mut self, id: QuotaId) -> Attempt<Quota> {
        self.need_locks(&[(LockName::quota(id), LockMode::Shared)])?;
        self.core.quotas.shared.get(&id).copied().ok_or(Stop::NoQuota(id))
    }

    /// What the shared file says.
    fn shared_quota(&mut self, id: QuotaId) -> Attempt<Quota> {
        let mut bytes = [0; size_of::<Quota>()];
        let mut done = 0;
        for piece in self.plan_read(self.core.files.quota, id.offset(), bytes.len())? {
            done += match piece {
                Piece::Bytes(part) => {
                    bytes[done..done + part.len()].copy_from_slice(&part);
                    part.len()
                }
                Piece::Zeroes(len) | Piece::Disk { len, .. } => len,
            };
        }
        Ok(Quota::read_from_bytes(&bytes).expect("as long as it is"))
    }

    fn write_shared_quota(&mut self, id: QuotaId, quota: &Quota) -> Attempt<()> {
        // Nobody goes on with what it said before.
        self.need_locks(&[(LockName::quota(id), LockMode::Exclusive)])?;
        // Remembered only when it is there: an attempt may not come to its end.
        self.core.quotas.shared.remove(&id);
        self.plan_write(self.core.files.quota, id.offset(), quota.as_bytes())
    }
}

impl FileSystem {
    /// Counts blocks and enforces limits so from now on.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn set_quota_mode(&self, mode: QuotaMode) -> Result<(), Error> {
        let core = self.core()?;
        let (were_counted, file) = (core.quotas.mode != QuotaMode::Off, core.files.quota_change);
        drop(core);
        if mode != QuotaMode::Off && !were_counted {
            self.read_quota_changes(file)?;
        }
        self.core()?.quotas.mode = mode;
        Ok(())
    }

    /// Reads what a node that had this file before has not told the others.
    fn read_quota_changes(&self, file: u64) -> Result<(), Error> {
        let (_, extents) = self.run(|tx| tx.extents(file))?;
        let places =
            extents.iter().filter_map(|extent| Some(extent.physical?..extent.physical? + extent.blocks));
        let blocks: Vec<u64> = places.flatten().collect();
        let mut records = FxHashMap::default();
        let mut number = 0;
        for some in blocks.chunks(BLOCKS_AT_ONCE) {
            let read = self.run(|tx| {
                tx.need_all(some)?;
                let mut read = |addr: &u64| tx.aside(file, |tx| tx.block(*addr, BlockKind::QuotaChange));
                some.iter().map(&mut read).collect::<Attempt<Vec<_>>>()
            })?;
            for bytes in
                read.iter().flat_map(|block| block[HEADER_BYTES..].chunks_exact(size_of::<QuotaChange>()))
            {
                let change = QuotaChange::read_from_bytes(bytes).expect("as long as it is");
                if change.change != 0 {
                    records.insert(change.whom(), number);
                }
                number += 1;
            }
        }
        let quotas = &mut self.core()?.quotas;
        quotas.next_record = records.values().max().map_or(0, |last| last + 1);
        (quotas.blocks, quotas.records) = (blocks, records);
        Ok(())
    }

    /// What this node has counted goes to the file that all share, as soon as it may be written.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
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
        for some in ids.chunks(SYNCED_MAX) {
            self.run(|tx| {
                for id in some {
                    let change = tx.quota_change(*id)?;
                    if change == 0 {
                        continue;
                    }
                    let mut quota = tx.shared_quota(*id)?;
                    quota.value = I64::new(quota.value.get().saturating_add(change).max(0));
                    tx.write_shared_quota(*id, &quota)?;
                    tx.change_quota(*id, change.saturating_neg())?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Reads what the shared file says of somebody. Whoever needs that tries again.
    pub(crate) fn learn_quota(&self, id: QuotaId) -> Result<(), Error> {
        self.run(|tx| {
            tx.need_locks(&[(LockName::quota(id), LockMode::Shared)])?;
            let quota = tx.shared_quota(id)?;
            tx.core.quotas.shared.insert(id, quota);
            Ok(())
        })
    }

    /// A user's or group's quota.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn quota(&self, id: QuotaId) -> Result<QuotaUse, Error> {
        self.run(|tx| {
            let change = tx.quota_change(id)?;
            let quota = tx.shared_quota(id)?;
            let used = quota.value.get().saturating_add(change).max(0) as u64;
            Ok(QuotaUse { used, limit: quota.limit.get(), warn: quota.warn.get() })
        })
    }

    /// Sets limits, in blocks; 0: none.
    ///
    /// # Errors
    /// ENOSPC, EROFS.
    pub fn set_quota_limits(&self, id: QuotaId, limit: u64, warn: u64) -> Result<(), Error> {
        self.run(|tx| {
            let mut quota = tx.shared_quota(id)?;
            (quota.limit, quota.warn) = (U64::new(limit), U64::new(warn));
            tx.write_shared_quota(id, &quota)
        })
    }

    /// Sets what is in use, in blocks, after somebody has counted it.
    ///
    /// # Errors
    /// ENOSPC, EROFS.
    pub fn set_quota_use(&self, id: QuotaId, used: u64) -> Result<(), Error> {
        self.run(|tx| {
            let change = tx.quota_change(id)?;
            let mut quota = tx.shared_quota(id)?;
            quota.value = I64::new(used as i64 - change);
            tx.write_shared_quota(id, &quota)
        })
    }

    /// Everybody who has blocks or limits.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn quotas(&self) -> Result<Vec<(QuotaId, QuotaUse)>, Error> {
        let file = self.core()?.files.quota;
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
        let is_used = |entry: &Result<(QuotaId, QuotaUse), Error>| {
            entry.as_ref().map_or(true, |(_, quota)| *quota != QuotaUse::default())
        };
        all.filter(is_used).collect()
    }
}
