//! Block ports: aligned buffers and disks, and where their file systems are mounted.

mod buffer;
mod device;
pub mod mountinfo;
mod topology;

pub use buffer::{ALIGNMENT_BYTES, Buffer, HEADROOM_BYTES};
pub use device::{Device, FileDevice};
pub use topology::Topology;
