//! Has the kernel write back mapped pages before the requests whose outcome depends on them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use fuse::abi::{FATTR_MTIME, FATTR_SIZE, GETATTR_FH, WRITE_CACHE, WriteIn};
use fuse::{Errno, Operation, Request};
use gfs2_fs::{Attributes, FileRequest, Flags, ReadExtent, Seek};

use super::{Handler, errno_of, is_non_idempotent};
use crate::caller::{Caller, inodes_mapped_for_writing, is_mapped_by_any_process};
use crate::kernel_cache::{notify_within, spawn_notification};
use crate::mappings::{WHOLE_FILE, WriteBack};

/// How long a request waits for a writeback. That may never end: a recovery or a freeze can block it.
const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long chattr(1) waits for a writeback, after which it fails.
const PROTECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Set in the handle of a file that was append-only when it was opened. The kernel writes a page back with the handle
/// of a file that was mapped.
pub(super) const OPENED_APPEND_ONLY: u64 = 1 << 63;

/// How long the reply to a refused write waits for the removal of its pages. The writer may have the last one locked.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(50);

/// The space that is kept for the indirect blocks of mapped pages: these bytes, and this fraction of the pages.
const INDIRECT_BYTES: u64 = 1 << 20;
const INDIRECT_DIVISOR: u64 = 32;

/// The space that other nodes might take before this one learns of it, with the default `statfs_quantum`.
const OTHER_NODES_BYTES: u64 = 32 << 30;

/// How long a READ waits for the kernel to take a new size. The notification then waits for the last page, which the
/// READ may have locked.
const EXTEND_TIMEOUT: Duration = Duration::from_millis(50);

fn page_bytes() -> u64 {
    rustix::param::page_size() as u64
}

/// Extends a byte range to whole pages.
fn pages_of(bytes: &Range<u64>) -> Range<u64> {
    bytes.start - bytes.start % page_bytes()..bytes.end.next_multiple_of(page_bytes()).min(WHOLE_FILE.end)
}

impl Handler {
    /// Writes back the mapped pages that a request must not overlook. Call it without holding glocks.
    pub(super) fn write_back_for(&self, request: &Request<'_>) {
        let ino = self.ino(request.node);
        let files = self.fs.request();
        match request.operation {
            // A later writeback would replace the time. During a truncation the kernel writes nothing back.
            Operation::Setattr(args) if args.valid & (FATTR_MTIME | FATTR_SIZE) == FATTR_MTIME => {
                self.write_back_file(ino, WRITE_BACK_TIMEOUT);
            }
            // The kernel passes the reply on to stat(2), but does not keep it after an invalidation. It must
            // therefore have no news for a permission check, nor of another node's change of the size, nor be meant
            // for an open file's size.
            Operation::Getattr(args) if args.getattr_flags & GETATTR_FH == 0 => {
                if let Some(holes) = self.mappings.possible_holes(ino)
                    && files
                        .attributes(ino)
                        .is_ok_and(|inode| self.mappings.has_reported(&inode, self.is_shared))
                {
                    self.write_back(vec![holes]);
                }
            }
            _ if self.mappings.hole_bytes() == 0 => {}
            Operation::Statfs => _ = self.write_back(self.mappings.all_listed_holes(ino, &(0..0))),
            Operation::Write(write, _) if write.write_flags & WRITE_CACHE == 0 => {
                let bytes = write.offset..write.offset.saturating_add(write.size.into());
                self.make_room(&files, ino, write.size.into(), &pages_of(&bytes));
            }
            Operation::Fallocate(args) => self.make_room(&files, ino, args.length, &(0..0)),
            ref other if is_non_idempotent(other) => self.make_room(&files, ino, 0, &(0..0)),
            _ => {}
        }
    }

    /// Writes back what may be stored in a file's holes. Returns false if that has not finished.
    pub(super) fn write_back_holes(&self, ino: u64) -> bool {
        self.write_back(Vec::from_iter(self.mappings.possible_holes(ino)))
    }

