//! The mounted file system: the retry loop that runs operations, and freeze, withdraw and unmount.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

use block::Device;
use gfs2_format::Geometry;
use gfs2_format::log::{FLUSH_FREEZE, FLUSH_SHUTDOWN};
use gfs2_format::quota::StatfsChange;
use rustix::io::Errno;

use crate::commit::{OrderedWrites, now};
use crate::error::{Abort, Attempt, Error};
use crate::glock::{CacheInvalidator, LockModule, RequiredGlocks};
use crate::io_lock::{InodeIoLocks, IoMode};
use crate::journal::Journal;
use crate::log::Log;
use crate::transaction::{Completed, Core, DataWrite, Transaction, WriteSource};

/// A mounted GFS2 file system, shared by all threads of the mount daemon.
///
/// Its methods correspond to system calls; the caller checks permissions. The caller also supplies the
/// background threads: `run_log_writer`, periodic calls of `tick`, and on a shared mount `run_demote_worker`.
///
/// Invariants: each attempt at an operation runs under one mutex, and either completes or changes nothing.
/// After corruption or a failed write, the file system withdraws: it never writes again, and every operation
/// fails.
pub struct FileSystem {
    pub(crate) device: Arc<dyn Device>,
    pub(crate) geometry: Geometry,
    pub(crate) core: Mutex<Core>,
    pub(crate) journal: Option<Arc<Journal>>,
    pub(crate) flush_lock: Mutex<u64>,
    pub(crate) ordered_writes: OrderedWrites,
    pub(crate) io_locks: InodeIoLocks,
    pub(crate) withdrawn: OnceLock<String>,
    /// The cluster lock manager, or `None` on a single-node mount.
    pub(crate) lock_module: Option<Arc<dyn LockModule>>,
    /// Signalled when the state of a glock changes. Used with the `core` mutex.
    pub(crate) glocks_changed: Condvar,
    /// Invalidates the kernel's caches before a glock is released.
    pub(crate) invalidator: OnceLock<Box<dyn CacheInvalidator>>,
    /// Serializes journal recovery. Cluster locks cannot do that, because they belong to the node and not to
    /// a thread.
    pub(crate) recovery: Mutex<()>,
    /// Signalled when a freeze ends. Used with the `core` mutex.
    pub(crate) thawed: Condvar,
    /// Wakes the log writer when a flush is due or the file system closes. Used with the `core` mutex.
    pub(crate) flush_due: Condvar,
    /// A thread runs `run_log_writer`. Otherwise operations flush the journal themselves.
    pub(crate) has_log_writer: AtomicBool,
    /// Number of device flushes started so far.
    pub(crate) flushes: AtomicU64,
    /// Freed blocks are discarded on the device.
    pub(crate) discards: AtomicBool,
}

/// How often an operation may overflow an empty transaction before it is rejected as too large for the
/// journal.
const LOG_FULL_RETRIES: u32 = 3;

/// Blocks at most this far apart are fetched in one read, which is faster than two requests.
const READ_GAP_BLOCKS_MAX: u64 = 8;

/// How often `quiesce` tries to bring the local statfs changes to zero while other threads keep writing. A
/// remainder is harmless.
const STATFS_SYNC_TRIES: u32 = 8;

static ZEROES: [u8; 1 << 16] = [0; 1 << 16];

