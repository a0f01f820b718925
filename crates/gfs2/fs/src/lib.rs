//! GFS2 over a disk: journal, allocation, trees, directories and all operations.
//!
//! [`FileSystem::open`] mounts; the operations are those of the system calls and may come from many threads. Inside, an operation
//! is straight-line code on blocks in memory (`transaction`), one at a time; what it cannot have at once makes it stop, undone,
//! and be tried again when it is there. Reading and writing the disk goes on outside of that.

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
