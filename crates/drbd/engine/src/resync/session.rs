//! [`Resync`]: the state of a running resync.

use std::collections::BTreeMap;
use std::time::Duration;

use drbd_api::admin::DiskOptions;
use drbd_format::names::ConnectionState as C;
use units::SectorRange;

use crate::context::Context;
use crate::event::{Payload, Tag};
use crate::metadata::disk::{BLOCK_SECTORS, Disk};
use crate::metadata::superblock_sync::SuperblockSync;
use crate::request::range_locks::RangeLocks;
use crate::resync::controller::{ResyncController, longest_blocks};
use crate::resync::ending::ResyncEnding;
use crate::resync::progress::Progress;
use crate::resync::retries::Retries;
use crate::resync::savings::Savings;
use crate::resync_after::ResyncActivity;
use crate::step::Step;
use crate::time::Instant;

/// The maximum length of a resync request, 512 KiB.
const REQUEST_BLOCKS_MAX: u64 = 128;

/// The maximum amount of resync data in flight, 8 MiB.
const IN_FLIGHT_SECTORS_MAX: u64 = 16 << 10;

/// How often the target writes its bitmap during a resync.
const BITMAP_INTERVAL: Duration = Duration::from_secs(5);

/// A request for a range of blocks that the sync target has sent or is preparing, and has not finished. Until
/// then, the range is locked against application writes.
#[derive(Debug)]
pub struct ResyncRequest {
    pub range: SectorRange,
    /// The data that the sync source sent in reply to this resync request, once it has arrived.
    pub payload: Option<Payload>,
    /// The tag of the local disk write that stores the sync source's reply. `None` until that write is
    /// submitted.
    pub writing: Option<Tag>,
    /// The source replied that the range holds only zeroes.
    is_zero: bool,
    /// The local read or the digest computation in progress, for checksum-based resync.
    checksum: Option<Tag>,
}

impl ResyncRequest {
    /// Whether the sync source has answered this resync request, either with data or by reporting that the
    /// range holds only zeroes.
    pub fn has_reply(&self) -> bool {
        self.payload.is_some() || self.is_zero
    }
}

/// How a `P_RS_DATA_REPLY` relates to the requests in flight.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DataReply {
    /// The sync source's data matches the pending resync request for this range, and can be written to disk.
    Accepted(SectorRange),
    /// The sync source's data reply has the wrong length or is a duplicate, or this node has no usable disk
    /// to write it to.
    Invalid,
    /// No resync request is in flight for the reply's sector.
    Unknown,
}

/// The target's wait for the source to confirm the application writes that completed during the resync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Drain {
    /// Blocks are still being copied.
    NotBegun,
    /// The newest epoch that was unconfirmed when the last block had been copied, if any.
    Until(Option<u32>),
}

/// The resync of one device. Code outside `resync` can neither start, advance nor end it.
#[derive(Debug, Default)]
pub struct ResyncState {
    pub(super) running: Option<Resync>,
    pub(super) ending: ResyncEnding,
    /// What the devices that depend on this one were last told, if anything.
    pub(super) reported: Option<ResyncActivity>,
}

impl ResyncState {
    pub fn running(&self) -> Option<&Resync> {
        self.running.as_ref()
    }

    /// Starts or ends a pause according to the new connection state.
    pub fn connection_changed(&mut self, now: Instant, conn: C) {
        if let Some(resync) = &mut self.running {
            resync.progress.paused(now, matches!(conn, C::PausedSyncS | C::PausedSyncT));
        }
    }

    /// Whether this node is the source of a resync in which it has told the target to ask again for some block.
    pub fn has_postponed_blocks(&self) -> bool {
        self.running.as_ref().is_some_and(|resync| resync.has_postponed)
    }

    /// Returns the number of finished writes that wait until a repeated resync cannot undo them.
    pub fn held_writes(&self) -> usize {
        self.ending.held_writes()
    }
}