    /// Prepares for `chattr +a`. A mapping that is just being removed may still have dirty pages.
    pub(super) fn prepare_append_only(&self, ino: u64) -> Result<(), Errno> {
        let is_unmapped = !self.mappings.is_mappable(ino)
            || notify_within(WRITE_BACK_TIMEOUT, move || is_mapped_by_any_process(ino))? == Some(false);
        if is_unmapped && !self.write_back_file(ino, PROTECTION_TIMEOUT) {
            return Err(Errno::BUSY);
        }
        self.mappings.set_sealed(ino, is_unmapped);
        Ok(())
    }

    /// Whether a writeback is from a mapping that the kernel's GFS2 would have refused: one that was made while the
    /// file was append-only. Earlier mappings keep their stores, which the kernel may send with a later one's handle.
    pub(super) fn is_from_forbidden_mapping(&self, inode: &Attributes, write: &WriteIn) -> bool {
        inode.flags.contains(Flags::APPEND_ONLY)
            && self.mappings.is_sealed(inode.ino).unwrap_or(write.fh & OPENED_APPEND_ONLY != 0)
    }

    /// Removes the bytes of a refused write from the page cache, where readers would still find them.
    pub(super) fn discard_pages(&self, ino: u64, offset: u64, len: u32) {
        let notifier = self.notifier.clone();
        let node = self.node_id(ino);
        // The write has failed already.
        let _ = notify_within(DISCARD_TIMEOUT, move || {
            notifier.invalidate_inode(node, offset as i64, len.into())
        });
    }

    /// Tells the kernel, before it caches a page, that another node has grown a mappable file. It would otherwise
    /// drop stores beyond the size that it knows.
    pub(super) fn announce_size(&self, files: &FileRequest<'_>, ino: u64) -> Result<(), Errno> {
        if !self.mappings.is_mappable(ino) {
            return Ok(());
        }
        let size = files.attributes(ino).map_err(errno_of)?.size;
        if self.mappings.raise_size(ino, size) {
            let notifier = self.notifier.clone();
            let node = self.node_id(ino);
            notify_within(EXTEND_TIMEOUT, move || notifier.extend(node, size))
                .inspect_err(|_| self.mappings.forget_size(ino))?;
        }
        Ok(())
    }

    /// Drops the mapped pages that a previous worker has supplied, so that their holes are read, and listed, again.
    pub fn drop_inherited_mappings(&self) {
        if self.mappings.is_resumed() {
            let notifier = self.notifier.clone();
            // A number from another file system at worst drops pages without need.
            let _ = spawn_notification(move || {
                inodes_mapped_for_writing()
                    .into_iter()
                    .for_each(|ino| _ = notifier.invalidate_inode(ino, 0, 0))
            });
        }
    }

    /// Lets stores to mapped pages have their blocks while other nodes have not yet taken them, and drops the holes
    /// that were cached without room for them, so that a later store must ask. Call it periodically.
    pub fn write_back_if_space_is_short(&self) {
        if self.mappings.hole_bytes() == 0 || self.fs.is_frozen() {
            return;
        }
        let is_short = |(uid, gid)| {
            self.fs.request().room_for_owner(uid, gid).is_ok_and(|room| room < self.room_needed(0))
        };
        let files = self.mappings.listed_holes_by_owner().into_iter();
        self.write_back(
            files.filter_map(|(owner, holes)| owner.is_none_or(is_short).then_some(holes)).collect(),
        );
    }

