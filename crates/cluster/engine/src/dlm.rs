//! The distributed lock manager (DLM), compatible with Linux's `fs/dlm` and following the VMS locking rules.
//!
//! Each resource has a master node, which keeps a copy of every lock on it in [`LockQueues`]. A node's
//! [`Lockspace`] sends its lock requests to the masters. It finds a master by asking the resource's directory
//! node, which is chosen by the hash of the name; the first node to ask becomes the master. The [`Manager`]
//! holds all lockspaces of a node and serves local clients. The [`LockspaceCoordinator`] decides the members
//! of each lockspace.

mod client;
mod lockspace;
mod lockspace_membership;
mod manager;
mod midcomms;
mod mode;
mod plock;
mod recovery;
mod resource;
mod slots;
pub mod status;

pub use client::{ClientEvent, ClientRequest, FileRange, Lksb, PlockOp, PlockResult};
pub use lockspace::{Effect, LockError, Lockspace};
pub use lockspace_membership::{
    LockspaceCommand, LockspaceCoordinator, LockspaceReport, LockspaceUpdate, changes,
};
pub use manager::{ClientId, Manager, Output};
pub use midcomms::MidcommsNode;
pub use mode::Mode;
pub use resource::{Callback, Flags, LVB_BYTES, Lock, LockId, LockQueues, LockResult, Lvb};
