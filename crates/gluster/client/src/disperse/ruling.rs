//! Decides which inode a name refers to when the bricks of its directory disagree.
//!
//! A name stays if enough bricks to decode have it. An interrupted rename can leave too few under every name
//! of an inode; it is then completed, where upstream would remove them all.

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;

use super::NameHeal;
use super::answers::groups;
use super::claims::ATTRIBUTES;
use super::eager_lock::Access;
use super::fragment::{DATA, Fragment};
use super::health::Health;
use super::sink_entries::is_parked;
use super::transaction::Transaction;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::healer_client::Dentry;
use crate::inode::{DIRECTORY, kind};

/// Each brick's entry under one name. ENOENT means that it has none, and ENODATA that it has one without a gfid.
pub type Entries = [(usize, Result<Iatt, Errno>)];

#[derive(Default)]
pub struct Ruling {
    /// The inode that gets the name.
    pub winner: Option<Iatt>,
    /// An interrupted rename has moved this inode elsewhere on this brick, and that name must be healed first.
    pub renamed_on: Option<(usize, Gfid)>,
    /// An inode whose removal was interrupted after it had left too few fragments. The rest can go.
    pub remnant: Option<Gfid>,
}

impl Ruling {
    fn keep(attributes: &Iatt) -> Self {
        Self { winner: Some(attributes.clone()), ..Self::default() }
    }
}

