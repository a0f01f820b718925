//! What the nodes of a cluster and its witness say to each other, in bytes: pure and total.

mod beat;
mod codec;
pub mod dlm;
mod lease;
mod member;

pub use beat::{Beat, Row};
pub use codec::Malformed;
pub use lease::{LEASE_BYTES, LeaseRecord, NotAWitness};
pub use member::{History, Member, NodeId, ViewId};
