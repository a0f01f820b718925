//! A mounted file system, for many threads.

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

/// A mounted file system. Its operations are those of the system calls; permissions are the caller's to check.
pub struct FileSystem {
    pub(crate) device: Arc<dyn Device>,
    pub(crate) geometry: Geometry,
    pub(crate) core: Mutex<Core>,
    pub(crate) journal: Option<Arc<Journal>>,
    pub(crate) turn: Mutex<u64>,
    pub(crate) data: DataOnTheWay,
    pub(crate) glocks: Glocks,
    pub(crate) withdrawn: OnceLock<String>,
    /// Of all nodes, if others can have it mounted, too.
    pub(crate) locks: Option<Arc<dyn Locks>>,
    /// With `core`: what this node has of them.
    pub(crate) locks_changed: Condvar,
    /// Who remembers what he was told.
    pub(crate) listener: OnceLock<Box<dyn Listener>>,
    /// One thread at a time looks after journals of nodes that are gone: its locks are this node's, not a thread's.
    pub(crate) recovery: Mutex<()>,
    /// With `core`: it is frozen no more.
    pub(crate) thawed: Condvar,
    /// With `core`: the journal is to be written, or no more.
    pub(crate) due: Condvar,
    /// Somebody waits for `due`.
    pub(crate) has_writer: AtomicBool,
    /// Flushes of the disk that have begun.
    pub(crate) flushes: AtomicU64,
    /// The disk is told which blocks are freed.
    pub(crate) discards: AtomicBool,
}

/// Attempts that found no room in an empty journal; then the operation is too large for it.
const FULL_MAX: u32 = 3;

/// Blocks that are no farther apart are read at once, with what is between them: that is quicker than to ask the disk twice.
const NEAR_BLOCKS: u64 = 8;

/// While others change something, a node's own totals are soon not zero again. It is no harm if they stay so.
const TOTALS_TRIES: u32 = 8;

static ZEROES: [u8; 1 << 16] = [0; 1 << 16];

impl FileSystem {
    pub(crate) fn core(&self) -> Result<MutexGuard<'_, Core>, Error> {
        self.check_alive()?;
        self.core.lock().map_err(|_| self.withdraw("an operation broke off in the middle".to_owned()))
    }

    pub(crate) fn journal(&self) -> io::Result<Arc<Journal>> {
        self.journal.clone().ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }

    /// Whether this node or another one has frozen it.
    pub fn is_frozen(&self) -> bool {
        self.core().is_ok_and(|core| core.is_frozen)
    }

    /// Why it has withdrawn, if it has: it found damage or its disk failed, and writes no more.
    pub fn withdrawn(&self) -> Option<&str> {
        self.withdrawn.get().map(String::as_str)
    }

    pub(crate) fn check_alive(&self) -> Result<(), Error> {
        self.withdrawn.get().map_or(Ok(()), |why| Err(Error::Withdrawn(why.clone())))
    }

    /// Stops all writing. What is on the disk stays as the last commit left it, and is replayed by whoever mounts it next.
    #[cold]
    pub(crate) fn withdraw(&self, why: String) -> Error {
        if self.withdrawn.set(why.clone()).is_ok() {
            tracing::error!(why, "GFS2 withdraws; unmount it and run fsck.gfs2");
        }
        Error::Withdrawn(self.withdrawn.get().cloned().unwrap_or(why))
    }

    /// Tries an operation until it has what it needs.
    pub(crate) fn run<T>(
        &self,
        operation: impl FnMut(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Result<T, Error> {
        self.run_with(&[], operation)
    }

    /// The same, with bytes that the operation gives places on the disk.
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
                        // Registered before anybody can close the transaction.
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
                    // It is everybody's: nobody keeps it while he waits for other locks.
                    drop(self.pin_inode(index, Mode::Shared)?);
                }
                Err(Stop::NoQuota(id)) => {
                    drop(core);
                    drop(pins.take());
                    self.learn_quota(id)?;
                }
                Err(Stop::Unlocked(missing)) => {
                    drop(core);
                    // Nobody waits for a lock with others that come after it.
                    drop(pins.take());
                    for (name, mode) in missing {
                        let wanted = needs.entry(name).or_insert(mode);
                        *wanted = mode.max(*wanted);
                    }
                    pins = Some(self.pin(&needs)?);
                }
                Err(Stop::LogFull) => {
                    drop(core);
                    // With what others did it may not fit, although it does alone.
                    times_full += u32::from(is_first);
                    if times_full > FULL_MAX {
                        return Err(Error::Refused(Errno::NOBUFS));
                    }
                    self.empty_journal()?;
                }
                Err(Stop::Frozen) => {
                    // Others may want to read what it would have changed.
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
                    // What was freed since the last commit can be given away after it.
                    has_freed = true;
                    drop(core);
                    self.commit()?;
                }
                Err(Stop::Refused(errno)) => {
                    // That there is nothing may be remembered, too.
                    self.cover(&mut core);
                    return Err(Error::Refused(errno));
                }
                Err(Stop::Damaged(damage)) => return Err(self.withdraw(damage.to_string())),
            }
        }
    }

    /// Reads blocks while others go on.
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
        // The parts of a new block are written as one: a disk takes whole blocks.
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
            // The places belong to the file already: what was in them before must not be taken for its content.
            written.map_err(|why| self.withdraw(format!("data: {why}")))?;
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

    /// Writes what is due; to be called every now and then. `is_due`: also what nobody waits for.
    ///
    /// # Errors
    /// If it withdraws, or had.
    pub fn tick(&self, is_due: bool) -> Result<(), Error> {
        self.tidy(is_due)
    }

    /// Makes everything stable.
    ///
    /// # Errors
    /// If it withdraws, or had.
    pub fn sync(&self) -> Result<(), Error> {
        self.commit()
    }

    /// Leaves a disk on which nothing is to be replayed, and lets nobody on any node change anything until `thaw`: whoever tries waits.
    ///
    /// # Errors
    /// EBUSY where it is frozen already; EROFS where nothing is written anyway; if it withdraws, or had.
    pub fn freeze(&self) -> Result<(), Error> {
        self.freeze_others()?;
        if let Err(why) = self.stop_changes(FLUSH_FREEZE, |core| &mut core.is_frozen) {
            self.thaw_others()?;
            return Err(why);
        }
        Ok(self.core()?.redo.as_ref().map_or(Ok(()), |redo| redo.set_frozen(true))?)
    }

    /// Leaves a disk on which nothing is to be replayed, and changes nothing from then on.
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

    /// From now on nothing may be changed, and nothing is to be replayed; or all may be changed again.
    ///
    /// # Errors
    /// EBUSY where it is frozen; EROFS where nothing may ever be written; if it withdraws, or had.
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

    /// Lets everybody go on.
    ///
    /// # Errors
    /// EINVAL where it is not frozen, or another node has done it; if it had withdrawn.
    pub fn thaw(&self) -> Result<(), Error> {
        self.thaw_others()?;
        let mut core = self.core()?;
        let was_frozen = std::mem::take(&mut core.is_frozen);
        core.redo.as_ref().map_or(Ok(()), |redo| redo.set_frozen(false))?;
        drop(core);
        self.thawed.notify_all();
        if was_frozen { Ok(()) } else { Err(Error::Refused(Errno::INVAL)) }
    }

    /// Ends the mount in an orderly way: nothing is to be replayed afterwards, and nothing changes any more.
    ///
    /// # Errors
    /// If it withdraws, or had.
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
    /// Keeps the cache within its limit.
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
