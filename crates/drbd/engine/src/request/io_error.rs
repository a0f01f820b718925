//! Handling of a failing backing device: `on-io-error` and `disk-timeout`.
//!
//! An error on user data may be passed on without detaching. An error on metadata always detaches the disk.
//! Upstream: `__drbd_chk_io_error_` (drbd_int.h).

use drbd_format::names::DiskState as D;
use units::SectorRange;

use crate::device::Device;
use crate::event::{IoFault, Level};
use crate::handlers::Handler;
use crate::resource::Resource;
use crate::state::State;
use crate::time::{Instant, tenths};

/// `on-io-error pass_on` (`EP_PASS_ON`).
const PASS_ON: u32 = 0;

/// `on-io-error call-local-io-error` (`EP_CALL_HELPER`).
const CALL_HANDLER: u32 = 1;

impl Device {
    /// Returns when `disk-timeout` expires for the oldest application request or metadata job on the disk
    /// (`request_timer_fn`, `wait_until_done_or_force_detached`).
    pub(crate) fn disk_deadline(&self) -> Option<Instant> {
        let timeout_ds = self.disk.as_ref()?.options.disk_timeout_ds;
        if timeout_ds == 0 {
            return None;
        }
        let oldest =
            [self.requests.oldest_at_disk(), self.disk_ops.oldest_meta_job()].into_iter().flatten().min()?;
        Some(oldest + tenths(timeout_ds))
    }
}

impl Resource {
    /// Detaches a volume's disk after an I/O error, and notifies the peer.
    pub(crate) fn disk_failed(&mut self, volume: u16) {
        let Some(device) = self.devices.get(&volume) else { return };
        if device.disk.is_none() || device.state().disk <= D::Failed {
            return;
        }
        let minor = device.minor();
        let calls = device.disk.as_ref().is_some_and(|disk| disk.options.on_io_error == CALL_HANDLER);
        self.ctx.log(Level::Error, format_args!("drbd{minor}: local IO failed. Detaching..."));
        if calls {
            // Start the handler before the peer is notified: if it resets the machine, that should look like
            // a crash.
            self.call_handler(Handler::LocalIoError, volume);
        }
        self.drop_disk(volume);
    }

    /// Detaches the disk if a request has exceeded `disk-timeout`.
    pub(crate) fn check_disk_timeout(&mut self, volume: u16) {
        let deadline = self.devices.get(&volume).and_then(Device::disk_deadline);
        if deadline.is_some_and(|at| at <= self.ctx.now) {
            self.ctx.log(Level::Warning, "Local backing device failed to meet the disk-timeout");
            self.disk_failed(volume);
            self.abort_disk_io(volume);
        }
    }

    /// Fails all operations pending on a disk that was detached by force, whatever their real outcome will be
    /// (`tl_abort_disk_io`). The driver keeps their buffers, and keeps the device open, until they complete.
    pub(crate) fn abort_disk_io(&mut self, volume: u16) {
        let hanging = self.devices.get(&volume).map(|d| d.disk_ops.at_disk()).unwrap_or_default();
        for tag in hanging {
            self.io_done(tag, Err(IoFault));
        }
    }

    /// Counts blocks that could not be resynced. The resync skips them, and the target stays Inconsistent
    /// (`drbd_rs_failed_io`).
    pub(crate) fn resync_block_failed(&mut self, volume: u16, range: SectorRange) {
        if let Some(resync) = self.devices.get_mut(&volume).and_then(|d| d.resync.as_mut()) {
            resync.record_failure(range);
        }
    }

    /// Applies `on-io-error` after a read or write of user data has failed.
    pub(crate) fn data_io_failed(&mut self, volume: u16, range: SectorRange) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let passes_on = device.disk.as_ref().is_some_and(|disk| disk.options.on_io_error == PASS_ON);
        if !passes_on || device.state().disk <= D::Negotiating {
            return self.disk_failed(volume);
        }
        device.set_out_of_sync(range);
        let (minor, state) = (device.minor(), device.state());
        self.ctx.log(Level::Error, format_args!("drbd{minor}: Local IO failed."));
        if state.disk > D::Inconsistent {
            self.transition(volume, State { disk: D::Inconsistent, ..state });
        }
    }
}
