//! Cluster membership, write leases and the distributed lock manager ([`dlm`]), as state machines without
//! I/O. The caller feeds in events and the time, and performs the returned actions.
//!
//! [`Membership`] runs on each node. [`Witness`] runs on a machine that only breaks ties. Both are driven by
//! [`Heartbeat`]s, which may be lost, delayed or duplicated.
//!
//! *Views.* Each node proposes the largest set of nodes that can all reach each other. When all nodes of a
//! set agree, the one with the lowest id (the coordinator) names a view. Every member leaves its previous
//! view, and then the new one is installed.
//!
//! *Write leases.* A node may write until a deadline on its own clock, which it extends for as long as it
//! holds a quorum of votes. With each heartbeat that it receives, a node or witness votes for the members of
//! its own view. It also undertakes not to vote for a view without them for the same period, plus a margin
//! for clock drift. Hence the central invariant:
//!
//! **While a node holds a write lease in a view, no node outside that view holds one.** Takeover from a lost
//! node starts with that lease.
//!
//! [`Heartbeat`]: cluster_format::Heartbeat

#![forbid(unsafe_code)]

pub mod corosync;
mod disk_lease;
pub mod dlm;
mod invariants;
mod known_terms;
mod membership;
mod partitions;
mod vote_leases;
mod witness;

pub use cluster_format::{Config, WITNESS};
pub use disk_lease::DiskLease;
pub use known_terms::Mismatch;
pub use membership::{Action, Checkpoint, Event, Membership, View, WriteLease};
pub use witness::Witness;
