//! What the kernel's lock managers say to each other (Linux' `fs/dlm`, version 3.2): little-endian, over TCP on port 21064.
//!
//! Two nodes have one connection for both directions, or, if both opened one, one for each.

mod name;
mod packet;
mod range;
mod recovery;

pub use name::{NAME_BYTES_MAX, directory_node, lockspace_id, name_hash};
pub use packet::{Body, LockState, Malformed, Message, MessageKind, PACKET_BYTES_MAX, Packet};
pub use range::{RangeKind, RangeLock, RangeMessage};
pub use recovery::{LockRecord, Recovery, RecoveryBody, Status};
