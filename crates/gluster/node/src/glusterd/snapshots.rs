//! Snapshots: the commands, each server's part in them, and the upkeep of their files, mounts and processes.

mod admin;
mod copies;
mod copying;
mod daemons;
mod disk_sharing;
mod examination;
mod housekeeping;
mod lvm;
mod orders;
mod participant;
mod reflinks;
mod restoring;
mod serving;
mod surveying;
mod watch;

pub use admin::SnapshotAdmin;
pub use copies::{make_ready, provide_place};
pub use daemons::{SnapshotDaemons, wants_snapshot_daemon};
pub use disk_sharing::SnapshotsOnDisk;
pub use housekeeping::Housekeeping;
pub use lvm::{is_mounted, mount as mount_logical_volume};
pub use orders::SnapshotOrders;
pub use participant::{Participant, SnapshotReply, SnapshotRequest};
pub use serving::{SnapshotServing, read_stored, reuse_problems, stored_directories};
pub use watch::SnapshotWatch;

fn now() -> jiff::Timestamp {
    jiff::Timestamp::UNIX_EPOCH.saturating_add(threads::system_time()).unwrap_or_default()
}
