//! AFR data transactions: lock, pre-op, any number of writes, post-op and unlock.

use std::sync::Arc;

use futures_util::lock::Mutex;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{FXattrOp, Fsync, PrePost, Request};
use gluster_format::open_flags::O_DSYNC;
use gluster_format::rpc::Caller;

use super::{Absence, Replicate, Replies, TransactionType};
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::errno::ensure;
use crate::inode::Fds;
use crate::keys::BEFORE_POST_OP;
use crate::lock::{HeldLocks, Lock};
use crate::{Errno, Payload, Result};

/// An open data transaction on one file. It holds the whole-file lock and has set the dirty mark; concurrent
/// writes share it.
pub(super) struct DataTransaction {
    set: Arc<Replicate>,
    gfid: Gfid,
    /// The descriptors through which the transaction holds its lock.
    fds: Fds,
    connected: ConnectionSnapshot,
    owner: Caller<'static>,
    locked: BrickSet,
    /// The bricks on which the pre-op set the dirty mark.
    marked: BrickSet,
    /// The bricks on which the pre-op set the dirty mark and found good data.
    sources: BrickSet,
    progress: Mutex<Progress>,
}

/// What has happened in a data transaction since its pre-op.
#[derive(Debug, Default)]
struct Progress {
    /// The bricks that have applied every write so far. All others have been blamed.
    in_sync: BrickSet,
    /// A write failed but may have reached some bricks. The dirty mark must stay, for self-heal.
    is_torn: bool,
    changes: u64,
    /// The number of the last write that an fsync has covered.
    synced: u64,
    /// The number of the last write that was not an append.
    overwritten: u64,
}

fn data_lock<'a>(domain: &'a str, gfid: Gfid, fds: &Fds) -> Lock<'a> {
    Lock::Open { domain, gfid, start: 0, fds: fds.clone() }
}

impl DataTransaction {
    /// Locks the file and runs the pre-op. Fails with EIO if no connected brick has good data.
    pub async fn begin(set: &Arc<Replicate>, gfid: Gfid, fds: &Fds) -> Result<Self> {
        match Self::lock_and_pre_op(set, gfid, fds).await {
            // A brick grants the lock through an anonymous descriptor even if it lacks the file.
            Err(Errno::NOENT | Errno::STALE) if Box::pin(set.fill_path(gfid, Absence::Unexplained)).await => {
                Box::pin(Self::lock_and_pre_op(set, gfid, fds)).await
            }
            outcome => outcome,
        }
    }

    async fn lock_and_pre_op(set: &Arc<Replicate>, gfid: Gfid, fds: &Fds) -> Result<Self> {
        let HeldLocks { owner, members: locked, connected, .. } =
            set.lock(vec![data_lock(&set.name, gfid, fds)]).await?;
        let progress = Progress { in_sync: set.all(), ..Progress::default() }.into();
        let set = Arc::clone(set);
        let fds = fds.clone();
        let marked = BrickSet::NONE;
        let sources = BrickSet::NONE;
        let mut begun = Self { set, gfid, fds, connected, owner, locked, marked, sources, progress };
        // Take the sources from the pre-op: a lookup from before the lock may be outdated.
        let replies = begun.update_changelogs(locked, 1, 0, BrickSet::NONE).await;
        let verdict = begun.set.verdict(&replies, TransactionType::Data);
        begun.marked = verdict.replied;
        begun.sources = verdict.sources;
        let kept = begun.blame_failed_bricks(&mut *begun.progress.lock().await, begun.marked).await;
        if let Err(errno) = kept {
            begun.post_op_and_unlock(begun.marked).await;
            return Err(replies.errors().reduce(Errno::higher).unwrap_or(errno));
        }
        Ok(begun)
    }

    fn check_invariants(&self, Progress { in_sync, changes, synced, overwritten, .. }: &Progress) {
        debug_assert!(self.marked.difference(self.locked).is_empty(), "a brick is marked without the lock");
        debug_assert!(in_sync.difference(self.marked).is_empty(), "a brick lacks the dirty mark");
        debug_assert!(self.set.has_quorum(*in_sync), "no quorum has all acknowledged writes");
        debug_assert!(!in_sync.intersection(self.sources).is_empty(), "no source is left to heal from");
        debug_assert!(synced <= changes && overwritten <= changes, "a write has not been counted");
    }

    pub const fn fds(&self) -> &Fds {
        &self.fds
    }

    /// Whether no brick has connected or disconnected since the lock was taken.
    pub fn is_of_current_epoch(&self) -> bool {
        self.connected.epoch == self.set.transport.epoch()
    }

    /// Whether a write has succeeded on every brick that has had the pre-op.
    pub fn is_on_all(&self, replies: &Replies) -> bool {
        replies.succeeded() == self.marked
    }

