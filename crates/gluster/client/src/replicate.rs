//! Automatic file replication (AFR, `cluster/replicate`).
//!
//! The client applies every change to all bricks of a replica set, under locks that exclude other clients. If
//! a brick misses a change, the others blame it: their changelog xattrs (`trusted.afr.*`) count its pending
//! data, metadata and entry changes. No client reads from a blamed brick until self-heal has repaired it.

mod changelog;
mod data_transaction;
mod eager_lock;
mod heal;
mod leases;
mod lock;
mod lookup;
mod read_child;
mod reading;
mod replies;
mod transaction;

use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::Request;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::graph::Subvolume;
use crate::inode::{FILE, Inode, kind};
use crate::layout::{HashRange, LAYOUT, LINK, MDS, RENAME, VOLUME_COMMIT};
use crate::quorum::Quorum;
use crate::transport::Transport;
use crate::{Errno, LogicalTime};

pub(crate) use changelog::TransactionType;
pub(crate) use data_transaction::BEFORE_POST_OP;
pub(crate) use eager_lock::EagerLock;
pub(crate) use heal::{ANONYMOUS_INODE_DIR_PREFIX, AnonymousInodeDir};
pub use heal::{CrawlStats, HealEntry, HealStatus, Resolution, ResolveError};
pub(crate) use lock::{HeldLocks, Lock, METADATA_START};
pub(crate) use replies::Replies;
pub(crate) use transaction::Transaction;

/// The xattr that marks a transaction in progress (`AFR_DIRTY`). It stays set if the client dies during the
/// transaction.
pub(crate) const DIRTY: &str = "trusted.afr.dirty";

/// One replica set, which DHT uses as a subvolume. [`crate::Volume`] calls it for lookups, reads and
/// transactions; with a single brick, changes need no locks or changelogs.
///
/// Bricks are addressed by replica index, their position in the set. `changelog.rs` states the invariants
/// that transactions maintain.
pub(crate) struct Replicate {
    /// The index of this subvolume in the volume.
    index: usize,
    pub name: String,
    /// The name under which DHT lists this subvolume ([`Subvolume::alias`]).
    alias: String,
    bricks: Vec<Brick>,
    quorum: Quorum,
    /// The last brick is an arbiter: it stores names and changelogs but no file data.
    has_arbiter: bool,
    /// `granular-entry-heal`: bricks index the individual names that need healing.
    has_granular_entry_heal: bool,
    /// `strict-locks`: POSIX locks are not reacquired unless a quorum of bricks has held them throughout.
    has_strict_locks: bool,
    /// `ensure-durability`: data is flushed to disk before the post-op clears the dirty mark.
    ensures_durability: bool,
    /// Counts how often this client has blamed a connected brick. Each increment invalidates the cached
    /// [`Readable`] sets.
    blame_generation: AtomicU64,
    /// The lock domain in which healers exclude each other (`AFR_SH_DATA_DOMAIN_FMT`).
    heal_domain: String,
    /// The directory where entry self-heal parks renamed inodes; `None` without `use-anonymous-inode`.
    anonymous_dir: Option<AnonymousInodeDir>,
    self_heal: heal::SelfHeal,
    read_policy: read_child::ReadPolicy,
    /// The pid sent in lock requests. Upstream's bricks delay an UNLINK while another client holds a lock,
    /// unless that lock's pid is negative.
    pub lock_pid: AtomicI32,
    transport: Arc<dyn Transport>,
    /// The xattrs that every LOOKUP requests: AFR's changelogs and DHT's records.
    lookup_xdata: Dict<'static>,
}

/// One brick of a replica set.
struct Brick {
    /// The transport's number for this brick.
    number: usize,
    /// The name of the changelog xattr that counts this brick's pending changes.
    pending_key: String,
    /// When a lookup last got no reply from this brick, in seconds since the Unix epoch.
    missed_lookup_at_s: AtomicU64,
}

/// The bricks that hold a good copy of an inode, and may serve reads.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Readable {
    /// The bricks with good file data or, for a directory, good entries.
    pub data: BrickSet,
    pub metadata: BrickSet,
    /// The [`Replicate::readable_epoch`] at which the sets were determined.
    epoch: (u64, LogicalTime),
}

/// The target of a lookup (upstream's `loc_t`).
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loc<'a> {
    /// A parent directory and a name in it.
    Name(Gfid, &'a [u8]),
    /// An inode by gfid (a nameless lookup).
    Inode(Gfid),
}

/// The combined result of a LOOKUP on the bricks of one subvolume.
#[derive(Clone, Debug)]
pub(crate) struct LookupResult {
    pub attributes: Iatt,
    pub readable: Readable,
    /// Every brick replied and has the inode.
    is_from_all: bool,
    /// For a directory, this subvolume's hash range.
    pub range: Option<HashRange>,
    /// For a directory, the record of a rename that may be incomplete.
    pub rename: Option<Vec<u8>>,
    /// For the root directory, the volume's commit hash.
    pub commit: Option<u32>,
    /// This subvolume is the directory's MDS: its owner, mode and xattrs are authoritative.
    pub is_mds: bool,
    /// The `linkto` xattr: the subvolume with the data if this is a link file, or the destination if the file
    /// is being migrated.
    pub link_to: Option<String>,
}

