//! The choice between the two kinds of block device.

use std::ffi::OsStr;
use std::io;

const VARIABLE: &str = "LOCKSTEP_DRBD_FRONTEND";

/// What /dev/drbdN is made from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DeviceKind {
    Loop,
    Ublk,
}

impl DeviceKind {
    /// # Errors
    /// If `LOCKSTEP_DRBD_FRONTEND` names no kind.
    pub fn from_environment() -> io::Result<Self> {
        Self::named(&std::env::var_os(VARIABLE).unwrap_or_default())
    }

    fn named(name: &OsStr) -> io::Result<Self> {
        match name.to_str() {
            Some("" | "loop") => Ok(Self::Loop),
            Some("ublk") => Ok(Self::Ublk),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{VARIABLE} is {name:?}; expected loop or ublk"),
            )),
        }
    }

    /// Whether a Secondary has a device too.
    pub fn has_standby(self) -> bool {
        self == Self::Ublk && ublk::check_support().is_ok()
    }

    /// Falls back to a loop device, because a failover must also succeed on a kernel without ublk.
    pub(super) fn or_fallback(self) -> Self {
        if self == Self::Ublk
            && let Err(error) = ublk::check_support()
        {
            tracing::warn!(%error, "ublk is not available; using a loop device");
            return Self::Loop;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::DeviceKind;

    #[test]
    fn an_unknown_kind_is_refused_by_name() {
        assert_eq!(DeviceKind::named("".as_ref()).unwrap(), DeviceKind::Loop);
        let error = DeviceKind::named("ublock".as_ref()).unwrap_err().to_string();
        assert_eq!(error, "LOCKSTEP_DRBD_FRONTEND is \"ublock\"; expected loop or ublk");
    }
}
