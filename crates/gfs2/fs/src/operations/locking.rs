//! Locks an inode's data against other nodes, with its glock, and against other threads, with an I/O lock.
//!
//! The glock comes first: while it is awaited, other local threads may need the I/O lock to make progress.

use std::ops::Range;

use gfs2_format::dinode::Flags;

use super::FileRequest;
use crate::error::Error;
use crate::glock::holder::GlockHolders;
use crate::glock::name::LockMode;
use crate::inode::io_lock::{IoGuard, WHOLE_FILE};
use crate::transaction::gate::WriteGate;

type WriteGuards<'a> = (IoGuard<'a>, Writer<'a>, GlockHolders<'a>);

/// Delays a freeze of a shared mount until dropped (`sb_start_write`).
pub(crate) struct Writer<'a>(Option<&'a FileRequest<'a>>);

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        let Some(request) = self.0 else { return };
        request.is_writer.set(false);
        if request.state.core_unchecked().gate.remove_writer() {
            request.state.notify_gate_changed();
        }
    }
}

impl FileRequest<'_> {
    /// The logical blocks that `len` bytes at `offset` touch.
    pub(super) fn blocks_of(&self, offset: u64, len: usize) -> Range<u64> {
        offset >> self.state.geometry.block.shift()
            ..self.state.geometry.blocks(offset.saturating_add(len as u64))
    }

    pub(super) fn lock_inode(
        &self,
        ino: u64,
        blocks: Range<u64>,
        mode: LockMode,
    ) -> Result<(IoGuard<'_>, GlockHolders<'_>), Error> {
        let holders = self.runner.glocks().acquire_inode(ino, mode)?;
        Ok((self.io_locks.lock(ino, blocks, mode), holders))
    }

    /// Locks all of an inode's data exclusively.
    pub(crate) fn lock_inode_for_write(&self, ino: u64) -> Result<WriteGuards<'_>, Error> {
        let (writer, holders) = self.begin_inode_write(ino)?;
        Ok((self.io_locks.lock(ino, WHOLE_FILE, LockMode::Exclusive), writer, holders))
    }

    /// Locks what a write to `blocks` changes, so that writes to other parts of the file run in parallel.
    pub(super) fn lock_blocks_for_write(
        &self,
        ino: u64,
        blocks: &Range<u64>,
    ) -> Result<WriteGuards<'_>, Error> {
        let (writer, holders) = self.begin_inode_write(ino)?;
        let locked = self.blocks_changed_by_write(ino, blocks)?;
        let mut guard = self.io_locks.lock(ino, locked.clone(), LockMode::Exclusive);
        // The file may have been truncated during the wait. From here on it can only grow.
        let needed = self.blocks_changed_by_write(ino, blocks)?;
        if needed.start < locked.start || needed.end > locked.end {
            drop(guard);
            guard = self.io_locks.lock(ino, WHOLE_FILE, LockMode::Exclusive);
        }
        Ok((guard, writer, holders))
    }

    /// A write beyond the end of the file also unstuffs or zeroes the blocks from that end on, and any write
    /// completes an interrupted truncation.
    fn blocks_changed_by_write(&self, ino: u64, blocks: &Range<u64>) -> Result<Range<u64>, Error> {
        let dinode = self.state.core()?.cached_dinode(ino);
        Ok(match dinode.filter(|dinode| !dinode.flags().contains(Flags::TRUNCATING)) {
            Some(dinode) => {
                blocks.start.min(dinode.size.get() >> self.state.geometry.block.shift())..blocks.end
            }
            None => WHOLE_FILE,
        })
    }

    /// On a shared mount, waits for a freeze to end and then delays the next one, so that a frozen node holds no glock
    /// that readers on other nodes need.
    fn begin_inode_write(&self, ino: u64) -> Result<(Writer<'_>, GlockHolders<'_>), Error> {
        loop {
            // Count the writer only afterwards: a frozen node cannot release the glock of a file with dirty pages.
            let holders = self.runner.glocks().acquire_inode(ino, LockMode::Exclusive)?;
            if let Some(writer) = self.try_begin_write()? {
                return Ok((writer, holders));
            }
            drop(holders);
            self.state.wait_for_gate(WriteGate::admits_writers)?;
        }
    }

    /// Begins an operation of several transactions. Returns `None` if a shared mount is frozen or freezing.
    fn try_begin_write(&self) -> Result<Option<Writer<'_>>, Error> {
        if !self.state.is_shared() || self.is_writer.get() {
            return Ok(Some(Writer(None)));
        }
        let is_admitted = self.state.core()?.gate.try_add_writer();
        self.is_writer.set(is_admitted);
        Ok(is_admitted.then(|| Writer(Some(self))))
    }
}
