//! Makes a range of a backing device read as zeroes, and gives its space back where that is allowed.
//!
//! A loop device passes discards and requests for zeroes on in the same form, and the two replicas must stay equal. So a
//! discarded range always reads as zeroes afterwards, whatever the disk makes of a discard.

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

use crate::shell::is_zero;

/// Bytes that are read or written at once.
const PIECE_BYTES: u64 = 1 << 20;

/// A shorter discard is always read back: these are the ones that disks tend to ignore. The engine issues no longer ones.
const TRUSTED_BYTES: u64 = EXTENT_SECTORS * units::SECTOR_BYTES;

/// Size of the block that shows whether discards leave zeroes.
const PROBE_BYTES: usize = 4096;

/// What a file system gives back of a file at once.
const FILE_BLOCK_BYTES: u64 = 4096;

/// linux/fs.h: `_IO(0x12, 119)`.
const BLKDISCARD: Opcode = 0x1277;

/// The units in which a disk gives space back.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Granules {
    bytes: u64,
    /// Where the first one begins.
    offset: u64,
}

impl Granules {
    /// Those of a block device or a file; none if it takes no discards.
    pub fn of(file: &File) -> Option<Self> {
        let found = file.metadata().ok()?;
        if !found.file_type().is_block_device() {
            return Some(Self { bytes: FILE_BLOCK_BYTES, offset: 0 });
        }
        let (major, minor) = (rustix::fs::major(found.rdev()), rustix::fs::minor(found.rdev()));
        let number = |name: &str| -> Option<u64> {
            std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/{name}"))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        // A partition has the queue of its disk.
        let limit =
            |name: &str| number(&format!("queue/{name}")).or_else(|| number(&format!("../queue/{name}")));
        limit("discard_max_bytes").filter(|&bytes| bytes != 0)?;
        let bytes: u64 = limit("discard_granularity")?.max(units::SECTOR_BYTES);
        Some(Self { bytes, offset: number("discard_alignment").unwrap_or(0) % bytes })
    }

    /// The size of one.
    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// The whole granules within `range`, if there are any.
    fn within(self, range: &Range<u64>) -> Option<Range<u64>> {
        let start: u64 = range.start.saturating_sub(self.offset).next_multiple_of(self.bytes) + self.offset;
        let end: u64 = range.end.checked_sub(self.offset)? / self.bytes * self.bytes + self.offset;
        (start < end).then_some(start..end)
    }
}

/// The calls that zeroing is made of. All of them block.
pub trait Medium {
    /// The units of `discard`; none where there is no such command.
    fn granules(&self) -> Option<Granules>;
    /// Tells the disk that whole granules are no longer needed.
    fn discard(&self, range: &Range<u64>) -> io::Result<()>;
    /// Has the disk zero a range without being sent the bytes; `EOPNOTSUPP` if it cannot.
    fn offload(&self, range: &Range<u64>, may_unmap: bool) -> io::Result<()>;
    /// Fills `into`.
    fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `from`.
    fn write(&self, from: &[u8], offset: u64) -> io::Result<()>;
    /// Makes earlier writes stable.
    fn flush(&self) -> io::Result<()>;
}

impl Medium for File {
    fn granules(&self) -> Option<Granules> {
        // In a file, a hole gives the space back.
        Granules::of(self).filter(|_| self.metadata().is_ok_and(|found| found.file_type().is_block_device()))
    }

    fn discard(&self, range: &Range<u64>) -> io::Result<()> {
        let span: [u64; 2] = [range.start, range.end - range.start];
        // SAFETY: BLKDISCARD reads two 64-bit numbers.
        Ok(unsafe { rustix::ioctl::ioctl(self, Setter::<BLKDISCARD, [u64; 2]>::new(span)) }?)
    }

