//! Dispersal (`cluster/disperse`): erasure coding across the bricks of a disperse set.
//!
//! DHT sees one copy of each inode, through the operations of [`crate::subvolume`].
//!
//! Each brick stores a version, a dirty mark and the file's size with every inode. Bricks with the same version
//! and size are *good* if there are enough of them to decode. The invariants are:
//!
//! - A change is made under a lock on the inode, and only after the good bricks are marked dirty.
//! - Before a change is acknowledged, its size is stored, and the version differs from that of every brick
//!   that missed it.
//! - Stripes are overwritten only with a journal entry, from which the next lock holder finishes or undoes an
//!   interrupted write. Stripes that allow neither are recorded as torn, and cannot be read.
//! - Overwritten data is flushed before the dirty mark is cleared.
//! - Every change of a version is flushed, except a new inode's first one. A power cut therefore leaves the good
//!   bricks at most one step apart.
//! - An operation runs to its end. One that was dropped halfway would keep its locks and leave the fragments torn.
//! - A read takes one fragment more than it needs, if there is one, and returns only data that fits both.

mod answers;
mod brick_lock;
mod claims;
mod contents;
mod copies;
mod eager_lock;
mod entries;
mod evidence;
mod fragment;
mod hard_links;
mod heal;
mod health;
mod inspect;
mod journal;
mod listing;
mod lookup;
mod lost_and_found;
mod metadata;
mod names;
mod open_files;
mod posix_locks;
mod read;
mod recovery;
mod repair;
mod resize;
mod session;
mod sink_entries;
mod stripes;
mod target;
mod transaction;
mod version;
mod write;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use gluster_erasure::{CHUNK_BYTES, Code};
use gluster_format::Gfid;
use gluster_format::quota::Usage;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::delegations::Delegations;
use crate::graph::{DisperseOptions, Subvolume};
use crate::heal_progress::CrawlProgress;
use crate::heal_queue::HealQueue;
use crate::healer_client::HealerClient;
use crate::{TranslatorState, Transport};

pub use listing::OpenDirectory;
pub use lost_and_found::GFID as LOST_AND_FOUND;

/// The only copy that DHT sees: the set as a whole.
pub(crate) const WHOLE: BrickSet = BrickSet::one(0);

/// The bricks of one disperse set, and this client's state for them. Bricks are addressed by their index in the
/// set, which is also their row in the code.
pub struct DisperseSet {
    /// The translator's name, which is also the domain of the inode locks.
    pub name: String,
    /// The name under which DHT lists this subvolume ([`Subvolume::alias`]).
    alias: String,
    /// The xattrs that the layer above DHT needs.
    pub requested_xattrs: &'static [&'static str],
    /// The bricks' transport numbers.
    numbers: Arc<[usize]>,
    options: DisperseOptions,
    transport: Arc<dyn Transport>,
    eager_locks: eager_lock::EagerLocks,
    files: open_files::OpenFiles,
    session: session::Session,
    delegations: Delegations,
    progress: CrawlProgress,
    torn_link_files: heal::TornLinkFiles,
    background: HealQueue,
    /// Off for the daemons, and for `heal info`, which must not change what it reports.
    heals_on_lookup: AtomicBool,
}

impl DisperseSet {
    /// `numbers` maps each brick of the graph to its transport number.
    pub fn new(
        subvolume: &Subvolume,
        numbers: &[usize],
        options: DisperseOptions,
        transport: Arc<dyn Transport>,
    ) -> Self {
        let numbers: Vec<usize> = subvolume.bricks.iter().map(|brick| numbers[*brick]).collect();
        let (running_max, queued_max) = options.background_heals();
        Self {
            name: subvolume.name.clone(),
            alias: subvolume.alias.clone(),
            requested_xattrs: subvolume.requested_xattrs,
            numbers: numbers.as_slice().into(),
            options,
            delegations: Delegations::new(&transport, numbers),
            transport,
            eager_locks: eager_lock::EagerLocks::default(),
            files: open_files::OpenFiles::default(),
            session: session::Session::default(),
            progress: CrawlProgress::default(),
            torn_link_files: heal::TornLinkFiles::default(),
            background: HealQueue::new(running_max, queued_max),
            heals_on_lookup: AtomicBool::new(false),
        }
    }

    pub const fn delegations(&self) -> &Delegations {
        &self.delegations
    }

