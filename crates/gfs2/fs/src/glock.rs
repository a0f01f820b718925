//! Glocks: cluster-wide locks that this node caches until another node requests them.
//!
//! An attempt that lacks a glock is aborted, like one that lacks a block. All glocks that the operation has
//! requested are then acquired in the order of `LockName`, which is the same on all nodes, and held until
//! the operation completes. That order prevents deadlocks. The kernel's GFS2 has another order, so beside
//! kernel nodes an operation also lets go of its glocks if it waits too long for the next.
//!
//! *Invariant:* a block is cached only while this node holds its glock, and modified only under an exclusive
//! glock. The next node to get the glock finds all changes in place on disk, and nothing in this node's
//! journal that a replay could write over them.
//!
//! *Invariant:* whatever the kernel has cached about an inode is invalidated before another
//! node can change the inode.
//!
//! `table` is the state machine, which neither blocks nor calls the lock manager. The other modules drive it.

mod ahead;
pub(crate) mod demote;
mod freeze;
pub(crate) mod held;
pub(crate) mod holder;
mod invalidate;
pub(crate) mod iopen;
mod lvb;
pub(crate) mod manager;
pub(crate) mod name;
pub(crate) mod page_cache;
pub(crate) mod request;
pub(crate) mod table;