impl LookupResult {
    /// Whether the inode is a DHT link file, whose data is on another subvolume.
    pub fn is_link_file(&self) -> bool {
        self.link_to.is_some() && is_link(&self.attributes)
    }
}

impl Replicate {
    /// Creates the replica set with index `at`. `numbers` maps each brick of the graph to its transport
    /// number.
    pub fn new(
        index: usize,
        subvolume: &Subvolume,
        numbers: &[usize],
        transport: Arc<dyn Transport>,
        this: Weak<Self>,
    ) -> Self {
        let options = &subvolume.replicate;
        let brick = |(brick, key): (&usize, &String)| Brick {
            number: numbers[*brick],
            pending_key: key.clone(),
            missed_lookup_at_s: AtomicU64::new(0),
        };
        let bricks: Vec<Brick> = subvolume.bricks.iter().zip(&subvolume.changelog_keys).map(brick).collect();
        let quorum = Quorum::of(options.get("quorum-type"), options.get("quorum-count"), bricks.len());
        let is_on = |option| options.flag(option) == Some(true);
        let volume_id = options.get("volume-id").and_then(|id| id.parse().ok());
        let mut lookup_xdata = Dict::default();
        if bricks.len() > 1 {
            for brick in &bricks {
                lookup_xdata.push(brick.pending_key.clone().into_bytes(), Value::Uint(12));
            }
            lookup_xdata.push(DIRTY.as_bytes(), Value::Uint(12));
        }
        for (key, size) in [(LAYOUT, 16), (MDS, 4), (LINK, 256), (VOLUME_COMMIT, 4), (RENAME, 1024)] {
            lookup_xdata.push(key.as_bytes(), Value::Uint(size));
        }
        Self {
            index,
            name: subvolume.name.clone(),
            alias: subvolume.alias.clone(),
            bricks,
            quorum,
            has_arbiter: options.get("arbiter-count") == Some("1"),
            has_granular_entry_heal: is_on("granular-entry-heal"),
            has_strict_locks: subvolume.has_strict_locks,
            ensures_durability: options.flag("ensure-durability").unwrap_or(true),
            blame_generation: AtomicU64::new(0),
            heal_domain: format!("{}:self-heal", subvolume.name),
            anonymous_dir: volume_id.filter(|_| is_on("use-anonymous-inode")).map(AnonymousInodeDir::of),
            self_heal: heal::SelfHeal::new(options, transport.heal_unit_bytes(), this),
            read_policy: read_child::ReadPolicy::new(options, subvolume.bricks.len(), &*transport),
            lock_pid: AtomicI32::new(0),
            transport,
            lookup_xdata,
        }
    }

