//! Copies a migrating file's data while clients write to it.
//!
//! In phase 1 a client writes to the source, then to the destination. The copy can overwrite the second write
//! with data read before the first. It therefore rereads both sides after each of its own writes: a page that
//! is equal then stays equal.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::fop::{
    ANONYMOUS_FD, FTruncate, Fsync, Lk, LockCommand, LockKind, LockRange, Open, OpenedFd, Read, ReadReply,
    Release, Reply, Request, Seek, SeekOffset, Truncate, Write,
};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::RebalanceProgress;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::replicate::{Lock, METADATA_START, Transaction, TransactionType};
use crate::volume::subvolume_inode::{SubvolumeInode, dht_caller};

const BLOCK_BYTES: u64 = 1 << 20;
const PAGE_BYTES: usize = 4096;
/// How often a block is rewritten before the file counts as too busy to migrate.
const ROUNDS_MAX: usize = 32;
const O_RDWR: u32 = 2;

/// A file that is open on every brick of a subvolume. Being open also keeps clients from removing it as a
/// stale link file.
pub(super) struct OpenFile<'a> {
    pub file: SubvolumeInode<'a>,
    fds: Vec<i64>,
    connections: Vec<Option<u32>>,
}

impl<'a> SubvolumeInode<'a> {
    pub(super) async fn open(self) -> Result<OpenFile<'a>, Errno> {
        let subvolume = self.subvolume();
        let mut open = OpenFile {
            file: self,
            fds: vec![ANONYMOUS_FD; subvolume.replica_count()],
            connections: subvolume.snapshot_connections().connections,
        };
        let request = |_| Request::Open(Open { gfid: self.gfid, flags: O_RDWR, ..Open::default() });
        let replies = subvolume.call(self.members(), &dht_caller(), &[], request).await;
        for (member, answer) in replies.successes() {
            open.fds[member] = answer.decode::<Reply<'_, OpenedFd>>()?.0.body.fd;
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
        work: impl Future<Output = Result<T, Errno>>,
    ) -> Result<T, Errno> {
        self.with_lock(self.whole_lock(domain), Box::pin(work)).await
    }

    async fn with_lock<T>(
        self,
        lock: Lock<'_>,
        work: impl Future<Output = Result<T, Errno>>,
    ) -> Result<T, Errno> {
        let held = self.subvolume().lock(vec![lock.clone()]).await?;
        let done = if held.members == self.members() { work.await } else { Err(Errno::NOTCONN) };
        self.subvolume().unlock_one(&held.owner, held.members, &lock).await;
        done
    }

    /// Runs `work` under AFR's data and metadata locks, which keep clients and healers from changing the
    /// file. Clients take no such locks on a subvolume with a single brick.
    pub(super) async fn frozen<T>(self, work: impl Future<Output = Result<T, Errno>>) -> Result<T, Errno> {
        self.with_inode_lock(&self.subvolume().name, self.with_metadata_locked(work)).await
    }

    pub(super) async fn with_metadata_locked<T>(
        self,
        work: impl Future<Output = Result<T, Errno>>,
    ) -> Result<T, Errno> {
        let domain = &self.subvolume().name;
        // Bricks keep this range in a domain of its own.
        let metadata =
            Lock::Inode { domain, gfid: self.gfid, range: (METADATA_START, 0), kind: LockKind::Write };
        self.with_lock(metadata, Box::pin(work)).await
    }

    const fn whole_lock(self, domain: &str) -> Lock<'_> {
        Lock::Inode { domain, gfid: self.gfid, range: (0, 0), kind: LockKind::Write }
    }

    pub(super) async fn truncate(self, size: u64) -> Result<(), Errno> {
        let locks = vec![self.whole_lock(&self.subvolume().name)];
        let change = Transaction {
            kind: TransactionType::Data,
            locks,
            ..self.volume.metadata_transaction(self.at, self.gfid, None)
        };
        let request = Truncate { gfid: self.gfid, offset: size, ..Truncate::default() };
        self.transact(change, Request::Truncate(request)).await.map(drop)
    }

    /// The first brick with good data.
    async fn good_brick(self) -> Result<BrickSet, Errno> {
        self.lookup().await?.readable.data.iter().next().map(BrickSet::one).ok_or(Errno::IO)
    }
}

