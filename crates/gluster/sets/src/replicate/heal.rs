//! Self-heal: copies to stale bricks (sinks) the changes that they missed, from good bricks (sources).
//! Upstream's `afr-self-heal-*`.
//!
//! A healer locks out other healers, but applications keep using the inode. It subtracts only the pending
//! counts that it read at the start, so a change that is missed during the heal stays recorded.

mod anonymous_dir;
mod copies;
mod crawl;
mod damage;
mod data;
mod direction;
mod entries;
mod evidence;
mod info;
mod job;
mod losing_directories;

mod metadata;
mod moved;
mod names;
mod new_replicas;
mod on_access;
mod options;
mod other_names;
mod removals;
mod sink_entries;
mod split_brain;
mod split_brain_choices;
mod throttle;
pub(super) mod tombstones;
mod vote;

use std::sync::Weak;
use std::time::Duration;

use gluster_format::dict::Value;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use parking_lot::Mutex;

use super::{Replicate, TransactionType};
use crate::brick_set::BrickSet;
use crate::graph::Subvolume;
use crate::heal_progress::{CrawlProgress, HealOutcome};
use crate::heal_queue::HealQueue;
use crate::healer_client::{HEALER_PID, HealerClient};
use crate::inode::{DIRECTORY, FILE};
use crate::operation::Loc;
use crate::{Errno, Result};

use anonymous_dir::AnonymousInodeDir;
use copies::{BrickCopy, differ};
pub use gluster_format::brick::ANONYMOUS_INODE_DIR_PREFIX;
use job::{HealJob, blamed};
pub use losing_directories::LosingDirectory;
pub use new_replicas::Absence;
use options::HealOptions;
pub use split_brain::{Resolution, ResolveError};

const ALL_KINDS: [bool; 3] = [true; 3];

/// The virtual xattr that returns the gfid of a brick's index of dirty inodes (`indices/dirty`).
const DIRTY_INDEX: &str = "glusterfs.xattrop_dirty_gfid";

/// The virtual xattr that returns the gfid of a brick's granular entry index, which has a subdirectory per
/// directory (`indices/entry-changes`).
const ENTRY_CHANGES_INDEX: &str = "glusterfs.xattrop_entry_changes_gfid";

/// The SETATTR mask for all three timestamps: `GF_SET_ATTR_ATIME | GF_SET_ATTR_MTIME | GF_SET_ATTR_CTIME`.
const SET_TIMES: i32 = 0x10 | 0x20 | 0x40;

/// The self-heal options and state of one replica set, shared by all its heals.
pub(super) struct HealState {
    /// The lock domain in which healers exclude each other (`AFR_SH_DATA_DOMAIN_FMT`).
    domain: String,
    /// The names of the bricks' `protocol/client` translators, by replica index.
    children: Vec<String>,
    options: HealOptions,
    /// The directory in which entry self-heal temporarily keeps renamed inodes; `None` without
    /// `use-anonymous-inode`.
    anonymous_dir: Option<AnonymousInodeDir>,
    throttle: Mutex<throttle::Throttle>,
    background: HealQueue,
    /// A background heal outlives the call that started it, and so needs a reference of its own.
    replica_set: Weak<Replicate>,
    choices: split_brain_choices::SplitBrainChoices,
    reports: on_access::ReportLimiter,
    progress: CrawlProgress,
    link_locks: sink_entries::LinkLocks,
}

impl HealState {
    pub fn new(subvolume: &Subvolume, unit_bytes: u64, replica_set: Weak<Replicate>) -> Self {
        let options = HealOptions::read(&subvolume.replicate, unit_bytes);
        Self {
            domain: format!("{}:self-heal", subvolume.name),
            children: subvolume.replicate.subvolumes.clone(),
            anonymous_dir: AnonymousInodeDir::from_options(&subvolume.replicate),
            throttle: throttle::Throttle::new(options.concurrent_max).into(),
            background: HealQueue::new(options.background_max, options.queued_max),
            replica_set,
            options,
            choices: split_brain_choices::SplitBrainChoices::default(),
            reports: on_access::ReportLimiter::default(),
            progress: CrawlProgress::default(),
            link_locks: sink_entries::LinkLocks::default(),
        }
    }

    pub const fn uses_anonymous_inodes(&self) -> bool {
        self.anonymous_dir.is_some()
    }

    /// Whether `domain` is the lock domain in which this replica set's healers exclude each other.
    pub fn is_heal_domain(&self, domain: &str) -> bool {
        self.domain == domain
    }
}