    /// Whether `name`, taken from a link file, refers to this subvolume.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.alias == name
    }

    /// The replica set's section of a statedump, in the format of `afr_priv_dump`.
    pub fn statedump(&self) -> String {
        let mut text = format!("[cluster/replicate.{}]\nchild_count={}\n", self.name, self.bricks.len());
        for (at, brick) in self.bricks.iter().enumerate() {
            let is_up = u8::from(self.transport.connection(brick.number).is_some());
            text += &format!("child_up[{at}]={is_up}\npending_key[{at}]={}\n", brick.pending_key);
        }
        text
    }

    /// The transport numbers of the bricks, by replica index.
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

    fn up(&self) -> BrickSet {
        self.all()
            .iter()
            .filter(|place| self.transport.connection(self.bricks[*place].number).is_some())
            .collect()
    }

    /// Whether the bricks that `is_usable` accepts (by transport number) form a quorum that includes a data
    /// brick.
    pub fn is_served_by(&self, is_usable: impl Fn(usize) -> bool) -> bool {
        let usable: BrickSet =
            self.all().iter().filter(|place| is_usable(self.bricks[*place].number)).collect();
        self.has_quorum(usable) && !usable.intersection(self.data_bricks()).is_empty()
    }

    /// Takes a snapshot of the current connections to the bricks.
    pub fn snapshot_connections(&self) -> ConnectionSnapshot {
        ConnectionSnapshot::now(&self.transport, self.bricks.iter().map(|brick| brick.number).collect())
    }

    /// The bricks that store file data: all except the arbiter.
    pub fn data_bricks(&self) -> BrickSet {
        if self.has_arbiter { BrickSet::first(self.bricks.len() - 1) } else { self.all() }
    }

    /// The number of bricks that always form a quorum; 0 if quorum is off (`afr_get_quorum_count`).
    fn quorum_count(&self) -> usize {
        match self.quorum {
            Quorum::None => 0,
            Quorum::Fixed(least) => least,
            Quorum::Auto => self.bricks.len() / 2 + 1,
        }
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
    fn intersects_every_quorum(&self, members: BrickSet) -> bool {
        let (twice, all) = (2 * members.len(), self.replica_count());
        2 * self.quorum_count() > all && (twice > all || twice == all && members.contains(0))
    }

    /// Credentials for internal operations: root, with a fresh lock owner.
    fn internal_caller(&self) -> Caller<'static> {
        let lock_owner = self.transport.new_lock_owner().to_be_bytes().to_vec().into();
        Caller { pid: self.lock_pid.load(Ordering::Relaxed), lock_owner, ..Caller::default() }
    }

    /// Sends a request to each of the given bricks in parallel, and waits for all replies.
    pub async fn call<'r>(
        &self,
        bricks: BrickSet,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Replies {
        let call =
            |place: usize| self.transport.call(self.bricks[place].number, caller, &request(place), payload);
        let calls: Vec<_> = bricks.iter().map(|place| (place, call(place))).collect();
        let mut replies = Replies::default();
        for (place, call) in calls {
            let reply = call.await.map_err(|_| Errno::NOTCONN);
            replies.all.push((place, reply.and_then(|reply| reply.status().map(|()| reply))));
        }
        replies
    }

    /// Like [`Self::call`], for requests under a lock. A brick that has reconnected since the snapshot has
    /// lost the lock, so it is skipped and reported as ENOTCONN.
    async fn call_on<'r>(
        &self,
        connected: &ConnectionSnapshot,
        bricks: BrickSet,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Replies {
        let lasting = connected.still_connected();
        let mut replies = self.call(bricks.intersection(lasting), caller, payload, request).await;
        replies.all.extend(bricks.difference(lasting).iter().map(|place| (place, Err(Errno::NOTCONN))));
        replies
    }

    /// Sends a request to all connected bricks. Fails unless a quorum succeeds.
    pub async fn call_quorum<'r>(
        &self,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies, Errno> {
        let replies = self.call(self.up(), caller, &[], request).await;
        if self.has_quorum(replies.succeeded()) { Ok(replies) } else { Err(replies.error()) }
    }

    /// Sends a request to each of the given bricks and ignores the replies.
    pub fn send<'r>(&self, bricks: BrickSet, caller: &Caller<'_>, request: impl Fn(usize) -> Request<'r>) {
        for place in bricks.iter() {
            drop(self.transport.call(self.bricks[place].number, caller, &request(place), &[]));
        }
    }

    /// A value that changes whenever a cached [`Readable`] may have become stale.
    fn readable_epoch(&self) -> (u64, LogicalTime) {
        (self.transport.epoch() + self.blame_generation.load(Ordering::Acquire), LogicalTime::now())
    }

    /// Invalidates the cached [`Readable`] sets after `blamed` were blamed. A disconnected brick needs no
    /// invalidation: its reconnect changes the transport's epoch.
    fn invalidate_readable(&self, blamed: BrickSet) {
        if !blamed.intersection(self.up()).is_empty() {
            self.blame_generation.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// The bricks from which `inode` may be read. Uses the cached result if it is current, and otherwise does
    /// a lookup.
    pub async fn readable(&self, inode: &Inode) -> Result<Readable, Errno> {
        if self.bricks.len() == 1 {
            let one = BrickSet::one(0);
            return Ok(Readable { data: one, metadata: one, ..Readable::default() });
        }
        let known = inode.readable(self.index);
        // Another client's blaming of a brick first recalls our leases.
        let is_current =
            |(epoch, since)| epoch == self.readable_epoch().0 && self.is_leased_since(&inode.gfid, since);
        // A split-brain is never cached, because it may be resolved at any time.
        if let Some(known) = known.filter(|known| is_current(known.epoch) && !known.is_split_brain()) {
            return Ok(known);
        }
        let (caller, place) = (Caller::default(), Loc::Inode(inode.gfid));
        let found = match Box::pin(self.lookup(&caller, place)).await {
            Ok(found) if Box::pin(self.handle_split_brain(&found)).await => {
                Box::pin(self.lookup(&caller, place)).await
            }
            found => found,
        };
        match (found, known) {
            (Ok(found), _) => {
                inode.set_readable(self.index, Some(found.readable));
                Ok(found.readable)
            }
            // The file is unlinked but open. It can be neither looked up nor healed, so the old result stays
            // valid.
            (Err(Errno::NOENT | Errno::STALE), Some(known)) if !inode.is_directory() => Ok(known),
            (Err(errno), _) => Err(errno),
        }
    }

    /// The [`Readable`] sets of an inode that was just created on the bricks `made`.
    pub fn readable_after_create(&self, made: BrickSet) -> Readable {
        Readable { data: made.intersection(self.data_bricks()), metadata: made, epoch: self.readable_epoch() }
    }

    /// Whether a quorum of bricks is connected.
    pub fn is_connected(&self) -> bool {
        self.has_quorum(self.up())
    }
}

/// Whether the mode is that of a link file (`IS_DHT_LINKFILE_MODE`). A real link file also has the `linkto`
/// xattr. The size is not checked, because a migration's destination has the file's size.
pub(crate) fn is_link(attributes: &Iatt) -> bool {
    attributes.mode & 0o7777 == 0o1000 && kind(attributes.mode) == FILE
}
