//! Fuzzes the heartbeat decoder, and the node and witness that process a heartbeat.

use std::time::Duration;

use cluster_engine::{Config, Event, Membership, Witness};
use cluster_format::{Heartbeat, QuorumRule};
use units::Instant;

/// Fuzz target: checks that a cluster heartbeat decoded from the input is unchanged by encoding and decoding,
/// and that a node and a witness handle it without panicking.
pub fn run(input: &[u8]) {
    let Ok(heartbeat) = Heartbeat::decode(input) else { return };
    assert_eq!(Heartbeat::decode(&heartbeat.encode()), Ok(heartbeat.clone()));
    let token = Duration::from_secs(1);
    let config = Config {
        rule: QuorumRule::of_equals(3, 1),
        token,
        consensus: token,
        heartbeat_interval: token / 10,
        waits_for_all: false,
        standing_window: Some(token),
    };
    let mut witness = Witness::new(config.clone(), 1, Instant(0), Default::default());
    let mut node = Membership::new(config, 1, 1, Instant(0), Default::default());
    let mut actions = Vec::new();
    for seconds in 1..5 {
        let now = Instant(0) + token * seconds;
        let _ = witness.handle_heartbeat(now, heartbeat.clone());
        node.handle(now, Event::Heartbeat(heartbeat.clone()), &mut actions);
    }
}
