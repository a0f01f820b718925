//! GlusterFS 10 on the wire, in its configuration files and on bricks: pure, total, no IO; one place per layout.
//!
//! What is read borrows from the record it came in: a request is looked at in place.

pub mod brick;
pub mod crawl;
pub mod dict;
pub mod fop;
pub mod handshake;
pub mod iatt;
pub mod lease;
mod malformed;
pub mod management;
pub mod program;
pub mod record;
pub mod rpc;
pub mod statistics;
pub mod store;
pub mod volfile;
pub mod xdr;

pub use malformed::Malformed;

/// `ia_gfid`: 16 bytes that name an inode in a volume for ever; the root's is 0…01.
pub type Gfid = [u8; 16];

/// The root directory of every volume.
pub const ROOT: Gfid = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