    /// Records the holes that a READ at `offset` puts into the page cache.
    ///
    /// The kernel's GFS2 allocates at the first store to a page, and raises SIGBUS if it cannot. FUSE reports only
    /// the page's read. If space is short, a process that could store to the page therefore gets its blocks now.
    pub(super) fn admit_pages(
        &self,
        files: &FileRequest<'_>,
        ino: u64,
        offset: u64,
        read: &ReadExtent,
        caller: Caller,
    ) -> Result<(), Errno> {
        let end = offset + read.len as u64;
        // The last page becomes partly a hole if the file grows.
        let tail = end.next_multiple_of(self.block_bytes.into())..end.next_multiple_of(page_bytes());
        let holes = read.holes.iter().chain(Some(&tail).filter(|tail| !tail.is_empty())).map(pages_of);
        if read.holes.is_empty() && tail.is_empty() {
            return Ok(());
        }
        let pages = pages_of(&(offset..end));
        let is_short = || self.is_short_of_room(files, ino, pages.end - pages.start);
        if !read.holes.is_empty()
            && self.mappings.is_mappable(ino)
            && is_short()
            && notify_within(WRITE_BACK_TIMEOUT, move || caller.maps_for_writing(ino))? == Some(true)
        {
            if pages.end - pages.start > page_bytes() && !self.may_allocate_ahead(files, ino, &pages) {
                // After a failed read-ahead, the kernel reads only the page that it needs.
                return Err(Errno::NOSPC);
            }
            self.write_back(self.mappings.all_listed_holes(ino, &pages));
            if is_short() {
                return files.allocate(ino, offset..end, true).map_err(errno_of);
            }
        }
        self.mappings.add_holes(ino, holes);
        Ok(())
    }

    /// Records a punched hole, of which the kernel keeps the first and the last page if they are partly covered.
    pub(super) fn note_punched(&self, ino: u64, range: &Range<u64>) {
        let ends = [range.start, range.end].into_iter().filter(|at| !at.is_multiple_of(page_bytes()));
        if u64::from(self.block_bytes) < page_bytes() {
            self.mappings.add_holes(ino, ends.map(|at| pages_of(&(at..at))));
        }
    }

    /// Lets stores to mapped pages have their blocks before an allocation of `bytes` could take the last ones. The
    /// request has the pages `busy` locked.
    fn make_room(&self, files: &FileRequest<'_>, ino: u64, bytes: u64, busy: &Range<u64>) {
        if self.is_short_of_room(files, ino, bytes) {
            self.write_back(self.mappings.all_listed_holes(ino, busy));
        }
    }

    fn is_short_of_room(&self, files: &FileRequest<'_>, ino: u64, bytes: u64) -> bool {
        !self.fs.is_frozen() && files.room_for(ino).is_ok_and(|room| room < self.room_needed(bytes))
    }

    fn room_needed(&self, bytes: u64) -> u64 {
        let needed = self.mappings.hole_bytes().saturating_add(bytes);
        let margin = if self.is_shared { OTHER_NODES_BYTES } else { INDIRECT_BYTES };
        needed.saturating_add(needed / INDIRECT_DIVISOR + margin)
    }

    /// Whether read-ahead may allocate these pages too. They must continue as much data, or else a sparse file would
    /// lose its holes, and the whole file must take less than half of the room.
    fn may_allocate_ahead(&self, files: &FileRequest<'_>, ino: u64, pages: &Range<u64>) -> bool {
        let Some(before) = pages.start.checked_sub(pages.end - pages.start) else { return false };
        let size = files.attributes(ino).map_or(u64::MAX, |inode| inode.size);
        files.seek(ino, before, Seek::Hole).is_ok_and(|hole| hole >= pages.start)
            && files.room_for(ino).is_ok_and(|room| size.saturating_add(INDIRECT_BYTES) < room / 2)
    }

    fn write_back_file(&self, ino: u64, timeout: Duration) -> bool {
        let notifier = self.notifier.clone();
        let node = self.node_id(ino);
        !self.mappings.is_mappable(ino)
            || notify_within(timeout, move || notifier.invalidate_inode(node, 0, 0).is_ok()) == Ok(Some(true))
    }

    /// Returns whether all pages have been written back.
    fn write_back(&self, files: Vec<WriteBack>) -> bool {
        if files.is_empty() {
            return true;
        }
        let notifier = self.notifier.clone();
        let mappings = Arc::clone(&self.mappings);
        let invalidate = move || {
            for file in files {
                for range in &file.ranges {
                    // Only the root's node ID differs from its inode number.
                    notifier.invalidate_inode(
                        file.ino,
                        range.start as i64,
                        (range.end - range.start) as i64,
                    )?;
                }
                mappings.written_back(file);
            }
            Ok::<(), std::io::Error>(())
        };
        !self.fs.is_frozen() && matches!(notify_within(WRITE_BACK_TIMEOUT, invalidate), Ok(Some(Ok(()))))
    }
}
