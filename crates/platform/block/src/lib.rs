//! Building blocks for block I/O: page-aligned [`Buffer`]s, the blocking [`Device`] interface with an
//! implementation for files and block devices, and a parser for [`mountinfo`].

mod buffer;
mod device;
pub mod mountinfo;
mod topology;

pub use buffer::{ALIGNMENT_BYTES, Buffer, HEADROOM_BYTES};
pub use device::{Device, FileDevice};
pub use topology::Topology;
