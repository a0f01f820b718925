//! Data heal. Only blocks whose checksums differ are copied, and a writer waits for a few blocks at most.

use std::collections::BTreeSet;

use gluster_format::dict::Dict;
use gluster_format::fop::{ANONYMOUS_FD, Checksum, FTruncate, RChecksum, Read, ReadReply, Request, Write};

use super::{BrickCopy, DataHeal, HealOutcome, blamed};
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::inode::FILE;
use crate::lock_ranges::METADATA_START;
use crate::replicate::TransactionType;
use crate::{Errno, RawReply, Result};

/// How much copying one data block counts against self-heal's concurrency limit.
const BLOCK_WEIGHT: usize = 8;

/// Sinks are flushed after this many blocks, because a backlog of dirty pages would delay applications'
/// fsync(2).
const BLOCKS_PER_FLUSH: usize = 4;

struct DataHealPlan {
    /// The copies as they were at the start of the heal.
    copies: Vec<BrickCopy>,
    source: usize,
    sinks: BrickSet,
    /// The bricks that are sinks only because their copy is too short. No changelog blamed them until this
    /// heal did.
    short: BrickSet,
}

impl DataHealPlan {
    fn size(&self, replica: usize) -> u64 {
        self.copies[replica].attributes.size
    }

    fn is_source_sparse(&self) -> bool {
        self.copies[self.source].attributes.blocks.saturating_mul(512) < self.size(self.source)
    }
}

#[derive(Default)]
struct CopyResult {
    /// Summed over all sinks.
    bytes: u64,
    /// The sinks on which a write or flush failed.
    failed: BrickSet,
}

impl CopyResult {
    fn outcome(&self) -> Result<HealOutcome> {
        ensure(self.failed.is_empty(), Errno::NOTCONN)?;
        Ok(HealOutcome::Done { copied_bytes: self.bytes })
    }
}

