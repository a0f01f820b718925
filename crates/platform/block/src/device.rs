//! A disk as a file system sees it: bytes at offsets, and a way to make them last.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use rustix::fs::{Advice, FallocateFlags, Mode, OFlags};

use crate::buffer::{ALIGNMENT_BYTES, Buffer};
use crate::topology::{self, Topology};

/// A disk. Reads and writes may come from several threads; those that overlap have no order.
pub trait Device: Send + Sync {
    /// Its size when that was last looked at.
    fn size_bytes(&self) -> u64;

    /// Looks at its size: a disk may have grown.
    ///
    /// # Errors
    /// From the disk.
    fn measure(&self) -> io::Result<u64> {
        Ok(self.size_bytes())
    }

    /// Fills `into` with what is at `offset`.
    ///
    /// # Errors
    /// From the disk; `UnexpectedEof` beyond its end.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `from` at `offset`. It lasts after the next `flush`.
    ///
    /// # Errors
    /// From the disk.
    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()>;

    /// Returns when all writes that have returned before are stable.
    ///
    /// # Errors
    /// From the disk: some of them may be lost.
    fn flush(&self) -> io::Result<()>;

    /// The bytes from `offset` on are no longer needed; what is read there afterwards is anything.
    ///
    /// # Errors
    /// From the disk; nobody has to care.
    fn discard(&self, offset: u64, len: u64) -> io::Result<()>;

    /// `read_at` will be called for this range soon.
    fn will_read(&self, offset: u64, len: u64) {
        let _ = (offset, len);
    }
}

/// A file or a block device, through the page cache.
#[derive(Debug)]
pub struct FileDevice {
    file: File,
    /// The same past the page cache, for large transfers; none where that is not possible.
    direct: Option<File>,
    size_bytes: AtomicU64,
    is_block_device: bool,
    /// Its logical sector size, if other servers write to it too: all transfers then bypass the page cache.
    shared_sector_bytes: Option<usize>,
}

/// From so many bytes on a copy costs more than waiting for the disk.
const DIRECT_BYTES_MIN: usize = 256 << 10;

