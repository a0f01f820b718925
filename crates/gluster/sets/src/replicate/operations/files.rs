//! Opens, reads, changes and closes files on a replica set.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{
    ANONYMOUS_FD, Discard, FTruncate, Fallocate, Flush, Fsync, LockRange, PrePost, Read, Request, Seek,
    SeekOffset, Truncate, Write, ZeroFill,
};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use crate::brick_set::BrickSet;
use crate::inode::Fds;
use crate::lock::Lock;
use crate::operation::{Aspect, DataChange, DataOptions, Reach, interrupt_request, protection_request};
use crate::replicate::{Absence, Replicate, Transaction, TransactionType};
use crate::{Allocation, Inode, ReadBytes, Result};

pub(super) fn read_request(gfid: Gfid, fd: i64, offset: u64, size: u32) -> Request<'static> {
    Request::Read(Read { gfid, fd, offset, size, ..Read::default() })
}

pub(super) fn seek_request(gfid: Gfid, fd: i64, offset: u64, finds_hole: bool) -> Request<'static> {
    Request::Seek(Seek { gfid, fd, offset, what: finds_hole.into(), ..Seek::default() })
}

/// `lock_query` is the xdata with which a WRITE or FSYNC asks whether other clients wait for the file's lock.
pub(super) fn change_request(
    (gfid, fd): (Gfid, i64),
    change: DataChange<'_>,
    options: DataOptions,
    lock_query: impl FnOnce() -> Dict<'static>,
) -> Request<'static> {
    match change {
        DataChange::Write { offset, bytes } => {
            let size = bytes.len() as u32;
            let xdata = options.extend(lock_query());
            Request::Write(Write { gfid, fd, offset, size, flags: options.open_flags(), xdata })
        }
        DataChange::Truncate(offset) if options.flags.is_none() => {
            Request::Truncate(Truncate { gfid, offset, ..Truncate::default() })
        }
        DataChange::Truncate(offset) => {
            Request::FTruncate(FTruncate { gfid, fd, offset, ..FTruncate::default() })
        }
        DataChange::Allocate { what, offset, size } => {
            let xdata = options.extend(Dict::default());
            match what {
                Allocation::Allocate { keeps_size } => {
                    Request::Fallocate(Fallocate { gfid, fd, flags: keeps_size.into(), offset, size, xdata })
                }
                Allocation::PunchHole => Request::Discard(Discard { gfid, fd, offset, size, xdata }),
                Allocation::ZeroRange { .. } => Request::ZeroFill(ZeroFill { gfid, fd, offset, size, xdata }),
            }
        }
        DataChange::Sync { data_only } => {
            Request::Fsync(Fsync { gfid, fd, data_only: data_only.into(), xdata: lock_query() })
        }
    }
}

impl Replicate {
    pub async fn open(&self, caller: &Caller<'_>, inode: &Inode, flags: OpenFlags) -> Result<Vec<i64>> {
        let mut may_fill = true;
        loop {
            let connected = self.snapshot_connections();
            let opened = self.open_copies(connected.still_connected(), caller, inode.gfid, flags).await;
            let mut fds = vec![ANONYMOUS_FD; self.replica_count()];
            for (replica, fd) in opened.successes() {
                fds[replica] = *fd;
            }
            // A removal may have overtaken the OPEN on every good copy.
            let good = inode.readable(self.index).map_or(BrickSet::NONE, |readable| readable.data);
            let has_lost_data = !good.is_empty() && good.difference(opened.absent()).is_empty();
            if self.has_quorum(opened.succeeded()) && !has_lost_data {
                return Ok(fds);
            }
            let fds = Fds::new(self.index, fds).bound_to(&connected);
            self.release_copies(self.all(), &Caller::default(), inode.gfid, &fds);
            let is_filled = std::mem::take(&mut may_fill)
                && self.is_outvoted_by_absence(&opened)
                && Box::pin(self.fill_path(inode.gfid, Absence::Unexplained)).await;
            if !is_filled {
                return Err(opened.error());
            }
        }
    }

    pub async fn read(
        &self,
        caller: &Caller<'_>,
        (inode, fds): (&Inode, &Fds),
        offset: u64,
        size: u32,
    ) -> Result<(ReadBytes, Iatt)> {
        let request = |replica: usize| read_request(inode.gfid, fds[replica], offset, size);
        let (_, answer) = self.read_from(inode, caller, Aspect::Data, request).await?;
        ReadBytes::decode(answer, size)
    }

    pub async fn seek(
        &self,
        caller: &Caller<'_>,
        (inode, fds): (&Inode, &Fds),
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64> {
        let request = |replica: usize| seek_request(inode.gfid, fds[replica], offset, finds_hole);
        let (_, answer) = self.read_from(inode, caller, Aspect::Data, request).await?;
        Ok(answer.body::<SeekOffset>()?.offset)
    }

    pub async fn change_data(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (inode, fds): (&Arc<Inode>, &Fds),
        change: DataChange<'_>,
        options: DataOptions,
        precondition: &(dyn Fn() -> Result<()> + Sync),
    ) -> Result<PrePost> {
        let request = |replica: usize| {
            change_request((inode.gfid, fds[replica]), change, options, || self.write_xdata())
        };
        let replies = self.write((inode, fds), caller, change.payload(), precondition, request).await?;
        replies.into_best(BrickSet::NONE)?.body()
    }

    pub async fn truncate_alone(
        &self,
        caller: &Caller<'_>,
        gfid: Gfid,
        size: u64,
        reach: Reach,
    ) -> Result<()> {
        let transaction = Transaction {
            kind: TransactionType::Data,
            locks: vec![Lock::whole(&self.name, gfid)],
            targets: vec![(gfid, &[])],
            creates: None,
        };
        let request = |_| Request::Truncate(Truncate { gfid, offset: size, ..Truncate::default() });
        let committed = self.transact(caller, transaction, request).await?;
        self.require_reach(reach, &committed.replies)
    }

    pub async fn protect_writes(&self, gfid: Gfid) -> Result<()> {
        self.call_quorum(&Caller::default(), |_| protection_request(gfid)).await
    }

    pub async fn release_posix_locks(&self, caller: &Caller<'_>, gfid: Gfid, fds: &Fds) -> Result<()> {
        let request = |replica: usize| Request::Flush(Flush { gfid, fd: fds[replica], ..Flush::default() });
        self.call_quorum(caller, request).await
    }

    pub fn interrupt_posix_lock(&self, caller: &Caller<'_>, gfid: Gfid, fds: &Fds, range: &LockRange<'_>) {
        self.send(self.all(), caller, |replica| interrupt_request((gfid, fds[replica]), range));
    }

    /// Calls all connected bricks outside any transaction. Fails unless a quorum succeeds.
    async fn call_quorum<'r>(
        &self,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<()> {
        let replies = self.call(self.up(), caller, &[], request).await;
        if self.has_quorum(replies.succeeded()) { Ok(()) } else { Err(replies.error()) }
    }
}
