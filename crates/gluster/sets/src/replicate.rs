//! Automatic file replication (AFR, `cluster/replicate`).
//!
//! The client applies every change to all bricks of a replica set, under locks that exclude other clients. If
//! a brick misses a change, the others blame it: their changelog xattrs (`trusted.afr.*`) count its pending
//! data, metadata and entry changes. No client reads from a blamed brick until self-heal has repaired it.

mod calls;
mod changelog;
mod data_transaction;
mod eager_lock;
mod heal;
mod leases;
mod lock;
mod lookup;
mod missed_lookups;
mod operations;
mod preconditions;
mod read_child;
mod readable;
mod reading;
mod replies;
mod short_writes;
mod state;
mod thin_arbiter;
mod transaction;
mod write;

use std::sync::{Arc, Weak};

use gluster_format::dict::{Dict, Value};

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::delegations::Delegations;
use crate::graph::Subvolume;
use crate::keys::DIRTY;
use crate::operation::LookupResult;
use crate::quorum::Quorum;
use crate::transport::Transport;

use changelog::TransactionType;
pub use heal::{ANONYMOUS_INODE_DIR_PREFIX, Absence};
pub use heal::{LosingDirectory, Resolution, ResolveError};
pub use operations::OpenDirectory;
use replies::Replies;
use transaction::Transaction;

/// One replica set, which DHT uses as a subvolume. `operations.rs` turns DHT's operations into
/// reads and transactions; with a single brick, changes need no locks or changelogs.
///
/// Bricks are addressed by replica index, their position in the set. `changelog.rs` states the invariants
/// that transactions maintain. Each file below `replicate/` has the methods of one subject.
pub struct Replicate {
    /// The position of this replica set among the volume's DHT subvolumes.
    index: usize,
    pub name: String,
    /// The name under which DHT lists this subvolume ([`Subvolume::alias`]).
    alias: String,
    bricks: Vec<Brick>,
    quorum: Quorum,
    /// The last brick is an arbiter: it stores names and changelogs but no file data.
    has_arbiter: bool,
    thin_arbiter: Option<thin_arbiter::ThinArbiter>,
    /// `granular-entry-heal`: bricks index the individual names that need healing.
    has_granular_entry_heal: bool,
    /// `strict-locks`: POSIX locks are not reacquired unless a quorum of bricks has held them throughout.
    has_strict_locks: bool,
    /// `ensure-durability`: data is flushed to disk before a post-op or a healer clears the changelog.
    ensures_durability: bool,
    blames: readable::BlameCounter,
    missed_lookups: missed_lookups::MissedLookups,
    lock_pid: lock::LockPid,
    delegations: Delegations,
    self_heal: heal::HealState,
    read_policy: read_child::ReadPolicy,
    transport: Arc<dyn Transport>,
    /// The xattrs that every LOOKUP requests: AFR's changelogs, DHT's records and `requested_xattrs`.
    lookup_xdata: Dict<'static>,
    /// The xattrs that the layer above DHT needs.
    pub requested_xattrs: &'static [&'static str],
}

struct Brick {
    /// The number by which the transport addresses this brick.
    number: usize,
    /// The name of the changelog xattr that counts this brick's pending changes.
    pending_key: String,
}

