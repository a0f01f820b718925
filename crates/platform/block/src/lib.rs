//! Building blocks for block I/O: page-aligned [`Buffer`]s, the blocking [`Device`] interface with an
//! implementation for files and block devices, the loop device ioctls ([`loop_ioctl`]), and a parser for
//! [`mountinfo`].
//!
//! Callers do the I/O on their own threads, and may share a [`Device`] between them.
//!
//! *Invariant:* a write is durable only after a later flush has returned. Overlapping requests that run at the
//! same time are not ordered.

mod buffer;
mod buffer_pool;
mod claim;
mod device;
pub mod loop_ioctl;
pub mod mountinfo;
mod topology;

pub use buffer::{ALIGNMENT_BYTES, Buffer, HEADROOM_BYTES, PermanentMemory};
pub use buffer_pool::PERMANENT_BUFFERS;
pub use claim::{Claim, claim_file};
pub use device::{Device, FileDevice};
pub use topology::{Topology, drop_cache, is_read_only, set_read_only};
