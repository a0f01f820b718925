//! Requests on open files: open, write, fallocate and lseek.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use fuse::abi::{
    FOPEN_DIRECT_IO, FOPEN_IO_URING_ZERO_COPY, FOPEN_KEEP_CACHE, FOPEN_PARALLEL_DIRECT_WRITES, FallocateIn,
    LseekIn, OpenOut, WriteIn,
};
use fuse::{Answer, Call, Errno, MountFlags, Operation};
use gfs2_fs::{Attributes, Error, Flags, HandoverKey, HandoverStore, ReplyGuard, Seek, for_request};

use super::{Handler, Outcome, errno_of};
use crate::handover_table::HandoverTable;
use crate::kernel_cache::spawn_notification;
use crate::{caller, privileges};

/// The `FALLOC_FL_KEEP_SIZE` mode bit of fallocate(2): the file size does not change.
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;

/// The `whence` values of lseek(2) that the kernel passes on.
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

/// A smaller file is mostly read from memory, from where lent pages are slower to fill.
const ZERO_COPY_BYTES_MIN: u64 = 1 << 20;

impl Handler {
    /// Handles OPEN. Enforces the immutable and append-only flags, which the kernel does not know about.
    pub(super) fn open(&self, ino: u64, flags: u32) -> Outcome {
        let access = flags & libc::O_ACCMODE as u32;
        let writes = access != libc::O_RDONLY as u32;
        if access != libc::O_WRONLY as u32 {
            self.update_atime(ino, MountFlags::NOATIME);
        }
        if writes {
            let inode = self.fs.attributes(ino).map_err(errno_of)?;
            let only_appends = flags & libc::O_APPEND as u32 != 0 && flags & libc::O_TRUNC as u32 == 0;
            if inode.flags.contains(Flags::IMMUTABLE)
                || inode.flags.contains(Flags::APPEND_ONLY) && !only_appends
            {
                return Err(Errno::PERM);
            }
        }
        let mut opened: OpenOut = self.open_reply(ino, flags)?;
        let is_large =
            |inode: Attributes| inode.size >= ZERO_COPY_BYTES_MIN && !inode.flags.contains(Flags::JDATA);
        if self.wants_zero_copy && !writes && self.fs.attributes(ino).is_ok_and(is_large) {
            opened.open_flags |= FOPEN_IO_URING_ZERO_COPY;
        }
        Ok(Answer::Opened(opened))
    }

    /// Answers a READ. A part that cannot go straight into the request's pages is read the usual way, which also
    /// reports a disk's error.
    pub(super) fn read(&self, call: Call, ino: u64, offset: u64, size: u32) {
        call.answer_read_into_pages(size, |into, mut pages| {
            let read: Result<usize, Error> =
                self.fs.read_bypassing(ino, offset, into, &mut |disk, at, part| {
                    pages.as_mut().is_some_and(|pages| pages.read(disk, at, part).is_ok())
                });
            read.map_err(errno_of)
        });
    }

    /// Chooses the file handle and caching mode for an open file. `flags` are those of open(2).
    pub(super) fn open_reply(&self, ino: u64, flags: u32) -> Result<OpenOut, Errno> {
        let access = flags & libc::O_ACCMODE as u32;
        let Some(shared) = &self.shared else {
            return Ok(self.low_space.open(&self.fs, access != libc::O_RDONLY as u32));
        };
        let open_file: u64 = self.next_file_handle.fetch_add(1, Relaxed);
        if access == libc::O_RDWR as u32 {
            self.fs.add_mapping(ino).map_err(errno_of)?;
            shared.handover.set(HandoverKey::Mapping { ino, open_file }, 0);
        }
        // Writes bypass the page cache, because the kernel's idea of the size and contents may be stale.
        let is_read = access == libc::O_RDONLY as u32;
        let parallel: u32 = if flags & libc::O_DIRECT as u32 == 0 { 0 } else { FOPEN_PARALLEL_DIRECT_WRITES };
        let open_flags: u32 = if is_read { FOPEN_KEEP_CACHE } else { FOPEN_DIRECT_IO | parallel };
        Ok(OpenOut { open_flags, fh: open_file, ..OpenOut::default() })
    }

