//! Heals inodes that some bricks have under another name, or lack, because a rename or create was
//! interrupted.

use gluster_format::{Gfid, ROOT};

use super::anonymous_dir::parked_name;
use super::vote::{holders, with_gfid};
use super::{Absence, BrickCopy, HealJob};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::DIRECTORY;
use crate::locator::Dentry;
use crate::lock::Lock;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;

/// The most names of one file that are healed before one of them is removed.
const LINKS_MAX: usize = 64;

impl Replicate {
    /// Finds a name of the inode on one brick. Prefers a name outside the anonymous inode directory.
    pub async fn locate(&self, member: usize, gfid: Gfid) -> Option<Dentry> {
        self.brick(member).locate(gfid, |(parent, _)| self.is_anonymous_dir(*parent)).await
    }

    /// Heals the name that an inode has on `member`, or that of a parent directory if other bricks lack the
    /// parent too.
    pub(super) async fn heal_path(&self, member: usize, gfid: Gfid) -> Result<(), Errno> {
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
        &self,
        directory: Gfid,
        name: &[u8],
    ) -> Result<(), Errno> {
        self.heal_name(directory, name).await?;
        let lookups = self.lookup_copies(Loc::Name(directory, name)).await;
        let fewest = lookups.iter().flatten().map(|it| it.attributes.nlink).min();
        let is_known = |(parent, other): &Dentry| {
            self.is_anonymous_dir(*parent) || (*parent, &other[..]) == (directory, name)
        };
        for brick in self.all().iter() {
            if let Some(copy) = with_gfid(&lookups[brick])
                && copy.kind() != DIRECTORY
                && Some(copy.attributes.nlink) > fewest
                && let Some(former) = self.brick(brick).locate(copy.attributes.gfid, is_known).await
                && !is_known(&former)
            {
                // If this fails, the next crawl heals the name.
                let _ = self.heal_name(former.0, &former.1).await;
            }
        }
        Ok(())
    }

    /// Renames a directory on one sink from its current name to `name`, which the caller has locked. Fails
    /// with EAGAIN if that is not possible now.
    pub(super) async fn move_directory_here(
        &self,
        job: &HealJob<'_>,
        sink: usize,
        gfid: Gfid,
        name: &[u8],
    ) -> Result<(), Errno> {
        let old = self.locate(sink, gfid).await.ok_or(Errno::AGAIN)?;
        // Waiting for this lock could deadlock.
        let lock = Lock::Entry { domain: &self.name, directory: old.0, name: &old.1 };
        let held = match job.locked_names().contains(&old) {
            true => None,
            false => Some(self.try_lock(BrickSet::one(sink), lock).await?),
        };
        let moved = self.move_directory(job, sink, gfid, &old, name).await;
        held.into_iter().for_each(|held| self.unlock(held));
        moved.map_err(|errno| if errno == Errno::NOTCONN { errno } else { Errno::AGAIN })
    }

    /// If this undoes a rename over an empty directory, the sink gets that one back. It would otherwise be proof of
    /// its removal.
    async fn move_directory(
        &self,
        job: &HealJob<'_>,
        sink: usize,
        gfid: Gfid,
        old: &Dentry,
        name: &[u8],
    ) -> Result<(), Errno> {
        if self.brick(sink).lookup(old.0, &old.1).await?.gfid != gfid {
            return Err(Errno::AGAIN);
        }
        let from = (old.0, &old.1[..]);
        let to = (job.gfid, name);
        let Some((holder, replaced)) = self.replaced_directory(sink, gfid, old).await else {
            return self.rename_on(job, sink, from, to).await;
        };
        let Some(anonymous_dir) = &self.self_heal.anonymous_dir else {
            self.rename_on(job, sink, from, to).await?;
            return Box::pin(self.create_entry(job, sink, holder, from, &replaced)).await;
        };
        // The copy comes first. After an interruption it shows that the directory is alive.
        let staged = (anonymous_dir.gfid, &parked_name(&replaced)[..]);
        self.create_anonymous_dir(sink, anonymous_dir).await?;
        Box::pin(self.create_entry(job, sink, holder, staged, &replaced)).await?;
        self.rename_on(job, sink, from, to).await?;
        self.rename_on(job, sink, staged, from).await
    }

    /// Gives a name to the directory `gfid` if all its copies are parked or below a parked directory, and returns
    /// whether they were.
    pub async fn unpark_directory(&self, gfid: Gfid, parent: Gfid, name: &[u8]) -> Result<bool, Errno> {
        let Ok(job) = self.start_heal_job(parent) else { return Ok(false) };
        let copies = self.lookup_copies(Loc::Inode(gfid)).await;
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

    /// The directory that the brick `on` has replaced by renaming `moved` to `entry`, and a brick that has it. Each
    /// remaining brick has it too, or has missed its creation.
    async fn replaced_directory(&self, on: usize, moved: Gfid, entry: &Dentry) -> Option<(usize, BrickCopy)> {
        if self.replica_count() <= 2 || self.is_anonymous_dir(entry.0) {
            return None;
        }
        let lookups = self.lookup_copies(Loc::Name(entry.0, &entry.1)).await;
        for holder in self.all().difference(holders(&lookups, moved)).iter() {
            let Some(copy) = with_gfid(&lookups[holder]).filter(|it| it.kind() == DIRECTORY) else {
                continue;
            };
            let copies = self.lookup_copies(Loc::Inode(copy.attributes.gfid)).await;
            let is_explained = |brick: usize| {
                matches!(copies[brick], Err(Errno::NOENT | Errno::STALE))
                    && match brick == on {
                        true => !copy.blames(on, TransactionType::Entry),
                        false => matches!(copy.pending(brick), [_, metadata, 1] if metadata > 0),
                    }
            };
            if self.all().difference(holders(&lookups, copy.attributes.gfid)).iter().all(is_explained) {
                return Some((holder, copy.clone()));
            }
        }
        None
    }

    /// Heals the names that other bricks have for a file, until `brick` has a second one or none of them has. Fails with
    /// ENOTCONN if that cannot be achieved now.
    pub(super) async fn heal_missed_link(&self, brick: usize, gfid: Gfid) -> Result<(), Errno> {
        let own = self.locate(brick, gfid).await;
        for _ in 0..LINKS_MAX {
            let copies = self.lookup_copies(Loc::Inode(gfid)).await;
            let is_linked = |at: &usize| copies[*at].as_ref().is_ok_and(|it| it.attributes.nlink > 1);
            if is_linked(&brick) {
                return Ok(());
            }
            let Some(holder) = self.all().iter().find(is_linked) else { return Ok(()) };
            let other = self.brick(holder).locate(gfid, |entry| Some(entry) == own.as_ref()).await;
            let (parent, name) = other.filter(|other| Some(other) != own.as_ref()).ok_or(Errno::NOTCONN)?;
            self.fill_path(parent, Absence::Unexplained).await;
            self.heal_name(parent, &name).await.map_err(|_| Errno::NOTCONN)?;
        }
        Err(Errno::NOTCONN)
    }
}
