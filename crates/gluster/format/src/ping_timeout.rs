//! `network.ping-timeout`: how long a silent peer keeps what it holds. The option is only in the clients' volfiles, so a
//! mount tells each brick.

use std::time::Duration;

/// The option of `protocol/client`, in seconds. Clients copy it into SETVOLUME.
pub const OPTION: &str = "ping-timeout";

/// The default of the option, and of upstream's `server.tcp-user-timeout`.
pub const DEFAULT: Duration = Duration::from_secs(42);

const MAX: Duration = Duration::from_secs(1013);

/// The time that TCP may take to resume after an outage, which both ends add to the timeout.
pub const RESUME_MARGIN: Duration = Duration::from_secs(3);

/// The key with which a brick's reply to SETVOLUME offers [`UPDATE`].
pub const FEATURE_KEY: &str = "lockstep.ping-timeout.v1";

/// Program, version and procedure with which a mount reports a new value, as a 32-bit number of seconds.
pub const UPDATE: (u32, u32, u32) = (crate::lease::COMPOUND.0, 1, 2);

/// How long one end keeps locks and buffered changes for the other, given the option's value. 0 turns pings off, but
/// must not let a dead peer block others for ever.
pub fn retention(seconds: u64) -> Duration {
    if seconds == 0 { DEFAULT } else { Duration::from_secs(seconds).min(MAX) }
}
