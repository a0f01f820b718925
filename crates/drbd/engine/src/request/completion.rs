//! Dispatches the completions of disk operations and inspections.

use crate::event::{Action, InspectionResult, IoFault, Payload, Tag};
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
            DiskOpKind::Flush => self.local_flush_done(volume, tag, outcome),
            DiskOpKind::PeerWrite { write } => self.peer_write_done(volume, write, outcome),
            DiskOpKind::PeerRead => self.peer_read_done(volume, tag, outcome),
            DiskOpKind::VerifyRead { range } => self.verify_read_done(volume, tag, range, outcome),
            // These are inspections, which complete with `Event::Inspected` instead.
            DiskOpKind::PeerReadInspection
            | DiskOpKind::VerifyCompare { .. }
            | DiskOpKind::Checksum { .. } => {}
            DiskOpKind::ChecksumRead { range } => self.checksum_read_done(volume, tag, range, outcome),
            DiskOpKind::ResyncWrite { sector } => self.resync_written(volume, sector, tag, outcome),
            DiskOpKind::OrphanedResyncWrite { range, payload } => {
                if let Some(payload) = payload {
                    self.ctx.out.push(Action::Release { payload });
                }
                self.unlock(volume, range);
                self.release_gate(volume, range);
            }
            DiskOpKind::EpochFlush { incarnation } => self.epoch_flush_done(volume, incarnation, outcome),
            DiskOpKind::FinalFlush => self.final_flush_done(volume, tag, outcome),
            DiskOpKind::ActivityLog => self.activity_log_written(volume, outcome),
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
            DiskOpKind::ResyncEnd => self.resync_end_durable(volume, tag, outcome),
        }
    }

    /// Continues the peer read, checksum request or verify for which the driver has computed or compared a
    /// digest, or checked for zeroes.
    pub(crate) fn inspected(&mut self, tag: Tag, finding: InspectionResult) {
        let Some((volume, kind)) = self.finish_disk_op(tag) else { return };
        match kind {
            DiskOpKind::PeerReadInspection => self.peer_read_inspected(volume, tag, finding),
            DiskOpKind::Checksum { range, block } => {
                self.checksum_computed(volume, tag, range, block, finding)
            }
            DiskOpKind::VerifyCompare { range, block, digest } => {
                self.verify_block_inspected(volume, tag, range, [block, digest], finding);
            }
            _ => {}
        }
    }

    /// Removes a pending disk operation, and returns its volume and purpose.
    fn finish_disk_op(&mut self, tag: Tag) -> Option<(u16, DiskOpKind)> {
        self.devices.iter_mut().find_map(|(&volume, device)| Some((volume, device.disk_ops.finish(tag)?)))
    }
}
