//! Requests that open, read, search and release files.

use std::sync::atomic::Ordering::Relaxed;

use fuse::abi::{
    BmapIn, FOPEN_CACHE_DIR, FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, FOPEN_NOFLUSH, FOPEN_PARALLEL_DIRECT_WRITES,
    LseekIn, OpenOut, READ_LOCKOWNER, RELEASE_FLOCK_UNLOCK, ReadIn, ReleaseIn,
};
use fuse::{Answer, Call, Errno, Request};
use gfs2_fs::{Attributes, FileRequest, Flags, HandoverKey, HandoverStore, RequestContext, Seek};

use super::mapped::OPENED_APPEND_ONLY;
use super::write::is_protected;
use super::{Handler, Outcome, errno_of};
use crate::caller::Caller;
use crate::uncached_files::BYPASSES_CACHE;

/// The `whence` values of lseek(2) that the kernel passes on.
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

fn access_mode(flags: u32) -> i32 {
    flags as i32 & libc::O_ACCMODE
}

impl Handler {
    /// Handles OPEN. Enforces the immutable and append-only flags, which the kernel does not know about.
    pub(super) fn open(&self, files: &FileRequest<'_>, ino: u64, flags: u32, caller: Caller) -> Outcome {
        self.uncached_files.remove(ino);
        let inode = files.attributes(ino).map_err(errno_of)?;
        let writes = access_mode(flags) != libc::O_RDONLY;
        let only_appends = flags as i32 & (libc::O_APPEND | libc::O_TRUNC) == libc::O_APPEND;
        if writes && (inode.flags.contains(Flags::IMMUTABLE) || is_protected(&inode) && !only_appends) {
            return Err(Errno::PERM);
        }
        if writes && is_protected(&inode) && self.mappings.is_sealed(ino) == Some(false) {
            // The earlier mappings may be gone by now.
            self.prepare_append_only(ino)?;
        }
        let drops_cache = access_mode(flags) != libc::O_WRONLY && self.expect_read(files, &inode, flags)
            // Stores to a mapping cannot be prevented, but a new reader is not to see them.
            || is_protected(&inode) && self.mappings.is_mappable(ino);
        let mut opened = self.open_reply(files, &inode, flags, caller)?;
        if drops_cache {
            opened.open_flags &= !FOPEN_KEEP_CACHE;
        }
        Ok(Answer::Opened(opened))
    }

    /// Chooses the file handle and caching mode for an open file. `flags` are those of open(2).
    pub(super) fn open_reply(
        &self,
        files: &FileRequest<'_>,
        inode: &Attributes,
        flags: u32,
        caller: Caller,
    ) -> Result<OpenOut, Errno> {
        let ino = inode.ino;
        let access = access_mode(flags);
        let is_direct = flags as i32 & libc::O_DIRECT != 0;
        let mark = if inode.flags.contains(Flags::APPEND_ONLY) { OPENED_APPEND_ONLY } else { 0 };
        let open_file = self.next_file_handle.fetch_add(1, Relaxed) | mark;
        let mut opened = match &self.shared {
            Some(shared) => {
                if access == libc::O_RDWR {
                    files.add_mapping(ino).map_err(errno_of)?;
                    shared.handover.set(HandoverKey::Mapping { ino, open_file }, 0);
                }
                // Writes bypass the page cache, because the kernel's idea of the size and contents may be stale.
                let parallel = if is_direct { FOPEN_PARALLEL_DIRECT_WRITES } else { 0 };
                let open_flags =
                    if access == libc::O_RDONLY { FOPEN_KEEP_CACHE } else { FOPEN_DIRECT_IO | parallel };
                OpenOut { open_flags, fh: open_file, ..OpenOut::default() }
            }
            None => {
                // The kernel would otherwise send the parts of a large direct append in any order.
                let in_order = if is_direct && is_protected(inode) { FOPEN_DIRECT_IO } else { 0 };
                let open_flags = FOPEN_KEEP_CACHE | FOPEN_NOFLUSH | in_order;
                OpenOut { open_flags, fh: open_file, ..OpenOut::default() }
            }
        };
        if access == libc::O_RDWR && self.mappings.opened(inode, caller.is_hidden()) {
            opened.open_flags &= !FOPEN_KEEP_CACHE;
        }
        Ok(opened)
    }

    /// Whether this is a single-node mount that drops the pages which a write has bypassed.
    fn can_drop_written_pages(&self) -> bool {
        !self.is_shared
    }

