//! [`Verify`] and [`VerifyRange`]: the state of a running online verify, and the range of the next one.

use std::collections::BTreeMap;

use drbd_api::admin::DiskOptions;
use units::SectorRange;

use crate::context::Context;
use crate::event::{Payload, Tag};
use crate::metadata::disk::BLOCK_SECTORS;
use crate::request::range_locks::RangeLocks;
use crate::resync::controller::ResyncController;
use crate::resync::progress::Progress;
use crate::time::Instant;

/// The maximum number of sectors that an online verify has under comparison at a time, which is 8 MiB.
const IN_FLIGHT_SECTORS_MAX: u64 = 16 << 10;

/// The source takes no further digests while it compares this many blocks. Each digest is a few bytes, so one read of
/// the socket could otherwise start thousands of disk reads, and delay the answer to a ping.
const COMPARISONS_MAX: usize = 128;

/// The online verify of one device. Code outside `verify` can neither start, advance nor end it.
#[derive(Debug)]
pub struct VerifyState {
    pub(super) running: Option<Verify>,
    pub(super) range: VerifyRange,
}

impl VerifyState {
    pub const IDLE: Self = Self { running: None, range: VerifyRange::WHOLE_DEVICE };

    pub fn running(&self) -> Option<&Verify> {
        self.running.as_ref()
    }
}

/// The part of the device that a verify started on this node covers. It outlives the verify, so that an
/// interrupted one can be continued.
#[derive(Debug)]
pub struct VerifyRange {
    /// The sector at which the online verify starts (`ov_start_sector`).
    start: u64,
    /// The sector before which the verify stops (`ov_stop_sector`).
    stop: u64,
    /// The command has named no start.
    is_continued: bool,
}

impl VerifyRange {
    pub const WHOLE_DEVICE: Self = Self { start: 0, stop: u64::MAX, is_continued: false };

    /// Applies the arguments of a `verify` command. Without `start`, the last verify is continued.
    pub fn request(&mut self, start: Option<u64>, stop: Option<u64>) {
        self.start = start.unwrap_or(self.start) / BLOCK_SECTORS * BLOCK_SECTORS;
        self.stop = stop.unwrap_or(u64::MAX);
        self.is_continued = start.is_none();
    }

    /// The number of sectors that the verify leaves out although its command has named no start.
    pub fn skipped_sectors(&self) -> u64 {
        if self.is_continued { self.start } else { 0 }
    }

    pub fn start(&self) -> u64 {
        self.start
    }

    /// Returns the sector at which the source stops. `may_stop` tells whether the peer supports a stop sector.
    pub fn end(&self, size_sectors: u64, may_stop: bool) -> u64 {
        if may_stop { self.stop.min(size_sectors) } else { size_sectors }
    }

    /// Makes the next online verify continue where `verify` stopped, or start at sector 0 if that covered all
    /// of the device's `blocks`. Returns the sector that an incomplete verify has reached.
    pub fn continue_after(&mut self, verify: &Verify, blocks: u64) -> Option<u64> {
        let counted = (blocks - verify.left.min(blocks)) * BLOCK_SECTORS;
        let reached = verify.requests.keys().next().map_or(counted, |&first| first.min(counted));
        let reached = (verify.left != 0).then_some(reached);
        self.start = reached.unwrap_or(0);
        reached
    }
}

/// A block whose digest the source has requested.
#[derive(Debug)]
struct VerifyRequest {
    range: SectorRange,
    /// The verify target's digest of the block, once it has arrived at the verify source.
    digest: Option<Payload>,
    /// The tag of this block's local read or digest comparison in progress. Completions with another tag come
    /// from an aborted verify and are ignored.
    step: Option<Tag>,
}

/// The progress of the ping that the source sends at the end of an online verify. The ping ensures that the
/// target has all results before the new state arrives on the data socket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Ending {
    NotYet,
    /// The online verify has compared all blocks, and must now ping the peer. An earlier ping will not do,
    /// because its answer does not prove that the last results have arrived.
    Due,
    Pinged,
}

/// What the source must do to end a verify.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum EndStep {
    Wait,
    Ping,
    Finish,
}

/// The locks and buffers that an online verify still holds when it ends, for the caller to release.
#[derive(Debug)]
pub struct VerifyRemains {
    /// The ranges that the verify still had locked in the resync gate.
    pub gates: Vec<SectorRange>,
    /// Identifies the online verify request that was still waiting for overlapping application writes, if
    /// there was one.
    pub waiter: Option<Tag>,
    /// The first sector of each block that the verify source had requested. Any range lock request that still
    /// waits for one of them must be withdrawn.
    pub requested: Vec<u64>,
    pub digests: Vec<Payload>,
}

