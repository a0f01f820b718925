//! The DRBD daemon's client protocol: commands, replies, options and status, as plain data.
//!
//! The tools and other daemons use these types to talk to the daemon's control socket without linking its
//! engine. Their JSON form is a stable interface, because a tool may be older or newer than the daemon.

#![forbid(unsafe_code)]

pub mod admin;
pub mod code;
pub mod proc_drbd;
mod secret;
pub mod status;

pub use secret::Secret;
