//! The `detach` command.
//!
//! While connected, the node asks the peer first. This keeps both nodes from detaching at the same time, and
//! tells the peer to stop relying on this disk.
//!
//! Upstream: `adm_detach` (drbd_nl.c), `request_detach`, `drbd_req_state` (drbd_state.c).

use drbd_api::admin::Refusal;
use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{Packet, StateWord};

use crate::admin::refusal::refused;
use crate::event::CommandId;
use crate::metadata::waiters::OnDurable;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;
use crate::state::State;
use crate::state::pending_change::PendingStateChange;

/// The bit position of the local disk state in a state word.
const DISK_SHIFT: u32 = 9;

/// The mask of a disk state, before shifting.
const DISK_MASK: u32 = 15;

impl Resource {
    /// Detaches a disk that may never return.
    pub(super) fn give_up_disk(&mut self, ticket: CommandId, volume: u16) {
        match self.check_giving_up(volume) {
            Ok(()) => self.detach(ticket, volume),
            Err(refusal) => self.ctx.reply(ticket, Err(refusal)),
        }
    }

    pub(super) fn check_giving_up(&self, volume: u16) -> Result<(), Refusal> {
        let device = &self.devices[volume];
        if device.disk.is_none() {
            return Ok(());
        }
        self.check_detach(volume).map_err(refused)?;
        if device.has_differences() && device.state().disk > D::Inconsistent {
            let detail = "a verify has found blocks that differ, and this disk may have the only sound copy; the log \
                          names them. Repair them as \"The copies differ\" in failures-drbd.md describes. If this disk is \
                          the damaged one, use `detach --force`";
            return Err(Refusal { code: code::NO_UP_TO_DATE_DISK, detail: detail.to_owned() });
        }
        Ok(())
    }

    pub(super) fn detach(&mut self, ticket: CommandId, volume: u16) {
        let device = &self.devices[volume];
        if device.disk.is_none() {
            return self.ctx.reply(ticket, Ok(Vec::new()));
        }
        let is_connected = self.connection.is_open() && device.state().conn >= C::Connected;
        if let Err(error_code) = self.check_detach(volume) {
            return self.ctx.reply(ticket, Err(refused(error_code)));
        }
        if !is_connected {
            return self.sync_and_detach(ticket, volume);
        }
        if self.connection.pending_change.is_some() {
            return self.ctx.reply(ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        self.connection.pending_change = Some(PendingStateChange::Detach { ticket, volume });
        let mask = StateWord(DISK_MASK << DISK_SHIFT);
        let val = StateWord(u32::from(D::Failed.0) << DISK_SHIFT);
        self.connection.send(&mut self.ctx, volume, Packet::StateChgReq { mask, val }, None);
    }

    fn check_detach(&self, volume: u16) -> Result<(), i32> {
        let os = self.devices[volume].state();
        let next = State::sanitized(State { disk: D::Diskless, ..os });
        os.check(next, self.devices.primaries(&self.connection), self.connection.is_exchanging_state())
    }

    /// Continues a detach after the peer's reply. A lost connection counts as consent.
    pub(crate) fn detach_reply_received(&mut self, ticket: CommandId, volume: u16, reply: i32) {
        let outcome = if reply < code::SUCCESS { Err(reply) } else { self.check_detach(volume) };
        let Err(error_code) = outcome else { return self.sync_and_detach(ticket, volume) };
        if reply >= code::SUCCESS && self.connection.is_open() {
            // The peer already considers the disk failed. Send it the real state.
            let Self { devices, ctx, connection, .. } = self;
            let device = &devices[volume];
            device.send_state(ctx, connection);
        }
        self.ctx.reply(ticket, Err(refused(error_code)));
    }

    /// Writes the bitmap and the superblock before the disk is detached, so that the next attach reads
    /// current metadata.
    fn sync_and_detach(&mut self, ticket: CommandId, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.write_bitmap(ctx, DiskOpKind::BitmapPages);
        let state = device.state();
        if let Some(disk) = &mut device.disk {
            if state.pdsk == D::UpToDate && state.has_primary() {
                disk.leave_behind();
            }
            disk.mark_dirty();
        }
        self.metadata_writer().when_durable(volume, OnDurable::Detach { ticket });
    }

    /// Detaches the disk, once its final metadata is durable.
    pub(crate) fn finish_detach(&mut self, ticket: CommandId, volume: u16) {
        self.drop_disk(volume);
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// `detach --force`: detaches at once, even the last UpToDate disk, and fails the operations that are
    /// pending on it.
    pub(super) fn force_detach(&mut self, ticket: CommandId, volume: u16) {
        self.drop_disk(volume);
        self.abort_disk_io(volume);
        self.ctx.reply(ticket, Ok(Vec::new()));
    }
}
