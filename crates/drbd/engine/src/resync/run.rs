//! Resynchronization: copies the out-of-sync blocks from the sync source to the sync target.
//!
//! The target requests the blocks that its bitmap marks, writes them and acknowledges them. Both nodes then
//! clear the bits. The target requests nothing before its superblock says Inconsistent, and clears a bit on
//! disk only after the block is durable. A crash can therefore leave extra bits set, but never a stale block
//! marked as in sync.

use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{BlockAck, Data, Packet};
use units::SectorRange;

use crate::connection::protocol_version::{ID_SYNCER, PROTOCOL_TARGET_REPORTS_END};
use crate::device::Device;
use crate::event::{Action, IoFault, Level, Payload, Slice, Tag};
use crate::handlers::Handler;
use crate::request::disk_ops::DiskOpKind;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;
use crate::resync::session::{DataReply, ResyncRequest};
use crate::state::State;
use crate::time::Instant;

impl Device {
    /// Returns when a sync target should next try to send requests.
    pub(crate) fn resync_deadline(&self, now: Instant) -> Option<Instant> {
        let resync = self.resync.as_ref().filter(|_| self.state().conn == C::SyncTarget)?;
        let is_fixed = self.disk.as_ref().is_none_or(|disk| disk.options.c_plan_ahead_ds == 0);
        Some(resync.controller().deadline(now, is_fixed))
    }

    /// Whether the resync should pause, because applications have used the device since the last check and
    /// the resync is faster than `c-min-rate`.
    pub(crate) fn should_throttle_resync(&mut self, now: Instant) -> bool {
        let (progress, left) = match (&self.verify, &self.resync) {
            (Some(verify), _) => (verify.progress(), verify.blocks_left()),
            (None, Some(resync)) => (resync.progress(), self.dirty_blocks()),
            (None, None) => return false,
        };
        let min_rate: u32 = self.disk.as_ref().map_or(0, |d| d.options.c_min_rate_kib_per_s);
        min_rate != 0
            && self.load.take_if_busy()
            && progress.recent_speed_kib_per_s(now, left) > u64::from(min_rate)
    }
}

impl Resource {
    /// Target: requests the next out-of-sync blocks, as many as the rate and the in-flight limit allow.
    pub(crate) fn request_resync_blocks(&mut self, volume: u16) {
        let Self { devices, ctx, connection, .. } = self;
        let now = ctx.now;
        let Some(device) = devices.get_mut(&volume) else { return };
        let conn = device.state().conn;
        let size_sectors = device.size_sectors();
        let (Some(disk), Some(resync)) = (&device.disk, &mut device.resync) else { return };
        resync.record_progress(now, disk.bitmap.count());
        if conn != C::SyncTarget || !resync.may_request(&disk.sync) {
            return;
        }
        let is_due = resync.controller().is_due(now);
        let throttled = is_due && device.should_throttle_resync(now);
        let (Some(disk), Some(resync)) = (&device.disk, &mut device.resync) else { return };
        if is_due {
            resync.step_controller(now, &disk.options, connection.options().max_buffers, throttled);
        }
        let bytes_max = connection.agreed().bio_bytes_max();
        let ranges = resync.next_requests(now, disk, size_sectors, bytes_max, &mut device.gate);
        if resync.take_bitmap_write_due(now) {
            device.write_bitmap(ctx, DiskOpKind::BitmapPages);
        }
        for range in ranges {
            self.send_resync_request(volume, range);
        }
    }

    /// Target: handles `P_RS_DATA_REPLY` by writing the block.
    pub(crate) fn resync_data_received(&mut self, volume: u16, reply: Data, payload: Option<(Payload, u32)>) {
        let Some((payload, len)) = payload else { return self.protocol_error("RSDataReply without data") };
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.counters.received_kib += u64::from(len) / 1024;
        let usable = device.has_usable_disk();
        match device
            .resync
            .as_mut()
            .map_or(DataReply::Unknown, |r| r.data_received(reply.sector, payload, len, usable))
        {
            DataReply::Accepted(range) => {
                if device.locks.lock(range, LockOwner::Resync(range.start)).is_some() {
                    self.start_resync_write(volume, range.start);
                }
            }
            DataReply::Invalid => {
                ctx.out.push(Action::Release { payload });
                self.protocol_error("RSDataReply does not match the length of its request");
            }
            // The request belongs to a resync that was aborted, for example because the disk failed.
            DataReply::Unknown => ctx.out.push(Action::Release { payload }),
        }
    }

