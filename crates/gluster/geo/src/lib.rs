//! Geo-replication without its management.
//!
//! A [`Source`] reads one brick's records of what has changed. They are gathered in a [`Batch`], and a [`Replicator`] makes
//! those names and inodes of the secondary what they are on the primary *now*. No operation is replayed, so order and
//! repetition do not matter. Where records are missing, a crawl supplies all names instead.
//!
//! *Invariant:* an inode has the same gfid on both volumes, as with GlusterFS's geo-replication.

#![forbid(unsafe_code)]

mod batch;
mod changelog;
mod crawl;
mod journal;
mod mirror;
mod replicator;
mod source;
mod survey;
mod unsynced;

pub use batch::Batch;
pub use journal::Segments;
pub use mirror::{Options, Volumes};
pub use replicator::{Applied, Extras, Replicator, Round};
pub use source::{Cursor, Page, Source};
pub use survey::Survey;
