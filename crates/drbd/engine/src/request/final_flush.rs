//! [`FinalFlush`]: makes the writes of a lost connection durable before the next handshake.
//!
//! A Primary that was suspended for fencing assumes that a peer which reconnects as UpToDate has all writes that
//! it acknowledged, and drops them from its transfer log. A later power failure must not take them back.
//! Upstream: `conn_disconnect` waits for the peer's writes and syncs the metadata.

use crate::event::{Action, Tag};
use crate::request::disk_ops::DiskOpKind;
use crate::request::epoch_flush::EpochFlusher;

/// A disk's progress with the unconfirmed writes of a lost connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FinalFlush {
    Done,
    /// The flush waits for the peer's writes that are still in flight.
    Due,
    Issued(Tag),
}

impl EpochFlusher<'_> {
    /// Schedules a flush of all disks if the connection that is being dropped has unconfirmed writes of the
    /// peer.
    pub(crate) fn schedule_final_flush(&mut self) {
        if self.connection.peer_epochs.has_unconfirmed_writes() {
            for disk in self.devices.iter_mut().filter_map(|device| device.disk.as_mut()) {
                disk.final_flush = FinalFlush::Due;
            }
        }
    }

    /// Issues a volume's scheduled flush once no write of the peer is in flight.
    pub(crate) fn issue_final_flush(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        let Some(disk) = device.disk.as_mut().filter(|disk| disk.final_flush == FinalFlush::Due) else {
            return;
        };
        if device.peer_writes.count() != 0 {
            return;
        }
        if !disk.options.disk_flushes {
            disk.final_flush = FinalFlush::Done;
            return;
        }
        let tag = self.ctx.tag();
        disk.final_flush = FinalFlush::Issued(tag);
        device.disk_ops.start(tag, DiskOpKind::FinalFlush);
        self.ctx.out.push(Action::Flush { tag, volume });
    }

    /// Records the completion of the flush `tag`. Returns false if the attached disk did not wait for it.
    pub(super) fn final_flush_done(&mut self, volume: u16, tag: Tag) -> bool {
        let disk = self.devices[volume].disk.as_mut();
        let Some(disk) = disk.filter(|disk| disk.final_flush == FinalFlush::Issued(tag)) else {
            return false;
        };
        disk.final_flush = FinalFlush::Done;
        true
    }
}
