//! AFR data transactions: lock, pre-op, any number of writes, post-op and unlock.

use futures_util::lock::Mutex;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{FXattrOp, Fsync, PrePost, Reply, Request};
use gluster_format::rpc::Caller;

use super::{Answers, Counter, Held, Lock, Replicate};
use crate::Errno;
use crate::connected::Connected;
use crate::inode::Fds;
use crate::members::Members;

/// The xdata key of the internal FSYNC that precedes a post-op (upstream sends it too). No application waits
/// for that FSYNC, so a lease session may defer it along with the post-op.
pub(crate) const BEFORE_POST_OP: &str = "batch-fsync";

/// The open flag `O_DSYNC`, which `O_SYNC` includes.
const SYNCS: u32 = 0o10_000;

/// An open data transaction on one file. It holds the whole-file lock and has set the dirty mark; concurrent
/// writes share it.
#[derive(Debug)]
pub(super) struct Grip {
    gfid: Gfid,
    /// The descriptors through which the lock was taken and will be released.
    pub fds: Fds,
    pub connected: Connected,
    owner: Caller<'static>,
    locked: Members,
    /// The bricks on which the pre-op set the dirty mark.
    pub marked: Members,
    /// The marked bricks that had good data at the pre-op.
    sources: Members,
    progress: Mutex<Progress>,
}

/// What has happened in a data transaction since its pre-op.
#[derive(Debug, Default)]
struct Progress {
    /// The bricks that have applied every write so far. All others have been blamed.
    in_step: Members,
    /// A write failed but may have reached some bricks. The dirty mark must stay, for self-heal.
    is_torn: bool,
    /// The number of writes so far. `synced` is the last one covered by an fsync, and `overwritten` the last
    /// that was not an append.
    changes: u64,
    synced: u64,
    overwritten: u64,
}

impl Replicate {
    /// Locks the file and runs the pre-op. Fails with EIO if no connected brick has good data.
    pub(super) async fn grip(&self, gfid: Gfid, fds: &Fds) -> Result<Grip, Errno> {
        let Held { owner, members, connected, .. } = self.lock(vec![self.data_lock(gfid, fds)]).await?;
        let progress = Progress { in_step: self.all(), ..Progress::default() }.into();
        let (fds, none) = (fds.clone(), Members::NONE);
        let mut grip =
            Grip { gfid, fds, connected, owner, locked: members, marked: none, sources: none, progress };
        // Take the sources from the pre-op: a lookup from before the lock may be outdated.
        let answers = self.count_data(&grip, members, 1, none).await;
        let verdict = self.verdict(&answers, Counter::Data);
        (grip.marked, grip.sources) = (verdict.told, verdict.sources);
        let kept = self.keep_in_step(&grip, &mut *grip.progress.lock().await, grip.marked).await;
        if let Err(errno) = kept {
            self.end_grip(&grip, grip.marked).await;
            return Err(answers.errors().reduce(Errno::or).unwrap_or(errno));
        }
        Ok(grip)
    }

