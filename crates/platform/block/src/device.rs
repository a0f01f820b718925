//! The blocking interface through which a file system reads, writes and flushes a disk.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use rustix::fs::{Advice, FallocateFlags, Mode, OFlags};

use crate::buffer::{ALIGNMENT_BYTES, Buffer};
use crate::topology::{self, Topology};

/// A disk with blocking, byte-addressed I/O. It may be used from several threads; overlapping requests are
/// not ordered.
pub trait Device: Send + Sync {
    /// The size as of the last [`measure`](Self::measure).
    fn size_bytes(&self) -> u64;

    /// Queries the current size, which may have grown, and updates [`size_bytes`](Self::size_bytes).
    ///
    /// # Errors
    /// If the disk cannot be queried.
    fn measure(&self) -> io::Result<u64> {
        Ok(self.size_bytes())
    }

    /// Reads exactly `into.len()` bytes at `offset`.
    ///
    /// # Errors
    /// On an I/O error; `UnexpectedEof` beyond the end of the disk.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `from` at `offset`. The data is durable after the next `flush`.
    ///
    /// # Errors
    /// On an I/O error.
    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()>;

    /// Like `write_at`, but returns only when the disk has the data, if only in its own cache.
    ///
    /// # Errors
    /// On an I/O error.
    fn write_through(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(from, offset)
    }

    /// Makes all completed writes durable.
    ///
    /// # Errors
    /// On an I/O error, after which some of those writes may be lost.
    fn flush(&self) -> io::Result<()>;

    /// Declares a byte range unused. Its contents are undefined afterwards.
    ///
    /// # Errors
    /// If the disk fails or does not support discards. Callers may ignore this.
    fn discard(&self, offset: u64, len: u64) -> io::Result<()>;

    /// Hints that this range will be read soon.
    fn will_read(&self, offset: u64, len: u64) {
        let _ = (offset, len);
    }
}

/// A regular file or block device, accessed through the page cache unless it is [`shared`](Self::shared).
#[derive(Debug)]
pub struct FileDevice {
    file: File,
    /// A second descriptor with `O_DIRECT` for large transfers, if the device supports it.
    direct: Option<File>,
    /// Idle descriptors for `write_part_of_page`. The kernel reports an error once to each descriptor, so neither
    /// `flush` nor another write may share the one that waits for it.
    watchers: Mutex<Vec<File>>,
    size_bytes: AtomicU64,
    is_block_device: bool,
    /// The logical sector size, set if other nodes also write to the disk. All transfers then bypass the page
    /// cache.
    shared_sector_bytes: Option<usize>,
}

/// Transfers of at least this size use direct I/O, because copying them costs more than waiting for the disk.
const DIRECT_BYTES_MIN: usize = 256 << 10;

