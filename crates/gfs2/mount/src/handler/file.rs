//! Requests on open files: open, write, fallocate and lseek.

use std::sync::atomic::Ordering::Relaxed;

use fuse::abi::{FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, FallocateIn, LseekIn, OpenOut, WriteIn};
use fuse::{Answer, Call, Errno, MountFlags, Operation};
use gfs2_fs::{Error, Flags, Seek};

use super::{Handler, Outcome, errno_of};
use crate::privileges;

/// The `FALLOC_FL_KEEP_SIZE` mode bit of fallocate(2): the file size does not change.
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;

/// The `whence` values of lseek(2) that the kernel passes on.
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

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
        Ok(Answer::Opened(self.open_reply(ino, flags)?))
    }

    /// Chooses the file handle and caching mode for an open file. `flags` are those of open(2).
    pub(super) fn open_reply(&self, ino: u64, flags: u32) -> Result<OpenOut, Errno> {
        let access = flags & libc::O_ACCMODE as u32;
        if !self.is_shared {
            return Ok(self.low_space.open(&self.fs, access != libc::O_RDONLY as u32));
        }
        if access == libc::O_RDWR as u32 {
            self.fs.add_mapping(ino).map_err(errno_of)?;
        }
        // Writes bypass the page cache, because the kernel's idea of the size and contents may be stale.
        let is_read = access == libc::O_RDONLY as u32;
        let open_flags = if is_read { FOPEN_KEEP_CACHE } else { FOPEN_DIRECT_IO };
        Ok(OpenOut { open_flags, fh: self.next_file_handle.fetch_add(1, Relaxed), ..OpenOut::default() })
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
    pub(super) fn write_shared(&self, call: Call) {
        let request = call.request();
        let Operation::Write(write, bytes) = request.operation else { return };
        let (node, ino) = (request.node, self.ino(request.node));
        let written = self.drop_privileges(ino, write).and_then(|()| {
            if write.flags & libc::O_APPEND as u32 != 0 {
                // Ignore the kernel's offset: another node may have extended the file since.
                return self.fs.append(ino, bytes);
            }
            self.fs.write(ino, write.offset, bytes).map(|()| write.offset)
        });
        let (size, is_from_cache) = (write.size, write.write_flags & fuse::abi::WRITE_CACHE != 0);
        match written {
            Ok(offset) if !is_from_cache && self.fs.has_cached_pages(ino) => {
                // The kernel invalidated this range before the write, but a reader may have cached it again.
                // Invalidate in another thread, because that waits for reads which this thread may have to
                // answer.
                let notifier = self.notifier.clone();
                std::thread::spawn(move || {
                    let _ = notifier.invalidate_inode(node, offset as i64, size.into());
                    call.answer(Ok(Answer::Written(size)));
                });
            }
            written => call.answer(written.map(|_| Answer::Written(size)).map_err(errno_of)),
        }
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
