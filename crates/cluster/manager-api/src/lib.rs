//! The protocol of the resource manager's socket, `resources.sock`, and the reports that nodes exchange.
//!
//! During an upgrade, clients and daemons may be of different releases. Serialized names therefore never change,
//! and a new field needs a default. A release cannot decode a variant that it does not know.

#![forbid(unsafe_code)]

mod history;
mod report;
mod request;
mod shutdown_locks;
mod status;

pub use history::{absent_status, fingerprint, member_status, results};
pub use report::{Attribute, Condition, History, Instance, Level, NodeAttributes, OpResult, Report, Verb};
pub use request::{Adjustment, AttributeUpdate, Move, OUTCOME_UNKNOWN, Reply, Request};
pub use shutdown_locks::{ShutdownLock, ShutdownLocks, add_shutdown_locks};
pub use status::{Status, as_scheduled};
