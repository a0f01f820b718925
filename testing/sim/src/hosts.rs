//! Simulated machines that run the real cluster daemon and witness. Their threads are tasks of a seeded scheduler.

mod connection;
mod disks;
mod host;
mod layout;
pub mod log;
mod programs;
mod rack;
mod watchdog;
mod wires;
mod world;

pub use disks::DiskFault;
pub use layout::{Layout, WitnessKind, node_name};
pub use rack::{Agents, Rack};
pub use wires::Filter;
pub use world::{Setup, Workload, World, WorldEvent};

/// The index of the witness's machine. Node N runs on machine N.
pub const WITNESS_AT: usize = 0;
