//! Self-heal: copies to stale bricks (sinks) the changes that they missed, from good bricks (sources).
//! Upstream's `afr-self-heal-*`.
//!
//! A healer locks out other healers, but applications keep using the inode. It subtracts only the pending
//! counts that it read at the start, so a change that is missed during the heal stays recorded.

mod background;
mod crawl;
mod data;
mod direction;
mod entries;
mod info;
mod job;
mod metadata;
mod moved;
mod names;
mod on_access;
mod options;
mod sink_entries;
mod split_brain;
mod throttle;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Lookup, PrePost, Reply, Request, SetAttr};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, brick, volfile};

use super::{DIRTY, Loc, Replicate, Replies, TransactionType};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, FILE, kind};
use crate::transport::RawReply;

pub use crawl::CrawlStats;
pub use info::{HealEntry, HealStatus};
use job::{HealJob, blamed};
pub(crate) use sink_entries::{ANONYMOUS_INODE_DIR_PREFIX, AnonymousInodeDir};
pub use split_brain::{Resolution, ResolveError};

/// Selects data, metadata and entry heal.
const ALL_KINDS: [bool; 3] = [true; 3];

/// The pid `GF_CLIENT_PID_SELF_HEALD`, for calls that create an inode. Upstream's bricks need it for their
/// changelog, and to accept the requested gfid.
const SELF_HEALD_PID: i32 = -6;

/// The pid `GF_CLIENT_PID_NO_ROOT_SQUASH`, for a healer's other calls. Upstream's bricks serve any other
/// internal pid from one thread, and their idle threads spin while a second such call is queued
/// (`iot_worker`). Our throttle protects applications instead.
const HEALER_PID: i32 = -4;

/// The SETATTR mask for all three timestamps: `GF_SET_ATTR_ATIME | GF_SET_ATTR_MTIME | GF_SET_ATTR_CTIME`.
const SET_TIMES: i32 = 0x10 | 0x20 | 0x40;

/// The result of an attempt to heal one inode, unless it failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum HealOutcome {
    /// The sinks are up to date now.
    Done { copied_bytes: u64 },
    /// The inode is marked but has no sink, usually because a transaction is in progress.
    InUse,
    /// Some bricks lack the inode, so its name must be healed first.
    NameMissing,
    /// The copies agree and no changelog is set.
    NotNeeded,
}

impl HealOutcome {
    /// A successful heal that copied no file data.
    const DONE: Self = Self::Done { copied_bytes: 0 };
}

/// The self-heal options and state of one replica set.
pub(super) struct SelfHeal {
    /// The replica set, for background heals that outlive the call that started them.
    replica_set: Weak<Replicate>,
    /// The names of the bricks' `protocol/client` translators, by replica index.
    children: Vec<String>,
    options: options::HealOptions,
    throttle: Mutex<throttle::Throttle>,
    background: Mutex<background::BackgroundHeals>,
    split_brains: Mutex<on_access::SplitBrains>,
    /// The counters of the running or most recent crawl.
    progress: Mutex<CrawlStats>,
    /// Locks, striped by gfid, that serialize linking an inode on a sink. Two names of one inode that were
    /// created concurrently would become two inodes.
    link_locks: [futures_util::lock::Mutex<()>; 32],
}

