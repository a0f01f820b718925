//! Treats a sharded file as a whole.
//!
//! A truncation deletes shards, and no patch can bring those back. So a stand-in with the *old* version holds the name: a
//! copy of the base with links to the shards. The file gets its name back like any new one, once it is whole.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use gluster_client::{Errno, FileSystem, Inode};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};
use uuid::Uuid;

use super::aside::Aside;
use super::metadata::{Xattrs, is_file, permissions};
use super::names::Postponed;
use super::rewrites::has_been_emptied;
use super::{Inodes, Mirror, Origin};
use crate::batch::Entry;
use crate::error::{During, Result, Step};
use crate::paths::{Path, paths_of};
use crate::volumes::Found;

/// Further shards of one file arrive through their own records.
const SHARDS_MAX: u64 = 1 << 16;

fn number(xattrs: &Xattrs, name: &str) -> Option<u64> {
    xattrs.get(name.as_bytes())?.first_chunk().copied().map(u64::from_be_bytes)
}

/// The size of the file whose base has these xattrs, if it is sharded.
pub(super) fn whole_size(xattrs: &Xattrs) -> Option<u64> {
    number(xattrs, shard::FILE_SIZE)
}

/// The names of a file's first shards.
pub(super) fn shard_names(base: Gfid, count: u64) -> impl Iterator<Item = Entry> {
    (1..=count.min(SHARDS_MAX)).map(move |index| (shard::DIRECTORY, shard_name(base, index)))
}

pub(super) fn shard_name(base: Gfid, index: u64) -> Vec<u8> {
    format!("{}.{index}", Uuid::from_bytes(base)).into_bytes()
}

pub(super) fn shard_index(name: &[u8]) -> Option<u64> {
    str::from_utf8(name.rsplit(|byte| *byte == b'.').next()?).ok()?.parse().ok()
}

