//! Geo-replication: the commands, each server's part in them, and the threads that copy the changes.

mod admin;
mod files;
mod gateways;
mod keys;
mod link;
mod participant;
mod reading;
mod supervisor;
mod tunnel;
mod worker;

pub use admin::GeoAdmin;
pub use files::{read_sessions, write_sessions};
pub use participant::{GeoParticipant, GeoReply, GeoRequest};
pub use supervisor::GeoSupervisor;

/// The directory of sessions and keys in the working directory.
const DIRECTORY: &str = "geo-replication";

fn now_s() -> u64 {
    std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
