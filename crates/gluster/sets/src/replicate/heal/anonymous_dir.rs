//! The anonymous inode directory in a brick's root, where entry self-heal parks an inode that may be needed
//! under another name.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, Fsync, Link, Lookup, MkDir, Request};
use gluster_format::{Gfid, ROOT, volfile};
use uuid::Uuid;

use super::vote::{holders, with_gfid};
use super::{ANONYMOUS_INODE_DIR_PREFIX, BrickCopy, HealJob};
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, Inode, Readable};
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::{Errno, HealEntry, HealStatus};

/// The most components of a path. Damaged gfid handles can form a cycle.
pub(super) const DEPTH_MAX: usize = 2048;

/// The name and gfid of the anonymous inode directory (`use-anonymous-inode`).
#[derive(Clone, Debug)]
pub(super) struct AnonymousInodeDir {
    pub name: String,
    pub gfid: Gfid,
}

impl AnonymousInodeDir {
    /// Derives the name and gfid from `volume-id`, as upstream does. Returns `None` if the directory is not
    /// used.
    pub fn from_options(replicate: &volfile::Volume) -> Option<Self> {
        let volume: Uuid = replicate.get("volume-id")?.parse().ok()?;
        let mut gfid = volume.into_bytes();
        gfid[0] ^= 1;
        let is_used = replicate.flag("use-anonymous-inode") == Some(true);
        is_used.then(|| Self { name: format!("{ANONYMOUS_INODE_DIR_PREFIX}{volume}"), gfid })
    }
}

/// The name under which self-heal keeps an inode in the anonymous inode directory: its gfid as text.
pub(super) fn parked_name(inode: &BrickCopy) -> Vec<u8> {
    Uuid::from_bytes(inode.attributes.gfid).to_string().into_bytes()
}

/// Why an inode is in a brick's anonymous inode directory.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Parked {
    /// Another brick has a name for it, or may have.
    Needed,
    /// It has a proper name on this brick too, or has been removed.
    Spare { is_directory: bool, is_last_copy: bool },
    /// Several bricks have parked it, and none has a name for it. It may never have been removed by an application.
    Nameless,
}

impl Replicate {
    pub fn is_anonymous_dir(&self, directory: Gfid) -> bool {
        self.self_heal.anonymous_dir.as_ref().is_some_and(|anonymous_dir| anonymous_dir.gfid == directory)
    }

    /// Whether each of `bricks` has parked `directory` or one of its ancestors.
    pub(in crate::replicate) async fn is_in_parked_tree(&self, bricks: BrickSet, directory: Gfid) -> bool {
        for brick in bricks.iter() {
            let mut at = directory;
            for _ in 0..DEPTH_MAX {
                if at == ROOT || self.is_anonymous_dir(at) {
                    break;
                }
                let Some((parent, _)) = self.locate(brick, at).await else { break };
                at = parent;
            }
            if !self.is_anonymous_dir(at) {
                return false;
            }
        }
        true
    }

    /// Makes sure that `sink` has the directory. If it is new there, the other bricks get it too, as with upstream.
    pub(super) async fn create_anonymous_dir(
        &self,
        sink: usize,
        anonymous_dir: &AnonymousInodeDir,
    ) -> Result<(), Errno> {
        if self.create_anonymous_dir_on(sink, anonymous_dir).await? {
            for other in self.up().iter().filter(|other| *other != sink) {
                // A brick that misses this gets the directory when it is a sink itself.
                let _ = self.create_anonymous_dir_on(other, anonymous_dir).await;
            }
        }
        Ok(())
    }

