//! The membership parameters of one node or witness.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::{NodeId, QuorumRule};

/// The node id reserved for the witness.
pub const WITNESS: NodeId = 0;

/// The values of `token` that the membership protocol works with.
pub const TOKEN_RANGE_MS: RangeInclusive<u64> = 100..=600_000;

/// The assumed bound on the clock drift of a machine, in thousandths.
const DRIFT_PERMILLE: u32 = 10;

/// The votes and timeouts in a machine's own configuration. Others may have different ones, as during a change.
#[derive(Clone, Debug, Default)]
pub struct Config {
    pub rule: QuorumRule,
    /// A node that is silent for this long is lost (`token`). A vote of this machine is valid for the same period.
    pub token: Duration,
    /// How long to wait for a peer that proposes a view without this node (`consensus`).
    pub consensus: Duration,
    /// The time between heartbeats while nothing changes.
    pub heartbeat_interval: Duration,
    /// A starting node withholds its vote until it has seen all nodes, or one that was already admitted
    /// (`wait_for_all`).
    pub waits_for_all: bool,
    /// With `last_man_standing`, how long a view must last before only its members' votes count.
    pub standing_window: Option<Duration>,
}

/// The part of a machine's configuration that others must know to count votes safely beside it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Terms {
    pub token: Duration,
    pub rule: QuorumRule,
}

/// How long a voter must honour a vote: its token timeout, plus a margin so that it outlasts that on any other clock.
pub fn vote_lease_duration(token: Duration) -> Duration {
    token + token * (2 * DRIFT_PERMILLE) / 1000
}

impl Config {
    pub fn vote_lease_duration(&self) -> Duration {
        vote_lease_duration(self.token)
    }

    pub fn terms(&self) -> Terms {
        Terms { token: self.token, rule: self.rule.clone() }
    }
}
