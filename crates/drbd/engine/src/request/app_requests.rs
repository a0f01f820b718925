//! [`AppRequests`]: the application requests of one device, from submission to completion.

use std::collections::{BTreeMap, VecDeque};

use units::SectorRange;

use crate::event::{IoFault, IoRequest, IoRequestId, Payload, Tag};
use crate::request::fragment::{IoState, WriteFragment};
use crate::request::remote_read::{PieceState, RemoteRead};
use crate::state::State;
use crate::step::Step;
use crate::time::Instant;

/// An application request that has not started, because the state is transient or I/O is suspended.
#[derive(Debug)]
pub struct QueuedRequest {
    pub request: IoRequestId,
    pub op: IoRequest,
    pub payload: Option<Payload>,
}

/// An application write, discard or zeroing request in flight.
#[derive(Debug)]
pub struct AppWrite {
    pub payload: Option<Payload>,
    /// The number of unfinished fragments, which are the pieces that this application write was split into.
    fragments_left: u32,
    /// At least one fragment failed.
    pub failed: bool,
    /// At least one fragment did not reach the peer.
    pub is_local_only: bool,
}

/// An application read in flight.
#[derive(Debug)]
pub struct AppRead {
    pub request: IoRequestId,
    pub range: SectorRange,
    /// The requests that fetch this read's data from the peer, or `None` if the local disk serves it.
    pub remote: Option<RemoteRead>,
    /// The local disk has failed this read, so it is not asked again if the peer refuses.
    pub has_failed_locally: bool,
    /// When the read was submitted.
    pub started_at: Instant,
}

/// An application flush in flight.
#[derive(Debug)]
pub struct AppFlush {
    /// The application's flush request, or `None` for the engine's own flush before a demotion.
    pub request: Option<IoRequestId>,
    /// The progress of the local flush.
    pub local: IoState,
    /// The epoch that the peer must confirm before the flush completes.
    pub epoch: Option<u32>,
    pub started_at: Instant,
}

/// The application requests of one device that have not completed.
///
/// Invariants: queued requests start in submission order. A write stays in `writes` until it is completed to
/// the application, and its `fragments_left` is the number of its entries in `fragments`.
#[derive(Debug, Default)]
pub struct AppRequests {
    /// Requests that wait for a stable state, for I/O to resume or for the write lease.
    queued: VecDeque<QueuedRequest>,
    writes: BTreeMap<IoRequestId, AppWrite>,
    fragments: BTreeMap<Tag, WriteFragment>,
    /// Fragments that wait until the local disk is usable or gone.
    parked: Vec<Tag>,
    /// Finished writes that may not complete while I/O is suspended or the write lease has expired.
    withheld: Vec<IoRequestId>,
    reads: BTreeMap<Tag, AppRead>,
    flushes: BTreeMap<Tag, AppFlush>,
}

impl AppRequests {
    pub fn enqueue(&mut self, request: QueuedRequest) {
        self.queued.push_back(request);
    }

    /// Puts a read or a flush that had already started back at the head of the queue.
    pub fn requeue(&mut self, request: IoRequestId, op: IoRequest) {
        self.queued.push_front(QueuedRequest { request, op, payload: None });
    }

    /// Takes the oldest queued request if it may start. Only reads may start without `may_write`.
    pub fn next_queued(&mut self, may_write: bool) -> Option<QueuedRequest> {
        let is_read = matches!(self.queued.front()?.op, IoRequest::Read(_));
        if is_read || may_write { self.queued.pop_front() } else { None }
    }

    /// Marks every write in flight as failed. Returns the queued requests, which the caller must fail.
    pub fn fail_all(&mut self) -> VecDeque<QueuedRequest> {
        self.writes.values_mut().for_each(|write| write.failed = true);
        std::mem::take(&mut self.queued)
    }

    /// Registers a write together with all its fragments.
    pub fn begin_write(
        &mut self,
        request: IoRequestId,
        payload: Option<Payload>,
        fragments: impl ExactSizeIterator<Item = (Tag, WriteFragment)>,
    ) {
        let fragments_left = fragments.len() as u32;
        self.fragments.extend(fragments);
        self.writes
            .insert(request, AppWrite { payload, fragments_left, failed: false, is_local_only: false });
    }

    pub fn fragment(&self, tag: Tag) -> Option<&WriteFragment> {
        self.fragments.get(&tag)
    }

    pub fn fragment_mut(&mut self, tag: Tag) -> Option<&mut WriteFragment> {
        self.fragments.get_mut(&tag)
    }

    /// Returns the data of a whole application write, given the `tag` of one of the fragments that it was
    /// split into.
    pub fn payload_of(&self, tag: Tag) -> Option<Payload> {
        self.writes.get(&self.fragments.get(&tag)?.request())?.payload
    }

