//! Operations on chosen replicas, outside any transaction.

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{
    ANONYMOUS_FD, Fsync, LockCommand, LockRange, Open, OpenDir, OpenedFd, Release, Request, SeekOffset,
    Target, Values,
};
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use super::files::{change_request, read_request, seek_request};
use crate::brick_set::BrickSet;
use crate::detach::Detach;
use crate::inode::Fds;
use crate::operation::{
    Capacity, DataChange, DataOptions, Description, Loc, posix_lock_request, read_link_request,
    xattrs_request,
};
use crate::per_copy::PerCopy;
use crate::replicate::Replicate;
use crate::{ReadBytes, Result};

impl Replicate {
    pub async fn describe_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        place: Loc<'_>,
        xdata: &Dict<'_>,
    ) -> PerCopy<Description> {
        let replies = self.call(copies, caller, &[], |_| place.request(xdata.clone())).await;
        replies.and_then(|reply| Description::decode(&reply))
    }

    pub async fn xattrs_of_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
    ) -> PerCopy<Dict<'static>> {
        let replies = self.call(copies, caller, &[], |_| xattrs_request(gfid, b"")).await;
        replies.and_then(|reply| Ok(reply.body::<Values<'_>>()?.values.detach()))
    }

    pub async fn targets_of_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
    ) -> PerCopy<Vec<u8>> {
        let replies = self.call(copies, caller, &[], |_| read_link_request(gfid)).await;
        replies.and_then(|reply| Ok(reply.body::<Target<'_>>()?.path.into_owned()))
    }

    pub async fn capacities(
        &self,
        caller: &Caller<'_>,
        gfid: Gfid,
        ignores_quota: bool,
    ) -> PerCopy<Capacity> {
        let replies =
            self.call(self.data_bricks(), caller, &[], |_| Capacity::request(gfid, ignores_quota)).await;
        replies.and_then(|reply| Ok(Capacity::new(reply.decode()?.0)))
    }

    pub async fn open_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
        flags: OpenFlags,
    ) -> PerCopy<i64> {
        let request = |_| Request::Open(Open { gfid, flags, ..Open::default() });
        self.call(copies, caller, &[], request).await.and_then(|reply| Ok(reply.body::<OpenedFd>()?.fd))
    }

    pub fn release_copies(&self, copies: BrickSet, caller: &Caller<'_>, gfid: Gfid, fds: &Fds) {
        let request =
            |replica: usize| Request::Release(Release { gfid, fd: fds[replica], ..Release::default() });
        self.send(copies.filter(|replica| fds[*replica] != ANONYMOUS_FD), caller, request);
    }

    pub async fn read_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        (gfid, fds): (Gfid, &Fds),
        offset: u64,
        size: u32,
    ) -> PerCopy<ReadBytes> {
        let request = |replica: usize| read_request(gfid, fds[replica], offset, size);
        self.call(copies, caller, &[], request).await.and_then(|reply| Ok(ReadBytes::decode(reply, size)?.0))
    }

    pub async fn seek_data_in_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        (gfid, fds): (Gfid, &Fds),
        offset: u64,
    ) -> PerCopy<u64> {
        let request = |replica: usize| seek_request(gfid, fds[replica], offset, false);
        self.call(copies, caller, &[], request).await.and_then(|reply| Ok(reply.body::<SeekOffset>()?.offset))
    }

    pub async fn change_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        (gfid, fds): (Gfid, &Fds),
        change: DataChange<'_>,
        options: DataOptions,
    ) -> PerCopy<()> {
        let request = |replica: usize| change_request((gfid, fds[replica]), change, options, Dict::default);
        self.call(copies, caller, change.payload(), request).await.and_then(|_| Ok(()))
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
        let request = |replica: usize| posix_lock_request((gfid, fds[replica]), command, range, xdata);
        let replies = self.call(copies, caller, &[], request).await;
        replies.and_then(|reply| Ok(reply.body::<LockRange<'_>>()?.detach()))
    }

    pub async fn sync_directory(&self, caller: &Caller<'_>, gfid: Gfid) -> PerCopy<()> {
        let sync = async |replica: usize| (replica, self.sync_directory_on(replica, caller, gfid).await);
        PerCopy { all: join_all(self.all().iter().map(&sync)).await }
    }

    async fn sync_directory_on(&self, replica: usize, caller: &Caller<'_>, gfid: Gfid) -> Result<()> {
        let one = BrickSet::one(replica);
        let open = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
        let fd = self.call(one, caller, &[], open).await.into_best(one)?.body::<OpenedFd>()?.fd;
        let sync = |_| Request::FsyncDir(Fsync { gfid, fd, ..Fsync::default() });
        let synced = self.call(one, caller, &[], sync).await.require(one);
        self.send(one, caller, |_| Request::ReleaseDir(Release { gfid, fd, ..Release::default() }));
        synced
    }
}
