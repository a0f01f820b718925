//! A GlusterFS volume as a mount sees it: buffering, sharding and distribution (DHT), above the subvolumes of
//! [`gluster_sets`].
//!
//! A mount calls a [`FileSystem`], which splits large files into shards if the volume is sharded. Below it, a
//! [`Volume`] hashes names to subvolumes (upstream's `cluster/distribute`), and migrates files between them. Operations
//! are `async` functions. The crate does no I/O itself, and exports what a program needs to give it a [`Transport`].
//!
//! *Invariant:* the client takes the same locks and writes the same xattrs as upstream's, so both can use a volume at
//! the same time.

#![forbid(unsafe_code)]

mod admission;
mod buffer_store;
mod dht_options;
mod file_system;
mod gate;
mod holds;
mod quick_read;
mod shard;
mod spawner;
mod tree_removals;
mod volume;
mod write_behind;

use gluster_sets::Result;

pub use buffer_store::{BufferStore, Resources};
pub use file_system::{Failure, FileSystem, REMOVE_TREE};
pub use gluster_sets::{
    Allocation, Buffer, CachedDirEntry, CompoundPurpose, Errno, Graph, Handle, InFlightCall, Inode,
    LeaseCoverage, LogicalTime, Payload, Quorum, RawReply, ReadBytes, Session, Task, TranslatorState,
    Transport, Unsupported, WriteFailure,
};
pub use holds::{HOLD_PERIOD, HeldInode};
pub use spawner::{BackgroundTasks, Spawner};
pub use volume::rebalance;
pub use volume::{
    DirEntry, DirStream, DirectoryQuota, Exclusion, Health, HolderRecord, SetAttributes, Standing, Volume,
    WriteDelegations,
};
pub use write_behind::file_to_reclaim;
