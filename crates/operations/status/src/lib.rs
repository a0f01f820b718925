//! `lockstep status`, `lockstep events` and `lockstep hooks`: the readers of the daemons' `observe` sockets.
//!
//! *Invariant:* a daemon that is dead, silent, forbidden or missing is reported as a condition, and never
//! left out.

#![forbid(unsafe_code)]

mod collect;
mod command;
mod events;
mod expected;
mod hooks;
mod render;
mod watch;

pub use collect::Reports;
pub use command::{command_line, status};
pub use events::{command_line as events_command_line, events};
pub use hooks::{command_line as hooks_command_line, hooks};
