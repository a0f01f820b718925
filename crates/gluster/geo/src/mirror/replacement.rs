//! Gives a file's name to another file. The new one is filled in `.lockstep-geo-moving`, and then renamed over the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gluster_client::{Errno, Inode};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};

use super::Mirror;
use super::aside::{Aside, aside_name};
use super::inodes::Mirrored;
use super::names::{Name, Postponed};
use super::shards::shard_names;
use crate::batch::{Batch, Entry};
use crate::decision::{NameVerdict, Occasion};
use crate::error::{During, Result, Step};
use crate::volumes::Found;

pub struct Replacement {
    pub name: Name,
    old: Gfid,
    /// The inode on the primary.
    new: Arc<Inode>,
    /// The names that its shards would have.
    shards: BTreeSet<Entry>,
}

impl Replacement {
    pub const fn new(name: Name, old: Gfid, new: Arc<Inode>) -> Self {
        Self { name, old, new, shards: BTreeSet::new() }
    }
}

impl Mirror<'_> {
    /// Makes sure that the secondary has the inode that is to get `name`, so that it can be filled.
    pub(super) async fn stage(&self, name: &[u8], (original, model): &Found) -> Result<()> {
        if self.volumes.describe(self.volumes.secondary, model.gfid).await?.is_some() {
            return Ok(());
        }
        let parking = self.aside_directory(Aside::Parked).await.during(Step::Create)?;
        self.create(&parking, &aside_name(model.gfid, name), original, model).await.during(Step::Create)
    }

    /// A new file is whole only with its shards, whose records may come later.
    pub(super) async fn add_shards(&self, postponed: &mut Postponed) -> Result<()> {
        let mut all = BTreeSet::new();
        let count = async |it: &Replacement| {
            self.shard_count(self.volumes.primary, &it.new).await.during(Step::ReadPrimary)
        };
        for (mut replacement, count) in self.each(std::mem::take(&mut postponed.replacements), count).await? {
            match count {
                Ok(count) => {
                    replacement.shards = shard_names(replacement.new.gfid, count).collect();
                    all.extend(replacement.shards.iter().cloned());
                    postponed.replacements.push(replacement);
                }
                Err(error) => self.fail_name(&replacement.name.entry, error),
            }
        }
        if all.is_empty() { Ok(()) } else { self.add_names(&all, postponed).await }
    }

    pub(super) async fn replace_files(
        &self,
        replacements: Vec<Replacement>,
        mirrored: &BTreeMap<Gfid, Mirrored>,
    ) -> Result<()> {
        let replace = async |replacement: &Replacement| {
            if !self.is_whole(replacement, mirrored).await? {
                return Ok(false);
            }
            self.replace_file(replacement).await.during(Step::Replace).map(|()| true)
        };
        for (Replacement { name, new, .. }, replaced) in self.each(replacements, replace).await? {
            match replaced {
                Ok(true) => {}
                Ok(false) if self.memory.rewrites.contains(new.gfid) => {
                    self.memory.rewrites.add_changes(Batch::of_names([name.entry].into()));
                }
                // The failure of the new file says more, if there is one.
                Ok(false) if self.outcome.borrow().failure.is_some() => {
                    self.outcome.borrow_mut().failed.entries.insert(name.entry);
                }
                Ok(false) => self.fail_name(&name.entry, Errno::AGAIN.into()),
                Err(error) => self.fail_name(&name.entry, error),
            }
        }
        Ok(())
    }

    async fn is_whole(&self, replacement: &Replacement, mirrored: &BTreeMap<Gfid, Mirrored>) -> Result<bool> {
        let volumes = self.volumes;
        let is_equal = |gfid: Gfid| mirrored.get(&gfid) == Some(&Mirrored::Equal);
        if !is_equal(replacement.new.gfid)
            || !replacement.shards.is_disjoint(&self.outcome.borrow().failed.entries)
        {
            return Ok(false);
        }
        if replacement.shards.is_empty() {
            return Ok(true);
        }
        if let Some(directory) = volumes.find(volumes.primary, shard::DIRECTORY).await? {
            for (_, name) in &replacement.shards {
                if volumes
                    .lookup(volumes.primary, &directory, name)
                    .await?
                    .is_some_and(|it| !is_equal(it.0.gfid))
                {
                    return Ok(false);
                }
            }
        }
        // The shards of a file that has been deleted meanwhile would seem to be holes.
        Ok(volumes.describe(volumes.primary, replacement.new.gfid).await?.is_some())
    }

    async fn replace_file(&self, replacement: &Replacement) -> Result<()> {
        let volumes = self.volumes;
        let parent = &replacement.name.parent;
        let name = &replacement.name.entry.1;
        let present = volumes.lookup(volumes.secondary, &parent.secondary, name).await?;
        let (old, found) = present.filter(|(inode, _)| inode.gfid == replacement.old).ok_or(Errno::AGAIN)?;
        let new = volumes.find(volumes.secondary, replacement.new.gfid).await?.ok_or(Errno::AGAIN)?;
        let parking = self.link_aside(Aside::Parked, &new, name).await?;
        let proof = self.proof(parent, name, &found).await?;
        // Other jobs may take the old file's other names at the same time, so those do not count.
        let elsewhere = self.elsewhere(&found, false).await?;
        match self.verdict(&found, elsewhere, Occasion::FileReplaced, proof) {
            NameVerdict::Leave => return Ok(()),
            NameVerdict::Park => _ = self.link_aside(Aside::Parked, &old, name).await?,
            NameVerdict::Keep => {
                self.link_aside(Aside::Kept, &old, name).await?;
                self.note_kept(&old, &parent.secondary, name).await;
            }
            NameVerdict::Remove => self.note_lost_shards(&old).await?,
        }
        let staged = aside_name(new.gfid, name);
        Ok(volumes
            .secondary
            .rename(&Caller::default(), (&parking, &staged), (&parent.secondary, name))
            .await?)
    }
}
