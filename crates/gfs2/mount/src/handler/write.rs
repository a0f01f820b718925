//! Requests that change a file's content or attributes: WRITE, FALLOCATE and SETATTR.
//!
//! The kernel knows nothing of the flags of chattr(1) and leaves set-ID bits to the daemon, so each of these requests
//! enforces both.

use fuse::abi::{
    FATTR_FH, FATTR_KILL_SUIDGID, FATTR_SIZE, FallocateIn, SetattrIn, WRITE_CACHE, WRITE_KILL_SUIDGID,
    WriteIn,
};
use fuse::{Errno, Request};
use gfs2_fs::{Attributes, Error, FileRequest, Flags, HandoverStore, RequestContext, WriteMode};
use logging::LogLimit;
use rustix::thread::CapabilitySet;

use super::{Handler, errno_of, now};
use crate::append_order::{Part, Turn};
use crate::caller::Caller;
use crate::handover_table::HandoverTable;
use crate::{attributes, privileges};

/// The `FALLOC_FL_KEEP_SIZE` mode bit of fallocate(2): the file size does not change.
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;

const REFUSED: Error = Error::Refused(Errno::PERM);

/// Whether the inode is immutable or append-only.
pub(super) fn is_protected(inode: &Attributes) -> bool {
    inode.flags.contains(Flags::IMMUTABLE) || inode.flags.contains(Flags::APPEND_ONLY)
}

pub(super) fn is_writeback(write: &WriteIn) -> bool {
    write.write_flags & WRITE_CACHE != 0
}

pub(super) fn is_append(write: &WriteIn) -> bool {
    write.flags & libc::O_APPEND as u32 != 0
}

pub(super) fn mode_of(write: &WriteIn) -> WriteMode {
    if write.flags & libc::O_DIRECT as u32 == 0 { WriteMode::Cached } else { WriteMode::Direct }
}

/// Logs a writeback that has found no space, because a program that never calls msync(2) does not learn of it.
fn log_lost_store(ino: u64, write: &WriteIn, errno: Errno) {
    static LIMIT: LogLimit = LogLimit::new();
    if is_writeback(write) && matches!(errno, Errno::NOSPC | Errno::DQUOT) && LIMIT.admits(None, ino) {
        tracing::error!(inode = ino, offset = write.offset, why = %errno, "cannot write a modified page back");
    }
}

impl Handler {
    /// Executes a WRITE on a single-node mount, and returns its offset.
    pub(super) fn write(&self, request: &Request<'_>, write: &WriteIn, bytes: &[u8]) -> Result<u64, Errno> {
        let ino = self.ino(request.node);
        let caller = Caller::of(request);
        let files =
            &self.fs.request_with(RequestContext { caller: Some(&caller), ..RequestContext::default() });
        let inode = files.attributes(ino).map_err(errno_of)?;
        // Otherwise the kernel's offset is used, in any order.
        let _turn = is_protected(&inode).then(|| self.await_earlier_parts(request, write));
        let done = self
            .admit_write(files, request, &inode, write)
            .and_then(|()| files.write_in_mode(ino, write.offset, bytes, mode_of(write)));
        if let Err(Error::Refused(errno)) = done {
            log_lost_store(ino, write, errno);
        }
        // A mapped page that found no space is kept: its next writeback may succeed.
        if done.is_err() && write.offset < inode.size && (!is_writeback(write) || is_protected(&inode)) {
            self.discard_pages(ino, write.offset, write.size);
        }
        self.finish_write(&inode, write, done).map(|()| write.offset).map_err(errno_of)
    }

    /// Executes a WRITE on a shared mount, and returns its offset.
    pub(super) fn write_shared(
        &self,
        request: &Request<'_>,
        write: &WriteIn,
        bytes: &[u8],
        handover: &HandoverTable,
    ) -> Result<u64, Errno> {
        let ino = self.ino(request.node);
        let turn = self.await_earlier_parts(request, write);
        let written = self.write_once(request, write, bytes, handover).map_err(errno_of);
        drop(turn);
        if let Err(errno) = written {
            log_lost_store(ino, write, errno);
        }
        match written {
            Err(Errno::PERM) if is_writeback(write) => self.discard_pages(ino, write.offset, write.size),
            Err(_) if !is_writeback(write) => self.failed_writes.add((ino, request.pid)),
            Ok(_) if !is_writeback(write) => {
                self.mappings.raise_size(ino, write.offset.saturating_add(write.size.into()));
            }
            _ => {}
        }
        written
    }

