//! The files that DHT has open on a disperse set, each with its descriptors on the bricks.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use gluster_format::Gfid;
use gluster_format::fop::{ANONYMOUS_FD, LockKind, LockRange, Open, OpenedFd, Release, Reply, Request};
use gluster_format::open_flags::{CREATION_FLAGS, O_ACCMODE, O_APPEND, O_RDWR, O_TRUNC, O_WRONLY, OpenFlags};
use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use super::DisperseSet;
use super::answers::Answers;
use super::claims::ATTRIBUTES;
use super::eager_lock::Access;
use super::target::Target;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::errno::ensure;
use crate::{Errno, Inode, Payload, Result, Transport};

/// The flags for the bricks. A write goes to whole stripes at computed offsets, and may have to read them first.
pub fn brick_flags(flags: OpenFlags) -> OpenFlags {
    let access = if flags & O_ACCMODE == O_WRONLY { O_RDWR } else { flags & O_ACCMODE };
    flags & !(O_ACCMODE | O_APPEND | O_TRUNC) | access
}

/// An open file. Dropping it closes its descriptors.
pub struct OpenFile {
    gfid: Gfid,
    /// The flags that the application gave.
    flags: OpenFlags,
    /// The user who has opened the file, as whom it is reopened if the bricks refuse root.
    opener: Caller<'static>,
    transport: Arc<dyn Transport>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By transport number: a descriptor, and the connection to which it belongs.
    descriptors: BTreeMap<usize, (Option<u32>, i64)>,
    /// The POSIX locks held through this file.
    locks: Vec<LockRange<'static>>,
    has_lost_locks: bool,
}

impl OpenFile {
    pub const fn gfid(&self) -> Gfid {
        self.gfid
    }

    pub const fn flags(&self) -> OpenFlags {
        self.flags
    }

    pub fn fd(&self, number: usize) -> i64 {
        let known = self.state.lock().descriptors.get(&number).copied();
        let current = known.filter(|(connection, _)| *connection == self.transport.connection(number));
        current.map_or(ANONYMOUS_FD, |(_, fd)| fd)
    }