impl DataHeal<'_> {
    /// Heals a file's data. Clears `needs_metadata` if it healed the metadata under the same lock.
    pub(super) async fn heal(self, needs_metadata: &mut bool) -> Result<HealOutcome> {
        let heal_lock = self.set.contend_for_lock(self.job.members, self.job.healers_lock()).await?;
        let mut large = None;
        let with_metadata = *needs_metadata;
        let begin = async {
            let Some(mut plan) = self.plan().await? else { return Ok(HealOutcome::InUse) };
            if plan.size(plan.source) <= self.set.transport.heal_unit_bytes() {
                return self.copy_small(&plan, needs_metadata).await;
            }
            Box::pin(self.fill_short(&mut plan)).await?;
            large = Some(plan);
            Ok(HealOutcome::InUse)
        };
        let begin = Box::pin(begin);
        let begin = async {
            if with_metadata {
                self.job.with_lock(self.job.range_lock(METADATA_START, 0), begin).await
            } else {
                begin.await
            }
        };
        let mut healed = self.job.with_lock(self.job.range_lock(0, 0), begin).await;
        if let Some(plan) = large {
            healed = self.copy_large(&plan).await;
        }
        self.set.unlock(heal_lock);
        healed
    }

    /// The bricks that are sources for a file's data; empty in split-brain.
    pub(super) fn sources(self, copies: &[BrickCopy]) -> BrickSet {
        let direction = self.job.direction(copies, TransactionType::Data);
        let mut sources = direction.sources;
        let forgiven = direction.forgiven.intersection(self.set.data_bricks());
        // Two data bricks that blame each other are both good if the arbiter shows an interrupted write. An
        // arbiter that was added to an existing split-brain shows none.
        let is_interrupted = self.set.all().difference(self.set.data_bricks()).iter().any(|arbiter| {
            direction.witness[arbiter] != 0 && !copies[arbiter].blames(arbiter, TransactionType::Data)
                || direction.forgiven.contains(arbiter) && direction.witness.iter().any(|count| *count != 0)
        });
        // A clean arbiter must not prevent the data bricks from being forgiven.
        if sources.intersection(self.set.data_bricks()).is_empty() {
            // A brick that only the arbiter blames has missed no acknowledged write. Such blame can outlive
            // the dirty mark, if a brick dies while the changelogs are being updated.
            let is_undisputed = |replica: &usize| {
                !self.set.data_bricks().iter().any(|by| copies[by].blames(*replica, TransactionType::Data))
            };
            let undisputed = forgiven.filter(is_undisputed);
            if forgiven.len() == 1 || is_interrupted {
                sources = forgiven;
            } else if undisputed.len() == 1 {
                sources = undisputed;
            }
        }
        let complete = sources.intersection(self.set.data_bricks());
        if complete.is_empty() {
            // Copies that are all empty cannot differ. Otherwise only the arbiter is unblamed, and it has no
            // data.
            let is_empty = !self.job.is_partial() && copies.iter().all(|copies| copies.attributes.size == 0);
            return if is_empty { BrickSet::one(0) } else { BrickSet::NONE };
        }
        let sizes: BTreeSet<u64> = complete.iter().map(|replica| copies[replica].attributes.size).collect();
        if sizes.len() == 1 && sources.iter().all(|replica| direction.witness[replica] == 0) {
            return sources;
        }
        // A write was interrupted. Like upstream, prefer the largest copy, then the one that witnessed most
        // writes, then the newest.
        let rank = |replica: &usize| {
            let attributes = &copies[*replica].attributes;
            (attributes.size, direction.witness[*replica], attributes.ctime, attributes.ctime_nsec)
        };
        complete.iter().max_by_key(rank).map_or(sources, BrickSet::one)
    }

    /// Chooses the source and sinks, and truncates or extends the sinks to the source's size. Returns `None`
    /// if there are no sinks.
    async fn plan(self) -> Result<Option<DataHealPlan>> {
        let copies = self.job.inspect().await?;
        // A damaged copy can be neither source nor sink.
        ensure(copies.iter().all(|copy| !copy.is_damaged), Errno::AGAIN)?;
        let sources = self.sources(&copies);
        let nearest = self.set.nearest_bricks(sources.intersection(self.set.data_bricks()));
        let source = nearest.iter().next().ok_or(self.job.no_source())?;
        let sinks = self.job.members.difference(sources);
        let mut plan = DataHealPlan { copies, source, sinks, short: BrickSet::NONE };
        if plan.sinks.is_empty() {
            return Ok(None);
        }
        let gfid = self.job.gfid;
        let offset = plan.size(source);
        let resized = sinks.intersection(self.set.data_bricks()).filter(|sink| plan.size(*sink) != offset);
        // Blame a sink before resizing it, or it would look like a source if this heal were interrupted.
        // Blame no other sink: a client that reaches only that brick would blame the source in turn and cause
        // a split-brain.
        plan.short = resized.difference(blamed(&plan.copies, TransactionType::Data));
        if !plan.short.is_empty() {
            // Damage may have made the source longer. The other copies would then lose their signatures.
            let verified = self.set.brick(source).verify(gfid).await;
            verified.map_err(|errno| {
                errno.replace(Errno::IO, Errno::AGAIN).replace(Errno::INPROGRESS, Errno::AGAIN)
            })?;
        }
        self.job.blame_sinks(&mut plan.copies, TransactionType::Data, resized).await?;
        let request =
            |_| Request::FTruncate(FTruncate { gfid, fd: ANONYMOUS_FD, offset, ..FTruncate::default() });
        self.job.check_connections()?;
        let replies = self.set.call(resized, &self.set.healer_caller(), &[], request).await;
        replies.require(resized).map(|()| Some(plan))
    }

    /// Heals a small file's data in a single copy operation, and its metadata too where possible. The caller
    /// holds the lock on the whole file.
    async fn copy_small(self, plan: &DataHealPlan, needs_metadata: &mut bool) -> Result<HealOutcome> {
        let job = self.job;
        let mut copied = self.copy_range(plan, 0, plan.size(plan.source)).await?;
        let mut counters = &[TransactionType::Data][..];
        if *needs_metadata && job.metadata().sources(&plan.copies) == job.members.difference(plan.sinks) {
            let failed = job.metadata().copy(&plan.copies, plan.source, plan.sinks).await;
            copied.failed = copied.failed.union(failed);
            counters = &[TransactionType::Data, TransactionType::Metadata];
            *needs_metadata = false;
        }
        job.set_times(plan.sinks.difference(copied.failed), &plan.copies[plan.source].attributes).await;
        self.flush_sinks(plan, &mut copied).await;
        job.undo_pending(&plan.copies, counters, copied.failed, &Dict::default()).await?;
        copied.outcome()
    }

    /// Copies the missing end of the file to the bricks that are sinks only because their copy is too short,
    /// and removes their blame before writers are let in again. The caller holds the lock on the whole file.
    async fn fill_short(self, plan: &mut DataHealPlan) -> Result<()> {
        let Some(start) = plan.short.iter().map(|sink| plan.size(sink)).min() else { return Ok(()) };
        let length = self.set.self_heal.options.block_bytes;
        let mut copied = CopyResult::default();
        for offset in (start..plan.size(plan.source)).step_by(length as usize) {
            copied.failed = copied.failed.union(self.copy_range(plan, offset, length).await?.failed);
        }
        self.flush_sinks(plan, &mut copied).await;
        copied.outcome()?;
        for accuser in self.job.members.iter() {
            let filled = plan.short.filter(|sink| plan.copies[accuser].blames(*sink, TransactionType::Data));
            self.job.check_connections()?;
            self.set.add_blame(accuser, self.job.gfid, &[TransactionType::Data], -1, filled).await?;
        }
        plan.copies = self.job.inspect().await?;
        Ok(())
    }

    async fn copy_large(self, plan: &DataHealPlan) -> Result<HealOutcome> {
        let receivers = plan.sinks.intersection(self.set.data_bricks());
        let mut offsets =
            (0..plan.size(plan.source)).step_by(self.set.self_heal.options.block_bytes as usize);
        let mut copied = CopyResult::default();
        while !receivers.difference(copied.failed).is_empty() {
            let blocks: Vec<_> =
                offsets.by_ref().take(BLOCKS_PER_FLUSH).map(|offset| self.copy_block(plan, offset)).collect();
            if blocks.is_empty() {
                break;
            }
            for block in self.set.throttled(blocks, BLOCK_WEIGHT).await {
                let CopyResult { bytes, failed } = block?;
                copied = CopyResult { bytes: copied.bytes + bytes, failed: copied.failed.union(failed) };
            }
            self.flush_sinks(plan, &mut copied).await;
        }
        let finish = async {
            let now = self.confirm_source(plan).await?;
            self.job.set_times(plan.sinks.difference(copied.failed), &now[plan.source].attributes).await;
            let counters = [TransactionType::Data];
            let xdata = Dict::default();
            self.job.undo_pending(&plan.copies, &counters, copied.failed, &xdata).await
        };
        self.job.with_lock(self.job.range_lock(0, 0), finish).await?;
        copied.outcome()
    }

    async fn flush_sinks(self, plan: &DataHealPlan, copied: &mut CopyResult) {
        let stable = self.job.flush_copies(FILE, plan.sinks.difference(copied.failed)).await;
        copied.failed = plan.sinks.difference(stable);
    }

    /// Looks up the copies again. Fails with EAGAIN if the source has missed a write since the plan was made.
    async fn confirm_source(self, plan: &DataHealPlan) -> Result<Vec<BrickCopy>> {
        let now = self.job.inspect().await?;
        let blames = |copies: &BrickCopy| copies.pending(plan.source)[TransactionType::Data as usize];
        if now.iter().map(blames).eq(plan.copies.iter().map(blames)) { Ok(now) } else { Err(Errno::AGAIN) }
    }

    async fn copy_block(self, plan: &DataHealPlan, offset: u64) -> Result<CopyResult> {
        let length = self.set.self_heal.options.block_bytes;
        let copy = async {
            self.confirm_source(plan).await?;
            self.copy_range(plan, offset, length).await
        };
        self.job.with_lock(self.job.range_lock(offset, length), copy).await
    }

    /// Copies one range to the sinks on which it differs. The caller holds a lock on the range.
    async fn copy_range(self, plan: &DataHealPlan, offset: u64, length: u64) -> Result<CopyResult> {
        let gfid = self.job.gfid;
        let fd = ANONYMOUS_FD;
        let size = length as u32;
        let mut sinks =
            if length == 0 { BrickSet::NONE } else { plan.sinks.intersection(self.set.data_bricks()) };
        // The plan extended these sinks, so they have a hole at this offset.
        let extended = sinks.filter(|sink| offset >= plan.size(*sink));
        // Even the `full` algorithm compares a sparse file, or it would fill the sinks' holes with zeros.
        if sinks != extended && (self.set.self_heal.options.compares_blocks || plan.is_source_sparse()) {
            let request =
                |_| Request::RChecksum(RChecksum { gfid, fd, offset, size, ..RChecksum::default() });
            let sums = self.set.call(sinks.with(plan.source), &self.set.healer_caller(), &[], request).await;
            let sum = |of: usize| {
                let (_, answer) = sums.successes().find(|(member, _)| *member == of)?;
                Some(answer.body::<Checksum<'_>>().ok()?.strong.into_owned())
            };
            let wanted = sum(plan.source);
            sinks = sinks.filter(|sink| wanted.is_none() || sum(*sink) != wanted);
        }
        if sinks.is_empty() {
            return Ok(CopyResult::default());
        }
        let read = Request::Read(Read { gfid, fd, offset, size, ..Read::default() });
        let answer = self.set.brick(plan.source).call(read).await?;
        let (reply, bytes) = answer.decode::<ReadReply<'_>>()?;
        let bytes = &bytes[..bytes.len().min(reply.size as usize)];
        // Zeros that the source has allocated, as in a preallocated image, are allocated on the sinks too.
        if plan.is_source_sparse() && bytes.iter().all(|byte| *byte == 0) {
            sinks = sinks.difference(extended);
        }
        self.job.check_connections()?;
        let size = bytes.len() as u32;
        let request = |_| Request::Write(Write { gfid, fd, offset, size, ..Write::default() });
        let replies = self.set.call(sinks, &self.set.healer_caller(), bytes, request).await;
        // A full disk may accept only part of the write.
        let is_whole = |answer: &RawReply| answer.decode::<u32>().is_ok_and(|(count, _)| count == size);
        let written: BrickSet =
            replies.successes().filter(|(_, it)| is_whole(it)).map(|(at, _)| at).collect();
        Ok(CopyResult { bytes: u64::from(size) * written.len() as u64, failed: sinks.difference(written) })
    }
}