    /// Whether `name`, taken from a link file, refers to this subvolume.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.alias == name
    }

    const fn code(&self) -> &Code {
        &self.options.code
    }

    /// The number of bricks that it takes to decode. Any two groups of that size have a brick in common.
    const fn data_bricks(&self) -> usize {
        self.code().data_bricks()
    }

    fn redundancy(&self) -> usize {
        self.numbers.len() - self.data_bricks()
    }

    const fn stripe_bytes(&self) -> u64 {
        self.code().stripe_bytes() as u64
    }

    /// The stripes that hold a range of bytes.
    const fn stripes_of(&self, bytes: Range<u64>) -> Range<u64> {
        bytes.start / self.stripe_bytes()..bytes.end.div_ceil(self.stripe_bytes())
    }

    /// The length of each fragment of a file of `size` bytes.
    const fn fragment_bytes(&self, size: u64) -> u64 {
        size.div_ceil(self.stripe_bytes()) * CHUNK_BYTES as u64
    }

    /// The fragments of whole stripes for each of `bricks`.
    fn encode_for(&self, bricks: BrickSet, data: &[u8]) -> Vec<Vec<u8>> {
        self.code().encode(data, &bricks.iter().collect::<Vec<_>>())
    }

    fn encode_shared(&self, bricks: BrickSet, data: &[u8]) -> Vec<Bytes> {
        self.encode_for(bricks, data).into_iter().map(Bytes::from).collect()
    }

    fn all(&self) -> BrickSet {
        BrickSet::first(self.numbers.len())
    }

    fn snapshot(&self) -> ConnectionSnapshot {
        ConnectionSnapshot::now(&self.transport, Arc::clone(&self.numbers))
    }

    pub fn has_all_bricks(&self) -> bool {
        self.snapshot().still_connected() == self.all()
    }

    /// A descriptor for DHT. It is unique in this process, so it can outlive a graph switch.
    fn new_fd(&self) -> i64 {
        (self.transport.new_lock_owner() & i64::MAX as u64) as i64
    }

    pub fn brick(&self, brick: usize) -> HealerClient {
        HealerClient::new(&self.transport, self.numbers[brick])
    }

    /// Logs damage to an inode, with its path according to one of `bricks`.
    async fn report(&self, gfid: Gfid, bricks: BrickSet, what: &str) {
        let path = self.brick(bricks.iter().next().unwrap_or_default()).path(gfid).await;
        tracing::warn!("{}: {} is damaged: {what}", self.name, path.escape_ascii());
    }

    /// The usage of whole files, given that of one brick's fragments.
    pub fn whole_usage(&self, fragments: Usage) -> Usage {
        Usage { bytes: fragments.bytes.saturating_mul(self.data_bricks() as i64), ..fragments }
    }

    pub fn brick_numbers(&self) -> Vec<usize> {
        self.numbers.to_vec()
    }

    /// Whether enough bricks to decode are usable. `is_usable` is called with transport numbers.
    pub fn is_served_by(&self, is_usable: impl Fn(usize) -> bool) -> bool {
        self.numbers.iter().filter(|number| is_usable(**number)).count() >= self.data_bricks()
    }

    /// One digit for each brick, with the first brick last.
    fn mask(&self, set: BrickSet) -> String {
        (0..self.numbers.len()).rev().map(|brick| if set.contains(brick) { '1' } else { '0' }).collect()
    }

    /// The set's section of a statedump, in the format of `ec_dump_private`.
    pub fn state(&self) -> TranslatorState {
        let bricks = self.numbers.len();
        let up = self.snapshot().still_connected();
        let mut state = TranslatorState::new("cluster/disperse", &self.name);
        state.add("up", u8::from(up.len() >= self.data_bricks()));
        state.add("nodes", bricks);
        state.add("redundancy", self.redundancy());
        state.add("fragment_size", CHUNK_BYTES);
        state.add("stripe_size", self.stripe_bytes());
        state.add("childs_up", up.len());
        state.add("childs_up_mask", self.mask(up));
        if let Some(allowed) = self.options.read_mask {
            state.add("read-mask", self.mask(allowed));
        }
        let (running_max, queued_max) = self.options.background_heals();
        let (running, queued) = self.background.counts();
        state.add("background-heals", running_max);
        state.add("heal-wait-qlength", queued_max);
        state.add("healers", running);
        state.add("heal-waiters", queued);
        state.add("read-policy", if self.options.reads_round_robin { "round-robin" } else { "gfid-hash" });
        state.add("quorum-count", self.options.quorum_count);
        state
    }
}