impl FileDevice {
    /// Opens it, for reading alone or for both.
    ///
    /// # Errors
    /// From open(2), and where it is neither a file nor a block device.
    pub fn open(path: &Path, writable: bool) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(writable).open(path)?;
        Self::of(file)
    }

    /// An open one.
    ///
    /// # Errors
    /// Where it is neither a file nor a block device.
    pub fn of(file: File) -> io::Result<Self> {
        let kind = rustix::fs::FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode);
        if !matches!(kind, rustix::fs::FileType::RegularFile | rustix::fs::FileType::BlockDevice) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "neither a file nor a block device"));
        }
        let is_block_device = kind == rustix::fs::FileType::BlockDevice;
        let direct = if is_block_device { past_the_cache(&file) } else { None };
        let device =
            Self { file, direct, size_bytes: AtomicU64::new(0), is_block_device, shared_sector_bytes: None };
        device.measure()?;
        Ok(device)
    }

    /// The same past the page cache, for a disk that other servers write to. A write touches only the logical sectors
    /// that it covers; a sector that it covers in part is read and written back, so the caller must own all of that sector.
    ///
    /// # Errors
    /// Where that is not possible.
    pub fn shared(self) -> io::Result<Self> {
        let sector_bytes: Option<u64> = self.topology()?.map(|topology| topology.logical_sector_bytes);
        match sector_bytes.filter(|bytes| *bytes > 0 && self.direct.is_some()) {
            Some(bytes) => Ok(Self { shared_sector_bytes: Some(bytes as usize), ..self }),
            None => Err(io::Error::new(io::ErrorKind::Unsupported, "it cannot be used past the page cache")),
        }
    }

    /// An aligned buffer for the sectors that hold these bytes, its offset on the disk, and where the bytes are in it.
    fn around(&self, offset: u64, len: usize, sector_bytes: usize) -> io::Result<(Buffer, u64, usize)> {
        let within = (offset % sector_bytes as u64) as usize;
        let start: u64 = offset - within as u64;
        let all: usize = (within + len).next_multiple_of(sector_bytes);
        let end: u64 = start.saturating_add(all as u64);
        if end > self.size_bytes() && end > self.measure()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok((Buffer::new(all), start, within))
    }

    /// Where a transfer of these bytes goes. The kernel keeps both ways in step.
    fn way(&self, bytes: &[u8], offset: u64) -> &File {
        let is_aligned = |value: usize| value.is_multiple_of(ALIGNMENT_BYTES);
        let is_direct = bytes.len() >= DIRECT_BYTES_MIN
            && is_aligned(bytes.as_ptr().addr())
            && is_aligned(bytes.len())
            && offset.is_multiple_of(ALIGNMENT_BYTES as u64);
        self.direct.as_ref().filter(|_| is_direct).unwrap_or(&self.file)
    }

    /// Opens it for both where nobody else uses it: what is mounted, or otherwise taken with `O_EXCL`, is busy.
    ///
    /// # Errors
    /// As `open`.
    pub fn open_exclusively(path: &Path) -> io::Result<Self> {
        let flags = OFlags::EXCL.bits().cast_signed();
        Self::of(OpenOptions::new().read(true).write(true).custom_flags(flags).open(path)?)
    }

    /// Whether it is a block device, and no file.
    pub fn is_block_device(&self) -> bool {
        self.is_block_device
    }

    /// Whether it refuses to be written to, although it could be opened for that.
    ///
    /// # Errors
    /// From ioctl(2).
    pub fn is_read_only(&self) -> io::Result<bool> {
        if self.is_block_device { topology::is_read_only(&self.file) } else { Ok(false) }
    }

    /// From here on what is read is what the disk has: a disk that another server writes to, too, does not tell the kernel.
    ///
    /// # Errors
    /// From ioctl(2).
    pub fn empty_cache(&self) -> io::Result<()> {
        if self.is_block_device { topology::empty_cache(&self.file) } else { Ok(()) }
    }

    /// How it likes to be used; none for a file.
    ///
    /// # Errors
    /// From ioctl(2).
    pub fn topology(&self) -> io::Result<Option<Topology>> {
        self.is_block_device.then(|| Topology::of(&self.file)).transpose()
    }
}

/// The same file, opened once more.
fn past_the_cache(file: &File) -> Option<File> {
    let mode = rustix::fs::fcntl_getfl(file).ok()? & OFlags::RWMODE;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    rustix::fs::open(path, mode | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).ok().map(File::from)
}

impl Device for FileDevice {
    fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Relaxed)
    }

    fn measure(&self) -> io::Result<u64> {
        // Works for both, where a block device's metadata say 0.
        let size_bytes = rustix::fs::seek(&self.file, rustix::fs::SeekFrom::End(0))?;
        self.size_bytes.store(size_bytes, Relaxed);
        Ok(size_bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        if let Some((direct, sector_bytes)) = self.direct.as_ref().zip(self.shared_sector_bytes) {
            let (mut sectors, start, within) = self.around(offset, into.len(), sector_bytes)?;
            direct.read_exact_at(&mut sectors, start)?;
            into.copy_from_slice(&sectors[within..within + into.len()]);
            return Ok(());
        }
        self.way(into, offset).read_exact_at(into, offset)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if let Some((direct, sector_bytes)) = self.direct.as_ref().zip(self.shared_sector_bytes) {
            let (mut sectors, start, within) = self.around(offset, from.len(), sector_bytes)?;
            if sectors.len() != from.len() {
                direct.read_exact_at(&mut sectors, start)?;
            }
            sectors[within..within + from.len()].copy_from_slice(from);
            return direct.write_all_at(&sectors, start);
        }
        self.way(from, offset).write_all_at(from, offset)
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
        // Only a hint.
        let _ = rustix::fs::fadvise(&self.file, offset, std::num::NonZeroU64::new(len), Advice::WillNeed);
    }
}
