//! The connection to the peer: sockets, handshake, timeouts, epochs and packet dispatch.

pub mod barriers;
pub mod codec;
pub mod congestion;
mod device_packets;
pub mod dialer;
mod disconnect;
mod dispatch;
mod establish;
pub mod handshake;
mod integrity;
pub mod keepalive;
pub mod negotiate;
pub mod peer_epochs;
pub mod protocol_version;
pub mod send_queues;
pub mod sockets;
pub mod state;
mod teardown;
pub mod timeouts;
pub mod transfer_log;

pub use state::Connection;
