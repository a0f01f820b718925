//! Answers FSYNC and SYNCFS, and decides which changes are committed before their reply. The kernel sends no FSYNC for
//! metadata, nor after a write that bypasses its page cache.

use std::sync::atomic::Ordering::Relaxed;

use fuse::abi::{FSYNC_FDATASYNC, FsyncIn, WriteIn};
use fuse::{Errno, MountFlags, Operation, Request};
use gfs2_fs::{Attributes, Error, Flags};

use super::Handler;
use super::mapped::OPENED_APPEND_ONLY;
use super::write::is_writeback;
use crate::caller::{Caller, uptime_ns};
use crate::uncached_files::BYPASSES_CACHE;
use crate::write_errors::Observer;

/// Earlier releases gave all open files of a single-node mount a handle below this.
pub(super) const UNIQUE_HANDLE_MIN: u64 = 2;

impl Handler {
    pub(super) fn sync_file(&self, ino: u64, args: &FsyncIn) -> Result<(), Error> {
        if args.fsync_flags & FSYNC_FDATASYNC == 0 {
            self.fs.journal().sync()
        } else {
            self.fs.journal().sync_data()
        }?;
        self.check_file(ino, args.fh)
    }

    pub(super) fn sync_all(&self, caller: Caller) -> Result<(), Error> {
        self.fs.journal().sync()?;
        // sync(2) and a remount would discard the error.
        let Some(failure) = self.fs.journal().last_write_failure(None).filter(|_| caller.may_be_in_syncfs())
        else {
            return Ok(());
        };
        let (id, since) = caller.process().unzip();
        let observer = Observer { id, since: since.unwrap_or(0), now: uptime_ns() };
        self.report(None, failure, observer)
    }

    /// Fails if the disk has lost an overwrite of the file, and this open file has yet to learn that.
    fn check_file(&self, ino: u64, handle: u64) -> Result<(), Error> {
        let Some(failure) = self.fs.journal().last_write_failure(Some(ino)) else { return Ok(()) };
        let since = handle & !(OPENED_APPEND_ONLY | BYPASSES_CACHE);
        let now = self.next_file_handle.load(Relaxed);
        self.report(
            Some(ino),
            failure,
            Observer { id: (since >= UNIQUE_HANDLE_MIN).then_some(since), since, now },
        )
    }

    fn report(&self, ino: Option<u64>, failure: u64, observer: Observer) -> Result<(), Error> {
        if self.write_errors.is_news(ino, failure, observer) {
            Err(Error::Refused(Errno::IO))
        } else {
            Ok(())
        }
    }

    /// Makes a write durable if it is synchronous. The kernel marks it with `O_DSYNC`, also for `O_SYNC`, `RWF_DSYNC`
    /// and `-o sync`.
    pub(super) fn finish_write<T>(
        &self,
        inode: &Attributes,
        write: &WriteIn,
        written: Result<T, Error>,
    ) -> Result<T, Error> {
        let is_synchronous = write.flags & libc::O_DSYNC as u32 != 0 || inode.flags.contains(Flags::SYNC);
        let finished = match (&written, is_synchronous && !is_writeback(write)) {
            (Ok(_), true) => self.fs.journal().sync().and_then(|()| self.check_file(inode.ino, write.fh)),
            (Ok(_), false) => self.sync_if(false),
            // This is the report, so the next write must not fail for it.
            (Err(Error::Disk(_)), true) => self.check_file(inode.ino, write.fh),
            (Err(_), _) => Ok(()),
        };
        written.and_then(|value| finished.map(|()| value))
    }

    /// Ends a change of an inode's size, blocks, attributes or flags.
    pub(super) fn sync_change(&self, inode: &Attributes) -> Result<(), Error> {
        self.sync_if(inode.flags.contains(Flags::SYNC) || self.flags().contains(MountFlags::SYNCHRONOUS))
    }

    /// Whether a change of names or extended attributes is synchronous. Call it before the request that protects the reply
    /// begins.
    pub(super) fn is_synchronous(&self, request: &Request<'_>) -> bool {
        let has_flag = || {
            let inode = self.fs.request().attributes_for_change(self.ino(request.node));
            inode.is_ok_and(|inode| inode.flags.contains(Flags::SYNC))
        };
        self.flags().intersects(MountFlags::SYNCHRONOUS | MountFlags::DIRSYNC)
            || matches!(request.operation, Operation::Setxattr { .. } | Operation::Removexattr(_))
                && has_flag()
            || request.is_from_nfsd()
    }

    /// Ends a change of an inode by the kernel's NFS server, which acknowledges it as durable. That server asks a file
    /// system to commit each change of metadata, but FUSE does not pass the call on.
    pub(super) fn sync_for_nfsd(&self, request: &Request<'_>) -> Result<(), Error> {
        if request.is_from_nfsd() { self.fs.journal().sync() } else { Ok(()) }
    }

    /// A checkpoint can keep the next commit waiting for many seconds. Where syncfs(2) relies on frequent commits, a
    /// change must therefore not be acknowledged during one.
    pub(super) fn sync_if(&self, is_synchronous: bool) -> Result<(), Error> {
        if is_synchronous || self.lacks_syncfs && self.fs.journal().is_checkpointing() {
            self.fs.journal().sync()
        } else {
            Ok(())
        }
    }
}
