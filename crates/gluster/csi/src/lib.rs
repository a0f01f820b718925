//! `lockstep csi`: a driver for the Container Storage Interface, whose claims are directories of a GlusterFS volume.
//!
//! The `controller` creates, expands and deletes claims as a client without a mount. On each `node`, all claims of a
//! volume with the same options share one mount, and each is a bind mount of its directory. That mount's daemon
//! runs outside the plug-in's container.
//!
//! *Invariant:* the plug-in keeps no state in memory that a call depends on. It is all in the volume, the mount table
//! and the state directory, so the plug-in may be killed at any moment, and the repeated call completes the work.

mod access;
mod command_line;
mod controller;
mod errors;
mod grpc;
mod identity;
pub mod messages;
mod node;
mod pending;
mod pools;
mod registration;
mod volume_id;

pub use command_line::{command_line, csi};

/// A short, stable name for a text of any length.
fn digest(text: &str) -> String {
    use sha2::{Digest, Sha256};
    Sha256::digest(text)[..12].iter().map(|byte| format!("{byte:02x}")).collect()
}
