//! The self-heal daemon's crawls: the index crawl heals what a brick's indices list, and the full crawl
//! visits every file.

use std::time::Duration;

use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::{ALL_KINDS, ANONYMOUS_INODE_DIR_PREFIX, Crawler, DIRTY_INDEX, ENTRY_CHANGES_INDEX, HealOutcome};
use crate::errno::{ensure, optional};
use crate::healer_client::{PENDING_INDEX, servers};
use crate::inode::DIRECTORY;
use crate::replicate::Loc;
use crate::{CrawlStats, Errno, Result};

impl Crawler<'_> {
    pub async fn servers(self) -> Vec<(usize, Option<Uuid>)> {
        servers(self.set.up(), |member| self.set.brick(member)).await
    }

    async fn index_crawl(self, member: usize) -> Result<()> {
        self.index_blaming_root(member).await;
        for gfid in self.set.brick(member).damaged_files().await {
            self.tally(self.heal_listed(member, gfid).await);
        }
        // Directories first: a new file can be healed only once the sink has its name.
        for index_key in [ENTRY_CHANGES_INDEX, PENDING_INDEX, DIRTY_INDEX] {
            let Some(mut list) = self.set.brick(member).open_index(index_key).await? else { continue };
            let index = list.gfid();
            while let Some(names) = list.next_names().await? {
                let step = |name| self.heal_indexed(member, index, name, index_key == ENTRY_CHANGES_INDEX);
                self.healer.throttled(names.into_iter().map(step).collect(), 1).await;
            }
        }
        Ok(())
    }

    /// Puts the root back into a brick's index if it blames another brick. That blame alone leads to a new replica's
    /// files, and a process with the previous volfile, which does not see it, removes the index entry as stale.
    async fn index_blaming_root(self, member: usize) {
        let root = self.healer.lookup_copies(Loc::Inode(ROOT)).await.swap_remove(member);
        if root.is_ok_and(|root| root.pending.iter().any(|counts| *counts != [0; 3])) {
            self.healer.update_index(member, ROOT).await;
        }
    }

    /// Heals an inode that a brick lists, and before that its name, if another brick lacks the inode.
    async fn heal_listed(self, member: usize, gfid: Gfid) -> Result<HealOutcome> {
        let outcome = self.healer.heal(gfid, ALL_KINDS).await;
        // Normally the parent directory is marked too and healed in this crawl, but not if the client died
        // while creating the inode, or a power cut has undone that.
        if outcome == Ok(HealOutcome::NameMissing)
            && self.crawl_progress().healed == 0
            && Box::pin(self.set.names().heal_path(member, gfid)).await.is_ok()
        {
            return self.healer.heal(gfid, ALL_KINDS).await;
        }
        outcome
    }

    async fn heal_indexed(self, member: usize, index: Gfid, name: Vec<u8>, is_directory: bool) {
        let Ok(gfid) = Uuid::try_parse_ascii(&name).map(Uuid::into_bytes) else { return };
        let outcome = self.heal_listed(member, gfid).await;
        match outcome {
            Err(Errno::NOENT | Errno::STALE) => {
                self.set.brick(member).remove_internal_entry(index, &name, is_directory).await
            }
            Ok(HealOutcome::NotNeeded) => self.healer.update_index(member, gfid).await,
            // The directory is also in one of the other indices, and is counted there.
            Err(_) if is_directory => return,
            _ => {}
        }
        self.tally(outcome);
    }

    fn tally(self, outcome: Result<HealOutcome>) {
        match outcome {
            Err(Errno::IO) => self.set.self_heal.progress.count_split_brain(),
            _ => self.set.self_heal.progress.count(outcome),
        }
    }

    pub fn crawl_progress(self) -> CrawlStats {
        self.set.self_heal.progress.get()
    }

    pub const fn heal_timeout(self) -> Duration {
        self.set.self_heal.options.timeout
    }

    /// Runs an index crawl of a brick, or a full crawl if `is_full`. Fails with ENOTCONN if too few bricks
    /// are connected.
    pub async fn crawl(self, member: usize, is_full: bool) -> Result<CrawlStats> {
        self.set.self_heal.progress.reset();
        if self.set.replica_count() < 2 {
            return Ok(CrawlStats::default());
        }
        ensure(self.healer.can_heal(), Errno::NOTCONN)?;
        let blame = Box::pin(self.set.arbitration().counts(member)).await;
        if is_full {
            self.full_crawl(member).await?;
        } else {
            // An interrupted name heal may have parked a file. Name it before a heal clears its changelog.
            self.name_parked_on_others(member).await;
            self.index_crawl(member).await?;
            let is_idle = self.crawl_progress() == CrawlStats::default();
            if is_idle {
                self.set.names().name_parked_inodes(member).await?;
            } else {
                self.name_parked_on_others(member).await;
            }
            let nameless = self.set.names().clean_anonymous_dir(member, is_idle).await?;
            self.set.self_heal.progress.set_nameless(nameless);
        }
        if let Some(before) = blame {
            // If this fails, the next crawl tries again.
            let _ = Box::pin(self.set.arbitration().clear(member, before)).await;
        }
        Ok(self.crawl_progress())
    }

    async fn name_parked_on_others(self, member: usize) {
        for sink in self.set.up().iter().filter(|sink| *sink != member) {
            // A sink that is lost now does this in its own next crawl.
            let _ = self.set.names().name_parked_inodes(sink).await;
        }
    }

    async fn full_crawl(self, member: usize) -> Result<()> {
        let mut directories = vec![ROOT];
        self.tally(self.healer.heal(ROOT, ALL_KINDS).await);
        while let Some(directory) = directories.pop() {
            let Some(mut list) = optional(self.set.brick(member).open_directory(directory).await)? else {
                continue;
            };
            while let Some(names) = list.next_names().await? {
                let steps =
                    names.into_iter().map(|name| self.heal_crawled(member, directory, name)).collect();
                directories.extend(self.healer.throttled(steps, 1).await.into_iter().flatten());
            }
        }
        Ok(())
    }

    /// Heals a name and its inode. Returns the gfid if the inode is a directory.
    async fn heal_crawled(self, member: usize, directory: Gfid, name: Vec<u8>) -> Option<Gfid> {
        if directory == ROOT && name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes()) {
            return None;
        }
        if let Err(errno) = self.set.names().heal_name(directory, &name).await {
            self.tally(Err(errno));
        }
        let found = self.healer.lookup_copies(Loc::Name(directory, &name)).await.swap_remove(member).ok()?;
        self.tally(self.healer.heal(found.attributes.gfid, ALL_KINDS).await);
        (found.kind() == DIRECTORY).then_some(found.attributes.gfid)
    }
}
