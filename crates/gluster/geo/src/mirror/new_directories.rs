//! Creates the new directories of a batch side by side, one level of the tree at a time.
//!
//! Other changes of directories go in turn, because a move depends on the moves before it. A directory whose name and gfid
//! are both free depends only on its parent. Whatever fails or is left out here is done in turn afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gluster_format::Gfid;

use super::Mirror;
use super::names::{Name, Pair};
use crate::batch::Entry;
use crate::error::Result;
use crate::paths::{is_private, is_private_directory};

impl Mirror<'_> {
    /// `parents` has the directories that both volumes have, and gets those that are created.
    pub(super) async fn create_directories(
        &self,
        entries: &BTreeSet<Entry>,
        parents: &mut BTreeMap<Gfid, Pair>,
    ) -> Result<()> {
        let mut level: Vec<Pair> = parents.values().cloned().collect();
        while !level.is_empty() {
            let names = level.iter().flat_map(|parent| names_in(parent, entries));
            let found = self.each(names, async |name| self.new_directory_at(name).await).await?;
            // A directory that is being renamed can be found under two names.
            let new: BTreeMap<Gfid, Name> =
                found.into_iter().filter_map(|(name, gfid)| Some((gfid.ok()??, name))).collect();
            let created =
                self.each(new, async |(gfid, name)| self.create_directory(name, *gfid).await).await?;
            level = created.into_iter().filter_map(|(_, pair)| pair.ok()?).collect();
            level.retain(|pair| parents.insert(pair.primary.gfid, pair.clone()).is_none());
        }
        Ok(())
    }

    /// The directory that has this name on the primary, if the secondary has it nowhere.
    async fn new_directory_at(&self, name: &Name) -> Result<Option<Gfid>> {
        let volumes = self.volumes;
        let wanted = volumes.lookup(volumes.primary, &name.parent.primary, &name.entry.1).await?;
        let Some((inode, _)) =
            wanted.filter(|(inode, _)| inode.is_directory() && !is_private_directory(inode.gfid))
        else {
            return Ok(None);
        };
        Ok(volumes.find(volumes.secondary, inode.gfid).await?.is_none().then_some(inode.gfid))
    }

    /// Does nothing unless the name is free on the secondary, and still leads to `gfid` on the primary.
    async fn create_directory(&self, name: &Name, gfid: Gfid) -> Result<Option<Pair>> {
        let parent = &name.parent;
        let name = &name.entry.1;
        let meanings = self.meanings(parent, name).await?;
        let primary = match (&meanings.wanted, &meanings.present) {
            (Some((wanted, _)), None) if wanted.gfid == gfid => Arc::clone(wanted),
            _ => return Ok(None),
        };
        self.mirror_meanings(parent, name, meanings).await?;
        let secondary = self.volumes.find(self.volumes.secondary, gfid).await?;
        Ok(secondary.map(|secondary| Pair { primary, secondary }))
    }
}

fn names_in(parent: &Pair, entries: &BTreeSet<Entry>) -> impl Iterator<Item = Name> {
    let directory = parent.primary.gfid;
    let within = entries.range((directory, Vec::new())..).take_while(move |entry| entry.0 == directory);
    within
        .filter(|entry| !is_private(entry))
        .map(|entry| Name { parent: parent.clone(), entry: entry.clone() })
}
