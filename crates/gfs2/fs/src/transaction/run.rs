//! The retry loop that runs an operation, and the disk I/O between and after its attempts.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use rustix::io::Errno;
use threads::MutexGuard;

use super::data_write::{DataWrite, WriteMode, WriteSource};
use super::state::Core;
use super::{Completed, Transaction};
use crate::error::{Abort, Attempt, Error};
use crate::file_system::FileSystem;
use crate::glock::name::{LockMode, RequiredGlocks};
use crate::journal::log::Log;

/// How often an operation may overflow an empty transaction before it is rejected as too large for the
/// journal.
const LOG_FULL_RETRIES: u32 = 3;

/// Blocks at most this far apart are fetched in one read, which is faster than two requests.
const READ_GAP_BLOCKS_MAX: u64 = 8;

static ZEROES: [u8; 1 << 16] = [0; 1 << 16];

impl FileSystem {
    /// Runs an operation, retrying it after fetching any blocks, glocks or journal space that it lacked.
    pub(crate) fn run<T>(
        &self,
        operation: impl FnMut(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Result<T, Error> {
        self.run_with(&[], WriteMode::Cached, operation)
    }

    /// Runs an operation, retrying it after fetching any blocks, glocks or journal space that it lacked. Then
    /// performs the file data writes that the operation queued, which may refer to ranges of `payload`.
    pub(crate) fn run_with<T>(
        &self,
        payload: &[u8],
        mode: WriteMode,
        mut operation: impl FnMut(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Result<T, Error> {
        let mut times_full: u32 = 0;
        let (mut short_since, mut final_errors) = (None, Vec::new());
        let (mut required, mut holders) = (RequiredGlocks::new(), None);
        loop {
            let mut core = self.core()?;
            let is_first = core.log.as_ref().is_some_and(|log| !log.is_dirty());
            match Transaction::attempt(&mut core, payload, &mut operation) {
                Ok(Completed { value, writes, overwritten, record }) => {
                    self.hold_reply_glocks(&mut core);
                    let generation = core.log.as_ref().map_or(0, Log::generation);
                    let (is_due, is_overdue) = (core.is_due(), core.is_overdue());
                    let quotas_to_sync = core.quotas.complete();
                    if !writes.is_empty() {
                        // Register the writes under the mutex, before another thread can commit the
                        // transaction.
                        self.journal_writer.begin_data_writes(generation);
                        drop(core);
                        let mut written = self
                            .write_data(payload, &writes, mode)
                            .map_err(|why| self.fail_write(overwritten, mode, why));
                        // The operation's other changes stay after a failed overwrite.
                        if let (Ok(()) | Err(Error::Disk(_)), Some((record, log))) = (&written, record) {
                            written = log.mark_written(record).map_err(Error::from).and(written);
                        }
                        self.journal_writer.end_data_writes(generation);
                        written?;
                    } else {
                        drop(core);
                    }
                    if is_due && (!self.journal_writer.wake_thread() || is_overdue) {
                        self.flush_if_due(false)?;
                    }
                    if !quotas_to_sync.is_empty() {
                        drop(holders);
                        self.sync_quotas_after_reply(quotas_to_sync)?;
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
                    drop(self.acquire_inode_glock(index, LockMode::Shared)?);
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
                    for (name, needed) in missing {
                        let wanted = required.entry(name).or_insert(needed);
                        *wanted = needed.max(*wanted);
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
                    drop(core);
                    drop(holders.take());
                    self.release_reply_glocks();
                    self.wait_for_gate(|gate| !gate.is_frozen())?;
                }
                Err(Abort::Refused(errno @ (Errno::NOSPC | Errno::DQUOT)))
                    if !final_errors.contains(&errno) =>
                {
                    drop(core);
                    drop(holders.take());
                    self.release_reply_glocks();
                    if self.unlinked.wait_for_space(&mut short_since) {
                        final_errors.push(errno);
                    }
                    if errno == Errno::NOSPC {
                        // Freed blocks become available when their transaction's commit has ended.
                        self.commit_changes()?;
                    }
                }
                Err(Abort::Refused(errno)) => {
                    // The kernel may cache a negative result too.
                    self.hold_reply_glocks(&mut core);
                    return Err(Error::Refused(errno));
                }
                Err(Abort::Corrupt(corruption)) => return Err(self.withdraw(corruption.to_string())),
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

    fn write_data(&self, payload: &[u8], writes: &[DataWrite], mode: WriteMode) -> io::Result<()> {
        let write = |bytes: &[u8], offset| match mode {
            WriteMode::Cached => self.device.write_at(bytes, offset),
            WriteMode::Direct => self.device.write_through(bytes, offset),
        };
        let is_within_a_block = |offset: u64| !offset.is_multiple_of(self.geometry.block.bytes() as u64);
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
                if mode == WriteMode::Direct || self.core_unchecked().record_write_failure(Some(ino)) =>
            {
                Error::Disk(why)
            }
            _ => self.withdraw(format!("cannot write file data: {why}")),
        }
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
}