/// A running resync, on the source or the target. Only the target has requests.
///
/// Invariants: the requests do not overlap, and `in_flight_sectors` is their total length. The controller is told
/// of each request once when it is sent and once when it is answered. No request is sent before the bitmap and
/// the Inconsistent state are durable.
#[derive(Debug)]
pub struct Resync {
    savings: Savings,
    progress: Progress,
    /// The number of blocks that could not be resynced (`rs_failed`).
    failed: u64,
    /// On the sync target: the blocks that the source cannot read now.
    pub(super) retries: Retries,
    /// On the sync source: the target was told to ask again for some block.
    pub(super) has_postponed: bool,
    /// On the sync source: the target has reported the end of the resync. Its last acknowledgements may still
    /// follow on the meta socket.
    target_is_done: bool,
    /// Target: the bitmap write that precedes the first request.
    preparing: Option<Tag>,
    /// On the sync target: the superblock version that must be durable before the first request. It is set
    /// once the initial bitmap write has completed.
    ready_at: Option<u64>,
    /// Target: the next bitmap bit to examine.
    position: u64,
    /// On the sync target: the unfinished resync requests, keyed by their first sector.
    in_flight: BTreeMap<u64, ResyncRequest>,
    in_flight_sectors: u64,
    controller: ResyncController,
    bitmap_written: Instant,
    drain: Drain,
    /// On the sync target: the tag of the final flush and bitmap write, which make the finished resync
    /// durable.
    ending: Option<Tag>,
}

impl Resync {
    /// Starts a resync of `total` blocks.
    pub fn new(now: Instant, total: u64, savings: Savings) -> Self {
        Self {
            savings,
            progress: Progress::new(now, total),
            failed: 0,
            retries: Retries::default(),
            has_postponed: false,
            target_is_done: false,
            preparing: None,
            ready_at: None,
            position: 0,
            in_flight: BTreeMap::new(),
            in_flight_sectors: 0,
            controller: ResyncController::new(now),
            bitmap_written: now,
            drain: Drain::NotBegun,
            ending: None,
        }
    }

