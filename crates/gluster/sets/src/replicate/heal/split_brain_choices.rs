//! The virtual xattrs `replica.split-brain-*`, with which an administrator inspects and resolves a
//! split-brain from a mount.

use std::collections::BTreeMap;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use super::{Resolution, ResolveError};
use crate::errno::ensure;
use crate::inode::FILE;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::{Errno, Result};

/// How long a `replica.split-brain-choice` lasts by default (`AFR_DEFAULT_SPB_CHOICE_TIMEOUT`).
const CHOICE_TIMEOUT: Duration = Duration::from_secs(300);

/// The replicas that the administrator has chosen to read from.
#[derive(Debug, Default)]
pub(super) struct SplitBrainChoices(Mutex<Choices>);

#[derive(Debug, Default)]
struct Choices {
    /// For each inode, the replica to read from and when the choice expires.
    by_inode: BTreeMap<Gfid, (usize, Duration)>,
    /// `replica.split-brain-choice-timeout`, if it has been set.
    timeout: Option<Duration>,
}

impl SplitBrainChoices {
    /// Sets or clears an inode's choice, and drops all expired ones.
    fn choose(&self, gfid: Gfid, replica: Option<usize>, now: Duration) {
        let choices = &mut self.0.lock();
        let until = now + choices.timeout.unwrap_or(CHOICE_TIMEOUT);
        choices.by_inode.retain(|other, (_, until)| *other != gfid && now < *until);
        choices.by_inode.extend(replica.map(|replica| (gfid, (replica, until))));
    }
}

impl Replicate {
    /// The attributes of one copy of an inode in split-brain; EIO for any other inode. The kernel needs them
    /// for its permission check before it passes on a request for `replica.split-brain-status`.
    pub async fn split_brain_attributes(&self, gfid: Gfid) -> Result<Iatt> {
        let found = self.lookup(&Caller::default(), Loc::Inode(gfid)).await?;
        ensure(found.readable.is_split_brain() && found.is_from_all, Errno::IO)?;
        Ok(found.attributes)
    }

    /// The value of `replica.split-brain-choice`, unless it has expired.
    pub fn split_brain_choice(&self, gfid: &Gfid) -> Option<usize> {
        let choice = self.self_heal.choices.0.lock().by_inode.get(gfid).copied();
        choice.filter(|(_, until)| self.clock() < *until).map(|(member, _)| member)
    }

    /// Whether the data and the metadata are in split-brain, in that order. Fails with EAGAIN unless all
    /// bricks reply.
    async fn split_brain_of(&self, gfid: Gfid) -> Result<[bool; 2]> {
        let job = self.start_heal_job(gfid).ok().filter(|job| !job.is_partial()).ok_or(Errno::AGAIN)?;
        let seen = job.inspect().await.map_err(|_| Errno::AGAIN)?;
        let is_split = |counter| self.heal_direction(&seen, counter).sources.is_empty();
        Ok([seen[0].kind() == FILE && is_split(TransactionType::Data), is_split(TransactionType::Metadata)])
    }

    /// For an inode in split-brain, whether that concerns its data and its metadata, and the bricks to choose from.
    pub async fn split_brain_status(&self, gfid: Gfid) -> Result<Option<([bool; 2], &[String])>> {
        let split = self.split_brain_of(gfid).await?;
        Ok(split.contains(&true).then_some((split, &self.self_heal.children)))
    }

    /// Makes reads of an inode in split-brain use `brick`; `none` clears the choice. Fails with EINVAL for an
    /// unknown brick or an inode that is not in split-brain.
    pub async fn set_split_brain_choice(&self, gfid: Gfid, brick: &[u8]) -> Result<()> {
        let member = self.replica_named(brick);
        if member.is_none() && brick != b"none" || !self.split_brain_of(gfid).await?.contains(&true) {
            return Err(Errno::INVAL);
        }
        self.self_heal.choices.choose(gfid, member, self.clock());
        Ok(())
    }

    /// Sets how long later split-brain choices last (`replica.split-brain-choice-timeout`).
    pub fn set_split_brain_choice_timeout(&self, timeout: Duration) {
        self.self_heal.choices.0.lock().timeout = Some(timeout);
    }

    /// Resolves a split-brain with `brick` as the source (`replica.split-brain-heal-finalize`). Fails with
    /// EINVAL if that brick cannot be the source.
    pub async fn finalize_split_brain(&self, gfid: Gfid, brick: &[u8]) -> Result<()> {
        let member = self.replica_named(brick).ok_or(Errno::INVAL)?;
        self.self_heal.choices.0.lock().by_inode.remove(&gfid);
        match self.resolve_split_brain(gfid, Resolution::SourceBrick(&self.self_heal.children[member])).await
        {
            Ok(()) | Err(ResolveError::NotSplit) => Ok(()),
            Err(ResolveError::Failed(errno)) => Err(errno),
            Err(_) => Err(Errno::INVAL),
        }
    }
}
