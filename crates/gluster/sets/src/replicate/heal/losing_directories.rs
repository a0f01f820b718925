//! Keeps a directory that loses its name when an administrator resolves a gfid split-brain. The choice is about one name,
//! but the directory may hold the only copies of any number of files.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{MkDir, Request};
use gluster_format::iatt::Iatt;

use super::vote::{holders, with_gfid};
use super::{ALL_KINDS, BrickCopy, HealJob, Resolution, ResolveError};
use crate::errno::ensure;
use crate::inode::DIRECTORY;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::{Errno, Result};

/// A directory that has to give way to another inode.
#[derive(Clone, Copy)]
pub struct LosingDirectory<'a> {
    pub attributes: &'a Iatt,
    pub parent: Gfid,
    pub name: &'a [u8],
    /// The name in `parent` under which it stays.
    pub kept_name: &'a [u8],
    pub winner: Gfid,
}

impl Replicate {
    /// The inode that `resolution` gives a name to.
    pub async fn winner_of(
        &self,
        parent: Gfid,
        name: &[u8],
        by: Resolution<'_>,
    ) -> Result<Iatt, ResolveError> {
        let vote = self.vote_on_name(&self.start_heal_job(parent)?, name).await?;
        let winner = self.elect_inode(&vote, &vote.choices()?, Some(by)).await?;
        let found = vote.entries().find(|(_, copy)| Some(copy.attributes.gfid) == winner);
        Ok(found.ok_or(ResolveError::NotSplit)?.1.attributes.clone())
    }

    /// The directories that the bricks have under a name. Fails with ENOTCONN unless all are connected.
    pub async fn directories_named(&self, parent: Gfid, name: &[u8]) -> Result<Vec<Iatt>> {
        let mut directories = Vec::new();
        for reply in self.lookup_copies(Loc::Name(parent, name)).await {
            match reply {
                Ok(copy) if copy.kind() == DIRECTORY && copy.attributes.gfid != Gfid::default() => {
                    directories.push(copy.attributes);
                }
                Ok(_) | Err(Errno::NOENT | Errno::STALE) => {}
                Err(errno) => return Err(errno),
            }
        }
        Ok(directories)
    }

    /// Whether some brick has the directory under a third name, to which self-heal returns the other copies.
    pub async fn has_other_name(&self, loser: LosingDirectory<'_>) -> bool {
        for brick in self.all().iter() {
            let Some((parent, name)) = self.locate(brick, loser.attributes.gfid).await else { continue };
            let is_expected = parent == loser.parent && [loser.name, loser.kept_name].contains(&&name[..]);
            if !is_expected && !self.is_anonymous_dir(parent) {
                return true;
            }
        }
        false
    }

    /// Gives the directory its kept name on all bricks, and its former name to the winner.
    pub async fn keep_directory(&self, loser: LosingDirectory<'_>) -> Result<()> {
        let job = self.start_heal_job(loser.parent)?;
        ensure(!job.is_partial(), Errno::NOTCONN)?;
        job.with_lock(job.name_lock(b""), self.keep_locked(&job, loser)).await?;
        for gfid in [loser.attributes.gfid, loser.winner] {
            // The changelogs name the sources, so if this heal fails the self-heal daemon finishes it.
            let _ = self.heal_inode(gfid, ALL_KINDS).await;
        }
        Ok(())
    }

    /// The bricks that lack the directory get the kept name first. After an interruption, self-heal then completes the move.
    async fn keep_locked(&self, job: &HealJob<'_>, loser: LosingDirectory<'_>) -> Result<()> {
        let gfid = loser.attributes.gfid;
        let former = (loser.parent, loser.name);
        let kept = (loser.parent, loser.kept_name);
        let lookups = self.lookup_copies(Loc::Name(loser.parent, loser.name)).await;
        let unmoved = holders(&lookups, gfid);
        let moved = holders(&self.lookup_copies(Loc::Name(loser.parent, loser.kept_name)).await, gfid);
        for sink in job.members.difference(unmoved.union(moved)).iter() {
            match copy_of(&lookups, gfid) {
                Some((source, copy)) => self.create_entry(job, sink, source, kept, copy).await?,
                None => create_empty(job, sink, loser).await?,
            }
        }
        for sink in unmoved.iter() {
            self.rename_on(job, sink, former, kept).await?;
            if let Some((source, winner)) = copy_of(&lookups, loser.winner) {
                self.create_entry(job, sink, source, former, winner).await?;
            }
        }
        job.flush_copies(DIRECTORY, job.members).await;
        Ok(())
    }
}

fn copy_of(lookups: &[Result<BrickCopy>], gfid: Gfid) -> Option<(usize, &BrickCopy)> {
    let brick = holders(lookups, gfid).iter().next()?;
    Some((brick, with_gfid(&lookups[brick])?))
}

/// For a replica set that has never had the directory. Mounts would not find it if its name hashes to that set.
async fn create_empty(job: &HealJob<'_>, sink: usize, loser: LosingDirectory<'_>) -> Result<()> {
    let LosingDirectory { attributes, parent, kept_name, .. } = loser;
    let xdata = Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(attributes.gfid))]);
    let request = MkDir { parent, mode: attributes.mode, name: kept_name.into(), xdata, ..MkDir::default() };
    job.call(sink, Request::MkDir(request)).await.map(drop)
}
