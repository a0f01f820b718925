//! Application writes, from their start through the local disk and the peer to completion.
//!
//! A write passes three stages before it starts: the resync gate, the activity log, and the range lock on the
//! disk.

use drbd_format::activity_log::EXTENT_SECTORS;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{BlockAck, Packet};
use units::SectorRange;

use crate::connection::protocol_version::ID_SYNCER;
use crate::connection::transfer_log::SentWrite;
use crate::event::{Action, IoFault, IoRequestId, Payload, RequestError, Slice, Tag};
use crate::metadata::activity_log::Extents;
use crate::metadata::waiters::{DurableWaiter, OnDurable};
use crate::request::disk_ops::DiskOpKind;
use crate::request::fragment::{IoState, WriteFragment, WriteKind};
use crate::request::range_locks::LockOwner;
use crate::request::write_packets::{WritePackets, discard_sectors_max, pieces};
use crate::resource::Resource;

/// Splits a range at the multiples of `extents` extents.
pub(crate) fn split_at_extents(range: SectorRange, extents: u64) -> impl Iterator<Item = SectorRange> {
    let mut start = range.start;
    std::iter::from_fn(move || {
        (start < range.end()).then(|| {
            let border = (start + 1).next_multiple_of(extents * EXTENT_SECTORS);
            let piece = SectorRange::new(start, border.min(range.end()) - start);
            start = piece.end();
            piece
        })
    })
}

impl Resource {
    pub(super) fn begin_write(
        &mut self,
        volume: u16,
        request: IoRequestId,
        payload: Option<Payload>,
        kind: WriteKind,
        ranges: impl Iterator<Item = SectorRange>,
    ) {
        self.check_congestion(volume);
        let device = &mut self.devices[volume];
        if !device.state().has_current_data() {
            self.ctx.fail_request(volume, request, payload, RequestError::Io);
            return;
        }
        let mut begun: Vec<(Tag, SectorRange)> = Vec::new();
        for range in ranges {
            assert!(range.end() <= device.size_sectors(), "the range was checked against the device size");
            begun.push((self.ctx.tag(), range));
        }
        let fragments =
            begun.iter().map(|&(tag, range)| (tag, WriteFragment::new(request, range, kind, self.ctx.now)));
        device.requests.begin_write(request, payload, fragments);
        for (tag, range) in begun {
            if self.devices[volume].gate.lock(range, tag).is_some() {
                self.log_fragment(volume, tag);
            }
        }
    }

    /// Continues a write that has locked its sectors in the resync gate, the range lock that keeps a resync
    /// reply from overwriting a newer local write.
    ///
    /// The write takes its activity log extents first, and only then the range lock that it shares with the
    /// peer's writes. That way a peer write never waits for the local activity log.
    pub(super) fn log_fragment(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        let usable = device.has_usable_disk();
        let Some(fragment) = device.requests.fragment_mut(tag) else { return };
        if usable
            && let Some(disk) = &mut device.disk
            && disk.activity_log.acquire(fragment.claim_extents(), tag).is_none()
        {
            return;
        }
        self.lock_fragment(volume, tag);
    }

    pub(super) fn lock_fragment(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        let Some(range) = device.requests.fragment(tag).map(WriteFragment::range) else { return };
        if device.locks.lock(range, LockOwner::Fragment(tag)).is_some() {
            self.start_fragment(volume, tag);
        }
    }

