//! A subvolume's self-heal: crawls for the daemon, and what DHT's operations ask of it before they change an inode.
//! A disperse set prepares its inodes itself.

use std::time::Duration;

use gluster_format::Gfid;
use uuid::Uuid;

use super::{Subvolume, with_set};
use crate::locator::{self, Dentry};
use crate::{CrawlStats, Errno, HealEntry, Inode, Result};

/// The self-heal of one subvolume. A `brick` is an index within the set.
#[derive(Clone, Copy)]
pub(crate) struct SubvolumeHealer<'a>(&'a Subvolume);

impl Subvolume {
    pub const fn healer(&self) -> SubvolumeHealer<'_> {
        SubvolumeHealer(self)
    }
}

impl SubvolumeHealer<'_> {
    /// The connected bricks, each with its server.
    pub async fn servers(self) -> Vec<(usize, Option<Uuid>)> {
        with_set!(self.0, |set| set.servers().await)
    }

    /// Also returns the link files whose data is torn, which only DHT can discard.
    pub async fn crawl(self, brick: usize, is_full: bool) -> Result<(CrawlStats, Vec<Gfid>)> {
        let stats = with_set!(self.0, |set| set.crawl(brick, is_full).await)?;
        let torn = self.0.disperse_set().map(|set| set.take_torn_link_files());
        Ok((stats, torn.unwrap_or_default()))
    }

    pub fn crawl_progress(self) -> CrawlStats {
        with_set!(self.0, |set| set.crawl_progress())
    }

    pub fn can_heal(self) -> bool {
        with_set!(self.0, |set| set.can_heal())
    }

    pub fn heal_timeout(self) -> Duration {
        with_set!(self.0, |set| set.heal_timeout())
    }

    pub async fn heal_info(self, brick: usize, report: impl FnMut(HealEntry)) -> Result<()> {
        with_set!(self.0, |set| set.heal_info(brick, report).await)
    }

    pub async fn mark_empty(self, brick: usize) -> Result<()> {
        with_set!(self.0, |set| set.mark_empty(brick).await)
    }

    /// Lets lookups start heals of dispersed inodes. Replica sets follow their options alone.
    pub fn enable_background_heals(self) {
        self.0.disperse_set().inspect(|set| set.enable_background_heals());
    }

    /// Says which bricks are good afterwards. Fails with ENODATA for a replica set.
    pub async fn heal_fragments(self, gfid: Gfid) -> Result<String> {
        self.0.disperse_set().ok_or(Errno::NODATA)?.heal_on_request(gfid).await
    }

    /// Fails with ENOTCONN unless there are members to heal from each other.
    pub async fn heal_members(self, gfid: Gfid) -> Result<()> {
        self.0.replicas().ok_or(Errno::NOTCONN)?.heal_now(gfid).await
    }

    /// Whether every brick is connected and has a good copy of the file.
    pub async fn is_healed(self, inode: &Inode) -> Result<bool> {
        if let Some(set) = self.0.disperse_set() {
            return set.is_healed(inode.gfid).await;
        }
        let readable = self.0.readable(inode).await?;
        Ok(readable.data == self.0.data_members() && readable.metadata.len() == self.0.member_count())
    }

    /// Whether a brick that is not a member of its own may lack the file's name.
    pub async fn hides_missing_name(self, gfid: Gfid) -> bool {
        let Some(set) = self.0.disperse_set() else { return false };
        !set.is_named_everywhere(gfid).await
    }

    /// The names that the bricks record for an inode, if the members' replies may lack some.
    pub async fn hidden_names(self, gfid: Gfid) -> Vec<Dentry> {
        let Some(set) = self.0.disperse_set() else { return Vec::new() };
        set.recorded_names(gfid).await.into_iter().collect()
    }

    /// Finds a name of an inode on one member.
    pub async fn locate(self, member: usize, gfid: Gfid) -> Option<Dentry> {
        match self.0 {
            Subvolume::Replicated(set) => set.locate(member, gfid).await,
            Subvolume::Dispersed(set) => locator::locate(set, gfid, |_| false).await,
        }
    }

    pub async fn prepare_metadata_change(self, inode: &Inode) -> Result<()> {
        let Some(set) = self.0.replicas() else { return Ok(()) };
        set.prepare_metadata_change(inode).await
    }

    pub async fn prepare_removal(self, file: &Inode, is_replaced: bool) -> Result<()> {
        let Some(set) = self.0.replicas() else { return Ok(()) };
        set.prepare_removal(file, is_replaced).await
    }

    /// Heals the names in a directory that only some replicas have, although no changelog says so. A disperse set
    /// outvotes such an entry instead.
    pub async fn heal_unmarked_names(self, directory: Gfid) -> Result<()> {
        let Some(set) = self.0.replicas() else { return Ok(()) };
        set.heal_unmarked_names(directory).await
    }
}