impl OpenFile<'_> {
    /// The bricks on which the descriptors are still valid.
    fn connected(&self) -> BrickSet {
        let now = self.file.subvolume().snapshot_connections().connections;
        (0..now.len())
            .filter(|at| now[*at] == self.connections[*at] && self.fds[*at] != ANONYMOUS_FD)
            .collect()
    }

    /// Fails if a brick has disconnected since the file was opened, because that loses locks and may lose
    /// unflushed writes.
    pub fn check_connections(&self) -> Result<(), Errno> {
        if self.connected() == self.file.members() { Ok(()) } else { Err(Errno::NOTCONN) }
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
    ) -> Result<crate::replicate::Replies, Errno> {
        self.check_connections()?;
        self.file.call(members, payload, |at| request(self.fds[at])).await
    }

    pub async fn sync(&self) -> Result<(), Errno> {
        let request = |fd| Request::Fsync(Fsync { gfid: self.file.gfid, fd, ..Fsync::default() });
        self.call(self.file.members(), &[], request).await.map(drop)
    }

    /// Truncates an unlinked source, which clients may keep open for a long time. If this fails, the space is
    /// freed when they close it.
    pub async fn free_blocks(&self) {
        let request = |fd| Request::FTruncate(FTruncate { gfid: self.file.gfid, fd, ..FTruncate::default() });
        let _ = self.call(self.file.members(), &[], request).await;
    }

    /// Tests, takes or releases a POSIX lock on the whole file. Fails with EAGAIN if an application holds
    /// one.
    pub async fn posix_lock(&self, command: LockCommand, kind: LockKind) -> Result<(), Errno> {
        let (gfid, kind) = (self.file.gfid, kind as u32);
        let caller = Caller { lock_owner: gfid.to_vec().into(), ..dht_caller() };
        let request = |at: usize| {
            let range = LockRange { kind, owner: caller.lock_owner.clone(), ..LockRange::default() };
            Request::Lk(Lk { gfid, fd: self.fds[at], command: command as u32, kind, range, ..Lk::default() })
        };
        let replies = self.file.subvolume().call(self.connected(), &caller, &[], request).await;
        for (_, answer) in replies.successes().filter(|_| command == LockCommand::Get) {
            if answer.decode::<Reply<'_, LockRange<'_>>>()?.0.body.kind != LockKind::Unlock as u32 {
                return Err(Errno::AGAIN);
            }
        }
        if replies.succeeded() == self.file.members() { Ok(()) } else { Err(replies.error()) }
    }

    /// Reads a block from each of `members`. Fails with EBUSY if the file has been truncated.
    async fn read(&self, members: BrickSet, block: &Range<u64>) -> Result<Vec<Vec<u8>>, Errno> {
        let (gfid, offset, size) = (self.file.gfid, block.start, (block.end - block.start) as u32);
        let replies = self
            .call(members, &[], |fd| Request::Read(Read { gfid, fd, offset, size, ..Read::default() }))
            .await?;
        let blocks = replies.successes().map(|(_, answer)| {
            let (reply, bytes) = answer.decode::<ReadReply<'_>>()?;
            bytes.get(..size as usize).filter(|_| reply.size == size).map(<[u8]>::to_vec).ok_or(Errno::BUSY)
        });
        blocks.collect()
    }

    async fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        let (gfid, size) = (self.file.gfid, bytes.len() as u32);
        let request = |fd| Request::Write(Write { gfid, fd, offset, size, ..Write::default() });
        self.call(self.file.subvolume().data_bricks(), bytes, request).await.map(drop)
    }

    /// The offset of the next data at or after `offset`; `u64::MAX` if there is none.
    async fn seek_data(&self, member: BrickSet, offset: u64) -> Result<u64, Errno> {
        let request = |fd| Request::Seek(Seek { gfid: self.file.gfid, fd, offset, ..Seek::default() });
        match self.call(member, &[], request).await {
            Ok(replies) => {
                Ok(replies.into_best(member)?.decode::<Reply<'_, SeekOffset>>()?.0.body.offset.max(offset))
            }
            Err(Errno::NXIO) => Ok(u64::MAX),
            // Fall back to reading the hole, which is slower but reports real errors.
            Err(_) => Ok(offset),
        }
    }
}

