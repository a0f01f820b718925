//! AFR data transactions: lock, pre-op, any number of writes, post-op and unlock.

use futures_util::lock::Mutex;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{FXattrOp, Fsync, PrePost, Reply, Request};
use gluster_format::rpc::Caller;

use super::{Absence, HeldLocks, Lock, Replicate, Replies, TransactionType};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::inode::Fds;
use crate::keys::BEFORE_POST_OP;
use crate::open_flags::O_DSYNC;

/// An open data transaction on one file. It holds the whole-file lock and has set the dirty mark; concurrent
/// writes share it.
#[derive(Debug)]
pub(super) struct DataTransaction {
    gfid: Gfid,
    /// The file's descriptors on the bricks, through which the transaction took its INODELK and will release
    /// it.
    pub fds: Fds,
    pub connected: ConnectionSnapshot,
    owner: Caller<'static>,
    locked: BrickSet,
    /// The bricks on which the pre-op set the dirty mark.
    pub marked: BrickSet,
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
    /// The number of writes in this AFR transaction so far. By the same count, `synced` is the last write
    /// covered by an fsync, and `overwritten` is the last write that was not an append.
    changes: u64,
    synced: u64,
    overwritten: u64,
}

impl Replicate {
    /// Locks the file and runs the pre-op. Fails with EIO if no connected brick has good data.
    pub(super) async fn lock_and_pre_op(&self, gfid: Gfid, fds: &Fds) -> Result<DataTransaction, Errno> {
        match self.lock_and_pre_op_once(gfid, fds).await {
            // A brick grants the lock through an anonymous descriptor even if it lacks the file.
            Err(Errno::NOENT | Errno::STALE)
                if Box::pin(self.names().fill_path(gfid, Absence::Unexplained)).await =>
            {
                Box::pin(self.lock_and_pre_op_once(gfid, fds)).await
            }
            outcome => outcome,
        }
    }

    async fn lock_and_pre_op_once(&self, gfid: Gfid, fds: &Fds) -> Result<DataTransaction, Errno> {
        let HeldLocks { owner, members, connected, .. } = self.lock(vec![self.data_lock(gfid, fds)]).await?;
        let progress = Progress { in_sync: self.all(), ..Progress::default() }.into();
        let (fds, none) = (fds.clone(), BrickSet::NONE);
        let mut transaction = DataTransaction {
            gfid,
            fds,
            connected,
            owner,
            locked: members,
            marked: none,
            sources: none,
            progress,
        };
        // Take the sources from the pre-op: a lookup from before the lock may be outdated.
        let replies = self.update_data_changelogs(&transaction, members, 1, (0, none)).await;
        let verdict = self.verdict(&replies, TransactionType::Data);
        (transaction.marked, transaction.sources) = (verdict.replied, verdict.sources);
        let kept = self
            .blame_failed_bricks(&transaction, &mut *transaction.progress.lock().await, transaction.marked)
            .await;
        if let Err(errno) = kept {
            self.post_op_and_unlock(&transaction, transaction.marked).await;
            return Err(replies.errors().reduce(Errno::higher).unwrap_or(errno));
        }
        Ok(transaction)
    }

