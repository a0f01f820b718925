//! Geo-replication without its management.
//!
//! A [`Source`] reads one brick's records of what has changed. They are gathered in a [`Batch`], and a [`Mirror`] makes
//! those names and inodes of the secondary what they are on the primary *now*. No operation is replayed, so order and
//! repetition do not matter. Where records are missing, a [`Crawl`] supplies all names instead.
//!
//! *Invariant:* an inode has the same gfid on both volumes, as with GlusterFS's geo-replication.

#![forbid(unsafe_code)]

mod batch;
mod changelog;
mod crawl;
mod journal;
mod mirror;
mod source;
mod survey;

pub use batch::Batch;
pub use crawl::Crawl;
pub use mirror::{Comparison, Mirror, Options, Outcome, Volumes};
pub use source::{Cursor, Page, Source};
pub use survey::Survey;