    fn await_earlier_parts(&self, request: &Request<'_>, write: &WriteIn) -> Option<Turn<'_>> {
        let ino = self.ino(request.node);
        let may_have_overtaken = || {
            // Another node's append can make the size equal to a later part's offset.
            write.offset > 0
                && (self.is_shared
                    || self.fs.request().attributes(ino).is_ok_and(|inode| inode.size != write.offset))
                && Caller::of(request).is_in_asynchronous_io()
        };
        let part = Part { ino, offset: write.offset, len: write.size };
        is_append(write).then(|| self.append_order.enter(part, may_have_overtaken))
    }

    /// Executes a WRITE, or completes it if a previous worker began it. Returns its offset.
    fn write_once(
        &self,
        request: &Request<'_>,
        write: &WriteIn,
        bytes: &[u8],
        handover: &HandoverTable,
    ) -> Result<u64, Error> {
        let ino = self.ino(request.node);
        let number = request.unique.number();
        let caller = Caller::of(request);
        let context = RequestContext { caller: Some(&caller), ..RequestContext::default() };
        // The checks have their own request, or the exclusive glock would be kept while the write waits for a thaw.
        let checks = self.fs.request_with(context);
        let inode = checks.attributes_for_change(ino)?;
        if !handover.has_write(number) {
            self.admit_write(&checks, request, &inode, write)?;
        }
        let files =
            self.fs.request_with(RequestContext { id: Some(number), protects_reply: true, ..context });
        // An append ignores the kernel's offset: another node may have extended the file since.
        let offset = (!is_append(write)).then_some(write.offset);
        let written = files.write_once(handover, ino, offset, bytes, mode_of(write));
        files.finish();
        self.finish_write(&inode, write, written)
    }

    /// Refuses a write that the file's flags forbid, or else removes the file's privileges.
    fn admit_write(
        &self,
        files: &FileRequest<'_>,
        request: &Request<'_>,
        inode: &Attributes,
        write: &WriteIn,
    ) -> Result<(), Error> {
        if is_writeback(write) {
            return if self.is_from_forbidden_mapping(inode, write) { Err(REFUSED) } else { Ok(()) };
        }
        // `O_APPEND` alone proves nothing, because of `RWF_NOAPPEND`. A shared mount chooses the offset itself, and
        // a resent append may have been executed.
        let only_extends =
            write.offset >= inode.size || is_append(write) && (self.is_shared || request.unique.is_resent());
        if inode.flags.contains(Flags::IMMUTABLE) || is_protected(inode) && !only_extends {
            return Err(REFUSED);
        }
        self.drop_privileges(files, inode, Caller::of(request), || {
            write.write_flags & WRITE_KILL_SUIDGID == 0
        })
    }

    fn drop_privileges(
        &self,
        files: &FileRequest<'_>,
        inode: &Attributes,
        caller: Caller,
        keeps_set_id: impl FnOnce() -> bool,
    ) -> Result<(), Error> {
        if privileges::drop_before_change(files, inode, caller, keeps_set_id)? {
            self.invalidate_attributes(inode.ino);
        }
        Ok(())
    }

    pub(super) fn allocate(
        &self,
        files: &FileRequest<'_>,
        ino: u64,
        args: &FallocateIn,
        caller: Caller,
    ) -> Result<(), Error> {
        let range = args.offset..args.offset.checked_add(args.length).ok_or(Error::Refused(Errno::FBIG))?;
        let punches = args.mode == FALLOC_KEEP_SIZE | FALLOC_PUNCH_HOLE;
        if !punches && args.mode & !FALLOC_KEEP_SIZE != 0 {
            return Err(Error::Refused(Errno::OPNOTSUPP));
        }
        let inode = files.attributes(ino)?;
        if inode.flags.contains(Flags::IMMUTABLE) || punches && is_protected(&inode) {
            return Err(REFUSED);
        }
        self.drop_privileges(files, &inode, caller, || caller.has(CapabilitySet::FSETID))?;
        if punches {
            self.note_punched(ino, &range);
            files.punch_hole(ino, range)?;
        } else {
            files.allocate(ino, range, args.mode == FALLOC_KEEP_SIZE)?;
        }
        self.sync_change(&inode)
    }

    /// Whether a truncation is the kernel's, after a [failed asynchronous write](crate::failed_writes). That write may
    /// have failed before it reached the daemon.
    fn is_cleanup_of_write(&self, ino: u64, caller: Caller) -> bool {
        match caller.is_thread_of_io_uring() {
            true => self.failed_writes.take((ino, caller.thread())),
            false => caller.is_in_asynchronous_io(),
        }
    }

    pub(super) fn set_attributes(
        &self,
        files: &FileRequest<'_>,
        ino: u64,
        args: &SetattrIn,
        caller: Caller,
    ) -> Result<Attributes, Error> {
        if args.valid & FATTR_SIZE != 0 {
            if self.is_shared && args.valid & FATTR_FH != 0 && self.is_cleanup_of_write(ino, caller) {
                return files.attributes(ino);
            }
            let inode = files.attributes(ino)?;
            if is_protected(&inode) {
                return Err(REFUSED);
            }
            self.drop_privileges(files, &inode, caller, || args.valid & FATTR_KILL_SUIDGID == 0)?;
            files.resize(ino, args.size)?;
        }
        let changes = privileges::apply_to_chown(files, ino, caller, attributes::changes(args, now()))?;
        let inode = files.set_attributes(ino, &changes)?;
        self.sync_change(&inode).map(|()| inode)
    }
}
