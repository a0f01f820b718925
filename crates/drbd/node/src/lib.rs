//! The DRBD daemon: events in, actions out.
//!
//! One thread a resource serves front, engine, disks and peer ([`worker`] around [`shell`]); the control threads
//! configure it. A holder process above keeps the descriptors of mounted devices, so that a worker that dies or is
//! upgraded is replaced beneath them.

pub mod attach;
mod backing;
mod cpu_mask;
mod daemon;
mod fronts;
mod handlers;
mod incoming;
mod journal;
mod kept;
mod names;
mod peer_socket;
mod registry;
mod report;
pub mod resync_groups;
mod ring;
mod roles;
pub mod shell;
pub mod worker;
mod zeroing;

pub use daemon::{command_line, daemon};
pub use incoming::{Incoming, Received};
