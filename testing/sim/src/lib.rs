//! Deterministic simulations of Lockstep's distributed parts: a DRBD pair, cluster membership, the cluster
//! daemon, a shared GFS2 file system, a GlusterFS volume and a pool of `glusterd`s.
//! They run the production code on a simulated clock, network and disks.
//!
//! A seed determines everything: sizes, options, latencies, administrative commands and faults. The same seed
//! always gives the same run.

mod clock;
pub mod cluster;
pub mod daemon;
pub mod drbd;
pub mod gfs2;
pub mod gluster;
pub mod glusterd;
mod hosts;
mod queue;
mod rng;
mod shared;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

/// The result of one simulation run.
#[derive(Debug)]
pub struct Outcome {
    /// The first failed check and its details, or `None` if the run passed.
    pub fault: Option<String>,
    /// A hash of the whole run. Equal seeds give equal hashes.
    pub trace_hash: u64,
    /// The number of simulation events processed.
    pub events: u64,
    /// The amount of work in the simulation run: the number of acknowledged writes and checked reads or, in a
    /// cluster simulation, of write leases granted and agent calls.
    pub requests: u64,
}

/// Calls `run`, and returns the panic message if it panics.
fn catch_panic(run: impl FnOnce()) -> Option<String> {
    let cause = catch_unwind(AssertUnwindSafe(run)).err()?;
    let text = cause.downcast_ref::<String>().cloned();
    let text = text.or_else(|| cause.downcast_ref::<&str>().map(|&s| s.to_owned()));
    Some(format!("panic: {}", text.unwrap_or_default()))
}
