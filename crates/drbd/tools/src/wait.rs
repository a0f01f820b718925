//! Waiting for a connection or the end of a resync: `wait-connect`, `wait-sync` and `wait-con-int`.
//!
//! As in drbdsetup 8.4, one of three timeouts applies, and a StandAlone device is waited for only with
//! `wait-after-sb`.

use std::thread;
use std::time::{Duration, Instant};

use drbd_api::status::DeviceStatus;
use drbd_conf::model::Setting;
use drbd_conf::options::Kind;
use drbd_conf::value;
use drbd_format::names::{ConnectionState, DiskState};

use crate::session::{Session, SessionError};

/// Exit status if the wait times out.
pub const EXIT_TIMEOUT: u8 = 5;

/// Exit status of `wait-sync` if the disks are not in sync and no resync is under way.
const EXIT_NOT_SYNCED: u8 = 11;

/// How long `wait-sync` waits for a resync that is due. After `primary --force` or an attach, the nodes are Connected
/// until they have compared their disks. This is the default `timeout` for the peer's answers.
const START_TIMEOUT: Duration = Duration::from_secs(6);

/// Exit status if the minor does not exist.
const EXIT_NO_MINOR: u8 = 20;

/// Interval at which a waiting command asks the daemon for the DRBD status.
pub const POLL: Duration = Duration::from_millis(200);

/// What a waiting command waits for: a connection to the peer, or also the end of any resync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WaitCondition {
    /// The handshake with the peer has completed.
    Connected,
    /// The device is connected, and both disks are UpToDate.
    Synced,
}

/// The wait options of the `startup` section. A timeout of 0 means forever.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct WaitOptions {
    /// `wfc-timeout`: applies if the peer was connected when this node went down.
    pub wfc_timeout_s: u32,
    /// `degr-wfc-timeout`: applies if this node was Primary without a peer when it went down.
    pub degr_wfc_timeout_s: u32,
    /// `outdated-wfc-timeout`: applies if the peer's data is known to be Outdated.
    pub outdated_wfc_timeout_s: u32,
    /// `wait-after-sb`: keep waiting even if the device goes StandAlone.
    pub after_split_brain: bool,
}

impl WaitOptions {
    /// Reads the options from a `startup` section. The last occurrence of each wins.
    pub fn from_settings(settings: &[Setting]) -> Self {
        let mut options = Self::default();
        for setting in settings {
            let seconds = match setting.option.kind {
                Kind::Number { scale, .. } => value::number(&setting.value, scale),
                _ => None,
            };
            let seconds = seconds.and_then(|seconds| u32::try_from(seconds).ok()).unwrap_or_default();
            match setting.option.name {
                "wfc-timeout" => options.wfc_timeout_s = seconds,
                "degr-wfc-timeout" => options.degr_wfc_timeout_s = seconds,
                "outdated-wfc-timeout" => options.outdated_wfc_timeout_s = seconds,
                "wait-after-sb" => options.after_split_brain = setting.value == "yes",
                _ => {}
            }
        }
        options
    }

    /// Selects the timeout for a device's initial state; `None` means forever.
    ///
    /// `degr-wfc-timeout` is capped at `wfc-timeout`, and `outdated-wfc-timeout` at `degr-wfc-timeout`. The
    /// returned text has a warning for each cap applied.
    pub fn timeout(mut self, peer_disk: DiskState, was_degraded: bool) -> (Option<Duration>, String) {
        let mut warnings = String::new();
        let is_longer = |shorter: u32, longer: u32| longer > 0 && (longer < shorter || shorter == 0);
        if is_longer(self.degr_wfc_timeout_s, self.wfc_timeout_s) {
            self.degr_wfc_timeout_s = self.wfc_timeout_s;
            warnings += &format!(
                "degr-wfc-timeout has to be shorter than wfc-timeout\n\
                 degr-wfc-timeout implicitly set to wfc-timeout ({}s)\n",
                self.degr_wfc_timeout_s
            );
        }
        if is_longer(self.outdated_wfc_timeout_s, self.degr_wfc_timeout_s) {
            self.outdated_wfc_timeout_s = self.degr_wfc_timeout_s;
            warnings += &format!(
                "outdated-wfc-timeout has to be shorter than degr-wfc-timeout\n\
                 outdated-wfc-timeout implicitly set to degr-wfc-timeout ({}s)\n",
                self.degr_wfc_timeout_s
            );
        }
        let seconds = if peer_disk == DiskState::Outdated {
            self.outdated_wfc_timeout_s
        } else if was_degraded {
            self.degr_wfc_timeout_s
        } else {
            self.wfc_timeout_s
        };
        ((seconds > 0).then(|| Duration::from_secs(seconds.into())), warnings)
    }

    /// Whether to stop waiting for a device in this connection state.
    pub fn is_finished(&self, condition: WaitCondition, connection: ConnectionState) -> bool {
        let is_reached = match condition {
            WaitCondition::Connected => connection.is_connected(),
            WaitCondition::Synced => connection == ConnectionState::Connected,
        };
        is_reached || (!self.after_split_brain && connection < ConnectionState::Unconnected)
    }
}

/// Reports that the minor to wait for does not exist, and returns the exit status.
pub fn no_minor() -> u8 {
    eprintln!("error determining which timeout to use: minor not available");
    EXIT_NO_MINOR
}

