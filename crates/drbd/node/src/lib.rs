//! The DRBD daemon: connects `drbd-engine` to block devices, disks and TCP sockets.
//!
//! Each resource has one thread ([`resource_thread`]). It passes application I/O, disk completions and
//! packets to the engine, and executes the engine's actions through the [`driver`]. Control threads execute
//! the commands of drbdsetup and reach a resource only by message, so the engine needs no locks.
//!
//! All of this runs in a worker process. Its parent, the supervisor, keeps the descriptors of open devices
//! and each resource's configuration, so the worker can crash or be upgraded while the devices stay mounted.

mod access;
pub mod attach;
mod backing;
mod boot;
mod cpu_mask;
mod daemon;
mod device_names;
pub mod driver;
mod event_log;
mod frontends;
mod handlers;
mod handover;
mod last_known;
mod module_parameters;
mod packet_decoder;
mod peer_socket;
mod priority;
mod proc_file;
mod reactor;
mod registry;
mod report;
pub mod resource_thread;
pub mod restart;
pub mod resync_groups;
mod zeroing;

pub use daemon::{command_line, daemon};
pub use packet_decoder::{PacketDecoder, ReceivedPacket};
