//! Dispatches the completions of disk operations, and computes the engine's next timer deadline.

use std::time::Duration;

use drbd_format::names::ConnectionState as C;

use crate::device::DiskOpKind;
use crate::event::{Action, InspectionResult, IoFault, Payload, Tag};
use crate::resource::Resource;
use crate::time::Instant;

/// An epoch is closed this long after its last write, so that the peer flushes and the extents are released.
const EPOCH_IDLE: Duration = Duration::from_millis(200);

impl Resource {
    /// Returns the volume that issued the disk operation `tag`.
    fn volume_of(&self, tag: Tag) -> Option<u16> {
        self.devices.iter().find(|(_, d)| d.operations.contains_key(&tag)).map(|(&volume, _)| volume)
    }

    pub(crate) fn io_done(&mut self, tag: Tag, outcome: Result<(), IoFault>) {
        let volume = self.volume_of(tag);
        let device = volume.and_then(|volume| self.devices.get_mut(&volume));
        let kind = device.and_then(|device| {
            device.meta_jobs.remove(&tag);
            device.operations.remove(&tag)
        });
        let Some((volume, kind)) = volume.zip(kind) else {
            // The operation hung in a disk that was detached by force. No request waits for its data any
            // more.
            return self.turn.out.push(Action::Release { payload: Payload(tag.0) });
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
                    self.turn.out.push(Action::Release { payload });
                }
                self.unlock(volume, range);
                self.release_gate(volume, range);
            }
            DiskOpKind::EpochFlush { connection } => self.epoch_flush_done(volume, connection, outcome),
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

    /// Handles the result of an [`Action::Inspect`].
    pub(crate) fn inspected(&mut self, tag: Tag, finding: InspectionResult) {
        let Some(volume) = self.volume_of(tag) else { return };
        let kind = self.devices.get_mut(&volume).and_then(|d| d.operations.remove(&tag));
        match kind {
            Some(DiskOpKind::PeerReadInspection) => self.peer_read_inspected(volume, tag, finding),
            Some(DiskOpKind::Checksum { range, block }) => {
                self.checksum_computed(volume, tag, range, block, finding);
            }
            Some(DiskOpKind::VerifyCompare { range, block, digest }) => {
                self.verify_block_inspected(volume, tag, range, [block, digest], finding);
            }
            _ => {}
        }
    }

    fn bitmap_written_before_exchange(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        if outcome.is_err() {
            return self.disk_failed(volume);
        }
        let awaited = |d: &crate::device::Device| d.state.conn == C::WFBitMapS && d.bitmap_job == Some(tag);
        if self.devices.get(&volume).is_some_and(awaited) {
            self.send_bitmap(volume);
        }
    }

    /// Closes the open epoch if it has had no write for [`EPOCH_IDLE`].
    pub(crate) fn close_idle_epoch(&mut self) {
        let idle = self.turn.now.since(self.link.epoch_touched_at) >= EPOCH_IDLE;
        if idle && self.link.transfer_log.open_len() > 0 && self.link.is_open() {
            self.link.flush_epoch(&mut self.turn);
        }
    }

    /// Returns the time at which the driver must send [`Event::Timeout`] if no other event arrives first.
    pub fn deadline(&self) -> Option<Instant> {
        let now = self.turn.now;
        let epoch = self.link.is_open() && self.link.transfer_log.open_len() > 0;
        let lease_expiry = self.lease.until.filter(|until| *until >= now);
        let of_devices = self.devices.values().flat_map(|d| {
            let slowed = (!d.throttled_reads.is_empty()).then_some(d.throttled_until);
            let cooling = d.disk.as_ref().and_then(|disk| disk.activity_log.next_cooling());
            let sync = [d.resync_deadline(now), d.verify_deadline(now), d.catch_up_at];
            sync.into_iter().chain([d.disk_deadline(), slowed, cooling])
        });
        let of_link = [
            self.connection_deadline(),
            epoch.then(|| self.link.epoch_touched_at + EPOCH_IDLE),
            lease_expiry.map(|until| until + Duration::from_nanos(1)),
        ];
        of_link.into_iter().chain(of_devices).flatten().min()
    }
}
