//! Keeps one name of an inode that an interrupted rename has left with different names on different bricks.

use gluster_format::Gfid;

use super::names::{holders, with_gfid};
use super::tombstones::{was_on, was_removed};
use super::{BrickCopy, HealJob, NameHeal};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::healer_client::Dentry;
use crate::inode::DIRECTORY;
use crate::replicate::{Loc, TransactionType};

/// A name of an inode that a name heal would remove.
struct DoomedEntry {
    entry: Dentry,
    /// A heal source has the name, and no other inode claims it.
    is_vouched_for: bool,
}

impl NameHeal<'_> {
    /// Keeps name heal from removing all names of an inode. After an interrupted rename, two bricks can have
    /// the inode under different names, each of which a heal would remove. In that case `name` is kept. If
    /// another inode is entitled to `name`, or if only the other name is on a heal source, the inode is
    /// instead renamed to its other name, and the function returns true.
    pub(super) async fn save_last_names<'a>(
        self,
        job: &HealJob<'_>,
        parent: &[BrickCopy],
        name: &[u8],
        lookups: &'a [Result<BrickCopy, Errno>],
        copies: &mut Vec<(usize, &'a BrickCopy)>,
    ) -> Result<bool, Errno> {
        let sources = self.entry_sources(job, parent)?;
        for (sink, copy) in job.members.iter().filter_map(|at| Some((at, with_gfid(&lookups[at])?))) {
            let gfid = copy.attributes.gfid;
            if job.is_partial() || copies.first().is_some_and(|(_, claim)| claim.attributes.gfid == gfid) {
                continue;
            }
            // A name that only the arbiter has is not hollow if the data is left without another.
            if copies.is_empty() && sources.contains(sink) && Box::pin(self.has_nameless_data(copy)).await {
                copies.push((sink, copy));
                continue;
            }
            // A directory that every brick still has was never removed.
            if copies.is_empty()
                && copy.kind() == DIRECTORY
                && Box::pin(self.is_parked_on_all_but(sink, gfid)).await
            {
                copies.push((sink, copy));
                continue;
            }
            // A rename cannot be undone once its old name counts as removed.
            if let Some((_, target)) = copies.first()
                && sources.contains(sink)
                && Box::pin(self.has_replaced(sink, target.attributes.gfid)).await
                && Box::pin(self.is_stale_on_all_but(sink, gfid)).await
            {
                *copies = vec![(sink, copy)];
                return Ok(false);
            }
            // A source takes its rename back, or it could later vouch for the absence of both names.
            if (copies.is_empty() || copy.kind() == DIRECTORY)
                && sources.contains(sink)
                && let Some(home) = Box::pin(self.entry_missing_on(sink, gfid)).await
                && Box::pin(self.move_name(job, sink, gfid, (job.gfid, name), (home.0, &home.1), &home))
                    .await
                    .is_ok()
            {
                return Ok(true);
            }
            let Some(DoomedEntry { entry: other, is_vouched_for }) = Box::pin(self.doomed_entry(
                job.members.difference(holders(lookups, copy)),
                gfid,
                (job.gfid, name),
                sources,
            ))
            .await
            else {
                // A source that is left with neither name of its rename could later vouch for the absence of both.
                if !copies.is_empty()
                    && sources.contains(sink)
                    && self.set.replica_count() > 2
                    && copy.kind() != DIRECTORY
                    && let Some(home) = Box::pin(self.entry_missing_on(sink, gfid)).await
                {
                    // If that name is locked, another client is changing or healing it.
                    let _ = Box::pin(self.add_name(job, sink, copy, &home)).await;
                }
                continue;
            };
            // A sink may have missed the unlink of `name`, while a failed link left the other name.
            let prefers_other = !copies.is_empty() || is_vouched_for && !sources.contains(sink);
            if prefers_other
                && matches!(
                    self.healer.lookup_copies(Loc::Name(other.0, &other.1)).await[sink],
                    Err(Errno::NOENT)
                )
            {
                // This brick may be the only source before the other inode has taken `name`, so it keeps the name until
                // then. That needs quorum and changelog to decide between the two inodes.
                let alone = BrickSet::one(sink);
                if !copies.is_empty()
                    && copy.kind() != DIRECTORY
                    && (self.set.replica_count() > 2
                        || self.set.has_quorum(alone) && self.set.intersects_every_quorum(alone))
                    && !self.healer.direction(parent, TransactionType::Entry).sources.is_empty()
                {
                    Box::pin(self.add_name(job, sink, copy, &other)).await?;
                    continue;
                }
                Box::pin(self.move_name(job, sink, gfid, (job.gfid, name), (other.0, &other.1), &other))
                    .await?;
                return Ok(true);
            }
            // Both names are taken. A lone rival on a brick that has missed writes to this file is from before a power cut.
            if let [(brick, rival)] = copies[..]
                && self.set.replica_count() > 2
                && holders(lookups, rival).len() == 1
                && copy.blames(brick, TransactionType::Data)
            {
                *copies = vec![(sink, copy)];
            }
            // If the other name is preferred but still taken here, the file is parked until the heal of that name.
            if copies.is_empty() && !(prefers_other && self.set.self_heal.uses_anonymous_inodes()) {
                copies.push((sink, copy));
            }
        }
        Ok(false)
    }

    /// Looks for another name of the inode `gfid` that self-heal is going to remove. Returns it only if
    /// exactly one of the bricks in `others` has a name for the inode, other than a parked, removed or stale one.
    ///
    /// With more than two bricks, both that brick and the one being healed may have missed a real removal.
    /// One of the two must therefore be a heal source, unless the rest still have the inode or missed its creation,
    /// and no source may have removed it. `sources` are the heal sources of the directory of the entry `healed`.
    async fn doomed_entry(
        self,
        others: BrickSet,
        gfid: Gfid,
        healed: (Gfid, &[u8]),
        sources: BrickSet,
    ) -> Option<DoomedEntry> {
        let copies = self.healer.lookup_copies(Loc::Inode(gfid)).await;
        if was_removed(&copies, healed.0, healed.1) {
            return None;
        }
        let is_void =
            |(parent, name): &Dentry| self.is_anonymous_dir(*parent) || was_removed(&copies, *parent, name);
        let named: BrickSet = others
            .iter()
            .filter(|at| copies[*at].as_ref().is_ok_and(|copy| copy.attributes.nlink > 0))
            .collect();
        let mut places: Vec<(usize, Dentry)> = Vec::new();
        for holder in named.iter() {
            places.push((holder, self.set.brick(holder).locate(gfid, is_void).await?));
        }
        places.retain(|(_, entry)| !is_void(entry));
        // A removal takes a file from some brick, or leaves a tombstone if it parks the file.
        let is_everywhere = named == others
            && !copies.iter().flatten().any(|copy| self.set.all().iter().any(|brick| was_on(copy, brick)));
        if places.len() == 2 && places[0].1 != places[1].1 {
            places = Box::pin(self.without_former_name(places, gfid, &copies)).await.ok()?;
        }
        let [(holder, entry)]: [(usize, Dentry); 1] = places.try_into().ok()?;
        let (sources_there, claims) = self.claimants(&entry).await.ok()?;
        // Blame for data alone comes from a writer. A healer blames for everything, and then creates the
        // copy.
        let has_missed_it = |brick| {
            copies.iter().flatten().any(|copy| {
                copy.blames(brick, TransactionType::Data) && !copy.blames(brick, TransactionType::Metadata)
            })
        };
        let lacking = others.difference(named);
        let witnesses = lacking.intersection(sources).intersection(sources_there);
        // A brick that has lost its last link while another kept the file has caused a tombstone.
        let never_had_it = |brick: usize| {
            copies
                .iter()
                .flatten()
                .all(|copy| !was_on(copy, brick) && copy.blames(brick, TransactionType::Data))
        };
        // Any removal would then have needed both holders for its quorum.
        let was_nowhere_else =
            !lacking.is_empty() && witnesses.is_empty() && lacking.iter().all(never_had_it);
        let is_alive = (self.set.replica_count() == 2
            || is_everywhere
            || was_nowhere_else
            || !sources.difference(others).is_empty()
            || sources_there.contains(holder))
            && witnesses.iter().all(has_missed_it);
        let is_doomed = claims.first() != Some(&gfid);
        let is_there = self.healer.lookup_copies(Loc::Name(entry.0, &entry.1)).await[holder]
            .as_ref()
            .is_ok_and(|seen| seen.attributes.gfid == gfid);
        let is_vouched_for = claims.is_empty() && sources_there.contains(holder);
        (is_alive && is_doomed && is_there).then_some(DoomedEntry { entry, is_vouched_for })
    }

    /// When three bricks have an inode under three names, one has missed an earlier rename. Drops that brick from
    /// `places`, the names on two of them. Returns none if it is the third brick, and a later name is available.
    async fn without_former_name(
        self,
        mut places: Vec<(usize, Dentry)>,
        gfid: Gfid,
        copies: &[Result<BrickCopy, Errno>],
    ) -> Result<Vec<(usize, Dentry)>, Errno> {
        // A rename sets the ctime.
        let ctime = |brick: usize| {
            copies[brick].as_ref().ok().map(|it| (it.attributes.ctime, it.attributes.ctime_nsec))
        };
        places.sort_by_key(|(holder, _)| ctime(*holder));
        let is_third_oldest = self.set.all().iter().any(|brick| ctime(brick) < ctime(places[0].0));
        let mut current: Vec<(usize, Dentry)> = Vec::new();
        for (holder, entry) in &places {
            let (sources, claimants) = self.claimants(entry).await?;
            let is_available = match claimants.first() {
                Some(target) => sources.contains(*holder) && self.has_replaced(*holder, *target).await,
                None => true,
            };
            if is_third_oldest && is_available && self.set.self_heal.uses_anonymous_inodes() {
                return Ok(Vec::new());
            }
            if sources.contains(*holder) || claimants.contains(&gfid) {
                current.push((*holder, entry.clone()));
            }
        }
        Ok(if current.is_empty() { places.split_off(1) } else { current })
    }
}
