//! The client side of a GlusterFS volume: sharding, distribution (DHT), replication (AFR), dispersal,
//! self-heal and rebalance.
//!
//! A mount calls a [`FileSystem`], which splits large files into shards if the volume is sharded. Below it, a
//! [`Volume`] hashes names to subvolumes (upstream's `cluster/distribute`). Each subvolume is a replica set
//! of one or more bricks (`cluster/replicate`) or a disperse set (`cluster/disperse`), which offer the same operations.
//! Operations are `async` functions. The crate does no I/O
//! itself: RPC, time, randomness and task spawning come from a [`Transport`], which the mount and the
//! simulation implement.
//!
//! *Invariant:* the client takes the same locks and writes the same changelogs and xattrs as upstream's, so
//! both can use a volume at the same time.

#![forbid(unsafe_code)]

mod admission;
mod brick_set;
mod buffer_store;
mod claims;
mod connection_snapshot;
mod delegations;
mod detach;
mod dht_options;
mod disperse;
mod errno;
mod file_system;
mod gate;
mod graph;
mod hash;
mod heal_progress;
mod heal_queue;
mod healer_client;
mod holds;
mod inode;
mod keys;
mod layout;
mod locator;
mod lock;
mod lock_ranges;
mod name_decision;
mod operation;
mod payload;
mod per_copy;
mod quick_read;
mod quorum;
mod replicate;
mod reply;
mod session;
mod shard;
mod shard_names;
mod spawner;
mod state;
mod subvolume;
mod transport;
mod tree_removals;
mod volume;
mod write_behind;

use errno::Result;

pub use buffer_store::{Buffer, BufferStore, Resources};
pub use errno::Errno;
pub use file_system::{FileSystem, REMOVE_TREE};
pub use graph::{Graph, Unsupported};
pub use heal_progress::CrawlStats;
pub use holds::{HOLD_PERIOD, HeldInode};
pub use inode::{Handle, Inode, WriteFailure};
pub use operation::{Allocation, ReadBytes};
pub use payload::Payload;
pub use quorum::Quorum;
pub use replicate::{HealEntry, HealStatus, Resolution, ResolveError};
pub use reply::RawReply;
pub use session::{CachedDirEntry, CompoundPurpose, InFlightCall, LeaseCoverage, LogicalTime, Session};
pub use spawner::{BackgroundTasks, Spawner};
pub use state::TranslatorState;
pub use transport::{Task, Transport};
pub use volume::rebalance::{RebalancePlan, RebalanceProgress};
pub use volume::{
    BrickPosition, DirEntry, DirStream, DirectoryQuota, Exclusion, FileName, Health, HolderRecord,
    QuotaCrawl, SetAttributes, SplitBrainAdmin, Standing, Volume, WriteDelegations,
};
pub use write_behind::file_to_reclaim;