impl Mirror<'_> {
    /// The files of which an inode of the secondary is a shard, each with its index there. A stand-in shares its shards.
    pub(super) async fn files_of_shard(&self, inode: &Inode) -> Result<Vec<(Gfid, u64)>, Errno> {
        if !self.options.has_shards {
            return Ok(Vec::new());
        }
        let paths =
            self.volumes.if_present(paths_of(self.volumes.secondary, inode)).await?.unwrap_or_default();
        let place = |path: &Path| match &path[..] {
            [directory, name] if directory == b".shard" => shard::base_of(name).zip(shard_index(name)),
            _ => None,
        };
        Ok(paths.iter().filter_map(place).collect())
    }

    /// All shards that a file has on the secondary, each with its index.
    pub(super) async fn shards_of(&self, file: &Inode) -> Result<Vec<(u64, Found)>> {
        let volumes = self.volumes;
        let Some(directory) = volumes.find(volumes.secondary, shard::DIRECTORY).await? else {
            return Ok(Vec::new());
        };
        let count = self.shard_count(volumes.secondary, file).await?;
        let shards = RefCell::new(Vec::new());
        let note = async |name: &Vec<u8>, found: Found| {
            let index =
                shard_index(name).filter(|index| *index <= count && shard::base_of(name) == Some(file.gfid));
            shards.borrow_mut().extend(index.map(|index| (index, found)));
            Ok(())
        };
        // A sparse file can have any size, so its possible names cannot all be tried.
        if count > SHARDS_MAX {
            Box::pin(self.visit_all(&directory, note)).await?;
        } else {
            let look_up =
                async |(_, name): &Entry| match volumes.lookup(volumes.secondary, &directory, name).await? {
                    Some(found) => note(name, found).await,
                    None => Ok(()),
                };
            for (_, noted) in self.each(shard_names(file.gfid, count), look_up).await? {
                noted?;
            }
        }
        Ok(shards.into_inner())
    }

    /// The number of shards that a file can have beside its base.
    pub(super) async fn shard_count(&self, volume: &FileSystem, file: &Inode) -> Result<u64, Errno> {
        if !self.options.has_shards {
            return Ok(0);
        }
        let xattrs: Xattrs = volume.shard_xattrs(&Caller::default(), file).await?.into_iter().collect();
        let last_byte = whole_size(&xattrs).unwrap_or(0).saturating_sub(1);
        Ok(last_byte.checked_div(number(&xattrs, shard::BLOCK_SIZE).unwrap_or(0)).unwrap_or(0))
    }

    /// Gives stand-ins to the files that the batch truncates. Without one, all changes of a file count as failed.
    pub(super) async fn cover_truncated(&self, inodes: &mut Inodes, postponed: &mut Postponed) -> Result<()> {
        if !self.options.has_shards || self.origin != Origin::Records || self.comparison.is_some() {
            return Ok(());
        }
        let base_of = |(parent, name): &Entry| shard::base_of(name).filter(|_| *parent == shard::DIRECTORY);
        let emptied = inodes.iter().filter(|(_, ranges)| has_been_emptied(ranges)).map(|(gfid, _)| *gfid);
        let files: BTreeSet<Gfid> = postponed.entries().filter_map(base_of).chain(emptied).collect();
        for (file, covered) in self.each(files, async |file| self.cover(*file).await).await? {
            match covered.during(Step::Replace) {
                // The record of the base may come later than those of its shards.
                Ok(true) => _ = inodes.insert(file, std::iter::once(0..u64::MAX).collect()),
                Ok(false) => {}
                Err(error) => {
                    self.fail_inode(file, &inodes.remove(&file).unwrap_or_default(), error);
                    for entry in postponed.withdraw(|entry| base_of(entry) == Some(file)) {
                        self.fail_name(&entry, error);
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether the file has got a stand-in.
    async fn cover(&self, file: Gfid) -> Result<bool> {
        let volumes = self.volumes;
        let secondary = volumes.secondary;
        let Some((inode, found)) = volumes.describe(secondary, file).await? else { return Ok(false) };
        if !is_file(&found) || permissions(&found) == 0 || found.nlink != 1 {
            return Ok(false);
        }
        let count = self.shard_count(secondary, &inode).await?;
        if !(1..=SHARDS_MAX).contains(&count) {
            return Ok(false);
        }
        let Some(original) = volumes.find(volumes.primary, file).await? else { return Ok(false) };
        let Some(stand_in) = self.plan_stand_in(&original).await? else { return Ok(false) };
        let Some(directory) = volumes.find(secondary, shard::DIRECTORY).await? else { return Ok(false) };

        let old = self.as_original(&(Arc::clone(&inode), found)).await?;
        let parking = self.aside_directory(Aside::Parked).await?;
        let (duplicate, parked_name) = self.duplicate(&old, &parking).await?;
        let link = async |((_, name), (_, new_name)): &(Entry, Entry)| {
            if let Some((shard, _)) = volumes.lookup(secondary, &directory, name).await? {
                secondary.link(&Caller::default(), &shard, &directory, new_name).await?;
            }
            Ok(())
        };
        for (_, linked) in
            self.each(shard_names(file, count).zip(shard_names(duplicate.gfid, count)), link).await?
        {
            linked?;
        }
        secondary.sync_directory(&directory).await?;
        self.put_stand_in(&stand_in, &parking, &parked_name, &inode).await?;
        Ok(true)
    }

    /// Must precede the removal of a file from the secondary. If it is a stand-in, no record will name its shards.
    pub(super) async fn note_lost_shards(&self, file: &Inode) -> Result<(), Errno> {
        let count = self.shard_count(self.volumes.secondary, file).await?;
        let mut lost = self.memory.lost_shards.borrow_mut();
        // So many come from the deletion of ordinary files, whose shards have records.
        if lost.len() as u64 <= SHARDS_MAX {
            lost.extend(shard_names(file.gfid, count));
        }
        Ok(())
    }
}
