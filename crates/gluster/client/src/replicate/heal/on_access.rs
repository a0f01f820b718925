//! How a mount reacts to stale copies and split-brain, and the virtual xattrs `replica.split-brain-*`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use uuid::Uuid;

use super::{Resolution, ResolveError, locked};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, FILE, Inode, kind};
use crate::replicate::{Loc, LookupResult, Readable, Replicate, TransactionType};

/// How long a `replica.split-brain-choice` lasts by default (`AFR_DEFAULT_SPB_CHOICE_TIMEOUT`).
const CHOICE_TIMEOUT: Duration = Duration::from_secs(300);

/// The minimum time between two log messages about the same split-brain.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of split-brain log messages per [`REPORT_INTERVAL`].
const REPORTS_MAX: usize = 256;

/// The administrator's split-brain choices, and the state that rate-limits split-brain log messages.
#[derive(Debug, Default)]
pub(super) struct SplitBrains {
    /// `replica.split-brain-choice`: for each inode, the replica to read from and when the choice expires.
    choices: BTreeMap<Gfid, (usize, Duration)>,
    /// `replica.split-brain-choice-timeout`, if it has been set.
    choice_timeout: Option<Duration>,
    /// Recently logged split-brains as time, gfid and entry name, oldest first.
    reported: VecDeque<(Duration, Gfid, Vec<u8>)>,
}

impl Readable {
    /// Whether the inode is in data or metadata split-brain. Conflicting entries do not count, because a
    /// directory's entries are merged.
    pub const fn is_split_brain(&self) -> bool {
        self.metadata.is_empty()
    }
}

impl Inode {
    /// Whether a file had no good copy when it was last looked up.
    pub fn is_in_split_brain(&self) -> bool {
        self.readable(self.subvolume()).is_some_and(|known| known.is_split_brain())
    }
}

impl Replicate {
    /// Acts on the result of a LOOKUP: starts a background heal if a copy is stale, and makes a file
    /// completely unreadable if its data or metadata has no good copy (`afr_inode_get_readable`).
    pub(in crate::replicate) fn apply_heal_policy(
        &self,
        gfid: Gfid,
        mode: u32,
        there: BrickSet,
        readable: &mut Readable,
    ) {
        let is_directory = kind(mode) == DIRECTORY;
        let with_data = if is_directory { there } else { there.intersection(self.data_bricks()) };
        if readable.data != with_data || readable.metadata != there {
            self.heal_in_background(gfid);
        }
        if !is_directory && (readable.data.is_empty() || readable.metadata.is_empty()) {
            (readable.data, readable.metadata) = (BrickSet::NONE, BrickSet::NONE);
        }
    }

    /// Applies `favorite-child-policy` to an inode in split-brain, or else logs the split-brain. Returns
    /// whether the lookup should be repeated.
    pub(in crate::replicate) async fn handle_split_brain(&self, found: &LookupResult) -> bool {
        let gfid = found.attributes.gfid;
        if !found.readable.is_split_brain() || self.up() != self.all() {
            return false;
        }
        if self.self_heal.options.favorite_child.is_some()
            && let Ok(job) = self.start_heal_job(gfid)
        {
            match Box::pin(self.elect_source(&job, None)).await {
                Ok(()) => return true,
                // The split-brain was resolved meanwhile, or the copies are equal and a heal only has to
                // clear the changelogs.
                Err(ResolveError::NotSplit) => {
                    return Box::pin(self.heal(gfid, [true, true, false])).await.is_ok();
                }
                Err(_) => {}
            }
        }
        self.report_split_brain(gfid, b"").await;
        false
    }

    /// Logs a split-brain with its path, subject to a rate limit. A non-empty `name` means a gfid or type
    /// split-brain of that entry in the directory `gfid`.
    pub(super) async fn report_split_brain(&self, gfid: Gfid, name: &[u8]) {
        {
            let (now, reported) = (self.clock(), &mut locked(&self.self_heal.split_brains).reported);
            reported.retain(|(at, ..)| now.abs_diff(*at) < REPORT_INTERVAL);
            if reported.len() >= REPORTS_MAX
                || reported.iter().any(|known| known.1 == gfid && known.2 == name)
            {
                return;
            }
            reported.push_back((now, gfid, name.to_vec()));
        }
        let mut path = self.path(0, gfid).await;
        if !name.is_empty() && !path.ends_with(b"/") {
            path.push(b'/');
        }
        path.extend(name);
        let (path, gfid) = (String::from_utf8_lossy(&path), Uuid::from_bytes(gfid));
        let what = if name.is_empty() { "split-brain" } else { "gfid or type split-brain" };
        tracing::error!(%gfid, replica = %self.name, "{path:?} is in {what}: see `gluster volume heal VOLNAME split-brain`");
    }

