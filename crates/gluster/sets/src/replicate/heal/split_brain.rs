//! Split-brain resolution, by an administrator's command or by `favorite-child-policy`.
//!
//! Resolving a data or metadata split-brain only rewrites the changelogs, so that the chosen brick is the
//! sole source. An ordinary heal does the rest, and may be interrupted like any other.

use std::time::Duration;

use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::{ALL_KINDS, BrickCopy, HealJob, HealOutcome};
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, FILE};
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::shard_names::BLOCK_SIZE;
use crate::{Errno, Result};

/// The delay between attempts to take the self-heal lock.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How an administrator chooses the copy to keep.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Resolution<'a> {
    /// `bigger-file`: keep the largest copy.
    BiggerFile,
    /// `latest-mtime`: keep the most recently modified copy.
    LatestMtime,
    /// `source-brick`: keep the copy on the brick whose `protocol/client` has this name.
    SourceBrick(&'a str),
}

/// Why a split-brain was not resolved. The messages are upstream's, which scripts match.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ResolveError {
    /// The inode is not in split-brain.
    #[error("File not in split-brain")]
    NotSplit,
    /// More than one copy has the largest size.
    #[error("No bigger file")]
    SameSize,
    /// More than one copy has the latest mtime.
    #[error("No difference in mtime")]
    SameMtime,
    /// A metadata split-brain cannot be resolved by size or mtime.
    #[error("Use source-brick option to heal metadata split-brain")]
    Metadata,
    /// The chosen brick is in another replica set, or is an arbiter.
    #[error("Invalid brick name")]
    Brick,
    /// A call to the bricks failed.
    #[error("{0:?}")]
    Failed(Errno),
}

impl ResolveError {
    pub(super) const fn errno(self) -> Errno {
        if let Self::Failed(errno) = self { errno } else { Errno::IO }
    }
}

impl From<Errno> for ResolveError {
    fn from(errno: Errno) -> Self {
        Self::Failed(errno)
    }
}

/// The values of `favorite-child-policy`: the criterion that resolves a split-brain automatically.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum FavoriteChild {
    Size,
    Ctime,
    Mtime,
    Majority,
}

/// The candidate copies in a split-brain, with their replica indices.
type Copies<'a> = [(usize, &'a BrickCopy)];

fn greatest<K: Ord>(copies: &Copies<'_>, key: impl Fn(&BrickCopy) -> K) -> BrickSet {
    let most = copies.iter().map(|(_, copy)| key(copy)).max();
    copies.iter().filter(|(_, copy)| Some(key(copy)) == most).map(|(place, _)| *place).collect()
}

/// Whether a copy is the empty file that a healer created on a new brick. A file that an application
/// truncated differs in that it blames the bricks that missed the truncation.
fn is_placeholder(seen: &[BrickCopy], place: usize) -> bool {
    let mut others = (0..seen.len()).filter(|other| *other != place);
    seen[place].attributes.size == 0
        && seen.iter().any(|other| other.attributes.size > 0)
        && others.all(|other| !seen[place].blames(other, TransactionType::Data))
}

fn only(members: BrickSet) -> Option<usize> {
    if members.len() == 1 { members.iter().next() } else { None }
}

impl FavoriteChild {
    pub fn named(name: &str) -> Option<Self> {
        let at =
            ["size", "ctime", "mtime", "majority"].iter().position(|it| it.eq_ignore_ascii_case(name))?;
        Some([Self::Size, Self::Ctime, Self::Mtime, Self::Majority][at])
    }

    /// Picks the copy to keep in a set of `replicas` bricks, if the policy gives a result
    /// (`afr_sh_get_fav_by_policy`).
    fn choose(self, copies: &Copies<'_>, replicas: usize) -> Option<usize> {
        match self {
            Self::Size if copies.iter().any(|(_, copy)| copy.kind() == DIRECTORY) => None,
            Self::Size => only(greatest(copies, |copy| copy.attributes.size)),
            Self::Ctime => {
                greatest(copies, |copy| (copy.attributes.ctime, copy.attributes.ctime_nsec)).iter().next()
            }
            Self::Mtime => greatest(copies, BrickCopy::mtime).iter().next(),
            Self::Majority => {
                let key =
                    |copy: &BrickCopy| (copy.attributes.gfid, copy.attributes.size, copy.attributes.mtime);
                let votes =
                    |copy: &BrickCopy| copies.iter().filter(|(_, other)| key(other) == key(copy)).count();
                copies.iter().find(|(_, copy)| 2 * votes(copy) > replicas).map(|(place, _)| *place)
            }
        }
    }
}

