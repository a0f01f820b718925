//! What daemons report about themselves: state, conditions, metrics and events.
//!
//! A daemon calls [`serve`] once, with a function that describes its [`Subject`]s, and [`publish`]es a subject wherever
//! its state changes, which yields the [`Event`]s. Tools find daemons with [`Endpoint::list`], ask them with
//! [`Endpoint::report`] and receive their events with [`follow`].
//!
//! Invariants: the socket is read-only and carries no secret; publishing does no I/O and never waits for a reader.

#![forbid(unsafe_code)]

pub mod condition;
mod endpoint;
mod event;
mod follow;
mod journal;
pub mod metric;
mod model;
mod server;
#[cfg(test)]
mod tests;
pub mod text;

pub use endpoint::Endpoint;
pub use event::{Event, EventType};
pub use follow::{follow, resume};
pub use model::{
    Condition, Daemon, DaemonStatus, Kind, Program, Progress, SCHEMA_VERSION, Sample, Severity, Status,
    Subject,
};
pub use server::{Registration, emit, publish, publish_all, refresh, serve, stop, withdraw};