impl FileSystem {
    pub(crate) fn core(&self) -> Result<MutexGuard<'_, Core>, Error> {
        self.check_not_withdrawn()?;
        self.core
            .lock()
            .map_err(|_| self.withdraw("a thread panicked in the middle of an operation".to_owned()))
    }

    pub(crate) fn journal(&self) -> io::Result<Arc<Journal>> {
        self.journal.clone().ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }

    /// Returns whether the file system is frozen, by this node or by another.
    pub fn is_frozen(&self) -> bool {
        self.core().is_ok_and(|core| core.is_frozen)
    }

    /// The reason for the withdraw, if corruption or an I/O or lock failure has stopped the file system.
    pub fn withdrawn(&self) -> Option<&str> {
        self.withdrawn.get().map(String::as_str)
    }

    pub(crate) fn check_not_withdrawn(&self) -> Result<(), Error> {
        self.withdrawn.get().map_or(Ok(()), |why| Err(Error::Withdrawn(why.clone())))
    }

    /// Stops the file system permanently and returns the error to report. The disk stays as of the last
    /// commit, and the next mount replays the journal.
    #[cold]
    pub(crate) fn withdraw(&self, why: String) -> Error {
        if self.withdrawn.set(why.clone()).is_ok() {
            tracing::error!(why, "GFS2 withdraws; unmount it and run fsck.gfs2");
        }
        Error::Withdrawn(self.withdrawn.get().cloned().unwrap_or(why))
    }

    /// Runs an operation, retrying it after fetching any blocks, glocks or journal space that it lacked.
    pub(crate) fn run<T>(
        &self,
        operation: impl FnMut(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Result<T, Error> {
        self.run_with(&[], operation)
    }

    /// Runs an operation like `run`, then writes the parts of `payload` that it mapped to disk locations.
    pub(crate) fn run_with<T>(
        &self,
        payload: &[u8],
        mut operation: impl FnMut(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Result<T, Error> {
        let (mut times_full, mut has_freed) = (0, false);
        let (mut required, mut holders) = (RequiredGlocks::new(), None);
        loop {
            let mut core = self.core()?;
            let is_first = core.log.as_ref().is_some_and(|log| !log.is_dirty());
            match core.attempt(now(), &mut operation) {
                Ok(Completed { value, writes, record }) => {
                    self.hold_reply_glocks(&mut core);
                    let generation = core.log.as_ref().map_or(0, |log| log.generation);
                    let is_due = core.is_due();
                    let quotas_to_sync = core.quotas.take_needs_sync();
                    if !writes.is_empty() {
                        // Register the writes under the mutex, before another thread can commit the
                        // transaction.
                        self.ordered_writes.begin(generation);
                        drop(core);
                        let written = self.write_data(payload, &writes).and_then(|()| match record {
                            Some((record, written)) => Ok(written.mark_written(record)?),
                            None => Ok(()),
                        });
                        self.ordered_writes.end(generation);
                        written?;
                    } else {
                        drop(core);
                    }
                    if is_due && self.has_log_writer.load(Relaxed) {
                        self.flush_due.notify_one();
                    } else if is_due {
                        self.flush_if_due(false)?;
                    }
                    if !quotas_to_sync.is_empty() {
                        drop(holders);
                        self.sync_quotas_of(&quotas_to_sync)?;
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
                    drop(self.acquire_inode_glock(index, IoMode::Shared)?);
                }
                Err(Abort::NeedsQuota(id)) => {
                    drop(core);
                    drop(holders.take());
                    self.load_quota(id)?;
                }
                Err(Abort::NeedsGlocks(missing)) => {
                    drop(core);
                    // Release all holders and reacquire in lock order, to avoid deadlocks.
                    drop(holders.take());
                    for (name, mode) in missing {
                        let wanted = required.entry(name).or_insert(mode);
                        *wanted = mode.max(*wanted);
                    }
                    holders = Some(self.acquire_glocks(&required)?);
                }
                Err(Abort::LogFull) => {
                    drop(core);
                    // Count only attempts on an empty transaction: otherwise other operations may have used
                    // up the space.
                    times_full += u32::from(is_first);
                    if times_full > LOG_FULL_RETRIES {
                        return Err(Error::Refused(Errno::NOBUFS));
                    }
                    self.flush_and_checkpoint()?;
                }
                Err(Abort::Frozen) => {
                    // Release the glocks, so that other nodes can read during the freeze.
                    if holders.is_some() {
                        drop(core);
                        drop(holders.take());
                        core = self.core()?;
                    }
                    let frozen = self.thawed.wait_while(core, |core| core.is_frozen);
                    drop(frozen.unwrap_or_else(PoisonError::into_inner));
                }
                Err(Abort::Refused(Errno::NOSPC))
                    if !has_freed && core.log.as_ref().is_some_and(Log::is_dirty) =>
                {
                    // A commit makes the blocks freed by the running transaction available.
                    has_freed = true;
                    drop(core);
                    self.commit()?;
                }
                Err(Abort::Refused(errno)) => {
                    // The kernel may cache a negative result too.
                    self.hold_reply_glocks(&mut core);
                    return Err(Error::Refused(errno));
                }
                Err(Abort::Corrupt(damage)) => return Err(self.withdraw(damage.to_string())),
            }
        }
    }

    /// Reads blocks into the cache, releasing the mutex during the I/O.
    fn read_blocks(&self, mut core: MutexGuard<'_, Core>, mut blocks: Vec<u64>) -> Result<(), Error> {
        blocks.sort_unstable();
        blocks.dedup();
        let numbers: Vec<u64> = blocks.iter().map(|addr| core.cache.begin_read(*addr)).collect();
        drop(core);
        let size = self.geometry.block;
        let is_beyond = |addr: &&u64| **addr >= self.device.size_bytes() >> size.shift();
        if blocks.last().is_some_and(|addr| is_beyond(&addr)) {
            self.device.measure()?;
        }
        if let Some(addr) = blocks.last().filter(is_beyond) {
            return Err(
                self.withdraw(format!("a pointer leads to block {addr}, beyond the end of the device"))
            );
        }
        let runs: Vec<_> = blocks.chunk_by(|one, next| next - one <= READ_GAP_BLOCKS_MAX).collect();
        let byte_range = |run: &[u64]| {
            let (first, blocks) = (run[0], run[run.len() - 1] - run[0] + 1);
            (first << size.shift(), blocks << size.shift())
        };
        if runs.len() > 1 {
            runs.iter()
                .map(|run| byte_range(run))
                .for_each(|(offset, len)| self.device.will_read(offset, len));
        }
        let mut read = Vec::with_capacity(blocks.len());
        for run in runs {
            let (offset, len) = byte_range(run);
            let mut bytes = vec![0; len as usize];
            self.device.read_at(&mut bytes, offset)?;
            let block = |addr: &u64| &bytes[((addr - run[0]) << size.shift()) as usize..][..size.bytes()];
            read.extend(run.iter().map(|addr| Arc::from(block(addr))));
        }
        let mut core = self.core()?;
        for ((addr, number), data) in blocks.iter().zip(numbers).zip(read) {
            core.cache.end_read(*addr, number, data);
        }
        core.shrink();
        Ok(())
    }

    fn write_data(&self, payload: &[u8], writes: &[DataWrite]) -> Result<(), Error> {
        let is_within_a_block = |offset: u64| !offset.is_multiple_of(self.geometry.block.bytes() as u64);
        // Merge the parts of a new block into one write, so that the device gets whole blocks.
        let parts =
            |one: &DataWrite, next: &DataWrite| one.end() == next.offset && is_within_a_block(next.offset);
        for run in writes.chunk_by(parts) {
            let written = match run {
                [DataWrite { offset, source: WriteSource::Zeroes(len) }] => {
                    self.write_zeroes(*offset..offset + len)
                }
                [one] => self.device.write_at(&one.source.bytes(payload), one.offset),
                parts => {
                    let bytes: Vec<_> = parts.iter().map(|part| part.source.bytes(payload)).collect();
                    self.device.write_at(&bytes.concat(), parts[0].offset)
                }
            };
            // The blocks already belong to the file. Withdraw, so that their stale contents are never
            // exposed.
            written.map_err(|why| self.withdraw(format!("cannot write file data: {why}")))?;
        }
        Ok(())
    }

    fn write_zeroes(&self, range: Range<u64>) -> io::Result<()> {
        let mut at = range.start;
        while at < range.end {
            let len = (range.end - at).min(ZEROES.len() as u64);
            self.device.write_at(&ZEROES[..len as usize], at)?;
            at += len;
        }
        Ok(())
    }

    /// Commits or checkpoints if the journal is filling up. Call it periodically; set `is_due` to commit any
    /// pending change.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn tick(&self, is_due: bool) -> Result<(), Error> {
        self.flush_if_due(is_due)
    }

    /// Makes all completed operations durable.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn sync(&self) -> Result<(), Error> {
        self.commit()
    }

    /// Freezes the file system on all nodes: the journals become clean, and writers block until `thaw`.
    ///
    /// # Errors
    /// EBUSY if it is frozen already; EROFS if it is read-only; or if it has withdrawn.
    pub fn freeze(&self) -> Result<(), Error> {
        self.freeze_others()?;
        if let Err(why) = self.quiesce(FLUSH_FREEZE, |core| &mut core.is_frozen) {
            self.thaw_others()?;
            return Err(why);
        }
        Ok(self.core()?.redo.as_ref().map_or(Ok(()), |redo| redo.set_frozen(true))?)
    }

    /// Syncs quotas and statfs, sets the flag that `mark` selects to block further changes, and marks the
    /// journal clean.
    pub(crate) fn quiesce(&self, why: u32, mark: impl Fn(&mut Core) -> &mut bool) -> Result<(), Error> {
        for tries_left in (0..STATFS_SYNC_TRIES).rev() {
            let mut core = self.core()?;
            if core.log.is_none() || core.is_read_only {
                return Err(Error::Refused(Errno::ROFS));
            }
            if core.is_frozen {
                return Err(Error::Refused(Errno::BUSY));
            }
            let stops = core.statfs.local == StatfsChange::default() || tries_left == 0;
            *mark(&mut core) = stops;
            if stops {
                break;
            }
            drop(core);
            self.sync_quotas()?;
            self.sync_statfs()?;
        }
        self.close_journal(why)
    }

    /// Switches between read-only and read-write. Switching to read-only leaves a clean journal.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen; EROFS on a spectator mount; or if it has withdrawn.
    pub fn set_read_only(&self, is_read_only: bool) -> Result<(), Error> {
        let mut core = self.core()?;
        if core.is_read_only == is_read_only {
            return Ok(());
        }
        if is_read_only {
            drop(core);
            return self.quiesce(FLUSH_SHUTDOWN, |core| &mut core.is_read_only);
        }
        if core.log.is_none() {
            return Err(Error::Refused(Errno::ROFS));
        }
        core.is_read_only = false;
        Ok(())
    }

    /// Ends a freeze and wakes the blocked writers.
    ///
    /// # Errors
    /// EINVAL if the file system is not frozen, or was frozen by another node; or if it has withdrawn.
    pub fn thaw(&self) -> Result<(), Error> {
        self.thaw_others()?;
        let mut core = self.core()?;
        let was_frozen = std::mem::take(&mut core.is_frozen);
        core.redo.as_ref().map_or(Ok(()), |redo| redo.set_frozen(false))?;
        drop(core);
        self.thawed.notify_all();
        if was_frozen { Ok(()) } else { Err(Error::Refused(Errno::INVAL)) }
    }

    /// Unmounts cleanly: syncs quotas and statfs, marks the journal clean and releases all glocks.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn close(&self) -> Result<(), Error> {
        let mut core = self.core()?;
        if core.log.is_none() {
            return Ok(());
        }
        core.is_frozen = false;
        let is_read_only = core.is_read_only;
        drop(core);
        self.thawed.notify_all();
        if !is_read_only {
            self.sync_quotas()?;
            self.sync_statfs()?;
            self.close_journal(FLUSH_SHUTDOWN)?;
        }
        self.core()?.log = None;
        self.flush_due.notify_all();
        self.release_all_glocks()
    }
}

impl Core {
    /// Evicts cached blocks down to the limit, keeping those that await a checkpoint.
    pub fn shrink(&mut self) {
        let log = self.log.as_ref();
        self.cache.shrink(|addr| log.is_some_and(|log| log.is_pending(addr)));
    }
}

impl std::fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileSystem").field("withdrawn", &self.withdrawn).finish_non_exhaustive()
    }
}
