//! The commands of /dev/ublk-control.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use io_uring::{IoUring, opcode, squeue, types};
use rustix::io::Errno;
use zerocopy::{FromBytes, IntoBytes};

use crate::abi::{self, ControlCommand, DeviceInfo, Params};
use crate::{DEPTH, TRANSFER_BYTES_MAX};

const CONTROL: &str = "/dev/ublk-control";

/// Some commands wait for the server, which may have failed.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// The device ID that lets the kernel choose.
const ANY_ID: u32 = u32::MAX;

const DISCARD_BYTES_MAX: u32 = 1 << 30;
const DISCARD_GRANULARITY_BYTES: u32 = 4096;

/// The properties of a block device that its users see.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Geometry {
    pub size_bytes: u64,
    /// The logical block size.
    pub block_bytes: u32,
    /// Whether the device supports discards.
    pub discards: bool,
}

/// Runs a command. `argument` is the structure that the command reads or fills, or `()`.
fn run<T: FromBytes + IntoBytes>(operation: u32, dev_id: u32, data: u64, argument: T) -> io::Result<T> {
    let control = File::options().read(true).write(true).open(CONTROL)?;
    let mut ring: IoUring<squeue::Entry128> = IoUring::builder().build(1)?;
    let argument: *mut T = Box::into_raw(Box::new(argument));
    let len = size_of::<T>() as u16;
    let addr = argument as u64;
    let command = ControlCommand { dev_id, queue_id: u16::MAX, len, addr, data, unused: 0 };
    let mut bytes: [u8; 80] = [0; _];
    bytes[..size_of::<ControlCommand>()].copy_from_slice(command.as_bytes());
    let entry = opcode::UringCmd80::new(types::Fd(control.as_raw_fd()), operation).cmd(bytes).build();
    // SAFETY: `argument` is freed only after the completion, and is leaked if there is none.
    unsafe { ring.submission().push(&entry) }.map_err(io::Error::other)?;
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    let result: i32 = loop {
        if let Some(completion) = ring.completion().next() {
            break completion.result();
        }
        let left: types::Timespec =
            deadline.checked_duration_since(Instant::now()).ok_or(Errno::TIMEDOUT)?.into();
        if let Err(error) = ring.submitter().submit_with_args(1, &types::SubmitArgs::new().timespec(&left))
            && !matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::TIME))
        {
            return Err(error);
        }
    };
    // SAFETY: the pointer is from `into_raw`, the kernel has finished with it, and any bytes are a valid `T`.
    let argument = *unsafe { Box::from_raw(argument) };
    if result < 0 { Err(io::Error::from_raw_os_error(-result)) } else { Ok(argument) }
}

/// Checks that the kernel has all that a [`Device`] needs.
///
/// # Errors
/// Names what is missing.
pub fn check_support() -> io::Result<()> {
    let offered = run(abi::GET_FEATURES, ANY_ID, 0, 0).map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("{CONTROL}: {error}; it needs the module ublk_drv, and io_uring"),
        )
    })?;
    check_features("this kernel's ublk", offered)
}

fn check_features(subject: &str, offered: u64) -> io::Result<()> {
    match abi::FEATURES.iter().find(|(_, bit)| offered & bit == 0) {
        Some((name, _)) => Err(io::Error::new(io::ErrorKind::Unsupported, format!("{subject} lacks {name}"))),
        None => Ok(()),
    }
}

/// Identifies a device. Its methods fail with ENODEV once it is deleted, even if another device has its ID.
///
/// They may wait for requests, so the thread that serves the queue must not call them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Device {
    id: u32,
    /// A random number that the kernel stores with the device.
    cookie: u64,
}

impl Device {
    /// Adds a device. Its block device appears with [`start`](Self::start).
    pub fn add(geometry: Geometry) -> io::Result<Self> {
        let mut cookie: u64 = 0;
        rustix::rand::getrandom(cookie.as_mut_bytes(), rustix::rand::GetRandomFlags::empty())?;
        let info = DeviceInfo {
            nr_hw_queues: 1,
            queue_depth: DEPTH,
            max_io_buf_bytes: TRANSFER_BYTES_MAX,
            dev_id: ANY_ID,
            flags: abi::FEATURES.iter().map(|(_, bit)| bit).sum(),
            ublksrv_flags: cookie,
            ..DeviceInfo::default()
        };
        let device = Self { id: run(abi::ADD_DEV, ANY_ID, 0, info)?.dev_id, cookie };
        let shift = geometry.block_bytes.trailing_zeros() as u8;
        let params = Params {
            len: size_of::<Params>() as u32,
            types: abi::PARAM_BASIC | if geometry.discards { abi::PARAM_DISCARD } else { 0 },
            // Without FUA, the kernel follows such a write with a flush, as it does on a loop device.
            attrs: abi::ATTR_VOLATILE_CACHE,
            logical_bs_shift: shift,
            physical_bs_shift: shift,
            io_min_shift: shift,
            max_sectors: TRANSFER_BYTES_MAX / 512,
            dev_sectors: geometry.size_bytes / 512,
            discard_granularity: DISCARD_GRANULARITY_BYTES,
            max_discard_sectors: DISCARD_BYTES_MAX / 512,
            max_write_zeroes_sectors: DISCARD_BYTES_MAX / 512,
            max_discard_segments: 1,
            ..Params::default()
        };
        device.run(abi::SET_PARAMS, 0, params).inspect_err(|_| drop(device.delete()))?;
        Ok(device)
    }

