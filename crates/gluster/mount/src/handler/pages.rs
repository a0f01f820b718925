//! Keeps the page cache coherent for files that are not leased because other clients are changing them.
//!
//! The kernel's own check, by size and mtime, is not enough: writers stamp a write before they wait for the lock, and bricks keep
//! the latest stamp, so the last write may leave the mtime as it was.

use std::time::Duration;

use fuse::abi::{CreateOut, FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, GETATTR_FH, READ_LOCKOWNER, ReadIn};
use fuse::{Answer, Operation, Request};

use super::{Handler, Outcome};
use crate::kernel::Promise;
use crate::nodes::held;

impl Handler {
    /// Whether what was learnt of a node for a request is under a lease; None if not all bricks grant leases.
    fn is_leased(&self, promise: &Promise, node: u64) -> Option<bool> {
        self.kernel.lease_left(&self.links, promise, node).map(|left| !left.is_zero())
    }

    /// To be called before a READ is answered.
    pub(super) fn note_read(&self, promise: &Promise, node: u64, read: &ReadIn) {
        let fills_pages = read.read_flags & READ_LOCKOWNER == 0;
        if fills_pages && self.is_leased(promise, node) == Some(false) {
            held(&self.unleased_pages).entry(node).or_default();
        }
    }

    /// How long the kernel may cache a node's attributes. While it has unleased pages it has to ask before each read.
    pub(super) fn attribute_timeout(&self, promise: &Promise, node: u64) -> Duration {
        if held(&self.unleased_pages).contains_key(&node) {
            return Duration::ZERO;
        }
        self.kernel.timeout(&self.links, promise, node, None).unwrap_or(self.options.attributes)
    }

    /// Chooses whether a file that is opened uses the page cache, and drops unleased pages before a read.
    pub(super) async fn check_pages(&self, promise: &Promise, request: &Request<'_>, outcome: &mut Outcome) {
        match (outcome, request.operation) {
            (Ok(Answer::Opened(open)), Operation::Open(asked)) => {
                open.open_flags |= self.cache_mode(promise, request.node, asked.flags as i32);
            }
            (Ok(Answer::Created(CreateOut { entry, open })), Operation::Create(asked, _)) => {
                open.open_flags |= self.cache_mode(promise, entry.nodeid, asked.flags as i32);
            }
            // read(2) asks with the file handle, stat(2) without.
            (Ok(Answer::Attr(out)), Operation::Getattr(asked)) if asked.getattr_flags & GETATTR_FH != 0 => {
                let (node, size) = (request.node, out.attr.size);
                let before = match self.is_leased(promise, node) {
                    Some(false) => held(&self.unleased_pages).insert(node, Some(size)),
                    _ => held(&self.unleased_pages).remove(&node),
                };
                // On a new size the kernel drops the pages itself, and a notification would make it ignore this answer.
                if before.is_some_and(|before| before.is_none_or(|before| before == size)) {
                    let _ = self.kernel.drop_pages(node, size).await;
                }
            }
            _ => {}
        }
    }

    fn cache_mode(&self, promise: &Promise, node: u64, flags: i32) -> u32 {
        // A write through the cache shows there before the bricks have ordered it, and an append shows at the wrong offset.
        let is_write_only = flags & libc::O_ACCMODE == libc::O_WRONLY;
        let is_shared = !self.is_leased(promise, node).unwrap_or(!self.options.attributes.is_zero());
        let is_unsafe = is_shared || flags & libc::O_APPEND != 0;
        let bypasses = self.options.past_cache || is_write_only || is_unsafe && self.can_map_uncached;
        let keeps = !is_shared && !held(&self.unleased_pages).contains_key(&node);
        (if bypasses { FOPEN_DIRECT_IO } else { 0 }) | if keeps { FOPEN_KEEP_CACHE } else { 0 }
    }

    /// The kernel gives back lookups of a node.
    pub(super) fn forget(&self, node: u64, times: u64) {
        self.nodes.forget(node, times);
        if self.nodes.gfid(node).is_none() {
            held(&self.unleased_pages).remove(&node);
        }
    }
}
