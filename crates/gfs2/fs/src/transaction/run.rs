//! The retry loop that runs an operation, and the disk I/O between and after its attempts.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use gfs2_format::quota::QuotaId;
use rustix::io::Errno;
use threads::MutexGuard;

use super::data_write::{DataWrite, WriteMode, WriteSource};
use super::state::Core;
use super::{Completed, Requester, Transaction};
use crate::context::{Credentials, RequestContext};
use crate::error::{Abort, Attempt, Error};
use crate::glock::manager::GlockManager;
use crate::glock::name::{LockMode, RequiredGlocks};
use crate::glock::request::RequestGlocks;
use crate::journal::log::Log;
use crate::journal::writer::JournalWriter;
use crate::quota::sync::{load_record, sync_usage};
use crate::redo::request::RedoTag;
use crate::state::MountState;
use crate::unlinked::UnlinkedInodes;

/// How often an operation may overflow an empty transaction before it is rejected as too large for the
/// journal.
const LOG_FULL_RETRIES: u32 = 3;

/// Blocks at most this far apart are fetched in one read, which is faster than two requests.
const READ_GAP_BLOCKS_MAX: u64 = 8;

static ZEROES: [u8; 1 << 16] = [0; 1 << 16];

/// Runs the operations of one request, or of one background job, and holds the state that lasts between them.
pub(crate) struct Runner<'a> {
    state: &'a MountState,
    journal: &'a JournalWriter,
    glocks: RequestGlocks<'a>,
    /// The deletions for which an allocation waits before it fails. `None` for the work that performs them.
    deletions: Option<&'a UnlinkedInodes>,
    redo_tag: Option<RedoTag<'a>>,
    caller: Option<&'a dyn Credentials>,
    is_quota_limited: Cell<bool>,
    /// The quotas to sync after the reply. A sync may wait for other glocks, which would release the reply's.
    quotas_to_sync: RefCell<Vec<QuotaId>>,
}

impl<'a> Runner<'a> {
    pub fn new(
        state: &'a MountState,
        journal: &'a JournalWriter,
        glocks: &'a GlockManager,
        deletions: Option<&'a UnlinkedInodes>,
        context: RequestContext<'a>,
    ) -> Self {
        Self {
            state,
            journal,
            glocks: RequestGlocks::new(glocks, context.protects_reply),
            deletions,
            redo_tag: context.id.map(|id| state.request_slots.tag(id)),
            caller: context.caller,
            is_quota_limited: Cell::new(true),
            quotas_to_sync: RefCell::default(),
        }
    }

