//! Control sockets: how a tool commands a daemon on the same machine.
//!
//! A stream socket of the unix domain. Both ends greet with a magic and the versions they speak
//! ([`hello`](self#greeting)), then the client sends requests and the server answers each in turn. A request and an
//! answer are one frame each: length as big-endian `u32`, then that many bytes of JSON.
//!
//! # Greeting
//! Client: 8 bytes magic, `u16` oldest and `u16` newest version spoken, all big-endian. Server: the same, then
//! `u32` verdict (0 welcome, 1 no version in common, 2 not permitted, 3 too many clients). The highest version in
//! common is spoken.
//!
//! Invariants: a request reaches the handler only if the peer's credentials give it the [`Role`] for it; no length a peer
//! names is allocated before its bytes are there; a client that stalls holds one of its own role's
//! [slots](Role::clients_max).

mod audit;
mod client;
mod error;
pub mod frame;
mod hello;
mod listener;
mod peer;
pub mod readiness;
mod role;
mod server;

pub use client::Client;
pub use error::{ControlError, PERMISSION_DENIED};
pub use frame::FRAME_BYTES_MAX;
pub use hello::Versions;
pub use listener::{bind_private, create_socket_directory};
pub use peer::{Peer, is_own_user};
pub use role::{Access, Role};
pub use server::{Server, Stopper};

use std::path::PathBuf;

/// Where daemons have their sockets: `/run/lockstep`, or what the environment variable `LOCKSTEP_RUN` names.
pub fn run_directory() -> PathBuf {
    std::env::var_os("LOCKSTEP_RUN").map_or_else(|| PathBuf::from("/run/lockstep"), PathBuf::from)
}
