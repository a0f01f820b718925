//! What runs where: from what is wanted ([`Configuration`]) and what there is ([`Report`]s) to what is to be done now ([`decide`]), without
//! IO. The words and their meaning are Pacemaker's.
//!
//! There is no plan that could be out of date: whoever decides looks at everything again after each change, and orders only what may be
//! done at once. **A resource that is to run once is never started before all other members have said that it does not run there.**

pub mod admin;
mod configuration;
mod fencing;
mod lease;
mod policy;
mod report;

pub use configuration::{
    Colocation, Configuration, Copies, INFINITY, Kind, Location, Nodes, OnFail, OperationOptions, Order,
    Primitive, Recurring, Side, Unit,
};
pub use fencing::{FenceAction, FenceDevice, FenceLevel, Fencing};
pub use lease::Takeover;
pub use policy::{Command, Decision, decide};
pub use report::{Attempt, Condition, Instance, Operation, Report, Role, status};