    /// Returns whether the directory is new.
    async fn create_anonymous_dir_on(
        &self,
        member: usize,
        anonymous_dir: &AnonymousInodeDir,
    ) -> Result<bool, Errno> {
        let xdata = Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(anonymous_dir.gfid))]);
        let name = anonymous_dir.name.as_bytes().into();
        let request = MkDir { parent: ROOT, mode: 0o755, name, xdata: xdata.clone(), ..MkDir::default() };
        match self.brick(member).call(Request::MkDir(request)).await {
            // A crash may have left the directory without its gfid or handle. A lookup repairs that.
            Err(Errno::EXIST) => {
                let request = Lookup {
                    parent: ROOT,
                    name: anonymous_dir.name.as_bytes().into(),
                    xdata,
                    ..Lookup::default()
                };
                self.brick(member).call(Request::Lookup(request)).await.map(|_| false)
            }
            made => made.map(|_| true),
        }
    }

    /// Links a file into the anonymous inode directory before it loses a name, if other bricks may have the
    /// file. Returns whether it has parked a file that had several names.
    pub(super) async fn park(&self, job: &HealJob<'_>, sink: usize, file: &BrickCopy) -> Result<bool, Errno> {
        let gfid = file.attributes.gfid;
        let Some(anonymous_dir) = &self.self_heal.anonymous_dir else { return Ok(false) };
        if gfid == Gfid::default() {
            return Ok(false);
        }
        let lookups = self.lookup_copies(Loc::Inode(gfid)).await;
        if lookups.iter().filter(|seen| !matches!(seen, Err(Errno::NOENT | Errno::STALE))).count() < 2 {
            return Ok(false);
        }
        self.create_anonymous_dir(sink, anonymous_dir).await?;
        // Use link, not rename: the file may be parked already, and rename(2) does nothing for two names of
        // one file.
        let request = Link {
            gfid,
            new_parent: anonymous_dir.gfid,
            new_name: parked_name(file).into(),
            ..Link::default()
        };
        match job.call(sink, Request::Link(request)).await {
            Ok(_) | Err(Errno::EXIST) => Ok(lookups[sink].as_ref().is_ok_and(|it| it.attributes.nlink > 1)),
            Err(errno) => Err(errno),
        }
    }

    /// Prepares for creating the directory `gfid` again. The new copy takes over the gfid handle of a parked one,
    /// through which the handles of its subdirectories lead, so those are parked by themselves.
    pub async fn park_subdirectories(&self, gfid: Gfid) -> Result<(), Errno> {
        let (Some(anonymous_dir), Ok(job)) = (&self.self_heal.anonymous_dir, self.start_heal_job(gfid))
        else {
            return Ok(());
        };
        let name = Uuid::from_bytes(gfid).to_string();
        let parked = self.lookup_copies(Loc::Name(anonymous_dir.gfid, name.as_bytes())).await;
        for brick in job.members.iter().filter(|brick| parked[*brick].is_ok()) {
            let Ok(mut list) = self.brick(brick).open_directory(gfid).await else { continue };
            while let Ok(Some(names)) = list.next_names().await {
                for name in names {
                    if let Some(child) = with_gfid(&self.lookup_copies(Loc::Name(gfid, &name)).await[brick])
                        && child.kind() == DIRECTORY
                        && self
                            .rename_on(&job, brick, (gfid, &name), (anonymous_dir.gfid, &parked_name(child)))
                            .await
                            == Err(Errno::NOTCONN)
                    {
                        return Err(Errno::NOTCONN);
                    }
                }
            }
        }
        Ok(())
    }

    /// Prepares the removal of one of a file's names. If the bricks with good data have missed a hard link, they would
    /// lose the file and leave that link with stale copies, so one of them parks it, or else gets the link.
    /// If the file `is_replaced`, its name is first made durable on the bricks that have missed an fsync of it.
    pub async fn prepare_removal(&self, file: &Inode, is_replaced: bool) -> Result<(), Errno> {
        let is_whole = |known: Readable| known.data == self.data_bricks() && self.up() == self.all();
        if self.replica_count() == 1 || file.readable(self.index).is_none_or(is_whole) {
            return Ok(());
        }
        let lookups = Box::pin(self.lookup_copies(Loc::Inode(file.gfid))).await;
        let copies = || lookups.iter().flatten();
        let good = || {
            let unblamed = self
                .data_bricks()
                .iter()
                .filter(|brick| !copies().any(|it| it.blames(*brick, TransactionType::Data)));
            unblamed.filter_map(|brick| Some((brick, lookups.get(brick)?.as_ref().ok()?)))
        };
        if is_replaced {
            let stale =
                self.up().iter().filter(|brick| copies().any(|it| it.blames(*brick, TransactionType::Data)));
            let flush = |_| Request::Fsync(Fsync { gfid: file.gfid, fd: ANONYMOUS_FD, ..Fsync::default() });
            self.call(stale.collect(), &self.healer_caller(), &[], flush).await;
        }
        let has_missed_link =
            copies().any(|it| it.attributes.nlink > 1) && good().all(|(_, it)| it.attributes.nlink == 1);
        // The only good copy is unreachable, and its brick may return in time for the removal.
        if has_missed_link
            && good().next().is_none()
            && lookups.iter().any(|it| matches!(it, Err(Errno::NOTCONN)))
        {
            return Err(Errno::NOTCONN);
        }
        if let Some((brick, copy)) = good().next()
            && has_missed_link
            && let Ok(job) = self.start_heal_job(file.gfid)
        {
            match self.self_heal.uses_anonymous_inodes() {
                true => drop(Box::pin(self.park(&job, brick, copy)).await?),
                false => Box::pin(self.heal_missed_link(brick, file.gfid)).await?,
            }
        }
        Ok(())
    }

    /// Removes the parked name of a file that has a proper one again, or that an administrator has given up. Parked
    /// on several bricks, it would be kept as the victim of an interrupted rename.
    pub(super) async fn unpark(&self, sink: usize, file: &BrickCopy) {
        if let Some(anonymous_dir) = &self.self_heal.anonymous_dir {
            self.brick(sink).remove_internal_entry(anonymous_dir.gfid, &parked_name(file), false).await;
        }
    }

    /// Unparks a file that has just lost one of several names on `sink`, if the connected bricks agree on another. The parked
    /// name would otherwise keep the file after its removal.
    pub(super) async fn unpark_if_named(&self, job: &HealJob<'_>, sink: usize, file: &BrickCopy) {
        if let Some((parent, name)) = self.locate(sink, file.attributes.gfid).await
            && !self.is_anonymous_dir(parent)
            && holders(&self.lookup_copies(Loc::Name(parent, &name)).await, file.attributes.gfid)
                == job.members
        {
            self.unpark(sink, file).await;
        }
    }

    /// Gives each inode that a brick has only in its anonymous inode directory the name that it has on another brick.
    /// No changelog leads to that name if the brick has lost a rename in a power failure.
    ///
    /// # Errors
    /// ENOTCONN if the brick disconnects.
    pub(super) async fn name_parked_inodes(&self, member: usize) -> Result<(), Errno> {
        let Some(anonymous_dir) = &self.self_heal.anonymous_dir else { return Ok(()) };
        for (_, gfid) in self.brick(member).parked_inodes(anonymous_dir.gfid).await? {
            let lookups = self.lookup_copies(Loc::Inode(gfid)).await;
            if lookups[member].as_ref().is_ok_and(|own| own.kind() == DIRECTORY || own.attributes.nlink == 1)
            {
                for holder in (0..lookups.len()).filter(|at| *at != member && lookups[*at].is_ok()) {
                    // If this fails, the next crawl tries again.
                    let _ = Box::pin(self.heal_path(holder, gfid)).await;
                }
            }
        }
        Ok(())
    }

    /// Removes inodes that are no longer needed from a brick's anonymous inode directory
    /// (`afr_shd_anon_inode_cleaner`). Unless the brick `is_idle`, pending heals may need any of them, except a
    /// file that no other brick has. Returns the number of nameless ones.
    ///
    /// # Errors
    /// ENOTCONN if the brick disconnects.
    pub async fn clean_anonymous_dir(&self, member: usize, is_idle: bool) -> Result<u64, Errno> {
        let Some(anonymous_dir) = &self.self_heal.anonymous_dir else { return Ok(0) };
        let mut nameless = 0;
        for (name, gfid) in self.brick(member).parked_inodes(anonymous_dir.gfid).await? {
            match self.parked_state(member, gfid, (anonymous_dir.gfid, &name)).await {
                Parked::Nameless => {
                    let brick = &self.self_heal.children[member];
                    let directory = &anonymous_dir.name;
                    let gfid = Uuid::from_bytes(gfid);
                    tracing::warn!(
                        brick,
                        "{directory}/{gfid} lost all its names in an interrupted rename; copy it back into the volume, or remove it"
                    );
                    nameless += 1;
                }
                Parked::Spare { is_directory, is_last_copy } if is_idle || is_last_copy && !is_directory => {
                    self.brick(member).remove_internal_entry(anonymous_dir.gfid, &name, is_directory).await;
                }
                Parked::Spare { .. } | Parked::Needed => {}
            }
        }
        Ok(nameless)
    }

    /// Reports the inodes that a brick keeps without a name, with their paths below its root.
    pub async fn report_nameless(
        &self,
        member: usize,
        mut report: impl FnMut(HealEntry),
    ) -> Result<(), Errno> {
        let Some(anonymous_dir) = &self.self_heal.anonymous_dir else { return Ok(()) };
        for (name, gfid) in self.brick(member).parked_inodes(anonymous_dir.gfid).await? {
            if self.parked_state(member, gfid, (anonymous_dir.gfid, &name)).await == Parked::Nameless {
                let path = [b"/", anonymous_dir.name.as_bytes(), b"/", &name].concat();
                report(HealEntry { gfid, path, status: HealStatus::Nameless });
            }
        }
        Ok(())
    }

    async fn parked_state(&self, member: usize, gfid: Gfid, (directory, name): (Gfid, &[u8])) -> Parked {
        let copies = self.lookup_copies(Loc::Inode(gfid)).await;
        let is_unsure = |seen: &Result<BrickCopy, Errno>| {
            seen.as_ref().is_err_and(|errno| !matches!(*errno, Errno::NOENT | Errno::STALE))
        };
        let (Ok(own), false) = (&copies[member], copies.iter().any(is_unsure)) else { return Parked::Needed };
        let is_directory = own.kind() == DIRECTORY;
        let is_last_copy = copies.iter().flatten().count() == 1;
        let links = |copy: &BrickCopy| if is_directory { 1 } else { copy.attributes.nlink };
        if links(own) > 1 {
            return Parked::Spare { is_directory, is_last_copy };
        }
        // An interrupted unlink leaves a file with only its gfid handle.
        let parked = self.lookup_copies(Loc::Name(directory, name)).await;
        let is_named = |(copy, parked): (&Result<BrickCopy, Errno>, &Result<BrickCopy, Errno>)| {
            copy.as_ref().is_ok_and(|copy| links(copy) > u32::from(parked.is_ok()))
        };
        match parked.iter().flatten().count() {
            _ if copies.iter().zip(&parked).any(is_named) => Parked::Needed,
            0 | 1 => Parked::Spare { is_directory, is_last_copy },
            _ => Parked::Nameless,
        }
    }
}
