//! The operations on chosen copies of an inode. A disperse set has one copy, which its bricks store together.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{ANONYMOUS_FD, LockCommand, LockRange, Reply, StatFs};
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use super::{DisperseSet, WHOLE};
use crate::brick_set::BrickSet;
use crate::inode::Fds;
use crate::operation::{Capacity, DataChange, DataOptions, Description, Loc};
use crate::per_copy::PerCopy;
use crate::{Errno, ReadBytes, Result};

/// Runs `operation` if the set's copy is among `copies`.
async fn on_whole<T>(copies: BrickSet, operation: impl Future<Output = Result<T>>) -> PerCopy<T> {
    if copies.is_empty() { PerCopy::default() } else { PerCopy { all: vec![(0, operation.await)] } }
}

impl DisperseSet {
    pub async fn describe_copies(
        self: &Arc<Self>,
        copies: BrickSet,
        caller: &Caller<'_>,
        place: Loc<'_>,
        xdata: &Dict<'_>,
    ) -> PerCopy<Description> {
        on_whole(copies, self.describe(caller, place, xdata.clone())).await
    }

    pub async fn xattrs_of_copies(
        self: &Arc<Self>,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
    ) -> PerCopy<Dict<'static>> {
        on_whole(copies, self.agreed_xattrs(caller, gfid, b"")).await
    }

    pub async fn targets_of_copies(
        self: &Arc<Self>,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
    ) -> PerCopy<Vec<u8>> {
        on_whole(copies, self.agreed_target(caller, gfid)).await
    }

    pub async fn capacities(
        &self,
        caller: &Caller<'_>,
        gfid: Gfid,
        ignores_quota: bool,
    ) -> PerCopy<Capacity> {
        on_whole(WHOLE, self.capacity(caller, gfid, ignores_quota)).await
    }

    /// The space of the set is that of its smallest brick, times the number of data bricks.
    async fn capacity(&self, caller: &Caller<'_>, gfid: Gfid, ignores_quota: bool) -> Result<Capacity> {
        self.require_connection()?;
        let request = |_| Capacity::request(gfid, ignores_quota);
        let answers = self.send(&self.snapshot(), self.all(), caller, request).await;
        answers.require(self.data_bricks())?;
        let bricks =
            answers.decoded::<Reply<'_, StatFs>>().into_iter().map(|(_, reply)| Capacity::new(reply));
        let free = |brick: &Capacity| brick.statfs.bavail.saturating_mul(brick.statfs.frsize);
        let mut fullest = bricks.min_by_key(free).ok_or(Errno::IO)?;
        if !fullest.is_of_quota {
            let statfs = &mut fullest.statfs;
            for blocks in [&mut statfs.blocks, &mut statfs.bfree, &mut statfs.bavail] {
                *blocks = blocks.saturating_mul(self.data_bricks() as u64);
            }
        }
        Ok(fullest)
    }

    pub async fn open_copies(
        self: &Arc<Self>,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
        flags: OpenFlags,
    ) -> PerCopy<i64> {
        on_whole(copies, self.open_file(caller, gfid, flags)).await
    }

    /// The bricks' descriptors are released as root.
    pub fn release_copies(self: &Arc<Self>, copies: BrickSet, _: &Caller<'_>, gfid: Gfid, fds: &Fds) {
        if !copies.is_empty() && fds[0] != ANONYMOUS_FD {
            self.release_soon(gfid, fds[0]);
        }
    }

    pub async fn read_copies(
        self: &Arc<Self>,
        copies: BrickSet,
        caller: &Caller<'_>,
        (gfid, fds): (Gfid, &Fds),
        offset: u64,
        size: u32,
    ) -> PerCopy<ReadBytes> {
        on_whole(copies, self.read_range(caller, (gfid, fds[0]), offset, size))
            .await
            .and_then(|read| Ok(read.0))
    }

    /// The bricks are asked as root.
    pub async fn seek_data_in_copies(
        self: &Arc<Self>,
        copies: BrickSet,
        _: &Caller<'_>,
        (gfid, _): (Gfid, &Fds),
        offset: u64,
    ) -> PerCopy<u64> {
        on_whole(copies, self.find_offset(gfid, offset, false)).await
    }

    pub async fn change_copies(
        self: &Arc<Self>,
        copies: BrickSet,
        caller: &Caller<'_>,
        (gfid, fds): (Gfid, &Fds),
        change: DataChange<'_>,
        options: DataOptions,
    ) -> PerCopy<()> {
        on_whole(copies, self.apply_change(caller, (gfid, fds[0]), change, options))
            .await
            .and_then(|_| Ok(()))
    }

    pub async fn lock_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        (gfid, fds): (Gfid, &Fds),
        command: LockCommand,
        range: &LockRange<'_>,
        xdata: &Dict<'_>,
    ) -> PerCopy<LockRange<'static>> {
        on_whole(copies, self.posix_lock(caller, (gfid, fds[0]), command, range, xdata)).await
    }

    /// The bricks are flushed as root.
    pub async fn sync_directory(self: &Arc<Self>, _: &Caller<'_>, gfid: Gfid) -> PerCopy<()> {
        on_whole(WHOLE, self.sync_entries(gfid)).await
    }
}