impl Replicate {
    /// The replica index of the brick whose `protocol/client` has this name.
    pub fn replica_named(&self, name: &[u8]) -> Option<usize> {
        self.self_heal.children.iter().position(|child| child.as_bytes() == name)
    }

    /// Chooses the copy to keep, by `resolution` if given, and otherwise by `favorite-child-policy`.
    pub(super) fn choose_copy(
        &self,
        copies: &Copies<'_>,
        resolution: Option<Resolution<'_>>,
    ) -> Result<usize, ResolveError> {
        let mut copies = copies.to_vec();
        copies.retain(|(place, copy)| copy.kind() != FILE || self.data_bricks().contains(*place));
        match resolution {
            Some(Resolution::BiggerFile) => {
                only(greatest(&copies, |copy| copy.attributes.size)).ok_or(ResolveError::SameSize)
            }
            Some(Resolution::LatestMtime) => {
                only(greatest(&copies, BrickCopy::mtime)).ok_or(ResolveError::SameMtime)
            }
            Some(Resolution::SourceBrick(name)) => self
                .replica_named(name.as_bytes())
                .filter(|member| copies.iter().any(|(place, _)| place == member))
                .ok_or(ResolveError::Brick),
            None => {
                let policy = self.self_heal.options.favorite_child.ok_or(Errno::IO)?;
                policy.choose(&copies, self.replica_count()).ok_or(Errno::IO.into())
            }
        }
    }

    /// Which of data and metadata are in split-brain.
    pub(super) fn split_brain_kinds(&self, job: &HealJob<'_>, seen: &[BrickCopy]) -> Vec<TransactionType> {
        let data = seen[0].kind() == FILE && job.data().sources(seen).is_empty();
        let metadata = job.metadata().sources(seen).is_empty();
        let split = [data.then_some(TransactionType::Data), metadata.then_some(TransactionType::Metadata)];
        split.into_iter().flatten().collect()
    }

    /// Makes one brick the source for whatever is in split-brain. All bricks must be connected.
    pub(super) async fn elect_source(
        &self,
        job: &HealJob<'_>,
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), ResolveError> {
        if job.is_partial() {
            return Err(Errno::NOTCONN.into());
        }
        let elect = async { Ok(self.elect_source_locked(job, resolution).await) };
        let without_writers = job.with_lock(job.range_lock(0, 0), elect);
        job.with_lock(job.healers_lock(), without_writers).await?
    }

    async fn elect_source_locked(
        &self,
        job: &HealJob<'_>,
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), ResolveError> {
        let mut seen = job.inspect().await?;
        let counters = self.split_brain_kinds(job, &seen);
        if counters.is_empty() {
            return Err(ResolveError::NotSplit);
        }
        let is_by_contents = matches!(resolution, Some(Resolution::BiggerFile | Resolution::LatestMtime));
        if counters.contains(&TransactionType::Metadata) && is_by_contents {
            return Err(ResolveError::Metadata);
        }
        // All choices come before the first change, so that a refusal has no effect.
        let mut choices = Vec::new();
        for counter in counters {
            let mut copies: Vec<(usize, &BrickCopy)> = seen.iter().enumerate().collect();
            copies.retain(|(place, _)| counter != TransactionType::Data || !is_placeholder(&seen, *place));
            choices.push((counter, self.choose_copy(&copies, resolution)?));
        }
        for (counter, source) in choices {
            // Blame the sinks before clearing the source's blame, so that no other brick ever looks like the
            // source.
            job.blame_sinks(&mut seen, counter, self.all().difference(BrickSet::one(source))).await?;
            for (member, seen) in seen.iter().enumerate() {
                let by = seen.pending(source)[counter as usize].wrapping_neg();
                self.add_blame(member, job.gfid, &[counter], by, BrickSet::one(source)).await?;
                // A sink's unfinished transactions are given up with its copy.
                if member != source && seen.dirty[counter as usize] != 0 {
                    job.clear_dirty(member, counter, seen.dirty[counter as usize]).await?;
                }
            }
            let gfid = Uuid::from_bytes(job.gfid);
            let source = &self.self_heal.children[source];
            tracing::warn!(%gfid, ?counter, %source, "split-brain resolved: the other copies are overwritten");
        }
        Ok(())
    }

