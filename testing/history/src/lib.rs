//! Checks that concurrent operations of several nodes on shared files are linearizable.
//!
//! [`Work`] runs on each node and logs the call and the result of every operation, timed by a clock common to
//! all nodes. [`check`] searches for a sequential order that explains all logs. Operations that a failed node
//! left unfinished may or may not have taken effect.

mod check;
pub mod counter;
mod event;
mod linear;
mod work;

pub use check::{Summary, check};
pub use event::{Event, EventKind, FileOperation, LOG_RECORD_BYTES, LockKind, Outcome};
pub use work::{Kind, Work};
