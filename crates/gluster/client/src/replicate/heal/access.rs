//! What a mount does about stale copies and split brains, and its `replica.split-brain-*` attributes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use uuid::Uuid;

use super::{Resolution, Unresolved, locked};
use crate::Errno;
use crate::inode::{DIRECTORY, FILE, Inode, kind};
use crate::members::Members;
use crate::replicate::{Counter, Found, Place, Readable, Replicate};

/// `AFR_DEFAULT_SPB_CHOICE_TIMEOUT`
const CHOICE_TIMEOUT: Duration = Duration::from_secs(300);

/// A split brain is logged again after so long.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Lines about split brains in one interval.
const REPORTS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct SplitBrains {
    /// `replica.split-brain-choice`: the brick to read from, and until when.
    choices: BTreeMap<Gfid, (usize, Duration)>,
    /// `replica.split-brain-choice-timeout`, once it is set.
    choice_timeout: Option<Duration>,
    /// When an inode, or a name in it, was logged; oldest first.
    reported: VecDeque<(Duration, Gfid, Vec<u8>)>,
}

impl Readable {
    /// Whether no copy can be trusted. Entries do not count: those of a directory are merged.
    pub const fn is_split(&self) -> bool {
        self.metadata.is_empty()
    }
}

impl Inode {
    /// Whether a file had no good copy when it was last looked up.
    pub fn is_in_split_brain(&self) -> bool {
        self.readable(self.subvolume()).is_some_and(|known| known.is_split())
    }
}

impl Replicate {
    /// Acts on the changelogs that a LOOKUP has returned from the bricks `there`: starts a heal, and withholds all of a file whose data or
    /// metadata has no good copy (`afr_inode_get_readable`).
    pub(in crate::replicate) fn review(
        &self,
        gfid: Gfid,
        mode: u32,
        there: Members,
        readable: &mut Readable,
    ) {
        let is_directory = kind(mode) == DIRECTORY;
        let with_data = if is_directory { there } else { there.and(self.with_contents()) };
        if readable.data != with_data || readable.metadata != there {
            self.heal_in_background(gfid);
        }
        if !is_directory && (readable.data.is_empty() || readable.metadata.is_empty()) {
            (readable.data, readable.metadata) = (Members::NONE, Members::NONE);
        }
    }

    /// Applies `favorite-child-policy` to an inode without a good copy, or else logs it. Returns whether to look it up again.
    pub(in crate::replicate) async fn meet_split_brain(&self, found: &Found) -> bool {
        let gfid = found.attributes.gfid;
        if !found.readable.is_split() || self.up() != self.all() {
            return false;
        }
        if self.self_heal.options.favorite_child.is_some()
            && let Ok(job) = self.job(gfid)
        {
            match Box::pin(self.elect(&job, None)).await {
                Ok(()) => return true,
                // Resolved meanwhile, or the copies are equal and a heal has only to clear the changelogs.
                Err(Unresolved::NotSplit) => {
                    return Box::pin(self.heal(gfid, [true, true, false])).await.is_ok();
                }
                Err(_) => {}
            }
        }
        self.report_split_brain(gfid, b"").await;
        false
    }

    /// Logs the path of an inode in split brain; with a `name`, of that entry of the directory.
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

    /// Fails with IO if the inode was in split brain when it was last looked up, and still is.
    pub async fn refuse_split_brain(&self, inode: &Inode) -> Result<(), Errno> {
        let was_split = inode.readable(self.at).is_some_and(|known| known.is_split());
        if was_split && Box::pin(self.readable(inode)).await?.is_split() { Err(Errno::IO) } else { Ok(()) }
    }

    /// The attributes of some copy of an inode in split brain; IO for any other inode. The kernel checks permissions against them before it
    /// passes on a request for `replica.split-brain-status`.
    pub async fn split_brain_attributes(&self, gfid: Gfid) -> Result<Iatt, Errno> {
        let found = self.lookup(&Caller::default(), Place::Inode(gfid)).await?;
        if found.readable.is_split() && found.is_from_all { Ok(found.attributes) } else { Err(Errno::IO) }
    }

    /// The brick that an administrator has chosen to inspect an inode in split brain.
    pub fn split_brain_choice(&self, gfid: &Gfid) -> Option<usize> {
        let choice = locked(&self.self_heal.split_brains).choices.get(gfid).copied();
        choice.filter(|(_, until)| self.clock() < *until).map(|(member, _)| member)
    }

    /// Whether data and metadata are in split brain. Fails with AGAIN unless all bricks answer.
    async fn split_brain_of(&self, gfid: Gfid) -> Result<[bool; 2], Errno> {
        let job = self.job(gfid).ok().filter(|job| !job.is_partial()).ok_or(Errno::AGAIN)?;
        let seen = self.inspect(&job).await.map_err(|_| Errno::AGAIN)?;
        let is_split = |counter| self.direction(&seen, counter).sources.is_empty();
        Ok([seen[0].kind() == FILE && is_split(Counter::Data), is_split(Counter::Metadata)])
    }

    /// The value of `replica.split-brain-status`; none if the inode is not in split brain.
    pub async fn split_brain_status(&self, gfid: Gfid) -> Result<Option<String>, Errno> {
        let split = self.split_brain_of(gfid).await?;
        let [data, metadata] = split.map(|is_split| if is_split { "yes" } else { "no" });
        let choices = self.self_heal.children.join(",");
        let status =
            format!("data-split-brain:{data}    metadata-split-brain:{metadata}    Choices:{choices}");
        Ok(split.contains(&true).then_some(status))
    }

    /// Sets `replica.split-brain-choice`. Fails with INVAL for an unknown brick, or an inode that is not in split brain.
    pub async fn set_split_brain_choice(&self, gfid: Gfid, brick: &[u8]) -> Result<(), Errno> {
        let member = self.member_named(brick);
        if member.is_none() && brick != b"none" || !self.split_brain_of(gfid).await?.contains(&true) {
            return Err(Errno::INVAL);
        }
        let (now, mut state) = (self.clock(), locked(&self.self_heal.split_brains));
        let until = now + state.choice_timeout.unwrap_or(CHOICE_TIMEOUT);
        state.choices.retain(|other, (_, until)| *other != gfid && now < *until);
        state.choices.extend(member.map(|member| (gfid, (member, until))));
        Ok(())
    }

    /// Sets `replica.split-brain-choice-timeout`.
    pub fn set_split_brain_choice_timeout(&self, timeout: Duration) {
        locked(&self.self_heal.split_brains).choice_timeout = Some(timeout);
    }

    /// Sets `replica.split-brain-heal-finalize`. Fails with INVAL for a brick that cannot be the source.
    pub async fn finalize_split_brain(&self, gfid: Gfid, brick: &[u8]) -> Result<(), Errno> {
        let member = self.member_named(brick).ok_or(Errno::INVAL)?;
        locked(&self.self_heal.split_brains).choices.remove(&gfid);
        match self.resolve(gfid, Resolution::SourceBrick(&self.self_heal.children[member])).await {
            Ok(()) | Err(Unresolved::NotSplit) => Ok(()),
            Err(Unresolved::Failed(errno)) => Err(errno),
            Err(_) => Err(Errno::INVAL),
        }
    }
}
