//! Checks and repairs an unmounted GFS2 file system, for `fsck.gfs2` and for the simulation.
//!
//! [`check`] only reads the device. It makes its repairs in a draft, which it checks again until nothing is left to
//! repair. The resulting [`Plan`] can then be written. Of `gfs2-fs` it shares only the replay of a journal, so that it
//! can judge that crate. docs/design/gfs2-fsck.md describes the design.
//!
//! # Invariants
//!
//! - No block is allocated before every inode that has a name has claimed its own.
//! - A plan is written in the order of its stages, with a flush after each. Whatever part of it has reached the disk, a
//!   second run finds the files that the first would have kept.

#![forbid(unsafe_code)]

mod bitmaps;
mod block_map;
mod census;
mod directory;
mod discovery;
mod draft;
mod error;
mod groups;
mod guard;
mod inode;
mod journal;
mod ledger;
mod links;
mod plan;
mod repair;
mod report;
mod shared_blocks;
mod space;
mod statfs;
mod superblock;
mod system;
pub mod undo;
mod xattrs;

pub use error::Error;
pub use guard::Guarded;
pub use plan::Plan;
pub use repair::{check, is_clean};
pub use report::{Finding, FindingKind, Observer};
