//! How a block device likes to be used.

use std::io;
use std::os::fd::AsFd;

use rustix::ioctl::{Getter, NoArg, Opcode, Setter, opcode};

/// `BLKROGET`.
const READ_ONLY: Opcode = opcode::none(0x12, 94);
/// `BLKFLSBUF`.
const FLUSH_CACHE: Opcode = opcode::none(0x12, 97);
/// `BLKDISCARD`.
const DISCARD: Opcode = opcode::none(0x12, 119);
/// `BLKIOMIN`.
const MINIMUM: Opcode = opcode::none(0x12, 120);
/// `BLKIOOPT`.
const OPTIMAL: Opcode = opcode::none(0x12, 121);
/// `BLKALIGNOFF`.
const ALIGNMENT: Opcode = opcode::none(0x12, 122);

/// What the kernel says of a block device; 0 where it does not know.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Topology {
    /// From the device's beginning to the next boundary of the disk below.
    pub alignment_offset_bytes: u64,
    /// What can be addressed.
    pub logical_sector_bytes: u64,
    /// What is read and written without more; a striped disk's unit.
    pub minimum_io_bytes: u64,
    /// What is read and written best; a striped disk's width.
    pub optimal_io_bytes: u64,
    /// What is written as a whole.
    pub physical_sector_bytes: u64,
}

impl Topology {
    /// Asks about an open block device.
    ///
    /// # Errors
    /// It is none.
    pub fn of(device: impl AsFd) -> io::Result<Self> {
        // SAFETY: each of the three writes one 32-bit number.
        let (alignment, minimum, optimal) = unsafe {
            (
                rustix::ioctl::ioctl(&device, Getter::<ALIGNMENT, i32>::new())?,
                rustix::ioctl::ioctl(&device, Getter::<MINIMUM, u32>::new())?,
                rustix::ioctl::ioctl(&device, Getter::<OPTIMAL, u32>::new())?,
            )
        };
        Ok(Self {
            // -1: no boundary of the disk is one of the device.
            alignment_offset_bytes: u64::try_from(alignment).unwrap_or_default(),
            logical_sector_bytes: rustix::fs::ioctl_blksszget(&device)?.into(),
            minimum_io_bytes: minimum.into(),
            optimal_io_bytes: optimal.into(),
            physical_sector_bytes: rustix::fs::ioctl_blkpbszget(&device)?.into(),
        })
    }
}

/// Whether a block device refuses to be written to.
pub(crate) fn is_read_only(device: impl AsFd) -> io::Result<bool> {
    // SAFETY: it writes one 32-bit number.
    Ok(unsafe { rustix::ioctl::ioctl(device, Getter::<READ_ONLY, i32>::new()) }? != 0)
}

/// A block device may forget these bytes.
pub(crate) fn discard(device: impl AsFd, offset: u64, len: u64) -> io::Result<()> {
    // SAFETY: it reads two 64-bit numbers.
    Ok(unsafe { rustix::ioctl::ioctl(device, Setter::<DISCARD, [u64; 2]>::new([offset, len])) }?)
}

/// Writes what the kernel's cache of a block device has to write, and empties it.
pub(crate) fn empty_cache(device: impl AsFd) -> io::Result<()> {
    // SAFETY: it has no argument.
    Ok(unsafe { rustix::ioctl::ioctl(device, NoArg::<FLUSH_CACHE>::new()) }?)
}
