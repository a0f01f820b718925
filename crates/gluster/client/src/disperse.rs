//! Dispersal (`cluster/disperse`): erasure coding across the bricks of a disperse set.
//!
//! DHT addresses a disperse set as a whole, with requests that [`DisperseSet::serve`] executes.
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
//! - A read takes one fragment more than it needs, if there is one, and returns only data that fits both.

mod answers;
mod brick_lock;
mod claims;
mod contents;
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
mod submission;
mod target;
mod transaction;
mod version;
mod write;

pub(crate) use lost_and_found::GFID as LOST_AND_FOUND;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gluster_erasure::{CHUNK_BYTES, Code};
use gluster_format::Gfid;
use gluster_format::fop::{Reply, Request, StatFs};
use gluster_format::quota::Usage;
use gluster_format::rpc::Caller;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::delegations::Delegations;
use crate::graph::DisperseOptions;
use crate::heal_progress::CrawlProgress;
use crate::heal_queue::HealQueue;
use crate::healer_client::HealerClient;
use crate::{Errno, RawReply, Result, TranslatorState, Transport};

pub(crate) use entries::REMOVED_DIRECTORY;

/// The bricks of one disperse set, and this client's state for them. Bricks are addressed by their index in the
/// set, which is also their row in the code.
pub(crate) struct DisperseSet {
    /// The translator's name, which is also the domain of the inode locks.
    name: String,
    /// The bricks' transport numbers.
    numbers: Arc<[usize]>,
    options: DisperseOptions,
    transport: Arc<dyn Transport>,
    eager_locks: eager_lock::EagerLocks,
    files: open_files::OpenFiles,
    directories: listing::OpenDirectories,
    session: session::Session,
    delegations: Delegations,
    progress: CrawlProgress,
    torn_link_files: heal::TornLinkFiles,
    background: HealQueue,
    /// Off for the daemons, and for `heal info`, which must not change what it reports.
    heals_on_lookup: AtomicBool,
}

