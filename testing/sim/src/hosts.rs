//! Simulated machines that run the real cluster daemon and witness. Their threads are tasks of a seeded scheduler.

mod connection;
mod disks;
pub mod faults;
mod host;
mod layout;
pub mod log;
mod network;
mod programs;
mod rack;
pub mod requests;
mod watchdog;
mod wires;
mod world;

use threads::simulation::Timing;

use crate::rng::Rng;
use crate::world::{MS, US};
pub use disks::DiskFault;
pub use layout::{Layout, WitnessKind, node_name};
pub use rack::{Agents, NoAgents, Rack};
pub use wires::Filter;
pub use world::{Setup, Workload, World, WorldEvent, cib_of};

/// The index of the witness's machine. Node N runs on machine N.
pub const WITNESS_AT: usize = 0;

/// The port of the cluster daemon's heartbeats and sessions.
pub const CLUSTER_PORT: u16 = 5405;

/// The maximum drift of the simulated clocks in thousandths, which is within what the membership protocol
/// tolerates.
pub const DRIFT_PERMILLE: u64 = 5;

/// Chooses how the daemons' threads are scheduled.
pub fn draw_timing(rng: &mut Rng) -> Timing {
    Timing {
        preemptions_permille: rng.pick(&[10, 50, 200]),
        switch_ns: rng.pick(&[5 * US, 50 * US, 300 * US]),
        stall_ns: rng.pick(&[MS, 20 * MS]),
    }
}
