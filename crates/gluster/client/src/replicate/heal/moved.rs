//! Heals inodes that some bricks have under another name, or lack, because a rename or create was
//! interrupted.

use gluster_format::fop::{Lookup, Request};
use gluster_format::{Gfid, ROOT};

use super::names::{holders, with_gfid};
use super::{BrickCopy, HealJob, NameHeal};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::healer_client::Dentry;
use crate::inode::DIRECTORY;
use crate::replicate::{Loc, Lock, TransactionType};

impl NameHeal<'_> {
    /// Finds a name of the inode on one brick. Prefers a name outside the anonymous inode directory.
    pub async fn locate(self, member: usize, gfid: Gfid) -> Option<Dentry> {
        self.set.brick(member).locate(gfid, |(parent, _)| self.is_anonymous_dir(*parent)).await
    }

    /// Heals the name that an inode has on `member`, or that of a parent directory if other bricks lack the
    /// parent too.
    pub(super) async fn heal_path(self, member: usize, gfid: Gfid) -> Result<(), Errno> {
        let entry = self.locate(member, gfid).await.filter(|(parent, _)| !self.is_anonymous_dir(*parent));
        let (parent, name) = entry.ok_or(Errno::AGAIN)?;
        match self.heal_name(parent, &name).await {
            Err(Errno::NOENT | Errno::STALE) if parent != ROOT => {
                Box::pin(self.heal_path(member, parent)).await
            }
            outcome => outcome,
        }
    }

    /// Heals a name, and then the name that its file had before on each brick that has missed a rename. Such a link
    /// would keep the file after its removal, and could pass for half of an interrupted rename.
    pub(in crate::replicate) async fn heal_name_and_former_names(
        self,
        directory: Gfid,
        name: &[u8],
    ) -> Result<(), Errno> {
        self.heal_name(directory, name).await?;
        let lookups = self.healer.lookup_copies(Loc::Name(directory, name)).await;
        let fewest = lookups.iter().flatten().map(|it| it.attributes.nlink).min();
        let is_known = |(parent, other): &Dentry| {
            self.is_anonymous_dir(*parent) || (*parent, &other[..]) == (directory, name)
        };
        for brick in self.set.all().iter() {
            if let Some(copy) = with_gfid(&lookups[brick])
                && copy.kind() != DIRECTORY
                && Some(copy.attributes.nlink) > fewest
                && let Some(former) = self.set.brick(brick).locate(copy.attributes.gfid, is_known).await
                && !is_known(&former)
            {
                // If this fails, the next crawl heals the name.
                let _ = self.heal_name(former.0, &former.1).await;
            }
        }
        Ok(())
    }

    /// The parent and name under which enough of the bricks in `others` to intersect every quorum have the
    /// directory `gfid`. No acknowledged rename can have moved it away from there.
    pub(super) async fn entry_by_quorum(self, others: BrickSet, gfid: Gfid) -> Option<Dentry> {
        if !self.set.intersects_every_quorum(others) {
            return None;
        }
        let mut places = Vec::new();
        for member in others.iter() {
            places.extend(self.locate(member, gfid).await.map(|place| (member, place)));
        }
        let holders = |place: &Dentry| {
            places.iter().filter(|(_, other)| other == place).map(|(member, _)| *member).collect()
        };
        let mut named = places.iter().map(|(_, place)| place).filter(|place| !self.is_anonymous_dir(place.0));
        named.find(|place| self.set.intersects_every_quorum(holders(place))).cloned()
    }

    /// Repeats on `sink` a source's rename of the inode `gfid` from `name`, and returns whether
    /// it has. If the sink only lost `name`, it could outvote the source for the new name, with an absent brick.
    pub(super) async fn complete_rename(
        self,
        job: &HealJob<'_>,
        sink: usize,
        name: &[u8],
        gfid: Gfid,
    ) -> Result<bool, Errno> {
        let Some(holder) = job.members.iter().find(|brick| *brick != sink) else { return Ok(false) };
        let Some(new) = self.locate(holder, gfid).await.filter(|it| !self.is_anonymous_dir(it.0)) else {
            return Ok(false);
        };
        // The caller holds the lock of `name`, so waiting for this one could deadlock.
        let lock = Lock::Entry { domain: &self.set.name, directory: new.0, name: &new.1 };
        let Ok(held) = self.set.locker().try_lock(BrickSet::one(sink), lock).await else { return Ok(false) };
        let rename = async {
            let lookups = self.healer.lookup_copies(Loc::Name(new.0, &new.1)).await;
            let has_inode = |brick: usize| lookups[brick].as_ref().is_ok_and(|it| it.attributes.gfid == gfid);
            if has_inode(holder) && matches!(lookups[sink], Err(Errno::NOENT)) {
                return match self.rename_on(job, sink, (job.gfid, name), (new.0, &new.1)).await {
                    Err(Errno::NOTCONN) => Err(Errno::NOTCONN),
                    // The sink may lack the new directory, or still have it below the renamed one.
                    renamed => Ok(renamed.is_ok()),
                };
            }
            let Some(replaced) = with_gfid(&lookups[sink]).filter(|_| has_inode(holder) && !has_inode(sink))
            else {
                return Ok(false);
            };
            if self.is_stale_entry(sink, &new, replaced.attributes.gfid).await != Ok(true) {
                return Ok(false);
            }
            let there = self.healer.start_job(new.0)?;
            job.check_connections()?;
            self.replace_entry(&there, sink, &new.1, Some(replaced), None).await?;
            self.rename_on(job, sink, (job.gfid, name), (new.0, &new.1)).await.map(|()| true)
        };
        let renamed = rename.await;
        self.set.locker().unlock(held);
        renamed
    }

    /// Renames a directory on one sink from its current name to `name`, which the caller has locked. Fails
    /// with EAGAIN if that is not possible now.
    pub(super) async fn move_directory_here(
        self,
        job: &HealJob<'_>,
        sink: usize,
        gfid: Gfid,
        name: &[u8],
    ) -> Result<(), Errno> {
        let old = self.locate(sink, gfid).await.ok_or(Errno::AGAIN)?;
        self.move_name(job, sink, gfid, (old.0, &old.1), (job.gfid, name), &old).await
    }

    /// Gives a name to the directory `gfid` if all its copies are parked or below a parked directory, and returns
    /// whether they were.
    pub async fn unpark_directory(self, gfid: Gfid, parent: Gfid, name: &[u8]) -> Result<bool, Errno> {
        let Ok(job) = self.healer.start_job(parent) else { return Ok(false) };
        let copies = self.healer.lookup_copies(Loc::Inode(gfid)).await;
        let bricks: BrickSet = job.members.iter().filter(|brick| copies[*brick].is_ok()).collect();
        let unpark = async {
            if !self.is_in_parked_tree(bricks, gfid).await {
                return Ok(false);
            }
            for brick in bricks.iter() {
                self.move_directory_here(&job, brick, gfid, name).await?;
            }
            Ok(true)
        };
        job.with_lock(job.name_lock(name), unpark).await
    }

    /// After a rename to `name` is undone on the brick `on`, creates the empty directory that it had replaced, if the
    /// remaining bricks have it or have missed its creation. Otherwise `on` could vouch for its absence.
    async fn restore_replaced_directory(self, on: usize, parent: Gfid, name: &[u8]) -> Result<(), Errno> {
        if self.set.replica_count() <= 2 || self.is_anonymous_dir(parent) {
            return Ok(());
        }
        let lookups = self.healer.lookup_copies(Loc::Name(parent, name)).await;
        for holder in self.set.all().iter().filter(|brick| *brick != on) {
            let Some(copy) = with_gfid(&lookups[holder]).filter(|it| it.kind() == DIRECTORY) else {
                continue;
            };
            let copies = self.healer.lookup_copies(Loc::Inode(copy.attributes.gfid)).await;
            let was_replaced = self.set.all().iter().filter(|brick| *brick != holder).all(|brick| {
                holders(&lookups, copy).contains(brick)
                    || matches!(copies[brick], Err(Errno::NOENT | Errno::STALE))
                        && if brick == on {
                            !copy.blames(on, TransactionType::Entry)
                        } else {
                            matches!(copy.pending(brick), [_, metadata, 1] if metadata > 0)
                        }
            });
            if was_replaced {
                // The caller may hold a link lock of the same stripe. A directory has one name, and needs none.
                return self
                    .create_entry(&self.healer.start_job(parent)?, on, holder, (parent, name), copy)
                    .await;
            }
        }
        Ok(())
    }

    /// Gives a file another name on one brick. Fails with EAGAIN if that name is locked or taken.
    pub(super) async fn add_name(
        self,
        job: &HealJob<'_>,
        on: usize,
        file: &BrickCopy,
        (parent, name): &Dentry,
    ) -> Result<(), Errno> {
        let lock = Lock::Entry { domain: &self.set.name, directory: *parent, name };
        let held = self.set.locker().try_lock(BrickSet::one(on), lock).await?;
        let linked = self.create_entry(job, on, on, (*parent, name), file).await;
        self.set.locker().unlock(held);
        linked.map_err(|errno| if errno == Errno::NOTCONN { errno } else { Errno::AGAIN })
    }

    /// Like [`Self::try_move_name`], but fails with EAGAIN if the brick refuses.
    pub(super) async fn move_name(
        self,
        job: &HealJob<'_>,
        on: usize,
        gfid: Gfid,
        old: (Gfid, &[u8]),
        new: (Gfid, &[u8]),
        other: &Dentry,
    ) -> Result<(), Errno> {
        self.try_move_name(job, on, gfid, old, new, other).await?.then_some(()).ok_or(Errno::AGAIN)
    }

    /// Renames an inode on one brick, and returns whether the brick has. The caller has locked one of the two names, and
    /// passes the remaining one as `other`. Fails with EAGAIN if that one is locked, because waiting could deadlock.
    pub(super) async fn try_move_name(
        self,
        job: &HealJob<'_>,
        on: usize,
        gfid: Gfid,
        (old_parent, old_name): (Gfid, &[u8]),
        new: (Gfid, &[u8]),
        other: &Dentry,
    ) -> Result<bool, Errno> {
        let lock = Lock::Entry { domain: &self.set.name, directory: other.0, name: &other.1 };
        let held = self.set.locker().try_lock(BrickSet::one(on), lock).await?;
        let moved = async {
            let request = Lookup { parent: old_parent, name: old_name.into(), ..Lookup::default() };
            if self
                .healer
                .decode_copy(&self.set.brick(on).call(Request::Lookup(request)).await?)?
                .attributes
                .gfid
                != gfid
            {
                return Err(Errno::AGAIN);
            }
            self.rename_on(job, on, (old_parent, old_name), new).await?;
            Box::pin(self.restore_replaced_directory(on, old_parent, old_name)).await
        };
        let moved = moved.await;
        self.set.locker().unlock(held);
        if moved == Err(Errno::NOTCONN) { Err(Errno::NOTCONN) } else { Ok(moved.is_ok()) }
    }
}
