//! Geo-replication without its management.
//!
//! A [`Source`] reads one brick's records of what has changed. In each round a [`Replicator`] makes those names and inodes
//! of the secondary what they are on the primary *now*. No operation is replayed, so order and repetition do not matter.
//! Where records are missing, a crawl supplies all names instead.
//!
//! The secondary carries a [`Stamp`]. It and the bricks' cursors give the session its [`State`], and the tables of
//! `decision` say what may be replaced or removed in that state.
//!
//! *Invariant:* an inode has the same gfid on both volumes, as with GlusterFS's geo-replication.

#![forbid(unsafe_code)]

mod batch;
mod changelog;
mod claim;
mod crawl;
mod cursors;
mod decision;
mod doubts;
mod error;
mod failover;
mod journal;
mod mirror;
mod patch;
mod paths;
mod replicas;
mod replicator;
mod source;
mod stamp;
mod state;
mod survey;
mod unsynced;
mod volumes;
mod watch;

pub use claim::{Claim, Objection, release};
pub use cursors::{BrickPage, Layout, Pages, Place, UnreadSet};
pub use error::Fault;
pub use failover::{Completion, complete_files};
pub use journal::{Segments, page_bytes};
pub use mirror::Options;
pub use replicator::{Pace, Replicator, Report, Round, Work};
pub use source::{Cursor, Page, Source};
pub use stamp::{BrickStamp, Contents, Primary, Stamp, Stamps};
pub use state::{Protection, State};
pub use survey::Survey;
pub use volumes::Volumes;
