//! The distributed lock manager (DLM), compatible with Linux's `fs/dlm` and following the VMS locking rules.
//!
//! Each resource has a master node, which keeps a copy of every lock on it in [`LockQueues`]. A node's
//! [`Lockspace`] sends its lock requests to the masters. It finds a master by asking the resource's directory
//! node, which is chosen by the hash of the name; the first node to ask becomes the master. The [`Manager`]
//! holds all lockspaces of a node and serves local clients. The [`LockspaceCoordinator`] decides the members
//! of each lockspace.

mod line;
mod lockspace;
mod manager;
mod mode;
mod program;
mod ranges;
mod recovery;
mod resource;
mod sharing;
mod slots;
pub mod status;

pub use line::Line;
pub use lockspace::{Effect, Lockspace, Refused};
pub use manager::{Manager, Output, ProgramId};
pub use mode::Mode;
pub use program::{FileRange, News, Order, RangeAct, RangeAnswer, State};
pub use resource::{Answer, Flags, Lock, LockId, Notice, Resource, VALUE_BYTES, Value};
pub use sharing::{Change, Part, Sharing, Told, changes};
