//! The DRBD 8.4 replication logic, as a state machine that performs no I/O.
//!
//! A driver (the daemon, or the simulation) calls [`Resource::handle`] with one event and executes the
//! actions that it appends. The call never blocks and never fails. The engine reads no clock, owns no socket
//! and sees no user data: the driver passes the time in, and buffers are referred to by handle.
//!
//! Write ordering is explicit in the actions. A metadata job is a list of writes and flushes that the driver
//! runs in order, and the engine starts dependent work only after the job has completed.
//!
//! # Layout
//!
//! The directories are subjects: `connection`, `request`, `resync`, `verify`, `metadata`, `state` and `admin`.
//! Each has three kinds of module:
//!
//! - A *part* defines a piece of state, such as `Sockets`, `AppRequests` or `SuperblockSync`. Its fields are
//!   private, its documentation states its invariants, and it does not know its callers.
//! - A *job*, such as `Reader`, `Resyncer` or `MetadataWriter`, borrows only the parts that it uses. It cannot lose the
//!   connection, drop a disk or change a state, and leaves that to its caller.
//! - Methods of [`Resource`] do whatever can have those effects, which in turn can continue any other work.
//!
//! [`Resource`] owns the parts. With debug assertions it has each one check its invariants after every event.

#![forbid(unsafe_code)]

mod admin;
mod connection;
mod context;
mod device;
mod devices;
pub mod event;
pub mod handlers;
mod metadata;
mod request;
mod resource;
mod resync;
pub mod resync_after;
mod state;
mod step;
mod time;
mod verify;
mod volume_jobs;

pub use context::Entropy;
pub use resource::Resource;
pub use state::State;
pub use time::Instant;
