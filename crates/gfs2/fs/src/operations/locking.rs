//! Locks an inode's data against other nodes, with its glock, and against other threads, with an I/O lock.
//!
//! The glock comes first: while it is awaited, other local threads may need the I/O lock to make progress.

use std::ops::Range;

use gfs2_format::dinode::Flags;

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::holder::GlockHolders;
use crate::glock::name::LockMode;
use crate::inode::io_lock::{IoGuard, WHOLE_FILE};
use crate::mount::quiesce::Writer;
use crate::transaction::gate::WriteGate;

type WriteGuards<'a> = (IoGuard<'a>, Writer<'a>, GlockHolders<'a>);

impl FileSystem {
    /// The logical blocks that `len` bytes at `offset` touch.
    pub(crate) fn blocks_of(&self, offset: u64, len: usize) -> Range<u64> {
        offset >> self.geometry.block.shift()..self.geometry.blocks(offset.saturating_add(len as u64))
    }

    pub(crate) fn lock_inode(
        &self,
        ino: u64,
        blocks: Range<u64>,
        mode: LockMode,
    ) -> Result<(IoGuard<'_>, GlockHolders<'_>), Error> {
        let holders = self.acquire_inode_glock(ino, mode)?;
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
        let dinode = self.core()?.cached_dinode(ino);
        Ok(match dinode.filter(|dinode| !dinode.flags().contains(Flags::TRUNCATING)) {
            Some(dinode) => blocks.start.min(dinode.size.get() >> self.geometry.block.shift())..blocks.end,
            None => WHOLE_FILE,
        })
    }

    /// On a shared mount, waits for a freeze to end and then delays the next one, so that a frozen node holds no glock
    /// that readers on other nodes need.
    fn begin_inode_write(&self, ino: u64) -> Result<(Writer<'_>, GlockHolders<'_>), Error> {
        loop {
            // Count the writer only afterwards: a frozen node cannot release the glock of a file with dirty pages.
            let holders = self.acquire_inode_glock(ino, LockMode::Exclusive)?;
            if let Some(writer) = self.try_begin_write()? {
                return Ok((writer, holders));
            }
            drop(holders);
            self.wait_for_gate(WriteGate::admits_writers)?;
        }
    }
}