    pub fn savings(&self) -> Savings {
        self.savings
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    pub fn controller(&self) -> &ResyncController {
        &self.controller
    }

    /// Samples the progress, with `left` blocks still out of sync.
    pub fn record_progress(&mut self, now: Instant, left: u64) {
        self.progress.mark(now, left);
    }

    /// Counts `range` as in sync because of equal checksums.
    pub fn record_equal_checksum(&mut self, range: SectorRange) {
        self.savings.checksums = true;
        self.savings.equal += range.count / BLOCK_SECTORS;
    }

    /// Counts `range` as failed. The resync skips it, and the target stays Inconsistent (`drbd_rs_failed_io`).
    pub fn record_failure(&mut self, range: SectorRange) {
        self.failed += range.count.div_ceil(BLOCK_SECTORS);
    }

    /// Target: schedules the requests for a range that the source cannot read now. Counts the range as failed if too
    /// many wait already.
    pub fn ask_again(&mut self, range: SectorRange) {
        if self.retries.refused(range) {
            self.position = self.position.min(range.start / BLOCK_SECTORS);
        } else {
            self.record_failure(range);
        }
    }

    pub fn failed_blocks(&self) -> u64 {
        self.failed
    }

    /// On the sync target: holds back the first resync request until the bitmap write with the tag `job` has
    /// completed.
    pub fn await_initial_bitmap(&mut self, job: Option<Tag>) {
        self.preparing = job;
    }

    /// On the sync target: records that the initial bitmap write `job` has completed. The first resync
    /// request then waits until superblock `version` is durable. Any other job is ignored.
    pub fn initial_bitmap_written(&mut self, job: Tag, version: u64) {
        if self.preparing == Some(job) {
            self.ready_at = Some(version);
        }
    }

    /// On the sync target: whether the bitmap write that must precede the first resync request has completed.
    pub fn is_prepared(&self) -> bool {
        self.ready_at.is_some()
    }

    /// On the sync target: whether requests may be sent, because the initial bitmap and superblock are
    /// durable and the resync is not ending.
    pub fn may_request(&self, sync: &SuperblockSync) -> bool {
        self.ready_at.is_some_and(|version| sync.is_durable(version)) && self.ending.is_none()
    }

    /// On the sync target: lets the resync rate controller recompute how much may be requested in the next
    /// interval.
    pub fn step_controller(&mut self, now: Instant, options: &DiskOptions, buffers: u32, throttled: bool) {
        self.controller.step(now, options, buffers, throttled);
    }

    /// On the sync target: picks the next out-of-sync ranges, as many as the rate and the in-flight limit
    /// allow, and locks each in `gate` against application writes. The caller must request them from the
    /// source. `packet_bytes_max` limits the length of a range.
    pub fn next_requests(
        &mut self,
        now: Instant,
        disk: &Disk,
        size_sectors: u64,
        packet_bytes_max: u32,
        gate: &mut RangeLocks<Tag>,
    ) -> Vec<SectorRange> {
        self.retries.begin_round_if_due(now);
        if self.retries.postpones_all(disk.bitmap.count()) {
            return Vec::new();
        }
        let mut allowed = self.controller.allowance(now, &disk.options);
        let mut wrapped = false;
        let mut ranges: Vec<SectorRange> = Vec::new();
        while self.in_flight_sectors < IN_FLIGHT_SECTORS_MAX && allowed >= BLOCK_SECTORS {
            let Some(first) = disk.bitmap.next_set(self.position) else {
                if wrapped || !self.in_flight.is_empty() {
                    break;
                }
                wrapped = true;
                self.position = 0;
                continue;
            };
            if self.retries.is_postponed(first) {
                self.position = first + 1;
                continue;
            }
            // A thin request always covers a whole discard granule, even beyond the allowance.
            let longest = REQUEST_BLOCKS_MAX
                .min(longest_blocks(allowed, &disk.options))
                .max(self.savings.thin_blocks)
                .min(u64::from(packet_bytes_max) / 512 / BLOCK_SECTORS)
                .min(self.savings.longest(first));
            let mut end = first + 1;
            let joins = |block: u64| {
                disk.bitmap.is_set(block) && !self.retries.contains(block) && !self.retries.contains(first)
            };
            while end < disk.bitmap.bits() && end - first < longest && joins(end) {
                end += 1;
            }
            self.position = end;
            let start = first * BLOCK_SECTORS;
            let range = SectorRange::new(start, (end * BLOCK_SECTORS).min(size_sectors) - start);
            if self.in_flight.values().any(|request| request.range.overlaps(range)) || !gate.try_lock(range) {
                continue;
            }
            self.in_flight.insert(
                start,
                ResyncRequest { range, payload: None, writing: None, is_zero: false, checksum: None },
            );
            self.retries.requested(first);
            self.in_flight_sectors += range.count;
            self.controller.record_request(range.count);
            allowed = allowed.saturating_sub(range.count);
            ranges.push(range);
        }
        ranges
    }

    /// On the sync target: returns true once per [`BITMAP_INTERVAL`]. The caller should then write the bitmap
    /// to disk, to save the resync's progress.
    pub fn take_bitmap_write_due(&mut self, now: Instant) -> bool {
        let is_due = now.since(self.bitmap_written) >= BITMAP_INTERVAL;
        if is_due {
            self.bitmap_written = now;
        }
        is_due
    }

    /// Returns the number of requests that the source has not answered.
    pub fn pending_requests(&self) -> usize {
        self.in_flight.values().filter(|request| !request.has_reply()).count()
    }

    /// Records `tag` as the local read or digest computation that the checksum request at `sector` waits for.
    pub fn await_checksum(&mut self, sector: u64, tag: Tag) {
        if let Some(request) = self.in_flight.get_mut(&sector) {
            request.checksum = Some(tag);
        }
    }

    /// Whether `tag` is the local read or digest computation that the checksum request at `sector` waits for.
    /// It is not if it belongs to an aborted resync.
    pub fn awaits_checksum(&self, sector: u64, tag: Tag) -> bool {
        self.in_flight.get(&sector).is_some_and(|request| request.checksum == Some(tag))
    }

    /// Returns the unanswered request at `sector`, if it has the length `bytes`.
    fn pending(&mut self, sector: u64, bytes: u32) -> Option<&mut ResyncRequest> {
        self.in_flight.get_mut(&sector).filter(|r| !r.has_reply() && r.range.bytes() == u64::from(bytes))
    }

    fn remove(&mut self, sector: u64) -> Option<ResyncRequest> {
        let request = self.in_flight.remove(&sector)?;
        self.in_flight_sectors -= request.range.count;
        Some(request)
    }

    /// Stores the data that the source has sent for the resync request at `sector`, unless the reply is
    /// unexpected or there is no usable disk.
    pub fn data_received(
        &mut self,
        sector: u64,
        payload: Payload,
        bytes: u32,
        has_usable_disk: bool,
    ) -> DataReply {
        if !self.in_flight.contains_key(&sector) {
            return DataReply::Unknown;
        }
        let Some(request) = self.pending(sector, bytes).filter(|_| has_usable_disk) else {
            return DataReply::Invalid;
        };
        request.payload = Some(payload);
        let range = request.range;
        self.controller.record_reply(range.count);
        DataReply::Accepted(range)
    }

    /// Records that a pending request was answered with zeroes, and returns its range.
    pub fn zeroes_received(&mut self, sector: u64, bytes: u32) -> Option<SectorRange> {
        let request = self.pending(sector, bytes)?;
        request.is_zero = true;
        let range = request.range;
        self.controller.record_reply(range.count);
        Some(range)
    }

    /// Removes a pending request whose checksum matched, and returns its range.
    pub fn in_sync_received(&mut self, sector: u64, bytes: u32) -> Option<SectorRange> {
        self.pending(sector, bytes)?;
        self.refusal_received(sector)
    }

    /// Removes a pending request for which no data will arrive, and returns its range.
    pub fn refusal_received(&mut self, sector: u64) -> Option<SectorRange> {
        self.in_flight.get(&sector).filter(|request| !request.has_reply())?;
        let range = self.remove(sector)?.range;
        self.controller.record_reply(range.count);
        Some(range)
    }

    /// Allocates the disk write for the answered request at `sector`. Returns its tag and the request.
    pub fn begin_write(&mut self, ctx: &mut Context, sector: u64) -> Option<(Tag, &ResyncRequest)> {
        let request = self.in_flight.get_mut(&sector).filter(|r| r.has_reply())?;
        let tag = ctx.tag();
        request.writing = Some(tag);
        Some((tag, request))
    }

    /// Removes and returns the resync request at `sector` once its data has been written. Returns `None`
    /// unless `tag` identifies that request's disk write.
    pub fn finish_write(&mut self, sector: u64, tag: Tag) -> Option<ResyncRequest> {
        self.in_flight.get(&sector).filter(|request| request.writing == Some(tag))?;
        self.remove(sector)
    }

    /// Whether the resync may begin to finish: no request is in flight, and all `left` blocks that are still
    /// out of sync have failed. False once it is finishing.
    pub fn has_copied_all(&self, left: u64) -> bool {
        self.ending.is_none() && self.in_flight.is_empty() && left <= self.failed
    }

    /// Source: records that the target has reported the end of the resync.
    pub fn target_reported_end(&mut self) {
        self.target_is_done = true;
    }

    /// Source: records that the target has ended the resync without the `left` blocks that are still out of sync.
    pub fn target_gave_up(&mut self, left: u64) {
        self.failed = left.max(1);
    }

    /// Source: whether the target has reported the end of the resync.
    pub fn has_target_finished(&self) -> bool {
        self.target_is_done
    }

    /// Target: records that all blocks are copied, and that the resync may end once `epoch` is confirmed.
    pub fn begin_drain(&mut self, epoch: Option<u32>) {
        self.drain = Drain::Until(epoch);
    }

    /// Target: whether [`begin_drain`](Self::begin_drain) was called.
    pub fn is_draining(&self) -> bool {
        self.drain != Drain::NotBegun
    }

    /// Target: whether the source has confirmed the writes that completed during the resync. `is_settled`
    /// tells whether an epoch no longer awaits that confirmation.
    pub fn is_drained(&self, is_settled: impl FnOnce(u32) -> bool) -> bool {
        matches!(self.drain, Drain::Until(epoch) if epoch.is_none_or(is_settled))
    }

    /// On the sync source: whether the target has yet to report the end of the resync. A failed resync does
    /// not wait for that.
    pub fn awaits_target(&self) -> bool {
        self.failed == 0 && !self.target_is_done
    }

    /// On the sync target: records `job` as the metadata job that makes the resync's data and bitmap durable,
    /// and that the end of the resync waits for.
    pub fn await_end(&mut self, job: Option<Tag>) {
        self.ending = job;
    }

    /// On the sync target: records that the metadata job `job` has completed. Returns true if it is the final
    /// bitmap write that the end of the resync waits for.
    pub fn end_written(&mut self, job: Tag) -> bool {
        self.ending.take_if(|awaited| *awaited == job).is_some()
    }

    /// Ends the resync early, and returns its unfinished requests in sector order.
    pub fn abort(self) -> impl Iterator<Item = ResyncRequest> {
        self.in_flight.into_values()
    }

    /// Returns the number of ranges that the resync has locked in the resync gate.
    pub fn gate_entries(&self) -> usize {
        self.in_flight.len()
    }

    pub fn check_invariants(&self, step: Step) {
        assert!(
            self.in_flight.is_empty() || self.is_prepared(),
            "a block was requested before the bitmap was durable"
        );
        if !step.affords(self.in_flight.len()) {
            return;
        }
        let mut free_from = 0;
        let mut total = 0;
        let mut unanswered = 0;
        for request in self.in_flight.values() {
            assert!(free_from <= request.range.start, "two resync requests overlap");
            assert!(
                request.writing.is_none() || request.has_reply(),
                "a resync block is written before it has arrived"
            );
            free_from = request.range.end();
            total += request.range.count;
            unanswered += if request.has_reply() { 0 } else { request.range.count as i64 };
        }
        assert_eq!(self.in_flight_sectors, total, "the resync miscounts its sectors in flight");
        assert_eq!(
            self.controller.unanswered_sectors(),
            unanswered,
            "the controller has missed a request or a reply"
        );
    }
}