/// Waits until a DRBD minor is connected or in sync, as `condition` selects, or until the timeout. Returns
/// the exit status for the command.
///
/// # Errors
/// If the daemon does not reply.
pub fn wait(
    session: &mut Session,
    minor: u32,
    condition: WaitCondition,
    options: WaitOptions,
) -> Result<u8, SessionError> {
    let Some((_, device)) = session.minor(minor)? else {
        return Ok(no_minor());
    };
    let (timeout, warnings) = options.timeout(device.peer_disk, device.was_degraded);
    eprint!("{warnings}");
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let mut idle_since: Option<Instant> = None;
    loop {
        let found = session.minor(minor)?.map(|(_, device)| device);
        let is_finished =
            found.as_ref().is_none_or(|device| options.is_finished(condition, device.connection));
        if !is_finished {
            idle_since = None;
        } else if condition == WaitCondition::Connected {
            return Ok(0);
        } else {
            let Some(why) = found.as_ref().map_or(Some(NotSynced::Removed), NotSynced::of) else {
                return Ok(0);
            };
            let idle = idle_since.get_or_insert_with(Instant::now).elapsed();
            if why != NotSynced::NoResync || idle >= START_TIMEOUT {
                eprintln!("{minor}: not in sync{}: {why}", described(found.as_ref()));
                return Ok(EXIT_NOT_SYNCED);
            }
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            if condition == WaitCondition::Synced {
                eprintln!("{minor}: not in sync{}: the timeout has expired", described(found.as_ref()));
            }
            return Ok(EXIT_TIMEOUT);
        }
        thread::sleep(POLL);
    }
}

/// Why the disks of a device without a running resync are not in sync.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
enum NotSynced {
    #[error("the device was removed; run `drbdadm up`")]
    Removed,
    #[error(
        "the node does not try to connect; remove the cause that the log names, and run `drbdadm connect`"
    )]
    StandAlone,
    #[error("a disk has failed or is detached; repair it, and run `drbdadm attach` on its node")]
    Diskless,
    #[error(
        "neither disk is UpToDate; bring back the one that is. On a new pair, run `drbdadm primary --force`"
    )]
    NoSource,
    #[error(
        "the resync was aborted or has not begun; remove the cause that the log names, then disconnect and connect"
    )]
    NoResync,
}

impl NotSynced {
    fn of(device: &DeviceStatus) -> Option<Self> {
        let worse = device.disk.min(device.peer_disk);
        let better = device.disk.max(device.peer_disk);
        if !device.connection.is_connected() {
            Some(Self::StandAlone)
        } else if worse == DiskState::UpToDate {
            // After a growth, both disks count as UpToDate until the resync of the added space begins.
            (device.counters.out_of_sync_kib > 0 && !device.has_differences).then_some(Self::NoResync)
        } else if worse <= DiskState::Failed {
            Some(Self::Diskless)
        } else if (worse, better) == (DiskState::Inconsistent, DiskState::Inconsistent) {
            Some(Self::NoSource)
        } else {
            Some(Self::NoResync)
        }
    }
}

fn described(device: Option<&DeviceStatus>) -> String {
    device.map_or_else(String::new, |device| {
        format!(" ({}, {}/{})", device.connection, device.disk, device.peer_disk)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drbd_format::names::{ConnectionState, DiskState};

    use super::{WaitCondition, WaitOptions};

    #[test]
    fn timeout_depends_on_the_initial_state() {
        let options = |wfc, degr, outdated| WaitOptions {
            wfc_timeout_s: wfc,
            degr_wfc_timeout_s: degr,
            outdated_wfc_timeout_s: outdated,
            after_split_brain: false,
        };
        for (options, pdsk, degraded, seconds, lines) in [
            (options(30, 20, 10), DiskState::DUnknown, false, 30, 0),
            (options(30, 20, 10), DiskState::DUnknown, true, 20, 0),
            (options(30, 20, 10), DiskState::Outdated, true, 10, 0),
            // Each timeout is capped at the previous one, and 0 counts as infinite.
            (options(30, 40, 10), DiskState::DUnknown, true, 30, 2),
            (options(30, 0, 0), DiskState::Outdated, false, 30, 4),
            (options(0, 0, 0), DiskState::DUnknown, true, 0, 0),
            (options(0, 5, 3), DiskState::DUnknown, false, 0, 0),
        ] {
            let (timeout, warnings) = options.timeout(pdsk, degraded);
            let expected = (seconds > 0).then(|| Duration::from_secs(seconds));
            assert_eq!(
                (timeout, warnings.lines().count()),
                (expected, lines),
                "{options:?} {pdsk} {degraded}"
            );
        }
    }

    #[test]
    fn states_that_end_the_wait() {
        for (state, after_split_brain, is_connected, is_synced) in [
            (ConnectionState::WFConnection, false, false, false),
            (ConnectionState::WFReportParams, false, false, false),
            (ConnectionState::Connected, false, true, true),
            (ConnectionState::SyncTarget, false, true, false),
            (ConnectionState::StandAlone, false, true, true),
            (ConnectionState::StandAlone, true, false, false),
        ] {
            let options = WaitOptions { after_split_brain, ..WaitOptions::default() };
            let over = [WaitCondition::Connected, WaitCondition::Synced]
                .map(|condition| options.is_finished(condition, state));
            assert_eq!(over, [is_connected, is_synced], "{state}");
        }
    }
}
