//! Keeps a server accessible while its boot waits for a mount.
//!
//! Logins follow remote-fs.target, and that follows every `_netdev` line of fstab that lacks `nofail`. Services that
//! follow the target keep waiting for their data.

use std::convert::Infallible;
use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use crate::systemd::{self, Jobs};

/// Removes /run/nologin. The gettys follow it.
pub const USER_SESSIONS: &str = "systemd-user-sessions.service";

/// A boot that storage delays by less than this keeps its order.
pub const GRACE: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_secs(1);

/// What logins need. A network mount can start before these, and so before /run/nologin is even created.
const PREREQUISITES: [&str; 3] = ["basic.target", "network.target", "nss-user-lookup.target"];

/// Admits logins if it is not dropped in time.
pub(crate) struct Watch {
    _alive: Sender<Infallible>,
}

impl Watch {
    pub(crate) fn start() -> io::Result<Self> {
        let (alive, dropped) = mpsc::channel();
        std::thread::Builder::new().spawn(move || {
            if let Err(error) = admit_unless(&dropped) {
                eprintln!("cannot admit logins while the mount waits: {error}");
            }
        })?;
        Ok(Self { _alive: alive })
    }
}

fn admit_unless(dropped: &Receiver<Infallible>) -> io::Result<()> {
    let mut pause = GRACE;
    while dropped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        match Logins::of(&Jobs::list()?) {
            Logins::NotWaiting => break,
            Logins::TooEarly => pause = POLL,
            Logins::Delayed => {
                eprintln!("the boot waits for this mount; admitting logins meanwhile");
                return systemd::start_out_of_order(USER_SESSIONS);
            }
        }
    }
    Ok(())
}

#[derive(Debug, Eq, PartialEq)]
enum Logins {
    NotWaiting,
    TooEarly,
    Delayed,
}

impl Logins {
    fn of(jobs: &Jobs) -> Self {
        if !jobs.waiting().any(|unit| unit == USER_SESSIONS) {
            Self::NotWaiting
        } else if jobs.starting().any(|unit| PREREQUISITES.contains(&unit)) {
            Self::TooEarly
        } else {
            Self::Delayed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_go_ahead_only_late_in_a_boot() {
        let with = |jobs: &str| Logins::of(&Jobs::from(format!("7 srv-data.mount start running\n{jobs}")));
        let waiting = "8 remote-fs.target start waiting\n9 systemd-user-sessions.service start waiting\n";
        assert_eq!(with(waiting), Logins::Delayed);
        assert_eq!(with(&format!("{waiting}2 basic.target start waiting")), Logins::TooEarly);
        assert_eq!(with(""), Logins::NotWaiting);
        assert_eq!(with("9 systemd-user-sessions.service stop waiting"), Logins::NotWaiting);
    }
}
