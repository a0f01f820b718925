//! Changes a file's data on its subvolume, and on the destination too while it migrates. A write comes from
//! `file_system/write.rs`, and goes on to `replicate/write.rs` or `disperse/write.rs`.

use gluster_format::fop::PrePost;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_APPEND, O_WRONLY};
use gluster_format::rpc::{CallTime, Caller};
use gluster_sets::inode::{Fds, Handle};
use gluster_sets::operation::{DataChange, DataOptions, Loc};

use super::Volume;
use super::migration::PHASE_ONE_BITS;
use super::read::DataTarget;
use super::{CTIME, FileLock, MTIME};
use crate::{Allocation, Payload, Result};

/// What a layer above DHT requires of a [`DataChange`].
#[derive(Clone, Copy, Default)]
pub(crate) struct ChangeOptions<'a> {
    /// The attributes from before and after differ by nothing but this change.
    pub is_exact: bool,
    /// The change fails with ENOTCONN once this lock is lost. Repeated after a reconnect, it could destroy what the
    /// lock's next holder has written.
    pub lock: Option<&'a FileLock<'a>>,
}

impl Volume {
    /// Writes `bytes` at `offset` on all replicas, and returns the file's new attributes.
    pub(crate) async fn write(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        bytes: Payload<'_>,
    ) -> Result<Iatt> {
        let (s, nsec) = self.transport.now();
        let time = handle.write_time(CallTime { s, nsec, changes: 0 });
        let caller = &Caller { time: caller.time.or(Some(*time)), ..caller.clone() };
        self.apply_data_change(caller, handle.target(), DataChange::Write { offset, bytes }).await
    }

    /// Allocates, deallocates or zeroes a byte range, as fallocate(2) does.
    pub(crate) async fn allocate(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        what: Allocation,
        (offset, mut size): (u64, u64),
    ) -> Result<()> {
        if what == (Allocation::ZeroRange { keeps_size: true }) {
            let end = self.attributes(caller, &handle.inode).await?.size;
            size = size.min(end.saturating_sub(offset));
            if size == 0 {
                return Ok(());
            }
        }
        self.apply_data_change(caller, handle.target(), DataChange::Allocate { what, offset, size })
            .await
            .map(drop)
    }

    /// Like [`Self::change_data`] without options. Returns the new attributes.
    pub(crate) async fn apply_data_change(
        &self,
        caller: &Caller<'_>,
        target: DataTarget<'_>,
        change: DataChange<'_>,
    ) -> Result<Iatt> {
        Ok(self.change_data(caller, target, change, ChangeOptions::default()).await?.post)
    }

    /// Applies a change to a file's data, and mirrors it to the destination during a migration. Returns the file's
    /// attributes from before and after.
    pub(crate) async fn change_data(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        change: DataChange<'_>,
        ChangeOptions { is_exact, lock }: ChangeOptions<'_>,
    ) -> Result<PrePost> {
        let options = DataOptions { flags: handle.map(|handle| handle.flags), is_exact };
        let stamped = self.with_own_timestamp(caller, CTIME | MTIME);
        let caller = if matches!(change, DataChange::Sync { .. }) { caller } else { &stamped };
        let holds_lock = || lock.map_or(Ok(()), |lock| self.check_file_lock(lock));
        let change = async |fds: &Fds| {
            self.subvolumes[fds.subvolume]
                .change_data(caller, (inode, fds), change, options, &holds_lock)
                .await
        };
        let change_all = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let changed = change(&fds).await?;
            let Some(to) = self.migration_destination(inode, fds.subvolume, &changed.post).await? else {
                return Ok((changed.clone(), Some(changed.post)));
            };
            let mirror = async {
                if caller.time.is_some() {
                    self.subvolumes[to].protect_writes(inode.gfid).await?;
                }
                if !handle.is_some_and(|handle| handle.flags.intersects(O_APPEND)) {
                    let copy = change(&self.anonymous_fds(to)).await;
                    // Release at once, because the rebalance process needs this lock for every block.
                    self.subvolumes[to].finish_writes(inode).await;
                    return copy;
                }
                // The source has ignored the offset (`O_APPEND`), and so must the destination.
                let connected = self.subvolumes[to].snapshot_connections();
                let root = &Caller::default();
                let opened = self.subvolumes[to].open(root, inode, O_WRONLY | O_APPEND).await?;
                let fds = Fds::new(to, opened).bound_to(&connected);
                let copy = change(&fds).await;
                self.close_file(inode, &fds).await;
                copy
            };
            let copy = Box::pin(mirror).await;
            let Err(errno) = copy else { return Ok((changed, None)) };
            // The failure on the destination does not matter if the migration has been aborted or has
            // finished.
            let now = self.subvolumes[fds.subvolume].lookup(caller, Loc::Inode(inode.gfid)).await?;
            if now.attributes.mode & PHASE_ONE_BITS == PHASE_ONE_BITS && now.link_to.is_some() {
                return Err(errno);
            }
            Ok((changed, Some(now.attributes)))
        };
        self.at_current_location(inode, change_all).await
    }
}
