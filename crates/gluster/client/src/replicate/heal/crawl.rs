//! The self-heal daemon's crawls: the index crawl heals what a brick's indices list, and the full crawl
//! visits every file.

use std::time::Duration;

use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::{ALL_KINDS, ANONYMOUS_INODE_DIR_PREFIX, DIRTY_INDEX, ENTRY_CHANGES_INDEX, HealOutcome};
use crate::errno::{ensure, optional};
use crate::healer_client::{PENDING_INDEX, servers};
use crate::inode::DIRECTORY;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::{CrawlStats, Errno, Result};

impl Replicate {
    pub async fn servers(&self) -> Vec<(usize, Option<Uuid>)> {
        servers(self.up(), |member| self.brick(member)).await
    }

    async fn index_crawl(&self, member: usize) -> Result<()> {
        self.index_blaming_root(member).await;
        for gfid in self.brick(member).damaged_files().await {
            self.tally_heal(self.heal_listed_inodes(member, gfid).await);
        }
        // Directories first: a new file can be healed only once the sink has its name.
        for index_key in [ENTRY_CHANGES_INDEX, PENDING_INDEX, DIRTY_INDEX] {
            let Some(mut list) = self.brick(member).open_index(index_key).await? else { continue };
            let index = list.gfid();
            while let Some(names) = list.next_names().await? {
                let step = |name| self.heal_indexed(member, index, name, index_key == ENTRY_CHANGES_INDEX);
                self.throttled(names.into_iter().map(step).collect(), 1).await;
            }
        }
        Ok(())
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

    async fn heal_indexed(&self, member: usize, index: Gfid, name: Vec<u8>, is_directory: bool) {
        let Ok(gfid) = Uuid::try_parse_ascii(&name).map(Uuid::into_bytes) else { return };
        let outcome = self.heal_listed_inodes(member, gfid).await;
        match outcome {
            Err(Errno::NOENT | Errno::STALE) => {
                self.brick(member).remove_internal_entry(index, &name, is_directory).await
            }
            Ok(HealOutcome::NotNeeded) => self.update_index(member, gfid).await,
            // The directory is also in one of the other indices, and is counted there.
            Err(_) if is_directory => return,
            _ => {}
        }
        self.tally_heal(outcome);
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

    /// Runs an index crawl of a brick, or a full crawl if `is_full`. Fails with ENOTCONN if too few bricks
    /// are connected.
    pub async fn crawl(&self, member: usize, is_full: bool) -> Result<CrawlStats> {
        self.self_heal.progress.reset();
        if self.replica_count() < 2 {
            return Ok(CrawlStats::default());
        }
        ensure(self.can_heal(), Errno::NOTCONN)?;
        let blame = Box::pin(self.thin_arbiter_counts(member)).await;
        if is_full {
            self.full_crawl(member).await?;
        } else {
            // An interrupted name heal may have parked a file. Name it before a heal clears its changelog.
            self.name_parked_on_others(member).await;
            self.index_crawl(member).await?;
            let is_idle = self.crawl_progress() == CrawlStats::default();
            if is_idle {
                self.name_parked_inodes(member).await?;
            } else {
                self.name_parked_on_others(member).await;
            }
            let nameless = self.clean_anonymous_dir(member, is_idle).await?;
            self.self_heal.progress.set_nameless(nameless);
        }
        if let Some(before) = blame {
            // If this fails, the next crawl tries again.
            let _ = Box::pin(self.clear_thin_arbiter(member, before)).await;
        }
        Ok(self.crawl_progress())
    }

    async fn name_parked_on_others(&self, member: usize) {
        for sink in self.up().iter().filter(|sink| *sink != member) {
            // A sink that is lost now does this in its own next crawl.
            let _ = self.name_parked_inodes(sink).await;
        }
    }

    async fn full_crawl(&self, member: usize) -> Result<()> {
        let mut directories = vec![ROOT];
        self.tally_heal(self.heal_inode(ROOT, ALL_KINDS).await);
        while let Some(directory) = directories.pop() {
            let Some(mut list) = optional(self.brick(member).open_directory(directory).await)? else {
                continue;
            };
            while let Some(names) = list.next_names().await? {
                let steps =
                    names.into_iter().map(|name| self.heal_crawled(member, directory, name)).collect();
                directories.extend(self.throttled(steps, 1).await.into_iter().flatten());
            }
        }
        Ok(())
    }

    /// Heals a name and its inode. Returns the gfid if the inode is a directory.
    async fn heal_crawled(&self, member: usize, directory: Gfid, name: Vec<u8>) -> Option<Gfid> {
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
