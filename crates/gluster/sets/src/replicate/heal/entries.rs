//! Entry heal: repairs all names of a directory or, with `granular-entry-heal`, only those in the bricks'
//! indices.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, Fsync, Request};
use rustc_hash::FxBuildHasher;
use uuid::Uuid;

use super::direction::Direction;
use super::{ANONYMOUS_INODE_DIR_PREFIX, BrickCopy, ENTRY_CHANGES_INDEX, HealJob, HealOutcome, blamed};
use crate::brick_set::BrickSet;
use crate::errno::{ensure, optional};
use crate::inode::DIRECTORY;
use crate::lock::Lock;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::{Errno, Result};

/// The XATTROP xdata key that makes a brick purge the directory's granular index once its changelog is zero.
const PURGE_INDEX_KEY: &str = "glusterfs.xattrop-purge-index";

impl Replicate {
    pub(super) async fn heal_entries(&self, job: &HealJob<'_>) -> Result<HealOutcome> {
        let lock = Lock::Entry { domain: &self.self_heal.domain, directory: job.gfid, name: b"" };
        let heal_lock = self.contend_for_lock(job.members, lock).await?;
        let healed = self.heal_entries_locked(job).await;
        self.unlock(heal_lock);
        healed
    }

    /// The bricks that are sources for a directory's entries. If all are blamed, all are sources and their
    /// entries are merged; that fails with ENOTCONN unless every brick is connected.
    pub(super) fn entry_sources(&self, job: &HealJob<'_>, copies: &[BrickCopy]) -> Result<BrickSet> {
        let Direction { sources, rivals, .. } = job.direction(copies, TransactionType::Entry);
        let sources = if sources.is_empty() { job.members } else { sources.union(rivals) };
        if job.is_partial() && sources == job.members { Err(Errno::NOTCONN) } else { Ok(sources) }
    }

    /// Fails with ENOTEMPTY if a directory needs healing, and has entries in a good copy or in too many for a quorum.
    /// Its removal would take effect on only some bricks.
    pub async fn check_removable(&self, directory: Gfid) -> Result<()> {
        let copies = self.lookup_copies(Loc::Inode(directory)).await;
        let is_blamed =
            |brick: usize| copies.iter().flatten().any(|it| it.blames(brick, TransactionType::Entry));
        let is_dirty = copies.iter().flatten().any(|it| it.dirty[TransactionType::Entry as usize] != 0);
        if !is_dirty && !self.all().iter().any(is_blamed) {
            return Ok(());
        }
        let mut occupied = BrickSet::NONE;
        for brick in self.all().iter().filter(|brick| copies[*brick].is_ok()) {
            let mut list = self.brick(brick).open_directory(directory).await?;
            while let Some(names) = list.next_names().await? {
                if !names.is_empty() {
                    occupied = occupied.with(brick);
                    break;
                }
            }
        }
        if !occupied.iter().all(is_blamed) || !self.has_quorum(self.all().difference(occupied)) {
            return Err(Errno::NOTEMPTY);
        }
        ensure(self.has_quorum(self.up().difference(occupied)), Errno::NOTCONN)
    }

    async fn heal_entries_locked(&self, job: &HealJob<'_>) -> Result<HealOutcome> {
        let directory = job.gfid;
        let copies = job.with_lock(job.name_lock(b""), job.inspect()).await?;
        let sources = self.entry_sources(job, &copies)?;
        // A data count on a directory means that the granular index is incomplete. So may be the connected
        // bricks' indices while a brick is down.
        let is_full = !self.has_granular_entry_heal
            || job.is_partial()
            || !blamed(&copies, TransactionType::Data).is_empty();
        match self.heal_names(job, sources, is_full).await {
            // The new name of a renamed directory was visited before its old name. A second pass resolves
            // that.
            Err(Errno::AGAIN) => self.heal_names(job, sources, is_full).await?,
            outcome => outcome?,
        }
        // Flush first: a sink must not lose its new entries in a power failure once it is unblamed. A sink
        // that disconnects here fails the job later.
        let flush = |_| Request::FsyncDir(Fsync { gfid: directory, fd: ANONYMOUS_FD, ..Fsync::default() });
        self.call(job.members.difference(sources), &self.healer_caller(), &[], flush).await;
        let finish = async {
            let now = job.inspect().await?;
            if let Some(source) = sources.iter().max_by_key(|replica| now[*replica].mtime()) {
                job.set_times(job.members, &now[source].attributes).await;
            }
            let counters = [TransactionType::Entry, TransactionType::Data];
            let counters = if is_full { &counters } else { &counters[..1] };
            let mut xdata = Dict::default();
            if !job.is_partial() {
                xdata.push(PURGE_INDEX_KEY.as_bytes(), Value::Int(1));
            }
            job.undo_pending(&copies, counters, BrickSet::NONE, &xdata).await
        };
        job.with_lock(job.name_lock(b""), finish).await?;
        // Blame that a power cut brought back would condemn the names that the former sinks have gained since.
        job.flush_copies(DIRECTORY, sources).await;
        Ok(HealOutcome::DONE)
    }