    pub fn locks(&self) -> Vec<LockRange<'static>> {
        self.state.lock().locks.clone()
    }

    pub fn change_locks(&self, change: impl FnOnce(&mut Vec<LockRange<'static>>)) {
        let locks = &mut self.state.lock().locks;
        change(locks);
        debug_assert!(locks.iter().all(|it| it.kind != LockKind::Unlock as u32), "an unlock is recorded");
    }

    pub fn lose_locks(&self) {
        self.state.lock().has_lost_locks = true;
    }

    fn close(&self, number: usize, (connection, fd): (Option<u32>, i64)) {
        if connection == self.transport.connection(number) {
            let request = Request::Release(Release { gfid: self.gfid, fd, ..Release::default() });
            drop(self.transport.call(number, &Caller::default(), &request, Payload::default()));
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let descriptors = std::mem::take(&mut self.state.lock().descriptors);
        descriptors.into_iter().for_each(|(number, descriptor)| self.close(number, descriptor));
    }
}

/// The open files, by gfid and by the descriptor that DHT knows.
#[derive(Default)]
pub struct OpenFiles(Mutex<BTreeMap<(Gfid, i64), Arc<OpenFile>>>);

impl OpenFiles {
    pub fn get(&self, gfid: Gfid, fd: i64) -> Option<Arc<OpenFile>> {
        self.0.lock().get(&(gfid, fd)).cloned()
    }

    pub fn of(&self, gfid: Gfid) -> Vec<Arc<OpenFile>> {
        self.0.lock().range((gfid, i64::MIN)..=(gfid, i64::MAX)).map(|(_, file)| Arc::clone(file)).collect()
    }

    pub fn close_all(&self) {
        let files = std::mem::take(&mut *self.0.lock());
        drop(files);
    }
}

impl DisperseSet {
    /// Addresses an inode for this layer's own requests, through a file that is open for writing if possible.
    pub(super) fn target(&self, gfid: Gfid) -> Target {
        Target::new(gfid, self.files.of(gfid).into_iter().max_by_key(|file| file.flags.intersects(O_ACCMODE)))
    }

    /// Like [`Self::target`], for writing: a read-only descriptor will not do.
    pub(super) fn writable_target(&self, gfid: Gfid) -> Target {
        Target::new(gfid, self.files.of(gfid).into_iter().find(|file| file.flags.intersects(O_ACCMODE)))
    }

    /// Addresses an inode through one of DHT's descriptors. Fails with EBADFD if a lock that was
    /// held through it is lost.
    pub(super) fn target_of(&self, gfid: Gfid, fd: i64) -> Result<Target> {
        match self.files.get(gfid, fd) {
            Some(file) if file.state.lock().has_lost_locks => Err(Errno::BADFD),
            file => Ok(Target::new(gfid, file)),
        }
    }

    /// Fails with EBADFD if a lock that was held through the descriptor is lost.
    pub fn check_locks(&self, gfid: Gfid, fd: i64) -> Result<()> {
        self.target_of(gfid, fd).map(drop)
    }

    /// Wraps the descriptors that the bricks returned. They are closed unless the file is registered.
    pub(super) fn new_file(
        &self,
        (gfid, opener, flags): (Gfid, &Caller<'_>, OpenFlags),
        connected: &ConnectionSnapshot,
        fds: impl IntoIterator<Item = (usize, i64)>,
    ) -> OpenFile {
        let file = OpenFile {
            gfid,
            flags,
            opener: opener.credentials(),
            transport: Arc::clone(&self.transport),
            state: Mutex::default(),
        };
        self.add_descriptors(&file, connected, fds);
        file
    }

    fn add_descriptors(
        &self,
        file: &OpenFile,
        connected: &ConnectionSnapshot,
        fds: impl IntoIterator<Item = (usize, i64)>,
    ) {
        for (brick, fd) in fds {
            let number = self.numbers[brick];
            let descriptor = (connected.connections[brick], fd);
            if file.fd(number) == ANONYMOUS_FD {
                file.state.lock().descriptors.insert(number, descriptor);
            } else {
                file.close(number, descriptor);
            }
        }
    }

    /// Returns the descriptor by which DHT refers to a file, unless the set's `connection` has ended.
    pub(super) fn register_file(&self, file: OpenFile, connection: Option<u32>) -> Result<i64> {
        ensure(self.connection() == connection, Errno::NOTCONN)?;
        let fd = self.new_fd();
        self.files.0.lock().insert((file.gfid, fd), Arc::new(file));
        Ok(fd)
    }

    async fn open_on(&self, file: &OpenFile, on: BrickSet, caller: &Caller<'_>, flags: OpenFlags) -> Answers {
        let connected = self.snapshot();
        let request = |_| Request::Open(Open { gfid: file.gfid, flags, ..Open::default() });
        let answers = self.send(&connected, on, caller, request).await;
        let replies: Vec<(usize, Reply<'_, OpenedFd>)> = answers.decoded();
        self.add_descriptors(file, &connected, replies.iter().map(|(brick, reply)| (*brick, reply.body.fd)));
        answers
    }

    pub async fn open(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        inode: &Inode,
        flags: OpenFlags,
    ) -> Result<Vec<i64>> {
        Ok(vec![self.open_file(caller, inode.gfid, flags).await?])
    }

    /// Returns the descriptor by which DHT refers to the file.
    pub(super) async fn open_file(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        flags: OpenFlags,
    ) -> Result<i64> {
        let connection = self.require_connection()?;
        let on_bricks = brick_flags(flags);
        let new_file = || self.new_file((gfid, caller, flags), &self.snapshot(), []);
        let mut file = new_file();
        let all = self.all();
        let needed = self.data_bricks();
        let mut answers = self.open_on(&file, all, caller, on_bricks).await;
        if answers.require(needed) == Err(Errno::ACCES) && flags & O_ACCMODE == O_WRONLY {
            // The caller may write but not read. Only this layer reads through the descriptors.
            self.open_on(&new_file(), all, caller, on_bricks & !O_ACCMODE | O_WRONLY)
                .await
                .require(needed)?;
            file = new_file();
            answers = self.open_on(&file, all, &Caller::default(), on_bricks).await;
        }
        answers.require(needed)?;
        Box::pin(self.refuse_if_removed(gfid, &answers)).await?;
        let fd = self.register_file(file, Some(connection))?;
        self.truncate_if_asked(caller, gfid, fd, flags).await?;
        Ok(fd)
    }

    /// Fails with ESTALE if an unlink has overtaken an OPEN on so many good bricks that the file cannot be read. The
    /// bricks that have opened it may include stale ones.
    async fn refuse_if_removed(self: &Arc<Self>, gfid: Gfid, answers: &Answers) -> Result<()> {
        let absent = answers.failed_with(Errno::STALE).union(answers.failed_with(Errno::NOENT));
        if absent.is_empty() {
            return Ok(());
        }
        let good = match self.join(gfid, ATTRIBUTES, Access::Read).await {
            Ok(transaction) => transaction.good(),
            Err(errno) => return ensure(errno != Errno::STALE, errno),
        };
        let kept = good.difference(absent);
        ensure(kept == good || kept.len() >= self.data_bricks(), Errno::STALE)
    }

    /// Applies `O_TRUNC` to a file that was just opened. Closes it on failure.
    pub(super) async fn truncate_if_asked(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        fd: i64,
        flags: OpenFlags,
    ) -> Result<()> {
        if !flags.intersects(O_TRUNC) {
            return Ok(());
        }
        let through = if flags.intersects(O_ACCMODE) { fd } else { ANONYMOUS_FD };
        let truncated = self.truncate(caller, (gfid, through), 0).await;
        if truncated.is_err() {
            self.release(gfid, fd).await;
        }
        truncated.map(drop)
    }

    async fn release(&self, gfid: Gfid, fd: i64) {
        self.end_transaction(gfid).await;
        let file = self.files.0.lock().remove(&(gfid, fd));
        drop(file);
    }

    /// Releases a file without waiting for the end of its transaction. If it has none, the bricks get their RELEASE before
    /// the caller's next request, which may be an UNLINK that they refuse for an open file.
    pub(super) fn release_soon(self: &Arc<Self>, gfid: Gfid, fd: i64) {
        let set = Arc::clone(self);
        let mut task = Box::pin(async move { set.release(gfid, fd).await });
        if (&mut task).now_or_never().is_none() {
            self.transport.spawn(task);
        }
    }

    /// Opens a file on the connected bricks that do not have it open, and gives them its POSIX locks.
    pub(super) async fn reopen_file(&self, file: &OpenFile) {
        let holders = self.all().filter(|brick| file.fd(self.numbers[*brick]) != ANONYMOUS_FD);
        let up = self.snapshot().still_connected();
        let flags = brick_flags(file.flags) & !CREATION_FLAGS;
        let as_root = self.open_on(file, up.difference(holders), &Caller::default(), flags).await;
        let as_user = self.open_on(file, as_root.failed_with(Errno::ACCES), &file.opener, flags).await;
        let opened = as_root.succeeded().union(as_user.succeeded());
        self.retake_locks(file, holders, opened).await;
    }

    /// Reopens all files on the bricks that have reconnected.
    pub async fn reopen_files(&self) {
        let files: Vec<Arc<OpenFile>> = self.files.0.lock().values().cloned().collect();
        for file in files {
            self.reopen_file(&file).await;
        }
    }

    /// Takes over the descriptor `fd` from the same set in the previous graph. Returns false if it is closed.
    pub async fn adopt_file(&self, before: &DisperseSet, gfid: Gfid, fd: i64) -> bool {
        let Some(file) = before.files.0.lock().remove(&(gfid, fd)) else { return false };
        self.files.0.lock().insert((gfid, fd), Arc::clone(&file));
        self.reopen_file(&file).await;
        true
    }
}
