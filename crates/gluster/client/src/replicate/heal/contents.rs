//! Data heal. Only blocks whose checksums differ are copied, and a writer waits for a few blocks at most.

use std::collections::BTreeSet;

use gluster_format::dict::Dict;
use gluster_format::fop::{
    ANONYMOUS_FD, Checksum, FTruncate, Fsync, RChecksum, Read, ReadReply, Reply, Request, Write,
};

use super::{Healed, Job, Seen, blamed};
use crate::Errno;
use crate::members::Members;
use crate::replicate::{Counter, METADATA_START, Replicate};

/// The number of slots in the throttle's window that copying one block takes.
const BLOCK_WEIGHT: usize = 8;

/// Sinks are flushed after this many blocks, because a backlog of dirty pages would delay applications'
/// fsync(2).
const BLOCKS_PER_FLUSH: usize = 16;

/// The source and sinks that were chosen for a data heal.
struct Plan {
    /// The copies as they were at the start of the heal.
    seen: Vec<Seen>,
    source: usize,
    sinks: Members,
    /// Sinks that were chosen only for their size, and that this heal has blamed itself.
    short: Members,
}

impl Plan {
    fn size(&self, place: usize) -> u64 {
        self.seen[place].attributes.size
    }
}

/// The result of copying file data to the sinks.
#[derive(Default)]
struct Copied {
    /// Bytes written, summed over all sinks.
    bytes: u64,
    /// The sinks on which a write or flush failed.
    failed: Members,
}

impl Copied {
    const fn outcome(&self) -> Result<Healed, Errno> {
        if self.failed.is_empty() {
            Ok(Healed::Done { copied_bytes: self.bytes })
        } else {
            Err(Errno::NOTCONN)
        }
    }
}

impl Replicate {
    /// Heals a file's data. Clears `needs_metadata` if it healed the metadata under the same lock.
    pub(super) async fn heal_contents(&self, job: &Job, needs_metadata: &mut bool) -> Result<Healed, Errno> {
        let alone = self.lock_if_free(job.members, self.healers_lock(job.gfid)).await?;
        let (mut large, with_metadata) = (None, *needs_metadata);
        let begin = async {
            let Some(mut plan) = self.plan_contents(job).await? else { return Ok(Healed::InUse) };
            if plan.size(plan.source) <= self.port.heal_unit_bytes() {
                return self.copy_small(job, &plan, needs_metadata).await;
            }
            Box::pin(self.fill_short(job, &mut plan)).await?;
            large = Some(plan);
            Ok(Healed::InUse)
        };
        let begin = Box::pin(begin);
        let begin = async {
            if with_metadata {
                self.under(job, self.bytes(job.gfid, METADATA_START, 0), begin).await
            } else {
                begin.await
            }
        };
        let mut healed = self.under(job, self.bytes(job.gfid, 0, 0), begin).await;
        if let Some(plan) = large {
            healed = self.copy_large(job, &plan).await;
        }
        self.unlock(alone);
        healed
    }

    /// The bricks that are sources for a file's data; empty in split-brain.
    pub(super) fn data_sources(&self, job: &Job, seen: &[Seen]) -> Members {
        let direction = self.direction_of(job, seen, Counter::Data);
        let (mut sources, forgiven) = (direction.sources, direction.forgiven.and(self.with_contents()));
        // Two data bricks that blame each other are both good if the arbiter shows an interrupted write. An
        // arbiter that was added to an existing split-brain shows none.
        let is_interrupted = self.all().minus(self.with_contents()).iter().any(|arbiter| {
            direction.witness[arbiter] != 0 && !seen[arbiter].blames(arbiter, Counter::Data)
                || direction.forgiven.has(arbiter) && direction.witness.iter().any(|count| *count != 0)
        });
        // A clean arbiter must not prevent the data bricks from being forgiven.
        if sources.and(self.with_contents()).is_empty() && (forgiven.len() == 1 || is_interrupted) {
            sources = forgiven;
        }
        let complete = sources.and(self.with_contents());
        if complete.is_empty() {
            // Copies that are all empty cannot differ. Otherwise only the arbiter is unblamed, and it has no
            // data.
            let is_empty = !job.is_partial() && seen.iter().all(|seen| seen.attributes.size == 0);
            return if is_empty { Members::one(0) } else { Members::NONE };
        }
        let sizes: BTreeSet<u64> = complete.iter().map(|place| seen[place].attributes.size).collect();
        if sizes.len() == 1 && sources.iter().all(|place| direction.witness[place] == 0) {
            return sources;
        }
        // A write was interrupted. Like upstream, prefer the largest copy, then the one that witnessed most
        // writes, then the newest.
        let rank = |place: &usize| {
            let attributes = &seen[*place].attributes;
            (attributes.size, direction.witness[*place], attributes.ctime, attributes.ctime_nsec)
        };
        complete.iter().max_by_key(rank).map_or(sources, Members::one)
    }

