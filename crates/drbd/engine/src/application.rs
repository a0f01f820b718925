//! Application I/O, from submission through the local disk and the peer to completion. Upstream: drbd_req.c.
//!
//! A write passes three stages before it starts: the resync gate, the activity log, and the range lock on the
//! disk.

use drbd_api::admin::ReplicationProtocol;
use drbd_format::activity_log::EXTENT_SECTORS;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{Agreed, BlockAck, Packet};
use units::SectorRange;

use crate::device::{
    AppRead, AppWrite, DiskOpKind, FrontFlush, IoState, LockOwner, QueuedRequest, WriteFragment, WriteKind,
};
use crate::event::{Action, IoFault, IoRequest, IoRequestId, Payload, RequestError, Slice, Tag};
use crate::peer_io::ID_SYNCER;
use crate::replication::WritePackets;
use crate::resource::{DurableWaiter, OnDurable, Resource};
use crate::suspension::SuspendedIoPolicy;
use crate::transfer_log::SentWrite;

/// Returns the activity log extents that `range` touches.
pub(crate) fn extents_of(range: SectorRange) -> Vec<u32> {
    let extent = |sector: u64| (sector / EXTENT_SECTORS) as u32;
    (extent(range.start)..=extent(range.end() - 1)).collect()
}

/// Whether `inner` is non-empty and lies within `outer`.
pub(crate) fn encloses(outer: SectorRange, inner: SectorRange) -> bool {
    let end = inner.start.checked_add(inner.count);
    inner.count != 0 && inner.start >= outer.start && end.is_some_and(|end| end <= outer.end())
}

impl WriteFragment {
    /// Records the peer's acknowledgement of `range`. Returns false if no such acknowledgement was expected.
    pub(crate) fn record_ack(&mut self, range: SectorRange) -> bool {
        let answered = self.acked.iter().map(|other| other.count).sum::<u64>();
        let is_due = match self.acks_left {
            // With protocol B, a NegAck for a failed disk write can follow the RecvAck.
            0 => true,
            1 => answered + range.count == self.range.count,
            _ => answered + range.count < self.range.count,
        };
        let is_new = self.acks_left == 0 || !self.acked.iter().any(|other| other.overlaps(range));
        if !(is_due && is_new && encloses(self.range, range)) {
            return false;
        }
        self.acks_left = self.acks_left.saturating_sub(1);
        if self.acks_left == 0 {
            self.remote = if self.has_neg_ack { IoState::Failed } else { IoState::Done };
        } else {
            self.acked.push(range);
        }
        true
    }
}

/// Splits a range at extent boundaries, so that a long discard never needs more activity log slots than
/// exist.
fn split_at_extents(range: SectorRange) -> impl Iterator<Item = SectorRange> {
    let mut start = range.start;
    std::iter::from_fn(move || {
        (start < range.end()).then(|| {
            let border = (start / EXTENT_SECTORS + 1) * EXTENT_SECTORS;
            let piece = SectorRange::new(start, border.min(range.end()) - start);
            start = piece.end();
            piece
        })
    })
}

impl Resource {
    pub(crate) fn submit(
        &mut self,
        volume: u16,
        request: IoRequestId,
        op: IoRequest,
        payload: Option<Payload>,
    ) {
        if self.io_policy == SuspendedIoPolicy::Failed {
            return self.fail_request(volume, request, payload, RequestError::Io);
        }
        match self.devices.get_mut(&volume).filter(|device| device.state.role == Role::Primary) {
            Some(device) => device.queued.push_back(QueuedRequest { request, op, payload }),
            None => self.fail_request(volume, request, payload, RequestError::NotPrimary),
        }
    }

