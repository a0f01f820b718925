//! Resynchronization: copies the out-of-sync blocks from the sync source to the sync target.
//!
//! The target requests the blocks that its bitmap marks, writes them and acknowledges them. Both nodes then
//! clear the bits. The target requests nothing before its superblock says Inconsistent, and clears a bit on
//! disk only after the block is durable. A crash can therefore leave extra bits set, but never a stale block
//! marked as in sync.
//!
//! A block that the source cannot read keeps the resync open, so that writes are still replicated. The target asks
//! for it again until an application has written it, or the disk has recovered.

use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{BlockAck, Data, Packet};
use units::SectorRange;

use crate::connection::Connection;
use crate::connection::protocol_version::{ID_ASK_AGAIN, ID_SYNCER, PROTOCOL_TARGET_REPORTS_END};
use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, IoFault, Level, Payload, Slice, Tag};
use crate::handlers::Handler;
use crate::metadata::disk::BLOCK_SECTORS;
use crate::request::disk_ops::DiskOpKind;
use crate::request::range_locks::LockOwner;
use crate::resync::session::{DataReply, ResyncRequest};
use crate::resync_after::ResyncActivity;
use crate::state::State;
use crate::time::Instant;
use crate::volume_jobs::FollowUp;

impl Device {
    /// Returns when a sync target should next try to send requests.
    pub(crate) fn resync_deadline(&self, now: Instant) -> Option<Instant> {
        let resync = self.resync.running.as_ref().filter(|_| self.state().conn == C::SyncTarget)?;
        let is_fixed = self.disk.as_ref().is_none_or(|disk| disk.options.c_plan_ahead_ds == 0);
        Some(resync.controller().deadline(now, is_fixed))
    }

    /// Whether a resync runs that has copied everything but unreadable blocks.
    pub(crate) fn awaits_unreadable_blocks(&self) -> bool {
        let (Some(disk), Some(resync)) = (&self.disk, &self.resync.running) else { return false };
        let unreadable = match self.state().conn {
            C::SyncTarget | C::PausedSyncT => resync.retries.unreadable_blocks(),
            _ => disk.unreadable.count() + disk.lost.blocks(),
        };
        (1..=unreadable).contains(&disk.bitmap.count())
    }

    /// Tells the devices that depend on this one through `resync-after` of a change. They do not wait for unreadable
    /// blocks.
    pub(crate) fn report_resync_activity(&mut self, ctx: &mut Context) {
        let of_state = self.state().resync_activity();
        let activity =
            ResyncActivity { syncs: of_state.syncs && !self.awaits_unreadable_blocks(), ..of_state };
        let former = self.resync.reported.replace(activity).unwrap_or(State::NEW.resync_activity());
        if activity != former {
            ctx.out.push(Action::ResyncActivityChanged { minor: self.minor(), activity });
        }
    }

    /// Records that a resync has made `range` equal on both disks.
    pub(super) fn mark_synced(&mut self, range: SectorRange) {
        if let Some(disk) = &mut self.disk {
            disk.bitmap.clear_range(range);
            disk.mark_written(range);
        }
        if let Some(resync) = &mut self.resync.running {
            resync.retries.synced(range.start / BLOCK_SECTORS);
        }
    }

