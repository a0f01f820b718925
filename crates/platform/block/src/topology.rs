//! Block device ioctls: sector sizes and I/O hints, the read-only flag, discards and cache invalidation.

use std::io;
use std::os::fd::AsFd;

use rustix::ioctl::{Getter, NoArg, Opcode, Setter, opcode};

const BLKROSET: Opcode = opcode::none(0x12, 93);
const BLKROGET: Opcode = opcode::none(0x12, 94);
const BLKFLSBUF: Opcode = opcode::none(0x12, 97);
const BLKDISCARD: Opcode = opcode::none(0x12, 119);
const BLKIOMIN: Opcode = opcode::none(0x12, 120);
const BLKIOOPT: Opcode = opcode::none(0x12, 121);
const BLKALIGNOFF: Opcode = opcode::none(0x12, 122);

/// A block device's sector sizes and I/O hints. A value of 0 means unknown.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Topology {
    /// Offset from the start of the device to the first natural boundary of the underlying disk.
    pub alignment_offset_bytes: u64,
    /// The smallest addressable unit.
    pub logical_sector_bytes: u64,
    /// The smallest request without a performance penalty; the chunk size of a RAID.
    pub minimum_io_bytes: u64,
    /// The preferred request size; the stripe width of a RAID.
    pub optimal_io_bytes: u64,
    /// The smallest unit that the disk writes without a read-modify-write cycle.
    pub physical_sector_bytes: u64,
}

impl Topology {
    /// Queries an open block device.
    ///
    /// # Errors
    /// If the descriptor is not a block device.
    pub fn of(device: impl AsFd) -> io::Result<Self> {
        // SAFETY: each of the three writes one 32-bit number.
        let (alignment, minimum, optimal) = unsafe {
            (
                rustix::ioctl::ioctl(&device, Getter::<BLKALIGNOFF, i32>::new())?,
                rustix::ioctl::ioctl(&device, Getter::<BLKIOMIN, u32>::new())?,
                rustix::ioctl::ioctl(&device, Getter::<BLKIOOPT, u32>::new())?,
            )
        };
        Ok(Self {
            // The kernel reports -1 if the device cannot be aligned with the disk.
            alignment_offset_bytes: u64::try_from(alignment).unwrap_or_default(),
            logical_sector_bytes: rustix::fs::ioctl_blksszget(&device)?.into(),
            minimum_io_bytes: minimum.into(),
            optimal_io_bytes: optimal.into(),
            physical_sector_bytes: rustix::fs::ioctl_blkpbszget(&device)?.into(),
        })
    }
}

/// Whether a block device's read-only flag is set.
///
/// # Errors
/// If the descriptor is not a block device.
pub fn is_read_only(device: impl AsFd) -> io::Result<bool> {
    // SAFETY: BLKROGET writes one 32-bit number.
    Ok(unsafe { rustix::ioctl::ioctl(device, Getter::<BLKROGET, i32>::new()) }? != 0)
}

/// Sets or clears a block device's read-only flag.
///
/// # Errors
/// If the descriptor is not a block device, or the caller lacks `CAP_SYS_ADMIN`.
pub fn set_read_only(device: impl AsFd, read_only: bool) -> io::Result<()> {
    // SAFETY: BLKROSET reads one 32-bit number.
    Ok(unsafe { rustix::ioctl::ioctl(device, Setter::<BLKROSET, i32>::new(read_only.into())) }?)
}

/// Discards a byte range of a block device.
pub(crate) fn discard(device: impl AsFd, offset: u64, len: u64) -> io::Result<()> {
    // SAFETY: BLKDISCARD reads two 64-bit numbers.
    Ok(unsafe { rustix::ioctl::ioctl(device, Setter::<BLKDISCARD, [u64; 2]>::new([offset, len])) }?)
}

/// Writes back and invalidates a block device's page cache.
pub fn drop_cache(device: impl AsFd) -> io::Result<()> {
    // SAFETY: BLKFLSBUF takes no argument.
    Ok(unsafe { rustix::ioctl::ioctl(device, NoArg::<BLKFLSBUF>::new()) }?)
}
