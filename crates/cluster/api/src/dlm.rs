//! The lock manager's client and administration protocols, with the lock modes and flags that they use.

pub mod admin;
mod client;
mod lock;
mod mode;

pub use client::{ClientEvent, ClientRequest, FileRange, Lksb, PlockOp, PlockResult};
pub use lock::{Flags, LVB_BYTES, LockResult, Lvb};
pub use mode::Mode;
