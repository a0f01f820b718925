//! The distributed lock manager: the kernel's (fs/dlm), which has the rules of VMS's.
//!
//! A name that is locked is a [`Resource`]; one node is its master, and has a copy of every lock on it. A node's [`Lockspace`] brings its
//! locks to their masters. Who that is knows the name's directory, a node that all find by the name's hash; whoever asks it first becomes
//! the master. All lockspaces of a node are its [`Manager`]'s, which programs talk to; [`changes`] decides who has which.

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