    /// Starts the queued requests, unless the state is transient, I/O is suspended or the write lease has
    /// expired.
    pub(crate) fn start_queued_requests(&mut self, volume: u16) {
        let permitted = self.lease.allows(self.turn.now);
        let waits = self.suspended.any() || self.is_detaching(volume);
        while let Some(device) = self.devices.get_mut(&volume) {
            if !device.is_stable() || waits {
                return;
            }
            // Reads need no write lease.
            let next = device.queued.front().map(|h| matches!(h.op, IoRequest::Read(_)) || permitted);
            let Some(held) = next.and_then(|may| if may { device.queued.pop_front() } else { None }) else {
                return;
            };
            self.begin_request(volume, held);
        }
    }

    fn begin_request(&mut self, volume: u16, QueuedRequest { request, op, payload }: QueuedRequest) {
        let range = match op {
            IoRequest::Flush => None,
            IoRequest::Read(range)
            | IoRequest::Write { range, .. }
            | IoRequest::Discard(range)
            | IoRequest::WriteZeroes { range, .. } => Some(range),
        };
        // The request may have been submitted before the device shrank.
        let size = self.devices.get(&volume).map_or(0, |d| d.size_sectors);
        if range.is_some_and(|range| range.end() > size) {
            return self.fail_request(volume, request, payload, RequestError::Io);
        }
        match op {
            IoRequest::Read(range) => self.begin_read(volume, request, range),
            IoRequest::Write { range, fua } => {
                self.begin_write(volume, request, payload, WriteKind::Write { fua }, [range].into_iter());
            }
            IoRequest::Flush => self.begin_flush(volume, Some(request)),
            IoRequest::Discard(range) => {
                self.begin_write(volume, request, None, WriteKind::Discard, split_at_extents(range));
            }
            IoRequest::WriteZeroes { range, may_unmap } => {
                self.begin_write(
                    volume,
                    request,
                    None,
                    WriteKind::Zeroes { may_unmap },
                    split_at_extents(range),
                );
            }
        }
    }

    pub(crate) fn fail_request(
        &mut self,
        volume: u16,
        request: IoRequestId,
        payload: Option<Payload>,
        fault: RequestError,
    ) {
        self.turn.out.push(Action::Complete { volume, request, outcome: Err(fault) });
        if let Some(payload) = payload {
            self.turn.out.push(Action::Release { payload });
        }
    }

    pub(crate) fn begin_read(&mut self, volume: u16, request: IoRequestId, range: SectorRange) {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let state = device.state;
        let can_read_locally = match &device.disk {
            Some(_) if state.disk == D::UpToDate => true,
            // An Inconsistent disk still holds current data where its bitmap is clear.
            Some(disk) if state.disk == D::Inconsistent && state.conn.is_connected() => {
                !disk.bitmap.any_set(range)
            }
            _ => false,
        };
        let can_read_remotely = link.is_open() && state.conn.is_connected() && state.pdsk == D::UpToDate;
        if !can_read_locally && !can_read_remotely && self.suspended.any() {
            // The read was in flight when the last UpToDate disk was lost. Retry it when I/O resumes.
            device.queued.push_front(QueuedRequest { request, op: IoRequest::Read(range), payload: None });
            return;
        }
        if !can_read_locally && !can_read_remotely {
            self.fail_request(volume, request, None, RequestError::Io);
            return;
        }
        let tag = turn.tag();
        // Only protocol C guarantees that every completed write is on the peer's disk.
        let is_equal = can_read_remotely && link.options().protocol == ReplicationProtocol::C;
        if !can_read_locally || (is_equal && device.prefers_peer(range)) {
            return self.read_remotely(volume, tag, request, range);
        }
        self.read_locally(volume, tag, request, range);
    }

    /// Submits an application read to the local disk.
    pub(crate) fn read_locally(&mut self, volume: u16, tag: Tag, request: IoRequestId, range: SectorRange) {
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.reads.insert(tag, AppRead { request, range, remote: None, started_at: turn.now });
        device.operations.insert(tag, DiskOpKind::Read);
        device.counters.disk_read_kib += range.bytes() / 1024;
        device.application_sectors += range.count;
        turn.out.push(Action::Read { tag, volume, range });
    }

