//! A Pacemaker cluster as types: its [`Configuration`], and the [`Status`] that its nodes report.
//!
//! `cluster-cib` reads both from a CIB at a given time. By then templates, `id-ref`s, defaults, tags and date
//! expressions are resolved. Only what depends on a node's attributes remains to be evaluated ([`Rule`]).

#![forbid(unsafe_code)]

mod alert;
mod call;
mod components;
mod configuration;
mod constraint;
mod dependents;
pub mod digest;
pub mod exit_code;
pub mod host_map;
mod operation;
mod options;
mod resource;
mod rule;
mod score;
mod status;
mod takeover;

pub use alert::{Alert, AlertSelection};
pub use call::{Call, Definition, Outcome, StopDefinition};
pub use components::components;
pub use configuration::{Configuration, FenceLevel, FenceTarget, Node};
pub use constraint::{
    Colocation, ConstraintSide, Discovery, Location, LocationScore, Order, OrderKind, OrderSide,
    OrderedAction,
};
pub use dependents::Dependent;
pub use operation::{OnFail, Operation};
pub use options::{ClusterOptions, HealthStrategy, NoQuorumPolicy, PlacementStrategy};
pub use resource::{
    Agent, CloneSet, Group, MultipleActive, Primitive, Requires, Resource, ResourceOptions, Role, TargetRole,
};
pub use rule::{AttributeSet, AttributeTest, Attributes, Comparison, Rule, ValueSource, ValueType, evaluate};
pub use score::Score;
pub use status::{ExecutionStatus, Join, NodeStatus, OperationRecord, ResourceHistory, Status};
pub use takeover::Takeover;
