//! The receiving side of replication: applies the peer's writes and confirms its barriers. Upstream:
//! `receive_Data`, `receive_Barrier`.

use drbd_api::admin::ReplicationProtocol;
use drbd_format::names::{DiskState as D, Role};
use drbd_format::wire::{Data, DataFlags, Packet};
use units::SectorRange;

use crate::application::extents_of;
use crate::conflicts::subtract_ranges;
use crate::device::{Device, DiskOpKind, LockOwner, PeerWrite, WriteKind};
use crate::event::{Action, IoFault, Payload, Slice, SocketId, Tag};
use crate::link::PeerEpoch;
use crate::protocol_version::PROTOCOL_VOLUMES;
use crate::resource::{OnDurable, Resource};

/// The block ID that marks resync requests and their acknowledgements (`ID_SYNCER`).
pub const ID_SYNCER: u64 = u64::MAX;

/// The largest request accepted from the peer (`DRBD_MAX_BIO_SIZE`).
pub(crate) const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// The largest discard accepted from the peer (`DRBD_MAX_BATCH_BIO_SIZE`).
const DISCARD_BYTES_MAX: u64 = 128 << 20;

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
        let writes = self.peer_writes.values().filter(|write| write.payload.is_some());
        let slowed = self.throttled_reads.iter().filter_map(|tag| self.peer_reads.get(tag));
        let waiting: u64 = slowed.map(|read| read.range.bytes()).sum();
        let reads: u64 = self.peer_reads.values().map(|read| read.range.bytes()).sum();
        writes.map(|write| write.range.bytes()).sum::<u64>() + reads - waiting
    }
}

impl Resource {
    /// Whether the driver should read the data socket. This is the back pressure that limits the peer's
    /// requests in flight.
    pub fn wants_data(&self) -> bool {
        let of_verify = |d: &Device| d.verify.as_ref().map_or(0, |verify| verify.answered());
        let in_flight = |d: &Device| d.peer_writes.len() + d.peer_reads.len() + of_verify(d);
        let requests = self.devices.values().map(in_flight).sum::<usize>();
        let buffers_bytes = self.link.buffers_bytes();
        let fits = requests as u64 * REQUEST_BYTES_MAX <= buffers_bytes
            || self.devices.values().map(Device::peer_buffer_bytes).sum::<u64>() < buffers_bytes;
        requests < PEER_REQUESTS_MAX
            && fits
            && self.link.peer_reads_replies(buffers_bytes)
            && !self.is_deferring_packets()
    }

    /// Whether `socket` is the meta socket, which carries acknowledgements and must always be read.
    pub fn is_meta_socket(&self, socket: SocketId) -> bool {
        self.link.meta == Some(socket)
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
            .and_then(|device| checked_range(data.sector, bytes, device.size_sectors, limit));
        let Some(range) = range else {
            if let Some(payload) = release {
                self.turn.out.push(Action::Release { payload });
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
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let is_peer_diskless = device.state.pdsk < D::Inconsistent;
        let slots = device.disk.as_ref().map_or(usize::MAX, |disk| disk.superblock.al_extents as usize);
        if is_peer_diskless && extents_of(range).len() > slots {
            if let Some(payload) = release {
                turn.out.push(Action::Release { payload });
            }
            return self.protocol_error("a discard of more extents than the activity log has slots");
        }
        device.counters.received_kib += range.bytes() / 1024;
        let epoch = link.peer_epochs.open();
        if let Some(open) = link.peer_epochs.epochs.back_mut() {
            open.count += 1;
            open.active += 1;
        }
        if receive_ack {
            let ack = link.ack(data.sector, bytes as u32, data.block_id);
            link.send_meta(turn, volume, Packet::RecvAck(ack));
        }
        let tag = turn.tag();
        let write = PeerWrite {
            range,
            kind,
            block_id: data.block_id,
            payload: release,
            needs_write_ack: write_ack,
            is_receive_acked: receive_ack,
            written: false,
            flush_first: data.flags.has(DataFlags::FLUSH),
            epoch,
            is_peer_diskless,
            extents: Vec::new(),
            sequence: data.seq_num,
            steps_left: 0,
            failed: false,
        };
        device.peer_writes.insert(tag, write);
        if is_peer_diskless {
            device.set_out_of_sync(range);
        }
        self.sequence_peer_write(volume, tag);
    }

    /// Continues a peer write once it is in sequence.
    ///
    /// A write from a diskless peer must be marked out of sync even after a crash. So it waits until the
    /// superblock says that the activity log applies, and then until the log contains its extents.
    pub(crate) fn admit_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get(&volume) else { return };
        if device.has_usable_disk()
            && device.peer_writes.get(&tag).is_some_and(|write| write.is_peer_diskless)
        {
            self.when_durable(volume, OnDurable::PeerWrite { tag });
        } else {
            self.lock_peer_write(volume, tag);
        }
    }

    /// Takes the range lock for a peer write, which keeps local writes out of the range.
    pub(crate) fn lock_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(range) = device.peer_writes.get(&tag).map(|write| write.range) else { return };
        if device.locks.lock(range, LockOwner::PeerWrite(tag)).is_some() {
            self.peer_write_locked(volume, tag);
        }
    }

