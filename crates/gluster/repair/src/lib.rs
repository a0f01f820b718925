//! The jobs that walk a whole GlusterFS volume or brick: self-heal, rebalance and the counting for quota. Also the commands
//! that resolve a split-brain.
//!
//! This crate decides what to visit, in which order, and when to try again. The steps on one inode belong to
//! [`gluster_sets`] and [`gluster_client`], because mounts take them too. Like those, the crate does no I/O itself.

#![forbid(unsafe_code)]

mod quota_crawl;
mod rebalance;
mod self_heal;
mod split_brain;

pub use gluster_sets::{CrawlStats, HealEntry, HealStatus, Resolution, ResolveError};
pub use quota_crawl::QuotaCrawl;
pub use rebalance::{RebalancePlan, RebalanceProgress};
pub use self_heal::{BrickPosition, SelfHeal};
pub use split_brain::{FileName, SplitBrainAdmin};
