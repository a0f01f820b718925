//! The kernel's interface for block devices in user space. A [`Device`] is managed through /dev/ublk-control, and its
//! one [`Queue`] delivers the requests.
//!
//! The `libublk` crate is not used, because it depends on code under the MPL and needs libclang to build.
//!
//! *Invariant:* a device outlives its server. Requests then wait, and the next server also gets the unanswered ones.

mod abi;
mod device;
mod queue;

pub use device::{Device, Geometry, check_support};
pub use queue::{Operation, Queue, Request, Tag};

/// The number of requests that can be in flight.
const DEPTH: u16 = 128;

/// The longest read or write.
const TRANSFER_BYTES_MAX: u32 = 1 << 20;
