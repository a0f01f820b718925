//! Watchdog devices. Opening one arms it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

use crate::format::seconds;

/// From linux/watchdog.h.
const WDIOC_SETOPTIONS: Opcode = opcode::read::<i32>(b'W', 4);
const WDIOC_SETTIMEOUT: Opcode = opcode::read_write::<i32>(b'W', 6);
const WDIOC_GETTIMEOUT: Opcode = opcode::read::<i32>(b'W', 7);
const WDIOS_DISABLECARD: i32 = 1;

/// Disarms the watchdog if it is written before the device is closed, unless the driver has `nowayout`.
const MAGIC_CLOSE: &[u8] = b"V";

const CLASS: &str = "/sys/class/watchdog";

#[derive(Debug, thiserror::Error)]
pub enum WatchdogError {
    #[error("{0}; load a watchdog driver, or set SBD_WATCHDOG_DEV")]
    Open(io::Error),
    #[error(
        "another process has it open: another sbd, systemd (RuntimeWatchdogSec), or corosync.conf's watchdog_device"
    )]
    Busy,
    #[error("it is not a watchdog device")]
    NotAWatchdog,
    #[error("this is a container, and the watchdog would reset its host")]
    InContainer,
    #[error(
        "cannot set or read its timeout: {0}; choose a timeout that its driver supports, or keep the driver's with -T"
    )]
    Timeout(io::Error),
    #[error("cannot set or read its timeout: {0}; {1}")]
    TimeoutAndDisarm(io::Error, DisarmError),
}

#[derive(Debug, thiserror::Error)]
pub enum DisarmError {
    #[error("the watchdog stays armed, because its driver has `nowayout`")]
    NoWayOut,
    #[error("the watchdog stays armed: {0}")]
    Write(io::Error),
}

/// An armed watchdog. It stays armed if it is dropped.
pub struct Watchdog {
    file: File,
    /// False for the regular file that stands in for a device.
    is_device: bool,
    timeout: Duration,
}

impl Watchdog {
    /// With `sets_timeout`, asks the driver for `timeout_s`. In a container, a regular file stands in for the device.
    pub fn arm(path: &Path, timeout_s: u32, sets_timeout: bool) -> Result<Self, WatchdogError> {
        let kind = path.metadata().map_err(WatchdogError::Open)?.file_type();
        match (os::host::owns_kernel(), kind.is_char_device(), kind.is_file()) {
            (true, true, _) | (false, _, true) => {}
            (false, true, _) => return Err(WatchdogError::InContainer),
            _ => return Err(WatchdogError::NotAWatchdog),
        }
        let file = File::options().append(true).open(path).map_err(|why| match why.kind() {
            io::ErrorKind::ResourceBusy => WatchdogError::Busy,
            _ => WatchdogError::Open(why),
        })?;
        let mut watchdog = Self { file, is_device: kind.is_char_device(), timeout: seconds(timeout_s) };
        let set = if sets_timeout || !watchdog.is_device {
            watchdog.set_timeout(timeout_s)
        } else {
            watchdog.exchange::<WDIOC_GETTIMEOUT>(0)
        };
        match set {
            Ok(()) => Ok(watchdog),
            Err(why) => match watchdog.disarm() {
                Ok(()) => Err(WatchdogError::Timeout(why)),
                Err(armed) => Err(WatchdogError::TimeoutAndDisarm(why, armed)),
            },
        }
    }

    /// The driver's timeout, which may be longer than the one that was asked for.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The driver also restarts its countdown.
    pub fn set_timeout(&mut self, timeout_s: u32) -> io::Result<()> {
        if !self.is_device {
            self.timeout = seconds(timeout_s);
            return Ok(());
        }
        self.exchange::<WDIOC_SETTIMEOUT>(timeout_s)
    }

    fn exchange<const REQUEST: Opcode>(&mut self, timeout_s: u32) -> io::Result<()> {
        let mut timeout_s = i32::try_from(timeout_s).map_err(io::Error::other)?;
        // SAFETY: both requests take a pointer to an `int`, and store the timeout in effect there.
        unsafe { ioctl(&self.file, Updater::<REQUEST, i32>::new(&mut timeout_s)) }?;
        self.timeout = seconds(u32::try_from(timeout_s).map_err(io::Error::other)?);
        Ok(())
    }

    pub fn feed(&mut self) {
        // If the write fails, the watchdog resets the node, which is the safe outcome.
        let _ = self.file.write_all(b"\0");
    }

    /// Tries both ways, because some drivers know only one. Only the ioctl reveals `nowayout`.
    pub fn disarm(mut self) -> Result<(), DisarmError> {
        let disabled = if self.is_device { self.disable() } else { Err(Errno::NOTTY) };
        let written = self.file.write_all(MAGIC_CLOSE);
        match disabled {
            Ok(()) => Ok(()),
            Err(Errno::BUSY) => Err(DisarmError::NoWayOut),
            Err(_) => written.map_err(DisarmError::Write),
        }
    }

    fn disable(&self) -> Result<(), Errno> {
        let mut options = WDIOS_DISABLECARD;
        // SAFETY: the request takes a pointer to an `int`.
        unsafe { ioctl(&self.file, Updater::<WDIOC_SETOPTIONS, i32>::new(&mut options)) }
    }
}

/// The output of `sbd query-watchdog`. It comes from sysfs, so no device is armed for it.
pub fn describe_all() -> String {
    let entries = fs::read_dir(CLASS).into_iter().flatten().flatten();
    let mut found: Vec<(PathBuf, PathBuf)> =
        entries.map(|entry| (Path::new("/dev").join(entry.file_name()), entry.path())).collect();
    found.push(("/dev/watchdog".into(), Path::new(CLASS).join("watchdog0")));
    found.retain(|(device, class)| device.exists() && class.exists());
    found.sort();
    let mut text = format!("\nDiscovered {} watchdog devices:\n", found.len());
    for (number, (device, class)) in (1..).zip(&found) {
        let identity = fs::read_to_string(class.join("identity")).unwrap_or_else(|_| "<unknown>".to_owned());
        let linked = fs::read_link(class.join("device/driver")).ok();
        let driver = match linked.as_deref().and_then(Path::file_name) {
            Some(name) => name.to_string_lossy(),
            None if identity.trim() == "Software Watchdog" => "softdog".into(),
            None => "<unknown>".into(),
        };
        text +=
            &format!("\n[{number}] {}\nIdentity: {}\nDriver: {driver}\n", device.display(), identity.trim());
        if driver == "softdog" {
            text += "CAUTION: It does not reset a node whose kernel hangs.\n";
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_magic_close_is_reported() {
        let watchdog = |path: &str| Watchdog {
            file: File::options().append(true).open(path).unwrap(),
            is_device: false,
            timeout: seconds(5),
        };
        assert!(watchdog("/dev/null").disarm().is_ok());
        assert!(matches!(watchdog("/dev/full").disarm(), Err(DisarmError::Write(_))));
    }
}