impl NameHeal<'_> {
    /// Rules on a name in a locked directory.
    pub(super) async fn rule(
        self,
        transaction: &Transaction,
        name: &[u8],
        entries: &Entries,
    ) -> Result<Ruling, Errno> {
        let (good, mut ruling) = (transaction.good(), Ruling::default());
        let named = || entries.iter().filter_map(|(brick, entry)| Some((*brick, entry.as_ref().ok()?)));
        let (mut has_victim, mut replacement) = (false, None);
        let with_entry: BrickSet = named().map(|(brick, _)| brick).collect();
        let is_on_all_good = good.difference(with_entry).is_empty();
        // A rename's target that has enough fragments only with those of stale bricks.
        let mut half_replaced: Option<&Iatt> = None;
        let (mut undone, mut completed) = (None, None);
        let mut needs_unreachable = false;
        for (gfid, holders) in groups(named().map(|(brick, it)| (brick, it.gfid))) {
            let witness = named()
                .filter(|(brick, _)| holders.contains(*brick))
                .min_by_key(|(it, _)| !good.contains(*it));
            let Some((_, attributes)) = witness.filter(|_| !is_parked(name)) else { continue };
            if holders.len() >= self.set.data_bricks() {
                for (brick, rival) in named().filter(|(brick, _)| good.difference(holders).contains(*brick)) {
                    if self
                        .is_irreversible(brick, rival, attributes, (transaction.gfid(), name.to_vec()))
                        .await
                    {
                        return Ok(Ruling { remnant: Some(gfid), ..Ruling::keep(rival) });
                    }
                }
                if !self.is_remnant(transaction, gfid, good.difference(holders)).await? {
                    return Ok(Ruling::keep(attributes));
                }
                ruling.remnant = Some(gfid);
                continue;
            }
            let inode = self.set.health(gfid).await;
            let has_good_holder = !holders.intersection(good).is_empty();
            let is_unknown = !inode.unreachable().intersection(good).is_empty()
                || inode.named().len() < self.set.data_bricks()
                    && inode.may_be_on_unreachable(self.set.data_bricks());
            if has_good_holder && is_unknown {
                return Err(Errno::NOTCONN);
            }
            if inode.named().len() < self.set.data_bricks() {
                has_victim |= has_good_holder;
                needs_unreachable |= has_good_holder
                    && inode.named().union(inode.unreachable()).len() >= self.set.data_bricks();
                continue;
            }
            if has_good_holder && is_on_all_good && !inode.absent().intersection(good).is_empty() {
                half_replaced = half_replaced.or(Some(attributes));
                // Undo the rename if its target is readable, or the stale bricks' name for it would be restored.
                if inode.sources(DATA).len() >= self.set.data_bricks() {
                    replacement = Some(attributes);
                    undone = Some(Ruling::keep(attributes));
                }
            } else {
                replacement = replacement.or(has_good_holder.then_some(attributes));
            }
            // Undo an interrupted removal, or the inode would be left with the former name that a stale brick has.
            let is_half_removed =
                good.difference(holders).intersection(with_entry.union(inode.named())).is_empty();
            // A rename has replaced the remnant, which cannot be undone.
            if has_good_holder && (is_half_removed || ruling.remnant.is_some())
                || self.is_last_name(&inode, holders, (transaction.gfid(), name.to_vec()), gfid).await
            {
                if ruling.remnant.is_none()
                    && self.is_remnant(transaction, gfid, good.difference(holders)).await?
                {
                    ruling.remnant = Some(gfid);
                    replacement.take_if(|it| it.gfid == gfid);
                    half_replaced.take_if(|it| it.gfid == gfid);
                    continue;
                }
                return Ok(Ruling { remnant: ruling.remnant, ..Ruling::keep(attributes) });
            }
            match self
                .rule_on_rename(&inode, holders.intersection(good), good.difference(holders), attributes)
                .await
            {
                Ruling { winner: None, renamed_on, .. } => {
                    ruling.renamed_on = ruling.renamed_on.or(renamed_on)
                }
                kept @ Ruling { renamed_on: None, .. } => completed = completed.or(Some(kept)),
                renamed => ruling = renamed,
            }
        }
        if let Some(completed) = completed {
            // If a replaced directory were parked, it would return under the former name that a stale brick has.
            let winner: Option<Gfid> = completed.winner.as_ref().map(|it| it.gfid);
            let replaced = half_replaced
                .filter(|it| kind(it.mode) == DIRECTORY && Some(it.gfid) != winner)
                .map(|it| it.gfid);
            return Ok(undone
                .filter(|_| ruling.remnant.is_none())
                .unwrap_or(Ruling { remnant: ruling.remnant.or(replaced), ..completed }));
        }
        // The rename's target is left on too few bricks, so undoing the rename would leave the name unused.
        has_victim |= ruling.remnant.is_some() || half_replaced.is_some();
        ruling.winner =
            ruling.winner.or_else(|| replacement.or(half_replaced).filter(|_| has_victim).cloned());
        // No good brick has seen the name unused, so one of its inodes may be whole with the unreachable bricks.
        if ruling.winner.is_none() && is_on_all_good && needs_unreachable {
            return Err(Errno::NOTCONN);
        }
        Ok(ruling)
    }

    /// Whether `brick` has renamed the file `moved` over `target` at `entry`, and no brick has another name for it that
    /// lasts. That happens if a power cut undoes the rename elsewhere, after the old name or its directory has gone.
    async fn is_irreversible(self, brick: usize, moved: &Iatt, target: &Iatt, entry: Dentry) -> bool {
        // A target that has been written since must stay.
        if kind(target.mode) == DIRECTORY
            || (target.mtime, target.mtime_nsec) > (moved.ctime, moved.ctime_nsec)
            || self.set.health(target.gfid).await.named().contains(brick)
            || !self.set.is_named_everywhere(moved.gfid).await
        {
            return false;
        }
        let is_known = |it: &Dentry| *it == entry || is_parked(&it.1);
        for other in self.set.all().iter() {
            let Some(found) = self.set.brick(other).locate(moved.gfid, is_known).await else { return false };
            if !is_known(&found) && self.set.health(found.0).await.absent().len() < self.set.data_bricks() {
                return false;
            }
        }
        true
    }

    /// Whether an interrupted change of the directory has removed a file from the good bricks `lacking` its name,
    /// and with them the fragments that it takes to read it.
    async fn is_remnant(self, directory: &Transaction, gfid: Gfid, lacking: BrickSet) -> Result<bool, Errno> {
        let is_cut_short = |file: &Health| {
            // An unlinked fragment lasts only as long as it is open.
            let unlinked = file.present().difference(file.named());
            file.is_file()
                && file.sources(DATA).difference(unlinked).len() < self.set.data_bricks()
                && !file.absent().union(unlinked).intersection(lacking).is_empty()
        };
        if lacking.is_empty()
            || !directory.found().is_dirty(DATA)
            || !is_cut_short(&self.set.health(gfid).await)
        {
            return Ok(false);
        }
        // Without the lock, a writer's versions may only seem to differ.
        let file = self.set.join(gfid, ATTRIBUTES, Access::Read).await?;
        match is_cut_short(file.found()) {
            true if !file.found().unreachable().is_empty() => Err(Errno::NOTCONN),
            is_remnant => Ok(is_remnant),
        }
    }

    /// Whether no brick has an inode under another name than `entry`, except as a parked one. That happens when
    /// the bricks have lost different parts of a series of renames.
    async fn is_last_name(self, inode: &Health, holders: BrickSet, entry: Dentry, gfid: Gfid) -> bool {
        let has_links = |it: &Fragment| kind(it.attributes.mode) != DIRECTORY && it.attributes.nlink > 1;
        inode.select(has_links).intersection(holders).is_empty()
            && self.is_only_parked(gfid, inode.named().difference(holders), Some(&entry)).await
    }

    /// Whether all of `bricks` are known to have an inode under no other name than a parked one, or `except`.
    pub(super) async fn is_only_parked(self, gfid: Gfid, bricks: BrickSet, except: Option<&Dentry>) -> bool {
        for brick in bricks.iter() {
            let found = self.set.brick(brick).locate(gfid, |(_, name)| is_parked(name)).await;
            if found.is_none_or(|found| Some(&found) != except && !is_parked(&found.1)) {
                return false;
            }
        }
        true
    }

    async fn has_parked_name(self, gfid: Gfid, brick: usize) -> bool {
        let found = self.set.brick(brick).locate(gfid, |(_, name)| !is_parked(name)).await;
        found.is_some_and(|(_, name)| is_parked(&name))
    }

    /// Rules on a name that too few bricks have, the `holders`. It is half of a rename if the inode depends on
    /// both the holders and the `others`, and has no more names on the holders, not counting a parked one.
    async fn rule_on_rename(
        self,
        inode: &Health,
        holders: BrickSet,
        others: BrickSet,
        attributes: &Iatt,
    ) -> Ruling {
        let others = others.intersection(inode.named());
        let is_directory = kind(attributes.mode) == DIRECTORY;
        let links = |(_, it): (usize, &Fragment)| if is_directory { 1 } else { it.attributes.nlink };
        let mut names: Vec<u32> = Vec::new();
        for holder in inode.fragments(holders).collect::<Vec<(usize, &Fragment)>>() {
            let is_staged = links(holder) > 1 && self.has_parked_name(attributes.gfid, holder.0).await;
            names.push(links(holder) - u32::from(is_staged));
        }
        let is_renamed = others.len() < self.set.data_bricks()
            && names.into_iter().min() <= inode.fragments(others).map(links).max();
        // A rename sets the ctime.
        let latest = |bricks: BrickSet| {
            inode
                .fragments(bricks)
                .map(|(brick, it)| ((it.attributes.ctime, it.attributes.ctime_nsec), brick))
                .max()
        };
        match (latest(holders), latest(others)) {
            (Some((here, _)), Some((there, brick))) if is_renamed => Ruling {
                renamed_on: (there > here).then_some((brick, attributes.gfid)),
                ..Ruling::keep(attributes)
            },
            // Once this name is used again, a power cut that takes the other one from a single brick could lose the inode.
            (Some(_), Some((_, brick))) => {
                Ruling { renamed_on: Some((brick, attributes.gfid)), ..Ruling::default() }
            }
            _ => Ruling::default(),
        }
    }
}