    /// Makes a file that has just been created for writing only bypass the page cache.
    pub(super) fn bypass_cache(&self, ino: u64, flags: u32, opened: &mut OpenOut) {
        let is_plain = access_mode(flags) == libc::O_WRONLY && flags as i32 & libc::O_DIRECT == 0;
        if is_plain && self.can_drop_written_pages() {
            self.uncached_files.created(ino);
            opened.open_flags |= FOPEN_DIRECT_IO;
            opened.fh |= BYPASSES_CACHE;
        }
    }

    pub(super) fn open_directory(&self, files: &FileRequest<'_>, ino: u64, flags: u32) -> Outcome {
        let open_flags = if self.is_shared {
            0
        } else if self.keeps_atime(true, flags)
            && self.expect_read(files, &files.attributes(ino).map_err(errno_of)?, flags)
        {
            FOPEN_CACHE_DIR
        } else {
            FOPEN_CACHE_DIR | FOPEN_KEEP_CACHE
        };
        Ok(Answer::Opened(OpenOut { open_flags, ..OpenOut::default() }))
    }

    pub(super) fn release(
        &self,
        files: &FileRequest<'_>,
        ino: u64,
        release: &ReleaseIn,
        request: &Request<'_>,
    ) -> Outcome {
        self.uncached_files.remove(ino);
        if access_mode(release.flags) == libc::O_RDWR {
            self.mappings.released(ino);
        }
        if release.release_flags & RELEASE_FLOCK_UNLOCK != 0 {
            self.flock(ino, release.lock_owner, libc::F_UNLCK, false, request)?;
        }
        if let Some(dlm) = self.dlm() {
            dlm.release_plocks_of_file(ino, release.fh)?;
        }
        let mapping = HandoverKey::Mapping { ino, open_file: release.fh };
        if self.shared.as_ref().is_some_and(|shared| shared.handover.remove(mapping).is_some()) {
            self.fs.glocks().remove_mapping(ino);
        }
        files.release_reservation(ino);
        self.fs.unlinked().expect_forget(ino);
        Ok(Answer::Done)
    }

    pub(super) fn read(&self, call: Call, read: ReadIn) {
        let ino = self.ino(call.request().node);
        let caller = Caller::of(&call.request());
        // Direct reads carry a lock owner; reads that fill the page cache do not.
        let fills_cache = read.read_flags & READ_LOCKOWNER == 0;
        if fills_cache && self.can_drop_written_pages() {
            self.cached_reads.add(ino);
        }
        let fills_shared_cache = fills_cache && self.is_shared;
        let context = RequestContext { id: None, caller: Some(&caller), protects_reply: fills_shared_cache };
        let files = self.fs.request_with(context);
        if !fills_shared_cache {
            self.update_atime(&files, ino, false, read.flags);
        }
        call.answer_read(read.size, |into| {
            let extent = match fills_shared_cache {
                true => files.read_for_page_cache(ino, read.offset, into),
                false => files.read_extent(ino, read.offset, into),
            };
            let extent = extent.map_err(errno_of)?;
            if fills_shared_cache {
                self.announce_size(&files, ino)?;
            }
            if fills_cache {
                self.admit_pages(&files, ino, read.offset, &extent, caller)?;
            }
            Ok(extent.len)
        });
        files.finish();
    }

    /// Handles BMAP, for FIBMAP and swapon(2). The latter starts at the first block, and from then on uses the device
    /// directly, so none of the file's data may reach the device later.
    pub(super) fn map_block(&self, files: &FileRequest<'_>, ino: u64, args: &BmapIn) -> Outcome {
        if args.blocksize != self.block_bytes {
            return Err(Errno::INVAL);
        }
        let address = files.block_address(ino, args.block).map_err(errno_of)?;
        if args.block == 0 && address.is_some() {
            self.fs.journal().sync().map_err(errno_of)?;
        }
        Ok(Answer::Block(address.unwrap_or(0)))
    }

    /// Handles LSEEK. Calling a hole data is allowed, but not the reverse: cp(1) would skip it.
    pub(super) fn seek(&self, files: &FileRequest<'_>, ino: u64, args: &LseekIn) -> Outcome {
        let wanted = match args.whence {
            SEEK_DATA => Seek::Data,
            SEEK_HOLE => Seek::Hole,
            _ => return Err(Errno::INVAL),
        };
        if self.write_back_holes(ino) {
            return files.seek(ino, args.offset, wanted).map(Answer::Offset).map_err(errno_of);
        }
        match files.attributes(ino).map_err(errno_of)?.size {
            size if args.offset >= size => Err(Errno::NXIO),
            size => Ok(Answer::Offset(if wanted == Seek::Data { args.offset } else { size })),
        }
    }
}