    fn offload(&self, range: &Range<u64>, may_unmap: bool) -> io::Result<()> {
        let how = if may_unmap { FallocateFlags::PUNCH_HOLE } else { FallocateFlags::ZERO_RANGE };
        let (how, len) = (how | FallocateFlags::KEEP_SIZE, range.end - range.start);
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

/// What is known of one disk's discards.
#[derive(Debug, Default)]
pub struct Zeroing {
    granules: OnceLock<Option<Granules>>,
    /// Whether a block with data read as zeroes after a discard.
    discards_leave_zeroes: OnceLock<bool>,
}

impl Zeroing {
    /// Zeroes `range`. With `may_unmap`, its whole granules are discarded.
    ///
    /// # Errors
    /// From the disk.
    pub fn zero(&self, disk: &impl Medium, range: Range<u64>, may_unmap: bool) -> io::Result<()> {
        let granules: Option<Granules> = *self.granules.get_or_init(|| disk.granules());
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

    /// Discards whole granules; whether they are known to read as zeroes now.
    fn discard(&self, disk: &impl Medium, range: &Range<u64>) -> io::Result<bool> {
        let is_long: bool = range.end - range.start >= TRUSTED_BYTES;
        let known: Option<bool> = self.discards_leave_zeroes.get().copied();
        // A full thin pool takes no probe, and needs the discard all the more.
        let is_probe: bool = is_long && known.is_none() && put_data(disk, range.start).is_ok();
        disk.discard(range)?;
        if is_probe {
            let mut block = Buffer::new(PROBE_BYTES);
            disk.read(&mut block, range.start)?;
            let leaves_zeroes: bool = is_zero(&block);
            if self.discards_leave_zeroes.set(leaves_zeroes).is_ok() && !leaves_zeroes {
                tracing::warn!("discards leave data on the backing device, so zeroes are written over it");
            }
            return Ok(leaves_zeroes);
        }
        Ok(is_long && known == Some(true))
    }
}

/// Sees to it that the block at `offset`, which is about to be discarded, holds something other than zeroes.
fn put_data(disk: &impl Medium, offset: u64) -> io::Result<()> {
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

fn zero_without_discard(disk: &impl Medium, range: &Range<u64>, may_unmap: bool) -> io::Result<()> {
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

/// Writes zeroes only where something else is, so that thin storage does not fill up.
fn overwrite_data(disk: &impl Medium, range: &Range<u64>) -> io::Result<()> {
    let mut buffer = Buffer::new(PIECE_BYTES as usize);
    for (offset, len) in pieces(range) {
        let piece: &mut [u8] = &mut buffer[..len];
        let (first, last) = match disk.read(piece, offset) {
            Ok(()) => {
                let has_data = |block: &[u8]| !is_zero(block);
                let blocks = || piece.chunks(block::ALIGNMENT_BYTES);
                let Some(found) = blocks().position(has_data).zip(blocks().rposition(has_data)) else {
                    continue;
                };
                found
            }
            // A write may well repair what cannot be read.
            Err(_) => (0, len / block::ALIGNMENT_BYTES),
        };
        let data: Range<usize> = first * block::ALIGNMENT_BYTES..len.min((last + 1) * block::ALIGNMENT_BYTES);
        piece[data.clone()].fill(0);
        disk.write(&piece[data.clone()], offset + data.start as u64)?;
    }
    Ok(())
}

fn pieces(range: &Range<u64>) -> impl Iterator<Item = (u64, usize)> {
    let end: u64 = range.end;
    range.clone().step_by(PIECE_BYTES as usize).map(move |at| (at, (end - at).min(PIECE_BYTES) as usize))
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    const MIB: u64 = 1 << 20;
    const GRANULES: Granules = Granules { bytes: 64 << 10, offset: 4096 };

    /// A disk without a command for zeroing, as dm-thin and most SATA SSDs are.
    struct Memory {
        bytes: RefCell<Vec<u8>>,
        granules: Option<Granules>,
        discards_leave_zeroes: bool,
        discarded_bytes: Cell<u64>,
        read_bytes: Cell<u64>,
        written_bytes: Cell<u64>,
    }

    impl Memory {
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

    impl Medium for Memory {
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
        let (disk, range) = (Memory::new(7, Some(GRANULES), true), 512..5 * MIB);
        Zeroing::default().zero(&disk, range.clone(), true).unwrap();
        disk.assert_zeroes_exactly(range.clone());
        let whole: u64 = 5 * MIB - GRANULES.bytes;
        assert_eq!(disk.discarded_bytes.get(), whole);
        assert_eq!(disk.written_bytes.get(), range.end - range.start - whole);
        assert!(disk.read_bytes.get() < MIB, "a disk that passed the probe was read back");
    }

    #[test]
    fn a_disk_that_ignores_discards_reads_as_zeroes_all_the_same() {
        let (disk, zeroing) = (Memory::new(7, Some(GRANULES), false), Zeroing::default());
        // The second range begins with zeroes, which must not fool the probe.
        for range in [0..2 * MIB, MIB..6 * MIB, 6 * MIB..11 * MIB] {
            zeroing.zero(&disk, range.clone(), true).unwrap();
            disk.assert_zeroes_exactly(0..range.end);
        }
    }

    #[test]
    fn without_discards_only_data_is_overwritten() {
        let disk = Memory::new(0, None, false);
        disk.bytes.borrow_mut()[3 * MIB as usize + 5000] = 7;
        Zeroing::default().zero(&disk, 0..12 * MIB, true).unwrap();
        assert!(is_zero(&disk.bytes.borrow()));
        assert_eq!(disk.written_bytes.get(), 4096);
    }

    #[test]
    fn zeroes_that_must_stay_allocated_are_not_discarded() {
        let disk = Memory::new(7, Some(GRANULES), true);
        Zeroing::default().zero(&disk, 512..5 * MIB, false).unwrap();
        disk.assert_zeroes_exactly(512..5 * MIB);
        assert_eq!((disk.discarded_bytes.get(), disk.written_bytes.get()), (0, 5 * MIB - 512));
    }
}
