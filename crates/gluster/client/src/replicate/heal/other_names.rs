//! Finds out under which names other bricks have an inode, and whether those names will survive their heals.

use futures_util::future::join;
use gluster_format::Gfid;

use super::{Absence, BrickCopy, NameHeal};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::healer_client::Dentry;
use crate::inode::FILE;
use crate::replicate::{Loc, TransactionType};

/// The most names of one file that are healed before one of them is removed.
const LINKS_MAX: usize = 64;

impl NameHeal<'_> {
    /// Heals the names that other bricks have for a file, until `brick` has a second one or none of them has. Fails with
    /// ENOTCONN if that cannot be achieved now.
    pub(super) async fn heal_missed_link(self, brick: usize, gfid: Gfid) -> Result<(), Errno> {
        let own = self.locate(brick, gfid).await;
        for _ in 0..LINKS_MAX {
            let copies = self.healer.lookup_copies(Loc::Inode(gfid)).await;
            let is_linked = |at: &usize| copies[*at].as_ref().is_ok_and(|it| it.attributes.nlink > 1);
            let Some(holder) = self.set.all().iter().find(is_linked).filter(|_| !is_linked(&brick)) else {
                return Ok(());
            };
            let other = self.set.brick(holder).locate(gfid, |entry| Some(entry) == own.as_ref()).await;
            let (parent, name) = other.filter(|other| Some(other) != own.as_ref()).ok_or(Errno::NOTCONN)?;
            self.fill_path(parent, Absence::Unexplained).await;
            self.heal_name(parent, &name).await.map_err(|_| Errno::NOTCONN)?;
        }
        Err(Errno::NOTCONN)
    }

    /// Whether a brick is down, and a connected one other than `sink` has the inode `gfid` under a name that may not last.
    /// Its name on `sink` may then be the last, which only the absent brick can tell.
    pub(in crate::replicate) async fn may_be_last_name(self, sink: usize, gfid: Gfid) -> bool {
        let up = self.set.up();
        if up == self.set.all() || !self.set.intersects_every_quorum(self.set.all().difference(up).with(sink))
        {
            return false;
        }
        for holder in up.iter().filter(|brick| *brick != sink) {
            let Some(entry) = self.locate(holder, gfid).await else { continue };
            if self.is_anonymous_dir(entry.0) {
                return true;
            }
            let lookups = self.healer.lookup_copies(Loc::Name(entry.0, &entry.1)).await;
            if !lookups[sink].as_ref().is_ok_and(|it| it.attributes.gfid == gfid)
                && matches!(self.is_stale_entry(holder, &entry, gfid).await, Ok(true) | Err(Errno::NOTCONN))
            {
                return true;
            }
        }
        false
    }

    /// Whether a data brick has a good copy of `file`, and none has a name for it that is neither parked nor stale.
    pub(super) async fn has_nameless_data(self, file: &BrickCopy) -> bool {
        let gfid = file.attributes.gfid;
        let copies = self.healer.lookup_copies(Loc::Inode(gfid)).await;
        let is_named = |brick: &usize| copies[*brick].as_ref().is_ok_and(|it| it.attributes.nlink > 0);
        let named: BrickSet = self.set.data_bricks().iter().filter(is_named).collect();
        for brick in named.iter() {
            let Some(entry) = self.locate(brick, gfid).await else { return false };
            if !self.is_anonymous_dir(entry.0) && self.is_stale_entry(brick, &entry, gfid).await != Ok(true) {
                return false;
            }
        }
        file.kind() == FILE && named.iter().any(|brick| !file.blames(brick, TransactionType::Data))
    }

    /// Whether only `brick` lacks the inode `target`, and has missed no change of it.
    pub(super) async fn has_replaced(self, brick: usize, target: Gfid) -> bool {
        let copies = self.healer.lookup_copies(Loc::Inode(target)).await;
        self.set.replica_count() > 2
            && copies.iter().enumerate().all(|(at, copy)| match copy {
                Ok(copy) => at != brick && copy.pending(brick) == [0; 3],
                Err(errno) => at == brick && matches!(*errno, Errno::NOENT | Errno::STALE),
            })
    }

    /// Whether each of the other bricks has the inode under a parked or stale name, and no removal is recorded.
    pub(super) async fn is_stale_on_all_but(self, holder: usize, gfid: Gfid) -> bool {
        let copies = self.healer.lookup_copies(Loc::Inode(gfid)).await;
        if copies.iter().flatten().any(|it| !it.tombstones.is_empty()) {
            return false;
        }
        for brick in self.set.all().iter().filter(|brick| *brick != holder) {
            let Some(entry) = self.locate(brick, gfid).await else { return false };
            if !self.is_anonymous_dir(entry.0)
                && !self.claimants(&entry).await.is_ok_and(|(_, inodes)| !inodes.contains(&gfid))
            {
                return false;
            }
        }
        true
    }

    pub(super) async fn is_parked_on_all_but(self, holder: usize, gfid: Gfid) -> bool {
        for brick in self.set.all().iter().filter(|brick| *brick != holder) {
            if !self.locate(brick, gfid).await.is_some_and(|(parent, _)| self.is_anonymous_dir(parent)) {
                return false;
            }
        }
        true
    }

    /// A current name of the inode `gfid` on a data brick that is free on `brick`.
    pub(super) async fn entry_missing_on(self, brick: usize, gfid: Gfid) -> Option<Dentry> {
        for holder in self.set.data_bricks().iter() {
            if let Some(entry) = self.locate(holder, gfid).await
                && !self.is_anonymous_dir(entry.0)
                && matches!(
                    self.healer.lookup_copies(Loc::Name(entry.0, &entry.1)).await[brick],
                    Err(Errno::NOENT)
                )
                && self.is_stale_entry(holder, &entry, gfid).await == Ok(false)
            {
                return Some(entry);
            }
        }
        None
    }

    /// Whether `holder` is a sink for the directory of an entry, and the inode `gfid` has no claim to the name. Fails with
    /// ENOTCONN if the connected bricks cannot tell.
    pub(super) async fn is_stale_entry(
        self,
        holder: usize,
        entry: &Dentry,
        gfid: Gfid,
    ) -> Result<bool, Errno> {
        let (sources, claimants) = self.claimants(entry).await?;
        Ok(!sources.contains(holder) && !claimants.contains(&gfid))
    }

    /// The sources for the directory of an entry, and the inodes that have a claim to its name. A removed directory has
    /// neither.
    pub(super) async fn claimants(self, (directory, name): &Dentry) -> Result<(BrickSet, Vec<Gfid>), Errno> {
        let job = self.healer.start_job(*directory)?;
        let (parent, lookups) =
            join(job.inspect(), self.healer.lookup_copies(Loc::Name(*directory, name))).await;
        let without_directory: BrickSet =
            self.set.all().iter().filter(|brick| matches!(lookups[*brick], Err(Errno::STALE))).collect();
        if self.set.has_quorum(without_directory) && 2 * without_directory.len() > self.set.replica_count() {
            return Ok((BrickSet::NONE, Vec::new()));
        }
        let parent = parent?;
        let claims = self.claims(&job, &parent, &lookups, false)?;
        Ok((self.entry_sources(&job, &parent)?, claims.iter().map(|(_, it)| it.attributes.gfid).collect()))
    }
}
