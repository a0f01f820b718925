//! The rebalance process's descriptors and locks on one side of a migration.

use std::ops::Range;

use futures_util::future::join_all;
use gluster_format::brick::{OPEN_COUNT, UNLINKED_LOOKUP};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, LockCommand, LockKind, LockRange, Lookup, PrePost, Reply, Request};
use gluster_format::open_flags::{O_RDWR, OpenFlags};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, lock_domain};
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::ensure;
use gluster_sets::inode::Fds;
use gluster_sets::lock::Lock;
use gluster_sets::operation::{DataChange, DataOptions};

use crate::volume::subvolume_inode::{SubvolumeInode, dht_caller};
use crate::{Errno, Payload, ReadBytes, Result};

/// A file that is open on every brick of a subvolume. Being open also keeps clients from removing it as a
/// stale link file.
pub(super) struct OpenFile<'a> {
    pub file: SubvolumeInode<'a>,
    fds: Fds,
    connections: Vec<Option<u32>>,
    epoch: u64,
}

impl<'a> SubvolumeInode<'a> {
    pub(super) async fn open(self) -> Result<OpenFile<'a>> {
        let subvolume = self.subvolume();
        let connections = subvolume.snapshot_connections().connections;
        let epoch = self.volume.transport.epoch();
        let replies = subvolume.open_copies(self.members(), &dht_caller(), self.gfid, O_RDWR).await;
        let mut fds = vec![ANONYMOUS_FD; subvolume.member_count()];
        for (member, fd) in replies.successes() {
            fds[member] = *fd;
        }
        let open = OpenFile { file: self, fds: Fds::new(self.at, fds), connections, epoch };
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
        self.with_lock(Lock::metadata(self.subvolume().name(), self.gfid, None), Box::pin(work)).await
    }

    pub(super) async fn truncate(self, size: u64) -> Result<()> {
        self.subvolume().truncate_alone(&dht_caller(), self.gfid, size, self.reach()).await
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
        self.file.subvolume().release_copies(self.connected(), &dht_caller(), self.file.gfid, &self.fds);
    }

    /// The file and its descriptors. Checks the connections first, because a new connection may use the same descriptor
    /// number for another file.
    fn descriptors(&self) -> Result<(Gfid, &Fds)> {
        self.check_connections().map(|()| (self.file.gfid, &self.fds))
    }

    /// Fails unless all of `copies` apply the change.
    async fn change(&self, copies: BrickSet, change: DataChange<'_>) -> Result<()> {
        let options = DataOptions::through(OpenFlags::NONE);
        let subvolume = self.file.subvolume();
        subvolume
            .change_copies(copies, &dht_caller(), self.descriptors()?, change, options)
            .await
            .require(copies)
    }

    pub async fn sync(&self) -> Result<()> {
        if !self.file.volume.options.flushes_copies {
            return self.check_connections();
        }
        self.change(self.file.members(), DataChange::Sync { data_only: false }).await
    }

    /// Frees the disk space of a migration's retired source by truncating it, since clients may keep it open
    /// for a long time. If this fails, the space is freed when they close it.
    pub async fn free_blocks(&self) {
        let _ = self.change(self.file.members(), DataChange::Truncate(0)).await;
    }

    /// Whether a client has the file open too, which may be unlinked.
    pub async fn has_other_holders(&self) -> bool {
        let xdata =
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
        let caller = Caller { lock_owner: gfid.to_vec().into(), ..dht_caller() };
        let range = LockRange { kind: kind as u32, owner: caller.lock_owner.clone(), ..LockRange::default() };
        let subvolume = self.file.subvolume();
        let replies = subvolume
            .lock_copies(self.connected(), &caller, (gfid, &self.fds), command, &range, &Dict::default())
            .await;
        let is_taken = replies.successes().any(|(_, found)| found.kind != LockKind::Unlock as u32);
        ensure(command != LockCommand::Get || !is_taken, Errno::AGAIN)?;
        replies.require(self.file.members())
    }

    /// Reads a block from each of `members`. Fails with EBUSY if the file has been truncated.
    pub(super) async fn read(&self, members: BrickSet, block: &Range<u64>) -> Result<Vec<Vec<u8>>> {
        let size = (block.end - block.start) as u32;
        let subvolume = self.file.subvolume();
        let replies =
            subvolume.read_copies(members, &dht_caller(), self.descriptors()?, block.start, size).await;
        replies.require(members)?;
        let whole = |(_, read): (usize, &ReadBytes)| {
            ensure(read.bytes().len() == size as usize, Errno::BUSY).map(|()| read.bytes().to_vec())
        };
        replies.successes().map(whole).collect()
    }

    pub(super) async fn write(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        self.change(self.file.subvolume().data_members(), DataChange::Write { offset, bytes: bytes.into() })
            .await
    }

    /// Like `SEEK_DATA`, but returns `u64::MAX` if only a hole follows. After an error it returns `offset`: reading the
    /// hole is slower, but reports real errors.
    pub(super) async fn seek_data(&self, member: BrickSet, offset: u64) -> u64 {
        let Ok(file) = self.descriptors() else { return offset };
        match self
            .file
            .subvolume()
            .seek_data_in_copies(member, &dht_caller(), file, offset)
            .await
            .into_best(member)
        {
            Ok(found) => found.max(offset),
            Err(Errno::NXIO) => u64::MAX,
            Err(_) => offset,
        }
    }
}
