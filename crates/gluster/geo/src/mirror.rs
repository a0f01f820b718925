//! Makes the names and inodes of a batch equal on both volumes.

mod contents;
mod inodes;
mod names;
mod partial_copies;
mod removal;

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use gluster_client::{Errno, FileSystem, Inode};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};

use crate::Batch;
pub use partial_copies::PartialCopies;

type Result<T> = std::result::Result<T, Errno>;

/// Clients without a shard translator. Bricks must take them for geo-replication, which may write to a read-only volume.
#[derive(Clone, Copy)]
pub struct Volumes<'a> {
    pub primary: &'a FileSystem,
    pub secondary: &'a FileSystem,
}

pub(crate) fn unless_missing<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Errno::NOENT | Errno::STALE) => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl Volumes<'_> {
    /// A file on a subvolume that is down would seem not to exist.
    fn check_whole(self) -> Result<()> {
        let is_whole = |volume: &FileSystem| volume.health().unavailable_subvolumes().is_empty();
        if is_whole(self.primary) && is_whole(self.secondary) { Ok(()) } else { Err(Errno::NOTCONN) }
    }

    async fn if_present<T>(self, search: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        self.check_whole()?;
        let found = unless_missing(search.await)?;
        self.check_whole().map(|()| found)
    }

    pub(crate) async fn find(self, volume: &FileSystem, gfid: Gfid) -> Result<Option<Arc<Inode>>> {
        if volume.belongs_to_self_heal(gfid) {
            return Ok(None);
        }
        let search = async {
            if gfid == ROOT { volume.root(&Caller::default()).await } else { volume.resolve(gfid).await }
        };
        match self.if_present(search).await? {
            // The files in it would be dropped, or removed from the secondary.
            None if std::ptr::eq(volume, self.primary) && volume.has_part_of_directory(gfid).await => {
                Err(Errno::AGAIN)
            }
            found => Ok(found),
        }
    }

    /// Like [`Self::find`], but not a deleted file that is still open.
    async fn describe(self, volume: &FileSystem, gfid: Gfid) -> Result<Option<(Arc<Inode>, Iatt)>> {
        let Some(inode) = self.find(volume, gfid).await? else { return Ok(None) };
        let found = self.if_present(volume.attributes(&Caller::default(), &inode)).await?;
        Ok(found.filter(|found| found.nlink > 0).map(|found| (inode, found)))
    }

    async fn lookup(
        self,
        volume: &FileSystem,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Option<(Arc<Inode>, Iatt)>> {
        self.if_present(volume.lookup(&Caller::default(), parent, name)).await
    }
}

/// A session's settings.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How many names or files are worked on at once.
    pub jobs: usize,
    pub ignores_deletes: bool,
    pub copies_xattrs: bool,
    pub copies_acls: bool,
    pub has_shards: bool,
    /// An interrupted copy of a file loses at most this much.
    pub durable_bytes: u64,
}

/// While records are missing, an unchanged range of a file cannot be taken for equal.
#[derive(Debug, Default)]
pub struct Comparison {
    /// A file that has changed since then is copied even if its size and mtime agree.
    suspect_since_s: Option<u64>,
    /// The large files that have been copied whole, for which the records suffice again.
    copied: RefCell<HashSet<Gfid>>,
}

impl Comparison {
    /// Forgets what has been copied, and also suspects the files that have changed since this time.
    pub fn begin_again(&mut self, suspect_since_s: Option<u64>) {
        self.suspect_since_s = self.suspect_since_s.into_iter().chain(suspect_since_s).min();
        self.copied.take();
    }
}

/// What a round has left.
#[derive(Debug, Default)]
pub struct Outcome {
    pub failed: Batch,
    /// The gfid of the inode or directory of one failure, and its error.
    pub failure: Option<(Gfid, Errno)>,
    /// The directories that the batch's names lead to.
    pub directories: Vec<Gfid>,
    /// Those of them that have been created or moved.
    pub placed: Vec<Gfid>,
    /// A name is in a place that the primary keeps for itself, such as its trash.
    pub has_met_private: bool,
}

/// One round. Its futures share it on one thread.
pub struct Mirror<'a> {
    pub volumes: Volumes<'a>,
    pub options: Options,
    pub comparison: Option<&'a Comparison>,
    /// What only the secondary has is set aside, because it may be the only copy.
    pub keeps_extras: bool,
    /// Set while inodes may be waiting for their new names. It must begin as true.
    pub has_parked: &'a Cell<bool>,
    pub partial_copies: &'a PartialCopies,
    pub is_cancelled: &'a dyn Fn() -> bool,
}

impl Mirror<'_> {
    /// # Errors
    /// ENOTCONN or EINTR, after which the whole batch must be applied again.
    pub async fn apply(&self, batch: &Batch) -> Result<Outcome> {
        let mut outcome = self.attempt(batch).await?;
        // Most failures come from a rename or removal during the round.
        if !outcome.failed.is_empty() {
            let again = self.attempt(&outcome.failed).await?;
            outcome.directories.extend(again.directories);
            outcome.placed.extend(again.placed);
            (outcome.failed, outcome.failure) = (again.failed, again.failure);
        }
        Ok(outcome)
    }

    async fn attempt(&self, batch: &Batch) -> Result<Outcome> {
        let (mut inodes, mut outcome) = (batch.inodes.clone(), Outcome::default());
        let touched = RefCell::default();
        self.mirror_names(&batch.entries, &touched, &mut outcome).await?;
        touched.into_inner().into_iter().for_each(|gfid: Gfid| _ = inodes.entry(gfid).or_default());
        for ((gfid, ranges), copied) in
            self.each(&inodes, async |(gfid, ranges)| self.mirror_inode(**gfid, ranges).await).await?
        {
            if let Err(errno) = copied {
                outcome.failed.inodes.insert(*gfid, ranges.clone());
                outcome.failure = Some((*gfid, errno));
            }
        }
        Ok(outcome)
    }

    fn check_running(&self) -> Result<()> {
        if (self.is_cancelled)() { Err(Errno::INTR) } else { self.volumes.check_whole() }
    }

    /// Runs jobs side by side. All are awaited, because one that is dropped would keep its locks.
    async fn each<I, T>(
        &self,
        items: impl IntoIterator<Item = I>,
        job: impl AsyncFn(&I) -> Result<T>,
    ) -> Result<Vec<(I, Result<T>)>> {
        let run = async |item: I| {
            let outcome = async {
                self.check_running()?;
                job(&item).await
            }
            .await;
            (item, outcome)
        };
        let outcomes =
            stream::iter(items).map(&run).buffer_unordered(self.options.jobs.max(1)).collect().await;
        self.check_running().map(|()| outcomes)
    }
}
