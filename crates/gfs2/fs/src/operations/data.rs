//! The operations that access or free file data. They lock the inode, because they take several steps.

use std::ops::Range;

use gfs2_format::dinode::Flags;
use rustix::io::Errno;

use super::FileRequest;
use crate::error::Error;
use crate::glock::iopen::IopenBusy;
use crate::glock::name::LockMode;
use crate::handover::{HandoverKey, HandoverStore};
use crate::inode::attributes::{Attributes, Inode};
use crate::inode::bmap::BlockMap;
use crate::inode::file::{FileData, ReadSegment, SIZE_MAX, Seek};
use crate::inode::io_lock::WHOLE_FILE;
use crate::quota::charge::QuotaRecords;
use crate::transaction::data_write::WriteMode;

/// Maximum number of pointer blocks that one transaction processes when freeing a file. Halved until it fits
/// the journal.
const FREE_STEPS_MAX: u32 = 64;

/// The result of a read that may fill the kernel's page cache.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ReadExtent {
    /// The number of bytes read.
    pub len: usize,
    /// The byte ranges of the file that were read and have no blocks, in ascending order.
    pub holes: Vec<Range<u64>>,
}

impl FileRequest<'_> {
    /// Sets the chattr(1) flags selected by `mask` to their values in `wanted`.
    ///
    /// # Errors
    /// EOPNOTSUPP for changing `JDATA` on anything but a regular file.
    pub fn set_flags(&self, ino: u64, wanted: Flags, mask: Flags) -> Result<(), Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        let leaves_journal = mask.contains(Flags::JDATA)
            && !wanted.contains(Flags::JDATA)
            && self.attributes(ino)?.flags.contains(Flags::JDATA);
        if leaves_journal {
            // Data now bypasses the journal, so no older copy may remain there for a replay to restore.
            self.journal.flush_and_checkpoint()?;
        } else if mask.contains(Flags::JDATA) && wanted.contains(Flags::JDATA) {
            // Journaled data is read from the disk, so none of the file's blocks may be dirty.
            self.journal.sync()?;
        }
        self.runner.run(|tx| {
            if leaves_journal {
                BlockMap::new(tx, ino).evict_journaled_data()?;
            }
            Inode::new(tx, ino).set_flags(wanted, mask)
        })
    }

    /// Reads file data at `offset` into `into`, and returns the number of bytes read.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        self.read_extent(ino, offset, into).map(|read| read.len)
    }

    /// Like `read`, but also returns the holes.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read_extent(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<ReadExtent, Error> {
        let _guard = self.lock_inode(ino, self.blocks_of(offset, into.len()), LockMode::Shared)?;
        self.read_locked(ino, offset, into)
    }

    pub(super) fn read_locked(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<ReadExtent, Error> {
        let mut rest = into;
        let mut done = 0;
        let mut holes = Vec::new();
        for segment in self.runner.run(|tx| FileData::new(tx, ino).plan_read(offset, rest.len()))? {
            let len = match &segment {
                ReadSegment::Bytes(bytes) => bytes.len(),
                ReadSegment::Disk { len, .. } | ReadSegment::Zeroes(len) => *len,
            };
            let (here, more) = std::mem::take(&mut rest).split_at_mut(len);
            match segment {
                ReadSegment::Bytes(bytes) => here.copy_from_slice(&bytes),
                ReadSegment::Disk { offset, .. } => self.state.device.read_at(here, offset)?,
                ReadSegment::Zeroes(_) => {
                    here.fill(0);
                    holes.push(offset + done as u64..offset + (done + len) as u64);
                }
            }
            rest = more;
            done += len;
        }
        Ok(ReadExtent { len: done, holes })
    }

    /// Writes all of `payload` at `offset`. There are no short writes.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG or EPERM, in which case nothing was written. After EIO, any part may have been.
    pub fn write(&self, ino: u64, offset: u64, payload: &[u8]) -> Result<(), Error> {
        self.write_in_mode(ino, offset, payload, WriteMode::Cached)
    }

    /// Like `write`. With `WriteMode::Direct`, data that replaces committed data is on the disk when this returns.
    pub fn write_in_mode(&self, ino: u64, offset: u64, payload: &[u8], mode: WriteMode) -> Result<(), Error> {
        if payload.is_empty() {
            return Ok(());
        }
        let _guard = self.lock_blocks_for_write(ino, &self.blocks_of(offset, payload.len()))?;
        self.write_locked(ino, offset, payload, mode)
    }

    fn write_locked(&self, ino: u64, offset: u64, payload: &[u8], mode: WriteMode) -> Result<(), Error> {
        self.prepare_extension(ino, offset)?;
        self.runner.run_with(payload, mode, |tx| FileData::new(tx, ino).plan_write(offset, payload))
    }

    /// Atomically appends all of `payload` to the file, and returns the offset at which it was written.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG or EPERM, in which case nothing was written.
    pub fn append(&self, ino: u64, payload: &[u8]) -> Result<u64, Error> {
        self.append_reporting(ino, payload, |_| {})
    }

    /// Executes a WRITE, or completes it if a previous daemon began it. Appends if `offset`
    /// is `None`, and returns the offset. Remove `HandoverKey::Written` after the reply. The request must have an ID,
    /// and protect its reply, so that no other node changes the file before the outcome is recorded.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG or EPERM, in which case nothing was written.
    pub fn write_once(
        &self,
        handover: &dyn HandoverStore,
        ino: u64,
        offset: Option<u64>,
        payload: &[u8],
        mode: WriteMode,
    ) -> Result<u64, Error> {
        let request = self.runner.request_id().expect("the request has an ID");
        if let Some(offset) = handover.get(HandoverKey::Written(request)) {
            return Ok(offset);
        }
        let begun = HandoverKey::WriteOffset(request);
        let written = match offset.or_else(|| handover.get(begun)) {
            Some(offset) => self.write_in_mode(ino, offset, payload, mode).map(|()| offset),
            None => self.append_reporting(ino, payload, |offset| handover.set(begun, offset)),
        };
        if let Ok(offset) = written {
            handover.set(HandoverKey::Written(request), offset);
        }
        handover.remove(begun);
        written
    }

    /// Like `append`, but passes the offset to `report` before anything is written.
    fn append_reporting(&self, ino: u64, payload: &[u8], report: impl FnOnce(u64)) -> Result<u64, Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        let end = self.attributes(ino)?.size;
        report(end);
        self.write_locked(ino, end, payload, WriteMode::Cached).map(|()| end)
    }

    /// The number of bytes that the owner of an inode can still allocate, within the free space and the quotas.
    pub fn room_for(&self, ino: u64) -> Result<u64, Error> {
        let inode = self.attributes(ino)?;
        self.room_for_owner(inode.uid, inode.gid)
    }

    /// Like `room_for`, but takes no inode's glock.
    pub fn room_for_owner(&self, uid: u32, gid: u32) -> Result<u64, Error> {
        let allowed = self.runner.run(|tx| QuotaRecords::new(tx).blocks_within_quota(uid, gid))?;
        let block = self.state.geometry.block;
        Ok(self.state.core()?.statfs.statistics(block).free.min(allowed) << block.shift())
    }

    /// Drops the inode's block reservation. Call it when the file is closed.
    pub fn release_reservation(&self, ino: u64) {
        if let Ok(mut core) = self.state.core() {
            core.rgrps.reservations.remove(ino);
        }
    }

    /// Truncates or extends a file to `size` bytes.
    ///
    /// # Errors
    /// EFBIG, EPERM, ENOSPC.
    pub fn resize(&self, ino: u64, size: u64) -> Result<Attributes, Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        self.prepare_extension(ino, size)?;
        self.runner.run(|tx| FileData::new(tx, ino).resize(size))?;
        self.finish_truncate(ino)?;
        self.attributes(ino)
    }

    /// Zeroes the preallocated blocks between the end of a file and the offset `until`, before the file is extended
    /// over them. A write that a crash has undone may have left its data there, and the format cannot mark blocks as
    /// unwritten.
    fn prepare_extension(&self, ino: u64, until: u64) -> Result<(), Error> {
        let size = self.finish_truncate(ino)?;
        let mut start =
            self.state.geometry.blocks(size).saturating_mul(self.state.geometry.block.bytes() as u64);
        // The caller refuses an offset beyond the limit.
        while start < until && until <= SIZE_MAX {
            start = self.runner.run(|tx| FileData::new(tx, ino).zero_preallocated(start..until))?;
        }
        Ok(())
    }

    /// Frees the blocks beyond the end of a file with the `TRUNCATING` flag. Also completes a truncation that
    /// a crash interrupted. Returns the file's size.
    fn finish_truncate(&self, ino: u64) -> Result<u64, Error> {
        let attributes = self.attributes(ino)?;
        if attributes.flags.contains(Flags::TRUNCATING) {
            self.free_range(ino, self.state.geometry.blocks(attributes.size)..u64::MAX)?;
            self.runner.run(|tx| FileData::new(tx, ino).end_truncate())?;
        }
        Ok(attributes.size)
    }

    fn free_range(&self, ino: u64, range: Range<u64>) -> Result<(), Error> {
        let mut end = range.end;
        while end > range.start {
            end = self.in_steps(|steps| {
                self.runner.run(|tx| BlockMap::new(tx, ino).free_range(range.start..end, steps))
            })?;
        }
        Ok(())
    }

    /// Calls `operation` with a limit on the amount of work per transaction. Halves the limit and retries as
    /// long as the changes do not fit into the journal.
    fn in_steps<T>(&self, mut operation: impl FnMut(u32) -> Result<T, Error>) -> Result<T, Error> {
        let mut steps = FREE_STEPS_MAX;
        loop {
            match operation(steps) {
                Err(Error::Refused(Errno::NOBUFS)) if steps > 1 => steps /= 2,
                result => return result,
            }
        }
    }

    /// Allocates zeroed blocks for the holes in a byte range (fallocate(2)), extending the file unless
    /// `keeps_size` is set.
    ///
    /// # Errors
    /// ENOSPC, EDQUOT, EFBIG, EPERM.
    pub fn allocate(&self, ino: u64, range: Range<u64>, keeps_size: bool) -> Result<(), Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        self.prepare_extension(ino, if keeps_size { 0 } else { range.end })?;
        let mut start = range.start;
        while start < range.end {
            start = self.runner.run(|tx| FileData::new(tx, ino).preallocate(start..range.end, keeps_size))?;
        }
        Ok(())
    }

    /// Deallocates a byte range of a file, which then reads as zeroes. The size does not change.
    ///
    /// # Errors
    /// EPERM.
    pub fn punch_hole(&self, ino: u64, range: Range<u64>) -> Result<(), Error> {
        let _guard = self.lock_inode_for_write(ino)?;
        let blocks = self.runner.run(|tx| FileData::new(tx, ino).begin_punch_hole(range.clone()))?;
        self.free_range(ino, blocks)
    }

    /// Returns the offset of the next data or hole at or after `offset`.
    ///
    /// # Errors
    /// ENXIO if `offset` is at or beyond the end of the file, or no data follows.
    pub fn seek(&self, ino: u64, offset: u64, wanted: Seek) -> Result<u64, Error> {
        let _guard = self.lock_inode(ino, WHOLE_FILE, LockMode::Shared)?;
        self.runner.run(|tx| FileData::new(tx, ino).seek(offset, wanted))
    }

    /// Returns the address of a file's block on the device. Holes and journaled data have none.
    ///
    /// # Errors
    /// If the inode is not a regular file.
    pub fn block_address(&self, ino: u64, block: u64) -> Result<Option<u64>, Error> {
        let _guard = self.lock_inode(ino, WHOLE_FILE, LockMode::Shared)?;
        self.runner.run(|tx| FileData::new(tx, ino).block_address(block))
    }

    /// Frees an unlinked inode that is not open on this node; any other inode is left unchanged. Returns false if
    /// a node still references it. Another node that does so takes over the deletion.
    pub fn delete_unlinked(&self, ino: u64) -> Result<bool, Error> {
        Ok(self.attempt_deletion(ino)?.is_ok())
    }

    pub(crate) fn attempt_deletion(&self, ino: u64) -> Result<Result<(), IopenBusy>, Error> {
        let is_gone = || {
            Ok::<bool, Error>(
                self.state.is_shared() && !self.runner.run(|tx| Inode::new(tx, ino).is_unlinked())?,
            )
        };
        // Another node may have deleted the inode and reused its address. Do not disturb the new inode's users.
        if is_gone()? {
            return Ok(Ok(()));
        }
        let guard = self.lock_inode_for_write(ino)?;
        if is_gone()? {
            return Ok(Ok(()));
        }
        if let Err(busy) = self.glocks.try_lock_iopen_exclusive(ino)? {
            return Ok(Err(busy));
        }
        let freed = loop {
            match self.in_steps(|steps| self.runner.run(|tx| Inode::new(tx, ino).free_inode(steps))) {
                Ok(false) => {}
                freed => break freed,
            }
        };
        let forgotten = self.state.core()?.forget_write_failure(ino);
        drop(guard);
        self.glocks.release_iopen(ino)?;
        forgotten?;
        freed.map(|_| Ok(()))
    }
}
