//! Keeps the page cache coherent for files that are not leased because other clients are changing them.
//!
//! The kernel's own check, by size and mtime, is not enough: writers stamp a write before they wait for the lock, and bricks keep
//! the latest stamp, so the last write may leave the mtime as it was.

use std::sync::Arc;
use std::time::Duration;

use fuse::abi::{
    CreateOut, FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, FOPEN_PARALLEL_DIRECT_WRITES, GETATTR_FH, GetattrIn,
    READ_LOCKOWNER, ReadIn,
};
use fuse::{Answer, Errno, Operation, Request};
use gluster_client::{FileSystem, Inode};
use gluster_connections::connections::uptime;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::own_writes::Checked;
use super::{Handler, Outcome, to_fuse_errno};
use crate::kernel_cache::PendingReply;

impl Handler {
    /// Whether leases from the bricks guarantee that the reply `pending` stays valid for the FUSE inode
    /// `node`. `None` if not all bricks grant leases.
    fn is_leased(&self, pending: &PendingReply, node: u64) -> Option<bool> {
        self.kernel.lease_left(&self.connections, pending, node).map(|left| !left.is_zero())
    }

    /// Records that a READ fills the kernel's page cache for the FUSE inode `node`, if this mount has no
    /// lease on it, so that those pages can be dropped later. Call it before replying to the READ.
    /// `shards` are the other inodes that the data has come from.
    pub(super) fn note_read(&self, pending: &PendingReply, node: u64, read: &ReadIn, shards: &[Gfid]) {
        if read.read_flags & READ_LOCKOWNER != 0 {
            return;
        }
        if self.is_leased(pending, node) == Some(false) {
            self.unleased_pages.lock().entry(node).or_default();
        } else if !shards.is_empty()
            && !self.kernel.add_page_sources(&self.connections, pending, node, shards)
        {
            self.unleased_pages.lock().entry(node).or_default();
            // The attributes are leased, so the next read would not ask for them.
            self.kernel.invalidate_attributes(node);
        }
    }

    /// Has the cached pages of the FUSE inode `node` dropped before their next use.
    pub(super) fn distrust_pages(&self, node: u64) {
        self.unleased_pages.lock().insert(node, None);
        // The pages are dropped at a GETATTR, which a read does not send while the attributes are cached.
        self.kernel.invalidate_attributes(node);
    }

    /// Whether the page cache of the FUSE inode `node` may hold data that no lease covers. The leases on its
    /// shards are checked at most once per `interval`.
    fn has_unleased_pages(&self, node: u64, interval: Duration) -> bool {
        if self.kernel.take_outdated_pages(&self.connections, node, interval) {
            self.unleased_pages.lock().entry(node).or_default();
        }
        self.page_drops.is_running(node) || self.unleased_pages.lock().contains_key(&node)
    }

    /// How long the kernel may cache the attributes of the FUSE inode `node`. Zero while its page cache holds
    /// data that was read without a lease, so that the kernel sends GETATTR before each read.
    pub(super) fn attribute_timeout(&self, pending: &PendingReply, node: u64) -> Duration {
        if self.has_unleased_pages(node, self.options.attribute_timeout) {
            return Duration::ZERO;
        }
        self.kernel.timeout(&self.connections, pending, node, None).unwrap_or(self.options.attribute_timeout)
    }

    /// The mtime that keeps the pages of `node`, if this GETATTR precedes a read and follows this mount's own write.
    pub(super) fn checked_mtime(&self, node: u64, args: &GetattrIn) -> Option<Checked> {
        (args.getattr_flags & GETATTR_FH != 0).then(|| self.own_writes.begin_read(node))?
    }

    /// Answers such a GETATTR without waiting for buffered writes, if no other client can have changed the file.
    pub(super) async fn withhold_mtime(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        inode: &Arc<Inode>,
        Checked { mtime: (s, mtime_nsec), since }: Checked,
        pending: &PendingReply,
    ) -> Result<Option<Answer>, Errno> {
        let is_leased =
            || self.connections.leased_until(&inode.gfid, since).is_some_and(|until| until > uptime());
        if !is_leased() {
            return Ok(None);
        }
        let found = volume.estimate_attributes(caller, inode).await.map_err(to_fuse_errno)?;
        let Some(found) = found.filter(|_| is_leased()) else { return Ok(None) };
        pending.mark_as_estimate();
        Ok(Some(self.attributes(&Iatt { mtime: s as i64, mtime_nsec, ..found })))
    }

