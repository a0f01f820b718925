//! The subvolumes of a GlusterFS volume, as a client sees them: replica sets (AFR, `cluster/replicate`) and disperse sets
//! (`cluster/disperse`), with the self-heal of single inodes and names, and the leases of each connection.
//!
//! [`subvolume::Subvolume`] has the operations, which both kinds of set offer alike. They are `async` functions. The crate
//! does no I/O itself: RPC, time, randomness and task spawning come from a [`Transport`], which the mount and the
//! simulation implement.
//!
//! *Invariant:* a set takes the same locks and writes the same changelogs and xattrs as upstream's client, so both can
//! use a volume at the same time.

#![forbid(unsafe_code)]

pub mod brick_set;
mod buffer;
pub mod claims;
mod connection_snapshot;
pub mod delegations;
mod detach;
pub mod disperse;
pub mod errno;
pub mod graph;
pub mod hash;
pub mod heal_progress;
mod heal_queue;
pub mod healer_client;
pub mod inode;
pub mod keys;
pub mod layout;
mod locator;
pub mod lock;
pub mod lock_ranges;
mod name_decision;
pub mod operation;
pub mod payload;
pub mod per_copy;
mod quorum;
pub mod replicate;
pub mod reply;
pub mod session;
pub mod shard_names;
mod state;
pub mod subvolume;
pub mod transport;

pub use buffer::Buffer;
pub use errno::{Errno, Result};
pub use graph::{Graph, Unsupported};
pub use heal_progress::{CrawlStats, HealEntry, HealStatus};
pub use inode::{Handle, Inode, WriteFailure};
pub use operation::{Allocation, ReadBytes};
pub use payload::Payload;
pub use quorum::Quorum;
pub use replicate::{Resolution, ResolveError};
pub use reply::RawReply;
pub use session::{CachedDirEntry, CompoundPurpose, InFlightCall, LeaseCoverage, LogicalTime, Session};
pub use state::TranslatorState;
pub use transport::{Task, Transport};
