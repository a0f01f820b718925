//! Geo-replication: the commands, each server's part in them, and the threads that copy the changes.

mod accounts;
mod admin;
mod authorized_keys;
mod claims;
mod failover;
mod files;
mod gateways;
mod key_commands;
mod keys;
mod link;
mod login;
mod participant;
mod preparation;
mod reading;
mod relay;
mod shell;
mod supervisor;
mod tunnel;
mod worker;

pub use admin::GeoAdmin;
pub use claims::describe as describe_secondary;
pub use files::{read_sessions, write_sessions};
pub use keys::release as release_keys;
pub use participant::{GeoParticipant, GeoReply, GeoRequest};
pub use relay::Relays;
pub use supervisor::GeoSupervisor;

/// The directory of sessions and keys in the working directory.
const DIRECTORY: &str = "geo-replication";

/// The first protocol of a pool whose servers all have relays, and can use those of another site.
const RELAY_PROTOCOL: u32 = 1;

/// The buffer for each direction of a connection that is relayed.
const BUFFER_BYTES: usize = 128 << 10;

fn now_s() -> u64 {
    threads::system_time().as_secs()
}