/// Copies the first `attributes.size` bytes into a destination that is one hole of that size. Clients mirror
/// any writes beyond it.
pub(super) async fn copy(
    from: &OpenFile<'_>,
    to: &OpenFile<'_>,
    attributes: &Iatt,
    progress: &RebalanceProgress,
) -> Result<(), Errno> {
    let is_sparse = attributes.blocks.saturating_mul(512) < attributes.size;
    let member = from.file.good_brick().await?;
    let mut offset = 0;
    loop {
        if progress.stop.load(Relaxed) {
            return Err(Errno::INTR);
        }
        if is_sparse {
            offset = from.seek_data(member, offset).await?;
        }
        if offset >= attributes.size {
            return Ok(());
        }
        let block = offset..attributes.size.min(offset + BLOCK_BYTES);
        to.file
            .with_inode_lock(&to.file.subvolume().name, copy_block((from, member), to, &block, is_sparse))
            .await?;
        // Abort if our source brick has become stale: a client that cannot reach it writes only to the
        // others.
        if from.file.good_brick().await? != member {
            return Err(Errno::BUSY);
        }
        progress.work_done.fetch_add(block.end - block.start, Relaxed);
        offset = block.end;
    }
}

async fn copy_block(
    (from, member): (&OpenFile<'_>, BrickSet),
    to: &OpenFile<'_>,
    block: &Range<u64>,
    is_sparse: bool,
) -> Result<(), Errno> {
    let mut wanted = from.read(member, block).await?.swap_remove(0);
    let length = wanted.len();
    let mut pages: Vec<_> =
        (0..length).step_by(PAGE_BYTES).map(|at| at..length.min(at + PAGE_BYTES)).collect();
    if is_sparse {
        pages.retain(|page| wanted[page.clone()] != [0; PAGE_BYTES][..page.len()]);
    }
    for _ in 0..ROUNDS_MAX {
        for run in pages.chunk_by(|a, b| a.end == b.start) {
            let bytes = run[0].start..run[run.len() - 1].end;
            to.write(block.start + bytes.start as u64, &wanted[bytes]).await?;
        }
        let copies = to.read(to.file.subvolume().data_bricks(), block);
        let (source, copies) = futures_util::future::join(from.read(member, block), copies).await;
        let copies = copies?;
        wanted = source?.swap_remove(0);
        pages.retain(|page| copies.iter().any(|copy| copy[page.clone()] != wanted[page.clone()]));
        if pages.is_empty() {
            return Ok(());
        }
    }
    Err(Errno::BUSY)
}

/// Compares the sizes and data of two files.
pub(super) async fn is_equal(one: &OpenFile<'_>, other: &OpenFile<'_>) -> Result<bool, Errno> {
    let size = one.file.lookup().await?.attributes.size;
    if size != other.file.lookup().await?.attributes.size {
        return Ok(false);
    }
    let members = (one.file.good_brick().await?, other.file.good_brick().await?);
    for offset in (0..size).step_by(BLOCK_BYTES as usize) {
        let block = offset..size.min(offset + BLOCK_BYTES);
        if one.read(members.0, &block).await? != other.read(members.1, &block).await? {
            return Ok(false);
        }
    }
    Ok(true)
}
