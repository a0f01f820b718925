//! A GlusterFS volume as its clients see it.
//!
//! A [`Volume`] spreads names over subvolumes (`layout`, upstream's `cluster/distribute`); each of those is a few bricks that hold the same
//! (`replicate`, upstream's `cluster/replicate`). What an operation does is straight-line code that waits where it has to; calls, time and
//! threads are the [`Port`]'s.
//!
//! *Invariant:* what is locked, counted and written is what upstream's client would lock, count and write: both may use a volume at once.

mod connected;
mod distribution;
mod errno;
mod graph;
mod hash;
mod inode;
mod layout;
mod members;
mod port;
mod quorum;
mod replicate;
mod session;
mod volume;

pub use errno::Errno;
pub use graph::{Graph, Unsupported};
pub use inode::{Handle, Inode};
pub use port::{Answer, Port, Task};
pub use quorum::Quorum;
pub use replicate::{HealEntry, HealStatus, Resolution, Sweep, Unresolved};
pub use session::{Cover, Errand, Listed, Moment, Sent, Session};
pub use volume::rebalance::{RebalancePlan, RebalanceProgress};
pub use volume::{Allocation, BrickPlace, FileName, Listing, Named, ReadBytes, SetAttributes, Volume};