    /// Takes the activity log extents for a diskless peer's write, now that the superblock is durable.
    pub(crate) fn log_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.has_usable_disk()
            && let Some(disk) = &mut device.disk
            && let Some(write) = device.peer_writes.get_mut(&tag)
        {
            write.extents = extents_of(write.range);
            if disk.activity_log.acquire(&write.extents, tag).is_none() {
                return;
            }
        }
        self.lock_peer_write(volume, tag);
    }

    /// Returns whether a write needs a receive acknowledgement and a write acknowledgement. From protocol
    /// version 100 on its flags decide; before that, the replication protocol.
    fn acks_wanted(&self, flags: DataFlags) -> (bool, bool) {
        if self.link.agreed.protocol >= PROTOCOL_VOLUMES {
            return (flags.has(DataFlags::SEND_RECEIVE_ACK), flags.has(DataFlags::SEND_WRITE_ACK));
        }
        let protocol = self.link.options().protocol;
        (protocol == ReplicationProtocol::B, protocol == ReplicationProtocol::C)
    }

    /// Submits a peer write to the disk, or first the flush that must precede it.
    pub(crate) fn start_peer_write(&mut self, volume: u16, tag: Tag) {
        let resolves_conflicts = self.link.resolves_conflicts;
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let usable = device.has_usable_disk();
        let ours = if resolves_conflicts { device.unacked_ranges() } else { Vec::new() };
        let may_unmap = device.discards_zero();
        let Some(write) = device.peer_writes.get_mut(&tag) else { return };
        if !usable {
            write.failed = true;
            return self.finish_peer_write(volume, tag);
        }
        let is_orphaned = link.peer_epochs.get_mut(write.epoch).is_none();
        if is_orphaned && device.state.role == Role::Primary {
            // The write's connection is lost, and a local application may have written the range since. The
            // range is already out of sync.
            return self.finish_peer_write(volume, tag);
        }
        let op_kind = || DiskOpKind::PeerWrite { write: tag };
        if std::mem::take(&mut write.flush_first) {
            write.steps_left = 1;
            device.operations.insert(tag, op_kind());
            turn.out.push(Action::Flush { tag, volume });
            return;
        }
        write.written = true;
        let pieces = subtract_ranges(write.range, &ours);
        let is_whole = pieces.iter().map(|piece| piece.count).sum::<u64>() == write.range.count;
        if !is_whole && matches!(write.kind, WriteKind::Write { fua: true }) {
            // The local write that replaces part of this FUA write must be durable too. It has completed,
            // because the range lock was free.
            write.steps_left += 1;
            let tag = turn.tag();
            device.operations.insert(tag, op_kind());
            turn.out.push(Action::Flush { tag, volume });
        }
        for range in pieces {
            write.steps_left += 1;
            let tag = turn.tag();
            device.operations.insert(tag, op_kind());
            device.counters.disk_written_kib += range.bytes() / 1024;
            device.application_sectors += range.count;
            let offset = ((range.start - write.range.start) * 512) as u32;
            let data = write.payload.map(|payload| Slice { payload, offset, len: range.bytes() as u32 });
            turn.out.push(match (write.kind, data) {
                (WriteKind::Write { fua }, Some(data)) => Action::Write { tag, volume, range, data, fua },
                (WriteKind::Zeroes { may_unmap: false }, _) => {
                    Action::WriteZeroes { tag, volume, range, may_unmap: false }
                }
                _ => Action::WriteZeroes { tag, volume, range, may_unmap },
            });
        }
        if write.steps_left == 0 {
            self.finish_peer_write(volume, tag);
        }
    }

    /// Handles the completion of one of a peer write's disk operations.
    pub(crate) fn peer_write_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(write) = device.peer_writes.get_mut(&tag) else { return };
        write.steps_left -= 1;
        write.failed |= outcome.is_err();
        if write.steps_left > 0 {
            return;
        }
        if write.written || write.failed {
            self.finish_peer_write(volume, tag);
        } else {
            self.start_peer_write(volume, tag);
        }
    }

    /// Finishes a peer write: acknowledges it and releases its extents, payload and range lock.
    fn finish_peer_write(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(write) = device.peer_writes.remove(&tag) else { return };
        let outcome = if write.failed { Err(IoFault) } else { Ok(()) };
        if let Some(disk) = device.disk.as_mut().filter(|_| !write.extents.is_empty()) {
            disk.activity_log.release(&write.extents, self.turn.now);
        }
        let Self { turn, link, .. } = self;
        if let Some(payload) = write.payload {
            turn.out.push(Action::Release { payload });
        }
        // Epoch numbers are never reused, so a write from a lost connection finds no epoch.
        if let Some(epoch) = link.peer_epochs.get_mut(write.epoch) {
            epoch.active -= 1;
            let ack = link.ack(write.range.start, write.range.bytes() as u32, write.block_id);
            match outcome {
                Ok(()) if write.needs_write_ack => link.send_meta(turn, volume, Packet::WriteAck(ack)),
                Ok(()) => {}
                Err(IoFault) => link.send_meta(turn, volume, Packet::NegAck(ack)),
            }
        }
        self.unlock(volume, write.range);
        if outcome.is_err() {
            self.data_io_failed(volume, write.range);
        }
    }

    /// Handles `P_BARRIER`: closes the peer's open epoch.
    pub(crate) fn barrier_received(&mut self, barrier: u32) {
        let epochs = &mut self.link.peer_epochs.epochs;
        if epochs.len() > PEER_REQUESTS_MAX {
            return self.protocol_error("too many unconfirmed barriers");
        }
        if let Some(open) = epochs.back_mut() {
            open.barrier = Some(barrier);
        }
        epochs.push_back(PeerEpoch::default());
    }

    /// Issues one flush for all of the peer's epochs whose writes have completed. They are confirmed when the
    /// flush completes.
    pub(crate) fn acknowledge_epochs(&mut self) {
        let Self { devices, turn, link, .. } = self;
        if link.peer_epochs.flushing.is_some() {
            return;
        }
        let complete = link.peer_epochs.complete_below();
        let length = link.epoch_writes_max();
        if complete == link.peer_epochs.first || link.peer_epochs.delays_flush(complete, length, turn.now) {
            return;
        }
        link.peer_epochs.flushing = Some(complete);
        link.peer_epochs.flushes_left = 0;
        for device in devices.values_mut().filter(|d| d.has_usable_disk()) {
            if device.disk.as_ref().is_some_and(|disk| disk.options.disk_flushes) {
                let tag = turn.tag();
                device.operations.insert(tag, DiskOpKind::EpochFlush { connection: link.incarnation });
                link.peer_epochs.flushes_left += 1;
                turn.out.push(Action::Flush { tag, volume: device.volume });
            }
        }
        if link.peer_epochs.flushes_left == 0 {
            self.epochs_flushed();
        }
    }

    /// Handles the completion of one volume's flush for the peer's epochs.
    pub(crate) fn epoch_flush_done(&mut self, volume: u16, incarnation: u64, outcome: Result<(), IoFault>) {
        if outcome.is_err() {
            // The epochs stay unconfirmed. Dropping the disk also drops the connection, so the peer marks
            // their writes out of sync.
            return self.disk_failed(volume);
        }
        if incarnation != self.link.incarnation {
            return;
        }
        let epochs = &mut self.link.peer_epochs;
        epochs.flushes_left = epochs.flushes_left.saturating_sub(1);
        if epochs.flushes_left == 0 {
            self.epochs_flushed();
        }
    }

    fn epochs_flushed(&mut self) {
        let Self { turn, link, .. } = self;
        let Some(below) = link.peer_epochs.flushing.take() else { return };
        while link.peer_epochs.first < below {
            let Some(epoch) = link.peer_epochs.epochs.pop_front() else { break };
            link.peer_epochs.first += 1;
            if let Some(barrier) = epoch.barrier {
                link.send_meta(turn, 0, Packet::BarrierAck { barrier, set_size: epoch.count });
            }
        }
    }
}
