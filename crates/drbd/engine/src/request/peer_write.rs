//! The receiving side of replication: applies the peer's writes. Upstream: `receive_Data`, `receive_Barrier`.

use drbd_api::admin::ReplicationProtocol;
use drbd_format::names::{DiskState as D, Role};
use drbd_format::wire::{Data, DataFlags, Packet};
use units::SectorRange;

use crate::connection::protocol_version::{PROTOCOL_VOLUMES, REQUEST_BYTES_MAX};
use crate::device::Device;
use crate::event::{Action, IoFault, PacketData, Slice, Tag};
use crate::metadata::activity_log::Extents;
use crate::metadata::waiters::OnDurable;
use crate::request::disk_ops::DiskOpKind;
use crate::request::fragment::{WriteKind, subtract_ranges};
use crate::request::peer_requests::{NextStep, PeerWrite, PeerWriteProgress};
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;

/// The largest discard accepted from the peer (`DRBD_MAX_BATCH_BIO_SIZE`).
pub(crate) const DISCARD_BYTES_MAX: u64 = 128 << 20;

/// The data socket is not read while this many of the peer's requests are in flight.
pub(crate) const PEER_REQUESTS_MAX: usize = 4096;

/// Validates the position and length from a packet. Returns `None` if the range is empty, unaligned, too long
/// or beyond the device.
pub(crate) fn checked_range(
    sector: u64,
    bytes: u64,
    size_sectors: u64,
    bytes_max: u64,
) -> Option<SectorRange> {
    let is_valid = bytes != 0 && bytes.is_multiple_of(512) && bytes <= bytes_max;
    let count = bytes / 512;
    (is_valid && sector.checked_add(count)? <= size_sectors).then(|| SectorRange::new(sector, count))
}

impl Device {
    /// Returns the buffer memory held by the peer's writes and by its reads that have started (`pp_in_use`).
    pub(crate) fn peer_buffer_bytes(&self) -> u64 {
        self.peer_writes.buffer_bytes() + self.peer_reads.buffer_bytes()
    }
}

impl Resource {
    /// Handles a write, discard or zeroing request from the peer.
    pub(crate) fn peer_write_received(
        &mut self,
        volume: u16,
        data: Data,
        size: Option<u32>,
        payload: Option<PacketData>,
    ) {
        let bytes = size.map_or_else(|| payload.map_or(0, |data| u64::from(data.len)), u64::from);
        let release = payload.map(|data| data.payload);
        let limit = if size.is_some() { DISCARD_BYTES_MAX } else { REQUEST_BYTES_MAX };
        let range = checked_range(data.sector, bytes, self.devices[volume].size_sectors(), limit);
        let Some(range) = range else {
            if let Some(payload) = release {
                self.ctx.out.push(Action::Release { payload });
            }
            return self
                .protocol_error("write request beyond the end of the device or with an invalid length");
        };
        let kind = match size {
            None => WriteKind::Write { fua: data.flags.has(DataFlags::FUA) },
            Some(_) if data.flags.has(DataFlags::ZEROES) && !data.flags.has(DataFlags::DISCARD) => {
                WriteKind::Zeroes { may_unmap: false }
            }
            Some(_) => WriteKind::Zeroes { may_unmap: true },
        };
        let (receive_ack, write_ack) = self.acks_wanted(data.flags);
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let is_peer_diskless = device.state().pdsk < D::Inconsistent;
        let slots = device.disk.as_ref().map_or(usize::MAX, |disk| disk.superblock.al_extents as usize);
        if is_peer_diskless && Extents::of(range).numbers().len() > slots {
            if let Some(payload) = release {
                ctx.out.push(Action::Release { payload });
            }
            return self.protocol_error("a discard of more extents than the activity log has slots");
        }
        device.counters.received_kib += range.bytes() / 1024;
        let epoch = connection.peer_epochs.write_received();
        if receive_ack {
            let ack = connection.ack(data.sector, bytes as u32, data.block_id);
            connection.send_meta(ctx, volume, Packet::RecvAck(ack));
        }
        let tag = ctx.tag();
        let write = PeerWrite {
            range,
            kind,
            block_id: data.block_id,
            payload: release,
            needs_write_ack: write_ack,
            is_receive_acked: receive_ack,
            flush_first: data.flags.has(DataFlags::FLUSH),
            epoch,
            is_peer_diskless,
            sequence: data.seq_num,
        };
        device.peer_writes.insert(tag, write);
        if is_peer_diskless {
            device.set_out_of_sync(range);
        }
        self.sequence_peer_write(volume, tag);
    }

    /// Continues a write received from the peer, once its sequence number shows that all earlier packets have
    /// been handled.
    ///
    /// A write from a diskless peer must be marked out of sync even after a crash. So it waits until the
    /// on-disk superblock says that the activity log must be applied after a crash, and then until the log
    /// contains the write's extents.
    pub(super) fn admit_peer_write(&mut self, volume: u16, tag: Tag) {
        let device = &self.devices[volume];
        if device.has_usable_disk() && device.peer_writes.get(tag).is_some_and(|write| write.is_peer_diskless)
        {
            self.metadata_writer().when_durable(volume, OnDurable::PeerWrite { tag });
        } else {
            self.lock_peer_write(volume, tag);
        }
    }

