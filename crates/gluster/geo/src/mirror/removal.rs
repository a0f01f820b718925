//! Takes names away on the secondary: gathers the evidence for the table of `decision`, and carries out its verdict.
//!
//! An inode that the primary still has under another name is *parked* until that name's turn, so that it need not be
//! copied again.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use gluster_client::{Errno, Inode};
use gluster_format::brick::TRASH_GFID;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, shard};
use rustix::fs::FileType;
use uuid::Uuid;

use super::aside::{Aside, is_duplicate_name};
use super::metadata::{ctime, mtime};
use super::names::Pair;
use super::shards::shard_index;
use super::{Mirror, Origin};
use crate::batch::Entry;
use crate::decision::{Elsewhere, NameCase, NameVerdict, Occasion, Proof};
use crate::error::{During, Result, Step};
use crate::patch::{PATCHES, Patches};
use crate::paths::{KEPT, Location, PARKED, paths_of};
use crate::volumes::Found;

fn is_directory(found: &Iatt) -> bool {
    FileType::from_raw_mode(found.mode).is_dir()
}

/// What has stayed in `.lockstep-geo-moving` although no record is outstanding.
#[derive(Default)]
pub struct Stranded {
    /// The names that parked inodes have on the primary. An interrupted round has left them to stand-ins.
    pub names: BTreeSet<Entry>,
    /// The primary has a parked inode, but its bricks do not know where.
    pub has_nameless: bool,
}

