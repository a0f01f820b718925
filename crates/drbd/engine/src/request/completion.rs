//! Dispatches the completions of disk operations, inspections and handlers.

use crate::admin::running_handlers::Continuation;
use crate::event::{Action, InspectionResult, IoFault, Payload, Tag};
use crate::handlers::HandlerRun;
use crate::metadata::waiters::{DurableWaiter, OnDurable};
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;

impl Resource {
    pub(crate) fn io_done(&mut self, tag: Tag, outcome: Result<(), IoFault>) {
        let Some((volume, kind)) = self.finish_disk_op(tag) else {
            // The operation hung in a disk that was detached by force. No request waits for its data any
            // more.
            return self.ctx.out.push(Action::Release { payload: Payload(tag.0) });
        };
        match kind {
            DiskOpKind::Fragment => self.fragment_written(volume, tag, outcome),
            DiskOpKind::Read => self.local_read_done(volume, tag, outcome),
            DiskOpKind::Probe => self.disk_probe_done(volume, tag, outcome),
            DiskOpKind::Flush => self.local_flush_done(volume, tag, outcome),
            DiskOpKind::PeerWrite { write } => self.peer_write_done(volume, write, outcome),
            DiskOpKind::PeerRead => self.peer_read_done(volume, tag, outcome),
            DiskOpKind::VerifyRead { range } => {
                self.unlock_range(volume, range);
                self.step_verify(volume, |verify| verify.read_done(tag, range, outcome));
            }
            // These are inspections, which complete with `Event::Inspected` instead.
            DiskOpKind::PeerReadInspection
            | DiskOpKind::VerifyCompare { .. }
            | DiskOpKind::Checksum { .. } => {}
            DiskOpKind::ChecksumRead { range } => {
                self.step_resync(volume, |resync| resync.checksum_read_done(tag, range, outcome))
            }
            DiskOpKind::ResyncWrite { sector } => {
                self.step_resync(volume, |resync| resync.write_done(sector, tag, outcome))
            }
            DiskOpKind::OrphanedResyncWrite { range, payload } => {
                if let Some(payload) = payload {
                    self.ctx.out.push(Action::Release { payload });
                }
                self.unlock_range(volume, range);
                self.release_gate(volume, range);
            }
            // The epochs stay unconfirmed. Dropping the disk also drops the connection, so the peer marks
            // their writes out of sync.
            DiskOpKind::EpochFlush { .. } if outcome.is_err() => self.disk_failed(volume),
            DiskOpKind::EpochFlush { incarnation } => self.epoch_flusher().epoch_flush_done(incarnation),
            DiskOpKind::FinalFlush => {
                if self.epoch_flusher().final_flush_done(volume, tag) && outcome.is_err() {
                    self.disk_failed(volume);
                }
            }
            DiskOpKind::ActivityLog(unit) => self.log_transaction_written(volume, unit, outcome),
            DiskOpKind::SuperBlock(version) => self.superblock_written(volume, version, outcome),
            DiskOpKind::BitmapPages | DiskOpKind::FreshActivityLog => {
                if outcome.is_err() {
                    self.disk_failed(volume);
                }
            }
            DiskOpKind::BitmapBeforeExchange => self.bitmap_written_before_exchange(volume, tag, outcome),
            DiskOpKind::BitmapBeforeFullSync => self.bitmap_written_before_full_resync(volume, tag, outcome),
            DiskOpKind::BitmapBeforeResync => self.bitmap_written_before_resync(volume, tag, outcome),
            DiskOpKind::Resize => self.resize_written(volume, tag, outcome),
            DiskOpKind::ResyncEnd => {
                let is_detaching = self.waiters.is_detaching(&self.connection, volume);
                self.step_resync(volume, |resync| resync.end_durable(tag, outcome, is_detaching));
            }
        }
    }