/// A running online verify, on the source or the target.
///
/// Invariant: it holds locks in the resync gate, which keeps application writes out, for exactly the blocks
/// that await a digest, a comparison or a result. A block is recorded only after its lock was acquired, so
/// that an unsolicited packet cannot release a lock that is not held.
#[derive(Debug)]
pub struct Verify {
    progress: Progress,
    /// The number of blocks still to compare (`ov_left`).
    left: u64,
    /// This online verify has not sent or received a request yet.
    is_fresh: bool,
    /// The latest run of differing blocks, which has not been logged yet.
    differs: Option<SectorRange>,
    /// On the source of an online verify: the first sector of the next block to request.
    position: u64,
    /// Source: the blocks in flight, by their first sector.
    requests: BTreeMap<u64, VerifyRequest>,
    /// The number of `requests` that have a step.
    comparisons: usize,
    /// On the source of an online verify: the next block to request, while it waits for overlapping
    /// application writes to finish.
    waiting: Option<(Tag, SectorRange)>,
    controller: ResyncController,
    ending: Ending,
    /// On the verify target: the blocks whose request this node has answered with a digest, by first sector.
    /// A block stays here until the source reports the result of its comparison.
    answered: BTreeMap<u64, SectorRange>,
}

impl Verify {
    /// Starts a verify at sector `from` of a device that has `blocks` blocks.
    pub fn new(now: Instant, from: u64, blocks: u64) -> Self {
        let total = blocks - from / BLOCK_SECTORS;
        Self {
            progress: Progress::new(now, total),
            left: total,
            is_fresh: true,
            differs: None,
            position: from,
            requests: BTreeMap::new(),
            comparisons: 0,
            waiting: None,
            controller: ResyncController::new(now),
            ending: Ending::NotYet,
            answered: BTreeMap::new(),
        }
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    pub fn controller(&self) -> &ResyncController {
        &self.controller
    }

    pub fn blocks_left(&self) -> u64 {
        self.left
    }

    /// On the source of an online verify: returns the number of blocks that were requested from the peer and
    /// whose result has not been sent yet.
    pub fn pending_requests(&self) -> usize {
        self.requests.len()
    }

    /// On the source: whether further digests should wait for the local disk.
    pub fn is_busy(&self) -> bool {
        self.comparisons >= COMPARISONS_MAX
    }

    /// On the target of an online verify: returns the number of blocks whose digest was sent and whose
    /// comparison result has not arrived.
    pub fn pending_results(&self) -> usize {
        self.answered.len()
    }

    /// Counts one block of the online verify as compared, and updates the progress statistics.
    pub fn count_compared(&mut self, now: Instant) {
        self.left = self.left.saturating_sub(1);
        self.progress.mark(now, self.left);
    }

    /// Merges adjacent differing blocks into a run. Returns the previous run if this result has ended it.
    pub fn record_result(&mut self, range: SectorRange, is_equal: bool) -> Option<SectorRange> {
        if let Some(run) = self.differs.filter(|run| !is_equal && run.end() == range.start) {
            self.differs = Some(SectorRange::new(run.start, run.count + range.count));
            return None;
        }
        std::mem::replace(&mut self.differs, (!is_equal).then_some(range))
    }

    /// Takes the latest run of adjacent blocks that the online verify found to differ, if it has not been
    /// logged yet.
    pub fn take_differing_run(&mut self) -> Option<SectorRange> {
        self.differs.take()
    }

    /// On the verify source: whether all blocks are compared, so that only the closing ping exchange remains.
    pub fn is_ending(&self) -> bool {
        self.ending != Ending::NotYet
    }

    /// On the verify source: whether only the rate limit holds back the next request, because the verify is
    /// not ending and no block waits at the resync gate.
    pub fn awaits_timer(&self) -> bool {
        !self.is_ending() && self.waiting.is_none()
    }

    /// On the verify source: lets the rate controller recompute how much may be requested in the next
    /// interval.
    pub fn step_controller(&mut self, now: Instant, options: &DiskOptions, buffers: u32, throttled: bool) {
        self.controller.step(now, options, buffers, throttled);
    }

    /// On the verify source: locks the next blocks before sector `end` in the resync gate, as many as the
    /// rate and the in-flight limit allow, and returns them. Stops at the first block that has to wait for
    /// the lock.
    pub fn next_blocks(
        &mut self,
        ctx: &mut Context,
        options: &DiskOptions,
        end: u64,
        size_sectors: u64,
        gate: &mut RangeLocks<Tag>,
    ) -> Vec<SectorRange> {
        let mut allowed = self.controller.allowance(ctx.now, options);
        let mut ranges: Vec<SectorRange> = Vec::new();
        while allowed >= BLOCK_SECTORS
            && self.waiting.is_none()
            && (self.position < end || self.is_fresh)
            && self.requests.len() as u64 * BLOCK_SECTORS < IN_FLIGHT_SECTORS_MAX
        {
            let range = SectorRange::new(self.position, BLOCK_SECTORS.min(size_sectors - self.position));
            self.is_fresh = false;
            self.position += BLOCK_SECTORS;
            self.controller.record_request(range.count);
            allowed -= BLOCK_SECTORS;
            let tag = ctx.tag();
            if gate.lock(range, tag).is_some() {
                ranges.push(range);
            } else {
                self.waiting = Some((tag, range));
            }
        }
        ranges
    }

    /// On the verify source: records that the request `tag` has acquired the resync gate. Returns its block,
    /// or `None` if it is not the request that was waiting.
    pub fn gate_acquired(&mut self, tag: Tag) -> Option<SectorRange> {
        self.waiting.take_if(|(waiting, _)| *waiting == tag).map(|(_, range)| range)
    }

    /// On the verify source: registers the request for a block that is locked in the resync gate.
    pub fn request_sent(&mut self, range: SectorRange) {
        self.requests.insert(range.start, VerifyRequest { range, digest: None, step: None });
    }

    /// Source: attaches the target's digest to its request, and returns the range. Returns `None` if no such
    /// request is pending.
    pub fn digest_received(&mut self, sector: u64, bytes: u32, digest: Payload) -> Option<SectorRange> {
        let request = self.requests.get_mut(&sector)?;
        if request.digest.is_some() || request.range.bytes() != u64::from(bytes) {
            return None;
        }
        request.digest = Some(digest);
        self.controller.record_reply(request.range.count);
        Some(request.range)
    }

    /// Source: removes a pending request that the target could not serve, and returns its range.
    pub fn refusal_received(&mut self, sector: u64) -> Option<SectorRange> {
        self.requests.get(&sector).filter(|request| request.digest.is_none())?;
        let range = self.remove_request(sector)?.range;
        self.controller.record_reply(range.count);
        Some(range)
    }

    /// On the verify source: allocates a tag for the local read of the requested block at `sector`. Returns
    /// the tag and the block's range.
    pub fn begin_read(&mut self, ctx: &mut Context, sector: u64) -> Option<(Tag, SectorRange)> {
        let request = self.requests.get_mut(&sector)?;
        let tag = ctx.tag();
        self.comparisons += usize::from(request.step.replace(tag).is_none());
        Some((tag, request.range))
    }

    /// On the verify source: records that the local read of the block at `sector` is done and that its
    /// comparison starts, and returns the target's digest. `read` and `comparison` are the operations' tags.
    /// Returns `None` if the read belongs to an aborted verify.
    pub fn begin_comparison(&mut self, sector: u64, read: Tag, comparison: Tag) -> Option<Payload> {
        let request = self.requests.get_mut(&sector).filter(|r| r.step == Some(read))?;
        request.step = Some(comparison);
        request.digest.take()
    }

    /// On the verify source: whether `tag` is the local read or comparison that the block at `sector` waits
    /// for.
    pub fn awaits_step(&self, sector: u64, tag: Tag) -> bool {
        self.requests.get(&sector).is_some_and(|request| request.step == Some(tag))
    }

    /// On the verify source: removes a request whose result was sent. The caller must release its range in
    /// the resync gate.
    pub fn result_sent(&mut self, sector: u64) {
        self.remove_request(sector);
    }

    fn remove_request(&mut self, sector: u64) -> Option<VerifyRequest> {
        self.requests
            .remove(&sector)
            .inspect(|request| self.comparisons -= usize::from(request.step.is_some()))
    }

    /// On the verify source: returns whether to wait, to send the closing ping, or to finish. The ping is
    /// sent once all blocks before sector `end` are compared, and the verify finishes when it is answered.
    pub fn poll_end(&mut self, end: u64, is_ping_pending: bool) -> EndStep {
        let is_idle = self.requests.is_empty() && self.waiting.is_none();
        if self.ending == Ending::NotYet && !self.is_fresh && self.position >= end && is_idle {
            self.ending = Ending::Due;
        }
        match self.ending {
            Ending::Due if !is_ping_pending => {
                self.ending = Ending::Pinged;
                EndStep::Ping
            }
            Ending::Pinged if !is_ping_pending => EndStep::Finish,
            _ => EndStep::Wait,
        }
    }

    /// On the target of an online verify: if this is the source's first request, restarts the verify at its
    /// sector, `start`. `blocks` is the device's size. Returns whether it restarted.
    pub fn adopt_start(&mut self, now: Instant, start: u64, blocks: u64) -> bool {
        let is_first = self.is_fresh && self.answered.is_empty() && start / BLOCK_SECTORS < blocks;
        if is_first {
            *self = Self { is_fresh: false, ..Self::new(now, start, blocks) };
        }
        is_first
    }

    /// On the verify target: records that the digest of `range` was sent. The range stays locked in the
    /// resync gate until the source reports the result.
    pub fn digest_sent(&mut self, range: SectorRange) {
        self.answered.insert(range.start, range);
    }

    /// On the verify target: removes and returns the range at `sector` whose result has arrived. The caller
    /// must release it in the resync gate.
    pub fn result_received(&mut self, sector: u64) -> Option<SectorRange> {
        self.answered.remove(&sector)
    }

    pub fn into_remains(self) -> VerifyRemains {
        VerifyRemains {
            gates: self
                .requests
                .values()
                .map(|request| request.range)
                .chain(self.answered.into_values())
                .collect(),
            waiter: self.waiting.map(|(tag, _)| tag),
            requested: self.requests.keys().copied().collect(),
            digests: self.requests.values().filter_map(|request| request.digest).collect(),
        }
    }

    /// Returns the number of blocks for which the verify holds or waits for the resync gate.
    pub fn gate_entries(&self) -> usize {
        self.requests.len() + self.answered.len() + usize::from(self.waiting.is_some())
    }
}
