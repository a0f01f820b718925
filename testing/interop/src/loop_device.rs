//! Loop devices, which present a file as a block device of the host.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use fixtures::subprocess::output;

/// A loop device that detaches itself when its last user closes it, so it does not outlive a killed test.
pub struct LoopDevice {
    path: String,
    held: File,
}

/// From linux/loop.h. `lo_sizelimit` is the fifth 64-bit word of `struct loop_info64`.
const LOOP_SET_STATUS64: libc::c_ulong = 0x4c04;
const LOOP_GET_STATUS64: libc::c_ulong = 0x4c05;
const INFO_NUMBERS: usize = 29;
const SIZE_LIMIT: usize = 4;

impl LoopDevice {
    /// Attaches `file` to a free loop device.
    pub fn bind(file: &Path) -> anyhow::Result<Self> {
        let path = output(Command::new("losetup").args(["--find", "--show"]).arg(file))?.trim().to_owned();
        let held = File::open(&path).with_context(|| path.clone())?;
        // Detaching an open device only marks it to be cleared on its last close.
        output(Command::new("losetup").args(["--detach", &path]))?;
        Ok(Self { path, held })
    }

    /// The path of the device node.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Truncates the device to `bytes`, so that I/O beyond that fails. 0 restores the file's full size.
    pub fn limit(&self, bytes: u64) -> anyhow::Result<()> {
        let mut info = [0_u64; INFO_NUMBERS];
        self.status(LOOP_GET_STATUS64, &mut info)?;
        if info[SIZE_LIMIT] == bytes {
            return Ok(());
        }
        info[SIZE_LIMIT] = bytes;
        self.status(LOOP_SET_STATUS64, &mut info)
    }

    fn status(&self, request: libc::c_ulong, info: &mut [u64; INFO_NUMBERS]) -> anyhow::Result<()> {
        // SAFETY: the kernel reads or writes `struct loop_info64`, which has that size.
        let done = unsafe { libc::ioctl(self.held.as_raw_fd(), request, info) };
        if done == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()).context(self.path.clone()) }
    }
}
