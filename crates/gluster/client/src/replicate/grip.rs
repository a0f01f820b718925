//! One data transaction: the lock on a file's contents, the dirty mark, and any number of changes under them.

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

/// Marks an FSYNC that no program waits for (upstream sends it too). A session may defer it together with the post-op.
pub(crate) const BEFORE_POST_OP: &str = "batch-fsync";

/// `O_DSYNC`, which `O_SYNC` includes.
const SYNCS: u32 = 0o10_000;

#[derive(Debug)]
pub(super) struct Grip {
    gfid: Gfid,
    /// The open file through which it was taken, and is given back.
    pub fds: Fds,
    pub connected: Connected,
    owner: Caller<'static>,
    locked: Members,
    /// The bricks that have the dirty mark.
    pub marked: Members,
    /// Those of them whose contents were complete.
    sources: Members,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The bricks that have made every change so far. All others are blamed.
    in_step: Members,
    /// A change has failed and may have been made on some bricks: the mark stays for the healer.
    is_torn: bool,
    /// Counts changes. The latest that an fsync has covered, and the latest that wrote over existing bytes.
    changes: u64,
    synced: u64,
    overwritten: u64,
}

impl Replicate {
    /// Locks and marks a file. Fails with IO if no connected brick has its contents.
    pub(super) async fn grip(&self, gfid: Gfid, fds: &Fds) -> Result<Grip, Errno> {
        let Held { owner, members, connected, .. } = self.lock(vec![self.data_lock(gfid, fds)]).await?;
        let progress = Progress { in_step: self.all(), ..Progress::default() }.into();
        let (fds, none) = (fds.clone(), Members::NONE);
        let mut grip =
            Grip { gfid, fds, connected, owner, locked: members, marked: none, sources: none, progress };
        // What a lookup has said before the lock was held may be outdated.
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

    /// Goes on with only these bricks, and blames the others. Fails if they are too few, or all of them stale.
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

    /// Makes one change; gives the answers of the bricks, those of the sources first.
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

    /// Ends a transaction in which no change is under way.
    ///
    /// A brick that lost power after the mark is gone would differ from the others unnoticed, so overwritten data is flushed first
    /// (`ensure-durability`). A lost append shows in the size.
    pub(super) async fn release_grip(&self, grip: &Grip) {
        let progress = &mut *grip.progress.lock().await;
        if !progress.is_torn && progress.changes > progress.synced {
            let mut stable = grip.connected.lasting();
            if self.ensures_durability && progress.overwritten > progress.synced {
                // All calls of a connection wait behind what is deferred.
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
        // Bricks may close a file before they do what they were told to do through it earlier.
        let locked = grip.locked.and(grip.connected.lasting());
        self.unlock_one(&grip.owner, locked, &self.data_lock(grip.gfid, &grip.fds)).await;
    }

    /// Adds to the changelogs on some bricks: `dirty` to the mark, and 1 for each brick that has `missed` something.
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

/// Whether the file has grown by all that was written, according to the first answer.
fn is_append(answers: &Answers, payload: &[u8]) -> bool {
    let reply = answers.each().next().and_then(|(_, answer)| answer.read::<Reply<'_, PrePost>>().ok());
    reply.is_some_and(|(reply, _)| {
        reply.body.post.size.saturating_sub(reply.body.pre.size) >= payload.len() as u64
    })
}
