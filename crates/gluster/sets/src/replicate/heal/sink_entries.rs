//! The changes that a name heal makes on a sink. An inode that may be needed under another name is parked in
//! the anonymous inode directory, in the brick's root.

use futures_util::lock::{Mutex, MutexGuard};
use gluster_format::Gfid;
use gluster_format::brick::RESTORES_NAME;
use gluster_format::dict::{Dict, Value};

use super::anonymous_dir::parked_name;
use super::vote::{Claim, holders};
use super::{BrickCopy, HealJob, changelog_value};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::healer_client::rename_request;
use crate::inode::{DIRECTORY, is_link, kind};
use crate::layout::LINK;
use crate::operation::{Loc, NewEntry, Removal};
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::shard_names::reserved_gfid;

/// Locks, striped by gfid, that serialize linking an inode on a sink. Two names of one inode that were
/// created concurrently would become two inodes.
#[derive(Default)]
pub(super) struct LinkLocks([Mutex<()>; 32]);

impl LinkLocks {
    /// Takes the in-process lock that keeps this healer from creating or removing two names of one inode at
    /// the same time.
    async fn lock(&self, inode: &BrickCopy) -> MutexGuard<'_, ()> {
        self.0[usize::from(inode.attributes.gfid[15]) % self.0.len()].lock().await
    }
}

/// An inode that loses a name on a sink.
#[derive(Clone, Copy)]
pub(super) struct Loser<'a> {
    pub copy: &'a BrickCopy,
    /// It is not parked if it is a file. A directory is, because entries may have been moved out of it.
    pub is_discarded: bool,
}

impl Replicate {
    /// Changes which inode `name` refers to on a sink. `old` is the inode that loses the name, if any. `new`
    /// is the inode that gets it, if any, with the source brick that has it.
    pub(super) async fn replace_entry(
        &self,
        job: &HealJob<'_>,
        sink: usize,
        name: &[u8],
        old: Option<Loser<'_>>,
        new: Option<Claim<'_>>,
    ) -> Result<(), Errno> {
        // Replace atomically if possible: an unblamed sink without the name would suggest that the name was
        // removed.
        if let (Some(anonymous_dir), Some(Loser { copy: old, is_discarded }), Some((source, new))) =
            (&self.self_heal.anonymous_dir, old, new)
            && old.kind() != DIRECTORY
            && new.kind() != DIRECTORY
        {
            let has_other_name = !is_discarded && self.park(job, sink, old).await?;
            self.create_anonymous_dir(sink, anonymous_dir).await?;
            let _guard = self.self_heal.link_locks.lock(new).await;
            let staged = parked_name(new);
            match self.create_entry(job, sink, source, (anonymous_dir.gfid, &staged), new).await {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(errno),
            }
            self.rename_on(job, sink, (anonymous_dir.gfid, &staged), (job.gfid, name)).await?;
            if has_other_name {
                Box::pin(self.unpark_if_named(job, sink, old)).await;
            }
            return Ok(());
        }
        if let Some(old) = old {
            let _guard = self.self_heal.link_locks.lock(old.copy).await;
            self.remove_entry(job, sink, name, old).await?;
        }
        let Some((source, new)) = new else { return Ok(()) };
        let _guard = self.self_heal.link_locks.lock(new).await;
        self.create_entry(job, sink, source, (job.gfid, name), new).await
    }

    pub(super) async fn rename_on(
        &self,
        job: &HealJob<'_>,
        member: usize,
        old: (Gfid, &[u8]),
        new: (Gfid, &[u8]),
    ) -> Result<(), Errno> {
        job.call(member, rename_request(old, new)).await.map(drop)
    }