    /// Removes a finished fragment and adds its result to the application write that it belongs to. Returns
    /// the fragment, and whether it was that write's last one.
    pub fn finish_fragment(&mut self, tag: Tag, state: State) -> Option<(WriteFragment, bool)> {
        let fragment = self.fragments.remove(&tag)?;
        let is_last = self.writes.get_mut(&fragment.request()).is_some_and(|write| {
            write.failed |= !fragment.is_safe(state);
            write.is_local_only |= !fragment.reached_peer();
            write.fragments_left -= 1;
            write.fragments_left == 0
        });
        Some((fragment, is_last))
    }

    /// Marks the replication of every write fragment in flight to the peer as failed, and returns those
    /// fragments.
    pub fn fail_remote_writes(&mut self, freeze: bool) -> Vec<Tag> {
        let mut failed: Vec<Tag> = Vec::new();
        for (&tag, fragment) in self.fragments.iter_mut().filter(|(_, f)| f.is_in_flight_to_peer()) {
            fragment.fail_remote(freeze);
            failed.push(tag);
        }
        failed
    }

    /// Marks the protocol A fragments that waited for the send queue as replicated, and returns them.
    pub fn send_queue_drained(&mut self) -> Vec<Tag> {
        self.fragments.iter_mut().filter_map(|(&tag, f)| f.send_queue_drained().then_some(tag)).collect()
    }

    pub fn park(&mut self, tag: Tag) {
        self.parked.push(tag);
    }

    pub fn take_parked(&mut self) -> Vec<Tag> {
        std::mem::take(&mut self.parked)
    }

    pub fn frozen_fragments(&self) -> Vec<Tag> {
        self.fragments.iter().filter(|(_, fragment)| fragment.is_frozen()).map(|(&tag, _)| tag).collect()
    }

    /// Drops all extent references, because the disk and its activity log are gone.
    pub fn clear_extents(&mut self) {
        self.fragments.values_mut().for_each(WriteFragment::clear_extents);
    }

    /// Returns the ranges of the writes that the peer has not acknowledged.
    pub fn unacked_ranges(&self) -> Vec<SectorRange> {
        self.fragments.values().flat_map(WriteFragment::unacked_ranges).collect()
    }

    /// Makes a write complete with an error, whatever its fragments report.
    pub fn fail_write(&mut self, request: IoRequestId) {
        if let Some(write) = self.writes.get_mut(&request) {
            write.failed = true;
        }
    }

    /// Makes the writes that have missed the peer complete with an error.
    pub fn fail_local_only_writes(&mut self) {
        self.writes.values_mut().for_each(|write| write.failed |= write.is_local_only);
    }

    /// Postpones the completion of a finished application write while I/O is suspended or the write lease has
    /// expired.
    pub fn withhold(&mut self, request: IoRequestId) {
        self.withheld.push(request);
    }

    pub fn take_withheld(&mut self) -> Vec<IoRequestId> {
        std::mem::take(&mut self.withheld)
    }

    pub fn finish_write(&mut self, request: IoRequestId) -> Option<AppWrite> {
        self.writes.remove(&request)
    }

    pub fn begin_read(&mut self, tag: Tag, read: AppRead) {
        self.reads.insert(tag, read);
    }

    pub fn read_range(&self, tag: Tag) -> SectorRange {
        self.reads[&tag].range
    }

    /// Removes a read that went to the local disk.
    pub fn finish_read(&mut self, tag: Tag) -> AppRead {
        self.reads.remove(&tag).expect("a local read is finished once")
    }

    /// Records the peer's reply for one piece of a read. Returns false if no such piece is pending.
    pub fn record_read_reply(&mut self, tag: Tag, sector: u64, bytes: u64, reply: PieceState) -> bool {
        let remote: Option<&mut RemoteRead> = self.reads.get_mut(&tag).and_then(|read| read.remote.as_mut());
        remote.is_some_and(|remote| remote.record_reply(sector, bytes, reply))
    }

    /// Removes and returns an application read that was forwarded to the peer, once the peer has answered all
    /// of its pieces. Returns `None` until then.
    pub fn finish_remote_read(&mut self, tag: Tag) -> Option<AppRead> {
        let is_complete = self.reads.get(&tag)?.remote.as_ref()?.is_complete();
        if is_complete { self.reads.remove(&tag) } else { None }
    }

    /// Removes all reads that were sent to the peer.
    pub fn take_remote_reads(&mut self) -> Vec<AppRead> {
        let remote: Vec<Tag> =
            self.reads.iter().filter(|(_, read)| read.remote.is_some()).map(|(&tag, _)| tag).collect();
        remote.into_iter().filter_map(|tag| self.reads.remove(&tag)).collect()
    }

