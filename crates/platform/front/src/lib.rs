//! Frontends that present a user-space block device to applications: a loop device on a FUSE file, a ublk
//! device, and an NBD server.
//!
//! A [`Frontend`] turns client I/O into validated [`Request`]s and sends their results back. It owns no
//! thread: the caller polls it when its descriptor is readable, and completes each request exactly once.

#![forbid(unsafe_code)]

mod batch;
mod extent;
mod fuse_file;
mod inflight;
mod loop_device;
pub mod nbd;
mod node;
mod request;
mod ublk_queue;

pub use extent::Access;
pub use fuse_file::{DiscardBlocker, FuseFile};
pub use loop_device::{LoopDevice, LoopError, LoopResizer, ReleaseError};
pub use node::{is_reserved_node, make_node, open_unnamed, reserve_node};
pub use request::{Fault, Frontend, Op, Request, RequestId};
pub use ublk_queue::{UblkQueue, UblkResizer};