    /// Target: submits the write of a resync block that has acquired its range lock.
    pub(crate) fn start_resync_write(&mut self, volume: u16, sector: u64) {
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some((tag, request)) = device.resync.as_mut().and_then(|r| r.begin_write(ctx, sector)) else {
            return;
        };
        let (range, payload) = (request.range, request.payload);
        let may_unmap = device.discards_zero();
        device.disk_ops.start(tag, DiskOpKind::ResyncWrite { sector });
        device.counters.disk_written_kib += range.bytes() / 1024;
        ctx.out.push(match payload {
            Some(payload) => {
                let data = Slice { payload, offset: 0, len: range.bytes() as u32 };
                Action::Write { tag, volume, range, data, fua: false }
            }
            None => Action::WriteZeroes { tag, volume, range, may_unmap },
        });
    }

    /// Target: handles the completion of a resync write. Clears the bits and acknowledges the block.
    pub(crate) fn resync_written(
        &mut self,
        volume: u16,
        sector: u64,
        tag: Tag,
        outcome: Result<(), IoFault>,
    ) {
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(request) = device.resync.as_mut().and_then(|r| r.finish_write(sector, tag)) else { return };
        if let Some(payload) = request.payload {
            ctx.out.push(Action::Release { payload });
        }
        let len = request.range.bytes() as u32;
        match outcome {
            Ok(()) => {
                if let Some(disk) = &mut device.disk {
                    disk.bitmap.clear_range(request.range);
                }
                let ack = connection.ack(sector, len, ID_SYNCER);
                connection.send_meta(ctx, volume, Packet::RsWriteAck(ack));
            }
            Err(IoFault) => {
                let ack = connection.ack(sector, len, ID_SYNCER);
                connection.send_meta(ctx, volume, Packet::NegAck(ack));
            }
        }
        self.unlock(volume, request.range);
        self.release_gate(volume, request.range);
        if outcome.is_err() {
            self.resync_block_failed(volume, request.range);
            self.data_io_failed(volume, request.range);
        }
    }

    /// Target: handles a refused request. `is_permanent` is set for a read error (`P_NEG_RS_DREPLY`) and
    /// clear for `P_RS_CANCEL`.
    pub(crate) fn resync_refused(&mut self, volume: u16, ack: BlockAck, is_permanent: bool) {
        let Some(resync) = self.devices.get_mut(&volume).and_then(|d| d.resync.as_mut()) else { return };
        let Some(range) = resync.refusal_received(ack.sector) else { return };
        if is_permanent {
            resync.record_failure(range);
        }
        self.release_gate(volume, range);
    }

    /// Source: counts the target's positive or negative acknowledgement of a resync block.
    pub(crate) fn count_resync_ack(&mut self, volume: u16, ack: BlockAck) {
        if let Some(device) = self.devices.get_mut(&volume).filter(|_| ack.block_id == ID_SYNCER) {
            device.catch_up.reply_acked();
        }
    }

