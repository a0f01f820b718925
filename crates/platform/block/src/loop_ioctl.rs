//! The ioctls of loop devices (`linux/loop.h`) and of their partitions (`linux/blkpg.h`).
//!
//! Each function issues one ioctl and returns the kernel's error unchanged.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};

use units::SectorRange;
use zerocopy::{FromZeros, IntoBytes};

const LOOP_CLR_FD: libc::Ioctl = 0x4C01;
const LOOP_SET_STATUS64: libc::Ioctl = 0x4C04;
const LOOP_GET_STATUS64: libc::Ioctl = 0x4C05;
const LOOP_SET_CAPACITY: libc::Ioctl = 0x4C07;
const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4C82;

const BLKPG: libc::Ioctl = 0x1269;
const BLKPG_ADD_PARTITION: libc::c_int = 1;
const BLKPG_DEL_PARTITION: libc::c_int = 2;

pub const LO_FLAGS_READ_ONLY: u32 = 1;
pub const LO_FLAGS_AUTOCLEAR: u32 = 4;
pub const LO_FLAGS_PARTSCAN: u32 = 8;
pub const LO_FLAGS_DIRECT_IO: u32 = 16;

/// `struct loop_info64`.
#[derive(Debug, FromZeros, IntoBytes)]
#[repr(C)]
pub struct LoopInfo {
    /// The `st_dev` of the file system that holds the backing file.
    pub lo_device: u64,
    lo_inode: u64,
    lo_rdevice: u64,
    lo_offset: u64,
    lo_sizelimit: u64,
    lo_number: u32,
    lo_encrypt_type: u32,
    lo_encrypt_key_size: u32,
    pub lo_flags: u32,
    lo_file_name: [u8; 64],
    lo_crypt_name: [u8; 64],
    lo_encrypt_key: [u8; 32],
    lo_init: [u64; 2],
}

/// `struct loop_config`.
#[derive(Debug, FromZeros, IntoBytes)]
#[repr(C)]
pub struct LoopConfig {
    fd: u32,
    block_size: u32,
    info: LoopInfo,
    reserved: [u64; 8],
}

const _: () = assert!(size_of::<LoopInfo>() == 232 && size_of::<LoopConfig>() == 304);

impl LoopConfig {
    /// A binding to the whole of the file `backing`, with the given `LO_FLAGS_*`.
    pub fn new(backing: RawFd, block_size: u32, lo_flags: u32) -> Self {
        let info = LoopInfo { lo_flags, ..LoopInfo::new_zeroed() };
        Self { fd: backing.unsigned_abs(), block_size, info, reserved: [0; 8] }
    }
}

/// `struct blkpg_partition`.
#[repr(C)]
struct BlkpgPartition {
    start_bytes: i64,
    length_bytes: i64,
    number: libc::c_int,
    device_name: [u8; 64],
    volume_name: [u8; 64],
}

/// `struct blkpg_ioctl_arg`.
#[repr(C)]
struct BlkpgArg {
    operation: libc::c_int,
    flags: libc::c_int,
    data_len: libc::c_int,
    data: *mut BlkpgPartition,
}

fn checked(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Returns the number of a currently unbound loop device. `control` is `/dev/loop-control`.
pub fn free_device(control: &File) -> io::Result<u32> {
    // SAFETY: LOOP_CTL_GET_FREE takes no argument.
    checked(unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) }).map(i32::unsigned_abs)
}

/// Binds the device to a file. Fails with `EBUSY` if it is already bound.
pub fn configure(device: &File, config: &LoopConfig) -> io::Result<()> {
    // SAFETY: LOOP_CONFIGURE reads one loop_config, which has the kernel's layout (sizes asserted above).
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, config) }).map(drop)
}

/// Reads the device's binding. Fails with `ENXIO` if it is not bound.
pub fn status(device: &File) -> io::Result<LoopInfo> {
    let mut info = LoopInfo::new_zeroed();
    // SAFETY: LOOP_GET_STATUS64 writes one loop_info64, which has the kernel's layout; every bit pattern is valid.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_GET_STATUS64, &raw mut info) })?;
    Ok(info)
}

/// Writes back a binding that [`status`] returned, with changed flags.
pub fn set_status(device: &File, info: &LoopInfo) -> io::Result<()> {
    // SAFETY: LOOP_SET_STATUS64 reads one loop_info64, which has the kernel's layout.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_SET_STATUS64, info) }).map(drop)
}

/// Updates the device's size from its backing file.
pub fn update_capacity(device: &File) -> io::Result<()> {
    // SAFETY: LOOP_SET_CAPACITY takes no argument.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_SET_CAPACITY) }).map(drop)
}

/// Unbinds the device on its last close. Fails with `ENXIO` if it is not bound.
pub fn clear(device: &File) -> io::Result<()> {
    // SAFETY: LOOP_CLR_FD takes no argument.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CLR_FD) }).map(drop)
}

/// Adds a partition. Fails if it overlaps another or its number is in use.
pub fn add_partition(device: &File, number: u32, sectors: SectorRange) -> io::Result<()> {
    blkpg(device, BLKPG_ADD_PARTITION, number, sectors)
}

/// Removes a partition. Fails with `EBUSY` while it is open.
pub fn remove_partition(device: &File, number: u32) -> io::Result<()> {
    blkpg(device, BLKPG_DEL_PARTITION, number, SectorRange::new(0, 0))
}

fn blkpg(device: &File, operation: libc::c_int, number: u32, sectors: SectorRange) -> io::Result<()> {
    let bytes = |value: u64| i64::try_from(value).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput));
    let mut partition = BlkpgPartition {
        start_bytes: bytes(sectors.byte_offset())?,
        length_bytes: bytes(sectors.bytes())?,
        number: number as libc::c_int,
        device_name: [0; 64],
        volume_name: [0; 64],
    };
    let data_len = size_of::<BlkpgPartition>() as libc::c_int;
    let mut argument = BlkpgArg { operation, flags: 0, data_len, data: &raw mut partition };
    // SAFETY: BLKPG reads one blkpg_ioctl_arg and the blkpg_partition that it points to. Both have the
    // kernel's layout and outlive the call.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), BLKPG, &raw mut argument) }).map(drop)
}
