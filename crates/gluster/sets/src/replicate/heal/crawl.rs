//! The steps of a crawl on a replica set. [`crate::subvolume::SubvolumeHealer`] documents each.

use std::time::Duration;

use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::{ALL_KINDS, ANONYMOUS_INODE_DIR_PREFIX, DIRTY_INDEX, ENTRY_CHANGES_INDEX, HealOutcome};
use crate::errno::ensure;
use crate::heal_progress::{BegunCrawl, IndexEntry};
use crate::healer_client::{PENDING_INDEX, servers};
use crate::inode::DIRECTORY;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::{CrawlStats, Errno, Result};

impl Replicate {
    pub async fn servers(&self) -> Vec<(usize, Option<Uuid>)> {
        servers(self.up(), |member| self.brick(member)).await
    }

    /// Directories come first: a new file can be healed only once the sink has its name.
    pub const fn indices(&self) -> &'static [&'static str] {
        &[ENTRY_CHANGES_INDEX, PENDING_INDEX, DIRTY_INDEX]
    }

    pub async fn run_heals<F: Future>(&self, heals: Vec<F>) -> Vec<F::Output> {
        self.throttled(heals, 1).await
    }

    /// Puts the root back into a brick's index if it blames another brick. That blame alone leads to a new replica's
    /// files, and a process with the previous volfile, which does not see it, removes the index entry as stale.
    async fn index_blaming_root(&self, member: usize) {
        let root = self.lookup_copies(Loc::Inode(ROOT)).await.swap_remove(member);
        if root.is_ok_and(|root| root.pending.iter().any(|counts| *counts != [0; 3])) {
            self.update_index(member, ROOT).await;
        }
    }

    /// Heals an inode that a brick lists, and before that its name, if another brick lacks the inode.
    async fn heal_listed_inodes(&self, member: usize, gfid: Gfid) -> Result<HealOutcome> {
        let outcome = self.heal_inode(gfid, ALL_KINDS).await;
        // Normally the parent directory is marked too and healed in this crawl, but not if the client died
        // while creating the inode, or a power cut has undone that.
        if outcome == Ok(HealOutcome::NameMissing)
            && self.crawl_progress().healed == 0
            && Box::pin(self.heal_path(member, gfid)).await.is_ok()
        {
            return self.heal_inode(gfid, ALL_KINDS).await;
        }
        outcome
    }

    pub async fn heal_listed(&self, member: usize, gfid: Gfid) -> Result<HealOutcome> {
        let outcome = self.heal_listed_inodes(member, gfid).await;
        self.tally_heal(outcome);
        outcome
    }

    /// Never asks for another attempt: the healer that has an inode finishes it.
    pub async fn heal_indexed(&self, entry: IndexEntry<'_>) -> bool {
        let IndexEntry { brick: member, index_key, index, name, gfid } = entry;
        let is_directory = index_key == ENTRY_CHANGES_INDEX;
        let outcome = self.heal_listed_inodes(member, gfid).await;
        match outcome {
            Err(Errno::NOENT | Errno::STALE) => {
                self.brick(member).remove_internal_entry(index, name, is_directory).await
            }
            Ok(HealOutcome::NotNeeded) => self.update_index(member, gfid).await,
            // The directory is also in one of the other indices, and is counted there.
            Err(_) if is_directory => return false,
            _ => {}
        }
        self.tally_heal(outcome);
        false
    }

    fn tally_heal(&self, outcome: Result<HealOutcome>) {
        match outcome {
            Err(Errno::IO) => self.self_heal.progress.count_split_brain(),
            _ => self.self_heal.progress.count(outcome),
        }
    }

    pub fn crawl_progress(&self) -> CrawlStats {
        self.self_heal.progress.get()
    }

    pub const fn heal_timeout(&self) -> Duration {
        self.self_heal.options.timeout
    }

    pub async fn begin_crawl(&self, member: usize, is_full: bool) -> Result<Option<BegunCrawl>> {
        self.self_heal.progress.reset();
        if self.replica_count() < 2 {
            return Ok(None);
        }
        ensure(self.can_heal(), Errno::NOTCONN)?;
        let thin_arbiter_counts = Box::pin(self.thin_arbiter_counts(member)).await;
        if !is_full {
            // An interrupted name heal may have parked a file. Name it before a heal clears its changelog.
            self.name_parked_on_others(member).await;
            self.index_blaming_root(member).await;
        }
        Ok(Some(BegunCrawl { brick: member, is_full, thin_arbiter_counts }))
    }

    pub async fn end_crawl(
        &self,
        BegunCrawl { brick: member, is_full, thin_arbiter_counts }: BegunCrawl,
    ) -> Result<()> {
        if !is_full {
            let is_idle = self.crawl_progress() == CrawlStats::default();
            if is_idle {
                self.name_parked_inodes(member).await?;
            } else {
                self.name_parked_on_others(member).await;
            }
            let nameless = self.clean_anonymous_dir(member, is_idle).await?;
            self.self_heal.progress.set_nameless(nameless);
        }
        if let Some(before) = thin_arbiter_counts {
            // If this fails, the next crawl tries again.
            let _ = Box::pin(self.clear_thin_arbiter(member, before)).await;
        }
        Ok(())
    }

    async fn name_parked_on_others(&self, member: usize) {
        for sink in self.up().iter().filter(|sink| *sink != member) {
            // A sink that is lost now does this in its own next crawl.
            let _ = self.name_parked_inodes(sink).await;
        }
    }

    pub async fn heal_root(&self) {
        self.tally_heal(self.heal_inode(ROOT, ALL_KINDS).await);
    }

    pub async fn heal_entry(&self, member: usize, directory: Gfid, name: Vec<u8>) -> Option<Gfid> {
        if directory == ROOT && name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes()) {
            return None;
        }
        if let Err(errno) = self.heal_name(directory, &name).await {
            self.tally_heal(Err(errno));
        }
        let found = self.lookup_copies(Loc::Name(directory, &name)).await.swap_remove(member).ok()?;
        self.tally_heal(self.heal_inode(found.attributes.gfid, ALL_KINDS).await);
        (found.kind() == DIRECTORY).then_some(found.attributes.gfid)
    }
}
