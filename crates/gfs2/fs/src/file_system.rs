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

use crate::cluster::{Listener, Locks, Needs};
use crate::commit::{DataOnTheWay, now};
use crate::glock::{Glocks, Mode};
use crate::journal::Journal;
use crate::log::Log;
use crate::stop::{Attempt, Error, Stop};
use crate::transaction::{Core, DataWrite, Done, Source, Transaction};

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
    pub(crate) turn: Mutex<u64>,
    pub(crate) data: DataOnTheWay,
    pub(crate) glocks: Glocks,
    pub(crate) withdrawn: OnceLock<String>,
    /// The cluster lock manager, or `None` on a single-node mount.
    pub(crate) locks: Option<Arc<dyn Locks>>,
    /// Signalled when the state of a glock changes. Used with the `core` mutex.
    pub(crate) locks_changed: Condvar,
    /// Invalidates the kernel's caches before a glock is released.
    pub(crate) listener: OnceLock<Box<dyn Listener>>,
    /// Serializes journal recovery. Cluster locks cannot do that, because they belong to the node and not to
    /// a thread.
    pub(crate) recovery: Mutex<()>,
    /// Signalled when a freeze ends. Used with the `core` mutex.
    pub(crate) thawed: Condvar,
    /// Wakes the log writer when a flush is due or the file system closes. Used with the `core` mutex.
    pub(crate) due: Condvar,
    /// A thread runs `run_log_writer`. Otherwise operations flush the journal themselves.
    pub(crate) has_writer: AtomicBool,
    /// Number of device flushes started so far.
    pub(crate) flushes: AtomicU64,
    /// Freed blocks are discarded on the device.
    pub(crate) discards: AtomicBool,
}

/// How often an operation may overflow an empty transaction before it is rejected as too large for the
/// journal.
const FULL_MAX: u32 = 3;

/// Blocks at most this far apart are fetched in one read, which is faster than two requests.
const NEAR_BLOCKS: u64 = 8;

/// How often `quiesce` tries to bring the local statfs changes to zero while other threads keep writing. A
/// remainder is harmless.
const TOTALS_TRIES: u32 = 8;

static ZEROES: [u8; 1 << 16] = [0; 1 << 16];

impl FileSystem {
    pub(crate) fn core(&self) -> Result<MutexGuard<'_, Core>, Error> {
        self.check_alive()?;
        self.core.lock().map_err(|_| self.withdraw("a thread panicked in the middle of an operation".to_owned()))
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

    pub(crate) fn check_alive(&self) -> Result<(), Error> {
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
        let (mut needs, mut pins) = (Needs::new(), None);
        loop {
            let mut core = self.core()?;
            let is_first = core.log.as_ref().is_some_and(|log| !log.is_changed());
            match core.attempt(now(), &mut operation) {
                Ok(Done { value, writes, record }) => {
                    self.cover(&mut core);
                    let generation = core.log.as_ref().map_or(0, |log| log.generation);
                    let is_due = core.is_due();
                    let spent = core.quotas.take_spent();
                    if !writes.is_empty() {
                        // Register the writes under the mutex, before another thread can commit the
                        // transaction.
                        self.data.begin(generation);
                        drop(core);
                        let written = self.write_data(payload, &writes).and_then(|()| match record {
                            Some((record, written)) => Ok(written.note(record)?),
                            None => Ok(()),
                        });
                        self.data.end(generation);
                        written?;
                    } else {
                        drop(core);
                    }
                    if is_due && self.has_writer.load(Relaxed) {
                        self.due.notify_one();
                    } else if is_due {
                        self.tidy(false)?;
                    }
                    if !spent.is_empty() {
                        drop(pins);
                        self.sync_quotas_of(&spent)?;
                    }
                    return Ok(value);
                }
                Err(Stop::Missing(blocks)) => self.load(core, blocks)?,
                Err(Stop::NoIndex) => {
                    let index = core.files.rindex;
                    drop(core);
                    drop(pins.take());
                    // Every operation needs the rindex glock, so it is never held while waiting for other
                    // glocks.
                    drop(self.pin_inode(index, Mode::Shared)?);
                }
                Err(Stop::NoQuota(id)) => {
                    drop(core);
                    drop(pins.take());
                    self.learn_quota(id)?;
                }
                Err(Stop::Unlocked(missing)) => {
                    drop(core);
                    // Release all holders and reacquire in lock order, to avoid deadlocks.
                    drop(pins.take());
                    for (name, mode) in missing {
                        let wanted = needs.entry(name).or_insert(mode);
                        *wanted = mode.max(*wanted);
                    }
                    pins = Some(self.pin(&needs)?);
                }
                Err(Stop::LogFull) => {
                    drop(core);
                    // Count only attempts on an empty transaction: otherwise other operations may have used
                    // up the space.
                    times_full += u32::from(is_first);
                    if times_full > FULL_MAX {
                        return Err(Error::Refused(Errno::NOBUFS));
                    }
                    self.empty_journal()?;
                }
                Err(Stop::Frozen) => {
                    // Release the glocks, so that other nodes can read during the freeze.
                    if pins.is_some() {
                        drop(core);
                        drop(pins.take());
                        core = self.core()?;
                    }
                    let frozen = self.thawed.wait_while(core, |core| core.is_frozen);
                    drop(frozen.unwrap_or_else(PoisonError::into_inner));
                }
                Err(Stop::Refused(Errno::NOSPC))
                    if !has_freed && core.log.as_ref().is_some_and(Log::is_changed) =>
                {
                    // A commit makes the blocks freed by the running transaction available.
                    has_freed = true;
                    drop(core);
                    self.commit()?;
                }
                Err(Stop::Refused(errno)) => {
                    // The kernel may cache a negative result too.
                    self.cover(&mut core);
                    return Err(Error::Refused(errno));
                }
                Err(Stop::Damaged(damage)) => return Err(self.withdraw(damage.to_string())),
            }
        }
    }

    /// Reads blocks into the cache, releasing the mutex during the I/O.
    fn load(&self, mut core: MutexGuard<'_, Core>, mut blocks: Vec<u64>) -> Result<(), Error> {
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
        let runs: Vec<_> = blocks.chunk_by(|one, next| next - one <= NEAR_BLOCKS).collect();
        let place = |run: &[u64]| {
            let (first, blocks) = (run[0], run[run.len() - 1] - run[0] + 1);
            (first << size.shift(), blocks << size.shift())
        };
        if runs.len() > 1 {
            runs.iter().map(|run| place(run)).for_each(|(offset, len)| self.device.will_read(offset, len));
        }
        let mut read = Vec::with_capacity(blocks.len());
        for run in runs {
            let (offset, len) = place(run);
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
                [DataWrite { offset, source: Source::Zeroes(len) }] => {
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
        self.tidy(is_due)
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
        if let Err(why) = self.stop_changes(FLUSH_FREEZE, |core| &mut core.is_frozen) {
            self.thaw_others()?;
            return Err(why);
        }
        Ok(self.core()?.redo.as_ref().map_or(Ok(()), |redo| redo.set_frozen(true))?)
    }

    /// Syncs quotas and statfs, sets the flag that `mark` selects to block further changes, and marks the
    /// journal clean.
    pub(crate) fn stop_changes(&self, why: u32, mark: impl Fn(&mut Core) -> &mut bool) -> Result<(), Error> {
        for tries_left in (0..TOTALS_TRIES).rev() {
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
            return self.stop_changes(FLUSH_SHUTDOWN, |core| &mut core.is_read_only);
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
        self.due.notify_all();
        self.leave()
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
