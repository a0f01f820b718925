//! Collects the evidence on a disputed name: under which other names the bricks have its inodes, and the votes on those.

use futures_util::future::join;
use gluster_format::Gfid;

use super::evidence::{Evidence, InodeEvidence};
use super::vote::{Vote, Voters, holders};
use super::{BrickCopy, HealJob};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::DIRECTORY;
use crate::locator::Dentry;
use crate::name_decision::{NAMES_MAX, Standing};
use crate::operation::Loc;
use crate::replicate::Replicate;

impl Replicate {
    /// Reads a name and its directory on all bricks.
    async fn read_vote(&self, job: &HealJob<'_>, name: &[u8]) -> (Vote, Result<(), Errno>) {
        let (parent, lookups) = join(job.inspect(), self.lookup_copies(Loc::Name(job.gfid, name))).await;
        let error =
            |brick: usize| lookups[brick].as_ref().err().copied().filter(|errno| *errno != Errno::NOENT);
        let sources = parent.as_ref().map_err(|errno| *errno).and_then(|parent| {
            job.members.iter().find_map(error).map_or_else(|| self.entry_sources(job, parent), Err)
        });
        let all = self.all();
        let data_bricks = self.data_bricks();
        let vote = Vote {
            voters: Voters { all, data_bricks, absent: job.absent, quorum: self.quorum },
            entry: (job.gfid, name.to_vec()),
            parent: parent.unwrap_or_else(|_| vec![BrickCopy::default(); all.len()]),
            sources: sources.unwrap_or_default(),
            lookups,
            tombstones: BrickSet::NONE,
        };
        (vote, sources.map(drop))
    }

    /// The vote on a name. Fails unless the sources of its directory are known, and each connected brick has answered.
    pub(super) async fn vote_on_name(&self, job: &HealJob<'_>, name: &[u8]) -> Result<Vote, Errno> {
        let (vote, outcome) = self.read_vote(job, name).await;
        outcome.map(|()| vote)
    }

    /// Examines the inodes that may lose the name of a `vote`.
    pub(super) async fn collect_evidence(
        &self,
        job: &HealJob<'_>,
        mut vote: Vote,
    ) -> Result<Evidence, Errno> {
        let winner = vote.claims()?.first().map(|(_, copy)| copy.attributes.gfid);
        let mut inodes: Vec<InodeEvidence> = Vec::new();
        for (brick, copy) in vote.entries() {
            let holders = vote.holders(copy);
            let may_lose = Some(copy.attributes.gfid) != winner
                || copy.kind() == DIRECTORY
                    && vote.voters.intersects_every_quorum(job.members.difference(holders));
            if may_lose && holders.iter().next() == Some(brick) {
                inodes.push(Box::pin(self.examine_inode(&vote, copy)).await?);
            }
        }
        let is_held =
            |it: &InodeEvidence| it.names.iter().any(|name| it.own_standing(name) == Standing::Held);
        for inode in
            inodes.iter_mut().filter(|it| !(it.names.is_empty() && it.parked.is_empty() || is_held(it)))
        {
            for name in inode.names.iter_mut().chain([&mut vote]) {
                name.tombstones = Box::pin(self.tombstones(&name.entry)).await;
            }
        }
        job.check_connections()?;
        Ok(Evidence { vote, inodes })
    }

    /// Reads the copies of an inode and, if bricks have it that lack the `disputed` name, its other names. Stops at
    /// the first name that it holds.
    async fn examine_inode(&self, disputed: &Vote, copy: &BrickCopy) -> Result<InodeEvidence, Errno> {
        let gfid = copy.attributes.gfid;
        let kind = copy.kind();
        let copies = self.lookup_copies(Loc::Inode(gfid)).await;
        let is_unknown =
            |brick: usize| copies[brick].as_ref().is_err_and(|it| ![Errno::NOENT, Errno::STALE].contains(it));
        let is_untraced = disputed.voters.all.difference(disputed.voters.absent).iter().any(is_unknown);
        let mut inode =
            InodeEvidence { gfid, kind, copies, parked: BrickSet::NONE, names: Vec::new(), is_untraced };
        let others = inode.linked().difference(disputed.holders(copy));
        if !others.is_empty() {
            for brick in others.iter().chain(disputed.holders(copy).iter()) {
                while let Some(entry) = self.next_name(&mut inode, disputed, brick).await {
                    let (vote, _) = self.read_vote(&self.start_heal_job(entry.0)?, &entry.1).await;
                    let standing = inode.own_standing(&vote);
                    inode.names.push(vote);
                    // A directory's best name is the one that most bricks have.
                    if standing == Standing::Held && kind != DIRECTORY {
                        return Ok(inode);
                    }
                }
            }
        }
        Ok(inode)
    }

    /// A name of the inode on `brick` that has not been examined. Notes a parked or untraced one in `inode`.
    async fn next_name(&self, inode: &mut InodeEvidence, disputed: &Vote, brick: usize) -> Option<Dentry> {
        let gfid = inode.gfid;
        let votes = || inode.names.iter().chain([disputed]);
        let known = votes().filter(|vote| holders(&vote.lookups, gfid).contains(brick)).count();
        let copy = inode.copies[brick].as_ref().ok()?;
        let links = if inode.kind == DIRECTORY { 1 } else { copy.attributes.nlink as usize };
        if known + usize::from(inode.parked.contains(brick)) >= links {
            return None;
        }
        let is_known = |entry: &Dentry| {
            votes().any(|vote| vote.entry == *entry)
                || self.is_anonymous_dir(entry.0) && inode.parked.contains(brick)
        };
        let found = self.brick(brick).locate(gfid, is_known).await;
        match found.filter(|entry| !is_known(entry) && inode.names.len() < NAMES_MAX) {
            Some((parent, _)) if self.is_anonymous_dir(parent) => {
                inode.parked = inode.parked.with(brick);
                Box::pin(self.next_name(inode, disputed, brick)).await
            }
            found => {
                inode.is_untraced |= found.is_none();
                found
            }
        }
    }

    /// Whether only an absent brick can tell if a name that no source has must be kept.
    pub(in crate::replicate) async fn is_undecided(&self, directory: Gfid, name: &[u8]) -> bool {
        let Some(job) = self.start_heal_job(directory).ok().filter(HealJob::is_partial) else {
            return false;
        };
        let Ok(vote) = self.vote_on_name(&job, name).await else { return true };
        self.collect_evidence(&job, vote)
            .await
            .and_then(|evidence| evidence.dispute(None).decide(true))
            .is_err()
    }
}
