//! Wire and disk formats of the cluster: heartbeats, the witness disk's lease record, and DLM packets.
//! [`Config`] holds the parameters of the membership protocol.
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
mod rule;

pub use codec::Malformed;
pub use config::{Config, TOKEN_RANGE_MS, Terms, WITNESS, vote_lease_duration};
pub use heartbeat::{Heartbeat, PeerEntry};
pub use lease::{LEASE_BYTES, LeaseRecord, NotAWitness};
pub use member::{Member, NodeId, ViewHistory, ViewId};
pub use rule::{QuorumRule, Standing, TieBreaker};
