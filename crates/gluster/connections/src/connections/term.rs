//! The time for which an `exclusive` mount may send calls to the bricks.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Outside its term a mount's calls stay queued, as they would on a silent network. All times are of [`super::uptime`].
#[derive(Default)]
pub struct Term {
    state: Mutex<State>,
    renewal_wanted: Condvar,
}

#[derive(Default)]
struct State {
    /// When the last check began that has confirmed the mount as the holder.
    confirmed_at: Option<Duration>,
    is_renewal_wanted: bool,
}

impl Term {
    /// How long a confirmation lasts. A mount that replaces a holder waits for this, so no release may lengthen it.
    pub const LENGTH: Duration = Duration::from_secs(15);

    /// Whether a connection may send. One that is newer than the confirmation may not, because the clock of a paused
    /// virtual machine can stand still while its connections end.
    pub(super) fn covers(&self, connected_at: Duration, now: Duration) -> bool {
        self.state.lock().confirmed_at.is_some_and(|at| connected_at <= at && now < at + Self::LENGTH)
    }

    pub fn renew(&self, confirmed_at: Duration) {
        self.state.lock().confirmed_at = Some(confirmed_at);
    }

    pub fn end(&self) {
        self.state.lock().confirmed_at = None;
    }

    pub(super) fn ask_for_renewal(&self) {
        self.state.lock().is_renewal_wanted = true;
        self.renewal_wanted.notify_one();
    }

    /// Returns after `interval`, or as soon as a new connection waits for a renewal.
    pub fn await_renewal(&self, interval: Duration) {
        let mut state = self.state.lock();
        self.renewal_wanted.wait_while_for(&mut state, |state| !state.is_renewal_wanted, interval);
        state.is_renewal_wanted = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_covers_earlier_connections_for_one_term() {
        let term = Term::default();
        let covers =
            |connected_s, now_s| term.covers(Duration::from_secs(connected_s), Duration::from_secs(now_s));
        assert!(!covers(0, 0));
        term.renew(Duration::from_secs(100));
        assert_eq!([covers(90, 114), covers(90, 115), covers(101, 102)], [true, false, false]);
        term.end();
        assert!(!covers(90, 101));
    }
}