    /// Whether the resync should pause, because applications have used the device since the last check and
    /// the resync is faster than `c-min-rate`.
    pub(crate) fn should_throttle_resync(&mut self, now: Instant) -> bool {
        let (progress, left) = match (self.verify.running(), &self.resync.running) {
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

/// Copies the blocks of one volume's resync, on the source or the target. It calls no other job.
pub(crate) struct Resyncer<'a> {
    pub ctx: &'a mut Context,
    pub connection: &'a mut Connection,
    pub device: &'a mut Device,
    pub volume: u16,
    /// What other jobs must do once the current step has returned.
    pub then: &'a mut Vec<FollowUp>,
}

impl Resyncer<'_> {
    /// Target: requests the next out-of-sync blocks, as many as the rate and the in-flight limit allow.
    pub(crate) fn request_blocks(&mut self) {
        let now = self.ctx.now;
        let conn = self.device.state().conn;
        let size_sectors = self.device.size_sectors();
        let (Some(disk), Some(resync)) = (&self.device.disk, &mut self.device.resync.running) else { return };
        resync.record_progress(now, disk.bitmap.count());
        if conn != C::SyncTarget || !resync.may_request(&disk.sync) {
            return;
        }
        let is_due = resync.controller().is_due(now);
        let throttled = is_due && self.device.should_throttle_resync(now);
        let (Some(disk), Some(resync)) = (&self.device.disk, &mut self.device.resync.running) else { return };
        if is_due {
            resync.step_controller(now, &disk.options, self.connection.options().max_buffers, throttled);
        }
        let bytes_max = self.connection.agreed().bio_bytes_max();
        let ranges = resync.next_requests(now, disk, size_sectors, bytes_max, &mut self.device.gate);
        if resync.take_bitmap_write_due(now) {
            self.device.write_bitmap(self.ctx, DiskOpKind::BitmapPages);
        }
        for range in ranges {
            self.send_request(range);
        }
    }

    /// Target: handles `P_RS_DATA_REPLY` by writing the block.
    pub(crate) fn data_received(&mut self, reply: Data, payload: Payload, len: u32) {
        self.device.counters.received_kib += u64::from(len) / 1024;
        let usable = self.device.has_usable_disk();
        let resync = self.device.resync.running.as_mut();
        match resync.map_or(DataReply::Unknown, |r| r.data_received(reply.sector, payload, len, usable)) {
            DataReply::Accepted(range) => {
                if self.device.locks.lock(range, LockOwner::Resync(range.start)).is_some() {
                    self.start_write(range.start);
                }
            }
            DataReply::Invalid => {
                self.ctx.out.push(Action::Release { payload });
                self.then
                    .push(FollowUp::ProtocolError("RSDataReply does not match the length of its request"));
            }
            // The request belongs to a resync that was aborted, for example because the disk failed.
            DataReply::Unknown => self.ctx.out.push(Action::Release { payload }),
        }
    }

    /// Target: submits the write of a resync block that has acquired its range lock.
    pub(crate) fn start_write(&mut self, sector: u64) {
        let Some((tag, request)) =
            self.device.resync.running.as_mut().and_then(|r| r.begin_write(self.ctx, sector))
        else {
            return;
        };
        let range = request.range;
        let payload = request.payload;
        let may_unmap = self.device.discards_zero();
        self.device.disk_ops.start(tag, DiskOpKind::ResyncWrite { sector });
        self.device.counters.disk_written_kib += range.bytes() / 1024;
        self.ctx.out.push(match payload {
            Some(payload) => {
                let data = Slice { payload, offset: 0, len: range.bytes() as u32 };
                Action::Write { tag, volume: self.volume, range, data, fua: false }
            }
            None => Action::WriteZeroes { tag, volume: self.volume, range, may_unmap },
        });
    }

    /// Target: handles the completion of a resync write. Clears the bits and acknowledges the block.
    pub(crate) fn write_done(&mut self, sector: u64, tag: Tag, outcome: Result<(), IoFault>) {
        let Some(request) = self.device.resync.running.as_mut().and_then(|r| r.finish_write(sector, tag))
        else {
            return;
        };
        if let Some(payload) = request.payload {
            self.ctx.out.push(Action::Release { payload });
        }
        let len = request.range.bytes() as u32;
        match outcome {
            Ok(()) => {
                self.device.mark_synced(request.range);
                let ack = self.connection.ack(sector, len, ID_SYNCER);
                self.connection.send_meta(self.ctx, self.volume, Packet::RsWriteAck(ack));
            }
            Err(IoFault) => {
                let ack = self.connection.ack(sector, len, ID_SYNCER);
                self.connection.send_meta(self.ctx, self.volume, Packet::NegAck(ack));
            }
        }
        self.then.push(FollowUp::Unlock(request.range));
        self.then.push(FollowUp::ReleaseGate(request.range));
        if outcome.is_err() {
            self.block_failed(request.range);
            self.then.push(FollowUp::DataIoFailed(request.range));
        }
    }

    /// Target: handles a refused request. `is_permanent` is set for a read error (`P_NEG_RS_DREPLY`) and
    /// clear for `P_RS_CANCEL`.
    pub(crate) fn refusal_received(&mut self, ack: BlockAck, is_permanent: bool) {
        let Some(resync) = self.device.resync.running.as_mut() else { return };
        let Some(range) = resync.refusal_received(ack.sector) else { return };
        self.then.push(FollowUp::ReleaseGate(range));
        if !is_permanent {
            return;
        }
        if ack.block_id == ID_ASK_AGAIN {
            return self.ask_again(range);
        }
        let is_first = resync.failed_blocks() == 0;
        resync.record_failure(range);
        if is_first {
            self.log_refusal(range);
        }
    }

    /// Target: schedules the requests for a range that the source cannot read now, and records it as lost once it is
    /// narrowed down to one block.
    fn ask_again(&mut self, range: SectorRange) {
        let (Some(disk), Some(resync)) = (&mut self.device.disk, &mut self.device.resync.running) else {
            return;
        };
        let block = range.start / BLOCK_SECTORS;
        let starts_run =
            !resync.retries.is_unreadable(block) && (block == 0 || !resync.retries.is_unreadable(block - 1));
        resync.ask_again(range);
        if !resync.retries.is_unreadable(block) {
            return;
        }
        disk.mark_lost(range);
        if starts_run {
            self.log_refusal(range);
        }
    }

    fn log_refusal(&mut self, range: SectorRange) {
        let minor = self.device.minor();
        let text =
            format!("drbd{minor}: the sync source cannot read sector {} (+{})", range.start, range.count);
        self.ctx.log(Level::Error, text);
    }

    /// Source: records that the target is told to ask again for a block.
    pub(crate) fn block_postponed(&mut self) {
        if let Some(resync) = &mut self.device.resync.running {
            resync.has_postponed = true;
        }
    }

    /// Source: ends the resync, because a target that does not ask again has ended it without the unreadable blocks.
    pub(crate) fn target_gave_up(&mut self) {
        let left = self.device.dirty_blocks();
        if let Some(resync) = &mut self.device.resync.running {
            resync.target_gave_up(left);
        }
        self.finish();
    }

    /// Source: counts the target's positive or negative acknowledgement of a resync block.
    pub(crate) fn count_ack(&mut self, ack: BlockAck) {
        if ack.block_id == ID_SYNCER {
            self.device.catch_up.reply_acked();
        }
    }

    /// Source: clears the bits of a range that the target has acknowledged.
    fn block_in_sync(&mut self, ack: BlockAck) {
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        let inside = ack.sector.checked_add(range.count).is_some_and(|end| end <= self.device.size_sectors());
        if !inside || range.count == 0 {
            return self.then.push(FollowUp::ProtocolError("an acknowledgement beyond the device"));
        }
        let now = self.ctx.now;
        // Ignore a late acknowledgement from an aborted resync: the block may have been written here since.
        if let (Some(disk), Some(resync)) = (&mut self.device.disk, &mut self.device.resync.running) {
            disk.bitmap.clear_range(range);
            resync.record_progress(now, disk.bitmap.count());
        }
    }

    /// Finishes the resync if only failed blocks remain out of sync.
    pub(crate) fn finish_if_done(&mut self, is_detaching: bool) {
        let target_reports_end = self.connection.agreed().protocol >= PROTOCOL_TARGET_REPORTS_END;
        let left = self.device.dirty_blocks();
        let conn = self.device.state().conn;
        let Some(resync) = &mut self.device.resync.running else { return };
        if !resync.has_copied_all(left) {
            return;
        }
        match conn {
            // A source that has agreed to a detach no longer replicates to this disk, so it must not become
            // UpToDate.
            C::SyncTarget | C::PausedSyncT if is_detaching => {}
            C::SyncTarget | C::PausedSyncT if resync.is_prepared() => {
                if !resync.is_draining() {
                    self.connection.flush_epoch(self.ctx);
                    resync.begin_drain(self.connection.transfer_log.newest_closed());
                }
                if !resync.is_drained(|epoch| self.connection.transfer_log.is_settled(epoch)) {
                    return;
                }
                // Flush the data first, then write the cleared bits. The superblock follows when this job
                // completes.
                let job = self.device.write_bitmap(self.ctx, DiskOpKind::ResyncEnd);
                if let Some(resync) = &mut self.device.resync.running {
                    resync.await_end(job);
                }
            }
            // The target reports when everything is durable. Until then its disk does not count as UpToDate.
            C::SyncSource | C::PausedSyncS if !resync.awaits_target() || !target_reports_end => {
                self.finish();
            }
            _ => {}
        }
    }

    /// Target: finishes the resync once its data and bitmap are durable.
    pub(crate) fn end_durable(&mut self, tag: Tag, outcome: Result<(), IoFault>, is_detaching: bool) {
        if outcome.is_err() {
            return self.then.push(FollowUp::DiskFailed);
        }
        let syncing = matches!(self.device.state().conn, C::SyncTarget | C::PausedSyncT);
        let is_awaited =
            syncing && self.device.resync.running.as_mut().is_some_and(|resync| resync.end_written(tag));
        // If the peer refuses a pending detach, the resync finishes afterwards.
        if is_awaited && !is_detaching {
            self.finish();
        }
    }

    /// Updates the UUIDs and disk states at the end of a resync, and runs the handlers
    /// (`drbd_resync_finished`).
    fn finish(&mut self) {
        let now = self.ctx.now;
        let Some(resync) = self.device.resync.running.take() else { return };
        let (seconds, paused, speed) = resync.progress().summary(now, resync.progress().total);
        let target = matches!(self.device.state().conn, C::SyncTarget | C::PausedSyncT);
        let mut next = State { conn: C::Connected, ..self.device.state() };
        if resync.failed_blocks() == 0 {
            next.disk = D::UpToDate;
            next.pdsk = D::UpToDate;
            let role = self.device.state().role;
            if let Some(disk) = &mut self.device.disk {
                if target && let Some(peer) = &self.device.uuid_exchange.peer() {
                    disk.uuids.adopt(peer, role);
                    disk.sync.own_resync_ended();
                    self.device.resync.ending.reported(self.connection.transfer_log.open_number());
                } else {
                    disk.uuids.retire_bitmap_uuid();
                    disk.sync.resync_ended();
                }
                self.device.uuid_exchange.assume_peer_has(disk.uuids);
            }
        } else if target {
            next.disk = D::Inconsistent;
            next.pdsk = D::UpToDate;
        } else {
            next.disk = D::UpToDate;
            next.pdsk = D::Inconsistent;
        }
        let minor = self.device.minor();
        self.ctx.info(format_args!("Resync done (total {seconds} sec; paused {paused} sec; {speed} K/sec)"));
        if let Some(line) = resync.savings().summary(resync.progress().total) {
            self.ctx.info(format_args!("drbd{minor}: {line}"));
        }
        if resync.failed_blocks() != 0 {
            self.ctx.log(Level::Error, format_args!("{} failed blocks", resync.failed_blocks()));
        }
        self.then.push(FollowUp::Transition(next));
        if target {
            self.then.push(FollowUp::CallHandler(Handler::AfterResyncTarget));
        } else {
            self.then.push(FollowUp::UnfenceIfInSync);
        }
    }

    /// Aborts the resync, and releases the locks and payloads of its pending requests.
    pub(crate) fn abort(&mut self) {
        let Some(resync) = self.device.resync.running.take() else { return };
        let mut dropped: Vec<ResyncRequest> = Vec::new();
        for request in resync.abort() {
            match request.writing {
                // A block that is being written keeps its locks until the disk completes it.
                Some(tag) => self.device.disk_ops.orphan_resync_write(tag, request.range, request.payload),
                None => dropped.push(request),
            }
        }
        let (_, admitted) = self.device.locks.withdraw(|owner| {
            dropped
                .iter()
                .any(|request| request.has_reply() && *owner == LockOwner::Resync(request.range.start))
        });
        for request in dropped {
            self.then.extend(request.payload.map(FollowUp::Release));
            self.then.push(FollowUp::ReleaseGate(request.range));
        }
        self.then.extend(admitted.into_iter().map(FollowUp::LockAcquired));
    }

    /// Handles a resync acknowledgement in state Ahead.
    ///
    /// The peer now considers the range in sync, but it may have been written here since. So the local bits
    /// stay set, and the peer is told again that the range is out of sync.
    fn resend_out_of_sync(&mut self, ack: BlockAck) {
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        if self.device.disk.as_ref().is_some_and(|disk| disk.bitmap.any_set(range)) {
            self.connection.send(
                self.ctx,
                self.volume,
                Packet::OutOfSync { sector: ack.sector, blksize: ack.blksize },
                None,
            );
        }
    }

    /// Counts blocks that could not be resynced. The resync skips them, and the target stays Inconsistent
    /// (`drbd_rs_failed_io`).
    pub(crate) fn block_failed(&mut self, range: SectorRange) {
        if let Some(resync) = self.device.resync.running.as_mut() {
            resync.record_failure(range);
        }
    }

    /// Source: handles `P_RS_WRITE_ACK`.
    pub(crate) fn write_ack_received(&mut self, ack: BlockAck) {
        self.count_ack(ack);
        if self.device.state().conn == C::Ahead {
            self.resend_out_of_sync(ack);
        } else {
            self.block_in_sync(ack);
        }
    }

    /// Source: handles the target's report that the resync has finished.
    pub(crate) fn end_reported(&mut self, is_detaching: bool) {
        if let Some(resync) = &mut self.device.resync.running {
            resync.target_reported_end();
        }
        self.finish_if_done(is_detaching);
    }
}
