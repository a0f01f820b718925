//! Removes names that the holder of a directory's write delegation knows to be removed. The changelogs may have no
//! source, or the wrong one, if bricks have failed in turn, and a heal would then bring such a name back.

use gluster_format::Gfid;

use super::NameHeal;
use super::sink_entries::Loser;
use crate::errno::optional;
use crate::replicate::Loc;
use crate::{Errno, Result};

impl NameHeal<'_> {
    /// Removes a name if a quorum lacks it. Otherwise a power cut may have undone a rename, and the name be needed.
    pub async fn finish_removal(self, directory: Gfid, name: &[u8]) -> Result<()> {
        let job = self.healer.start_job(directory)?;
        let lookups = self.healer.lookup_copies(Loc::Name(directory, name)).await;
        job.check_connections()?;
        let lacking = job.members.filter(|brick| matches!(lookups[*brick], Err(Errno::NOENT | Errno::STALE)));
        // Without overlapping quorums, one brick is no evidence against another.
        if self.set.has_quorum(lacking) && self.set.intersects_every_quorum(lacking) {
            for (brick, old) in lookups.iter().enumerate() {
                let loser = old.as_ref().ok().map(|copy| Loser { copy, is_discarded: false });
                self.replace_entry(&job, brick, name, loser, None).await?;
            }
        }
        Ok(())
    }

    /// Removes the stale entries from all copies of a directory that is known to be empty. Does nothing unless all
    /// bricks are connected.
    pub async fn finish_removals_in(self, directory: Gfid) -> Result<()> {
        if !self.healer.can_heal() || self.set.up() != self.set.all() {
            return Ok(());
        }
        for brick in self.set.all().iter() {
            let Some(mut list) = optional(self.set.brick(brick).open_directory(directory).await)? else {
                continue;
            };
            while let Some(names) = list.next_names().await? {
                for name in names {
                    optional(self.finish_removal(directory, &name).await)?;
                }
            }
        }
        Ok(())
    }
}