    /// Fails with EIO if the inode was in split-brain at its last lookup and still is.
    pub async fn refuse_split_brain(&self, inode: &Inode) -> Result<(), Errno> {
        let was_split = inode.readable(self.index).is_some_and(|known| known.is_split_brain());
        if was_split && Box::pin(self.readable(inode)).await?.is_split_brain() {
            Err(Errno::IO)
        } else {
            Ok(())
        }
    }

    /// The attributes of one copy of an inode in split-brain; EIO for any other inode. The kernel needs them
    /// for its permission check before it passes on a request for `replica.split-brain-status`.
    pub async fn split_brain_attributes(&self, gfid: Gfid) -> Result<Iatt, Errno> {
        let found = self.lookup(&Caller::default(), Loc::Inode(gfid)).await?;
        if found.readable.is_split_brain() && found.is_from_all {
            Ok(found.attributes)
        } else {
            Err(Errno::IO)
        }
    }

    /// The replica that the administrator has selected with `replica.split-brain-choice`, unless the choice
    /// has expired.
    pub fn split_brain_choice(&self, gfid: &Gfid) -> Option<usize> {
        let choice = locked(&self.self_heal.split_brains).choices.get(gfid).copied();
        choice.filter(|(_, until)| self.clock() < *until).map(|(member, _)| member)
    }

    /// Whether the data and the metadata are in split-brain, in that order. Fails with EAGAIN unless all
    /// bricks reply.
    async fn split_brain_of(&self, gfid: Gfid) -> Result<[bool; 2], Errno> {
        let job = self.start_heal_job(gfid).ok().filter(|job| !job.is_partial()).ok_or(Errno::AGAIN)?;
        let seen = self.inspect(&job).await.map_err(|_| Errno::AGAIN)?;
        let is_split = |counter| self.direction(&seen, counter).sources.is_empty();
        Ok([seen[0].kind() == FILE && is_split(TransactionType::Data), is_split(TransactionType::Metadata)])
    }

    /// The value of `replica.split-brain-status`; `None` if the inode is not in split-brain.
    pub async fn split_brain_status(&self, gfid: Gfid) -> Result<Option<String>, Errno> {
        let split = self.split_brain_of(gfid).await?;
        let [data, metadata] = split.map(|is_split| if is_split { "yes" } else { "no" });
        let choices = self.self_heal.children.join(",");
        let status =
            format!("data-split-brain:{data}    metadata-split-brain:{metadata}    Choices:{choices}");
        Ok(split.contains(&true).then_some(status))
    }

    /// Makes reads of an inode in split-brain use `brick`; `none` clears the choice. Fails with EINVAL for an
    /// unknown brick or an inode that is not in split-brain.
    pub async fn set_split_brain_choice(&self, gfid: Gfid, brick: &[u8]) -> Result<(), Errno> {
        let member = self.replica_named(brick);
        if member.is_none() && brick != b"none" || !self.split_brain_of(gfid).await?.contains(&true) {
            return Err(Errno::INVAL);
        }
        let (now, mut state) = (self.clock(), locked(&self.self_heal.split_brains));
        let until = now + state.choice_timeout.unwrap_or(CHOICE_TIMEOUT);
        state.choices.retain(|other, (_, until)| *other != gfid && now < *until);
        state.choices.extend(member.map(|member| (gfid, (member, until))));
        Ok(())
    }

    /// Sets how long later split-brain choices last (`replica.split-brain-choice-timeout`).
    pub fn set_split_brain_choice_timeout(&self, timeout: Duration) {
        locked(&self.self_heal.split_brains).choice_timeout = Some(timeout);
    }

    /// Resolves a split-brain with `brick` as the source (`replica.split-brain-heal-finalize`). Fails with
    /// EINVAL if that brick cannot be the source.
    pub async fn finalize_split_brain(&self, gfid: Gfid, brick: &[u8]) -> Result<(), Errno> {
        let member = self.replica_named(brick).ok_or(Errno::INVAL)?;
        locked(&self.self_heal.split_brains).choices.remove(&gfid);
        match self.resolve(gfid, Resolution::SourceBrick(&self.self_heal.children[member])).await {
            Ok(()) | Err(ResolveError::NotSplit) => Ok(()),
            Err(ResolveError::Failed(errno)) => Err(errno),
            Err(_) => Err(Errno::INVAL),
        }
    }
}