    /// Takes the range lock for a peer write, which keeps local writes out of the range.
    pub(super) fn lock_peer_write(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        let Some(range) = device.peer_writes.get(tag).map(|write| write.range) else { return };
        if device.locks.lock(range, LockOwner::PeerWrite(tag)).is_some() {
            self.peer_write_locked(volume, tag);
        }
    }

    /// Activates the activity log extents for a write received from a diskless peer, and continues the write
    /// once they are active. Called when the on-disk superblock says that the log must be applied after a
    /// crash.
    pub(super) fn log_peer_write(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        if device.has_usable_disk()
            && let Some(disk) = &mut device.disk
            && let Some(extents) = device.peer_writes.claim_extents(tag)
            && disk.activity_log.acquire(extents, tag).is_none()
        {
            return;
        }
        self.lock_peer_write(volume, tag);
    }

    /// Returns whether a write needs a receive acknowledgement and a write acknowledgement. From protocol
    /// version 100 on its flags decide; before that, the replication protocol.
    fn acks_wanted(&self, flags: DataFlags) -> (bool, bool) {
        if self.connection.agreed().protocol >= PROTOCOL_VOLUMES {
            return (flags.has(DataFlags::SEND_RECEIVE_ACK), flags.has(DataFlags::SEND_WRITE_ACK));
        }
        let protocol = self.connection.options().protocol;
        (protocol == ReplicationProtocol::B, protocol == ReplicationProtocol::C)
    }

    /// Submits a peer write to the disk, or first the flush that must precede it.
    pub(super) fn start_peer_write(&mut self, volume: u16, tag: Tag) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let Some(write) = device.peer_writes.get(tag) else { return };
        if !device.has_usable_disk() {
            device.peer_writes.fail(tag);
            return self.finish_peer_write(volume, tag);
        }
        if !connection.peer_epochs.contains(write.epoch) && device.state().role == Role::Primary {
            // The write's connection is lost, and a local application may have written the range since. The
            // range is already out of sync.
            return self.finish_peer_write(volume, tag);
        }
        let op_kind = || DiskOpKind::PeerWrite { write: tag };
        if device.peer_writes.start_preflush(tag) {
            device.disk_ops.start(tag, op_kind());
            ctx.out.push(Action::Flush { tag, volume });
            return;
        }
        // The resolver's own unacknowledged writes are ordered last, so they stay on the disk.
        let own = if connection.sockets.resolves_conflicts() {
            device.requests.unacked_ranges()
        } else {
            Vec::new()
        };
        let pieces = subtract_ranges(write.range, &own);
        let mut steps = pieces.len() as u32;
        let is_whole = pieces.iter().map(|piece| piece.count).sum::<u64>() == write.range.count;
        if !is_whole && write.kind == (WriteKind::Write { fua: true }) {
            // The local write that replaces part of this FUA write must be durable too. It has completed,
            // because the range lock was free.
            steps += 1;
            let tag = ctx.tag();
            device.disk_ops.start(tag, op_kind());
            ctx.out.push(Action::Flush { tag, volume });
        }
        for range in pieces {
            let tag = ctx.tag();
            device.disk_ops.start(tag, op_kind());
            device.counters.disk_written_kib += range.bytes() / 1024;
            device.load.record(range);
            let offset = ((range.start - write.range.start) * 512) as u32;
            let data = write.payload.map(|payload| Slice { payload, offset, len: range.bytes() as u32 });
            ctx.out.push(write.kind.disk_action(tag, volume, range, data, device.discards_zero()));
        }
        if device.peer_writes.submitted(tag, steps) == NextStep::Finish {
            self.finish_peer_write(volume, tag);
        }
    }

    /// Handles the completion of one of a peer write's disk operations.
    pub(super) fn peer_write_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let device = &mut self.devices[volume];
        match device.peer_writes.step_done(tag, outcome) {
            NextStep::Wait => {}
            NextStep::Write => self.start_peer_write(volume, tag),
            NextStep::Finish => self.finish_peer_write(volume, tag),
        }
    }

    /// Finishes a peer write: acknowledges it and releases its extents, payload and range lock.
    fn finish_peer_write(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        let Some(PeerWriteProgress { write, extents, failed, written, .. }) = device.peer_writes.remove(tag)
        else {
            return;
        };
        let outcome = if failed { Err(IoFault) } else { Ok(()) };
        device.release_extents(extents, self.ctx.now);
        if written && !failed {
            device.mark_written(write.range);
        }
        let Self { ctx, connection, .. } = self;
        if let Some(payload) = write.payload {
            ctx.out.push(Action::Release { payload });
        }
        if connection.peer_epochs.write_finished(write.epoch) {
            let ack = connection.ack(write.range.start, write.range.bytes() as u32, write.block_id);
            match outcome {
                Ok(()) if write.needs_write_ack => connection.send_meta(ctx, volume, Packet::WriteAck(ack)),
                Ok(()) => {}
                Err(IoFault) => connection.send_meta(ctx, volume, Packet::NegAck(ack)),
            }
        }
        self.unlock_range(volume, write.range);
        if outcome.is_err() {
            self.data_io_failed(volume, write.range);
        }
    }

    /// Handles `P_BARRIER`: closes the peer's open epoch.
    pub(crate) fn barrier_received(&mut self, barrier: u32) {
        if self.connection.peer_epochs.count() > PEER_REQUESTS_MAX {
            return self.protocol_error("too many unconfirmed barriers");
        }
        self.connection.peer_epochs.barrier_received(barrier);
    }
}