    /// Submits a write fragment to the local disk and sends it to the peer.
    pub(super) fn start_fragment(&mut self, volume: u16, tag: Tag) {
        if self.park_if_unlogged(volume, tag) {
            return;
        }
        let is_fencing = self.suspension.reasons().fencing;
        let Self { devices, ctx, connection, suspension, .. } = self;
        let device = &mut devices[volume];
        // The device may have shrunk while the fragment waited. It then reaches neither disk, and fails.
        let fits = device.requests.fragment(tag).is_some_and(|f| f.range().end() <= device.size_sectors());
        let replicates = fits && device.state().replicates() && connection.is_open();
        let freezes = fits && is_fencing && !replicates;
        let usable = fits && device.has_usable_disk();
        let may_unmap = device.discards_zero();
        let conn = device.state().conn;
        let payload = device.requests.payload_of(tag);
        let Some(fragment) = device.requests.fragment_mut(tag) else { return };
        let range = fragment.range();
        let data = payload.map(|payload| Slice { payload, offset: 0, len: range.bytes() as u32 });
        let is_local = fragment.start(ctx.now, usable);
        if is_local {
            if let Some(disk) = &mut device.disk {
                disk.activity_log.retain(fragment.extents_at_disk());
            }
            device.disk_ops.start(tag, DiskOpKind::Fragment);
            device.counters.disk_written_kib += range.bytes() / 1024;
            device.load.record(range);
            if !replicates
                && !freezes
                && let Some(disk) = &mut device.disk
                && disk.bitmap.set_range(range) > 0
                && conn == C::Ahead
            {
                for piece in pieces(range, discard_sectors_max(&connection.agreed())) {
                    let missed = Packet::OutOfSync { sector: piece.start, blksize: piece.bytes() as u32 };
                    connection.send(ctx, volume, missed, None);
                }
            }
            ctx.out.push(fragment.kind().disk_action(tag, volume, range, data, may_unmap));
        } else if let Some(disk) = &mut device.disk {
            disk.bitmap.set_range(range);
        }
        if replicates {
            let protocol = connection.options().protocol;
            let agreed = connection.codec.agreed_for_writes();
            let packets = WritePackets::for_fragment(fragment, tag, protocol, &agreed, conn.is_syncing());
            fragment.start_remote(protocol, connection.is_full());
            packets.send(ctx, connection, volume, fragment, data);
            device.counters.sent_kib += range.bytes() / 1024;
        } else if freezes {
            // Treat the write as if it had been in flight when the peer was lost.
            fragment.fail_remote(true);
            suspension.freeze(SentWrite { volume, range, extents: Extents::default() });
        }
        if !is_local {
            // The range lock covers only the local disk. Holding it for the peer's answer could deadlock with a
            // write of the peer to the same range.
            self.unlock_range(volume, range);
        }
        self.finish_fragment_if_done(volume, tag);
    }

    /// Handles the local disk's completion of a write fragment.
    pub(super) fn fragment_written(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let device = &mut self.devices[volume];
        let Some(fragment) = device.requests.fragment_mut(tag) else { return };
        let range = fragment.range();
        let extents = fragment.extents_at_disk();
        fragment.local_done(outcome);
        device.release_extents(extents, self.ctx.now);
        match outcome {
            Ok(()) => device.mark_written(range),
            Err(IoFault) => self.data_io_failed(volume, range),
        }
        self.unlock_range(volume, range);
        self.finish_fragment_if_done(volume, tag);
    }

    /// Handles the peer's acknowledgement of a write fragment: received (protocol B), written (protocol C) or
    /// failed.
    pub(crate) fn fragment_acked(&mut self, volume: u16, ack: BlockAck, outcome: IoState) {
        let tag = Tag(ack.block_id);
        let device = &mut self.devices[volume];
        let Some(fragment) = device.requests.fragment_mut(tag) else {
            // With protocols A and B the write may have completed before it failed on the peer's disk.
            let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
            let inside = ack.sector.checked_add(range.count).is_some_and(|end| end <= device.size_sectors());
            if outcome == IoState::Failed && inside {
                device.set_out_of_sync(range);
                if ack.block_id == ID_SYNCER {
                    self.step_resync(volume, |resync| resync.block_failed(range));
                }
            }
            return;
        };
        let acked = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        if !fragment.record_ack(acked, outcome == IoState::Failed) {
            return self.protocol_error("an acknowledgement does not match the range of its write");
        }
        if outcome == IoState::Failed {
            device.set_out_of_sync(acked);
        }
        self.finish_fragment_if_done(volume, tag);
    }

