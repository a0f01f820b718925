//! What distribution (DHT) needs of a subvolume, which is a replica set or a disperse set.
//!
//! DHT addresses a subvolume's *members*, each of which has a connection, descriptors and a copy of every inode. Those of
//! a replica set are its bricks. A disperse set is its own only member.

mod dispersed;
mod healing;
mod operations;

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::quota::Usage;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::delegations::Delegations;
use crate::disperse::{DisperseSet, REMOVED_DIRECTORY};
use crate::replicate::Replicate;
use crate::session::PinnedFile;
use crate::{LogicalTime, TranslatorState, Transport, graph};
use dispersed::{Dispersed, WHOLE};

/// Evaluates an expression with `$set` bound to the replica set or the disperse set, which have methods of the same name.
macro_rules! with_set {
    ($subvolume:expr, |$set:ident| $body:expr) => {
        match $subvolume {
            Subvolume::Replicated($set) => $body,
            Subvolume::Dispersed(Dispersed { $set, .. }) => $body,
        }
    };
}
use with_set;

pub(crate) enum Subvolume {
    /// One or more bricks with whole copies.
    Replicated(Arc<Replicate>),
    Dispersed(Dispersed),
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
        let own: Vec<usize> = subvolume.bricks.iter().map(|brick| numbers[*brick]).collect();
        let set = Arc::new(DisperseSet::new(&subvolume.name, &own, options, Arc::clone(&transport)));
        Self::Dispersed(Dispersed::new(subvolume, set, transport))
    }

    /// Gives access to what only replication has: cached names, split-brains and parked inodes.
    pub const fn replicas(&self) -> Option<&Arc<Replicate>> {
        if let Self::Replicated(set) = self { Some(set) } else { None }
    }

    const fn disperse_set(&self) -> Option<&Arc<DisperseSet>> {
        if let Self::Dispersed(it) = self { Some(&it.set) } else { None }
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
                Self::Dispersed(it) => it.set.size_while_writing(&gfid)?,
            };
            let mut file = copies.swap_remove(0);
            file.attributes.size = size;
            copies.iter().all(|copy| copy.sharded_size == file.sharded_size).then_some(file)
        })
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Replicated(set) => &set.name,
            Self::Dispersed(it) => &it.name,
        }
    }

    /// Whether `name`, taken from a link file, refers to this subvolume.
    pub fn is_named(&self, name: &str) -> bool {
        match self {
            Self::Replicated(set) => set.is_named(name),
            Self::Dispersed(it) => it.name == name || it.alias == name,
        }
    }

    /// The xattrs that the layer above DHT needs.
    pub fn requested_xattrs(&self) -> &'static [&'static str] {
        match self {
            Self::Replicated(set) => set.requested_xattrs,
            Self::Dispersed(it) => it.requested_xattrs,
        }
    }

    /// The bricks' transport numbers.
    pub fn brick_numbers(&self) -> Vec<usize> {
        match self {
            Self::Replicated(set) => set.brick_numbers(),
            Self::Dispersed(it) => it.set.brick_numbers().to_vec(),
        }
    }

    pub fn member_count(&self) -> usize {
        self.replicas().map_or(1, |set| set.replica_count())
    }

    /// The members that store file data: all except an arbiter.
    pub fn data_members(&self) -> BrickSet {
        self.replicas().map_or(WHOLE, |set| set.data_bricks())
    }

    /// The connected members.
    pub fn up(&self) -> BrickSet {
        match self {
            Self::Replicated(set) => set.up(),
            Self::Dispersed(it) => it.set.connection().map_or(BrickSet::NONE, |_| WHOLE),
        }
    }

    pub fn snapshot_connections(&self) -> ConnectionSnapshot {
        match self {
            Self::Replicated(set) => set.snapshot_connections(),
            Self::Dispersed(it) => it.snapshot(),
        }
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
        match self {
            Self::Replicated(set) => set.may_retake_locks(holders),
            Self::Dispersed(it) => !it.has_strict_locks || !holders.is_empty(),
        }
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

    /// Whether READDIR is enough for a listing. A disperse set needs the attributes to find damaged entries.
    pub const fn can_list_bare(&self) -> bool {
        self.replicas().is_some()
    }

    /// Tells a disperse set, which takes its own locks, which directory a request removes.
    pub fn name_removed_directory(&self, xdata: &mut Dict<'_>, gfid: Gfid) {
        if self.disperse_set().is_some() {
            xdata.push(REMOVED_DIRECTORY.as_bytes(), Value::Gfid(gfid));
        }
    }

    /// The subvolume's quota usage, given that of one brick.
    pub fn whole_usage(&self, usage: Usage) -> Usage {
        self.disperse_set().map_or(usage, |set| set.whole_usage(usage))
    }

    /// Wraps the bricks' `paths` as the translator does in `trusted.glusterfs.pathinfo`.
    pub fn pathinfo(&self, paths: String) -> String {
        match self {
            Self::Dispersed(it) => format!("(<EC:{}> {paths})", it.name),
            Self::Replicated(_) if self.is_single_brick() => paths,
            Self::Replicated(set) => format!("(<REPLICATE:{}> {paths})", set.name),
        }
    }

    pub fn state(&self) -> TranslatorState {
        with_set!(self, |set| set.state())
    }
}
