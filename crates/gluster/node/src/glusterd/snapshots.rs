//! Snapshots: the commands, each server's part in them, and the upkeep of their files, mounts and processes.

mod admin;
mod copies;
mod copying;
mod daemons;
mod housekeeping;
mod lvm;
mod orders;
mod participant;
mod reflinks;
mod serving;

pub use admin::SnapshotAdmin;
pub use copies::make_ready;
pub use daemons::{SnapshotDaemons, wants_snapshot_daemon};
pub use housekeeping::Housekeeping;
pub use orders::SnapshotOrders;
pub use participant::{Participant, SnapshotReply, SnapshotRequest};
pub use serving::{SnapshotServing, read_stored, stored_directories};