    /// Source: clears the bits of a range that the target has acknowledged.
    pub(crate) fn block_in_sync(&mut self, volume: u16, ack: BlockAck) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        let inside = ack.sector.checked_add(range.count).is_some_and(|end| end <= device.size_sectors());
        if !inside || range.count == 0 {
            return self.protocol_error("an acknowledgement beyond the device");
        }
        let now = self.ctx.now;
        // Ignore a late acknowledgement from an aborted resync: the block may have been written here since.
        if let (Some(disk), Some(resync)) = (&mut device.disk, &mut device.resync) {
            disk.bitmap.clear_range(range);
            resync.record_progress(now, disk.bitmap.count());
        }
    }

    /// Finishes the resync if only failed blocks remain out of sync.
    pub(crate) fn finish_resync_if_done(&mut self, volume: u16) {
        let target_reports_end = self.connection.agreed().protocol >= PROTOCOL_TARGET_REPORTS_END;
        let is_detaching = self.is_detaching(volume);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let left = device.dirty_blocks();
        let conn = device.state().conn;
        let Some(resync) = &mut device.resync else { return };
        if !resync.has_copied_all(left) {
            return;
        }
        match conn {
            // A source that has agreed to a detach no longer replicates to this disk, so it must not become
            // UpToDate.
            C::SyncTarget | C::PausedSyncT if is_detaching => {}
            C::SyncTarget | C::PausedSyncT if resync.is_prepared() => {
                if !resync.is_draining() {
                    self.connection.flush_epoch(&mut self.ctx);
                    resync.begin_drain(self.connection.transfer_log.newest_closed());
                }
                if !resync.is_drained(|epoch| self.connection.transfer_log.is_settled(epoch)) {
                    return;
                }
                // Flush the data first, then write the cleared bits. The superblock follows when this job
                // completes.
                let job = device.write_bitmap(&mut self.ctx, DiskOpKind::ResyncEnd);
                if let Some(resync) = &mut device.resync {
                    resync.await_end(job);
                }
            }
            // The target reports when everything is durable. Until then its disk does not count as UpToDate.
            C::SyncSource | C::PausedSyncS if !resync.awaits_target() || !target_reports_end => {
                self.resync_finished(volume);
            }
            _ => {}
        }
    }

    /// Target: finishes the resync once its data and bitmap are durable.
    pub(crate) fn resync_end_durable(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        if outcome.is_err() {
            return self.disk_failed(volume);
        }
        let is_detaching = self.is_detaching(volume);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let syncing = matches!(device.state().conn, C::SyncTarget | C::PausedSyncT);
        let is_awaited = syncing && device.resync.as_mut().is_some_and(|resync| resync.end_written(tag));
        // If the peer refuses a pending detach, the resync finishes afterwards.
        if is_awaited && !is_detaching {
            self.resync_finished(volume);
        }
    }

    /// Updates the UUIDs and disk states at the end of a resync, and runs the handlers
    /// (`drbd_resync_finished`).
    pub(crate) fn resync_finished(&mut self, volume: u16) {
        let now = self.ctx.now;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(resync) = device.resync.take() else { return };
        let (seconds, paused, speed) = resync.progress().summary(now, resync.progress().total);
        let target = matches!(device.state().conn, C::SyncTarget | C::PausedSyncT);
        let mut next = State { conn: C::Connected, ..device.state() };
        if resync.failed_blocks() == 0 {
            next.disk = D::UpToDate;
            next.pdsk = D::UpToDate;
            let role = device.state().role;
            if let Some(disk) = &mut device.disk {
                if target && let Some(peer) = &device.uuid_exchange.peer() {
                    disk.uuids.adopt(peer, role);
                    disk.sync.own_resync_ended();
                    device.resync_ending.reported(self.connection.transfer_log.open_number());
                } else {
                    disk.uuids.retire_bitmap_uuid();
                    disk.sync.resync_ended();
                }
                device.uuid_exchange.assume_peer_has(disk.uuids);
            }
        } else if target {
            next.disk = D::Inconsistent;
            next.pdsk = D::UpToDate;
        } else {
            next.disk = D::UpToDate;
            next.pdsk = D::Inconsistent;
        }
        let minor = device.minor();
        self.ctx.info(format_args!("Resync done (total {seconds} sec; paused {paused} sec; {speed} K/sec)"));
        Self::report_savings(&mut self.ctx, minor, resync.savings(), resync.progress().total);
        if resync.failed_blocks() != 0 {
            self.ctx.log(Level::Error, format_args!("{} failed blocks", resync.failed_blocks()));
        }
        self.transition(volume, next);
        if target {
            self.call_handler(Handler::AfterResyncTarget, volume);
        } else {
            self.unfence_if_in_sync(volume);
        }
    }

    /// Aborts the resync, and releases the locks and payloads of its pending requests.
    pub(crate) fn abort_resync(&mut self, volume: u16) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(resync) = device.resync.take() else { return };
        let mut dropped: Vec<ResyncRequest> = Vec::new();
        for request in resync.abort() {
            match request.writing {
                // A block that is being written keeps its locks until the disk completes it.
                Some(tag) => device.disk_ops.orphan_resync_write(tag, request.range, request.payload),
                None => dropped.push(request),
            }
        }
        let (_, admitted) = device.locks.withdraw(|owner| {
            dropped
                .iter()
                .any(|request| request.has_reply() && *owner == LockOwner::Resync(request.range.start))
        });
        for request in dropped {
            self.ctx.out.extend(request.payload.map(|payload| Action::Release { payload }));
            self.release_gate(volume, request.range);
        }
        for owner in admitted {
            self.lock_acquired(volume, owner);
        }
    }
}
