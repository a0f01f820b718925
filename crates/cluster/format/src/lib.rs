//! Wire and disk formats of the cluster: heartbeats, the witness disk's lease record, and DLM packets.
//!
//! The crate does no I/O. Decoders accept arbitrary bytes and return an error instead of panicking.

mod beat;
mod codec;
pub mod dlm;
mod lease;
mod member;

pub use beat::{Beat, Row};
pub use codec::Malformed;
pub use lease::{LEASE_BYTES, LeaseRecord, NotAWitness};
pub use member::{History, Member, NodeId, ViewId};
