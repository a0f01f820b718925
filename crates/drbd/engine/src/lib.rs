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
//! Each has two kinds of module:
//!
//! - A *part* defines a piece of state, such as `Sockets`, `AppRequests` or `SuperblockSync`. Its fields are
//!   private, its documentation states its invariants, and it does not know the jobs.
//! - A *job*, such as `Writer`, `Resyncer` or `Transitions`, handles events by combining the parts that it borrows.
//!   The module `jobs` declares which state each job sees and which other jobs it may call.
//!
//! [`Resource`] owns the parts, and hands each event to a job. With debug assertions it then has each part
//! check its invariants.

#![forbid(unsafe_code)]

mod admin;
mod connection;
mod context;
mod device;
mod devices;
pub mod event;
pub mod handlers;
mod jobs;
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
