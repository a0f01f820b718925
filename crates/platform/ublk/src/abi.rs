//! The numbers and structures of linux/ublk_cmd.h that this crate uses.

use rustix::ioctl::opcode::{read, read_write};
use zerocopy::{FromBytes, Immutable, IntoBytes};

pub const GET_DEV_INFO: u32 = read::<ControlCommand>(b'u', 0x02) as _;
pub const ADD_DEV: u32 = read_write::<ControlCommand>(b'u', 0x04) as _;
pub const START_DEV: u32 = read_write::<ControlCommand>(b'u', 0x06) as _;
pub const SET_PARAMS: u32 = read_write::<ControlCommand>(b'u', 0x08) as _;
pub const GET_PARAMS: u32 = read::<ControlCommand>(b'u', 0x09) as _;
pub const START_USER_RECOVERY: u32 = read_write::<ControlCommand>(b'u', 0x10) as _;
pub const END_USER_RECOVERY: u32 = read_write::<ControlCommand>(b'u', 0x11) as _;
pub const GET_FEATURES: u32 = read::<ControlCommand>(b'u', 0x13) as _;
pub const DEL_DEV_ASYNC: u32 = read::<ControlCommand>(b'u', 0x14) as _;
pub const UPDATE_SIZE: u32 = read_write::<ControlCommand>(b'u', 0x15) as _;
pub const TRY_STOP_DEV: u32 = read_write::<ControlCommand>(b'u', 0x17) as _;

pub const FETCH_REQ: u32 = read_write::<IoCommand>(b'u', 0x20) as _;
pub const COMMIT_AND_FETCH_REQ: u32 = read_write::<IoCommand>(b'u', 0x21) as _;

pub const RES_OK: i32 = 0;

/// The position in the character device at which a request's data can be read or written.
pub fn data_offset(tag: u16) -> u64 {
    0x8000_0000 + (u64::from(tag) << 25)
}

/// The features that every device uses.
pub const FEATURES: [(&str, u64); 6] = [
    ("UBLK_F_USER_RECOVERY", 1 << 3),
    ("UBLK_F_USER_RECOVERY_REISSUE", 1 << 4),
    ("UBLK_F_USER_COPY", 1 << 7),
    ("UBLK_F_UPDATE_SIZE", 1 << 10),
    ("UBLK_F_SAFE_STOP_DEV", 1 << 17),
    ("UBLK_F_NO_AUTO_PART_SCAN", 1 << 18),
];

pub const STATE_DEAD: u16 = 0;

pub const OP_READ: u8 = 0;
pub const OP_WRITE: u8 = 1;
pub const OP_FLUSH: u8 = 2;
pub const OP_DISCARD: u8 = 3;
pub const OP_WRITE_ZEROES: u8 = 5;
pub const IO_F_NOUNMAP: u32 = 1 << 15;

pub const PARAM_BASIC: u32 = 1 << 0;
pub const PARAM_DISCARD: u32 = 1 << 1;
pub const ATTR_VOLATILE_CACHE: u32 = 1 << 2;

/// `struct ublksrv_ctrl_cmd`.
#[derive(Immutable, IntoBytes)]
#[repr(C)]
pub struct ControlCommand {
    pub dev_id: u32,
    pub queue_id: u16,
    pub len: u16,
    pub addr: u64,
    pub data: u64,
    pub unused: u64,
}

/// `struct ublksrv_ctrl_dev_info`.
#[derive(Default, FromBytes, IntoBytes)]
#[repr(C)]
pub struct DeviceInfo {
    pub nr_hw_queues: u16,
    pub queue_depth: u16,
    pub state: u16,
    pub io_desc_size: u16,
    pub max_io_buf_bytes: u32,
    pub dev_id: u32,
    pub ublksrv_pid: i32,
    pub padding: u32,
    pub flags: u64,
    pub ublksrv_flags: u64,
    pub unused: [u64; 3],
}

/// The start of `struct ublk_params`, with its parts `basic`, `discard` and `devt`.
#[derive(Default, FromBytes, IntoBytes)]
#[repr(C)]
pub struct Params {
    pub len: u32,
    pub types: u32,
    pub attrs: u32,
    pub logical_bs_shift: u8,
    pub physical_bs_shift: u8,
    pub io_opt_shift: u8,
    pub io_min_shift: u8,
    pub max_sectors: u32,
    pub chunk_sectors: u32,
    pub dev_sectors: u64,
    pub virt_boundary_mask: u64,
    pub discard_alignment: u32,
    pub discard_granularity: u32,
    pub max_discard_sectors: u32,
    pub max_write_zeroes_sectors: u32,
    pub max_discard_segments: u16,
    pub reserved: u16,
    pub char_major: u32,
    pub char_minor: u32,
    pub disk_major: u32,
    pub disk_minor: u32,
    pub padding: u32,
}

/// `struct ublksrv_io_desc`.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct IoDescriptor {
    pub op_flags: u32,
    pub nr_sectors: u32,
    pub start_sector: u64,
    pub addr: u64,
}

/// `struct ublksrv_io_cmd`.
#[derive(IntoBytes)]
#[repr(C)]
pub struct IoCommand {
    pub q_id: u16,
    pub tag: u16,
    pub result: i32,
    pub addr: u64,
}