    /// Resolves an inode's split-brain and heals it. A directory's entries are merged.
    pub async fn resolve_split_brain(
        &self,
        gfid: Gfid,
        resolution: Resolution<'_>,
    ) -> Result<(), ResolveError> {
        let elected = self.elect_source(&self.start_heal_job(gfid)?, Some(resolution)).await;
        if !matches!(elected, Ok(()) | Err(ResolveError::NotSplit)) {
            return elected;
        }
        // Without a split-brain the changelogs would pick the source, which may not be the one that the
        // administrator chose.
        let was_split =
            elected != Err(ResolveError::NotSplit) || self.split_brain_status(gfid).await?.is_some();
        match (elected, self.heal_with_retry(gfid, [was_split, was_split, true]).await) {
            (Ok(()), Ok(_)) | (Err(ResolveError::NotSplit), Ok(HealOutcome::Done { .. })) => Ok(()),
            (Err(why), Ok(_)) => Err(why),
            (_, Err(errno)) => Err(errno.into()),
        }
    }

    /// Heals an inode, waiting for any other healer that is working on it.
    async fn heal_with_retry(&self, gfid: Gfid, kinds: [bool; 3]) -> Result<HealOutcome> {
        // Retry only for files, whose heal takes long. Entry heal may keep failing with EAGAIN until another
        // directory is healed.
        let mut outcome = self.heal_inode(gfid, kinds).await;
        while outcome == Err(Errno::AGAIN) && self.identify(Loc::Inode(gfid)).await?.1 == FILE {
            let _ = self.transport.sleep(RETRY_DELAY).await;
            outcome = self.heal_inode(gfid, kinds).await;
        }
        outcome
    }

    /// The gfid and file type at a location, regardless of changelogs. Fails with EIO if the bricks disagree.
    pub async fn identify(&self, place: Loc<'_>) -> Result<(Gfid, u32)> {
        let replies = self.lookup_copies(place).await;
        let mut found = replies.iter().flatten().map(|seen| (seen.attributes.gfid, seen.kind()));
        let Some(first) = found.next() else {
            let errors = replies.iter().filter_map(|reply| reply.as_ref().err().copied());
            return Err(errors.reduce(Errno::higher).unwrap_or(Errno::NOTCONN));
        };
        if found.all(|other| other == first) { Ok(first) } else { Err(Errno::IO) }
    }

    /// The gfid and file type at a path from the volume's root. Fails with EIO if the bricks disagree on any
    /// component.
    pub async fn identify_path(&self, path: &[u8]) -> Result<(Gfid, u32)> {
        let mut found = (ROOT, DIRECTORY);
        for name in path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")) {
            found = self.identify(Loc::Name(found.0, name)).await?;
        }
        Ok(found)
    }

    /// The first `count` names in a directory that belong to different inodes on the bricks.
    pub async fn disputed_names(&self, directory: Gfid, count: usize) -> Result<Vec<Vec<u8>>> {
        let mut disputed = Vec::new();
        // Of two bricks that disagree about a name, both have it.
        for brick in self.up().iter().skip(1) {
            let mut list = self.brick(brick).open_directory(directory).await?;
            while disputed.len() < count
                && let Some(names) = list.next_names().await?
            {
                for name in names {
                    let is_disputed = self.identify(Loc::Name(directory, &name)).await == Err(Errno::IO);
                    if is_disputed && !disputed.contains(&name) {
                        disputed.push(name);
                    }
                }
            }
        }
        disputed.truncate(count);
        Ok(disputed)
    }

    /// Whether some brick has the file as the first block of a sharded one.
    pub async fn is_sharded(&self, gfid: Gfid) -> bool {
        let copies = self.lookup_copies(Loc::Inode(gfid)).await;
        copies.iter().flatten().any(|copy| copy.xattrs.contains_key(BLOCK_SIZE.as_bytes()))
    }

    /// Resolves a name that has different gfids or types on the bricks, and heals the inode that keeps it.
    pub async fn resolve_name(
        &self,
        directory: Gfid,
        name: &[u8],
        resolution: Resolution<'_>,
    ) -> Result<(), ResolveError> {
        self.heal_name_by(&self.start_heal_job(directory)?, name, Some(resolution)).await?;
        let (gfid, _) = self.identify(Loc::Name(directory, name)).await?;
        // The changelogs now name the source, so if this heal fails the self-heal daemon finishes it.
        let _ = self.heal_with_retry(gfid, ALL_KINDS).await;
        Ok(())
    }
}
