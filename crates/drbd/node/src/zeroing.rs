//! Makes a range of a backing device read as zeroes, and deallocates it where that is allowed.
//!
//! A loop device forwards discards and write-zeroes requests in the same form, and the two replicas must stay
//! identical. A discarded range must therefore always read as zeroes, regardless of how the disk implements
//! discards.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::sync::OnceLock;

use block::Buffer;
use drbd_format::activity_log::EXTENT_SECTORS;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Setter};

use crate::driver::is_zero;

/// Size of each read or write when zeroes have to be written explicitly.
const PIECE_BYTES: u64 = 1 << 20;

/// A discard shorter than this is always verified by reading the range back, because disks tend to ignore
/// small discards.
const TRUSTED_BYTES: u64 = EXTENT_SECTORS * units::SECTOR_BYTES;

/// Size of the block used to test whether discarded blocks read as zeroes.
const PROBE_BYTES: usize = 4096;

/// The granularity at which a file system is assumed to punch holes.
const FILE_BLOCK_BYTES: u64 = 4096;

/// The ioctl that discards a byte range (`_IO(0x12, 119)` in linux/fs.h).
const BLKDISCARD: Opcode = 0x1277;

/// The granularity and alignment with which a disk deallocates space.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Granules {
    bytes: u64,
    /// The byte offset at which the disk's first unit of discard granularity starts (`discard_alignment`).
    offset: u64,
}

impl Granules {
    /// Determines the discard granularity of a block device or a file. Returns `None` if it does not support
    /// discards.
    pub fn of(file: &File) -> Option<Self> {
        let found = file.metadata().ok()?;
        if !found.file_type().is_block_device() {
            return Some(Self { bytes: FILE_BLOCK_BYTES, offset: 0 });
        }
        let major = rustix::fs::major(found.rdev());
        let minor = rustix::fs::minor(found.rdev());
        let number = |name: &str| -> Option<u64> {
            std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/{name}"))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        // A partition uses the queue limits of its parent disk.
        let limit =
            |name: &str| number(&format!("queue/{name}")).or_else(|| number(&format!("../queue/{name}")));
        limit("discard_max_bytes").filter(|&bytes| bytes != 0)?;
        let bytes = limit("discard_granularity")?.max(units::SECTOR_BYTES);
        Some(Self { bytes, offset: number("discard_alignment").unwrap_or(0) % bytes })
    }

    /// The disk's discard granularity, in bytes.
    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// Shrinks `range` to the boundaries of the disk's discard granularity. Returns `None` if nothing is
    /// left.
    fn within(self, range: &Range<u64>) -> Option<Range<u64>> {
        let start = range.start.saturating_sub(self.offset).next_multiple_of(self.bytes) + self.offset;
        let end = range.end.checked_sub(self.offset)? / self.bytes * self.bytes + self.offset;
        (start < end).then_some(start..end)
    }
}

/// The blocking disk operations that zeroing uses. Tests implement it in memory.
pub trait ZeroableDisk {
    /// The granularity of `discard`, or `None` if discards are not supported.
    fn granules(&self) -> Option<Granules>;
    /// Discards a byte range that is aligned to the disk's discard granularity.
    fn discard(&self, range: &Range<u64>) -> io::Result<()>;
    /// Has the disk zero a range without transferring data. Fails with `EOPNOTSUPP` if it cannot.
    fn offload(&self, range: &Range<u64>, may_unmap: bool) -> io::Result<()>;
    /// Reads exactly `into.len()` bytes at `offset`.
    fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()>;
    fn write(&self, from: &[u8], offset: u64) -> io::Result<()>;
    /// Makes earlier writes durable.
    fn flush(&self) -> io::Result<()>;
}

impl ZeroableDisk for File {
    fn granules(&self) -> Option<Granules> {
        // A regular file needs no discard, because punching a hole deallocates the space.
        Granules::of(self).filter(|_| self.metadata().is_ok_and(|found| found.file_type().is_block_device()))
    }

    fn discard(&self, range: &Range<u64>) -> io::Result<()> {
        let span = [range.start, range.end - range.start];
        // SAFETY: BLKDISCARD reads two 64-bit numbers.
        Ok(unsafe { rustix::ioctl::ioctl(self, Setter::<BLKDISCARD, [u64; 2]>::new(span)) }?)
    }

    fn offload(&self, range: &Range<u64>, may_unmap: bool) -> io::Result<()> {
        let how = if may_unmap { FallocateFlags::PUNCH_HOLE } else { FallocateFlags::ZERO_RANGE };
        let how = how | FallocateFlags::KEEP_SIZE;
        let len = range.end - range.start;
        Ok(rustix::io::retry_on_intr(|| rustix::fs::fallocate(self, how, range.start, len))?)
    }

    fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(into, offset)
    }

    fn write(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(from, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Zeroes ranges of one disk, and caches what it has learned about the disk's discards.
#[derive(Debug, Default)]
pub struct Zeroing {
    granules: OnceLock<Option<Granules>>,
    /// Whether a block that held data read as zeroes after a discard on this disk. Unset until that has been
    /// tested.
    discards_leave_zeroes: OnceLock<bool>,
}

impl Zeroing {
    /// Zeroes `range`. With `may_unmap`, its whole granules are discarded.
    ///
    /// # Errors
    /// If the disk reports an I/O error.
    pub fn zero(&self, disk: &impl ZeroableDisk, range: Range<u64>, may_unmap: bool) -> io::Result<()> {
        let granules = *self.granules.get_or_init(|| disk.granules());
        let Some(whole) = granules.filter(|_| may_unmap).and_then(|granules| granules.within(&range)) else {
            return zero_without_discard(disk, &range, may_unmap);
        };
        zero_without_discard(disk, &(range.start..whole.start), true)?;
        zero_without_discard(disk, &(whole.end..range.end), true)?;
        match self.discard(disk, &whole) {
            Ok(true) => Ok(()),
            Ok(false) => overwrite_data(disk, &whole),
            Err(error) if is_unsupported(&error) => zero_without_discard(disk, &whole, true),
            Err(error) => Err(error),
        }
    }

    /// Discards a byte range that is aligned to the disk's discard granularity. Returns whether the range is
    /// now known to read as zeroes.
    fn discard(&self, disk: &impl ZeroableDisk, range: &Range<u64>) -> io::Result<bool> {
        let is_long = range.end - range.start >= TRUSTED_BYTES;
        let known = self.discards_leave_zeroes.get().copied();
        // A full thin pool rejects the probe's write, but must still get the discard.
        let is_probe = is_long && known.is_none() && prepare_probe_block(disk, range.start).is_ok();
        disk.discard(range)?;
        if is_probe {
            let mut block = Buffer::new(PROBE_BYTES);
            disk.read(&mut block, range.start)?;
            let leaves_zeroes = is_zero(&block);
            if self.discards_leave_zeroes.set(leaves_zeroes).is_ok() && !leaves_zeroes {
                tracing::warn!("discards leave data on the backing device, so zeroes are written over it");
            }
            return Ok(leaves_zeroes);
        }
        Ok(is_long && known == Some(true))
    }
}

/// Ensures that the block at `offset`, which is about to be discarded, holds non-zero data.
fn prepare_probe_block(disk: &impl ZeroableDisk, offset: u64) -> io::Result<()> {
    let mut block = Buffer::new(PROBE_BYTES);
    disk.read(&mut block, offset)?;
    if is_zero(&block) {
        block.fill(0xff);
        disk.write(&block, offset)?;
    }
    // A discard that only drops the block from the disk's cache would prove nothing.
    disk.flush()
}

fn is_unsupported(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::OPNOTSUPP)
}

fn zero_without_discard(disk: &impl ZeroableDisk, range: &Range<u64>, may_unmap: bool) -> io::Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    match disk.offload(range, may_unmap) {
        Err(error) if is_unsupported(&error) && may_unmap => overwrite_data(disk, range),
        Err(error) if is_unsupported(&error) => {
            let zeroes = Buffer::zeroed(PIECE_BYTES as usize);
            pieces(range).try_for_each(|(offset, len)| disk.write(&zeroes[..len], offset))
        }
        outcome => outcome,
    }
}

/// Writes zeroes only over blocks that hold data, so that thin-provisioned storage does not fill up.
fn overwrite_data(disk: &impl ZeroableDisk, range: &Range<u64>) -> io::Result<()> {
    let mut buffer = Buffer::new(PIECE_BYTES as usize);
    for (offset, len) in pieces(range) {
        let piece = &mut buffer[..len];
        let (first, last) = match disk.read(piece, offset) {
            Ok(()) => {
                let has_data = |block: &[u8]| !is_zero(block);
                let blocks = || piece.chunks(block::ALIGNMENT_BYTES);
                let Some(found) = blocks().position(has_data).zip(blocks().rposition(has_data)) else {
                    continue;
                };
                found
            }
            // Writing may repair an unreadable block.
            Err(_) => (0, len / block::ALIGNMENT_BYTES),
        };
        let data = first * block::ALIGNMENT_BYTES..len.min((last + 1) * block::ALIGNMENT_BYTES);
        piece[data.clone()].fill(0);
        disk.write(&piece[data.clone()], offset + data.start as u64)?;
    }
    Ok(())
}

fn pieces(range: &Range<u64>) -> impl Iterator<Item = (u64, usize)> {
    let end = range.end;
    range.clone().step_by(PIECE_BYTES as usize).map(move |at| (at, (end - at).min(PIECE_BYTES) as usize))
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    const MIB: u64 = 1 << 20;
    const GRANULES: Granules = Granules { bytes: 64 << 10, offset: 4096 };

    /// An in-memory disk without a write-zeroes command, like dm-thin and most SATA SSDs.
    struct MemoryDisk {
        bytes: RefCell<Vec<u8>>,
        granules: Option<Granules>,
        discards_leave_zeroes: bool,
        discarded_bytes: Cell<u64>,
        read_bytes: Cell<u64>,
        written_bytes: Cell<u64>,
    }

    impl MemoryDisk {
        fn new(fill: u8, granules: Option<Granules>, discards_leave_zeroes: bool) -> Self {
            let bytes = RefCell::new(vec![fill; 12 * MIB as usize]);
            let [discarded_bytes, read_bytes, written_bytes] = Default::default();
            Self { bytes, granules, discards_leave_zeroes, discarded_bytes, read_bytes, written_bytes }
        }

        fn assert_zeroes_exactly(&self, range: Range<u64>) {
            let mut expected = vec![7; 12 * MIB as usize];
            expected[range.start as usize..range.end as usize].fill(0);
            assert!(*self.bytes.borrow() == expected, "not exactly {range:?} is zeroed");
        }
    }

    impl ZeroableDisk for MemoryDisk {
        fn granules(&self) -> Option<Granules> {
            self.granules
        }

        fn discard(&self, range: &Range<u64>) -> io::Result<()> {
            assert_eq!(self.granules.unwrap().within(range).as_ref(), Some(range), "misaligned");
            self.discarded_bytes.update(|sum| sum + range.end - range.start);
            if self.discards_leave_zeroes {
                self.bytes.borrow_mut()[range.start as usize..range.end as usize].fill(0);
            }
            Ok(())
        }

        fn offload(&self, _: &Range<u64>, _: bool) -> io::Result<()> {
            Err(Errno::OPNOTSUPP.into())
        }

        fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
            self.read_bytes.update(|sum| sum + into.len() as u64);
            into.copy_from_slice(&self.bytes.borrow()[offset as usize..][..into.len()]);
            Ok(())
        }

        fn write(&self, from: &[u8], offset: u64) -> io::Result<()> {
            self.written_bytes.update(|sum| sum + from.len() as u64);
            self.bytes.borrow_mut()[offset as usize..][..from.len()].copy_from_slice(from);
            Ok(())
        }

        fn flush(&self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn whole_granules_are_discarded_and_the_edges_zeroed() {
        let disk = MemoryDisk::new(7, Some(GRANULES), true);
        let range = 512..5 * MIB;
        Zeroing::default().zero(&disk, range.clone(), true).unwrap();
        disk.assert_zeroes_exactly(range.clone());
        let whole: u64 = 5 * MIB - GRANULES.bytes;
        assert_eq!(disk.discarded_bytes.get(), whole);
        assert_eq!(disk.written_bytes.get(), range.end - range.start - whole);
        assert!(disk.read_bytes.get() < MIB, "a disk that passed the probe was read back");
    }

    #[test]
    fn disk_that_ignores_discards_still_reads_as_zeroes() {
        let disk = MemoryDisk::new(7, Some(GRANULES), false);
        let zeroing = Zeroing::default();
        // The second range begins with zeroes, which must not fool the probe.
        for range in [0..2 * MIB, MIB..6 * MIB, 6 * MIB..11 * MIB] {
            zeroing.zero(&disk, range.clone(), true).unwrap();
            disk.assert_zeroes_exactly(0..range.end);
        }
    }

    #[test]
    fn without_discards_only_data_is_overwritten() {
        let disk = MemoryDisk::new(0, None, false);
        disk.bytes.borrow_mut()[3 * MIB as usize + 5000] = 7;
        Zeroing::default().zero(&disk, 0..12 * MIB, true).unwrap();
        assert!(is_zero(&disk.bytes.borrow()));
        assert_eq!(disk.written_bytes.get(), 4096);
    }

    #[test]
    fn zeroes_that_must_stay_allocated_are_not_discarded() {
        let disk = MemoryDisk::new(7, Some(GRANULES), true);
        Zeroing::default().zero(&disk, 512..5 * MIB, false).unwrap();
        disk.assert_zeroes_exactly(512..5 * MIB);
        assert_eq!((disk.discarded_bytes.get(), disk.written_bytes.get()), (0, 5 * MIB - 512));
    }
}
