//! [`EpochFlusher`]: makes the peer's writes durable, and confirms its barriers.

use crate::connection::Connection;
use crate::context::Context;
use crate::device::Device;
use crate::devices::Devices;
use crate::event::Action;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;

/// Flushes the local disks for the peer's epochs, and after a lost connection.
pub(crate) struct EpochFlusher<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a mut Devices,
    pub connection: &'a mut Connection,
}

impl Resource {
    pub(crate) fn epoch_flusher(&mut self) -> EpochFlusher<'_> {
        let Self { ctx, devices, connection, .. } = self;
        EpochFlusher { ctx, devices, connection }
    }
}

impl EpochFlusher<'_> {
    /// Flushes the local disks once for all epochs (groups of writes between two `P_BARRIER`s) whose writes
    /// from the peer have completed. The epochs are acknowledged to the peer when the flush completes.
    pub(crate) fn acknowledge_epochs(&mut self) {
        let Self { devices, ctx, connection, .. } = self;
        let epoch_writes_max = connection.epoch_writes_max();
        if !connection.peer_epochs.begin_flush(ctx.now, epoch_writes_max) {
            return self.confirm_flushed_epochs();
        }
        for device in devices.iter_mut().filter(|d| d.has_usable_disk()) {
            if device.disk.as_ref().is_some_and(|disk| disk.options.disk_flushes) {
                let tag = ctx.tag();
                device.disk_ops.start(tag, DiskOpKind::EpochFlush { incarnation: connection.incarnation() });
                connection.peer_epochs.volume_flush_issued();
                ctx.out.push(Action::Flush { tag, volume: device.volume() });
            }
        }
        self.confirm_flushed_epochs();
    }

    /// Handles one volume's successful flush for the peer's epochs, unless the connection has been replaced since.
    pub(super) fn epoch_flush_done(&mut self, incarnation: u64) {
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
            || self.devices.iter().any(Device::is_resync_end_unrecorded)
        {
            return;
        }
        for ack in self.connection.peer_epochs.take_confirmations() {
            self.connection.send_meta(self.ctx, 0, ack);
        }
    }
}
