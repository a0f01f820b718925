//! Regression scripts for bugs that seeds have found. Unlike a seed, a script survives code changes. Each runs with many timings, with
//! and without leases, under all checks of the simulation. [`super::script`] documents the steps.

mod bitrot;
mod brick_changes;
mod buffering;
mod dispersal;
mod distribution;
mod healing;
mod migrating_xattrs;
mod open_files;
mod replication;
mod sharding;
mod torn_names;

use super::script::{run, volume};
use super::shape::{Replication, Shape};

const TIMINGS: u64 = 120;

/// Runs a script with many timings. Prints the trace and panics at the first one that fails a check.
#[track_caller]
fn check(shape: &Shape, script: &str) {
    let mut is_complete = false;
    for timing in 0..TIMINGS {
        let (outcome, has_triggered) = run(shape, script, timing, false);
        is_complete |= has_triggered;
        if let Some(fault) = outcome.fault {
            run(shape, script, timing, true);
            panic!("timing {timing}: {fault}");
        }
    }
    assert!(is_complete, "a fault of the script waits for a call that is never made");
}
