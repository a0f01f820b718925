//! The choice between the two kinds of block device.

use std::ffi::OsStr;
use std::io;

const VARIABLE: &str = "LOCKSTEP_DRBD_FRONTEND";

/// What /dev/drbdN is made from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DeviceKind {
    /// ublk where the kernel has it, and otherwise a loop device.
    Automatic,
    Loop,
    Ublk,
}

impl DeviceKind {
    /// # Errors
    /// If `LOCKSTEP_DRBD_FRONTEND` names no kind.
    pub fn from_environment() -> io::Result<Self> {
        // A ublk device outlives a container, and its requests would then wait for a daemon that never starts.
        Self::named(&std::env::var_os(VARIABLE).unwrap_or_default())
            .map(|kind| if kind == Self::Automatic && !os::host::owns_kernel() { Self::Loop } else { kind })
    }

    fn named(name: &OsStr) -> io::Result<Self> {
        match name.to_str() {
            Some("") => Ok(Self::Automatic),
            Some("loop") => Ok(Self::Loop),
            Some("ublk") => Ok(Self::Ublk),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{VARIABLE} is {name:?}; expected loop or ublk"),
            )),
        }
    }

    /// Whether a Secondary has a device too.
    pub fn has_standby(self) -> bool {
        self != Self::Loop && ublk::check_support().is_ok()
    }

    /// Whether a promotion makes a ublk device. It falls back to a loop device even if ublk was asked for, because a
    /// failover must also succeed on a kernel without it.
    pub(super) fn promotes_to_ublk(self) -> bool {
        let warn = |error: &io::Error| {
            if self == Self::Ublk {
                tracing::warn!(%error, "ublk is not available; using a loop device");
            }
        };
        self != Self::Loop && ublk::check_support().inspect_err(warn).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::DeviceKind;

    #[test]
    fn an_unknown_kind_is_refused_by_name() {
        assert_eq!(DeviceKind::named("".as_ref()).unwrap(), DeviceKind::Automatic);
        let error = DeviceKind::named("ublock".as_ref()).unwrap_err().to_string();
        assert_eq!(error, "LOCKSTEP_DRBD_FRONTEND is \"ublock\"; expected loop or ublk");
    }
}
