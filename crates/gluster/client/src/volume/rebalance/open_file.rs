//! The rebalance process's descriptors and locks on one side of a migration.

use std::ops::Range;

use futures_util::future::join_all;
use gluster_format::brick::{OPEN_COUNT, UNLINKED_LOOKUP};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, FTruncate, Fsync, Lk, LockCommand, LockKind, LockRange, Lookup, Open, OpenedFd, PrePost,
    Read, ReadReply, Release, Reply, Request, Seek, SeekOffset, Truncate, Write,
};
use gluster_format::lock_domain;
use gluster_format::open_flags::O_RDWR;
use gluster_format::rpc::Caller;

use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::lock_ranges::METADATA_START;
use crate::replicate::{Lock, Transaction, TransactionType};
use crate::volume::subvolume_inode::{SubvolumeInode, dht_caller};
use crate::{Errno, Payload, Result};

/// A file that is open on every brick of a subvolume. Being open also keeps clients from removing it as a
/// stale link file.
pub(super) struct OpenFile<'a> {
    pub file: SubvolumeInode<'a>,
    fds: Vec<i64>,
    connections: Vec<Option<u32>>,
    epoch: u64,
}

impl<'a> SubvolumeInode<'a> {
    pub(super) async fn open(self) -> Result<OpenFile<'a>> {
        let subvolume = self.subvolume();
        let mut open = OpenFile {
            file: self,
            fds: vec![ANONYMOUS_FD; subvolume.member_count()],
            connections: subvolume.snapshot_connections().connections,
            epoch: self.volume.transport.epoch(),
        };
        let request = |_| Request::Open(Open { gfid: self.gfid, flags: O_RDWR, ..Open::default() });
        let replies = subvolume.call(self.members(), &dht_caller(), &[], request).await;
        for (member, answer) in replies.successes() {
            open.fds[member] = answer.body::<OpenedFd>()?.fd;
        }
        if replies.succeeded() == self.members() {
            return Ok(open);
        }
        open.close();
        Err(replies.error())
    }

    /// Runs `work` while holding a whole-file lock in `domain` on every brick.
    pub(super) async fn with_inode_lock<T>(
        self,
        domain: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.with_lock(Lock::whole(domain, self.gfid), Box::pin(work)).await
    }

    async fn with_lock<T>(self, lock: Lock<'_>, work: impl Future<Output = Result<T>>) -> Result<T> {
        let held = self.subvolume().lock(vec![lock.clone()]).await?;
        let done = if held.members == self.members() { work.await } else { Err(Errno::NOTCONN) };
        self.subvolume().unlock_one(&held.owner, held.members, &lock).await;
        done
    }

    /// Runs `work` under AFR's data and metadata locks, which keep clients and healers from changing the
    /// file. Clients take no such locks on a subvolume with a single brick.
    pub(super) async fn frozen<T>(self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.with_inode_lock(self.subvolume().name(), self.with_metadata_locked(work)).await
    }

    /// Like [`Self::frozen`], but on a single brick that brick holds writes back instead.
    pub(super) async fn without_writes<T>(self, work: impl Future<Output = Result<T>>) -> Result<T> {
        match self.subvolume().is_single_brick() {
            true => self.frozen(self.with_inode_lock(lock_domain::HOLD_WRITES, work)).await,
            false => self.frozen(work).await,
        }
    }

    pub(super) async fn with_metadata_locked<T>(self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let domain = self.subvolume().name();
        // Bricks keep this range in a domain of its own.
        let metadata =
            Lock::Inode { domain, gfid: self.gfid, range: (METADATA_START, 0), kind: LockKind::Write };
        self.with_lock(metadata, Box::pin(work)).await
    }

    pub(super) async fn truncate(self, size: u64) -> Result<()> {
        let locks = vec![Lock::whole(self.subvolume().name(), self.gfid)];
        let metadata = self.volume.metadata_transaction(self.at, self.gfid, None);
        let change = Transaction { kind: TransactionType::Data, locks, ..metadata };
        let request = Truncate { gfid: self.gfid, offset: size, ..Truncate::default() };
        self.transact(change, Request::Truncate(request)).await.map(drop)
    }

    /// The first brick whose data needs no heal. Fails with EIO if there is none.
    pub(super) async fn good_brick(self) -> Result<BrickSet> {
        self.lookup().await?.readable.data.iter().next().map(BrickSet::one).ok_or(Errno::IO)
    }
}