impl DisperseSet {
    pub fn new(
        name: &str,
        numbers: &[usize],
        options: DisperseOptions,
        transport: Arc<dyn Transport>,
    ) -> Self {
        let (running_max, queued_max) = options.background_heals();
        Self {
            name: name.to_owned(),
            numbers: numbers.into(),
            options,
            delegations: Delegations::new(&transport, numbers.to_vec()),
            transport,
            eager_locks: eager_lock::EagerLocks::default(),
            files: open_files::OpenFiles::default(),
            directories: listing::OpenDirectories::default(),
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

    fn brick(&self, brick: usize) -> HealerClient {
        HealerClient::new(&self.transport, self.numbers[brick])
    }

    /// Logs damage to an inode, with its path according to one of `bricks`.
    async fn report(&self, gfid: Gfid, bricks: BrickSet, what: &str) {
        let path = self.brick(bricks.iter().next().unwrap_or_default()).path(gfid).await;
        tracing::warn!("{}: {} is damaged: {what}", self.name, path.escape_ascii());
    }

    /// Executes a request as a brick would. An error stands for a reply that carries nothing else.
    fn serve<'a>(
        self: &'a Arc<Self>,
        caller: &'a Caller<'static>,
        request: &'a Request<'a>,
        payload: &'a write::WriteData,
    ) -> BoxFuture<'a, Result<RawReply>> {
        match request {
            Request::Lookup(lookup) => Box::pin(self.lookup(caller, lookup)),
            Request::Stat(stat) => Box::pin(self.stat(caller, stat.gfid, &stat.xdata)),
            Request::FStat(stat) => Box::pin(self.stat(caller, stat.gfid, &stat.xdata)),
            Request::GetXattr(get) => Box::pin(self.get_xattr(caller, get)),
            Request::ReadLink(link) => Box::pin(self.read_metadata(caller, link.gfid, request)),
            Request::Access(access) => Box::pin(self.read_metadata(caller, access.gfid, request)),
            Request::SetAttr(_)
            | Request::FSetAttr(_)
            | Request::SetXattr(_)
            | Request::RemoveXattr(_)
            | Request::XattrOp(_)
            | Request::FXattrOp(_) => Box::pin(self.change_metadata(caller, request)),
            Request::Create(create) => Box::pin(self.create(caller, create)),
            Request::MkNod(_)
            | Request::MkDir(_)
            | Request::SymLink(_)
            | Request::Link(_)
            | Request::Rename(_)
            | Request::Unlink(_)
            | Request::RmDir(_) => Box::pin(self.change_entries(caller, request)),
            Request::Open(open) => Box::pin(self.open(caller, open)),
            Request::Release(release) => Box::pin(self.release(release.gfid, release.fd)),
            Request::Read(read) => Box::pin(self.read(caller, read)),
            Request::Seek(seek) => Box::pin(self.seek(seek)),
            Request::Write(write) => Box::pin(self.write(caller, write, payload)),
            Request::Fsync(fsync) => Box::pin(self.fsync(fsync)),
            Request::Truncate(to) => Box::pin(self.truncate(caller, to.gfid, None, to.offset)),
            Request::FTruncate(to) => Box::pin(self.truncate(caller, to.gfid, Some(to.fd), to.offset)),
            Request::Fallocate(fallocate) => Box::pin(self.fallocate(caller, fallocate)),
            Request::Discard(discard) => Box::pin(self.discard(caller, discard)),
            Request::ZeroFill(fill) => Box::pin(self.zero_fill(caller, fill)),
            Request::OpenDir(open) => Box::pin(async { Ok(self.open_directory(open.gfid)) }),
            Request::ReadDirP(read) => Box::pin(self.read_directory(caller, read)),
            Request::FsyncDir(fsync) => Box::pin(self.sync_directory(fsync.gfid)),
            Request::ReleaseDir(release) => Box::pin(async { self.release_directory(release.fd) }),
            Request::InodeLk(_) | Request::FInodeLk(_) | Request::EntryLk(_) => {
                Box::pin(self.forward_lock(caller, request))
            }
            Request::Lk(lock) => Box::pin(self.posix_lock(caller, lock)),
            Request::Flush(flush) => Box::pin(self.flush(caller, flush)),
            Request::FGetXattr(get) => Box::pin(self.interrupt_lock(caller, get)),
            Request::StatFs(_) => Box::pin(self.statfs(caller, request)),
            // DHT sends none of the others.
            _ => Box::pin(async { Err(Errno::OPNOTSUPP) }),
        }
    }

    /// The space of the set is that of its smallest brick, times the number of data bricks.
    async fn statfs(&self, caller: &Caller<'_>, request: &Request<'_>) -> Result<RawReply> {
        let answers = self.send(&self.snapshot(), self.all(), caller, |_| request.clone()).await;
        answers.require(self.data_bricks())?;
        let replies = answers.decoded::<Reply<'_, StatFs>>().into_iter().map(|(_, reply)| reply);
        let least_free = |reply: &Reply<'_, StatFs>| reply.body.bavail.saturating_mul(reply.body.frsize);
        let mut fullest = replies.min_by_key(least_free).ok_or(Errno::IO)?;
        // A quota's figures are already those of the whole volume.
        if !fullest.xdata.contains("quota-deem-statfs") {
            for blocks in [&mut fullest.body.blocks, &mut fullest.body.bfree, &mut fullest.body.bavail] {
                *blocks = blocks.saturating_mul(self.data_bricks() as u64);
            }
        }
        Ok(RawReply::encode(&fullest))
    }

    /// The usage of whole files, given that of one brick's fragments.
    pub fn whole_usage(&self, fragments: Usage) -> Usage {
        Usage { bytes: fragments.bytes.saturating_mul(self.data_bricks() as i64), ..fragments }
    }

    pub fn brick_numbers(&self) -> &[usize] {
        &self.numbers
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
