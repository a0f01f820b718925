//! A misbehaving peer, before or after the handshake, can break only its own connection.
//!
//! The daemon allocates no memory for claimed lengths or unread replies, its disk stays unchanged, other
//! connections continue, and a well-behaved peer can still connect.

mod after_handshake;
mod before_handshake;
mod daemon;
