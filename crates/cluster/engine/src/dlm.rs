//! The distributed lock manager (DLM), compatible with Linux's `fs/dlm` and following the VMS locking rules.
//!
//! Each resource has a master node, which keeps a copy of every lock on it in [`LockQueues`]. A node's
//! [`Lockspace`] sends its lock requests to the masters. It finds a master by asking the resource's directory
//! node, which is chosen by the hash of the name; the first node to ask becomes the master. The [`Manager`]
//! holds all lockspaces of a node and serves local clients. The [`LockspaceCoordinator`] decides the members
//! of each lockspace, or [`controld`] agrees on them with nodes that run `dlm_controld`.

pub mod controld;
mod file_locks;
mod lockspace;
mod lockspace_membership;
mod manager;
mod midcomms;
mod pairs;
mod plock;
mod resource;

// The types of the client protocol, in which this module's functions are declared.
pub use cluster_api::dlm::admin::LockspaceReport;
pub use cluster_api::dlm::{
    ClientEvent, ClientRequest, FileRange, Flags, LVB_BYTES, Lksb, LockResult, Lvb, Mode, PlockOp,
    PlockResult,
};

pub use lockspace::{Effect, LockError, Lockspace};
pub use lockspace_membership::{LockspaceCommand, LockspaceCoordinator, LockspaceUpdate, changes};
pub use manager::{ClientId, Manager, Output};
pub use midcomms::MidcommsNode;
pub use resource::{Callback, Lock, LockId, LockQueues};