impl FileDevice {
    /// Opens a file or block device for reading and, if `writable`, for writing.
    ///
    /// # Errors
    /// From open(2), or if `path` is neither a regular file nor a block device.
    pub fn open(path: &Path, writable: bool) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(writable).open(path)?;
        Self::of(file)
    }

    /// Wraps an open file or block device.
    ///
    /// # Errors
    /// If it is neither a regular file nor a block device.
    pub fn of(file: File) -> io::Result<Self> {
        let kind = rustix::fs::FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode);
        if !matches!(kind, rustix::fs::FileType::RegularFile | rustix::fs::FileType::BlockDevice) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "neither a file nor a block device"));
        }
        let is_block_device = kind == rustix::fs::FileType::BlockDevice;
        if is_block_device {
            // The page cache lasts while anything has the device open, and does not have other nodes' writes.
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        let direct = if is_block_device { reopen_direct(&file) } else { None };
        let device = Self {
            file,
            direct,
            watchers: Mutex::default(),
            size_bytes: AtomicU64::new(0),
            is_block_device,
            shared_sector_bytes: None,
        };
        device.measure()?;
        Ok(device)
    }

    /// Switches to direct I/O only, for a disk that other nodes also write to.
    ///
    /// A write touches only the logical sectors that it covers. A partly covered sector is read and written
    /// back, so the caller must own that whole sector.
    ///
    /// # Errors
    /// If the device does not support direct I/O.
    pub fn shared(self) -> io::Result<Self> {
        let sector_bytes = self.topology()?.map(|topology| topology.logical_sector_bytes);
        match sector_bytes.filter(|bytes| *bytes > 0 && self.direct.is_some()) {
            Some(bytes) => Ok(Self { shared_sector_bytes: Some(bytes as usize), ..self }),
            None => Err(io::Error::new(io::ErrorKind::Unsupported, "the device does not support direct I/O")),
        }
    }

    fn check_within(&self, offset: u64, len: usize) -> io::Result<()> {
        let end = offset.saturating_add(len as u64);
        if end > self.size_bytes() && end > self.measure()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    /// Allocates an aligned buffer for the sectors that cover a byte range. Returns it with its disk offset
    /// and the range's offset within it.
    fn sector_buffer(
        &self,
        offset: u64,
        len: usize,
        sector_bytes: usize,
    ) -> io::Result<(Buffer, u64, usize)> {
        let within = (offset % sector_bytes as u64) as usize;
        let start = offset - within as u64;
        let all = (within + len).next_multiple_of(sector_bytes);
        self.check_within(start, all)?;
        Ok((Buffer::new(all), start, within))
    }

    /// The direct descriptor, if a transfer is large and aligned. The kernel keeps it coherent with the buffered one.
    fn direct_for(&self, bytes: &[u8], offset: u64) -> Option<&File> {
        let is_direct = bytes.len() >= DIRECT_BYTES_MIN && is_aligned(bytes, offset, ALIGNMENT_BYTES);
        self.direct.as_ref().filter(|_| is_direct)
    }

    /// Writes through the page cache, where another thread may be writing the rest of the page, and waits for the disk.
    fn write_part_of_page(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if from.is_empty() {
            return Ok(());
        }
        let watchers = || self.watchers.lock();
        let idle = watchers().pop();
        let watcher =
            idle.map_or_else(|| File::open(format!("/proc/self/fd/{}", self.file.as_raw_fd())), Ok)?;
        let sync = |how| {
            // SAFETY: the call takes no pointers.
            match unsafe { libc::sync_file_range(watcher.as_raw_fd(), offset as i64, from.len() as i64, how) }
            {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            }
        };
        // This takes the errors of earlier writes.
        let _ = sync(libc::SYNC_FILE_RANGE_WAIT_BEFORE);
        let written = self.file.write_all_at(from, offset).and_then(|()| {
            sync(
                libc::SYNC_FILE_RANGE_WAIT_BEFORE
                    | libc::SYNC_FILE_RANGE_WRITE
                    | libc::SYNC_FILE_RANGE_WAIT_AFTER,
            )
        });
        watchers().push(watcher);
        written
    }

    /// Opens a block device with `O_EXCL`, or [claims](crate::claim_file) a regular file.
    ///
    /// # Errors
    /// `EBUSY` if it is mounted or otherwise claimed; otherwise as for [`open`](Self::open).
    pub fn open_exclusively(path: &Path, is_writable: bool) -> io::Result<Self> {
        let flags = OFlags::EXCL.bits().cast_signed();
        let file = OpenOptions::new().read(true).write(is_writable).custom_flags(flags).open(path)?;
        crate::claim_file(&file, crate::Claim::Exclusive)?;
        Self::of(file)
    }

    /// Whether this is a block device rather than a regular file.
    pub fn is_block_device(&self) -> bool {
        self.is_block_device
    }

    /// Whether the block device's read-only flag is set. Such a device can be opened for writing but refuses
    /// writes.
    pub fn is_read_only(&self) -> io::Result<bool> {
        if self.is_block_device { topology::is_read_only(&self.file) } else { Ok(false) }
    }

    /// Writes back and drops a block device's page cache, so that later reads see what other nodes have
    /// written.
    pub fn drop_cache(&self) -> io::Result<()> {
        if self.is_block_device { topology::drop_cache(&self.file) } else { Ok(()) }
    }

    /// The block device's sector sizes and I/O hints, or `None` for a regular file.
    pub fn topology(&self) -> io::Result<Option<Topology>> {
        self.is_block_device.then(|| Topology::of(&self.file)).transpose()
    }
}

/// Whether direct I/O can transfer `bytes` in place, on a disk with sectors of `sector_bytes`.
fn is_aligned(bytes: &[u8], offset: u64, sector_bytes: usize) -> bool {
    bytes.as_ptr().addr().is_multiple_of(sector_bytes.max(ALIGNMENT_BYTES))
        && bytes.len().is_multiple_of(sector_bytes)
        && offset.is_multiple_of(sector_bytes as u64)
}