fn changelog_value(counts: [i32; 3]) -> Value<'static> {
    Value::Binary(counts.map(i32::to_be_bytes).concat().into())
}

/// Copies a file's data from a source to the sinks.
#[derive(Clone, Copy)]
struct DataHeal<'a> {
    set: &'a Replicate,
    job: &'a HealJob<'a>,
}

/// Copies an inode's owner, mode, times and xattrs from a source to the sinks.
#[derive(Clone, Copy)]
struct MetadataHeal<'a> {
    job: &'a HealJob<'a>,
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

    /// One brick, for calls with the healer's credentials.
    pub fn brick(&self, member: usize) -> HealerClient {
        HealerClient::new(&self.transport, self.bricks[member].number)
    }

    /// Heals an inode on the connected bricks. `kinds`, indexed by [`TransactionType`], selects data,
    /// metadata and entry heal. Fails with EIO in split-brain, and with EAGAIN if another healer has the inode.
    async fn heal_inode(&self, gfid: Gfid, kinds: [bool; 3]) -> Result<HealOutcome> {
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
        let mut copies: Vec<BrickCopy> = replies.into_iter().map(Result::unwrap_or_default).collect();
        if differ(&copies, job.members, BrickCopy::kind) {
            return Err(Errno::IO);
        }
        if kinds[TransactionType::Data as usize] && copies.iter().any(|copy| copy.is_damaged) {
            match Box::pin(job.data().discard_damaged()).await {
                Err(Errno::INPROGRESS | Errno::AGAIN) => return Ok(HealOutcome::InUse),
                discarded => copies = discarded?,
            }
        }
        let mut counters = self.needed_heals(&copies, job.members);
        counters.retain(|counter| kinds[*counter as usize]);
        if counters.is_empty() {
            return Ok(HealOutcome::NotNeeded);
        }
        // A crash can leave a brick with a file's gfid handle but not its name. Heal the name now: no trace
        // of that remains once the file is healed.
        let named = job.members.filter(|at| copies[*at].attributes.nlink > 0);
        if let Some(member) = named.iter().next()
            && named != job.members
        {
            // Healing the file clears the changelog that shows its right to the name, so wait for a lost brick.
            // After any other failure, only `heal full` repairs the name.
            if Box::pin(self.heal_path(member, gfid)).await == Err(Errno::NOTCONN) {
                return Err(Errno::NOTCONN);
            }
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

    pub fn is_anonymous_directory(&self, gfid: Gfid) -> bool {
        self.self_heal.anonymous_dir.as_ref().is_some_and(|it| it.gfid == gfid)
    }

    /// Heals an inode in every respect, whatever the options allow a mount.
    pub async fn heal_now(&self, gfid: Gfid) -> Result<()> {
        self.heal_inode(gfid, ALL_KINDS).await.map(drop)
    }

    async fn heal_kinds(&self, job: &HealJob<'_>, counters: &[TransactionType]) -> Result<HealOutcome> {
        let mut outcomes = Vec::new();
        let mut needs_metadata = counters.contains(&TransactionType::Metadata);
        if counters.contains(&TransactionType::Data) {
            outcomes.push(job.data().heal(&mut needs_metadata).await);
        }
        if needs_metadata {
            outcomes.push(job.metadata().heal().await);
        }
        if counters.contains(&TransactionType::Entry) {
            outcomes.push(self.heal_entries(job).await);
        }
        let rank = |outcome: &Result<HealOutcome>| match outcome {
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
                TransactionType::Data => {
                    is(FILE) && (is_marked || sizes_differ() || copies.iter().any(|it| it.is_damaged))
                }
                TransactionType::Metadata => {
                    is_marked
                        || differ(copies, present, BrickCopy::mode_and_owner)
                        || differ(copies, present, BrickCopy::shared_xattrs)
                }
                TransactionType::Entry => is(DIRECTORY) && is_marked,
            }
        };
        let all = [TransactionType::Data, TransactionType::Metadata, TransactionType::Entry];
        all.into_iter().filter(needs).collect()
    }

    /// Blames a new or replaced brick for the whole root directory, so that self-heal fills it
    /// (`afr_handle_empty_brick`). Fails with ENOTCONN if no other brick is connected.
    pub async fn mark_empty(&self, empty: usize) -> Result<()> {
        let empty = BrickSet::one(empty);
        let mut outcome = Err(Errno::NOTCONN);
        // No lock is needed: a healer subtracts only the counts that it has seen.
        for member in self.up().difference(empty).iter() {
            self.add_blame(member, ROOT, self.transaction_types(DIRECTORY), 1, empty).await?;
            outcome = Ok(());
        }
        outcome
    }
}