    /// Handles the local disk's completion of an application read.
    pub(crate) fn local_read_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let Some(read) = self.devices.get_mut(&volume).and_then(|d| d.reads.remove(&tag)) else { return };
        if outcome.is_err() {
            self.turn.out.push(Action::Release { payload: Payload(tag.0) });
            self.data_io_failed(volume, read.range);
            // Retry: the peer may still have the data.
            self.begin_read(volume, read.request, read.range);
            return;
        }
        self.complete_read(volume, &read, Payload(tag.0));
    }

    pub(crate) fn complete_read(&mut self, volume: u16, read: &AppRead, payload: Payload) {
        let data = Slice { payload, offset: 0, len: read.range.bytes() as u32 };
        self.turn.out.push(Action::Complete { volume, request: read.request, outcome: Ok(Some(data)) });
        self.turn.out.push(Action::Release { payload });
    }

    fn begin_write(
        &mut self,
        volume: u16,
        request: IoRequestId,
        payload: Option<Payload>,
        kind: WriteKind,
        ranges: impl Iterator<Item = SectorRange>,
    ) {
        self.check_congestion(volume);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if !device.state.has_current_data() {
            self.fail_request(volume, request, payload, RequestError::Io);
            return;
        }
        let mut begun = Vec::new();
        for range in ranges {
            assert!(range.end() <= device.size_sectors, "the range was checked against the device size");
            let tag = self.turn.tag();
            let fragment = WriteFragment {
                request,
                range,
                kind,
                extents: Vec::new(),
                started: false,
                local: IoState::None,
                remote: IoState::None,
                epoch: None,
                needs_restart: false,
                frozen: false,
                started_at: self.turn.now,
                acks_left: 0,
                acked: Vec::new(),
                has_neg_ack: false,
            };
            device.fragments.insert(tag, fragment);
            begun.push((tag, range));
        }
        let fragments_left = begun.len() as u32;
        device
            .writes
            .insert(request, AppWrite { payload, fragments_left, failed: false, is_local_only: false });
        for (tag, range) in begun {
            if self.devices.get_mut(&volume).is_some_and(|d| d.gate.lock(range, tag).is_some()) {
                self.gate_acquired(volume, tag);
            }
        }
    }

    /// Continues a write that has acquired the resync gate, so that no resync reply can overwrite it.
    ///
    /// The write takes its activity log extents first and the range lock second. That way a peer write never
    /// waits for the local activity log.
    pub(crate) fn gate_acquired(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let usable = device.has_usable_disk();
        let Some(fragment) = device.fragments.get_mut(&tag) else {
            return self.verify_gate_acquired(volume, tag);
        };
        if usable && let Some(disk) = &mut device.disk {
            fragment.extents = extents_of(fragment.range);
            if disk.activity_log.acquire(&fragment.extents, tag).is_none() {
                return;
            }
        }
        self.lock_fragment(volume, tag);
    }

    fn lock_fragment(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(range) = device.fragments.get(&tag).map(|fragment| fragment.range) else { return };
        if device.locks.lock(range, LockOwner::Fragment(tag)).is_some() {
            self.lock_acquired(volume, LockOwner::Fragment(tag));
        }
    }

    /// Releases `range` of the resync gate and continues the requests that waited for it.
    pub(crate) fn release_gate(&mut self, volume: u16, range: SectorRange) {
        let admitted = self.devices.get_mut(&volume).map(|d| d.gate.unlock(range)).unwrap_or_default();
        for tag in admitted {
            self.gate_acquired(volume, tag);
        }
    }

    /// Continues the operation that has just acquired its range lock.
    pub(crate) fn lock_acquired(&mut self, volume: u16, owner: LockOwner) {
        match owner {
            LockOwner::Fragment(tag) => self.start_fragment(volume, tag),
            LockOwner::PeerWrite(tag) => self.peer_write_locked(volume, tag),
            LockOwner::PeerRead(tag) => self.start_peer_read(volume, tag),
            LockOwner::Resync(sector) => self.start_resync_write(volume, sector),
            LockOwner::Verify(sector) => self.read_to_compare(volume, sector),
        }
    }

    /// Releases the range lock on `range` and continues the operations that waited for it.
    pub(crate) fn unlock(&mut self, volume: u16, range: SectorRange) {
        let admitted = self.devices.get_mut(&volume).map(|d| d.locks.unlock(range)).unwrap_or_default();
        for owner in admitted {
            self.lock_acquired(volume, owner);
        }
    }

    /// Continues a write whose extents are now in the activity log, or whose disk is gone and needs no log.
    pub(crate) fn extents_acquired(&mut self, volume: u16, tag: Tag) {
        if self.devices.get(&volume).is_some_and(|d| d.fragments.contains_key(&tag)) {
            self.lock_fragment(volume, tag);
        } else {
            self.lock_peer_write(volume, tag);
        }
    }

    /// Submits a write fragment to the local disk and sends it to the peer.
    pub(crate) fn start_fragment(&mut self, volume: u16, tag: Tag) {
        let waits = self.waits_for_peer();
        let Self { devices, turn, link, frozen, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let replicate = device.state.replicates() && link.is_open();
        let waits = waits && !replicate;
        let usable = device.has_usable_disk();
        let may_unmap = device.discards_zero();
        let Some(fragment) = device.fragments.get_mut(&tag) else { return };
        fragment.started = true;
        fragment.started_at = turn.now;
        let range = fragment.range;
        let payload = device.writes.get(&fragment.request).and_then(|w| w.payload);
        let data = payload.map(|payload| Slice { payload, offset: 0, len: range.bytes() as u32 });
        // The fragment holds extents only if there was a disk when it passed the gate. A disk that was
        // attached since then, or is still Negotiating, misses this write and must get it by resync.
        let local = usable && !fragment.extents.is_empty();
        if !local && let Some(disk) = &mut device.disk {
            disk.bitmap.set_range(range);
        }
        let protocol = link.options().protocol;
        let syncing = device.state.conn.is_syncing();
        let negotiated = Agreed { features: link.data_features(), ..link.agreed };
        let message =
            replicate.then(|| WritePackets::for_fragment(fragment, tag, protocol, &negotiated, syncing));
        if local {
            fragment.local = IoState::Pending;
            device.operations.insert(tag, DiskOpKind::Fragment);
            device.counters.disk_written_kib += range.bytes() / 1024;
            device.application_sectors += range.count;
            if message.is_none()
                && !waits
                && let Some(disk) = &mut device.disk
                && disk.bitmap.set_range(range) > 0
                && device.state.conn == C::Ahead
            {
                let missed = Packet::OutOfSync { sector: range.start, blksize: range.bytes() as u32 };
                link.send(turn, volume, missed, None);
            }
            turn.out.push(match (fragment.kind, data) {
                (WriteKind::Write { fua }, Some(data)) => Action::Write { tag, volume, range, data, fua },
                (WriteKind::Zeroes { may_unmap: false }, _) => {
                    Action::WriteZeroes { tag, volume, range, may_unmap: false }
                }
                // A discarded range must read as zeroes on both disks, or they would differ.
                _ => Action::WriteZeroes { tag, volume, range, may_unmap },
            });
        }
        if let Some(message) = message {
            fragment.remote = match protocol {
                ReplicationProtocol::A if link.is_full() => IoState::Queued,
                ReplicationProtocol::A => IoState::Done,
                _ => IoState::Pending,
            };
            message.send(turn, link, volume, fragment, data);
            device.counters.sent_kib += range.bytes() / 1024;
        } else if waits {
            // Treat the write as if it had been in flight when the peer was lost. Its outcome is decided when
            // I/O resumes.
            fragment.remote = IoState::Failed;
            fragment.frozen = true;
            frozen.push(SentWrite { volume, range, extents: Vec::new() });
        }
        if !local {
            // The range lock covers only the local disk. Holding it for the peer's answer could deadlock with
            // a write of the peer to the same range.
            self.unlock(volume, range);
        }
        self.finish_fragment_if_done(volume, tag);
    }

    /// Handles the local disk's completion of a write fragment.
    pub(crate) fn fragment_written(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(fragment) = device.fragments.get_mut(&tag) else { return };
        fragment.local = if outcome.is_ok() { IoState::Done } else { IoState::Failed };
        let range = fragment.range;
        if outcome.is_err() {
            self.data_io_failed(volume, range);
        }
        self.unlock(volume, range);
        self.finish_fragment_if_done(volume, tag);
    }

    /// Handles the peer's acknowledgement of a write fragment: received (protocol B), written (protocol C) or
    /// failed.
    pub(crate) fn fragment_acked(&mut self, volume: u16, ack: BlockAck, outcome: IoState) {
        let tag = Tag(ack.block_id);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(fragment) = device.fragments.get_mut(&tag) else {
            // With protocols A and B the write may have completed before it failed on the peer's disk.
            let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
            let inside = ack.sector.checked_add(range.count).is_some_and(|end| end <= device.size_sectors);
            if outcome == IoState::Failed && inside {
                device.set_out_of_sync(range);
                if ack.block_id == ID_SYNCER {
                    self.resync_block_failed(volume, range);
                }
            }
            return;
        };
        let acked = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        fragment.has_neg_ack |= outcome == IoState::Failed;
        if !fragment.started || !fragment.record_ack(acked) {
            return self.protocol_error("an acknowledgement does not match the range of its write");
        }
        if outcome == IoState::Failed {
            device.set_out_of_sync(acked);
        }
        self.finish_fragment_if_done(volume, tag);
    }

    /// Fails the remote half of every write in flight, after the connection was lost.
    pub(crate) fn fail_remote_writes(&mut self, volume: u16) {
        let waits = self.waits_for_peer();
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let mut waiting = Vec::new();
        for (tag, fragment) in &mut device.fragments {
            if fragment.remote.is_in_flight() {
                fragment.remote = IoState::Failed;
                fragment.frozen = waits;
                waiting.push(*tag);
            }
        }
        for tag in waiting {
            self.finish_fragment_if_done(volume, tag);
        }
    }

    /// Finishes a write fragment if neither the local disk nor the peer is still working on it.
    pub(crate) fn finish_fragment_if_done(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(fragment) = device.fragments.get(&tag) else { return };
        if !fragment.started || fragment.local.is_in_flight() || fragment.remote.is_in_flight() {
            return;
        }
        if self.freeze(volume, tag) {
            return;
        }
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(fragment) = device.fragments.get(&tag) else { return };
        if fragment.needs_restart {
            return self.restart_fragment(volume, tag);
        }
        let Some(fragment) = device.fragments.remove(&tag) else { return };
        // An Inconsistent disk will be overwritten by a resync, so a write that reached only that disk is
        // lost.
        let is_on_local_disk = fragment.local == IoState::Done && device.state.disk == D::UpToDate;
        let succeeded = is_on_local_disk || fragment.remote == IoState::Done;
        if fragment.epoch.is_some() {
            self.link.epoch_has_completed |= self.link.options().protocol != ReplicationProtocol::C;
        } else if let Some(disk) = device.disk.as_mut().filter(|_| !fragment.extents.is_empty()) {
            disk.activity_log.release(&fragment.extents, self.turn.now);
        }
        let done = device.writes.get_mut(&fragment.request).is_some_and(|write| {
            write.failed |= !succeeded;
            write.is_local_only |= fragment.remote != IoState::Done;
            write.fragments_left -= 1;
            write.fragments_left == 0
        });
        self.release_gate(volume, fragment.range);
        if done {
            self.complete_write(volume, fragment.request);
        }
    }

    /// Completes a write to the application, or defers that while a new UUID is not durable, I/O is suspended
    /// or the write lease has expired.
    ///
    /// A write that only this node has must not complete before the metadata records the new data generation.
    pub(crate) fn complete_write(&mut self, volume: u16, request: IoRequestId) {
        let is_held = self.is_completion_blocked();
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if let Some(disk) = &device.disk
            && disk.stable < disk.completions_after
        {
            let version = disk.completions_after;
            self.durable_waiters.push(DurableWaiter {
                volume,
                version,
                then: OnDurable::Complete { request },
            });
            return;
        }
        if is_held {
            device.withheld.push(request);
            return;
        }
        let Some(write) = device.writes.remove(&request) else { return };
        // The write may have waited for a new UUID that never became durable, because the disk failed.
        let is_lost = write.is_local_only && device.disk.is_none();
        let outcome = if write.failed || is_lost { Err(RequestError::Io) } else { Ok(None) };
        let is_elsewhere = device.disk.is_none() && device.state.pdsk == D::UpToDate;
        device.is_overtaken |= is_elsewhere && outcome.is_ok();
        self.turn.out.push(Action::Complete { volume, request, outcome });
        if let Some(payload) = write.payload {
            self.turn.out.push(Action::Release { payload });
        }
    }

    /// Completes the writes that were withheld, once I/O is no longer suspended and the write lease is valid.
    pub(crate) fn complete_withheld(&mut self, volume: u16) {
        if self.is_completion_blocked() {
            return;
        }
        let withheld =
            self.devices.get_mut(&volume).map(|d| std::mem::take(&mut d.withheld)).unwrap_or_default();
        for request in withheld {
            self.complete_write(volume, request);
        }
    }

    /// Makes all completed writes durable on both nodes. `request` is `None` for the engine's own flush
    /// before a demotion.
    pub(crate) fn begin_flush(&mut self, volume: u16, request: Option<IoRequestId>) {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let tag = turn.tag();
        let local = if device.has_usable_disk() {
            device.operations.insert(tag, DiskOpKind::Flush);
            turn.out.push(Action::Flush { tag, volume });
            IoState::Pending
        } else {
            IoState::None
        };
        link.flush_epoch(turn);
        device.flushes.insert(
            tag,
            FrontFlush { request, local, epoch: link.transfer_log.newest_closed(), started_at: turn.now },
        );
        self.finish_flush_if_done(volume, tag);
    }

    /// Handles the local disk's completion of an application flush.
    pub(crate) fn local_flush_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        if let Some(flush) = self.devices.get_mut(&volume).and_then(|d| d.flushes.get_mut(&tag)) {
            flush.local = if outcome.is_ok() { IoState::Done } else { IoState::Failed };
        }
        if outcome.is_err() {
            self.disk_failed(volume);
        }
        self.finish_flush_if_done(volume, tag);
    }

    fn finish_flush_if_done(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let log = &self.link.transfer_log;
        let is_behind = device.state.conn == C::Ahead;
        let ended = device.flushes.get(&tag).is_some_and(|flush| {
            let is_settled = is_behind || flush.epoch.is_none_or(|epoch| log.is_settled(epoch));
            flush.local != IoState::Pending && is_settled
        });
        if !ended || self.suspended.fencing {
            return;
        }
        let Some(flush) = device.flushes.remove(&tag) else { return };
        let Some(request) = flush.request else { return };
        // A failed local flush is harmless only if the peer is UpToDate.
        let is_durable = flush.local != IoState::Failed || device.state.pdsk == D::UpToDate;
        let outcome = if is_durable { Ok(None) } else { Err(RequestError::Io) };
        self.turn.out.push(Action::Complete { volume, request, outcome });
    }

    /// Completes the flushes whose epochs the peer has confirmed, or that were lost with the connection.
    pub(crate) fn finish_settled_flushes(&mut self) {
        for volume in self.volumes() {
            let tags: Vec<Tag> =
                self.devices.get(&volume).map(|d| d.flushes.keys().copied().collect()).unwrap_or_default();
            for tag in tags {
                self.finish_flush_if_done(volume, tag);
            }
        }
    }
}
