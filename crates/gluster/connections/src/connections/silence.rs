//! Decides when a brick that leaves calls unanswered is pinged, and when it is given up.

use std::time::Duration;

/// A brick is pinged when a reply is outstanding and it has been silent for this long.
pub(super) const PING_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Wait,
    Ping,
    GiveUp,
}

/// One period in which a brick has sent nothing although calls were outstanding.
///
/// It counts only the time in which this process has run: a client that was frozen has not tried to reach the brick.
#[derive(Debug, Default)]
pub(super) struct Silence {
    length: Duration,
    /// TCP's count of retransmissions when the timeout passed.
    retransmissions_at_timeout: Option<u8>,
    is_over: bool,
}

impl Silence {
    /// Adds the time since the last check. While TCP backs off, the network may already work again, so the brick is
    /// given up only after a retransmission that follows the timeout has had time to be answered.
    pub fn extend(
        &mut self,
        by: Duration,
        timeout: Option<Duration>,
        retransmissions: impl FnOnce() -> u8,
    ) -> Verdict {
        self.length += by.min(2 * PING_AFTER);
        if self.is_over {
            return Verdict::GiveUp;
        }
        if timeout.is_some_and(|timeout| self.length > PING_AFTER + timeout) {
            let count = retransmissions();
            match *self.retransmissions_at_timeout.get_or_insert(count) {
                0 => return Verdict::GiveUp,
                first => self.is_over = count != first,
            }
        }
        if self.length >= PING_AFTER { Verdict::Ping } else { Verdict::Wait }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(42));

    fn second_of_giving_up(retransmissions: impl Fn(u64) -> u8) -> Option<u64> {
        let mut silence = Silence::default();
        (1..1000).find(|second| {
            silence.extend(PING_AFTER, TIMEOUT, || retransmissions(*second)) == Verdict::GiveUp
        })
    }

    #[test]
    fn a_frozen_brick_is_given_up_after_the_timeout() {
        assert_eq!(second_of_giving_up(|_| 0), Some(44));
    }

    #[test]
    fn a_silent_server_is_tried_once_more_after_the_timeout() {
        assert_eq!(second_of_giving_up(|second| if second < 51 { 7 } else { 8 }), Some(52));
    }

    #[test]
    fn the_time_for_which_the_client_was_frozen_does_not_count() {
        assert_eq!(Silence::default().extend(Duration::from_secs(600), TIMEOUT, || 0), Verdict::Ping);
    }
}
