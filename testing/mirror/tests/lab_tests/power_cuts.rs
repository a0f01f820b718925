//! Power cuts under load. `cargo xtask campaign power-cuts` runs any number of rounds.

use fixtures::can_run;
use mirror::power_cuts::{self, PowerCuts};
use mirror::random::seed;

/// Number of power cuts in the test: two each of the Primary, the Secondary and both servers.
const ROUNDS: usize = 6;

fn cuts(test: &str, name: &'static str, volume_type: &'static str) {
    if can_run(test) {
        power_cuts::run(PowerCuts { name, volume_type, rounds: ROUNDS, seed: seed(test) });
    }
}

#[test]
fn power_cuts_lose_no_acknowledged_write() {
    cuts("power_cuts_lose_no_acknowledged_write", "cuts", "SATA");
}

#[test]
fn power_cuts_of_disks_that_forget_lose_no_acknowledged_write() {
    cuts("power_cuts_of_disks_that_forget_lose_no_acknowledged_write", "forget", "volatile");
}
