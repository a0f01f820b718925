//! Name heal. A name that no source has is removed, and one that any source has is created on the other bricks.

use futures_util::future::join;
use gluster_format::{Gfid, ROOT};

use super::{ANONYMOUS_INODE_DIR_PREFIX, BrickCopy, HealJob, NameHeal, Resolution, ResolveError};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, FILE};
use crate::replicate::{Loc, TransactionType};
use crate::shard_names::SHARD_DIRECTORY;

/// The copy in a lookup result, unless the brick crashed before it gave the name a gfid.
pub(super) fn with_gfid(reply: &Result<BrickCopy, Errno>) -> Option<&BrickCopy> {
    reply.as_ref().ok().filter(|seen| seen.attributes.gfid != Gfid::default())
}

/// The bricks on which the looked-up name refers to `inode`.
pub(super) fn holders(lookups: &[Result<BrickCopy, Errno>], inode: &BrickCopy) -> BrickSet {
    (0..lookups.len())
        .filter(|replica| {
            lookups[*replica].as_ref().is_ok_and(|seen| seen.attributes.gfid == inode.attributes.gfid)
        })
        .collect()
}

impl NameHeal<'_> {
    /// Makes the bricks agree on one directory entry.
    ///
    /// # Errors
    /// EIO in a gfid or type split-brain; ENOTCONN if a required brick is down; EAGAIN if another name must
    /// be healed first.
    pub async fn heal_name(self, directory: Gfid, name: &[u8]) -> Result<(), Errno> {
        self.heal_name_by(&self.healer.start_job(directory)?, name, None).await.map_err(ResolveError::errno)
    }

    /// Heals names that the caller has already locked on `members`. Failures are ignored.
    pub(in crate::replicate) async fn heal_locked_names(self, members: BrickSet, names: &[(Gfid, &[u8])]) {
        for (directory, name) in names {
            if let Some(job) = self.healer.start_job(*directory).ok().filter(|job| job.members == members) {
                // If the heal fails, the directory's changelog decides later.
                let _ = self.heal_name_locked(&job, name, None).await;
            }
        }
    }

    /// Locks and heals one name. A `resolution` decides a gfid split-brain.
    pub(super) async fn heal_name_by(
        self,
        job: &HealJob<'_>,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), ResolveError> {
        let heal = async { Ok(self.heal_name_locked(job, name, resolution).await) };
        job.with_lock(job.name_lock(name), heal).await?
    }

    pub(super) async fn heal_name_locked(
        self,
        job: &HealJob<'_>,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), ResolveError> {
        let directory = job.gfid;
        if directory == ROOT && name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes()) {
            return Ok(());
        }
        let (parent, lookups) =
            join(job.inspect(), self.healer.lookup_copies(Loc::Name(directory, name))).await;
        let parent = parent?;
        let error =
            |replica: usize| lookups[replica].as_ref().err().copied().filter(|errno| *errno != Errno::NOENT);
        if let Some(errno) = job.members.iter().find_map(error) {
            return Err(errno.into());
        }
        if resolution.is_none() && self.has_foreign_type(self.entry_sources(job, &parent)?, &lookups) {
            self.set.split_brain().report(directory, name).await;
            return Err(Errno::IO.into());
        }
        let found = |replica: usize| with_gfid(&lookups[replica]);
        let mut copies = self.claims(job, &parent, &lookups, resolution.is_some())?;
        if self.undo_partial_directory_rename(job, name, &lookups, &mut copies).await?
            || self.save_last_names(job, &parent, name, &lookups, &mut copies).await?
        {
            return Box::pin(self.heal_name_locked(job, name, resolution)).await;
        }
        let source = match self.name_source(job, &parent, &copies, resolution) {
            Ok(source) => source,
            Err(why) => {
                self.set.split_brain().report(directory, name).await;
                return Err(why);
            }
        };
        let wanted = source.and_then(found);
        let have = wanted.map_or(BrickSet::NONE, |wanted| holders(&lookups, wanted));
        for sink in job.members.difference(have).iter() {
            if let Some(old) = found(sink)
                && Box::pin(self.may_be_last_name(sink, old.attributes.gfid)).await
            {
                return Err(Errno::NOTCONN.into());
            }
            if let Some(old) = found(sink).filter(|_| job.is_partial())
                && Box::pin(self.complete_rename(job, sink, name, old.attributes.gfid)).await?
            {
                self.replace_entry(job, sink, name, None, source.zip(wanted)).await?;
                continue;
            }
            // A file without a gfid may have been put on the brick by hand; a client's lookup will assign
            // one. A healer's half-made copy differs in that it blames itself.
            let old = lookups[sink].as_ref().ok();
            let is_foreign =
                found(sink).is_none() && old.is_some_and(|old| !old.blames(sink, TransactionType::Metadata));
            if !(is_foreign && wanted.is_none() && self.entry_sources(job, &parent)?.contains(sink)) {
                self.replace_entry(job, sink, name, old, source.zip(wanted)).await?;
            }
            if let Some(loser) = found(sink).filter(|old| resolution.is_some() && old.kind() != DIRECTORY) {
                self.unpark(sink, loser).await;
            }
        }
        Ok(())
    }

    /// Whether a source has an entry without a gfid, whose type differs from that on another source. With overlapping
    /// quorums such an entry was never acknowledged, and counts as the remains of an interrupted creation.
    fn has_foreign_type(self, sources: BrickSet, lookups: &[Result<BrickCopy, Errno>]) -> bool {
        let entries = || sources.iter().filter_map(|source| lookups[source].as_ref().ok());
        let mut foreign = entries().filter(|entry| entry.attributes.gfid == Gfid::default());
        !self.set.intersects_every_quorum(self.set.all())
            && foreign.any(|entry| entries().any(|other| other.kind() != entry.kind()))
    }

    /// Returns the candidates when self-heal decides which inode a directory entry should refer to: each is a
    /// replica index and the inode that this brick has under the name. Normally only bricks that are heal
    /// sources for the parent directory count.
    pub(super) fn claims<'a>(
        self,
        job: &HealJob<'_>,
        parent: &[BrickCopy],
        lookups: &'a [Result<BrickCopy, Errno>],
        is_chosen: bool,
    ) -> Result<Vec<(usize, &'a BrickCopy)>, Errno> {
        let sources = self.entry_sources(job, parent)?;
        let mut copies: Vec<_> =
            job.members.iter().filter_map(|replica| Some((replica, with_gfid(&lookups[replica])?))).collect();
        // If a majority still has the name, no removal was acknowledged. The source lost it in a power
        // failure or an interrupted transaction.
        let has_majority = |members: BrickSet| {
            self.set.intersects_every_quorum(members) && 2 * members.len() > self.set.replica_count()
        };
        // A copy that blames all sources was changed while they were down, so they may have lost the name in
        // a crash.
        let is_ahead = |copy: &BrickCopy| {
            holders(lookups, copy).intersection(sources).is_empty()
                && sources.iter().all(|source| {
                    copy.blames(source, TransactionType::Data) || copy.blames(source, TransactionType::Entry)
                })
        };
        // Under `auto` quorum the first of two bricks serves clients alone, so they may be using an inode that
        // the source has lost, before it blames the source. If a healer made the sink's directory, which then
        // blames itself, its names are not left over from an earlier quorum setting either.
        let is_in_use = |copy: &BrickCopy, have: BrickSet| {
            self.set.has_quorum(have)
                && (copy.kind() != FILE
                    || have.iter().all(|replica| !copy.blames(replica, TransactionType::Data)))
                && copies.iter().all(|(replica, _)| !sources.contains(*replica))
                && have.iter().all(|replica| parent[replica].blames(replica, TransactionType::Entry))
        };
        let prevails = |copy| {
            let have = holders(lookups, copy);
            has_majority(have)
                || self.set.intersects_every_quorum(have) && (is_ahead(copy) || is_in_use(copy, have))
        };
        if !is_chosen && let Some(copy) = copies.iter().find(|(_, copy)| prevails(copy)) {
            return Ok(vec![*copy]);
        }
        let may_have_majority = |(_, copy): &(usize, &BrickCopy)| {
            is_ahead(copy) && has_majority(holders(lookups, copy).union(job.absent))
        };
        if copies.iter().any(may_have_majority) {
            return Err(Errno::NOTCONN);
        }
        // A name that only the arbiter has would bring back a file without its data. So would the
        // directory of the shards, which would make files unreadable that are otherwise intact.
        let is_hollow = |copy: &BrickCopy| {
            (copy.kind() == FILE || copy.attributes.gfid == SHARD_DIRECTORY.gfid)
                && holders(lookups, copy).intersection(self.set.data_bricks()).is_empty()
        };
        let is_unmarked = !job.is_partial() && !sources.intersection(self.set.data_bricks()).is_empty();
        copies.retain(|(replica, copy)| sources.contains(*replica) && !(is_unmarked && is_hollow(copy)));
        // A brick that has quorum by itself may have acknowledged an fsync, before the other lost the name in a power cut.
        // It has also served alone if only it has had the pre-op of an interrupted change.
        let was_used_alone = |replica: usize, copy: &BrickCopy| {
            let alone = BrickSet::one(replica);
            let unblamed = self.set.all().iter().filter(|brick| !copy.blames(*brick, TransactionType::Data));
            let dirty = self
                .set
                .all()
                .iter()
                .filter(|brick| parent[*brick].dirty[TransactionType::Entry as usize] != 0);
            self.set.has_quorum(alone) && (unblamed.eq([replica]) || dirty.eq([replica]))
        };
        // Among unacknowledged names the first prevails. An application has used a file that has contents.
        copies.sort_by_key(|(replica, copy)| (!was_used_alone(*replica, copy), copy.attributes.size == 0));
        Ok(copies)
    }

    /// Moves a directory back to its old name if an interrupted rename gave it `name` on too few bricks,
    /// since a directory cannot have two names. Returns whether it moved one back. If the old name is taken,
    /// the directory is removed from `copies`, the candidates for `name`.
    async fn undo_partial_directory_rename(
        self,
        job: &HealJob<'_>,
        name: &[u8],
        lookups: &[Result<BrickCopy, Errno>],
        copies: &mut Vec<(usize, &BrickCopy)>,
    ) -> Result<bool, Errno> {
        for (member, copy) in copies.clone().into_iter().filter(|(_, copy)| copy.kind() == DIRECTORY) {
            let gfid = copy.attributes.gfid;
            let Some(home) =
                Box::pin(self.entry_by_quorum(job.members.difference(holders(lookups, copy)), gfid)).await
            else {
                continue;
            };
            if Box::pin(self.try_move_name(job, member, gfid, (job.gfid, name), (home.0, &home.1), &home))
                .await?
            {
                return Ok(true);
            }
            copies.retain(|(other, _)| *other != member);
        }
        Ok(false)
    }

    /// Chooses which of the sources' `copies` keeps the name. Returns `None` if no source has the name.
    fn name_source(
        self,
        job: &HealJob<'_>,
        parent: &[BrickCopy],
        copies: &[(usize, &BrickCopy)],
        resolution: Option<Resolution<'_>>,
    ) -> Result<Option<usize>, ResolveError> {
        let Some(&(first, copy)) = copies.first() else { return Ok(None) };
        if copies.iter().all(|(_, other)| other.attributes.gfid == copy.attributes.gfid) {
            return Ok(Some(first));
        }
        if job.is_partial() {
            return Err(Errno::NOTCONN.into());
        }
        // Under majority quorum every source has every acknowledged name. If sources disagree, none of these
        // names was acknowledged.
        let is_unacknowledged = 2 * self.set.quorum_count() > self.set.replica_count()
            && !self.healer.direction(parent, TransactionType::Entry).sources.is_empty();
        // A client died while it replaced a link file. Either will do, because lookups repair a stale one.
        let are_link_files = copies.iter().all(|(_, other)| other.is_empty_link_file());
        if (is_unacknowledged || are_link_files) && resolution.is_none() {
            return Ok(Some(first));
        }
        // Sizes and times must not decide between a file and a directory tree.
        let is_same_type = copies.iter().all(|(_, other)| other.kind() == copy.kind());
        if !is_same_type && !matches!(resolution, Some(Resolution::SourceBrick(_))) {
            return Err(Errno::IO.into());
        }
        self.set.split_brain().choose_copy(copies, resolution).map(Some)
    }
}
