//! Makes the names and inodes of a batch equal on both volumes.
//!
//! The steps come in an order that destroys nothing before its successor is durable: new names, contents, the replacement
//! of files, and last the removals.

mod aside;
mod comparison;
mod contents;
mod differences;
mod inodes;
mod kept;
mod listing;
mod metadata;
mod names;
mod new_directories;
mod overwriting;
mod partial_copies;
mod patching;
mod removal;
mod replacement;
mod rewrites;
mod shards;
mod versions;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::lock::Mutex;
use futures_util::{StreamExt, stream};
use gluster_format::Gfid;

use crate::batch::{Batch, Entry};
use crate::doubts::Findings;
use crate::error::{Error, Failure, Result, Subject};
use crate::paths::Location;
use crate::watch::Watch;
use crate::{State, Volumes};
pub use comparison::Comparison;
use inodes::{Mirrored, Progress, Update};
use names::Postponed;
use partial_copies::PartialCopies;
use patching::PatchAttempts;
use rewrites::Rewrites;
use versions::FileLocks;

/// A session's settings.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How many names or files are worked on at once.
    pub jobs: usize,
    pub ignores_deletes: bool,
    pub copies_xattrs: bool,
    pub copies_acls: bool,
    pub has_shards: bool,
    /// An interrupted copy of a file loses at most this much. Up to this size a rewritten file gets a stand-in.
    pub durable_bytes: u64,
    /// How far the clocks may differ by which clients set ctimes.
    pub clock_skew_s: u64,
}

/// What a round has learnt about the volumes before it changes anything.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    pub state: State,
    /// In [`State::Mixed`], the time until which both volumes were the same.
    pub agreed_s: Option<u64>,
    /// Clients can write to the secondary without a record of it.
    pub is_unguarded: bool,
    pub copies_limits: bool,
}

/// Why the names of a batch are looked at.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Origin {
    Records,
    /// A crawl has listed them. Where the secondary would lose a name, a record may still follow.
    Crawl,
    /// A crawl has listed them, and no record has followed.
    Overdue,
}

/// What a batch has left.
#[derive(Debug, Default)]
pub struct Outcome {
    pub failed: Batch,
    /// One of the failures.
    pub failure: Option<Failure>,
    pub findings: Findings,
    /// The directories that the batch's names lead to.
    pub directories: Vec<Gfid>,
    /// Those of them that have been created or moved.
    pub placed: Vec<Gfid>,
    /// A name is in a place that the primary keeps for itself, such as its trash.
    pub has_met_private: bool,
}

/// What lasts from one batch to the next.
pub struct Memory {
    pub partial_copies: PartialCopies,
    patch_attempts: PatchAttempts,
    pub rewrites: Rewrites,
    /// The shards of files that have been removed from the secondary.
    pub lost_shards: RefCell<BTreeSet<Entry>>,
    /// Set while inodes may be in `.lockstep-geo-moving`.
    has_parked: Cell<bool>,
    /// How many inodes have gone to `.lockstep-geo-kept`.
    pub kept: Cell<u64>,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            partial_copies: PartialCopies::default(),
            patch_attempts: PatchAttempts::default(),
            rewrites: Rewrites::default(),
            lost_shards: RefCell::default(),
            has_parked: true.into(),
            kept: Cell::default(),
        }
    }
}

impl Memory {
    pub const fn has_parked(&self) -> bool {
        self.has_parked.get()
    }

    /// Must follow a loss of records, or of anything on the secondary.
    pub fn forget_secondary(&self) {
        self.partial_copies.clear();
        self.patch_attempts.clear();
        self.has_parked.set(true);
    }
}