impl Mirror<'_> {
    /// The evidence that the primary's directory has lost its name for `found` by an application's will.
    pub(super) async fn proof(&self, parent: &Pair, name: &[u8], found: &Iatt) -> Result<Proof> {
        if self.origin == Origin::Records {
            return Ok(Proof::Recorded);
        }
        let Some(comparison) = self.comparison else { return Ok(Proof::None) };
        if parent.primary.gfid == shard::DIRECTORY
            && let Some(base) = shard::base_of(name)
        {
            if self.is_witnessed(found.gfid) {
                return Ok(Proof::Recorded);
            }
            // A shard goes with its file or by a truncation. The times of `/.shard` show neither.
            let Some((file, model)) = self.volumes.describe(self.volumes.primary, base).await? else {
                return Ok(Proof::Recorded);
            };
            if shard_index(name) > Some(self.shard_count(self.volumes.primary, &file).await?) {
                return Ok(Proof::Recorded);
            }
            let has_changed = comparison.is_suspect(&model, self.options.clock_skew_s);
            return Ok(if has_changed { Proof::Circumstantial } else { Proof::None });
        }
        let directory = self.volumes.primary.attributes(&Caller::default(), &parent.primary).await?;
        // A removal changes the directory, and comes after the last write to the file.
        let has_changed =
            comparison.is_suspect(&directory, self.options.clock_skew_s) && ctime(&directory) >= mtime(found);
        Ok(if has_changed && !self.is_unaccounted(found) { Proof::Circumstantial } else { Proof::None })
    }

    pub(super) async fn elsewhere(&self, found: &Iatt, has_other_name: bool) -> Result<Elsewhere> {
        Ok(match self.volumes.describe(self.volumes.primary, found.gfid).await? {
            None => Elsewhere::Nowhere,
            Some(_) if has_other_name => Elsewhere::Linked,
            Some(_) => Elsewhere::Moved,
        })
    }

    pub(super) fn verdict(
        &self,
        found: &Iatt,
        elsewhere: Elsewhere,
        occasion: Occasion,
        proof: Proof,
    ) -> NameVerdict {
        let proof = match proof {
            Proof::Recorded if self.is_witnessed(found.gfid) => Proof::Witnessed,
            Proof::Recorded if self.is_unaccounted(found) => Proof::None,
            proof => proof,
        };
        let ignores_deletes = self.options.ignores_deletes;
        let case = NameCase { state: self.situation.state, elsewhere, occasion, proof, ignores_deletes };
        let verdict = case.verdict();
        if verdict == NameVerdict::Keep {
            tracing::info!(gfid = %Uuid::from_bytes(found.gfid), ?case, "geo-replication keeps an inode");
        }
        verdict
    }

    pub(super) async fn evict(
        &self,
        parent: &Inode,
        name: &[u8],
        old: &Found,
        occasion: Occasion,
        proof: Proof,
    ) -> Result<()> {
        let found = &old.1;
        let elsewhere = self.elsewhere(found, !is_directory(found) && found.nlink > 1).await?;
        let verdict = self.verdict(found, elsewhere, occasion, proof);
        if occasion == Occasion::Absent
            && verdict != NameVerdict::Leave
            && self.is_needed_shard(parent, name, found).await?
        {
            return Ok(());
        }
        self.carry_out(verdict, parent, name, old, proof).await
    }

    async fn carry_out(
        &self,
        verdict: NameVerdict,
        parent: &Inode,
        name: &[u8],
        (inode, found): &Found,
        proof: Proof,
    ) -> Result<()> {
        match verdict {
            NameVerdict::Leave => Ok(()),
            NameVerdict::Park => {
                self.move_aside(Aside::Parked, parent, name, found.gfid).await.during(Step::SetAside)
            }
            NameVerdict::Keep => {
                if inode.is_directory() {
                    Box::pin(self.park_shared(inode)).await.during(Step::SetAside)?;
                }
                self.move_aside(Aside::Kept, parent, name, found.gfid).await.during(Step::SetAside)?;
                self.note_kept(inode, parent, name).await;
                Ok(())
            }
            NameVerdict::Remove => self.remove(parent, name, inode, proof).await.during(Step::Remove),
        }
    }

    /// A file that only the secondary has needs its shards where they are: for good if it has been kept, and else until
    /// it is removed.
    async fn is_needed_shard(&self, parent: &Inode, name: &[u8], found: &Iatt) -> Result<bool> {
        let volumes = self.volumes;
        if parent.gfid != shard::DIRECTORY {
            return Ok(found.gfid == shard::DIRECTORY);
        }
        let Some(base) = shard::base_of(name) else { return Ok(false) };
        let Some((file, _)) = volumes.describe(volumes.secondary, base).await? else { return Ok(false) };
        let paths = paths_of(volumes.secondary, &file).await?;
        let is_kept = paths.iter().any(|path| path.first().is_some_and(|top| top == KEPT));
        if is_kept {
            return Ok(true);
        }
        // A file that the primary still has has been truncated, unless it is an unfinished copy there.
        if let Some(location) = self.locate_original(base).await?
            && !matches!(location, Location::Parked | Location::Private)
        {
            return Ok(false);
        }
        if self.shards_may_wait {
            let findings = &mut self.outcome.borrow_mut().findings;
            let waiting =
                if self.origin == Origin::Records { &mut findings.shards } else { &mut findings.extras };
            waiting.insert((parent.gfid, name.to_vec()));
        }
        Ok(true)
    }

    /// The evidence for a directory holds for all that is in it.
    async fn remove(&self, parent: &Inode, name: &[u8], inode: &Arc<Inode>, proof: Proof) -> Result<()> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        if !inode.is_directory() {
            if parent.gfid != shard::DIRECTORY {
                self.note_lost_shards(inode).await?;
            }
            return Ok(secondary.unlink(caller, parent, name).await?);
        }
        let evict = async |name: &Vec<u8>, child: Found| {
            Box::pin(self.evict(inode, name, &child, Occasion::FileReplaced, proof)).await.map(|()| true)
        };
        while self.visit(inode, evict).await? {}
        Ok(secondary.rmdir(caller, parent, name).await?)
    }

    /// Removes the parked inodes that have got their new names or have been deleted. With `is_settled`, nothing has
    /// failed and no record is waiting.
    ///
    /// # Errors
    /// If a volume fails.
    pub async fn clear_parking(&self, is_settled: bool) -> Result<Stranded> {
        let volumes = self.volumes;
        let caller = &Caller::default();
        let stranded = RefCell::default();
        if !self.memory.has_parked.get() {
            return Ok(stranded.into_inner());
        }
        let root = volumes.secondary.root(caller).await?;
        if let Some((parking, _)) = volumes.lookup(volumes.secondary, &root, PARKED).await? {
            let clear = async |name: &Vec<u8>, parked: Found| {
                if name == PATCHES {
                    // Once nothing is outstanding, every file is whole.
                    if is_settled && self.memory.rewrites.is_empty() {
                        Patches::new(volumes, parked.0).remove_all(&parking).await?;
                    }
                    return Ok(false);
                }
                let elsewhere = if is_duplicate_name(name) {
                    Some(Elsewhere::Linked)
                } else {
                    self.elsewhere_of_parked(&parked.1, is_settled, &stranded).await?
                };
                let Some(elsewhere) = elsewhere else { return Ok(false) };
                let verdict = self.verdict(&parked.1, elsewhere, Occasion::Parked, Proof::Recorded);
                self.carry_out(verdict, &parking, name, &parked, Proof::Recorded).await?;
                Ok(verdict != NameVerdict::Leave)
            };
            while self.visit(&parking, clear).await? {}
            match volumes.secondary.rmdir(caller, &root, PARKED).await {
                Err(Errno::NOTEMPTY) => return Ok(stranded.into_inner()),
                removed => removed?,
            }
            self.mirror_inode(ROOT, &[]).await?;
        }
        self.memory.has_parked.set(false);
        Ok(stranded.into_inner())
    }

    /// For a file that has lost its name on the primary. Bricks store a path for each new name, except one in the trash.
    async fn is_in_trash(&self, file: Gfid) -> Result<bool> {
        let volumes = self.volumes;
        let Some(inode) = volumes.find(volumes.primary, file).await? else { return Ok(false) };
        Ok(!inode.is_directory()
            && volumes
                .if_present(paths_of(volumes.primary, &inode))
                .await?
                .is_some_and(|paths| paths.is_empty())
            && volumes.find(volumes.primary, TRASH_GFID).await?.is_some())
    }

    /// Returns `None` if the inode must wait for outstanding work.
    async fn elsewhere_of_parked(
        &self,
        found: &Iatt,
        is_settled: bool,
        stranded: &RefCell<Stranded>,
    ) -> Result<Option<Elsewhere>> {
        let elsewhere = self.elsewhere(found, !is_directory(found) && found.nlink > 1).await?;
        // A replaced directory stays until its successor has been filled.
        if !is_settled && (elsewhere == Elsewhere::Moved || is_directory(found)) {
            return Ok(None);
        }
        if elsewhere != Elsewhere::Moved {
            return Ok(Some(elsewhere));
        }
        if self.memory.rewrites.contains(found.gfid) {
            return Ok(None);
        }
        Ok(match self.locate_original(found.gfid).await? {
            None | Some(Location::Trash) => Some(Elsewhere::Nowhere),
            Some(Location::Parked) => Some(Elsewhere::Waiting),
            Some(Location::Private) => Some(Elsewhere::Hidden),
            Some(Location::Public(entry)) => {
                stranded.borrow_mut().names.insert(entry);
                Some(Elsewhere::Moved)
            }
            Some(Location::Unknown) if self.is_in_trash(found.gfid).await? => Some(Elsewhere::Nowhere),
            // Only a comparison that has not found it either shows that it has no name.
            Some(Location::Unknown) if self.origin == Origin::Overdue => Some(Elsewhere::Hidden),
            Some(Location::Unknown) => {
                stranded.borrow_mut().has_nameless = true;
                None
            }
        })
    }
}
