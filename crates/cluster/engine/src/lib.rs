//! Who is in the cluster, and who may write: decisions that several nodes have to agree on, without IO.
//!
//! [`Membership`] is a node's part, [`Witness`] that of a machine that runs nothing and breaks ties. Both live on [`Beat`]s, which may
//! be lost, late or twice.
//!
//! *Members.* Each node wants to be in a view with the largest set of nodes that all hear each other. When all of a set want the same,
//! the one with the smallest number proposes it, everybody leaves the view before, and then it is installed.
//!
//! *Permits.* A node may write until an instant, by its own clock. It may for as long as more than half of the votes are
//! its own; each node and the witness gives its vote, with each beat it gets, to the members of the view that it is in itself, and
//! promises that for the same time (and for what clocks drift) it gives none to a view without them. So:
//!
//! **Whoever has a permit in a view knows that nobody outside that view has one.** Taking over from a node that was lost begins with it.
//!
//! [`Beat`]: cluster_format::Beat

pub mod admin;
mod config;
pub mod corosync;
pub mod dlm;
mod lease;
mod membership;
mod parts;
mod promises;
mod witness;

pub use config::{Config, WITNESS};
pub use lease::Lease;
pub use membership::{Action, Event, Membership, Permit, View};
pub use witness::Witness;
