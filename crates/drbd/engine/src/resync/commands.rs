//! The commands that control resyncs: `pause-sync`, `resume-sync`, `invalidate`, `invalidate-remote` and
//! `new-current-uuid`.
//!
//! Upstream: `drbd_adm_pause_sync`, `drbd_adm_invalidate`, `drbd_adm_invalidate_peer`, `drbd_adm_new_c_uuid`
//! (drbd_nl.c), `abw_start_sync` (drbd_state.c).

use drbd_api::admin::Refusal;
use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{Packet, StateWord, UuidFlags};
use units::SectorRange;

use crate::admin::refusal::{refused, unknown_on_peer};
use crate::connection::protocol_version::PROTOCOL_SKIP_INITIAL_SYNC;
use crate::event::CommandId;
use crate::metadata::generations::{Generations, JUST_CREATED};
use crate::metadata::waiters::OnDurable;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;
use crate::state::State;
use crate::state::pending_change::PendingStateChange;

impl Resource {
    /// Handles the `pause-sync` and `resume-sync` commands.
    pub(crate) fn pause_sync(&mut self, ticket: CommandId, volume: u16, paused: bool) {
        let state = self.devices[volume].state();
        if state.user_isp == paused {
            let error_code = match (paused, state.conn) {
                (true, _) => code::PAUSE_IS_SET,
                (false, C::PausedSyncS | C::PausedSyncT) if state.aftr_isp => code::PIC_AFTER_DEP,
                (false, C::PausedSyncS | C::PausedSyncT) if state.peer_isp => code::PIC_PEER_DEP,
                (false, _) => code::PAUSE_IS_CLEAR,
            };
            return self.ctx.reply(ticket, Err(refused(error_code)));
        }
        let next = State { user_isp: paused, ..state };
        let primaries = self.devices.primaries(&self.connection);
        if let Err(error_code) =
            state.check(State::sanitized(next), primaries, self.connection.is_exchanging_state())
        {
            return self.ctx.reply(ticket, Err(refused(error_code)));
        }
        self.apply_state_change(volume, next);
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// Pauses or resumes the resync because of a `resync-after` dependency (`aftr_isp`).
    pub(crate) fn set_resync_dependency_pause(&mut self, volume: u16, waits: bool) {
        // The notice comes from another resource's thread, and may arrive after the volume was removed.
        let Some(state) = self.devices.state(volume) else { return };
        self.apply_state_change(volume, State { aftr_isp: waits, ..state });
    }

    /// Returns the state that [`Self::invalidate`] asks for, or the reason to refuse it.
    pub(crate) fn invalidated_state(&self, volume: u16, side: C) -> Result<State, Refusal> {
        let device = &self.devices[volume];
        if device.disk.is_none() {
            return Err(refused(code::NO_DISK));
        }
        let os = device.state();
        let alone = os.conn == C::StandAlone;
        let ns = match (side, os.role) {
            (C::StartingSyncT, Role::Secondary) if alone => State { disk: D::Inconsistent, ..os },
            (C::StartingSyncS, Role::Primary) if alone => State { pdsk: D::Inconsistent, ..os },
            _ => State { conn: side, ..os },
        };
        if !alone && os.conn < C::Connected {
            return Err(refused(code::NEED_CONNECTION));
        }
        if alone && ns.disk < os.disk && device.was_peer_stale() {
            let detail = "the peer's disk was not UpToDate when it was last seen, so this may be the only whole copy; \
                          connect first, or to discard it anyway, detach it and run create-md";
            return Err(Refusal { code: code::NO_UP_TO_DATE_DISK, detail: detail.to_owned() });
        }
        if let Some(error_code) = os.full_resync_error(side) {
            let detail = format!("this node's disk is {}, the peer's is {}", os.disk, os.pdsk);
            return Err(Refusal { code: error_code, detail });
        }
        let primaries = self.devices.primaries(&self.connection);
        os.check(State::sanitized(ns), primaries, self.connection.is_exchanging_state()).map_err(refused)?;
        Ok(ns)
    }

    /// Handles `invalidate` (`side` is `StartingSyncT`) and `invalidate-remote` (`StartingSyncS`). A
    /// connected node asks the peer. A StandAlone node marks everything out of sync for the next connection.
    pub(crate) fn invalidate(&mut self, ticket: CommandId, volume: u16, side: C) {
        let ns = match self.invalidated_state(volume, side) {
            Ok(ns) => ns,
            Err(refusal) => return self.ctx.reply(ticket, Err(refusal)),
        };
        if ns.conn == side {
            return self.request_full_resync(ticket, volume, side);
        }
        // Write the bits before the state: a crash in between then only leaves extra bits set.
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.set_all_out_of_sync();
        device.write_bitmap(ctx, DiskOpKind::BitmapPages);
        self.apply_state_change(volume, ns);
        self.metadata_writer().when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }

    fn request_full_resync(&mut self, ticket: CommandId, volume: u16, side: C) {
        if self.connection.pending_change.is_some() || self.role_changes.is_demoting(volume) {
            return self.ctx.reply(ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        self.connection.pending_change = Some(PendingStateChange::Resync { ticket, volume, side });
        let mask = StateWord(31 << 4);
        let val = StateWord(u32::from(side.0) << 4);
        self.connection.send(&mut self.ctx, volume, Packet::StateChgReq { mask, val }, None);
    }

    /// Handles the peer's reply to a request for a full resync.
    pub(crate) fn resync_reply_received(&mut self, ticket: CommandId, volume: u16, side: C, reply: i32) {
        let os = self.devices[volume].state();
        let primaries = self.devices.primaries(&self.connection);
        let ns = State::sanitized(State { conn: side, ..os });
        // If a handshake started a resync in the same direction meanwhile, the full resync replaces it: the
        // peer will send no bitmap.
        let overtaken = matches!(
            (side, os.conn),
            (C::StartingSyncT, C::WFBitMapT | C::WFSyncUUID) | (C::StartingSyncS, C::WFBitMapS)
        );
        if reply < code::SUCCESS {
            return self.ctx.reply(ticket, Err(refused(reply)));
        }
        if !overtaken && let Err(error_code) = os.check(ns, primaries, false) {
            return self.ctx.reply(ticket, Err(unknown_on_peer(error_code)));
        }
        self.apply_state_change(volume, ns);
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// Handles `new-current-uuid`. `clear_bitmap` also declares both disks identical. While connected, the
    /// command is allowed only to skip the initial resync.
    pub(crate) fn new_current_uuid(&mut self, ticket: CommandId, volume: u16, clear_bitmap: bool) {
        let device = &self.devices[volume];
        let Some(disk) = &device.disk else { return self.ctx.reply(ticket, Err(refused(code::NO_DISK))) };
        let is_new = disk.uuids.current() & !1 == JUST_CREATED;
        let skips = clear_bitmap
            && is_new
            && device.state().conn == C::Connected
            && self.connection.agreed().protocol >= PROTOCOL_SKIP_INITIAL_SYNC;
        if !skips && device.state().conn != C::StandAlone {
            return self.ctx.reply(ticket, Err(refused(code::CONNECTED)));
        }
        if skips && device.state().pdsk != D::Inconsistent {
            let detail = format!(
                "the peer's disk is {}; only two new disks can skip the first sync",
                device.state().pdsk
            );
            return self.ctx.reply(ticket, Err(Refusal { code: code::CONNECTED, detail }));
        }
        if skips {
            self.ctx.info("Preparing to skip initial sync");
        }
        if let Some(disk) = self.devices[volume].disk.as_mut() {
            disk.uuids.retire_bitmap_uuid();
        }
        self.uuid_rotator().new_current_generation(volume);
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let state = device.state();
        if clear_bitmap {
            let all = SectorRange::new(0, device.size_sectors());
            if let Some(disk) = &mut device.disk {
                disk.bitmap.clear_range(all);
            }
            device.write_bitmap(ctx, DiskOpKind::BitmapPages);
        }
        if skips {
            if let Some(mut uuids) = device.uuids(false) {
                uuids.flags.0 |= UuidFlags::SKIP_INITIAL_SYNC;
                connection.send(ctx, volume, Packet::Uuids(uuids), None);
            }
            if let Some(disk) = &mut device.disk {
                disk.uuids.0[1] = 0;
                disk.mark_dirty();
                device.uuid_exchange.assume_peer_has(Generations([disk.uuids.current(), 0, 0, 0]));
            }
            self.apply_state_change(volume, State { disk: D::UpToDate, pdsk: D::UpToDate, ..state });
        }
        self.metadata_writer().when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }
}
