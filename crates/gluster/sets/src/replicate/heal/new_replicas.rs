//! Creates an inode on demand on the replicas that self-heal has not filled yet.
//!
//! A brick that lacks an inode counts towards no quorum. After `add-brick`, such bricks may outnumber those that have
//! it. The copies made here are empty and blamed, so they can be locked and record changes, and nothing is read from them.

use gluster_format::fop::{Request, Unlink};
use gluster_format::open_flags::OpenFlags;
use gluster_format::{Gfid, ROOT};

use super::BrickCopy;
use super::anonymous_dir::{DEPTH_MAX, parked_name};
use crate::brick_set::BrickSet;
use crate::locator::Dentry;
use crate::lock::Lock;
use crate::operation::Loc;
use crate::per_copy::PerCopy;
use crate::replicate::{Replicate, TransactionType};
use crate::{Errno, Result};

/// How often a path is healed, because a rename or another healer may interfere.
const ATTEMPTS_MAX: usize = 4;

/// Why bricks may lack an inode.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Absence {
    /// They are new, or they have removed it. Only the changelog of a directory above it tells.
    Unexplained,
    /// The inode is open on the other bricks, and is wanted on all.
    OfOpenFile,
}

fn holders(copies: &[Result<BrickCopy>]) -> BrickSet {
    (0..copies.len()).filter(|brick| copies[*brick].is_ok()).collect()
}

fn lacking(copies: &[Result<BrickCopy>]) -> BrickSet {
    (0..copies.len()).filter(|brick| matches!(copies[*brick], Err(Errno::NOENT | Errno::STALE))).collect()
}

impl Replicate {
    /// Whether a request has missed its quorum only because some bricks lack the inode.
    pub fn is_outvoted_by_absence<T>(&self, replies: &PerCopy<T>) -> bool {
        let succeeded = replies.succeeded();
        !succeeded.is_empty()
            && !self.has_quorum(succeeded)
            && self.has_quorum(succeeded.union(replies.absent()))
    }

    /// Heals the names that lead to an inode, from the top down. Returns whether all connected bricks have the inode now.
    pub async fn fill_path(&self, gfid: Gfid, absence: Absence) -> bool {
        let mut attempts = ATTEMPTS_MAX;
        loop {
            let copies = self.lookup_copies(Loc::Inode(gfid)).await;
            if lacking(&copies).is_empty() {
                return true;
            }
            let is_named = |brick: &usize| copies[*brick].as_ref().is_ok_and(|it| it.attributes.nlink > 0);
            let Some(holder) = self.all().iter().find(is_named) else { return false };
            if attempts == 0 {
                return false;
            }
            attempts -= 1;
            let Some(path) = self.missing_path(holder, gfid, absence).await else {
                // The directory may be clean because a healer has just created the inode.
                attempts = 0;
                continue;
            };
            for (parent, name) in path.iter().rev() {
                if self.heal_name(*parent, name).await.is_err() {
                    break;
                }
            }
        }
    }

    /// Heals a name while a brick is down, if a connected one has not been filled with its directory yet. Returns whether
    /// it has done so.
    pub async fn fill_name(&self, parent: Gfid, name: &[u8]) -> bool {
        if self.up() == self.all() || !self.can_heal() || !self.fill_path(parent, Absence::Unexplained).await
        {
            return false;
        }
        let copies = self.lookup_copies(Loc::Inode(parent)).await;
        let is_unfilled =
            |brick: usize| copies[brick].as_ref().is_ok_and(|it| it.blames(brick, TransactionType::Entry));
        self.all().iter().any(is_unfilled) && self.heal_name(parent, name).await.is_ok()
    }

    /// The entries on `holder` from the inode up to the first directory that all connected bricks have.
    async fn missing_path(&self, holder: usize, mut gfid: Gfid, absence: Absence) -> Option<Vec<Dentry>> {
        let mut path = Vec::new();
        while path.len() < DEPTH_MAX {
            let (parent, name) = self.locate(holder, gfid).await.filter(|it| !self.is_anonymous_dir(it.0))?;
            path.push((parent, name));
            let copies = self.lookup_copies(Loc::Inode(parent)).await;
            if lacking(&copies).is_empty() {
                let is_blamed =
                    |brick| copies.iter().flatten().any(|it| it.blames(brick, TransactionType::Entry));
                let is_ahead = !is_blamed(holder) && self.all().iter().any(is_blamed);
                return (is_ahead || absence == Absence::OfOpenFile).then_some(path);
            }
            gfid = parent;
        }
        None
    }

    /// Opens a file that has no name any more on `sinks`, which lack it. Their copies have a name only until they are open.
    pub async fn open_nameless(&self, gfid: Gfid, flags: OpenFlags, sinks: BrickSet) -> Result<PerCopy<i64>> {
        let directory = self.self_heal.anonymous_dir.as_ref().ok_or(Errno::STALE)?;
        let job = self.start_heal_job(gfid)?;
        let copies = self.lookup_copies(Loc::Inode(gfid)).await;
        let source = holders(&copies).iter().next().ok_or(Errno::STALE)?;
        let file = copies[source].as_ref().ok().filter(|it| it.attributes.nlink == 0).ok_or(Errno::STALE)?;
        let name = parked_name(file);
        // Two clients that have the file open must not create two inodes.
        let lock = Lock::Entry { domain: &self.name, directory: ROOT, name: &name };
        let work = async {
            let new = lacking(&self.lookup_copies(Loc::Inode(gfid)).await).intersection(sinks);
            for sink in new.iter() {
                self.create_anonymous_dir(sink, directory).await?;
                // The OPEN reports a failure.
                let _ = self.create_entry(&job, sink, source, (directory.gfid, &name), file).await;
            }
            let caller = self.healer_caller();
            let opened = self.open_copies(sinks, &caller, gfid, flags).await;
            let unlink = Unlink { parent: directory.gfid, name: name.as_slice().into(), ..Unlink::default() };
            self.call(new, &caller, &[], |_| Request::Unlink(unlink.clone())).await;
            Ok(opened)
        };
        job.with_lock(lock, work).await
    }
}
