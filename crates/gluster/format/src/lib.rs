//! Encoders and decoders for the formats of GlusterFS 10: the RPC protocols, volfiles, `glusterd`'s store
//! files and the metadata on bricks.
//!
//! The crate does no I/O, and defines each layout once. Decoders return [`Malformed`] for bad input instead
//! of panicking. Decoded values borrow from the input record, so a request is parsed without copying.

#![forbid(unsafe_code)]

pub mod bitrot;
pub mod brick;
pub mod crawl;
pub mod dict;
pub mod fop;
pub mod handshake;
pub mod iatt;
pub mod journal;
pub mod lease;
pub mod lock_domain;
mod malformed;
pub mod management;
pub mod open_flags;
pub mod ping_timeout;
pub mod program;
pub mod quota;
pub mod record;
pub mod rpc;
pub mod set_membership;
pub mod shard;
pub mod snapshot;
pub mod snapshot_order;
pub mod statistics;
pub mod store;
pub mod volfile;
pub mod write_delegation;
pub mod xdr;

pub use malformed::Malformed;

/// The permanent, volume-wide identifier of an inode (`ia_gfid`).
pub type Gfid = [u8; 16];

/// The root directory of every volume.
pub const ROOT: Gfid = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
