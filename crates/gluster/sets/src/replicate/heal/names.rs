//! Name heal: collects the evidence on a name, has it decided, and applies the plan.

use gluster_format::{Gfid, ROOT};

use super::sink_entries::Loser;
use super::vote::{Claim, Vote, holders, with_gfid};
use super::{ANONYMOUS_INODE_DIR_PREFIX, HealJob, Resolution, ResolveError};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::DIRECTORY;
use crate::locator::Dentry;
use crate::name_decision::Plan;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;

/// The longest chain of names that wait for each other's heal.
const CHAIN_MAX: usize = 4;

impl Replicate {
    /// Makes the bricks agree on one directory entry.
    ///
    /// # Errors
    /// EIO in a gfid or type split-brain; ENOTCONN if a required brick is down; EAGAIN if another name must
    /// be healed first.
    pub async fn heal_name(&self, directory: Gfid, name: &[u8]) -> Result<(), Errno> {
        self.heal_name_by(&self.start_heal_job(directory)?, name, None).await.map_err(ResolveError::errno)
    }

    /// Runs `assign`, which gives `gfid` to a name that has none. If only sinks of the directory have the name, the others get
    /// it at once, because with a gfid it would pass for one that a client has removed.
    pub async fn adopt_name(
        &self,
        (directory, name): (Gfid, &[u8]),
        gfid: Gfid,
        assign: impl Future<Output = ()>,
    ) -> Result<(), Errno> {
        let job = self.start_heal_job(directory)?;
        let adopt = async {
            assign.await;
            let vote = self.vote_on_name(&job, name).await?;
            let Some((source, copy)) = vote.entries().find(|(_, copy)| copy.attributes.gfid == gfid) else {
                return Ok(());
            };
            if !vote.holders(copy).intersection(vote.sources).is_empty() {
                return Ok(());
            }
            for sink in job.members.iter() {
                if matches!(vote.lookups[sink], Err(Errno::NOENT)) {
                    self.create_entry(&job, sink, source, (directory, name), copy).await?;
                }
            }
            Ok(())
        };
        job.with_lock(job.name_lock(name), adopt).await
    }

    /// Heals names that the caller has already locked on `members`. Failures are ignored.
    pub(in crate::replicate) async fn heal_locked_names(&self, members: BrickSet, names: &[(Gfid, &[u8])]) {
        let locked: Vec<Dentry> = names.iter().map(|(directory, name)| (*directory, name.to_vec())).collect();
        for (directory, name) in names {
            if let Some(job) = self.start_heal_job(*directory).ok().filter(|job| job.members == members) {
                // If the heal fails, the directory's changelog decides later.
                let _ = self.heal_name_locked(&job.with_locked_names(locked.clone()), name, None).await;
            }
        }
    }

    /// Locks and heals one name. A `resolution` decides a gfid split-brain.
    pub(super) async fn heal_name_by(
        &self,
        job: &HealJob<'_>,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), ResolveError> {
        let heal = async { Ok(self.heal_name_locked(job, name, resolution).await) };
        job.with_lock(job.name_lock(name), heal).await?
    }