    pub fn begin_flush(&mut self, tag: Tag, flush: AppFlush) {
        self.flushes.insert(tag, flush);
    }

    pub fn local_flush_done(&mut self, tag: Tag, outcome: Result<(), IoFault>) {
        if let Some(flush) = self.flushes.get_mut(&tag) {
            flush.local = if outcome.is_ok() { IoState::Done } else { IoState::Failed };
        }
    }

    /// Removes and returns an application flush if the local disk is done with it and the peer's confirmation
    /// is not outstanding. `is_settled` tells whether an epoch no longer awaits that confirmation.
    pub fn finish_flush(&mut self, tag: Tag, is_settled: impl FnOnce(u32) -> bool) -> Option<AppFlush> {
        let flush = self.flushes.get(&tag)?;
        let is_done = flush.local != IoState::Pending && flush.epoch.is_none_or(is_settled);
        if is_done { self.flushes.remove(&tag) } else { None }
    }

    pub fn pending_flushes(&self) -> Vec<Tag> {
        self.flushes.keys().copied().collect()
    }

    /// Whether any application request is queued or in flight. The engine's own flush does not count.
    pub fn is_busy(&self) -> bool {
        !self.queued.is_empty() || self.in_flight() != 0 || self.flushes.values().any(|f| f.request.is_some())
    }

    pub fn has_fragments(&self) -> bool {
        !self.fragments.is_empty()
    }

    /// Whether a read or a write is pending on the local disk.
    pub fn is_using_disk(&self) -> bool {
        self.fragments.values().any(|fragment| fragment.awaits_disk_since().is_some())
            || self.reads.values().any(|read| read.remote.is_none())
    }

    /// Returns the number of reads and writes in flight (`ap` in /proc/drbd).
    pub fn in_flight(&self) -> usize {
        self.writes.len() + self.reads.len()
    }

    /// Returns the number of fragments that wait for the peer's acknowledgement.
    pub fn unacked_fragments(&self) -> usize {
        self.fragments.values().filter_map(WriteFragment::awaits_ack_since).count()
    }

    /// Returns the number of reads that wait for the peer.
    pub fn remote_reads(&self) -> usize {
        self.reads.values().filter(|read| read.remote.is_some()).count()
    }

    /// Returns when the oldest unacknowledged write was sent. Fragments are ordered by tag, which is close to
    /// the order of sending.
    pub fn oldest_unacked(&self) -> Option<Instant> {
        self.fragments.values().find_map(WriteFragment::awaits_ack_since)
    }

    /// Returns when the oldest request that is pending on the local disk was submitted.
    pub fn oldest_at_disk(&self) -> Option<Instant> {
        let oldest = [
            self.fragments.values().find_map(WriteFragment::awaits_disk_since),
            self.reads.values().find(|read| read.remote.is_none()).map(|read| read.started_at),
            self.flushes.values().find(|flush| flush.local == IoState::Pending).map(|flush| flush.started_at),
        ];
        oldest.into_iter().flatten().min()
    }

    /// Names a kind of application request that is still outstanding, such as "a flush", or returns `None` if
    /// all have completed.
    pub fn leftovers(&self) -> Option<&'static str> {
        let kinds = [
            (self.has_fragments() || !self.writes.is_empty(), "an application write"),
            (!self.reads.is_empty(), "an application read"),
            (!self.flushes.is_empty(), "a flush"),
            (!self.queued.is_empty() || !self.withheld.is_empty(), "a queued request"),
        ];
        kinds.into_iter().find_map(|(is_left, what)| is_left.then_some(what))
    }

    pub fn fragments(&self) -> impl ExactSizeIterator<Item = &WriteFragment> {
        self.fragments.values()
    }

    /// Returns the number of writes whose fragments are all finished, and whose completion another owner delays.
    pub fn writes_held_elsewhere(&self) -> usize {
        self.writes.values().filter(|write| write.fragments_left == 0).count() - self.withheld.len()
    }

    pub fn check_invariants(&self, step: Step) {
        if !step.affords(self.fragments.len() + self.writes.len()) {
            return;
        }
        let expected = self.writes.values().map(|write| write.fragments_left as usize).sum::<usize>();
        assert_eq!(expected, self.fragments.len(), "the writes miscount their fragments");
        let is_finished = |request| self.writes.get(request).is_some_and(|write| write.fragments_left == 0);
        assert!(self.withheld.iter().all(is_finished), "a withheld write is not finished");
        assert!(self.parked.iter().all(|tag| self.fragments.contains_key(tag)), "a parked fragment is gone");
    }
}