impl SelfHeal {
    pub fn new(replicate: &volfile::Volume, unit_bytes: u64, replica_set: Weak<Replicate>) -> Self {
        let options = options::HealOptions::read(replicate, unit_bytes);
        Self {
            replica_set,
            children: replicate.subvolumes.clone(),
            throttle: throttle::Throttle::new(options.concurrent_max).into(),
            options,
            background: Mutex::default(),
            split_brains: Mutex::default(),
            progress: Mutex::default(),
            link_locks: Default::default(),
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One brick's copy of an inode, as a healer's LOOKUP reports it.
#[derive(Clone, Debug, Default)]
struct BrickCopy {
    attributes: Iatt,
    /// This copy's changelog: the pending counts against each brick, indexed by [`TransactionType`].
    pending: Vec<[i32; 3]>,
    /// The dirty mark: transactions that started but have not finished, indexed by [`TransactionType`].
    dirty: [i32; 3],
    /// The xattrs that should be identical on all bricks.
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// An INODELK is held in the writers' domain; `has_healer` covers the healers' domain. Only `heal info`
    /// requests these.
    has_writer: bool,
    has_healer: bool,
}

impl BrickCopy {
    fn pending(&self, place: usize) -> [i32; 3] {
        self.pending.get(place).copied().unwrap_or_default()
    }

    fn blames(&self, place: usize, counter: TransactionType) -> bool {
        self.pending(place)[counter as usize] != 0
    }

    const fn kind(&self) -> u32 {
        kind(self.attributes.mode)
    }

    const fn mode_and_owner(&self) -> (u32, u32, u32) {
        (self.attributes.mode, self.attributes.uid, self.attributes.gid)
    }

    /// The xattrs to compare between copies. Excludes the timestamps, which every write changes.
    fn shared_xattrs(&self) -> Vec<(&Vec<u8>, &Vec<u8>)> {
        self.xattrs.iter().filter(|(name, _)| *name != brick::MDATA.as_bytes()).collect()
    }

    const fn mtime(&self) -> (i64, u32) {
        (self.attributes.mtime, self.attributes.mtime_nsec)
    }
}

/// The xdata key that makes LOOKUP report the number of locks in `domain` (`GLUSTERFS_INODELK_DOM_PREFIX`).
fn lock_count_key(domain: &str) -> String {
    format!("glusterfs.inodelk-dom-prefix:{domain}")
}

fn changelog_value(counts: [i32; 3]) -> Value<'static> {
    Value::Binary(counts.map(i32::to_be_bytes).concat().into())
}

fn counts(changelog: Option<&Value<'_>>) -> [i32; 3] {
    let bytes = changelog.and_then(Value::as_bytes).unwrap_or_default();
    std::array::from_fn(|at| {
        bytes
            .get(4 * at..4 * at + 4)
            .map_or(0, |count| i32::from_be_bytes(count.try_into().expect("4 bytes")))
    })
}

/// Whether an xattr is specific to each brick, and therefore never healed (`afr_is_xattr_ignorable`).
fn is_brick_local(name: &[u8]) -> bool {
    const OWN: [&[u8]; 3] = [b"trusted.afr.", b"security.selinux", b"trusted.glusterfs.quota.size"];
    OWN.iter().any(|own| name.starts_with(own))
}

fn differ<'a, K: PartialEq>(
    copies: &'a [BrickCopy],
    among: BrickSet,
    key: impl Fn(&'a BrickCopy) -> K,
) -> bool {
    among.iter().zip(among.iter().skip(1)).any(|(a, b)| key(&copies[a]) != key(&copies[b]))
}

impl Replicate {
    pub(super) fn healer_caller(&self) -> Caller<'static> {
        Caller { pid: HEALER_PID, ..self.internal_caller() }
    }

    /// The transport's wall-clock time since the Unix epoch.
    pub(super) fn clock(&self) -> Duration {
        let (s, nsec) = self.transport.now();
        Duration::new(s, nsec)
    }

    /// Calls one brick with the healer's credentials.
    async fn call_as_healer(&self, member: usize, request: Request<'_>) -> Result<RawReply, Errno> {
        let one = BrickSet::one(member);
        let creates = matches!(request, Request::MkNod(_) | Request::MkDir(_));
        let caller =
            Caller { pid: if creates { SELF_HEALD_PID } else { HEALER_PID }, ..self.internal_caller() };
        self.call(one, &caller, &[], |_| request.clone()).await.into_best(one)
    }

    /// Sends a modifying request to one brick, unless a reconnect may have dropped the job's locks.
    async fn call_for_job(
        &self,
        job: &HealJob,
        member: usize,
        request: Request<'_>,
    ) -> Result<RawReply, Errno> {
        self.check_connections(job)?;
        self.call_as_healer(member, request).await
    }

    /// Heals an inode on the connected bricks. `kinds`, indexed by [`TransactionType`], selects data,
    /// metadata and entry heal.
    ///
    /// # Errors
    /// EIO in split-brain; ENOTCONN if a required brick is down; EAGAIN if another healer has the inode;
    /// ENOENT or ESTALE if no brick has it.
    async fn heal(&self, gfid: Gfid, kinds: [bool; 3]) -> Result<HealOutcome, Errno> {
        let job = self.start_heal_job(gfid)?;
        let replies = self.lookup_copies(Loc::Inode(gfid)).await;
        let errors: Vec<Errno> =
            job.members.iter().filter_map(|at| replies[at].as_ref().err().copied()).collect();
        if let Some(errno) = errors.iter().find(|errno| !matches!(**errno, Errno::NOENT | Errno::STALE)) {
            return Err(*errno);
        }
        if let Some(gone) = errors.first() {
            return if errors.len() == job.members.len() { Err(*gone) } else { Ok(HealOutcome::NameMissing) };
        }
        let copies: Vec<BrickCopy> = replies.into_iter().map(Result::unwrap_or_default).collect();
        if differ(&copies, job.members, BrickCopy::kind) {
            return Err(Errno::IO);
        }
        let mut counters = self.needed_heals(&copies, job.members);
        counters.retain(|counter| kinds[*counter as usize]);
        if counters.is_empty() {
            return Ok(HealOutcome::NotNeeded);
        }
        // A crash can leave a brick with a file's gfid handle but not its name. Heal the name now: no trace
        // of that remains once the file is healed.
        let named: BrickSet = job.members.iter().filter(|at| copies[*at].attributes.nlink > 0).collect();
        if let Some(member) = named.iter().next().filter(|_| named != job.members) {
            // If this fails, only `heal full` repairs the name.
            let _ = Box::pin(self.heal_path(member, gfid)).await;
        }
        if job.is_partial() {
            counters.retain(|counter| !blamed(&copies, *counter).intersection(job.members).is_empty());
        } else if !self.split_brain_kinds(&job, &copies).is_empty()
            && (self.self_heal.options.favorite_child.is_none()
                || Box::pin(self.elect_source(&job, None)).await.is_err())
        {
            self.report_split_brain(gfid, b"").await;
        }
        Box::pin(self.heal_kinds(&job, &counters)).await
    }

    async fn heal_kinds(&self, job: &HealJob, counters: &[TransactionType]) -> Result<HealOutcome, Errno> {
        let mut outcomes = Vec::new();
        let mut needs_metadata = counters.contains(&TransactionType::Metadata);
        if counters.contains(&TransactionType::Data) {
            outcomes.push(self.heal_data(job, &mut needs_metadata).await);
        }
        if needs_metadata {
            outcomes.push(self.heal_metadata(job).await);
        }
        if counters.contains(&TransactionType::Entry) {
            outcomes.push(self.heal_entries(job).await);
        }
        let rank = |outcome: &Result<HealOutcome, Errno>| match outcome {
            Err(Errno::IO) => 0,
            Err(_) => 1,
            Ok(HealOutcome::Done { .. }) => 2,
            Ok(_) => 3,
        };
        match outcomes.into_iter().min_by_key(rank) {
            // Only one brick has lost the inode during the heal, so its index entry is still needed.
            Some(Err(Errno::NOENT | Errno::STALE)) => Ok(HealOutcome::InUse),
            Some(outcome) => outcome,
            // All sinks are disconnected.
            None => Err(Errno::NOTCONN),
        }
    }

    /// The kinds of heal that an inode needs, because a changelog is set or the `present` copies differ
    /// (`afr_selfheal_unlocked_inspect`).
    fn needed_heals(&self, copies: &[BrickCopy], present: BrickSet) -> Vec<TransactionType> {
        let is = |kind| present.iter().any(|place| copies[place].kind() == kind);
        let needs = |counter: &TransactionType| {
            let is_marked = !blamed(copies, *counter).is_empty()
                || copies.iter().any(|copies| copies.dirty[*counter as usize] != 0);
            let sizes_differ =
                || differ(copies, present.intersection(self.data_bricks()), |copies| copies.attributes.size);
            match counter {
                TransactionType::Data => is(FILE) && (is_marked || sizes_differ()),
                TransactionType::Metadata => {
                    is_marked
                        || differ(copies, present, BrickCopy::mode_and_owner)
                        || differ(copies, present, BrickCopy::shared_xattrs)
                }
                TransactionType::Entry => is(DIRECTORY) && is_marked,
            }
        };
        [TransactionType::Data, TransactionType::Metadata, TransactionType::Entry]
            .into_iter()
            .filter(needs)
            .collect()
    }

    /// Blames a new or replaced brick for the whole root directory, so that self-heal fills it
    /// (`afr_handle_empty_brick`). Fails with ENOTCONN if no other brick is connected.
    pub async fn mark_empty(&self, empty: usize) -> Result<(), Errno> {
        let empty = BrickSet::one(empty);
        let mut outcome = Err(Errno::NOTCONN);
        // No lock is needed: a healer subtracts only the counts that it has seen.
        for member in self.up().difference(empty).iter() {
            self.add_blame(member, ROOT, self.transaction_types(DIRECTORY), 1, empty).await?;
            outcome = Ok(());
        }
        outcome
    }

    /// Looks up a name or gfid on every brick, with all xattrs. The results are indexed by replica. Also
    /// feeds the round-trip time to the throttle.
    async fn lookup_copies(&self, place: Loc<'_>) -> Vec<Result<BrickCopy, Errno>> {
        let mut xdata = self.lookup_xdata.clone();
        xdata.push(&b"list-xattr"[..], Value::Int(1));
        xdata.push(&b"gfidless-lookup"[..], Value::Int(1));
        let start = self.clock();
        let replies = self.lookup_copies_with(place, xdata).await;
        if replies.iter().any(Result::is_ok)
            && let Some(round_trip) = self.clock().checked_sub(start)
        {
            locked(&self.self_heal.throttle).observe(round_trip);
        }
        replies
    }

    async fn lookup_copies_with(
        &self,
        place: Loc<'_>,
        xdata: Dict<'static>,
    ) -> Vec<Result<BrickCopy, Errno>> {
        let request = |_| {
            let xdata = xdata.clone();
            Request::Lookup(match place {
                Loc::Name(parent, name) => Lookup { parent, name: name.into(), xdata, ..Lookup::default() },
                Loc::Inode(gfid) => Lookup { gfid, xdata, ..Lookup::default() },
            })
        };
        let replies = self.call(self.all(), &self.healer_caller(), &[], request).await;
        replies.all.into_iter().map(|(_, reply)| self.decode_copy(&reply?)).collect()
    }

    fn decode_copy(&self, answer: &RawReply) -> Result<BrickCopy, Errno> {
        let (reply, _) = answer.decode::<Reply<'_, PrePost>>()?;
        let xattrs = reply.xdata.pairs.iter().filter(|(name, _)| !is_brick_local(name));
        let is_locked = |domain| reply.xdata.number(lock_count_key(domain)).is_some_and(|count| count > 0);
        Ok(BrickCopy {
            has_writer: is_locked(&self.name),
            has_healer: is_locked(&self.heal_domain),
            pending: self.bricks.iter().map(|brick| counts(reply.xdata.get(&brick.pending_key))).collect(),
            dirty: counts(reply.xdata.get(DIRTY)),
            xattrs: xattrs
                .filter_map(|(name, value)| Some((name.to_vec(), value.as_bytes()?.to_vec())))
                .collect(),
            attributes: reply.body.pre,
        })
    }

    /// Sets an inode's three timestamps on the bricks `on` to those in `attributes`.
    async fn set_times(&self, on: BrickSet, gfid: Gfid, attributes: &Iatt) -> Replies {
        let request = |_| {
            let attributes = attributes.clone();
            Request::SetAttr(SetAttr { gfid, attributes, valid: SET_TIMES, ..SetAttr::default() })
        };
        self.call(on, &self.healer_caller(), &[], request).await
    }
}