impl Replicate {
    /// `numbers` maps each brick of the graph to its transport number.
    pub fn new(
        index: usize,
        subvolume: &Subvolume,
        numbers: &[usize],
        transport: Arc<dyn Transport>,
        this: Weak<Self>,
    ) -> Self {
        let options = &subvolume.replicate;
        let brick =
            |(brick, key): (&usize, &String)| Brick { number: numbers[*brick], pending_key: key.clone() };
        let bricks: Vec<Brick> = subvolume.bricks.iter().zip(&subvolume.changelog_keys).map(brick).collect();
        let delegations = Delegations::new(&transport, bricks.iter().map(|brick| brick.number).collect());
        let quorum = Quorum::of(options.get("quorum-type"), options.get("quorum-count"), bricks.len());
        let is_on = |option| options.flag(option) == Some(true);
        let mut lookup_xdata = Dict::default();
        if bricks.len() > 1 {
            for brick in &bricks {
                lookup_xdata.push(brick.pending_key.clone().into_bytes(), Value::Uint(12));
            }
            lookup_xdata.push(DIRTY.as_bytes(), Value::Uint(12));
        }
        LookupResult::xattrs(subvolume.requested_xattrs).for_each(|(key, size)| lookup_xdata.push(key, size));
        Self {
            index,
            name: subvolume.name.clone(),
            alias: subvolume.alias.clone(),
            bricks,
            quorum,
            has_arbiter: options.get("arbiter-count") == Some("1"),
            thin_arbiter: (subvolume.thin_arbiter.clone())
                .map(|(index, file)| thin_arbiter::ThinArbiter::new(numbers[index], file)),
            has_granular_entry_heal: is_on("granular-entry-heal"),
            has_strict_locks: subvolume.has_strict_locks,
            ensures_durability: options.flag("ensure-durability").unwrap_or(true),
            blames: readable::BlameCounter::default(),
            missed_lookups: missed_lookups::MissedLookups::new(subvolume.bricks.len()),
            lock_pid: lock::LockPid::default(),
            delegations,
            self_heal: heal::HealState::new(subvolume, transport.heal_unit_bytes(), this),
            read_policy: read_child::ReadPolicy::new(options, subvolume.bricks.len(), &*transport),
            transport,
            lookup_xdata,
            requested_xattrs: subvolume.requested_xattrs,
        }
    }

    pub const fn delegations(&self) -> &Delegations {
        &self.delegations
    }

    /// Whether `name`, taken from a link file, refers to this subvolume.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.alias == name
    }

    /// The bricks' transport numbers, in replica order.
    pub fn brick_numbers(&self) -> Vec<usize> {
        self.bricks.iter().map(|brick| brick.number).collect()
    }

    /// The number of bricks, including any arbiter.
    pub fn replica_count(&self) -> usize {
        self.bricks.len()
    }

    fn all(&self) -> BrickSet {
        BrickSet::first(self.bricks.len())
    }

    pub fn up(&self) -> BrickSet {
        self.all().filter(|at| self.transport.connection(self.bricks[*at].number).is_some())
    }

    /// Whether the usable bricks are a quorum with a data brick. `is_usable` is called with transport numbers.
    pub fn is_served_by(&self, is_usable: impl Fn(usize) -> bool) -> bool {
        let usable = self.all().filter(|replica| is_usable(self.bricks[*replica].number));
        let is_arbitrated = usable == self.all()
            || self.thin_arbiter.as_ref().is_none_or(|arbiter| is_usable(arbiter.number));
        is_arbitrated && self.has_quorum(usable) && !usable.intersection(self.data_bricks()).is_empty()
    }

    pub fn snapshot_connections(&self) -> ConnectionSnapshot {
        ConnectionSnapshot::now(&self.transport, self.bricks.iter().map(|it| it.number).collect())
    }

    /// The bricks that store file data: all except the arbiter.
    pub fn data_bricks(&self) -> BrickSet {
        if self.has_arbiter { BrickSet::first(self.bricks.len() - 1) } else { self.all() }
    }

    /// The number of bricks that always form a quorum; 0 if quorum is off (`afr_get_quorum_count`).
    fn quorum_count(&self) -> usize {
        self.quorum.count(self.bricks.len())
    }

    /// Whether `members` satisfy client quorum (`afr_has_quorum`).
    pub fn has_quorum(&self, members: BrickSet) -> bool {
        self.quorum.is_met(members.len(), self.bricks.len(), members.contains(0))
    }

    /// Whether a POSIX lock may be reacquired on a reconnected brick, given the `holders` that never lost it.
    /// If they are not a quorum, another client may have held the lock in between, which `strict-locks` does
    /// not tolerate.
    pub fn may_retake_locks(&self, holders: BrickSet) -> bool {
        !self.has_strict_locks || self.has_quorum(holders)
    }

    /// Whether `members` intersect every quorum, so that at least one of them has seen each acknowledged
    /// change.
    pub fn intersects_every_quorum(&self, members: BrickSet) -> bool {
        self.quorum.is_blocked_by(members.len(), self.bricks.len(), members.contains(0))
    }

    pub fn is_connected(&self) -> bool {
        self.has_quorum(self.up())
    }
}
