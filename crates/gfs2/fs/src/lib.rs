//! The GFS2 file system on a block device: journal, allocation, block maps, directories, glocks and recovery.
//!
//! [`FileSystem::open`] mounts it for a single node, and [`FileSystem::open_shared`] as one node of a
//! cluster. Any thread can then begin a [`FileRequest`], whose methods correspond to system calls.
//!
//! An operation is sequential code on cached metadata blocks, run under one mutex. If it lacks a block, a
//! glock or journal space, it is rolled back, and retried once that is available. Disk I/O and lock requests
//! happen outside the mutex. docs/design/gfs2.md describes the design.
//!
//! The types form four layers:
//!
//! 1. State with private fields and no knowledge of the rest: `glock::table`, `journal::log`, `quota::state`,
//!    `rgrp::index`, `statfs::counters` and `redo`.
//! 2. `Transaction`: one attempt at an operation on that state. The types in `inode`, `rgrp` and `quota::charge` borrow it,
//!    each for one on-disk structure.
//! 3. The parts of a mount that block, and last as long as it does: [`JournalWriter`], [`GlockManager`], [`UnlinkedInodes`]
//!    and `Recovery`. They share a `MountState`.
//! 4. The jobs, which borrow the parts that they need from [`FileSystem`]: [`FileRequest`], [`QuotaManager`], [`Deleter`],
//!    [`Growth`], [`Quiescer`] and `Demoter`. A job's `Runner` retries its attempts, and holds its [`RequestContext`].
//!
//! # Invariants
//!
//! - *Crash safety.* A metadata change is committed to the journal before it is written in place, so replay
//!   after a crash restores each transaction entirely or not at all.
//! - *Lock order.* An attempt never waits for a glock. After a rollback, the operation drops its holders and
//!   acquires all the glocks that it has needed so far, in the order of their names.

#![forbid(unsafe_code)]

pub mod admin;
mod background;
mod clock;
mod context;
mod error;
mod file_system;
mod glock;
mod grow;
mod handover;
mod inode;
mod invariants;
mod journal;
mod lock_dlm;
mod mount;
mod operations;
mod quota;
mod redo;
mod resends;
mod rgrp;
mod state;
mod statfs;
mod transaction;
mod unlinked;

pub use gfs2_format::dinode::{FileType, Flags, Timestamp};
pub use gfs2_format::quota::QuotaId;
pub use gfs2_format::rgrp_plan::Stripe;
pub use gfs2_format::xattr::Namespace;

pub use context::{Credentials, RequestContext};
pub use error::{Corruption, Error};
pub use file_system::FileSystem;
pub use file_system::resume::Inheritance;
pub use glock::manager::{CacheInvalidator, GlockManager, PAGES_THREAD};
pub use glock::name::{LockKind, LockMode, LockName};
pub use grow::Growth;
pub use grow::rgrps::GrowthPlan;
pub use handover::{HandoverKey, HandoverStore};
pub use inode::attributes::{AttributeChanges, Attributes, DeviceNumber, NewInode};
pub use inode::directory::listing::DirectoryEntry;
pub use inode::extent::Extent;
pub use inode::file::Seek;
pub use inode::namespace::{EntryName, RenameMode};
pub use inode::xattr::SetXattrMode;
pub use journal::disk::{Journal, JournalError};
pub use journal::writer::JournalWriter;
pub use lock_dlm::resume::InheritedGlocks;
pub use lock_dlm::{DlmConnection, JoinError, LockDlm};
pub use mount::error::OpenError;
pub use mount::options::Options;
pub use mount::quiesce::Quiescer;
pub use mount::superblock::{check_sector_size, lock_table};
pub use operations::FileRequest;
pub use operations::data::ReadExtent;
pub use quota::state::QuotaMode;
pub use quota::sync::{QuotaManager, QuotaUsage};
pub use redo::RedoLog;
pub use resends::{Delivery, ResendGuard, Resends};
pub use statfs::counters::Statistics;
pub use transaction::data_write::WriteMode;
pub use unlinked::UnlinkedInodes;
pub use unlinked::deleter::Deleter;