    /// Removes a name from a sink. If the inode may be needed under another name, it is kept in the anonymous
    /// inode directory.
    async fn remove_entry(
        &self,
        job: &HealJob<'_>,
        sink: usize,
        name: &[u8],
        Loser { copy: found, is_discarded }: Loser<'_>,
    ) -> Result<(), Errno> {
        let parent = job.gfid;
        let gfid = found.attributes.gfid;
        let is_directory = found.kind() == DIRECTORY;
        let has_other_name = !is_directory && !is_discarded && self.park(job, sink, found).await?;
        if is_directory
            && let Some(anonymous_dir) = self.self_heal.anonymous_dir.as_ref()
            && gfid != Gfid::default()
        {
            self.create_anonymous_dir(sink, anonymous_dir).await?;
            let parked = parked_name(found);
            match self.rename_on(job, sink, (parent, name), (anonymous_dir.gfid, &parked)).await {
                // A directory with a reserved gfid can be created again while its predecessor is parked. Such a
                // directory is never renamed, so no other name needs it.
                Err(Errno::NOTEMPTY | Errno::EXIST) if reserved_gfid(parent, name).is_some() => {}
                // DHT has recreated the directory from another subvolume, and no handle leads to the parked one.
                Err(Errno::NOTEMPTY | Errno::EXIST) => {
                    self.brick(sink).remove_internal_entry(anonymous_dir.gfid, &parked, true).await;
                    return self.rename_on(job, sink, (parent, name), (anonymous_dir.gfid, &parked)).await;
                }
                moved => return moved,
            }
        }
        let removal = Removal::new((parent, name), Dict::default());
        let request = if is_directory {
            removal.rmdir_request(gfid != Gfid::default())
        } else {
            removal.unlink_request()
        };
        job.call(sink, request).await?;
        if has_other_name {
            Box::pin(self.unpark_if_named(job, sink, found)).await;
        }
        Ok(())
    }

    /// Prepares for creating an empty copy of an inode on a sink. Makes the bricks that have the inode blame
    /// the sink, and adds the new copy's initial changelog to `xdata`.
    async fn blame_new_copy(
        &self,
        job: &HealJob<'_>,
        sink: usize,
        inode: &BrickCopy,
        copies: &[Result<BrickCopy, Errno>],
        xdata: &mut Dict<'static>,
    ) -> Result<(), Errno> {
        let have = holders(copies, inode.attributes.gfid);
        let gfid = inode.attributes.gfid;
        job.check_connections()?;
        if have.is_empty()
            || self
                .blame_for_new_inode(&self.healer_caller(), have, BrickSet::one(sink), gfid, inode.kind())
                .await
                != have
        {
            return Err(Errno::AGAIN);
        }
        // The new copy inherits the others' blame, because they may be down when that knowledge is needed.
        for (replica, brick) in self.bricks.iter().enumerate() {
            let is_blamed = |counter| {
                replica == sink && self.transaction_types(inode.kind()).contains(&counter)
                    || copies.iter().flatten().any(|copy| copy.blames(replica, counter))
            };
            let counts = [TransactionType::Data, TransactionType::Metadata, TransactionType::Entry]
                .map(|counter| is_blamed(counter).into());
            if counts != [0; 3] {
                xdata.push(brick.pending_key.clone().into_bytes(), changelog_value(counts));
            }
        }
        Ok(())
    }

    /// Creates a name on a sink for an inode of the source. Links or moves the inode if the sink already has
    /// it.
    pub(super) async fn create_entry(
        &self,
        job: &HealJob<'_>,
        sink: usize,
        source: usize,
        (parent, name): (Gfid, &[u8]),
        wanted: &BrickCopy,
    ) -> Result<(), Errno> {
        let attributes = &wanted.attributes;
        let gfid = attributes.gfid;
        let mode = attributes.mode;
        let copies = self.lookup_copies(Loc::Inode(gfid)).await;
        let is_known = match copies[sink] {
            Ok(_) => true,
            Err(Errno::NOENT | Errno::STALE) => false,
            Err(errno) => return Err(errno),
        };
        let mut xdata = Dict::from_iter([(b"gfid-req".to_vec(), Value::Gfid(gfid))]);
        if !is_known {
            self.blame_new_copy(job, sink, wanted, &copies, &mut xdata).await?;
        } else if kind(mode) == DIRECTORY {
            return Box::pin(self.move_directory_here(job, sink, gfid, name)).await;
        }
        // Use LINK: if the inode has lost its other names meanwhile, MKNOD would create an empty, unblamed file.
        let request = if is_known && !is_link(attributes) {
            let xdata = Dict::from_iter([(RESTORES_NAME.as_bytes(), Value::Int(1))]);
            NewEntry::new((parent, name), gfid, xdata).link_request()
        } else {
            if let Some(link) = wanted.xattrs.get(LINK.as_bytes()) {
                // Without this xattr a link file would look like an empty data file until its metadata is healed.
                xdata.push(LINK.as_bytes(), Value::Binary(link.clone().into()));
            }
            self.brick(source)
                .request_for_copy(NewEntry::new((parent, name), gfid, xdata), attributes)
                .await?
        };
        job.call(sink, request).await?;
        if is_known && !self.is_anonymous_dir(parent) {
            self.unpark(sink, wanted).await;
        }
        Ok(())
    }
}
