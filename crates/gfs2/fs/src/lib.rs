//! The GFS2 file system on a block device: journal, allocation, block maps, directories, glocks and recovery.
//!
//! [`FileSystem::open`] mounts it for a single node, and [`FileSystem::open_shared`] as one node of a
//! cluster. The methods of [`FileSystem`] correspond to system calls and may be called from many threads.
//!
//! An operation is sequential code on cached metadata blocks, run under one mutex. If it lacks a block, a
//! glock or journal space, it is rolled back, and retried once that is available. Disk I/O and lock requests
//! happen outside the mutex. docs/design/gfs2.md describes the design.

mod acl;
pub mod admin;
mod cache;
mod cluster;
mod commit;
mod directory;
mod discard;
mod file;
mod file_system;
mod glock;
mod grow;
mod inode;
mod journal;
mod log;
mod open;
mod operations;
mod quota;
mod redo;
mod reservation;
mod space;
mod stop;
mod transaction;
mod tree;
mod xattr;

pub use cluster::{Listener, LockKind, LockMode, LockName, Locks, Told};
pub use directory::DirectoryEntry;
pub use file::Seek;
pub use file_system::FileSystem;
pub use gfs2_format::attribute::Namespace;
pub use gfs2_format::dinode::{FileType, Flags, Timestamp};
pub use gfs2_format::group_plan::Stripe;
pub use gfs2_format::quota::QuotaId;
pub use grow::Growth;
pub use inode::{Attributes, Changes, NewInode, Renaming};
pub use open::{OpenError, Options, check_sector_size, lock_table};
pub use operations::Totals;
pub use quota::{QuotaMode, QuotaUse, beyond_limits};
pub use redo::{Redo, for_request};
pub use stop::{Damage, Error};
pub use xattr::Setting;
