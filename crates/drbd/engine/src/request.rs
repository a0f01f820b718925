//! Block I/O: the requests of applications and of the peer, their locks, and the operations on the disk.

pub mod app_requests;
mod completion;
mod conflicts;
pub mod disk_ops;
pub mod epoch_flush;
pub mod final_flush;
pub mod flush;
pub mod fragment;
mod io_error;
mod locking;
mod parked_writes;
mod peer_read;
pub mod peer_requests;
pub mod peer_write;
pub mod range_locks;
pub mod read;
pub mod read_balancing;
mod read_errors;
pub mod remote_read;
mod submit;
pub(crate) mod unreadable;
mod write;
pub mod write_packets;
