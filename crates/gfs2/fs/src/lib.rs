//! The GFS2 file system on a block device: journal, allocation, block maps, directories, glocks and recovery.
//!
//! [`FileSystem::open`] mounts it for a single node, and [`FileSystem::open_shared`] as one node of a
//! cluster. The methods of [`FileSystem`] correspond to system calls and may be called from many threads.
//!
//! An operation is sequential code on cached metadata blocks, run under one mutex. If it lacks a block, a
//! glock or journal space, it is rolled back, and retried once that is available. Disk I/O and lock requests
//! happen outside the mutex. docs/design/gfs2.md describes the design.

#![forbid(unsafe_code)]

mod acl;
pub mod admin;
mod bmap;
mod cache;
mod commit;
mod directory;
mod discard;
mod error;
mod file;
mod file_system;
mod glock;
mod grow;
mod inode;
mod io_lock;
mod journal;
mod log;
mod open;
mod operations;
mod quota;
mod redo;
mod reservation;
mod rgrp;
mod transaction;
mod xattr;

pub use directory::DirectoryEntry;
pub use error::{Corruption, Error};
pub use file::Seek;
pub use file_system::FileSystem;
pub use gfs2_format::dinode::{FileType, Flags, Timestamp};
pub use gfs2_format::quota::QuotaId;
pub use gfs2_format::rgrp_plan::Stripe;
pub use gfs2_format::xattr::Namespace;
pub use glock::{CacheInvalidator, LockKind, LockMode, LockModule, LockName, ReplyGuard};
pub use grow::GrowthPlan;
pub use inode::{AttributeChanges, Attributes, NewInode, RenameMode};
pub use open::{OpenError, Options, check_sector_size, lock_table};
pub use operations::Statistics;
pub use quota::{QuotaMode, QuotaUsage, ignoring_quota_limits};
pub use redo::{RedoLog, for_request};
pub use xattr::SetXattrMode;