    /// The text from which [`from_record`](Self::from_record) finds the device again.
    pub fn record(self) -> String {
        format!("ublk 1 {} {}\n", self.id, self.cookie)
    }

    pub fn from_record(record: &[u8]) -> Option<Self> {
        let (id, cookie) =
            str::from_utf8(record).ok()?.strip_prefix("ublk 1 ")?.strip_suffix('\n')?.split_once(' ')?;
        Some(Self { id: id.parse().ok()?, cookie: cookie.parse().ok()? })
    }

    /// The block device's name in /sys/block.
    pub fn name(self) -> String {
        format!("ublkb{}", self.id)
    }

    fn info(self) -> io::Result<DeviceInfo> {
        let info = run(abi::GET_DEV_INFO, self.id, 0, DeviceInfo::default())?;
        if info.ublksrv_flags == self.cookie { Ok(info) } else { Err(Errno::NODEV.into()) }
    }

    fn run<T: FromBytes + IntoBytes>(self, operation: u32, data: u64, argument: T) -> io::Result<T> {
        self.info()?;
        run(operation, self.id, data, argument)
    }

    fn params(self) -> io::Result<Params> {
        self.run(abi::GET_PARAMS, 0, Params { len: size_of::<Params>() as u32, ..Params::default() })
    }

    /// The `dev_t` of the character device from which a [`Queue`](crate::Queue) is made.
    pub fn queue_number(self) -> io::Result<u64> {
        self.params().map(|params| rustix::fs::makedev(params.char_major, params.char_minor))
    }

    /// The `dev_t` of the block device, once it has started.
    pub fn disk_number(self) -> io::Result<u64> {
        self.params().map(|params| rustix::fs::makedev(params.disk_major, params.disk_minor))
    }

    pub fn geometry(self) -> io::Result<Geometry> {
        self.params().map(|params| Geometry {
            size_bytes: params.dev_sectors.saturating_mul(512),
            block_bytes: 1_u32.unbounded_shl(params.logical_bs_shift.into()),
            discards: params.types & abi::PARAM_DISCARD != 0,
        })
    }

    /// Makes udev examine the block device again.
    pub fn announce_change(self) -> io::Result<()> {
        std::fs::write(format!("/sys/block/{}/uevent", self.name()), "change")
    }

    pub fn set_size(self, size_bytes: u64) -> io::Result<()> {
        self.run(abi::UPDATE_SIZE, size_bytes / 512, ())
    }

    /// Waits until this process serves the queue. Then creates the block device, or ends its recovery.
    pub fn start(self) -> io::Result<()> {
        let is_new = self.info()?.state == abi::STATE_DEAD;
        self.run(if is_new { abi::START_DEV } else { abi::END_USER_RECOVERY }, std::process::id().into(), ())
    }

    /// Prepares for a new server.
    ///
    /// # Errors
    /// EBUSY until the kernel has released the previous server's queue; ENODEV if that server stopped the device.
    pub fn begin_recovery(self) -> io::Result<()> {
        let info = self.info()?;
        if info.state == abi::STATE_DEAD {
            return Err(Errno::NODEV.into());
        }
        check_features("the inherited ublk device", info.flags)?;
        self.run(abi::START_USER_RECOVERY, 0, ())
    }

    /// Removes the block device.
    ///
    /// # Errors
    /// EBUSY if it is open.
    pub fn stop_if_unused(self) -> io::Result<()> {
        self.run(abi::TRY_STOP_DEV, 0, ())
    }

    /// Removes the device. Its remaining users get I/O errors.
    pub fn delete(self) -> io::Result<()> {
        self.run(abi::DEL_DEV_ASYNC, 0, ())
    }
}

#[cfg(test)]
mod tests {
    use super::Device;

    #[test]
    fn only_a_whole_record_names_a_device() {
        let record = "ublk 1 3 987\n";
        let device = Device { id: 3, cookie: 987 };
        assert_eq!(
            (Device::from_record(record.as_bytes()), device.record().as_str()),
            (Some(device), record)
        );
        assert!((0..record.len()).all(|len| Device::from_record(&record.as_bytes()[..len]).is_none()));
    }
}
