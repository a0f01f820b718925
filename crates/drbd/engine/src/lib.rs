//! The DRBD 8.4 replication logic, as a state machine that performs no I/O.
//!
//! A driver (the daemon, or the simulation) calls [`Resource::handle`] with one event and executes the
//! actions that it appends. The call never blocks and never fails. The engine reads no clock, owns no socket
//! and sees no user data: the driver passes the time in, and buffers are referred to by handle.
//!
//! Write ordering is explicit in the actions. A metadata job is a list of writes and flushes that the driver
//! runs in order, and the engine starts dependent work only after the job has completed.

#![forbid(unsafe_code)]

mod application;
mod bitmap_exchange;
mod completion;
mod conflicts;
mod congestion;
mod connect;
mod detaching;
pub mod device;
mod disk_faults;
mod dispatch;
mod durability;
pub mod event;
mod fencing;
mod generations;
pub mod handlers;
mod hot_extents;
mod integrity;
mod introduction;
mod link;
mod net_options;
mod orders;
mod outline;
mod pace;
mod parting;
mod patience;
mod peer_io;
mod peer_reads;
mod progress;
mod protocol_version;
mod ranges;
mod read_balancing;
mod remote_reads;
mod replication;
mod resize;
mod resource;
mod resync;
pub mod resync_after;
mod resync_savings;
mod roles;
mod sizes;
mod split_brain;
mod state;
mod state_requests;
mod status;
mod suspension;
mod sync_handshake;
mod sync_orders;
mod time;
mod transfer_log;
mod transition;
mod turn;
mod verify;
mod verify_orders;
mod verify_source;
mod verify_target;

pub use resource::Resource;
pub use state::State;
pub use time::Instant;
pub use turn::Entropy;
