//! Control sockets, through which a tool sends commands to a daemon on the same machine.
//!
//! A daemon calls [`Server::serve`] with a handler, and a tool calls [`Client::call`]. The transport is a
//! Unix stream socket. After a [greeting](self#greeting), the client sends requests and the server answers
//! each in turn. Each request and each answer is one frame: a big-endian `u32` length, then that many bytes
//! of JSON.
//!
//! # Greeting
//! The client sends 8 bytes of magic, then the oldest and the newest version that it supports as big-endian
//! `u16`. The server replies in the same format, followed by a `u32` verdict (0 welcome, 1 no common version,
//! 2 not permitted, 3 too many clients). Both then use the highest common version.
//!
//! # Invariants
//! - A request reaches the handler only if the client's credentials grant the required [`Role`].
//! - Memory for a frame is allocated as its bytes arrive, not for the length that the peer claims.
//! - A stalled client occupies only one of its own role's [slots](Role::clients_max).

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

/// The directory of the daemons' sockets: `/run/lockstep`, unless the environment variable `LOCKSTEP_RUN`
/// overrides it.
pub fn run_directory() -> PathBuf {
    std::env::var_os("LOCKSTEP_RUN").map_or_else(|| PathBuf::from("/run/lockstep"), PathBuf::from)
}
