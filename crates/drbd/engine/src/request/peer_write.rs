//! The receiving side of replication: applies the peer's writes and confirms its barriers. Upstream:
//! `receive_Data`, `receive_Barrier`.

use drbd_api::admin::ReplicationProtocol;
use drbd_format::names::{DiskState as D, Role};
use drbd_format::wire::{Data, DataFlags, Packet};
use units::SectorRange;

use crate::connection::protocol_version::{PROTOCOL_VOLUMES, REQUEST_BYTES_MAX};
use crate::device::Device;
use crate::event::{Action, IoFault, Payload, Slice, SocketId, Tag};
use crate::request::disk_ops::DiskOpKind;
use crate::request::fragment::{WriteKind, extents_of, subtract_ranges};
use crate::request::peer_requests::{NextStep, PeerWrite, PeerWriteProgress};
use crate::request::range_locks::LockOwner;
use crate::resource::{OnDurable, Resource};

/// The largest discard accepted from the peer (`DRBD_MAX_BATCH_BIO_SIZE`).
pub(crate) const DISCARD_BYTES_MAX: u64 = 128 << 20;

/// The data socket is not read while this many of the peer's requests are in flight.
const PEER_REQUESTS_MAX: usize = 4096;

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
    fn peer_buffer_bytes(&self) -> u64 {
        self.peer_writes.buffer_bytes() + self.peer_reads.buffer_bytes()
    }
}

impl Resource {
    /// Whether the daemon should read more packets from DRBD's data socket. Leaving it unread is the back
    /// pressure that limits the peer's requests in flight.
    pub fn wants_data(&self) -> bool {
        let of_verify = |d: &Device| d.verify.as_ref().map_or(0, |verify| verify.pending_results());
        let in_flight = |d: &Device| d.peer_writes.count() + d.peer_reads.count() + of_verify(d);
        let requests = self.devices.values().map(in_flight).sum::<usize>();
        let buffers_bytes = self.connection.buffers_bytes();
        let fits = requests as u64 * REQUEST_BYTES_MAX <= buffers_bytes
            || self.devices.values().map(Device::peer_buffer_bytes).sum::<u64>() < buffers_bytes;
        requests < PEER_REQUESTS_MAX
            && fits
            && self.connection.send_queues.peer_reads_replies(&self.connection.sockets, buffers_bytes)
            && !self.is_deferring_packets()
    }

    /// Whether `socket` is the meta socket, which carries acknowledgements and must always be read.
    pub fn is_meta_socket(&self, socket: SocketId) -> bool {
        self.connection.sockets.is_meta(socket)
    }

    /// Handles a write, discard or zeroing request from the peer.
    pub(crate) fn peer_write_received(
        &mut self,
        volume: u16,
        data: Data,
        size: Option<u32>,
        payload: Option<(Payload, u32)>,
    ) {
        let bytes = size.map_or_else(|| payload.map_or(0, |(_, len)| u64::from(len)), u64::from);
        let release = payload.map(|(payload, _)| payload);
        let limit = if size.is_some() { DISCARD_BYTES_MAX } else { REQUEST_BYTES_MAX };
        let range = self
            .devices
            .get(&volume)
            .and_then(|device| checked_range(data.sector, bytes, device.size_sectors(), limit));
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
        let Some(device) = devices.get_mut(&volume) else { return };
        let is_peer_diskless = device.state().pdsk < D::Inconsistent;
        let slots = device.disk.as_ref().map_or(usize::MAX, |disk| disk.superblock.al_extents as usize);
        if is_peer_diskless && extents_of(range).len() > slots {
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
    pub(crate) fn admit_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get(&volume) else { return };
        if device.has_usable_disk() && device.peer_writes.get(tag).is_some_and(|write| write.is_peer_diskless)
        {
            self.when_durable(volume, OnDurable::PeerWrite { tag });
        } else {
            self.lock_peer_write(volume, tag);
        }
    }

    /// Takes the range lock for a peer write, which keeps local writes out of the range.
    pub(crate) fn lock_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(range) = device.peer_writes.get(tag).map(|write| write.range) else { return };
        if device.locks.lock(range, LockOwner::PeerWrite(tag)).is_some() {
            self.peer_write_locked(volume, tag);
        }
    }

    /// Activates the activity log extents for a write received from a diskless peer, and continues the write
    /// once they are active. Called when the on-disk superblock says that the log must be applied after a
    /// crash.
    pub(crate) fn log_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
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
    pub(crate) fn start_peer_write(&mut self, volume: u16, tag: Tag) {
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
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
    pub(crate) fn peer_write_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        match device.peer_writes.step_done(tag, outcome) {
            NextStep::Wait => {}
            NextStep::Write => self.start_peer_write(volume, tag),
            NextStep::Finish => self.finish_peer_write(volume, tag),
        }
    }

    /// Finishes a peer write: acknowledges it and releases its extents, payload and range lock.
    fn finish_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(PeerWriteProgress { write, extents, failed, .. }) = device.peer_writes.remove(tag) else {
            return;
        };
        let outcome = if failed { Err(IoFault) } else { Ok(()) };
        device.release_extents(&extents, self.ctx.now);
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
        self.unlock(volume, write.range);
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

    /// Flushes the local disks once for all epochs (groups of writes between two `P_BARRIER`s) whose writes
    /// from the peer have completed. The epochs are acknowledged to the peer when the flush completes.
    pub(crate) fn acknowledge_epochs(&mut self) {
        let Self { devices, ctx, connection, .. } = self;
        let epoch_writes_max = connection.epoch_writes_max();
        if !connection.peer_epochs.begin_flush(ctx.now, epoch_writes_max) {
            return self.confirm_flushed_epochs();
        }
        for device in devices.values_mut().filter(|d| d.has_usable_disk()) {
            if device.disk.as_ref().is_some_and(|disk| disk.options.disk_flushes) {
                let tag = ctx.tag();
                device.disk_ops.start(tag, DiskOpKind::EpochFlush { incarnation: connection.incarnation() });
                connection.peer_epochs.volume_flush_issued();
                ctx.out.push(Action::Flush { tag, volume: device.volume() });
            }
        }
        self.confirm_flushed_epochs();
    }

    /// Handles the completion of one volume's disk flush that was issued to acknowledge the peer's
    /// `P_BARRIER`s. A failed flush counts as a disk failure; a successful one is ignored if the connection
    /// has been replaced since.
    pub(crate) fn epoch_flush_done(&mut self, volume: u16, incarnation: u64, outcome: Result<(), IoFault>) {
        if outcome.is_err() {
            // The epochs stay unconfirmed. Dropping the disk also drops the connection, so the peer marks
            // their writes out of sync.
            return self.disk_failed(volume);
        }
        if incarnation != self.connection.incarnation() {
            return;
        }
        self.connection.peer_epochs.volume_flush_done();
        self.confirm_flushed_epochs();
    }

    /// Confirms the epochs that are flushed. A sync source first records the end of its resync, because the
    /// target concludes that from the confirmation.
    fn confirm_flushed_epochs(&mut self) {
        if !self.connection.peer_epochs.is_flushed()
            || self.devices.values().any(Device::is_resync_end_unrecorded)
        {
            return;
        }
        for ack in self.connection.peer_epochs.take_confirmations() {
            self.connection.send_meta(&mut self.ctx, 0, ack);
        }
    }
}
