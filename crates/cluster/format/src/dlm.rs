//! The wire protocol of the Linux DLM (`fs/dlm`, version 3.2): little-endian, over TCP port 21064.
//!
//! Two nodes share one connection for both directions, or use one for each direction if both connected at
//! once.

mod name;
mod packet;
mod plock;
mod rcom;
mod stored;

pub use name::{NAME_BYTES_MAX, directory_node, lockspace_id, name_hash, name_with_hash};
pub use packet::{Body, LockState, Malformed, Message, MessageKind, PACKET_BYTES_MAX, Packet};
pub use plock::{Plock, PlockKind, PlockMessage};
pub use rcom::{Rcom, RcomBody, RcomConfig, RcomLock};
