//! The resource manager's state machines. They do no I/O, so the daemon and the simulation run the same code.
//!
//! The coordinator's [`Controller`] runs the scheduler on the members' reports, and hands out the resulting
//! transition as [`Task`]s. Each node's [`Executor`] turns tasks into agent calls, runs the recurring monitors,
//! and keeps the node's history and attributes. [`Holds`] says what must wait for a lost node, and [`Halt`] stops a
//! node's resources without a coordinator.
//!
//! **Invariant: an action is issued only by a transition that was computed when no action was in progress on any
//! related resource.** The scheduler therefore never decides from a state that is about to change.

#![forbid(unsafe_code)]

mod action_type;
mod controller;
mod executor;
mod halt;
mod holds;
pub mod management;
mod shutdown_locks;
mod task;

pub use controller::{Controller, MemberReport, Output};
pub use executor::{AttributeError, Completion, Executor, ExecutorSnapshot, Job, Survivors};
pub use halt::{Extent, Halt, kept_without_quorum};
pub use holds::{AbsenceState, Accounted, Holds, Limit, Situation, left_running, limits};
pub use shutdown_locks::{LockTable, LockedMember};
pub use task::{Origin, Task, Ticket};

/// A moment on both clocks: timers use the monotonic one, and histories the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    pub monotonic: units::Instant,
    /// Seconds since 1970.
    pub unix_s: i64,
}

/// The id in the configuration of a primitive or of a unique clone's instance.
pub fn primitive_id(resource: &str) -> &str {
    let is_instance = |(_, number): &(&str, &str)| number.parse::<u32>().is_ok();
    resource.rsplit_once(':').filter(is_instance).map_or(resource, |(id, _)| id)
}