impl OpenFile<'_> {
    /// The bricks on which the descriptors are still valid.
    fn connected(&self) -> BrickSet {
        let now = self.file.subvolume().snapshot_connections().connections;
        self.file.members().filter(|at| now[*at] == self.connections[*at] && self.fds[*at] != ANONYMOUS_FD)
    }

    /// Fails if a brick has disconnected since the file was opened, because that loses locks and may lose
    /// unflushed writes.
    pub fn check_connections(&self) -> Result<()> {
        ensure(self.connected() == self.file.members(), Errno::NOTCONN)
    }

    /// Whether unflushed writes may have been lost although the file is still open. A disperse set stays connected
    /// while one of its bricks loses power, even if the file has no fragment to spare.
    pub fn may_have_lost_writes(&self) -> bool {
        self.file.subvolume().hides_bricks() && self.file.volume.transport.epoch() != self.epoch
    }

    pub fn close(&self) {
        let request = |at: usize| {
            Request::Release(Release { gfid: self.file.gfid, fd: self.fds[at], ..Release::default() })
        };
        self.file.subvolume().send(self.connected(), &dht_caller(), request);
    }

    /// Calls `members` through the open descriptors. Checks the connections first, because a new connection
    /// may use the same descriptor number for another file.
    async fn call<'r>(
        &self,
        members: BrickSet,
        payload: &[u8],
        request: impl Fn(i64) -> Request<'r>,
    ) -> Result<crate::replicate::Replies> {
        self.check_connections()?;
        self.file.call(members, payload, |at| request(self.fds[at])).await
    }

    pub async fn sync(&self) -> Result<()> {
        if !self.file.volume.options.flushes_copies {
            return self.check_connections();
        }
        let request = |fd| Request::Fsync(Fsync { gfid: self.file.gfid, fd, ..Fsync::default() });
        self.call(self.file.members(), &[], request).await.map(drop)
    }

    /// Frees the disk space of a migration's retired source by truncating it, since clients may keep it open
    /// for a long time. If this fails, the space is freed when they close it.
    pub async fn free_blocks(&self) {
        let request = |fd| Request::FTruncate(FTruncate { gfid: self.file.gfid, fd, ..FTruncate::default() });
        let _ = self.call(self.file.members(), &[], request).await;
    }

    /// Whether a client has the file open too, which may be unlinked.
    pub async fn has_other_holders(&self) -> bool {
        let xdata: Dict<'_> =
            Dict::from_iter([UNLINKED_LOOKUP, OPEN_COUNT].map(|key| (key.as_bytes(), Value::Uint(4))));
        let request = Request::Lookup(Lookup { gfid: self.file.gfid, xdata, ..Lookup::default() });
        // A disperse set would combine the replies.
        let ask = |brick| self.file.volume.transport.call(brick, &dht_caller(), &request, Payload::default());
        let answers = join_all(self.file.subvolume().brick_numbers().into_iter().map(ask)).await;
        answers.iter().flatten().any(|answer| {
            answer
                .decode::<Reply<'_, PrePost>>()
                .is_ok_and(|(reply, _)| reply.xdata.number(OPEN_COUNT) > Some(1))
        })
    }

    /// Tests, takes or releases a POSIX lock on the whole file. Fails with EAGAIN if an application holds
    /// one.
    pub async fn posix_lock(&self, command: LockCommand, kind: LockKind) -> Result<()> {
        let gfid = self.file.gfid;
        let kind = kind as u32;
        let caller = Caller { lock_owner: gfid.to_vec().into(), ..dht_caller() };
        let request = |at: usize| {
            let range = LockRange { kind, owner: caller.lock_owner.clone(), ..LockRange::default() };
            Request::Lk(Lk { gfid, fd: self.fds[at], command: command as u32, kind, range, ..Lk::default() })
        };
        let replies = self.file.subvolume().call(self.connected(), &caller, &[], request).await;
        if command == LockCommand::Get {
            for (_, answer) in replies.successes() {
                if answer.body::<LockRange<'_>>()?.kind != LockKind::Unlock as u32 {
                    return Err(Errno::AGAIN);
                }
            }
        }
        replies.require(self.file.members())
    }

    /// Reads a block from each of `members`. Fails with EBUSY if the file has been truncated.
    pub(super) async fn read(&self, members: BrickSet, block: &Range<u64>) -> Result<Vec<Vec<u8>>> {
        let gfid = self.file.gfid;
        let offset = block.start;
        let size = (block.end - block.start) as u32;
        let request = |fd| Request::Read(Read { gfid, fd, offset, size, ..Read::default() });
        let replies = self.call(members, &[], request).await?;
        let blocks = replies.successes().map(|(_, answer)| {
            let (reply, bytes) = answer.decode::<ReadReply<'_>>()?;
            bytes.get(..size as usize).filter(|_| reply.size == size).map(<[u8]>::to_vec).ok_or(Errno::BUSY)
        });
        blocks.collect()
    }

    pub(super) async fn write(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        let gfid = self.file.gfid;
        let size = bytes.len() as u32;
        let request = |fd| Request::Write(Write { gfid, fd, offset, size, ..Write::default() });
        self.call(self.file.subvolume().data_members(), bytes, request).await.map(drop)
    }

    /// Like `SEEK_DATA`, but returns `u64::MAX` if only a hole follows.
    pub(super) async fn seek_data(&self, member: BrickSet, offset: u64) -> Result<u64> {
        let request = |fd| Request::Seek(Seek { gfid: self.file.gfid, fd, offset, ..Seek::default() });
        match self.call(member, &[], request).await {
            Ok(replies) => Ok(replies.into_best(member)?.body::<SeekOffset>()?.offset.max(offset)),
            Err(Errno::NXIO) => Ok(u64::MAX),
            // Fall back to reading the hole, which is slower but reports real errors.
            Err(_) => Ok(offset),
        }
    }
}
