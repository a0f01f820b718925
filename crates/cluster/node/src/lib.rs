//! The cluster's daemon and its witness: heartbeats on sockets, and who asks about them.
//!
//! `wire` is a heartbeat as a datagram, `links` are the ways it goes; `node` has the engine and does what it says;
//! `resources` is the resource manager; `mirrors` tells DRBD's daemon
//! how long it may write; `memory` is what both daemons find when they start again; `witness` answers for a third machine, and `witness_disk` is one that is a disk.

mod agent;
mod clock;
mod command;
mod fence;
mod key;
mod link;
mod links;
mod locks;
mod memory;
mod mirrors;
mod node;
mod orphans;
mod party;
mod program;
mod resources;
mod roles;
mod watchdog;
mod wire;
mod witness;
mod witness_disk;

pub use command::{cluster, command_line, witness, witness_command_line};
pub use locks::Locks;