    /// Keeps the page cache coherent for files without a lease. Sets the caching flags in an OPEN or CREATE
    /// reply, and drops such a file's cached pages at the GETATTR that precedes a read.
    pub(super) async fn check_pages(
        &self,
        pending: &PendingReply,
        request: &Request<'_>,
        outcome: &mut Outcome,
    ) {
        match (outcome, request.operation) {
            (Ok(Answer::Opened(open)), Operation::Open(args)) => {
                open.open_flags |= self.cache_mode(pending, request.node, args.flags as i32);
            }
            (Ok(Answer::Created(CreateOut { entry, open })), Operation::Create(args, _)) => {
                open.open_flags |= self.cache_mode(pending, entry.nodeid, args.flags as i32);
            }
            // The kernel's pages may hold buffered data that has been lost.
            (Err(_), Operation::Write(..) | Operation::Flush(_) | Operation::Fsync(_)) => {
                self.distrust_pages(request.node);
            }
            (Ok(_), Operation::Write(args, ..)) => {
                self.own_writes.write_ends(request.node, args);
                if self.cached_reads.write_ends(request.node, args.write_flags) {
                    self.distrust_pages(request.node);
                }
            }
            (_, Operation::Release(_)) => self.own_writes.forget(request.node),
            // read(2) sends GETATTR with a file handle; stat(2) sends it without.
            (Ok(Answer::Attr(out)), Operation::Getattr(args)) if args.getattr_flags & GETATTR_FH != 0 => {
                let node = request.node;
                let size = out.attr.size;
                if let Some(since) = pending.exact_since() {
                    self.own_writes.note_checked(node, &out.attr, since);
                }
                self.has_unleased_pages(node, self.options.attribute_timeout);
                let lacks_lease = self.is_leased(pending, node) == Some(false);
                let before = match lacks_lease {
                    true => self.unleased_pages.lock().insert(node, Some(size)),
                    false => self.unleased_pages.lock().remove(&node),
                };
                // After a recall during this request the kernel ignores the answer, and would read up to the old size.
                if lacks_lease && before.is_none() {
                    let _ = self.kernel.extend(node, size).await;
                }
                // On a new size the kernel drops the pages itself, and a notification would make it ignore this answer.
                if before.is_some_and(|before| before.is_none_or(|before| before == size)) {
                    self.page_drops.begin(node, self.kernel.drop_pages(node, size));
                }
                self.page_drops.finish(node).await;
            }
            (Ok(Answer::Attr(_)), _) => self.own_writes.note_revealed(request.node),
            _ => {}
        }
    }

    fn cache_mode(&self, pending: &PendingReply, node: u64, flags: i32) -> u32 {
        // A cached write becomes visible before the bricks have ordered it, and a cached append at the wrong
        // offset.
        let is_write_only = flags & libc::O_ACCMODE == libc::O_WRONLY;
        let is_shared = !self.is_leased(pending, node).unwrap_or(!self.options.attribute_timeout.is_zero());
        let is_unsafe = is_shared || flags & libc::O_APPEND != 0;
        // Only with both flags does the kernel let several threads write to a file at once, as QEMU's do.
        let is_parallel = flags & libc::O_DIRECT != 0 && self.can_map_uncached;
        let bypasses =
            self.options.direct_io || is_write_only || is_parallel || is_unsafe && self.can_map_uncached;
        // Only a read that reaches a brick updates the atime.
        let keeps =
            !is_shared && !self.has_unleased_pages(node, Duration::ZERO) && !self.connections.stamps_reads();
        let modes = [
            (bypasses, FOPEN_DIRECT_IO),
            (is_parallel, FOPEN_PARALLEL_DIRECT_WRITES),
            (keeps, FOPEN_KEEP_CACHE),
        ];
        modes.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum()
    }

    /// Handles FORGET: subtracts `times` from a node's lookup count.
    pub(super) fn forget(&self, node: u64, times: u64) {
        if crate::snapshot_view::NODES.contains(&node) {
            return self.snapshots.forget(node, times);
        }
        self.nodes.forget(node, times);
        if self.nodes.gfid(node).is_none() {
            self.unleased_pages.lock().remove(&node);
            self.cached_reads.forget(node);
            self.kernel.forget(node);
        }
    }
}
