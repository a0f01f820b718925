//! Changes a file's data on its subvolume, and on the destination too while it migrates. A write comes from
//! `file_system/write.rs`, and goes on to `replicate/write.rs` or `disperse/write.rs`.

use gluster_format::brick::PROTECT_WRITES;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    Discard, FTruncate, Fallocate, Fsync, PrePost, Request, SetXattr, Truncate, Write, ZeroFill,
};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_APPEND, O_WRONLY, OpenFlags};
use gluster_format::rpc::{CallTime, Caller};

use super::Volume;
use super::migration::PHASE_ONE_BITS;
use super::read::DataTarget;
use super::{CTIME, FileLock, MTIME};
use crate::inode::{Fds, Handle, Inode};
use crate::replicate::Loc;
use crate::{Payload, Result};

/// The xdata key that makes a brick serialize writes to a file, so that each reply shows only the effect of
/// its own write (`GLUSTERFS_WRITE_UPDATE_ATOMIC`).
const ATOMIC_UPDATE_KEY: &str = "glusterfs.write-update-atomic";

/// An operation that runs in a data transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DataChange<'a> {
    Write {
        offset: u64,
        bytes: Payload<'a>,
    },
    Truncate(u64),
    /// [`Allocation::ZeroRange`] ignores `keeps_size` here.
    Allocate {
        what: Allocation,
        offset: u64,
        size: u64,
    },
    Sync {
        data_only: bool,
    },
}

/// What a layer above DHT requires of a [`DataChange`].
#[derive(Clone, Copy, Default)]
pub(crate) struct ChangeOptions<'a> {
    /// The attributes from before and after differ by nothing but this change.
    pub is_exact: bool,
    /// The change fails with ENOTCONN once this lock is lost. Repeated after a reconnect, it could destroy what the
    /// lock's next holder has written.
    pub lock: Option<&'a FileLock<'a>>,
}

/// The modes of fallocate(2).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Allocation {
    /// Allocate disk space for the range.
    Allocate {
        /// `FALLOC_FL_KEEP_SIZE`: do not extend the file.
        keeps_size: bool,
    },
    /// Deallocate the range (`FALLOC_FL_PUNCH_HOLE`).
    PunchHole,
    /// Fill the range with zeros (`FALLOC_FL_ZERO_RANGE`).
    ZeroRange {
        /// `FALLOC_FL_KEEP_SIZE`: stop at the end of the file.
        keeps_size: bool,
    },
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

    /// Applies a change to a file's data, and returns its attributes from before and after.
    pub(crate) async fn change_data(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        change: DataChange<'_>,
        ChangeOptions { is_exact, lock }: ChangeOptions<'_>,
    ) -> Result<PrePost> {
        let gfid = inode.gfid;
        let flags = handle.map_or(OpenFlags::NONE, |handle| handle.flags);
        let with_exactness = |mut xdata: Dict<'static>| {
            xdata.pairs.extend(is_exact.then(|| (ATOMIC_UPDATE_KEY.as_bytes().into(), Value::Uint(4))));
            xdata
        };
        let request = |at: usize, fd: i64| match change {
            DataChange::Write { offset, bytes } => {
                let xdata = with_exactness(self.subvolumes[at].write_xdata());
                Request::Write(Write { gfid, fd, offset, size: bytes.len() as u32, flags, xdata })
            }
            DataChange::Truncate(offset) if handle.is_none() => {
                Request::Truncate(Truncate { gfid, offset, ..Truncate::default() })
            }
            DataChange::Truncate(offset) => {
                Request::FTruncate(FTruncate { gfid, fd, offset, ..FTruncate::default() })
            }
            DataChange::Allocate { what, offset, size } => {
                let xdata = with_exactness(Dict::default());
                match what {
                    Allocation::Allocate { keeps_size } => {
                        let flags = keeps_size.into();
                        Request::Fallocate(Fallocate { gfid, fd, flags, offset, size, xdata })
                    }
                    Allocation::PunchHole => Request::Discard(Discard { gfid, fd, offset, size, xdata }),
                    Allocation::ZeroRange { .. } => {
                        Request::ZeroFill(ZeroFill { gfid, fd, offset, size, xdata })
                    }
                }
            }
            DataChange::Sync { data_only } => {
                let xdata = self.subvolumes[at].write_xdata();
                Request::Fsync(Fsync { gfid, fd, data_only: data_only.into(), xdata })
            }
        };
        let stamped = self.with_own_timestamp(caller, CTIME | MTIME);
        let (caller, payload): (&Caller<'_>, Payload<'_>) = match change {
            DataChange::Write { bytes, .. } => (&stamped, bytes),
            DataChange::Sync { .. } => (caller, Payload::default()),
            _ => (&stamped, Payload::default()),
        };
        self.modify_data(caller, (inode, handle), payload, lock, request).await
    }

    /// Runs a write, truncate, fallocate or fsync, and mirrors it to the destination during a migration.
    /// `request` gets the subvolume index and the brick's descriptor.
    async fn modify_data<'r>(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        payload: Payload<'_>,
        lock: Option<&FileLock<'_>>,
        request: impl Fn(usize, i64) -> Request<'r>,
    ) -> Result<PrePost> {
        let holds_lock = || lock.map_or(Ok(()), |lock| self.check_file_lock(lock));
        let change = async |fds: &Fds| {
            let at = fds.subvolume;
            let request = |member: usize| request(at, fds[member]);
            let reply = self.subvolumes[at].write((inode, fds), caller, payload, holds_lock, request).await?;
            reply.body::<PrePost>()
        };
        let change_all = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let changed = change(&fds).await?;
            let Some(to) = self.migration_destination(inode, fds.subvolume, &changed.post).await? else {
                return Ok((changed.clone(), Some(changed.post)));
            };
            let mirror = async {
                if caller.time.is_some() {
                    self.protect_destination(inode, to).await?;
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
                let opened = self.open_on_all(root, to, inode, O_WRONLY | O_APPEND).await?;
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

    /// Marks a migrating file's copy on the destination subvolume `to` as modified, before a write is
    /// repeated there. Upstream's rebalance process then does not overwrite that write with older data.
    async fn protect_destination(&self, inode: &Inode, to: usize) -> Result<()> {
        let request = |_| {
            let values = Dict::from_iter([(PROTECT_WRITES.as_bytes(), Value::text("1"))]);
            Request::SetXattr(SetXattr { gfid: inode.gfid, values, ..SetXattr::default() })
        };
        self.subvolumes[to].call_quorum(&Caller::default(), request).await.map(drop)
    }
}