/// Reopens `file` with `O_DIRECT`, if that is supported.
fn reopen_direct(file: &File) -> Option<File> {
    let mode = rustix::fs::fcntl_getfl(file).ok()? & OFlags::RWMODE;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    rustix::fs::open(path, mode | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).ok().map(File::from)
}

impl Device for FileDevice {
    fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Relaxed)
    }

    fn measure(&self) -> io::Result<u64> {
        // Seeking also works for a block device, whose `st_size` is 0.
        let size_bytes = rustix::fs::seek(&self.file, rustix::fs::SeekFrom::End(0))?;
        self.size_bytes.store(size_bytes, Relaxed);
        Ok(size_bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        if let Some((direct, sector_bytes)) = self.direct.as_ref().zip(self.shared_sector_bytes) {
            if is_aligned(into, offset, sector_bytes) {
                self.check_within(offset, into.len())?;
                return direct.read_exact_at(into, offset);
            }
            let (mut sectors, start, within) = self.sector_buffer(offset, into.len(), sector_bytes)?;
            direct.read_exact_at(&mut sectors, start)?;
            into.copy_from_slice(&sectors[within..within + into.len()]);
            return Ok(());
        }
        self.direct_for(into, offset).unwrap_or(&self.file).read_exact_at(into, offset)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if let Some((direct, sector_bytes)) = self.direct.as_ref().zip(self.shared_sector_bytes) {
            if is_aligned(from, offset, sector_bytes) {
                self.check_within(offset, from.len())?;
                return direct.write_all_at(from, offset);
            }
            let (mut sectors, start, within) = self.sector_buffer(offset, from.len(), sector_bytes)?;
            if sectors.len() != from.len() {
                direct.read_exact_at(&mut sectors, start)?;
            }
            sectors[within..within + from.len()].copy_from_slice(from);
            return direct.write_all_at(&sectors, start);
        }
        match self.direct_for(from, offset) {
            Some(direct) if direct.write_all_at(from, offset).is_ok() => Ok(()),
            // The page cache tries again, and `flush` reports a failure as for a small write.
            _ => self.file.write_all_at(from, offset),
        }
    }

    fn write_through(&self, from: &[u8], offset: u64) -> io::Result<()> {
        let Some(direct) = self.direct.as_ref().filter(|_| self.shared_sector_bytes.is_none()) else {
            return self.write_at(from, offset);
        };
        let head_bytes = offset.next_multiple_of(ALIGNMENT_BYTES as u64) - offset;
        let (head, rest) = from.split_at(from.len().min(head_bytes as usize));
        let (pages, tail) = rest.split_at(rest.len() - rest.len() % ALIGNMENT_BYTES);
        self.write_part_of_page(head, offset)?;
        let offset = offset + head.len() as u64;
        if pages.is_empty() || is_aligned(pages, offset, ALIGNMENT_BYTES) {
            direct.write_all_at(pages, offset)?;
        } else {
            let mut aligned = Buffer::new(pages.len());
            aligned.copy_from_slice(pages);
            direct.write_all_at(&aligned, offset)?;
        }
        self.write_part_of_page(tail, offset + pages.len() as u64)
    }

    fn flush(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        if self.is_block_device {
            return topology::discard(&self.file, offset, len);
        }
        let how = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        Ok(rustix::fs::fallocate(&self.file, how, offset, len)?)
    }

    fn will_read(&self, offset: u64, len: u64) {
        if self.shared_sector_bytes.is_some() {
            return;
        }
        // This is only a hint, so errors are ignored.
        let _ = rustix::fs::fadvise(&self.file, offset, std::num::NonZeroU64::new(len), Advice::WillNeed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_write_that_fails_goes_through_the_page_cache() {
        let image = tempfile::NamedTempFile::new().unwrap();
        let read_only = File::open(image.path()).unwrap();
        let device = FileDevice { direct: Some(read_only), ..FileDevice::open(image.path(), true).unwrap() };
        let mut bytes = Buffer::new(DIRECT_BYTES_MIN);
        bytes.fill(7);
        assert!(device.direct_for(&bytes, 0).is_some());
        device.write_at(&bytes, 0).unwrap();
        assert_eq!(std::fs::read(image.path()).unwrap(), &bytes[..]);
    }
}