    /// Chooses the source and sinks, and truncates or extends the sinks to the source's size. Returns `None`
    /// if there are no sinks.
    async fn plan_contents(&self, job: &Job) -> Result<Option<Plan>, Errno> {
        let seen = self.inspect(job).await?;
        let sources = self.data_sources(job, &seen);
        let source = self.nearest(sources.and(self.with_contents())).iter().next().ok_or(job.no_source())?;
        let mut plan = Plan { seen, source, sinks: job.members.minus(sources), short: Members::NONE };
        if plan.sinks.is_empty() {
            return Ok(None);
        }
        let (gfid, offset) = (job.gfid, plan.size(source));
        let resized = plan.sinks.and(self.with_contents()).iter().filter(|sink| plan.size(*sink) != offset);
        let resized: Members = resized.collect();
        // Blame a sink before resizing it, or it would look like a source if this heal were interrupted.
        // Blame no other sink: a client that reaches only that brick would blame the source in turn and cause
        // a split-brain.
        plan.short = resized.minus(blamed(&plan.seen, Counter::Data));
        self.blame_sinks(job, &mut plan.seen, Counter::Data, resized).await?;
        let request =
            |_| Request::FTruncate(FTruncate { gfid, fd: ANONYMOUS_FD, offset, ..FTruncate::default() });
        self.check(job)?;
        let answers = self.ask(resized, &self.healer(), &[], request).await;
        if answers.succeeded() == resized { Ok(Some(plan)) } else { Err(answers.error()) }
    }

    /// Heals a small file in one step. The caller holds the lock on the whole file.
    async fn copy_small(&self, job: &Job, plan: &Plan, needs_metadata: &mut bool) -> Result<Healed, Errno> {
        let mut copied = self.copy_range(job, plan, 0, plan.size(plan.source)).await?;
        let mut counters = &[Counter::Data][..];
        if *needs_metadata && self.metadata_sources(job, &plan.seen) == job.members.minus(plan.sinks) {
            let failed = self.copy_metadata(job, &plan.seen, plan.source, plan.sinks).await;
            copied.failed = copied.failed.or(failed);
            (counters, *needs_metadata) = (&[Counter::Data, Counter::Metadata], false);
        }
        self.set_times(plan.sinks.minus(copied.failed), job.gfid, &plan.seen[plan.source].attributes).await;
        self.flush_sinks(job, plan, &mut copied).await;
        self.settle(job, &plan.seen, counters, copied.failed, &Dict::default()).await?;
        copied.outcome()
    }

    /// Copies the missing tail to the `short` sinks and removes their blame, before writers are let in again.
    /// The caller holds the lock on the whole file.
    async fn fill_short(&self, job: &Job, plan: &mut Plan) -> Result<(), Errno> {
        let Some(start) = plan.short.iter().map(|sink| plan.size(sink)).min() else { return Ok(()) };
        let (length, mut copied) = (self.self_heal.options.block_bytes, Copied::default());
        for offset in (start..plan.size(plan.source)).step_by(length as usize) {
            copied.failed = copied.failed.or(self.copy_range(job, plan, offset, length).await?.failed);
        }
        self.flush_sinks(job, plan, &mut copied).await;
        copied.outcome()?;
        for accuser in job.members.iter() {
            let filled = plan.short.iter().filter(|sink| plan.seen[accuser].blames(*sink, Counter::Data));
            self.check(job)?;
            self.add_blame(accuser, job.gfid, &[Counter::Data], -1, filled.collect()).await?;
        }
        plan.seen = self.inspect(job).await?;
        Ok(())
    }

