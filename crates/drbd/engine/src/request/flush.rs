//! Application flushes, and the closing of idle epochs.

use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::connection::Connection;
use crate::context::Context;
use crate::devices::Devices;
use crate::event::{Action, IoRequest, IoRequestId, RequestError, Tag};
use crate::request::app_requests::AppFlush;
use crate::request::disk_ops::DiskOpKind;
use crate::request::fragment::IoState;
use crate::resource::Resource;
use crate::state::suspension::Suspension;

/// Runs application flushes on both nodes.
pub(crate) struct Flusher<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a mut Devices,
    pub connection: &'a mut Connection,
    pub suspension: &'a Suspension,
}

impl Resource {
    pub(crate) fn flusher(&mut self) -> Flusher<'_> {
        let Self { ctx, devices, connection, suspension, .. } = self;
        Flusher { ctx, devices, connection, suspension }
    }
}

impl Flusher<'_> {
    /// Makes all completed writes durable on both nodes. `request` is `None` for the engine's own flush
    /// before a demotion.
    pub(crate) fn begin_flush(&mut self, volume: u16, request: Option<IoRequestId>) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let tag = ctx.tag();
        let local = if device.has_usable_disk() {
            device.disk_ops.start(tag, DiskOpKind::Flush);
            ctx.out.push(Action::Flush { tag, volume });
            IoState::Pending
        } else {
            IoState::None
        };
        connection.flush_epoch(ctx);
        device.requests.begin_flush(
            tag,
            AppFlush { request, local, epoch: connection.transfer_log.newest_closed(), started_at: ctx.now },
        );
        self.finish_flush_if_done(volume, tag);
    }

    pub(super) fn finish_flush_if_done(&mut self, volume: u16, tag: Tag) {
        if self.suspension.reasons().fencing {
            return;
        }
        let device = &mut self.devices[volume];
        let conn = device.state().conn;
        let is_settled = |epoch: u32| conn == C::Ahead || self.connection.transfer_log.is_settled(epoch);
        let Some(flush) = device.requests.finish_flush(tag, is_settled) else { return };
        let Some(request) = flush.request else { return };
        // Without an UpToDate disk, completed writes may have been lost with the last one.
        let has_data = device.state().has_current_data();
        if !has_data && self.suspension.reasons().no_data {
            return device.requests.requeue(request, IoRequest::Flush);
        }
        // A failed local flush is harmless only if the peer is UpToDate.
        let is_durable = has_data && (flush.local != IoState::Failed || device.state().pdsk == D::UpToDate);
        let outcome = if is_durable { Ok(None) } else { Err(RequestError::Io) };
        self.ctx.out.push(Action::Complete { volume, request, outcome });
    }

    /// Completes the flushes whose epochs the peer has confirmed, or that were lost with the connection.
    pub(crate) fn finish_settled_flushes(&mut self) {
        for volume in self.devices.volumes() {
            let tags = self.devices[volume].requests.pending_flushes();
            for tag in tags {
                self.finish_flush_if_done(volume, tag);
            }
        }
    }

    /// Closes the open epoch if it has had no write for a while.
    pub(crate) fn close_idle_epoch(&mut self) {
        if self.connection.idle_epoch_deadline().is_some_and(|at| at <= self.ctx.now) {
            self.connection.flush_epoch(self.ctx);
        }
    }
}
