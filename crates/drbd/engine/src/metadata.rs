//! The on-disk metadata and its in-memory state: superblock, UUIDs, activity log and device size.

mod active_set;
pub mod activity_log;
pub mod disk;
pub mod exposed;
pub mod generations;
mod log_writer;
pub(crate) mod lost_sectors;
pub mod md_sync;
pub mod peer_disk;
mod resize;
pub mod resize_state;
pub mod rotation;
pub mod sizes;
pub mod superblock_sync;
pub mod uuid_exchange;
pub mod waiters;