    /// Marks the replication of every application write in flight as failed, after the connection was lost.
    pub(crate) fn fail_remote_writes(&mut self, volume: u16) {
        let freezes = self.suspension.reasons().fencing;
        let device = &mut self.devices[volume];
        for tag in device.requests.fail_remote_writes(freezes) {
            self.finish_fragment_if_done(volume, tag);
        }
    }

    /// Finishes a write fragment if neither the local disk nor the peer is still working on it.
    pub(crate) fn finish_fragment_if_done(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        let state = device.state();
        let Some(fragment) = device.requests.fragment_mut(tag).filter(|f| f.is_finished()) else { return };
        if self.suspension.reasons().no_data || self.suspension.reasons().fencing {
            fragment.freeze_if_lost(state);
        }
        if fragment.is_frozen() {
            return;
        }
        if fragment.restart_if_scheduled() {
            // The fragment still holds the resync gate.
            return self.log_fragment(volume, tag);
        }
        let Some((fragment, is_last)) = device.requests.finish_fragment(tag, state) else { return };
        if fragment.epoch().is_some() {
            let protocol = self.connection.options().protocol;
            self.connection.barriers.write_finished(protocol);
        }
        // The write may complete much later, and a disk that is attached until then would lack it.
        if device.disk.is_none() && fragment.is_safe(state) {
            device.exposed.mark_overtaken();
        }
        device.release_extents(fragment.owned_extents(), self.ctx.now);
        self.release_gate(volume, fragment.range());
        if is_last {
            self.complete_or_hold_write(volume, fragment.request());
        }
    }

    /// Completes a write to the application, or defers that while a new UUID is not durable, I/O is suspended
    /// or the write lease has expired.
    ///
    /// A write that only this node has must not complete before the metadata records the new data generation.
    pub(crate) fn complete_write(&mut self, volume: u16, request: IoRequestId) {
        let is_held = self.suspension.blocks_completion(self.ctx.now);
        let device = &mut self.devices[volume];
        if let Some(version) = device.disk.as_ref().and_then(|disk| disk.sync.blocking_version()) {
            self.waiters.push(DurableWaiter { volume, version, then: OnDurable::Complete { request } });
            return;
        }
        if is_held {
            device.requests.withhold(request);
            return;
        }
        let Some(write) = device.requests.finish_write(request) else { return };
        // The write may have waited for a new UUID that never became durable, because the disk failed.
        let is_lost = write.is_local_only && device.disk.is_none();
        let outcome = if write.failed || is_lost { Err(RequestError::Io) } else { Ok(None) };
        let is_elsewhere = device.disk.is_none() && device.state().pdsk == D::UpToDate;
        if is_elsewhere && outcome.is_ok() {
            device.exposed.mark_overtaken();
        }
        self.ctx.out.push(Action::Complete { volume, request, outcome });
        if let Some(payload) = write.payload {
            self.ctx.out.push(Action::Release { payload });
        }
    }

    /// Completes the writes that were withheld, once I/O is no longer suspended and the write lease is valid.
    pub(crate) fn complete_withheld(&mut self, volume: u16) {
        if self.suspension.blocks_completion(self.ctx.now) {
            return;
        }
        let withheld = self.devices[volume].requests.take_withheld();
        for request in withheld {
            self.complete_write(volume, request);
        }
    }

    /// Completes the protocol A writes that waited for the data socket's send queue to drain.
    pub(crate) fn send_queue_drained(&mut self) {
        for volume in self.devices.volumes() {
            let device = &mut self.devices[volume];
            for tag in device.requests.send_queue_drained() {
                self.finish_fragment_if_done(volume, tag);
            }
        }
    }

    /// Fails a write that waited for a new UUID on a disk that has failed, if no UpToDate disk is left.
    /// Without that UUID, a peer that lacks the write would look current. The write is kept while I/O is
    /// suspended for lack of data, because the disk may return.
    pub(super) fn fail_write_if_lost(&mut self, volume: u16, request: IoRequestId) {
        let device = &mut self.devices[volume];
        if device.disk.is_none() && !device.state().has_current_data() && !self.suspension.reasons().no_data {
            device.requests.fail_write(request);
        }
    }
}