    pub(super) async fn heal_name_locked(
        &self,
        job: &HealJob<'_>,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), ResolveError> {
        if job.gfid == ROOT && name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes()) {
            return Ok(());
        }
        let (mut vote, mut plan) =
            self.plan_name_heal(job, name, resolution, job.locked_names().len() < CHAIN_MAX).await?;
        if !plan.first.is_empty() {
            for other in plan.first.iter().filter(|other| !job.locked_names().contains(other)) {
                Box::pin(self.heal_first(job, &vote.entry, other)).await?;
            }
            (vote, plan) = Box::pin(self.plan_name_heal(job, name, resolution, false)).await?;
        }
        self.apply_name_plan(job, &vote, &plan).await?;
        // An administrator has given the other copies up.
        if resolution.is_some() {
            for (sink, loser) in vote.entries() {
                if Some(loser.attributes.gfid) != plan.winner && loser.kind() != DIRECTORY {
                    self.unpark(sink, loser).await;
                }
            }
        }
        Ok(())
    }

    async fn plan_name_heal(
        &self,
        job: &HealJob<'_>,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
        may_defer: bool,
    ) -> Result<(Vote, Plan), ResolveError> {
        let vote = self.vote_on_name(job, name).await?;
        if resolution.is_some() {
            let winner = self.elect_inode(&vote, &vote.choices()?, resolution).await?;
            return Ok((vote, Plan { winner, ..Plan::default() }));
        }
        let evidence = self.collect_evidence(job, vote).await?;
        let incumbent = self.elect_inode(&evidence.vote, &evidence.claims()?, None).await?;
        let plan = evidence.dispute(incumbent).decide(may_defer)?;
        Ok((evidence.vote, plan))
    }

    /// Heals the `other` name of an inode while the `disputed` one is locked. Fails with EAGAIN if it is locked too,
    /// because waiting could deadlock.
    async fn heal_first(&self, job: &HealJob<'_>, disputed: &Dentry, other: &Dentry) -> Result<(), Errno> {
        let locked = job.locked_names().iter().chain([disputed]).cloned().collect();
        let nested = self.start_heal_job(other.0)?.with_locked_names(locked);
        job.check_connections()?;
        let held = self.try_lock(job.members, nested.name_lock(&other.1)).await?;
        // If this fails, the next decision does not count on that name.
        let _ = self.heal_name_locked(&nested, &other.1, None).await;
        self.unlock(held);
        Ok(())
    }

    async fn apply_name_plan(&self, job: &HealJob<'_>, vote: &Vote, plan: &Plan) -> Result<(), Errno> {
        let wanted = vote
            .entries()
            .filter(|(_, copy)| Some(copy.attributes.gfid) == plan.winner)
            .min_by_key(|(brick, _)| !vote.sources.contains(*brick));
        let have = plan.winner.map_or(BrickSet::NONE, |winner| holders(&vote.lookups, winner));
        for sink in job.members.difference(have).iter() {
            let old = vote.lookups[sink].as_ref().ok();
            // A file without a gfid may have been put on the brick by hand; a client's lookup will assign
            // one. A healer's half-made copy differs in that it blames itself.
            let is_foreign = with_gfid(&vote.lookups[sink]).is_none()
                && old.is_some_and(|old| !old.blames(sink, TransactionType::Metadata));
            // No client has seen it, so none has removed it. Only an empty one can be the remnant of a create.
            let has_contents = old.is_some_and(|old| old.kind() != DIRECTORY && old.attributes.size > 0);
            if !(is_foreign && wanted.is_none() && (has_contents || vote.sources.contains(sink))) {
                let old = old
                    .map(|copy| Loser { copy, is_discarded: plan.discarded.contains(&copy.attributes.gfid) });
                self.replace_entry(job, sink, &vote.entry.1, old, wanted).await?;
            }
        }
        Ok(())
    }

    /// The inode that wins a vote, if any has a claim. Reports a split-brain.
    pub(super) async fn elect_inode(
        &self,
        vote: &Vote,
        claims: &[Claim<'_>],
        resolution: Option<Resolution<'_>>,
    ) -> Result<Option<Gfid>, ResolveError> {
        let source = self.choose_claim(vote, claims, resolution);
        if source.is_err() {
            self.report_split_brain(vote.entry.0, &vote.entry.1).await;
        }
        Ok(source?.and_then(|source| with_gfid(&vote.lookups[source])).map(|copy| copy.attributes.gfid))
    }

    fn choose_claim(
        &self,
        vote: &Vote,
        claims: &[Claim<'_>],
        resolution: Option<Resolution<'_>>,
    ) -> Result<Option<usize>, ResolveError> {
        if resolution.is_none() && vote.has_foreign_type() {
            return Err(Errno::IO.into());
        }
        let Some(&(first, copy)) = claims.first() else { return Ok(None) };
        if claims.iter().all(|(_, other)| other.attributes.gfid == copy.attributes.gfid) {
            return Ok(Some(first));
        }
        if !vote.voters.absent.is_empty() {
            return Err(Errno::NOTCONN.into());
        }
        // Under majority quorum every source has every acknowledged name. If sources disagree, none of these
        // names was acknowledged.
        let is_unacknowledged = vote.voters.intersects_every_quorum(vote.voters.all)
            && !self.heal_direction(&vote.parent, TransactionType::Entry).sources.is_empty();
        // A client died while it replaced a link file. Either will do, because lookups repair a stale one.
        let are_link_files = claims.iter().all(|(_, other)| other.is_empty_link_file());
        if (is_unacknowledged || are_link_files) && resolution.is_none() {
            return Ok(Some(first));
        }
        // Sizes and times must not decide between a file and a directory tree.
        let is_same_type = claims.iter().all(|(_, other)| other.kind() == copy.kind());
        if !is_same_type && !matches!(resolution, Some(Resolution::SourceBrick(_))) {
            return Err(Errno::IO.into());
        }
        self.choose_copy(claims, resolution).map(Some)
    }
}
