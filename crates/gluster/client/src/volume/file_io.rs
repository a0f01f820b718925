//! Operations on file data: open, read, write, fsync, fallocate and close.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Discard, FTruncate, Fallocate, Flush, Fsync, Open, OpenedFd, PrePost, Read, ReadLink,
    ReadReply, Release, Reply, Request, Seek, SeekOffset, Target, Truncate, Write, ZeroFill,
};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::{CallTime, Caller};

use super::{CTIME, FileLock, MTIME, Volume};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{Fds, Handle, Inode};
use crate::open_flags::{O_ACCMODE, O_TRUNC};
use crate::replicate::{Absence, Replicate, TransactionType};

/// The xdata key that makes a brick serialize writes to a file, so that each reply shows only the effect of
/// its own write (`GLUSTERFS_WRITE_UPDATE_ATOMIC`).
const ATOMIC_UPDATE_KEY: &str = "glusterfs.write-update-atomic";

/// A file, and the open file through which to reach it. Without one, anonymous descriptors are used.
pub(crate) type DataTarget<'a> = (&'a Arc<Inode>, Option<&'a Handle>);

/// An operation that runs in a data transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DataChange<'a> {
    Write {
        offset: u64,
        bytes: &'a [u8],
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

/// The file data that a brick returned for a READ. It stays in the RPC reply's buffer to avoid a copy.
#[derive(Debug)]
pub struct ReadBytes {
    buffer: Vec<u8>,
    start: usize,
    length: usize,
    other_inodes: Vec<Gfid>,
}

impl ReadBytes {
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..][..self.length]
    }

    /// The inodes, apart from the file itself, that the bytes depend on. A cached copy of the bytes is outdated
    /// when one of them changes.
    pub fn other_inodes(&self) -> &[Gfid] {
        &self.other_inodes
    }

    pub(crate) const fn new(buffer: Vec<u8>) -> Self {
        Self { start: 0, length: buffer.len(), buffer, other_inodes: Vec::new() }
    }

    /// Keeps at most the first `length` bytes, and records what they depend on.
    pub(crate) fn finish(self, length: usize, other_inodes: Vec<Gfid>) -> Self {
        Self { length: self.length.min(length), other_inodes, ..self }
    }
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
    /// Reads the target of a symbolic link.
    ///
    /// # Errors
    /// EINVAL if the inode is not a symbolic link, or the bricks' error.
    pub async fn read_link(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<u8>, Errno> {
        let request = |_| Request::ReadLink(ReadLink { gfid: inode.gfid, size: 4096, ..ReadLink::default() });
        let read = async |at: usize| {
            let answer = self.subvolumes[at].read(inode, caller, TransactionType::Metadata, request).await?;
            Ok((answer.decode::<Reply<'_, Target<'_>>>()?.0.body.path.into_owned(), None))
        };
        self.on_cached_subvolume(inode, read).await
    }

    /// Opens a file. With `performance.open-behind`, a read-only open calls no brick: it uses anonymous
    /// descriptors, or a deferred OPEN if there are leases.
    ///
    /// # Errors
    /// EIO in split-brain, or the bricks' error.
    pub async fn open(
        &self,
        caller: &Caller<'_>,
        inode: Arc<Inode>,
        flags: u32,
    ) -> Result<Arc<Handle>, Errno> {
        let open = async |at: usize| {
            if let Some(set) = self.subvolumes[at].replicas()
                && (flags & O_TRUNC != 0 || set.split_brain().choice(&inode.gfid).is_none())
            {
                set.healer().refuse_split_brain(&inode).await?;
            }
            let connected = self.subvolumes[at].snapshot_connections();
            let fds = if flags & (O_ACCMODE | O_TRUNC) != 0 {
                self.open_on_all(caller, at, &inode, flags).await?
            } else if self.subvolumes[at].has_leases() || !self.options.opens_behind {
                // An OPEN keeps the file readable if another client unlinks it.
                // Open as root, like an anonymous descriptor, because the caller may have only execute
                // permission.
                self.open_on_all(&Caller::default(), at, &inode, flags).await?
            } else {
                vec![ANONYMOUS_FD; self.subvolumes[at].member_count()]
            };
            Ok(((Fds::new(at, fds), connected), None))
        };
        let (fds, connected) = match self.on_cached_subvolume(&inode, open).await {
            // Upstream's brick opens no unlinked file, but serves anonymous descriptors while it is open.
            Err(errno @ (Errno::NOENT | Errno::STALE)) if flags & (O_ACCMODE | O_TRUNC) == 0 => {
                let at = inode.unlinked_fds().ok_or(errno)?.subvolume;
                let fds = vec![ANONYMOUS_FD; self.subvolumes[at].member_count()];
                (Fds::new(at, fds), self.subvolumes[at].snapshot_connections())
            }
            opened => opened?,
        };
        Ok(Handle::new(inode, flags, fds, connected))
    }

    pub(super) async fn open_on_all(
        &self,
        caller: &Caller<'_>,
        at: usize,
        inode: &Inode,
        flags: u32,
    ) -> Result<Vec<i64>, Errno> {
        let subvolume = &self.subvolumes[at];
        let request = |_| Request::Open(Open { gfid: inode.gfid, flags, ..Open::default() });
        let mut may_fill = true;
        loop {
            let mut fds = vec![ANONYMOUS_FD; subvolume.member_count()];
            let connected = subvolume.snapshot_connections();
            let replies = subvolume.call(connected.still_connected(), caller, &[], request).await;
            for (member, answer) in replies.successes() {
                fds[member] = answer.decode::<Reply<'_, OpenedFd>>()?.0.body.fd;
            }
            if subvolume.has_quorum(replies.succeeded()) {
                return Ok(fds);
            }
            Box::pin(self.close_file(inode, &Fds::new(at, fds).bound_to(&connected))).await;
            let is_outvoted =
                |set: &&Arc<Replicate>| std::mem::take(&mut may_fill) && set.is_outvoted_by_absence(&replies);
            let set = subvolume.replicas().filter(is_outvoted).ok_or(replies.error())?;
            if !Box::pin(set.names().fill_path(inode.gfid, Absence::Unexplained)).await {
                return Err(replies.error());
            }
        }
    }

    /// Opens real descriptors for this client's handles that use anonymous ones, so that they survive the
    /// file's unlink.
    pub(super) async fn keep_open(&self, caller: &Caller<'_>, inode: &Inode) -> Result<(), Errno> {
        for handle in inode.handles() {
            // Follow the file if it has migrated. A lost lock is reported at the handle's next use.
            let _ = self.current_fds(&handle).await;
            let _guard = handle.reopen_lock.lock().await;
            let known = handle.fds();
            if !known.is_open() && !handle.is_closed() {
                let connected = self.subvolumes[known.subvolume].snapshot_connections();
                let fds = self.open_on_all(caller, known.subvolume, inode, handle.flags).await?;
                handle.set_fds(known.subvolume, fds, connected);
            }
        }
        Ok(())
    }

    /// Releases the eager lock taken through an open file, and closes its descriptors on the bricks.
    pub async fn release(&self, handle: &Handle) {
        // Keep a concurrent reconnect from reopening the file.
        let _guard = handle.reopen_lock.lock().await;
        let fds = handle.fds();
        self.close_file(&handle.inode, &fds).await;
        handle.close();
    }

    pub(super) async fn close_file(&self, inode: &Inode, fds: &Fds) {
        let (gfid, subvolume) = (inode.gfid, &self.subvolumes[fds.subvolume]);
        if let Some(set) = subvolume.replicas() {
            set.release_before_close(inode, fds).await;
        }
        let members: BrickSet = (0..fds.len()).filter(|member| fds[*member] != ANONYMOUS_FD).collect();
        let request =
            |member: usize| Request::Release(Release { gfid, fd: fds[member], ..Release::default() });
        subvolume.send(members, &Caller::default(), request);
    }

    /// Reads `size` bytes at `offset`, or fewer at the end of the file.
    ///
    /// # Errors
    /// EIO in split-brain, EBADFD after a lost lock, or the brick's error.
    pub async fn read(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        size: u32,
    ) -> Result<ReadBytes, Errno> {
        self.read_data(caller, (&handle.inode, Some(handle)), offset, size).await
    }

    pub(crate) async fn read_data(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        offset: u64,
        size: u32,
    ) -> Result<ReadBytes, Errno> {
        let read = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let request = |member: usize| {
                Request::Read(Read { gfid: inode.gfid, fd: fds[member], offset, size, ..Read::default() })
            };
            let answer =
                self.subvolumes[fds.subvolume].read(inode, caller, TransactionType::Data, request).await?;
            let (reply, payload) = answer.decode::<ReadReply<'_>>()?;
            let (start, length) =
                (answer.record.len() - payload.len(), payload.len().min(reply.size as usize));
            let seen = reply.attributes;
            let length = length.min(size as usize);
            Ok((ReadBytes { buffer: answer.record, start, length, other_inodes: Vec::new() }, Some(seen)))
        };
        self.on_cached_subvolume(inode, read).await
    }

    /// Applies a change to a file's data, and returns its attributes from before and after.
    pub(crate) async fn change_data(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        change: DataChange<'_>,
        ChangeOptions { is_exact, lock }: ChangeOptions<'_>,
    ) -> Result<PrePost, Errno> {
        let (gfid, flags) = (inode.gfid, handle.map_or(0, |handle| handle.flags));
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
                    Allocation::Allocate { keeps_size } => Request::Fallocate(Fallocate {
                        gfid,
                        fd,
                        flags: keeps_size.into(),
                        offset,
                        size,
                        xdata,
                    }),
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
        let (caller, payload): (&Caller<'_>, &[u8]) = match change {
            DataChange::Write { bytes, .. } => (&stamped, bytes),
            DataChange::Sync { .. } => (caller, &[]),
            _ => (&stamped, &[]),
        };
        self.modify_data(caller, (inode, handle), payload, lock, request).await
    }

    async fn change_open_file(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        change: DataChange<'_>,
    ) -> Result<Iatt, Errno> {
        Ok(self
            .change_data(caller, (&handle.inode, Some(handle)), change, ChangeOptions::default())
            .await?
            .post)
    }

    /// Writes `bytes` at `offset` on all replicas, and returns the file's new attributes.
    ///
    /// # Errors
    /// The bricks' error, or ENOTCONN without quorum.
    pub async fn write(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Iatt, Errno> {
        let (s, nsec) = self.transport.now();
        let time = handle.write_time(CallTime { s, nsec, changes: 0 });
        let caller = &Caller { time: caller.time.or(Some(*time)), ..caller.clone() };
        self.change_open_file(caller, handle, DataChange::Write { offset, bytes }).await
    }

    /// Sets the size of an open file, and returns the new attributes.
    ///
    /// # Errors
    /// The bricks' error, or ENOTCONN without quorum.
    pub async fn truncate_open(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        size: u64,
    ) -> Result<Iatt, Errno> {
        self.change_open_file(caller, handle, DataChange::Truncate(size)).await
    }

    /// Allocates, deallocates or zeroes a byte range, as fallocate(2) does.
    ///
    /// # Errors
    /// The bricks' error, or ENOTCONN without quorum.
    pub async fn allocate(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        what: Allocation,
        (offset, mut size): (u64, u64),
    ) -> Result<(), Errno> {
        if what == (Allocation::ZeroRange { keeps_size: true }) {
            let end = self.attributes(caller, &handle.inode).await?.size;
            size = size.min(end.saturating_sub(offset));
            if size == 0 {
                return Ok(());
            }
        }
        self.change_open_file(caller, handle, DataChange::Allocate { what, offset, size }).await.map(drop)
    }

    /// Makes a file's completed writes durable, as fsync(2) or fdatasync(2) does.
    ///
    /// # Errors
    /// The bricks' error. Earlier writes may then be lost.
    pub async fn fsync(&self, caller: &Caller<'_>, handle: &Handle, data_only: bool) -> Result<(), Errno> {
        self.change_open_file(caller, handle, DataChange::Sync { data_only }).await.map(drop)
    }

    /// Handles close(2): releases this client's eager lock on the file and the caller's POSIX locks.
    ///
    /// # Errors
    /// The bricks' error, or ENOTCONN without quorum.
    pub async fn flush(&self, caller: &Caller<'_>, handle: &Handle) -> Result<(), Errno> {
        let (gfid, fds) = (handle.inode.gfid, handle.fds());
        let subvolume = &self.subvolumes[fds.subvolume];
        subvolume.finish_writes(&handle.inode).await;
        // POSIX: closing any descriptor releases all of the owner's locks on the file.
        let forget = |handle: Arc<Handle>| handle.forget_locks(&caller.lock_owner);
        if handle.inode.handles().into_iter().map(forget).filter(|had_locks| *had_locks).count() == 0 {
            return Ok(());
        }
        let request = |member: usize| Request::Flush(Flush { gfid, fd: fds[member], ..Flush::default() });
        subvolume.call_quorum(caller, request).await.map(drop)
    }

    /// Finds the next data or hole at or after `offset` (`SEEK_DATA`, `SEEK_HOLE`).
    ///
    /// # Errors
    /// ENXIO beyond the end of the file, or the brick's error.
    pub async fn seek(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64, Errno> {
        self.seek_data(caller, (&handle.inode, Some(handle)), offset, finds_hole).await
    }

    pub(crate) async fn seek_data(
        &self,
        caller: &Caller<'_>,
        (inode, handle): DataTarget<'_>,
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64, Errno> {
        let seek = async |at: usize| {
            let fds = self.fds_on(at, handle).await?;
            let request = |member: usize| {
                let (gfid, fd, what) = (inode.gfid, fds[member], finds_hole.into());
                Request::Seek(Seek { gfid, fd, offset, what, ..Seek::default() })
            };
            let answer =
                self.subvolumes[fds.subvolume].read(inode, caller, TransactionType::Data, request).await?;
            Ok((answer.decode::<Reply<'_, SeekOffset>>()?.0.body.offset, None))
        };
        self.on_cached_subvolume(inode, seek).await
    }
}
