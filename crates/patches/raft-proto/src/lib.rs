//! The types that `raft` 0.7 sends and stores, encoded with `prost`. The published `raft-proto` needs rust-protobuf 2
//! (RUSTSEC-2024-0437) with either of its codecs, and runs `protoc` at build time.
//!
//! `raft` dictates all names, and this crate has only those that it or `glusterd` uses. The field numbers are part of
//! `glusterd`'s log file and peer protocol: tests/released.rs has the bytes that releases 0.1.0 and 0.2.0 write.

#![forbid(unsafe_code)]

mod accessors;
pub mod eraftpb;
mod membership;

pub use eraftpb as prelude;
pub use membership::{ConfChangeI, conf_state_eq, new_conf_change_single};
