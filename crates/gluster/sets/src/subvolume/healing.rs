//! A subvolume's self-heal: the steps of a crawl, and what DHT's operations ask of it before they change an inode.
//! A disperse set prepares its inodes itself.

use std::time::Duration;

use gluster_format::Gfid;
use uuid::Uuid;

use super::{Subvolume, with_set};
use crate::heal_progress::{BegunCrawl, HealOutcome, IndexEntry};
use crate::healer_client::HealerClient;
use crate::locator::{self, Dentry};
use crate::{CrawlStats, Errno, HealEntry, Inode, Result};

/// The self-heal of one subvolume. A `brick` is an index within the set.
#[derive(Clone, Copy)]
pub struct SubvolumeHealer<'a>(&'a Subvolume);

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

    /// Calls one brick, whose indices and directories a crawl reads.
    pub fn brick(self, brick: usize) -> HealerClient {
        with_set!(self.0, |set| set.brick(brick))
    }

    /// The indices that a crawl heals, in order, each named by the virtual xattr that returns its gfid.
    pub fn indices(self) -> &'static [&'static str] {
        with_set!(self.0, |set| set.indices())
    }

    /// Those of [`Self::indices`] from which `heal info` lists each inode once.
    pub fn indices_for_info(self) -> &'static [&'static str] {
        with_set!(self.0, |set| set.indices_for_info())
    }

    /// Resets the counters, and heals what no index leads to. Returns `None` if the set has no redundancy. Fails with
    /// ENOTCONN if too few bricks are connected.
    pub async fn begin_crawl(self, brick: usize, is_full: bool) -> Result<Option<BegunCrawl>> {
        with_set!(self.0, |set| set.begin_crawl(brick, is_full).await)
    }

    /// Cleans up after a crawl that has visited everything, and counts the inodes that are kept without a name.
    pub async fn end_crawl(self, crawl: BegunCrawl) -> Result<()> {
        with_set!(self.0, |set| set.end_crawl(crawl).await)
    }

    /// Runs heals as concurrently as the set allows. The results are unordered.
    pub async fn run_heals<F: Future>(self, heals: Vec<F>) -> Vec<F::Output> {
        with_set!(self.0, |set| set.run_heals(heals).await)
    }

    /// Heals an inode that `brick` has named, and counts the outcome.
    pub async fn heal_listed(self, brick: usize, gfid: Gfid) -> Result<HealOutcome> {
        with_set!(self.0, |set| set.heal_listed(brick, gfid).await)
    }

    /// Like [`Self::heal_listed`], and removes an entry that is out of date from the index. Returns whether the crawl
    /// should try the inode again before it ends.
    pub async fn heal_indexed(self, entry: IndexEntry<'_>) -> bool {
        with_set!(self.0, |set| set.heal_indexed(entry).await)
    }

    /// Compares and heals the root directory, whether or not it is marked.
    pub async fn heal_root(self) {
        with_set!(self.0, |set| set.heal_root().await);
    }

    /// Compares and heals a name that `brick` has listed, and its inode. Returns the gfid if that is a directory.
    pub async fn heal_entry(self, brick: usize, directory: Gfid, name: Vec<u8>) -> Option<Gfid> {
        with_set!(self.0, |set| set.heal_entry(brick, directory, name).await)
    }

    /// The line of `heal info` for an inode, unless it needs no healing.
    pub async fn describe_indexed(self, entry: IndexEntry<'_>) -> Option<HealEntry> {
        with_set!(self.0, |set| set.describe_indexed(entry).await)
    }

    /// Reports the inodes that a brick keeps without a name.
    pub async fn report_nameless(self, brick: usize, report: impl FnMut(HealEntry)) -> Result<()> {
        with_set!(self.0, |set| set.report_nameless(brick, report).await)
    }

    /// The link files whose data the last crawl has found torn. Only DHT can tell whether that data is needed.
    pub fn take_torn_link_files(self) -> Vec<Gfid> {
        self.0.disperse_set().map(|set| set.take_torn_link_files()).unwrap_or_default()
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