    pub fn state(&self) -> &'a MountState {
        self.state
    }

    pub fn glocks(&self) -> &RequestGlocks<'a> {
        &self.glocks
    }

    pub fn request_id(&self) -> Option<u64> {
        self.redo_tag.as_ref().map(RedoTag::id)
    }

    /// Releases the glocks of the reply, and does the work that had to wait for that.
    pub fn finish(mut self) {
        self.glocks.end_reply();
        self.redo_tag = None;
        // The periodic sync repeats one that fails.
        let _ = sync_usage(&self, &self.quotas_to_sync.take());
    }

    fn requester(&self) -> Requester<'_> {
        Requester {
            glocks: self.glocks.held(),
            redo_tag: self.redo_tag.as_ref(),
            is_quota_limited: self.is_quota_limited.get(),
        }
    }

    /// Runs an operation, retrying it after fetching any blocks, glocks or journal space that it lacked.
    pub fn run<T>(&self, operation: impl FnMut(&mut Transaction<'_>) -> Attempt<T>) -> Result<T, Error> {
        self.run_with(&[], WriteMode::Cached, operation)
    }

    /// Like `run`, for an operation that writes file data. Its writes may refer to ranges of `payload`.
    pub fn run_with<T>(
        &self,
        payload: &[u8],
        mode: WriteMode,
        mut operation: impl FnMut(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Result<T, Error> {
        let mut times_full: u32 = 0;
        let mut short_since = None;
        let mut final_errors = Vec::new();
        let mut required = RequiredGlocks::new();
        let mut holders = None;
        loop {
            let mut core = self.state.core()?;
            let is_first = core.log.as_ref().is_some_and(|log| !log.is_dirty());
            match Transaction::attempt(&mut core, self.requester(), payload, &mut operation) {
                Ok(Completed { value, writes, overwritten, record }) => {
                    self.glocks.hold_for_reply(&mut core);
                    let generation = core.log.as_ref().map_or(0, Log::generation);
                    let is_due = core.is_due();
                    let is_overdue = core.is_overdue();
                    let quotas_to_sync = core.quotas.complete();
                    if !writes.is_empty() {
                        // Register the writes under the mutex, before another thread can commit the
                        // transaction.
                        self.journal.begin_data_writes(generation);
                        drop(core);
                        let mut written = self
                            .write_data(payload, &writes, mode)
                            .map_err(|why| self.fail_write(overwritten, mode, why));
                        // The operation's other changes stay after a failed overwrite.
                        if let (Ok(()) | Err(Error::Disk(_)), Some((record, log))) = (&written, record) {
                            written = log.mark_written(record).map_err(Error::from).and(written);
                        }
                        self.journal.end_data_writes(generation);
                        written?;
                    } else {
                        drop(core);
                    }
                    if is_due && (!self.journal.wake_thread() || is_overdue) {
                        self.journal.flush_if_due(false)?;
                    }
                    drop(holders);
                    if self.glocks.protects_reply() {
                        self.quotas_to_sync.borrow_mut().extend(quotas_to_sync);
                    } else {
                        sync_usage(self, &quotas_to_sync)?;
                    }
                    return Ok(value);
                }
                Err(Abort::MissingBlocks(blocks)) => self.read_blocks(core, blocks)?,
                Err(Abort::NeedsRindex) => {
                    let index = core.system_inodes.rindex;
                    drop(core);
                    drop(holders.take());
                    // Every operation needs the rindex glock, so it is never held while waiting for other
                    // glocks.
                    drop(self.glocks.acquire_inode(index, LockMode::Shared)?);
                }
                Err(Abort::NeedsQuota(id)) => {
                    drop(core);
                    drop(holders.take());
                    load_record(self, id)?;
                }
                Err(Abort::NeedsGlocks(missing)) => {
                    drop(core);
                    // Release all holders and reacquire in lock order, to avoid deadlocks.
                    drop(holders.take());
                    for (name, needed) in missing {
                        let wanted = required.entry(name).or_insert(needed);
                        *wanted = needed.max(*wanted);
                    }
                    holders = Some(self.glocks.acquire(&required)?);
                }
                Err(Abort::LogFull) => {
                    drop(core);
                    // Count only attempts on an empty transaction: otherwise other operations may have used
                    // up the space.
                    times_full += u32::from(is_first);
                    if times_full > LOG_FULL_RETRIES {
                        return Err(Error::Refused(Errno::NOBUFS));
                    }
                    self.journal.flush_and_checkpoint()?;
                }
                Err(Abort::Frozen) => {
                    // Release the glocks, so that other nodes can read during the freeze.
                    drop(core);
                    drop(holders.take());
                    self.glocks.release_reply();
                    self.state.wait_for_gate(|gate| !gate.is_frozen())?;
                }
                Err(Abort::Refused(errno @ (Errno::NOSPC | Errno::DQUOT)))
                    if !final_errors.contains(&errno) =>
                {
                    drop(core);
                    drop(holders.take());
                    self.glocks.release_reply();
                    if self.deletions.is_none_or(|deletions| deletions.wait_for_space(&mut short_since)) {
                        final_errors.push(errno);
                        if errno == Errno::DQUOT && self.caller.is_some_and(Credentials::may_exceed_quota) {
                            self.is_quota_limited.set(false);
                        }
                    }
                    if errno == Errno::NOSPC {
                        // Freed blocks become available when their transaction's commit has ended.
                        self.journal.commit_changes()?;
                    }
                }
                Err(Abort::Refused(errno)) => {
                    // The kernel may cache a negative result too.
                    self.glocks.hold_for_reply(&mut core);
                    return Err(Error::Refused(errno));
                }
                Err(Abort::Corrupt(corruption)) => return Err(self.state.withdraw(corruption.to_string())),
            }
        }
    }

    /// Reads blocks into the cache, releasing the mutex during the I/O.
    fn read_blocks(&self, mut core: MutexGuard<'_, Core>, mut blocks: Vec<u64>) -> Result<(), Error> {
        blocks.sort_unstable();
        blocks.dedup();
        let numbers: Vec<u64> = blocks.iter().map(|addr| core.cache.begin_read(*addr)).collect();
        drop(core);
        let size = self.state.geometry.block;
        let is_beyond = |addr: &&u64| **addr >= self.state.device.size_bytes() >> size.shift();
        if blocks.last().is_some_and(|addr| is_beyond(&addr)) {
            self.state.device.measure()?;
        }
        if let Some(addr) = blocks.last().filter(is_beyond) {
            return Err(self
                .state
                .withdraw(format!("a pointer leads to block {addr}, beyond the end of the device")));
        }
        let runs: Vec<_> = blocks.chunk_by(|one, next| next - one <= READ_GAP_BLOCKS_MAX).collect();
        let byte_range = |run: &[u64]| {
            let first = run[0];
            let blocks = run[run.len() - 1] - run[0] + 1;
            (first << size.shift(), blocks << size.shift())
        };
        if runs.len() > 1 {
            runs.iter()
                .map(|run| byte_range(run))
                .for_each(|(offset, len)| self.state.device.will_read(offset, len));
        }
        let mut read = Vec::with_capacity(blocks.len());
        for run in runs {
            let (offset, len) = byte_range(run);
            let mut bytes = vec![0; len as usize];
            self.state.device.read_at(&mut bytes, offset)?;
            let block = |addr: &u64| &bytes[((addr - run[0]) << size.shift()) as usize..][..size.bytes()];
            read.extend(run.iter().map(|addr| Arc::from(block(addr))));
        }
        let mut core = self.state.core()?;
        for ((addr, number), data) in blocks.iter().zip(numbers).zip(read) {
            core.cache.end_read(*addr, number, data);
        }
        core.shrink();
        Ok(())
    }

    fn write_data(&self, payload: &[u8], writes: &[DataWrite], mode: WriteMode) -> io::Result<()> {
        let write = |bytes: &[u8], offset| match mode {
            WriteMode::Cached => self.state.device.write_at(bytes, offset),
            WriteMode::Direct => self.state.device.write_through(bytes, offset),
        };
        let is_within_a_block =
            |offset: u64| !offset.is_multiple_of(self.state.geometry.block.bytes() as u64);
        // Merge the parts of a new block into one write, so that the device gets whole blocks.
        let parts =
            |one: &DataWrite, next: &DataWrite| one.end() == next.offset && is_within_a_block(next.offset);
        for run in writes.chunk_by(parts) {
            match run {
                [DataWrite { offset, source: WriteSource::Zeroes(len) }] => {
                    self.write_zeroes(*offset..offset + len)
                }
                [one] => write(&one.source.bytes(payload), one.offset),
                parts => {
                    let bytes: Vec<_> = parts.iter().map(|part| part.source.bytes(payload)).collect();
                    write(&bytes.concat(), parts[0].offset)
                }
            }?;
        }
        Ok(())
    }

    /// Withdraws unless the write was an overwrite: new blocks already belong to the file, and their stale contents must
    /// never be exposed. The kernel's GFS2 reports the failure of a buffered write to fsync(2), so that learns it too.
    fn fail_write(&self, overwritten: Option<u64>, mode: WriteMode, why: io::Error) -> Error {
        match overwritten {
            Some(ino)
                if mode == WriteMode::Direct
                    || self.state.core_unchecked().record_write_failure(Some(ino)) =>
            {
                Error::Disk(why)
            }
            _ => self.state.withdraw(format!("cannot write file data: {why}")),
        }
    }

    fn write_zeroes(&self, range: Range<u64>) -> io::Result<()> {
        let mut at = range.start;
        while at < range.end {
            let len = (range.end - at).min(ZEROES.len() as u64);
            self.state.device.write_at(&ZEROES[..len as usize], at)?;
            at += len;
        }
        Ok(())
    }
}
