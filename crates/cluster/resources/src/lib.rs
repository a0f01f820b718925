//! The resource scheduler: from the [`Configuration`] and the members' [`Report`]s, [`decide`] computes the
//! operations to run now. It does no I/O, and its terms are Pacemaker's.
//!
//! There is no transition graph that could become stale: the coordinator decides again after every change,
//! and issues only operations that can run at once. **A resource that is not cloned is never started until
//! all other members have reported that it does not run there.**

#![forbid(unsafe_code)]

pub mod admin;
mod configuration;
mod fencing;
mod lease;
mod report;
mod scheduler;

pub use configuration::{
    CloneMode, Colocation, Configuration, ConstraintSide, INFINITY, Location, MonitorOp, Nodes, OnFail,
    OperationOptions, Order, OrderKind, Primitive, Unit,
};
pub use fencing::{FenceAction, FenceDevice, FenceLevel, Fencing};
pub use lease::Takeover;
pub use report::{Condition, Instance, OpResult, Operation, Report, Role, status};
pub use scheduler::{Command, Decision, decide};