    /// Narrows the transaction to the bricks in `kept` and blames the others. Fails with ENOTCONN if the
    /// remaining bricks, or those that recorded the blame, are not a quorum, and with EIO if none has good
    /// data.
    async fn blame_failed_bricks(&self, progress: &mut Progress, kept: BrickSet) -> Result<()> {
        let (kept, missed) = (progress.in_sync.intersection(kept), progress.in_sync.difference(kept));
        ensure(self.set.has_quorum(kept), Errno::NOTCONN)?;
        if kept.intersection(self.sources).is_empty() {
            return Err(Errno::IO);
        }
        if !missed.is_empty() {
            let record = Box::pin(self.update_changelogs(kept, 0, 1, missed));
            let recorded = self.set.blame_on_thin_arbiter(missed, &[TransactionType::Data], record).await;
            self.set.invalidate_readable(missed);
            let recorded = recorded?.succeeded();
            if !self.set.has_quorum(recorded) {
                // The other bricks can go on without these and blame them in turn. Keep the blame only where it
                // protects acknowledged writes that may not be on disk.
                if progress.changes == progress.synced || recorded.intersection(self.sources).is_empty() {
                    Box::pin(self.update_changelogs(recorded, 0, -1, missed)).await;
                }
                return Err(Errno::NOTCONN);
            }
        }
        progress.in_sync = kept;
        self.check_invariants(progress);
        Ok(())
    }

    /// Sends one operation within the transaction and blames the bricks that fail it. Replies from sources
    /// come first.
    pub(super) async fn write<'r>(
        &self,
        caller: &Caller<'_>,
        payload: Payload<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        let before = self.progress.lock().await.changes;
        let mut replies = self.set.call_on(&self.connected, self.marked, caller, payload, &request).await;
        if let Some(errno) = replies.common_error() {
            return Err(errno);
        }
        self.set.fail_short_writes(&mut replies, Some(&self.connected), caller, &payload, &request).await;
        let progress = &mut *self.progress.lock().await;
        if progress.is_torn || self.blame_failed_bricks(progress, replies.succeeded()).await.is_err() {
            progress.is_torn = true;
            return Err(replies.error());
        }
        replies.prefer(self.sources.intersection(progress.in_sync));
        match request(0) {
            Request::Fsync(_) => progress.synced = progress.synced.max(before),
            Request::Write(write) if write.flags.intersects(O_DSYNC) => {}
            request => {
                progress.changes += 1;
                if matches!(request, Request::Write(_)) && !is_append(&replies, &payload) {
                    progress.overwritten = progress.changes;
                }
            }
        }
        self.check_invariants(progress);
        Ok(replies)
    }

    /// Ends a transaction that has no operation in flight.
    ///
    /// A brick that loses power after the dirty mark is cleared would differ from the others unnoticed, so
    /// overwritten data is flushed first (`ensure-durability`). Appends need no flush, because a lost append
    /// shows in the file size.
    pub(super) async fn finish(&self) {
        let progress = &mut *self.progress.lock().await;
        if !progress.is_torn && progress.changes > progress.synced {
            let mut stable = self.connected.still_connected();
            if self.set.ensures_durability && progress.overwritten > progress.synced {
                // Only a single write's flush may be deferred, because later calls on the connection wait for
                // deferred ones.
                let is_brief = progress.changes - progress.synced == 1;
                let xdata =
                    || Dict::from_iter(is_brief.then_some((BEFORE_POST_OP.as_bytes(), Value::Int(1))));
                let request = |at: usize| {
                    Request::Fsync(Fsync { gfid: self.gfid, fd: self.fds[at], data_only: 1, xdata: xdata() })
                };
                let flush = self.set.call_on(&self.connected, progress.in_sync, &self.owner, &[], request);
                stable = flush.await.succeeded();
            }
            progress.is_torn = self.blame_failed_bricks(progress, stable).await.is_err();
        }
        self.post_op_and_unlock(if progress.is_torn { BrickSet::NONE } else { progress.in_sync }).await;
    }

    async fn post_op_and_unlock(&self, clean: BrickSet) {
        self.update_changelogs(clean, -1, 0, BrickSet::NONE).await;
        // Wait for the unlock: a brick may process a later close before earlier calls on that descriptor.
        let locked = self.locked.intersection(self.connected.still_connected());
        let lock = data_lock(&self.set.name, self.gfid, &self.fds);
        self.set.unlock_one(&self.owner, locked, &lock).await;
    }

    /// On the bricks `on`, adds `dirty` to the dirty mark, and `by` to the pending counts of `missed`.
    async fn update_changelogs(&self, on: BrickSet, dirty: i32, by: i32, missed: BrickSet) -> Replies {
        let values = self.set.changelog_delta(&[TransactionType::Data], dirty, by, missed);
        let request = |at: usize| {
            let gfid = self.gfid;
            let fd = self.fds[at];
            let values = values.clone();
            Request::FXattrOp(FXattrOp { gfid, fd, values, ..FXattrOp::default() })
        };
        self.set.call_on(&self.connected, on, &self.owner, &[], request).await
    }
}

/// Whether the file grew by the full length of the write, according to the first reply.
fn is_append(replies: &Replies, payload: &[u8]) -> bool {
    let first = replies.successes().next().and_then(|(_, answer)| answer.body::<PrePost>().ok());
    first.is_some_and(|PrePost { pre, post }| post.size.saturating_sub(pre.size) >= payload.len() as u64)
}
