//! Wire and disk formats of the cluster: heartbeats, the witness disk's lease record, and DLM packets.
//! [`Config`] holds the parameters that all nodes must share.
//!
//! The crate does no I/O. Decoders accept arbitrary bytes and return an error instead of panicking.

#![forbid(unsafe_code)]

mod codec;
mod config;
pub mod controld;
pub mod dlm;
mod heartbeat;
mod lease;
mod member;

pub use codec::Malformed;
pub use config::{Config, WITNESS};
pub use heartbeat::{Heartbeat, PeerEntry};
pub use lease::{LEASE_BYTES, LeaseRecord, NotAWitness};
pub use member::{Member, NodeId, ViewHistory, ViewId};