/// The work on one batch. Its futures share it on one thread.
pub struct Mirror<'a> {
    pub volumes: Volumes<'a>,
    pub options: Options,
    pub situation: Situation,
    pub origin: Origin,
    pub comparison: Option<&'a Comparison>,
    /// Outstanding work may yet remove the file of a deleted shard.
    pub shards_may_wait: bool,
    pub memory: &'a Memory,
    pub watch: &'a Watch<'a>,
    pub outcome: RefCell<Outcome>,
    /// The inodes whose attributes and contents must be looked at next.
    pub touched: RefCell<BTreeSet<Gfid>>,
    /// Whether the secondary has a `.lockstep-geo-kept`, once that is known.
    pub has_kept: Cell<Option<bool>>,
    pub file_locks: FileLocks,
}

type Inodes = BTreeMap<Gfid, Vec<Range<u64>>>;

impl Mirror<'_> {
    /// # Errors
    /// ENOTCONN or EINTR, after which the whole batch must be applied again.
    pub async fn apply(self, batch: &Batch) -> Result<Outcome> {
        let lacking = self.attempt(batch).await?;
        // Most failures come from a rename or removal during the round.
        let mut again = std::mem::take(&mut self.outcome.borrow_mut().failed);
        again.entries.extend(lacking);
        if !again.is_empty() {
            self.outcome.borrow_mut().failure = None;
            let lacking = self.attempt(&again).await?;
            self.outcome.borrow_mut().failed.entries.extend(lacking);
        }
        let mut outcome = self.outcome.into_inner();
        outcome.findings.unrecorded.retain(|entry| !batch.entries.contains(entry));
        Ok(outcome)
    }

    /// Returns the names of inodes that have changed on the primary, and that the secondary lacks.
    async fn attempt(&self, batch: &Batch) -> Result<BTreeSet<Entry>> {
        let mut postponed = Postponed::default();
        Box::pin(self.add_names(&batch.entries, &mut postponed)).await?;
        Box::pin(self.add_shards(&mut postponed)).await?;

        let mut inodes = batch.inodes.clone();
        for gfid in self.touched.take() {
            inodes.entry(gfid).or_default();
        }
        Box::pin(self.cover_truncated(&mut inodes, &mut postponed)).await?;
        // These directories get their times after their last change.
        for directory in postponed.directories() {
            inodes.remove(&directory);
            self.touch(directory);
        }
        let mirrored = self.mirror_inodes(&inodes).await?;
        self.replace_files(postponed.replacements, &mirrored).await?;
        self.remove_names(postponed.removals).await?;
        self.mirror_touched().await?;

        if self.origin != Origin::Records {
            return Ok(BTreeSet::new());
        }
        let missing = batch.inodes.keys().filter(|gfid| mirrored.get(*gfid) == Some(&Mirrored::Missing));
        self.name_missing(missing.copied()).await
    }

    /// The result omits the inodes that have failed or wait.
    async fn mirror_inodes(&self, inodes: &Inodes) -> Result<BTreeMap<Gfid, Mirrored>> {
        let mut done = BTreeMap::new();
        let outcomes =
            self.each(inodes, async |(gfid, ranges)| self.mirror_inode(**gfid, ranges).await).await?;
        let mut updates = Vec::new();
        for ((gfid, ranges), outcome) in outcomes {
            match outcome {
                Ok(Progress::Done(Mirrored::Waiting)) => {
                    self.memory.rewrites.add_changes(Batch::of_inode(*gfid, ranges));
                }
                Ok(Progress::Done(Mirrored::Growing)) => {
                    self.memory.rewrites.add_changes(Batch::of_inode(*gfid, &[]));
                }
                Ok(Progress::Done(mirrored)) => _ = done.insert(*gfid, mirrored),
                Ok(Progress::NeedsPatch(update)) => updates.push(*update),
                Err(error) => self.fail_inode(*gfid, ranges, error),
            }
        }
        let patched = Box::pin(self.patch_files(updates)).await?;
        done.extend(patched.into_iter().map(|gfid| (gfid, Mirrored::Equal)));
        Ok(done)
    }

    /// Returns the inodes that have not failed.
    async fn patch_files(&self, updates: Vec<Update<'_>>) -> Result<Vec<Gfid>> {
        let mut files: BTreeMap<Gfid, Mutex<Vec<Update<'_>>>> = BTreeMap::new();
        for (update, file) in self.each(updates, async |update| self.file_of(update).await).await? {
            match file {
                Ok(file) => files.entry(file).or_default().get_mut().push(update),
                Err(error) => self.fail_inode(update.copy.0.gfid, &update.recorded, error),
            }
        }
        let patch = async |(file, pieces): &(Gfid, Mutex<Vec<Update<'_>>>)| {
            self.patch_file(*file, &mut pieces.lock().await).await
        };
        let mut patched = Vec::new();
        for ((_, pieces), outcome) in self.each(files, patch).await? {
            for Update { copy: (inode, _), recorded, .. } in pieces.into_inner() {
                match outcome {
                    Ok(()) => patched.push(inode.gfid),
                    Err(error) => self.fail_inode(inode.gfid, &recorded, error),
                }
            }
        }
        Ok(patched)
    }

    async fn mirror_touched(&self) -> Result<()> {
        // A file with a stand-in touches its directory.
        while !self.touched.borrow().is_empty() {
            let touched: Inodes = self.touched.take().into_iter().map(|gfid| (gfid, Vec::new())).collect();
            self.mirror_inodes(&touched).await?;
        }
        Ok(())
    }

    /// Usually the records of these inodes' names have yet to be read. If none comes, the secondary has lost files.
    async fn name_missing(&self, missing: impl Iterator<Item = Gfid>) -> Result<BTreeSet<Entry>> {
        let mut names = BTreeSet::new();
        for (gfid, location) in self.each(missing, async |gfid| self.locate_original(*gfid).await).await? {
            match location {
                Ok(Some(Location::Public(entry))) => {
                    self.note_unrecorded(entry.clone());
                    names.insert(entry);
                }
                Ok(Some(Location::Unknown)) => _ = self.outcome.borrow_mut().findings.nameless.insert(gfid),
                Ok(Some(Location::Trash | Location::Parked | Location::Private) | None) => {}
                Err(error) => self.fail_inode(gfid, &[], error),
            }
        }
        Ok(names)
    }

    /// Returns `None` if the primary no longer has the inode.
    async fn locate_original(&self, gfid: Gfid) -> Result<Option<Location>> {
        let volumes = self.volumes;
        let Some((original, _)) = volumes.describe(volumes.primary, gfid).await? else { return Ok(None) };
        Ok(Some(volumes.locate(volumes.primary, &original).await?))
    }

    /// Notes that the secondary lacked a name that a record has presupposed.
    fn note_unrecorded(&self, entry: Entry) {
        if self.origin == Origin::Records {
            self.outcome.borrow_mut().findings.unrecorded.insert(entry);
        }
    }

    fn touch(&self, gfid: Gfid) {
        self.touched.borrow_mut().insert(gfid);
    }

    fn fail_inode(&self, gfid: Gfid, ranges: &[Range<u64>], error: Error) {
        let mut outcome = self.outcome.borrow_mut();
        outcome.failed.absorb(Batch::of_inode(gfid, ranges));
        outcome.failure = Some(Failure { subject: Subject::Inode(gfid), error });
    }

    fn fail_name(&self, entry: &Entry, error: Error) {
        let mut outcome = self.outcome.borrow_mut();
        outcome.failed.entries.insert(entry.clone());
        outcome.failure = Some(Failure { subject: Subject::Name(entry.clone()), error });
    }

    /// Runs jobs side by side. All are awaited, because one that is dropped would keep its locks.
    async fn each<I, T>(
        &self,
        items: impl IntoIterator<Item = I>,
        job: impl AsyncFn(&I) -> Result<T>,
    ) -> Result<Vec<(I, Result<T>)>> {
        let run = async |item: I| {
            let outcome = match self.watch.check().await {
                Ok(()) => job(&item).await,
                Err(errno) => Err(errno.into()),
            };
            (item, outcome)
        };
        let outcomes =
            stream::iter(items).map(&run).buffer_unordered(self.options.jobs.max(1)).collect().await;
        self.watch.check().await?;
        Ok(outcomes)
    }
}
