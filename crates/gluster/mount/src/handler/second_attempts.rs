//! Keeps a system call from failing with ESTALE on a name that is replaced again and again.
//!
//! The kernel looks the name up, and then uses the inode that it found. If that inode is gone, it repeats both steps,
//! but only once. So the lookups of a thread that has just got ESTALE take a hold on their inodes.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fuse::{Answer, Errno, Operation, Request};
use gluster_client::{FileSystem, Inode};
use gluster_format::rpc::Caller;
use lru::LruCache;
use parking_lot::Mutex;

use super::{Handler, Outcome};
use crate::kernel_cache::PendingReply;

/// The most threads whose second attempt is followed.
const THREADS_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("the constant is nonzero");

/// How long after a failure the thread's requests count as the second attempt. One of its lookups may have to wait
/// until a brick revokes a lease.
const WINDOW: Duration = Duration::from_secs(10);

/// A thread that makes more lookups has gone on to other paths.
const LOOKUPS_MAX: u32 = 256;

/// The kernel reports this ID for every thread of another PID namespace. Only time ends their second attempts.
const UNKNOWN_THREAD: u32 = 0;

struct Attempt {
    failed_at: Instant,
    lookups: u32,
    /// The node of the request that has failed.
    node: u64,
}

/// The threads that have just got ESTALE.
pub(super) struct SecondAttempts(Mutex<LruCache<u32, Attempt>>);

impl Default for SecondAttempts {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(THREADS_MAX)))
    }
}

impl SecondAttempts {
    pub fn observe(&self, request: &Request<'_>, outcome: &Outcome) {
        match (request.operation, outcome) {
            (_, Err(Errno::STALE)) => self.begin(request.pid, request.node),
            (Operation::Lookup(_), Err(Errno::NOENT))
            | (
                Operation::Open(_) | Operation::Create(..) | Operation::Unlink(_) | Operation::Rename { .. },
                Ok(_),
            ) => {
                self.end(request.pid);
            }
            _ => {}
        }
    }

    fn begin(&self, thread: u32, node: u64) {
        self.0.lock().put(thread, Attempt { failed_at: Instant::now(), lookups: 0, node });
    }

    fn end(&self, thread: u32) {
        if thread != UNKNOWN_THREAD {
            self.0.lock().pop(&thread);
        }
    }

    fn is_running(&self, thread: u32) -> bool {
        let is_recent = |it: &Attempt| it.failed_at.elapsed() < WINDOW && it.lookups <= LOOKUPS_MAX;
        self.0.lock().peek(&thread).is_some_and(is_recent)
    }

    fn has_failed_on(&self, thread: u32, node: u64) -> bool {
        self.0.lock().peek(&thread).is_some_and(|attempt| attempt.node == node)
    }

    /// Returns whether the lookup belongs to a second attempt.
    pub fn count_lookup(&self, thread: u32) -> bool {
        if thread != UNKNOWN_THREAD
            && let Some(attempt) = self.0.lock().peek_mut(&thread)
        {
            attempt.lookups = attempt.lookups.saturating_add(1);
        }
        self.is_running(thread)
    }
}

/// Whether a request names nothing but its inode, so that ENOENT can only mean that the inode is gone.
pub(super) const fn needs_only_inode(request: &Request<'_>) -> bool {
    matches!(
        request.operation,
        Operation::Open(_)
            | Operation::Readlink
            | Operation::Getattr(_)
            | Operation::Setattr(_)
            | Operation::Getxattr(..)
            | Operation::Listxattr(_)
            | Operation::Setxattr { .. }
            | Operation::Removexattr(_)
    )
}

impl Handler {
    /// Fails with ESTALE if a first attempt would open a removed file for writing. Without a lease, the kernel can have
    /// found it under a cached name, and what is written would vanish with the file. A second attempt has just looked the
    /// name up, or goes through /proc. GlusterFS's bricks refuse such an open themselves.
    pub(super) async fn check_is_named(
        &self,
        request: &Request<'_>,
        caller: &Caller<'_>,
        volume: &FileSystem,
        inode: &Arc<Inode>,
    ) -> Result<(), Errno> {
        let attempts = &self.second_attempts;
        let is_repeated = attempts.is_running(request.pid)
            && (attempts.has_failed_on(request.pid, request.node)
                || volume.held_inode(&inode.gfid).is_some());
        // An NFS server opens by handle, and makes no second attempt.
        if is_repeated || request.is_from_nfsd() || !self.connections.has_lockstep_brick() {
            return Ok(());
        }
        match volume.attributes(caller, inode).await {
            Ok(found) if found.nlink == 0 => Err(Errno::STALE),
            _ => Ok(()),
        }
    }

    /// Answers a request whose inode the bricks no longer have. Its name may refer to a new one, and ESTALE makes the
    /// kernel look it up again. In the second attempt, what that lookup saw is a valid answer.
    pub(super) async fn answer_for_removed_inode(
        &self,
        request: &Request<'_>,
        pending: &PendingReply,
    ) -> Outcome {
        let gfid = self.nodes.gfid(request.node).filter(|_| self.second_attempts.is_running(request.pid));
        let held = self.volume().await.held_inode(&gfid.ok_or(Errno::STALE)?).ok_or(Errno::STALE)?;
        pending.mark_as_estimate();
        match request.operation {
            Operation::Getattr(_) => Ok(self.attributes(&held.attributes)),
            Operation::Readlink => held.target.map(Answer::Bytes).ok_or(Errno::STALE),
            _ => Err(Errno::STALE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lookups_of_a_second_attempt_take_holds() {
        let attempts = SecondAttempts::default();
        assert!(!attempts.count_lookup(7));
        attempts.begin(7, 2);
        assert!(attempts.count_lookup(7) && !attempts.count_lookup(8));
        attempts.end(7);
        assert!(!attempts.count_lookup(7));
        attempts.begin(7, 2);
        assert_eq!((0..1000).filter(|_| attempts.count_lookup(7)).count(), LOOKUPS_MAX as usize);
    }

    #[test]
    fn threads_of_other_namespaces_do_not_end_each_others_attempts() {
        let attempts = SecondAttempts::default();
        attempts.begin(UNKNOWN_THREAD, 2);
        attempts.end(UNKNOWN_THREAD);
        assert!((0..1000).all(|_| attempts.count_lookup(UNKNOWN_THREAD)));
    }
}