    fn data_lock(&self, gfid: Gfid, fds: &Fds) -> Lock<'_> {
        Lock::Open { domain: &self.name, gfid, start: 0, fds: fds.clone() }
    }

    /// Narrows the transaction to the bricks in `kept` and blames the others. Fails with ENOTCONN if the
    /// remaining bricks, or those that recorded the blame, are not a quorum, and with EIO if none has good
    /// data.
    async fn keep_in_step(&self, grip: &Grip, progress: &mut Progress, kept: Members) -> Result<(), Errno> {
        let (kept, missed) = (progress.in_step.and(kept), progress.in_step.minus(kept));
        if !self.has_quorum(kept) {
            return Err(Errno::NOTCONN);
        }
        if kept.and(grip.sources).is_empty() {
            return Err(Errno::IO);
        }
        if !missed.is_empty() {
            let recorded = self.count_data(grip, kept, 0, missed).await.succeeded();
            self.distrust(missed);
            if !self.has_quorum(recorded) {
                return Err(Errno::NOTCONN);
            }
        }
        progress.in_step = kept;
        Ok(())
    }

    /// Sends one operation within the transaction and blames the bricks that fail it. Replies from sources
    /// come first.
    pub(super) async fn change_gripped<'r>(
        &self,
        grip: &Grip,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answers, Errno> {
        let before = grip.progress.lock().await.changes;
        let mut answers = self.ask_on(&grip.connected, grip.marked, caller, payload, &request).await;
        if let Some(errno) = answers.common_error() {
            return Err(errno);
        }
        let progress = &mut *grip.progress.lock().await;
        if progress.is_torn || self.keep_in_step(grip, progress, answers.succeeded()).await.is_err() {
            progress.is_torn = true;
            return Err(answers.error());
        }
        answers.prefer(grip.sources.and(progress.in_step));
        match request(0) {
            Request::Fsync(_) => progress.synced = progress.synced.max(before),
            Request::Write(write) if write.flags & SYNCS != 0 => {}
            request => {
                progress.changes += 1;
                if matches!(request, Request::Write(_)) && !is_append(&answers, payload) {
                    progress.overwritten = progress.changes;
                }
            }
        }
        Ok(answers)
    }

    /// Ends a transaction that has no operation in flight.
    ///
    /// A brick that loses power after the dirty mark is cleared would differ from the others unnoticed, so
    /// overwritten data is flushed first (`ensure-durability`). Appends need no flush, because a lost append
    /// shows in the file size.
    pub(super) async fn release_grip(&self, grip: &Grip) {
        let progress = &mut *grip.progress.lock().await;
        if !progress.is_torn && progress.changes > progress.synced {
            let mut stable = grip.connected.lasting();
            if self.ensures_durability && progress.overwritten > progress.synced {
                // Only a single write's flush may be deferred, because later calls on the connection wait for
                // deferred ones.
                let is_brief = progress.changes - progress.synced == 1;
                let request = |at: usize| {
                    Request::Fsync(Fsync {
                        gfid: grip.gfid,
                        fd: grip.fds[at],
                        data_only: 1,
                        xdata: Dict::from_iter(
                            is_brief.then_some((BEFORE_POST_OP.as_bytes(), Value::Int(1))),
                        ),
                    })
                };
                stable = self
                    .ask_on(&grip.connected, progress.in_step, &grip.owner, &[], request)
                    .await
                    .succeeded();
            }
            progress.is_torn = self.keep_in_step(grip, progress, stable).await.is_err();
        }
        self.end_grip(grip, if progress.is_torn { Members::NONE } else { progress.in_step }).await;
    }

    async fn end_grip(&self, grip: &Grip, clean: Members) {
        self.count_data(grip, clean, -1, Members::NONE).await;
        // Wait for the unlock: a brick may process a later close before earlier calls on that descriptor.
        let locked = grip.locked.and(grip.connected.lasting());
        self.unlock_one(&grip.owner, locked, &self.data_lock(grip.gfid, &grip.fds)).await;
    }

    /// Updates the data changelogs on the bricks `on`: adds `dirty` to the dirty mark, and 1 to the pending
    /// count of each brick in `missed`.
    async fn count_data(&self, grip: &Grip, on: Members, dirty: i32, missed: Members) -> Answers {
        let values = self.changelog(&[Counter::Data], dirty, 1, missed);
        let request = |at: usize| {
            Request::FXattrOp(FXattrOp {
                gfid: grip.gfid,
                fd: grip.fds[at],
                values: values.clone(),
                ..FXattrOp::default()
            })
        };
        self.ask_on(&grip.connected, on, &grip.owner, &[], request).await
    }
}

/// Whether the file grew by the full length of the write, according to the first reply.
fn is_append(answers: &Answers, payload: &[u8]) -> bool {
    let reply = answers.each().next().and_then(|(_, answer)| answer.read::<Reply<'_, PrePost>>().ok());
    reply.is_some_and(|(reply, _)| {
        reply.body.post.size.saturating_sub(reply.body.pre.size) >= payload.len() as u64
    })
}
