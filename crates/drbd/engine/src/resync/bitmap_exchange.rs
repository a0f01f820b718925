//! The bitmap exchange before a resync (`WFBitMapS`, `WFBitMapT`), and the sync UUID that follows it.

use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;

use crate::device::Device;
use crate::event::{Action, IoFault, Tag};
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;
use crate::state::State;
use crate::state::pending_change::PendingStateChange;

impl Resource {
    /// Merges one packet of the peer's bitmap into the local bitmap, and advances the state after the last
    /// packet.
    pub(crate) fn bitmap_received(&mut self, volume: u16, packet: &Packet) {
        let agreed = self.connection.agreed();
        let device = &mut self.devices[volume];
        let conn = device.state().conn;
        let Some(disk) = &mut device.disk else { return };
        if !matches!(conn, C::WFBitMapS | C::WFBitMapT) {
            // The peer sent this before it learned of the disconnect or of the failed disk. Like upstream,
            // ignore it.
            self.ctx.info(format_args!("unexpected cstate ({conn}) in receive_bitmap"));
            return;
        }
        match device.resync_setup.receive_bitmap(&mut disk.bitmap, packet, &agreed) {
            Err(malformed) => {
                let text = malformed.to_string();
                self.protocol_error(&text);
            }
            Ok(false) => {}
            Ok(true) if conn == C::WFBitMapT => {
                self.send_bitmap(volume);
                let state = self.devices[volume].state();
                self.apply_state_change(volume, State { conn: C::WFSyncUUID, ..state });
            }
            Ok(true) => self.begin_resync(volume, C::SyncSource),
        }
    }

    /// Sends the whole local bitmap to the peer.
    fn send_bitmap(&mut self, volume: u16) {
        let use_rle = self.connection.options().use_rle;
        let Self { devices, ctx, connection, .. } = self;
        let Some(disk) = devices[volume].disk.as_ref() else { return };
        if let Some(socket) = connection.sockets.data() {
            ctx.out.push(Action::SendBitmap { socket, volume, bitmap: disk.bitmap.clone(), use_rle });
        }
    }

    pub(crate) fn sync_uuid_received(&mut self, volume: u16, uuid: u64) {
        let device = &mut self.devices[volume];
        // If the disk is still Negotiating, it was attached after the peer started this resync to a previous
        // disk.
        if device.state().conn < C::WFReportParams || device.state().disk <= D::Negotiating {
            return;
        }
        let is_requested = matches!(&self.connection.pending_change, Some(PendingStateChange::Resync { volume: v, side: C::StartingSyncT, .. }) if *v == volume);
        if is_requested || device.state().conn == C::StartingSyncT {
            // The peer's consent travels on the meta socket and can arrive later, and the local bitmap is not
            // durable yet.
            device.resync_setup.postpone_sync_uuid(uuid);
            return;
        }
        if device.state().conn == C::Connected && device.state().pdsk <= D::Failed {
            // The packet was in flight when the source asked to detach. (Upstream would wait forever for this
            // resync.)
            return;
        }
        // A node in state Behind was told which blocks it missed, so it needs no bitmap exchange.
        if !matches!(device.state().conn, C::WFSyncUUID | C::Behind) {
            return self.protocol_error("unexpected SyncUUID packet in this connection state");
        }
        let role = device.state().role;
        if let Some(disk) = &mut device.disk {
            disk.uuids.set_current(uuid, role);
            disk.uuids.0[1] = 0;
            disk.mark_dirty();
        }
        device.resync_setup.sync_uuid_adopted();
        self.begin_resync(volume, C::SyncTarget);
    }

    pub(crate) fn bitmap_written_before_exchange(
        &mut self,
        volume: u16,
        tag: Tag,
        outcome: Result<(), IoFault>,
    ) {
        if outcome.is_err() {
            return self.disk_failed(volume);
        }
        let awaited = |d: &Device| d.state().conn == C::WFBitMapS && d.resync_setup.awaits_bitmap_write(tag);
        if awaited(&self.devices[volume]) {
            self.send_bitmap(volume);
        }
    }

    /// Writes the source's bitmap so that it can be sent, once no application write is in flight. A write
    /// that fails on the peer would set bits that the peer never learns of. New writes wait until the resync
    /// starts (upstream: `drbd_queue_bitmap_io`).
    pub(crate) fn exchange_bitmap_if_due(&mut self, volume: u16) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let conn = device.state().conn;
        if device.resync_setup.awaits_writes(conn) && !device.requests.has_fragments() {
            connection.flush_epoch(ctx);
            device.resync_setup.writes_drained(connection.transfer_log.newest_closed());
        }
        if device.resync_setup.take_bitmap_ready(conn, |epoch| connection.transfer_log.is_settled(epoch)) {
            let job = device.write_bitmap(ctx, DiskOpKind::BitmapBeforeExchange);
            device.resync_setup.await_bitmap_write(job);
        }
    }
}
