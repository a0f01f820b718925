//! The operations of a subvolume, which is a replica set or a disperse set. Both kinds have a method of the same name for
//! each, and choose the bricks' requests, locks and changelogs themselves.
//!
//! Each *member* of a subvolume has a connection, descriptors and a *copy* of every inode. The members of a replica set are
//! its bricks. A disperse set has one, whose copy its bricks store together.

mod copies;
mod entries;
mod files;
mod healing;
mod inodes;
mod listing;
mod locks;

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::quota::Usage;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::delegations::Delegations;
use crate::disperse::{DisperseSet, WHOLE};
use crate::replicate::Replicate;
use crate::session::PinnedFile;
use crate::{LogicalTime, TranslatorState, Transport, graph};

pub use healing::SubvolumeHealer;
pub use listing::OpenDirectory;

/// Evaluates an expression with `$set` bound to the replica set or the disperse set.
macro_rules! with_set {
    ($subvolume:expr, |$set:ident| $body:expr) => {
        match $subvolume {
            Subvolume::Replicated($set) => $body,
            Subvolume::Dispersed($set) => $body,
        }
    };
}
use with_set;

/// Like [`with_set`], and awaits the operation. A disperse set's futures are boxed, because their size would otherwise be
/// part of every request on a replicated volume.
macro_rules! on_set {
    ($subvolume:expr, |$set:ident| $operation:expr) => {
        match $subvolume {
            Subvolume::Replicated($set) => $operation.await,
            Subvolume::Dispersed($set) => futures_util::FutureExt::boxed($operation).await,
        }
    };
}
use on_set;

pub enum Subvolume {
    /// One or more bricks with whole copies.
    Replicated(Arc<Replicate>),
    Dispersed(Arc<DisperseSet>),
}

impl Subvolume {
    /// `numbers` maps each brick of the graph to its transport number.
    pub fn new(
        index: usize,
        subvolume: &graph::Subvolume,
        numbers: &[usize],
        transport: Arc<dyn Transport>,
    ) -> Self {
        let Some(options) = subvolume.disperse.clone() else {
            return Self::Replicated(Arc::new_cyclic(|this| {
                Replicate::new(index, subvolume, numbers, transport, this.clone())
            }));
        };
        Self::Dispersed(Arc::new(DisperseSet::new(subvolume, numbers, options, transport)))
    }

    /// Gives access to what only replication has: cached names, split-brains and parked inodes.
    pub const fn replicas(&self) -> Option<&Arc<Replicate>> {
        if let Self::Replicated(set) = self { Some(set) } else { None }
    }

    const fn disperse_set(&self) -> Option<&Arc<DisperseSet>> {
        if let Self::Dispersed(set) = self { Some(set) } else { None }
    }

    pub fn delegations(&self) -> &Delegations {
        with_set!(self, |set| set.delegations())
    }

    /// Pins a file's write delegations, unless the bricks differ. Returns the file as this subvolume shows it.
    pub fn pin(&self, gfid: Gfid) -> Option<PinnedFile> {
        self.delegations().pin(gfid, |mut copies| {
            let size = |copy: &PinnedFile| copy.attributes.size;
            let size: u64 = match self {
                Self::Replicated(set) => {
                    let mut sizes = set.data_bricks().iter().map(|member| size(&copies[member]));
                    sizes.next().filter(|first| sizes.all(|other| other == *first))?
                }
                Self::Dispersed(set) => set.size_while_writing(&gfid)?,
            };
            let mut file = copies.swap_remove(0);
            file.attributes.size = size;
            copies.iter().all(|copy| copy.sharded_size == file.sharded_size).then_some(file)
        })
    }

    pub fn name(&self) -> &str {
        with_set!(self, |set| &set.name)
    }

    /// Whether `name`, taken from a link file, refers to this subvolume.
    pub fn is_named(&self, name: &str) -> bool {
        with_set!(self, |set| set.is_named(name))
    }

    /// The bricks' transport numbers.
    pub fn brick_numbers(&self) -> Vec<usize> {
        with_set!(self, |set| set.brick_numbers())
    }

    pub fn member_count(&self) -> usize {
        self.replicas().map_or(1, |set| set.replica_count())
    }

    pub fn members(&self) -> BrickSet {
        BrickSet::first(self.member_count())
    }

    /// The members that store file data: all except an arbiter.
    pub fn data_members(&self) -> BrickSet {
        self.replicas().map_or(WHOLE, |set| set.data_bricks())
    }

    /// The connected members.
    pub fn up(&self) -> BrickSet {
        with_set!(self, |set| set.up())
    }

    pub fn snapshot_connections(&self) -> ConnectionSnapshot {
        with_set!(self, |set| set.snapshot_connections())
    }

    pub fn has_quorum(&self, members: BrickSet) -> bool {
        self.replicas().map_or(!members.is_empty(), |set| set.has_quorum(members))
    }

    pub fn is_connected(&self) -> bool {
        self.has_quorum(self.up())
    }

    pub fn has_member_down(&self) -> bool {
        self.up().len() < self.member_count()
    }

    pub fn has_all_bricks(&self) -> bool {
        self.disperse_set().map_or_else(|| !self.has_member_down(), |set| set.has_all_bricks())
    }

    /// Whether the usable bricks can serve requests. `is_usable` is called with transport numbers.
    pub fn is_served_by(&self, is_usable: impl Fn(usize) -> bool) -> bool {
        with_set!(self, |set| set.is_served_by(is_usable))
    }

    /// Whether a POSIX lock may be taken again on a reconnected member, given the `holders` that never lost it.
    pub fn may_retake_locks(&self, holders: BrickSet) -> bool {
        with_set!(self, |set| set.may_retake_locks(holders))
    }

    /// Whether no connected member lacks leases.
    pub fn has_leases(&self) -> bool {
        self.replicas().map_or_else(|| !self.is_connected(), |set| set.has_leases())
    }

    /// Whether leases prove that the inode has not changed after `since`.
    pub fn is_unchanged_since(&self, gfid: &Gfid, since: LogicalTime) -> bool {
        self.replicas().is_some_and(|set| set.is_unchanged_since(gfid, since))
    }

    /// A single brick takes no locks for its changes.
    pub fn is_single_brick(&self) -> bool {
        self.replicas().is_some_and(|set| set.replica_count() == 1)
    }

    /// Whether a brick can fail or miss a change without that showing in a member's connection or reply.
    pub const fn hides_bricks(&self) -> bool {
        self.disperse_set().is_some()
    }

    /// Whether a name must be durable before its inode is changed or renamed over another. A power cut could otherwise
    /// leave too few fragments of each version.
    pub const fn needs_durable_names(&self) -> bool {
        self.disperse_set().is_some()
    }

    /// The subvolume's quota usage, given that of one brick.
    pub fn whole_usage(&self, usage: Usage) -> Usage {
        self.disperse_set().map_or(usage, |set| set.whole_usage(usage))
    }

    /// Wraps the bricks' `paths` as the translator does in `trusted.glusterfs.pathinfo`.
    pub fn pathinfo(&self, paths: String) -> String {
        match self {
            Self::Dispersed(set) => format!("(<EC:{}> {paths})", set.name),
            Self::Replicated(_) if self.is_single_brick() => paths,
            Self::Replicated(set) => format!("(<REPLICATE:{}> {paths})", set.name),
        }
    }

    pub fn state(&self) -> TranslatorState {
        with_set!(self, |set| set.state())
    }
}
