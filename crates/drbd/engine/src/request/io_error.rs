//! Handling of a failing backing device: `on-io-error` and `disk-timeout`.
//!
//! An error on user data may be passed on without detaching. An error on metadata always detaches the disk.
//! `read_errors` has the exceptions.
//! Upstream: `__drbd_chk_io_error_` (drbd_int.h).

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use units::SectorRange;

use crate::device::Device;
use crate::event::{Action, IoFault, Level};
use crate::handlers::Handler;
use crate::resource::Resource;
use crate::state::State;
use crate::time::{Instant, tenths};

/// `on-io-error pass_on` (`EP_PASS_ON`).
const PASS_ON: u32 = 0;

/// `on-io-error call-local-io-error` (`EP_CALL_HELPER`).
pub(super) const CALL_HANDLER: u32 = 1;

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
        let device = &self.devices[volume];
        if device.disk.is_none() || device.state().disk <= D::Failed {
            return;
        }
        let minor = device.minor();
        let calls = device.disk.as_ref().is_some_and(|disk| disk.options.on_io_error == CALL_HANDLER);
        self.ctx.log(Level::Error, format_args!("drbd{minor}: local IO failed. Detaching..."));
        if calls {
            // Start the handler before the peer is notified: if it resets the machine, that should look like
            // a crash.
            self.handler_runner().call(Handler::LocalIoError, volume);
        }
        self.drop_disk(volume);
    }

    /// Detaches the disk if a request has exceeded `disk-timeout`.
    pub(crate) fn check_disk_timeout(&mut self, volume: u16) {
        let deadline = self.devices[volume].disk_deadline();
        if deadline.is_some_and(|at| at <= self.ctx.now) {
            self.ctx.log(Level::Warning, "Local backing device failed to meet the disk-timeout");
            self.disk_failed(volume);
            self.abort_disk_io(volume);
        }
    }

    /// Fails all operations pending on a disk that was detached by force, whatever their real outcome will be
    /// (`tl_abort_disk_io`). The driver keeps their buffers, and keeps the device open, until they complete.
    pub(crate) fn abort_disk_io(&mut self, volume: u16) {
        let hanging = self.devices[volume].disk_ops.at_disk();
        for tag in hanging {
            self.io_done(tag, Err(IoFault));
        }
    }

    /// Applies `on-io-error` after a read or write of user data has failed.
    pub(crate) fn data_io_failed(&mut self, volume: u16, range: SectorRange) {
        let device = &mut self.devices[volume];
        if device.disk.is_some() {
            let minor = device.minor();
            let text = format!(
                "drbd{minor}: I/O error on the backing device at sector {} (+{})",
                range.start, range.count
            );
            self.ctx.log(Level::Error, text);
        }
        let passes_on = device.disk.as_ref().is_some_and(|disk| disk.options.on_io_error == PASS_ON);
        if !passes_on || device.state().disk <= D::Negotiating {
            return self.disk_failed(volume);
        }
        device.set_out_of_sync(range);
        let minor = device.minor();
        let state = device.state();
        self.ctx.log(Level::Error, format_args!("drbd{minor}: Local IO failed."));
        if state.disk > D::Inconsistent {
            self.apply_state_change(volume, State { disk: D::Inconsistent, ..state });
        }
    }

    /// Detaches a volume's disk, through the states Failed and Diskless, and continues the writes that waited
    /// for its activity log.
    pub(crate) fn drop_disk(&mut self, volume: u16) {
        if self.devices[volume].disk.is_none() {
            return;
        }
        let state = self.devices[volume].state();
        self.apply_state_change(volume, State { disk: D::Failed, ..state });
        self.step_resync(volume, |resync| resync.abort());
        self.connection.transfer_log.clear_extents(volume);
        self.suspension.clear_extents(volume);
        let device = &mut self.devices[volume];
        device.requests.clear_extents();
        device.peer_writes.clear_extents();
        if let Some(disk) = &device.disk
            && let Some(fallback) = disk.sync.fallback_uuid()
        {
            device.exposed.roll_back(disk.uuids.current(), fallback);
        }
        if device.state().role == Role::Primary
            && device.state().conn >= C::Connected
            && device.state().pdsk == D::UpToDate
            && let Some(peer) = &device.uuid_exchange.peer()
        {
            device.exposed.switch_to_peer(peer.current);
            if device.state().peer == Role::Primary {
                device.exposed.mark_overtaken();
            }
        }
        let waiting = device.disk.as_mut().map(|disk| disk.activity_log.abandon()).unwrap_or_default();
        device.detached_with_differences = device.has_differences();
        device.disk = None;
        device.set_fences(false);
        let state = device.state();
        self.apply_state_change(volume, State { disk: D::Diskless, ..state });
        self.ctx.out.push(Action::DropDisk { volume });
        for tag in waiting {
            self.extents_acquired(volume, tag);
        }
        self.resume_parked_writes(volume);
        if self.connection.peer_epochs.has_unconfirmed_writes() {
            // The peer's writes can no longer be flushed. Its barriers must not be confirmed, but its flushes
            // must not wait forever. Losing the connection makes it mark those writes out of sync.
            self.lose_connection(C::NetworkFailure);
        }
    }
}