    /// Continues the peer read, checksum request or verify for which the driver has computed or compared a
    /// digest, or checked for zeroes.
    pub(crate) fn inspected(&mut self, tag: Tag, finding: InspectionResult) {
        let Some((volume, kind)) = self.finish_disk_op(tag) else { return };
        match kind {
            DiskOpKind::PeerReadInspection => self.peer_read_inspected(volume, tag, finding),
            DiskOpKind::Checksum { range, block } => {
                self.step_resync(volume, |resync| resync.checksum_computed(tag, range, block, finding))
            }
            DiskOpKind::VerifyCompare { range, block, digest } => {
                self.step_verify(volume, |verify| {
                    verify.block_inspected(tag, range, [block, digest], finding)
                });
            }
            _ => {}
        }
    }

    /// Removes a pending disk operation, and returns its volume and purpose.
    fn finish_disk_op(&mut self, tag: Tag) -> Option<(u16, DiskOpKind)> {
        self.devices.iter_mut().find_map(|device| Some((device.volume(), device.disk_ops.finish(tag)?)))
    }

    /// Handles the completion of a superblock write.
    fn superblock_written(&mut self, volume: u16, version: u64, outcome: Result<(), IoFault>) {
        if let Some(disk) = self.devices[volume].disk.as_mut() {
            disk.sync.write_done(version, outcome);
        }
        if outcome.is_err() {
            self.disk_failed(volume);
        }
    }

    /// Runs the deferred work whose superblock version is now durable.
    pub(crate) fn run_durable_waiters(&mut self) {
        for DurableWaiter { volume, then, .. } in self.waiters.take_ready(&self.devices) {
            match then {
                OnDurable::Reply { ticket, warnings } => self.ctx.reply(ticket, Ok(warnings)),
                OnDurable::Complete { request } => {
                    self.fail_write_if_lost(volume, request);
                    self.complete_write(volume, request);
                }
                OnDurable::FailRead { tag } if self.devices[volume].has_only_good_disk() => {
                    self.reader().fail_local_read(volume, tag)
                }
                OnDurable::FailRead { tag } => self.reader().restart_local_read(volume, tag),
                OnDurable::PeerWrite { tag } => {
                    self.log_peer_write(volume, tag);
                    // The activity log was already checked for this event, and the next event may be far off.
                    self.write_activity_log_if_due(volume);
                }
                OnDurable::BeginResync { attempt } => self.sync_uuid_durable(volume, attempt),
                OnDurable::Detach { ticket } => self.finish_detach(ticket, volume),
                OnDurable::AgreeToPromotion { incarnation } => self.agree_to_promotion(volume, incarnation),
            }
        }
    }

    /// Handles the local disk's completion of an application read.
    fn local_read_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        if outcome.is_ok() {
            return self.reader().complete_local_read(volume, tag);
        }
        self.ctx.out.push(Action::Release { payload: Payload(tag.0) });
        let device = &self.devices[volume];
        let range = device.requests.read_range(tag);
        if device.has_only_good_disk() {
            self.kept_disk_failed_read(volume, range);
            self.metadata_writer().when_durable(volume, OnDurable::FailRead { tag });
        } else if device.keeps_unreadable_disk() {
            self.kept_disk_failed_read(volume, range);
            self.reader().redirect_local_read(volume, tag);
        } else {
            self.data_io_failed(volume, range);
            self.reader().restart_local_read(volume, tag);
        }
    }

    /// Handles the local disk's completion of an application flush.
    fn local_flush_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let device = &mut self.devices[volume];
        device.requests.local_flush_done(tag, outcome);
        if outcome.is_err() {
            self.disk_failed(volume);
        }
        self.flusher().finish_flush_if_done(volume, tag);
    }

    /// Continues the work that waited for a handler.
    pub(crate) fn handler_exited(&mut self, run: HandlerRun, status: u8) {
        let Some((handler, after)) = self.handler_runner().record_exit(run, status) else { return };
        match after {
            Continuation::Nothing => {}
            Continuation::Fence { connect_count, reason } => {
                self.fence_handler_exited(status, connect_count, reason)
            }
            Continuation::Resync { volume } => {
                self.before_resync_handler_exited(volume, run, handler, status)
            }
        }
    }
}