    async fn copy_large(&self, job: &Job, plan: &Plan) -> Result<Healed, Errno> {
        let receivers = plan.sinks.and(self.with_contents());
        let mut offsets = (0..plan.size(plan.source)).step_by(self.self_heal.options.block_bytes as usize);
        let mut copied = Copied::default();
        while !receivers.minus(copied.failed).is_empty() {
            let blocks: Vec<_> = offsets
                .by_ref()
                .take(BLOCKS_PER_FLUSH)
                .map(|offset| self.copy_block(job, plan, offset))
                .collect();
            if blocks.is_empty() {
                break;
            }
            for block in self.throttled(blocks, BLOCK_WEIGHT).await {
                let Copied { bytes, failed } = block?;
                copied = Copied { bytes: copied.bytes + bytes, failed: copied.failed.or(failed) };
            }
            self.flush_sinks(job, plan, &mut copied).await;
        }
        let finish = async {
            let now = self.confirm_source(job, plan).await?;
            self.set_times(plan.sinks.minus(copied.failed), job.gfid, &now[plan.source].attributes).await;
            self.settle(job, &plan.seen, &[Counter::Data], copied.failed, &Dict::default()).await
        };
        self.under(job, self.bytes(job.gfid, 0, 0), finish).await?;
        copied.outcome()
    }

    async fn flush_sinks(&self, job: &Job, plan: &Plan, copied: &mut Copied) {
        let request = |_| Request::Fsync(Fsync { gfid: job.gfid, fd: ANONYMOUS_FD, ..Fsync::default() });
        let stable =
            self.ask(plan.sinks.minus(copied.failed), &self.healer(), &[], request).await.succeeded();
        copied.failed = plan.sinks.minus(stable);
    }

    /// Looks up the copies again. Fails with EAGAIN if the source has missed a write since the plan was made.
    async fn confirm_source(&self, job: &Job, plan: &Plan) -> Result<Vec<Seen>, Errno> {
        let now = self.inspect(job).await?;
        let blames = |seen: &Seen| seen.pending(plan.source)[Counter::Data as usize];
        if now.iter().map(blames).eq(plan.seen.iter().map(blames)) { Ok(now) } else { Err(Errno::AGAIN) }
    }

    async fn copy_block(&self, job: &Job, plan: &Plan, offset: u64) -> Result<Copied, Errno> {
        let length = self.self_heal.options.block_bytes;
        let copy = async {
            self.confirm_source(job, plan).await?;
            self.copy_range(job, plan, offset, length).await
        };
        self.under(job, self.bytes(job.gfid, offset, length), copy).await
    }

    /// Copies one range to the sinks on which it differs. The caller holds a lock on the range.
    async fn copy_range(&self, job: &Job, plan: &Plan, offset: u64, length: u64) -> Result<Copied, Errno> {
        let (gfid, fd, size) = (job.gfid, ANONYMOUS_FD, length as u32);
        let mut sinks = if length == 0 { Members::NONE } else { plan.sinks.and(self.with_contents()) };
        // The plan extended these sinks, so they have a hole at this offset.
        let extended: Members = sinks.iter().filter(|sink| offset >= plan.size(*sink)).collect();
        if sinks != extended && self.self_heal.options.compares_blocks {
            let request =
                |_| Request::RChecksum(RChecksum { gfid, fd, offset, size, ..RChecksum::default() });
            let sums = self.ask(sinks.with(plan.source), &self.healer(), &[], request).await;
            let sum = |of: usize| {
                let (_, answer) = sums.each().find(|(member, _)| *member == of)?;
                Some(answer.read::<Reply<'_, Checksum<'_>>>().ok()?.0.body.strong.into_owned())
            };
            let wanted = sum(plan.source);
            sinks = sinks.iter().filter(|sink| wanted.is_none() || sum(*sink) != wanted).collect();
        }
        if sinks.is_empty() {
            return Ok(Copied::default());
        }
        let answer =
            self.one(plan.source, Request::Read(Read { gfid, fd, offset, size, ..Read::default() })).await?;
        let (reply, bytes) = answer.read::<ReadReply<'_>>()?;
        let bytes = &bytes[..bytes.len().min(reply.size as usize)];
        if bytes.iter().all(|byte| *byte == 0) {
            sinks = sinks.minus(extended);
        }
        self.check(job)?;
        let size = bytes.len() as u32;
        let request = |_| Request::Write(Write { gfid, fd, offset, size, ..Write::default() });
        let answers = self.ask(sinks, &self.healer(), bytes, request).await;
        // A full disk may accept only part of the write.
        let whole =
            answers.each().filter(|(_, answer)| answer.read::<u32>().is_ok_and(|(count, _)| count == size));
        let written: Members = whole.map(|(member, _)| member).collect();
        Ok(Copied { bytes: u64::from(size) * written.len() as u64, failed: sinks.minus(written) })
    }
}