    /// Heals all names of a directory if its copies list different ones. An interrupted operation leaves no mark if
    /// all bricks were connected. Does nothing while one is not.
    pub async fn heal_unmarked_names(&self, directory: Gfid) -> Result<()> {
        let Some(job) = self.start_heal_job(directory).ok().filter(|job| !job.is_partial()) else {
            return Ok(());
        };
        let mut sums = BTreeSet::new();
        for member in job.members.iter() {
            let Some(mut list) = optional(self.brick(member).open_directory(directory).await)? else {
                return Ok(());
            };
            let mut sum: u64 = 0;
            while let Some(names) = list.next_names().await? {
                let own =
                    names.iter().filter(|name| !name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes()));
                sum = own.fold(sum, |sum, name| sum.wrapping_add(FxBuildHasher.hash_one(name)));
            }
            sums.insert(sum);
        }
        match sums.len() > 1 {
            // A name that cannot be healed is reported by its migration.
            true => self.heal_names(&job, job.members, true).await.or_else(|_| job.check_connections()),
            false => Ok(()),
        }
    }

    /// Heals every name that any brick lists, or has in its granular index. A failure on one name does not
    /// stop the others.
    async fn heal_names(&self, job: &HealJob<'_>, sources: BrickSet, is_full: bool) -> Result<()> {
        let mut outcome = Ok(());
        // Sinks first: an inode that they must unlink may have another name on the sources.
        for member in job.members.difference(sources).iter().chain(sources.iter()) {
            let index = if is_full { None } else { self.granular_index(member, job.gfid).await? };
            if !is_full && index.is_none() {
                continue;
            }
            let mut list = self.brick(member).open_directory(index.unwrap_or(job.gfid)).await?;
            while let Some(names) = list.next_names().await? {
                let steps: Vec<_> =
                    names.into_iter().map(|name| self.heal_listed_names(job, member, index, name)).collect();
                outcome = self.throttled(steps, 1).await.into_iter().fold(outcome, Result::and);
            }
        }
        outcome
    }

    async fn heal_listed_names(
        &self,
        job: &HealJob<'_>,
        member: usize,
        index: Option<Gfid>,
        name: Vec<u8>,
    ) -> Result<()> {
        // A tombstone is needed until the whole directory is healed.
        if index.is_some() && self.is_tombstone(job.gfid, &name).await {
            return Ok(());
        }
        let heal = async {
            self.heal_name_locked(job, &name, None).await.map_err(|why| why.errno())?;
            // Remove the index entry under the lock, so that a later change of the name stays recorded.
            if let Some(index) = index {
                self.brick(member).remove_internal_entry(index, &name, false).await;
            }
            Ok(())
        };
        job.with_lock(job.name_lock(&name), heal).await
    }

    /// The gfid of a brick's granular index for `directory`, if the brick has one.
    pub(super) async fn granular_index(&self, member: usize, directory: Gfid) -> Result<Option<Gfid>> {
        let parent = self.brick(member).index_gfid(ENTRY_CHANGES_INDEX).await?;
        let name = Uuid::from_bytes(directory).to_string();
        let request = |_| Loc::Name(parent, name.as_bytes()).request(Dict::default());
        let one = BrickSet::one(member);
        match self.call(one, &self.healer_caller(), &[], request).await.into_best(one) {
            Ok(answer) => Ok(Some(self.decode_copy(&answer)?.attributes.gfid)),
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(errno),
        }
    }
}