    fn data_lock(&self, gfid: Gfid, fds: &Fds) -> Lock<'_> {
        Lock::Open { domain: &self.name, gfid, start: 0, fds: fds.clone() }
    }

    /// Narrows the transaction to the bricks in `kept` and blames the others. Fails with ENOTCONN if the
    /// remaining bricks, or those that recorded the blame, are not a quorum, and with EIO if none has good
    /// data.
    async fn blame_failed_bricks(
        &self,
        transaction: &DataTransaction,
        progress: &mut Progress,
        kept: BrickSet,
    ) -> Result<(), Errno> {
        let (kept, missed) = (progress.in_sync.intersection(kept), progress.in_sync.difference(kept));
        if !self.has_quorum(kept) {
            return Err(Errno::NOTCONN);
        }
        if kept.intersection(transaction.sources).is_empty() {
            return Err(Errno::IO);
        }
        if !missed.is_empty() {
            let record = Box::pin(self.update_data_changelogs(transaction, kept, 0, (1, missed)));
            let recorded = self.blame_on_thin_arbiter(missed, &[TransactionType::Data], record).await;
            self.invalidate_readable(missed);
            let recorded = recorded?.succeeded();
            if !self.has_quorum(recorded) {
                // The other bricks can go on without these and blame them in turn. Keep the blame only where it
                // protects acknowledged writes that may not be on disk.
                if progress.changes == progress.synced
                    || recorded.intersection(transaction.sources).is_empty()
                {
                    Box::pin(self.update_data_changelogs(transaction, recorded, 0, (-1, missed))).await;
                }
                return Err(Errno::NOTCONN);
            }
        }
        progress.in_sync = kept;
        Ok(())
    }

    /// Sends one operation within the transaction and blames the bricks that fail it. Replies from sources
    /// come first.
    pub(super) async fn write_in_transaction<'r>(
        &self,
        transaction: &DataTransaction,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies, Errno> {
        let before = transaction.progress.lock().await.changes;
        let mut replies =
            self.call_on(&transaction.connected, transaction.marked, caller, payload, &request).await;
        if let Some(errno) = replies.common_error() {
            return Err(errno);
        }
        self.fail_short_writes(&mut replies, Some(&transaction.connected), caller, payload, &request).await;
        let progress = &mut *transaction.progress.lock().await;
        if progress.is_torn
            || self.blame_failed_bricks(transaction, progress, replies.succeeded()).await.is_err()
        {
            progress.is_torn = true;
            return Err(replies.error());
        }
        replies.prefer(transaction.sources.intersection(progress.in_sync));
        match request(0) {
            Request::Fsync(_) => progress.synced = progress.synced.max(before),
            Request::Write(write) if write.flags & O_DSYNC != 0 => {}
            request => {
                progress.changes += 1;
                if matches!(request, Request::Write(_)) && !is_append(&replies, payload) {
                    progress.overwritten = progress.changes;
                }
            }
        }
        Ok(replies)
    }

    /// Ends a transaction that has no operation in flight.
    ///
    /// A brick that loses power after the dirty mark is cleared would differ from the others unnoticed, so
    /// overwritten data is flushed first (`ensure-durability`). Appends need no flush, because a lost append
    /// shows in the file size.
    pub(super) async fn finish_data_transaction(&self, transaction: &DataTransaction) {
        let progress = &mut *transaction.progress.lock().await;
        if !progress.is_torn && progress.changes > progress.synced {
            let mut stable = transaction.connected.still_connected();
            if self.ensures_durability && progress.overwritten > progress.synced {
                // Only a single write's flush may be deferred, because later calls on the connection wait for
                // deferred ones.
                let is_brief = progress.changes - progress.synced == 1;
                let request = |at: usize| {
                    Request::Fsync(Fsync {
                        gfid: transaction.gfid,
                        fd: transaction.fds[at],
                        data_only: 1,
                        xdata: Dict::from_iter(
                            is_brief.then_some((BEFORE_POST_OP.as_bytes(), Value::Int(1))),
                        ),
                    })
                };
                stable = self
                    .call_on(&transaction.connected, progress.in_sync, &transaction.owner, &[], request)
                    .await
                    .succeeded();
            }
            progress.is_torn = self.blame_failed_bricks(transaction, progress, stable).await.is_err();
        }
        self.post_op_and_unlock(
            transaction,
            if progress.is_torn { BrickSet::NONE } else { progress.in_sync },
        )
        .await;
    }

    async fn post_op_and_unlock(&self, transaction: &DataTransaction, clean: BrickSet) {
        self.update_data_changelogs(transaction, clean, -1, (0, BrickSet::NONE)).await;
        // Wait for the unlock: a brick may process a later close before earlier calls on that descriptor.
        let locked = transaction.locked.intersection(transaction.connected.still_connected());
        self.unlock_one(&transaction.owner, locked, &self.data_lock(transaction.gfid, &transaction.fds))
            .await;
    }

    /// Updates the data changelogs on the bricks `on`: adds `dirty` to the dirty mark, and `by` to the pending
    /// count of each brick in `missed`.
    async fn update_data_changelogs(
        &self,
        transaction: &DataTransaction,
        on: BrickSet,
        dirty: i32,
        (by, missed): (i32, BrickSet),
    ) -> Replies {
        let values = self.changelog_delta(&[TransactionType::Data], dirty, by, missed);
        let request = |at: usize| {
            Request::FXattrOp(FXattrOp {
                gfid: transaction.gfid,
                fd: transaction.fds[at],
                values: values.clone(),
                ..FXattrOp::default()
            })
        };
        self.call_on(&transaction.connected, on, &transaction.owner, &[], request).await
    }
}

/// Whether the file grew by the full length of the write, according to the first reply.
fn is_append(replies: &Replies, payload: &[u8]) -> bool {
    let reply = replies.successes().next().and_then(|(_, answer)| answer.decode::<Reply<'_, PrePost>>().ok());
    reply.is_some_and(|(reply, _)| {
        reply.body.post.size.saturating_sub(reply.body.pre.size) >= payload.len() as u64
    })
}
