//! Decides whether the watchdog is fed, without I/O. Times are on `CLOCK_BOOTTIME`.

use std::time::Duration;

use crate::machine::Reset;
use crate::protocol::{Report, Request};

/// The daemon acts this long before the watchdog would, so that the reason is logged and the timeout action applies.
const HEAD_START: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Verdict {
    Feed,
    /// The watchdog is not fed, for this reason.
    Starve(&'static str),
    /// `None` stands for the timeout action.
    Reset(Option<Reset>, String),
    Exit,
}

/// *Invariant:* a verdict to reset is never taken back.
pub struct Health {
    timeout: Duration,
    trusts_cluster: bool,
    /// Until when each device counts as read.
    devices: Vec<Duration>,
    /// The latest report of a cluster daemon that has not left cleanly, and when it arrived.
    cluster: Option<(Report, Duration)>,
    fed_at: Duration,
    is_exit_requested: bool,
    doom: Option<(Option<Reset>, String)>,
}

impl Health {
    pub fn new(timeout: Duration, devices: usize, trusts_cluster: bool, now: Duration) -> Self {
        let devices = vec![Duration::ZERO; devices];
        Self {
            timeout,
            trusts_cluster,
            devices,
            cluster: None,
            fed_at: now,
            is_exit_requested: false,
            doom: None,
        }
    }

    /// Starts a timeout, when the watchdog has been armed or has been fed with a new one.
    pub fn arm(&mut self, timeout: Duration, now: Duration) {
        self.timeout = timeout;
        self.fed_at = now;
    }

    pub fn fed_at(&self) -> Duration {
        self.fed_at
    }

    pub fn handle(&mut self, request: Request, now: Duration) {
        let incarnation = self.cluster.map(|(report, _)| report.incarnation);
        match request {
            // The other nodes count on a reset, and the new daemon cannot vouch for what the old one has left behind.
            Request::Report(report)
                if self.devices.is_empty() && incarnation.is_some_and(|own| own != report.incarnation) =>
            {
                self.condemn(None, "the cluster daemon has died".to_owned());
            }
            Request::Report(report) => self.cluster = Some((report, now)),
            Request::Release(released) if incarnation == Some(released) => self.cluster = None,
            Request::Release(_) => {}
            Request::Fence { powers_off } => {
                let kind = if powers_off { Reset::PowerOff } else { Reset::Reboot };
                self.condemn(Some(kind), "the cluster fences this node".to_owned());
            }
        }
    }

    pub fn condemn(&mut self, kind: Option<Reset>, why: String) {
        self.doom.get_or_insert((kind, why));
    }

    pub fn note_read(&mut self, device: usize, counts_until: Duration) {
        self.devices[device] = counts_until;
    }

    pub fn is_read(&self, device: usize, now: Duration) -> bool {
        self.devices[device] > now
    }

    /// Whether a message on more than half of the devices would have been read.
    pub fn reads_enough(&self, now: Duration) -> bool {
        self.devices.iter().filter(|until| **until > now).count() * 2 >= self.devices.len()
    }

    /// Returns whether the exit has to wait for the cluster daemon.
    pub fn request_exit(&mut self) -> bool {
        self.is_exit_requested = true;
        self.cluster.is_some()
    }

    pub fn judge(&mut self, now: Duration) -> Verdict {
        let ailment = self.ailment(now);
        // Health that returns after the timeout is too late, for example after a pause of the whole machine.
        if now >= self.fed_at + self.timeout.saturating_sub(HEAD_START) {
            self.condemn(None, ailment.unwrap_or("the watchdog was not fed in time").to_owned());
        }
        match (&self.doom, ailment) {
            (Some((kind, why)), _) => Verdict::Reset(*kind, why.clone()),
            _ if self.is_exit_requested && self.cluster.is_none() => Verdict::Exit,
            (_, Some(why)) => Verdict::Starve(why),
            (_, None) => {
                self.fed_at = now;
                Verdict::Feed
            }
        }
    }

    fn ailment(&self, now: Duration) -> Option<&'static str> {
        const DEAD: &str = "the cluster daemon hangs or has died";
        let is_silent = self.cluster.is_some_and(|(_, heard_at)| now > heard_at + self.timeout / 2);
        let report = self.cluster.map(|(report, _)| report);
        let current = report.filter(|report| Duration::from_nanos(report.healthy_until_ns) > now);
        if self.devices.is_empty() {
            let why = if is_silent { DEAD } else { "this node has lost quorum" };
            (report.is_some() && current.is_none()).then_some(why)
        } else if self.is_exit_requested && is_silent {
            // Its resources may be running, and nothing would read the message that fences them.
            Some(DEAD)
        } else {
            let is_quorate = self.trusts_cluster && current.is_some_and(|report| report.is_quorate);
            (!self.reads_enough(now) && !is_quorate).then_some("too few SBD devices can be read")
        }
    }
}

#[cfg(test)]
mod tests;