    /// Updates the access time when an inode is opened or its link is read, since later reads may be served
    /// from the kernel's cache. Does nothing if a mount flag in `unless` is set.
    pub(super) fn update_atime(&self, ino: u64, unless: MountFlags) {
        let flags = self.flags();
        if flags.intersects(unless) {
            return;
        }
        let is_strict = flags.contains(MountFlags::STRICTATIME);
        // A failed atime update must not fail the read.
        if self.fs.update_atime(ino, is_strict).unwrap_or(false) {
            let _ = self.notifier.invalidate_inode(self.node_id(ino), -1, 0);
        }
    }

    /// Answers a WRITE request on a shared mount.
    pub(super) fn write_shared(&self, call: Call, handover: &Arc<HandoverTable>) {
        let request = call.request();
        let Operation::Write(write, bytes) = request.operation else { return };
        let (node, ino, number): (u64, u64, u64) =
            (request.node, self.ino(request.node), request.unique.number());
        let written: Result<u64, Errno> = caller::with_quota_privilege(request.pid, || {
            let offset: u64 = self.write_once(ino, write, bytes, number, handover).map_err(errno_of)?;
            self.sync_if_requested(write).map(|()| offset).map_err(errno_of)
        });
        let (size, is_from_cache) = (write.size, write.write_flags & fuse::abi::WRITE_CACHE != 0);
        match written {
            Ok(offset) if !is_from_cache && self.fs.has_cached_pages(ino) => {
                // The kernel invalidated this range before the write, but a reader may have cached it again.
                // Invalidate in another thread, because that waits for reads which this thread may have to
                // answer.
                let (notifier, handover) = (self.notifier.clone(), Arc::clone(handover));
                spawn_notification(move || {
                    let _ = notifier.invalidate_inode(node, offset as i64, size.into());
                    call.answer(Ok(Answer::Written(size)));
                    handover.remove(HandoverKey::Written(number));
                });
            }
            written => {
                call.answer(written.map(|_| Answer::Written(size)));
                handover.remove(HandoverKey::Written(number));
            }
        }
    }

    /// Executes the WRITE with the ID `number`, or completes it if a previous worker began it. Returns its offset.
    fn write_once(
        &self,
        ino: u64,
        write: &WriteIn,
        bytes: &[u8],
        number: u64,
        handover: &HandoverTable,
    ) -> Result<u64, Error> {
        let _guard: ReplyGuard<'_> = self.fs.begin_reply();
        if !handover.has_write(number) {
            self.drop_privileges(ino, write)?;
        }
        // An append ignores the kernel's offset: another node may have extended the file since.
        let offset: Option<u64> = (write.flags & libc::O_APPEND as u32 == 0).then_some(write.offset);
        for_request(number, || self.fs.write_once((number, handover), ino, offset, bytes))
    }

    /// The kernel sends no FSYNC after a synchronous write that bypasses its page cache. It marks the write with
    /// `O_DSYNC`, also for `O_SYNC`, `RWF_DSYNC` and `-o sync`.
    pub(super) fn sync_if_requested(&self, write: &WriteIn) -> Result<(), Error> {
        if write.flags & libc::O_DSYNC as u32 == 0 { Ok(()) } else { self.fs.sync() }
    }

    pub(super) fn drop_privileges(&self, ino: u64, write: &WriteIn) -> Result<(), Error> {
        let is_due = write.write_flags & fuse::abi::WRITE_KILL_SUIDGID != 0;
        if is_due { privileges::drop_all(&self.fs, ino) } else { Ok(()) }
    }

    pub(super) fn allocate(&self, ino: u64, args: &FallocateIn) -> Outcome {
        let end = args.offset.checked_add(args.length).ok_or(Errno::FBIG)?;
        let range = args.offset..end;
        let done = match args.mode {
            0 => self.fs.allocate(ino, range, false),
            FALLOC_KEEP_SIZE => self.fs.allocate(ino, range, true),
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_PUNCH_HOLE => self.fs.punch_hole(ino, range),
            _ => return Err(Errno::OPNOTSUPP),
        };
        done.map(|()| Answer::Done).map_err(errno_of)
    }

    pub(super) fn seek(&self, ino: u64, args: &LseekIn) -> Outcome {
        let wanted = match args.whence {
            SEEK_DATA => Seek::Data,
            SEEK_HOLE => Seek::Hole,
            _ => return Err(Errno::INVAL),
        };
        self.fs.seek(ino, args.offset, wanted).map(Answer::Offset).map_err(errno_of)
    }
}
