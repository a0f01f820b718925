//! The `verify` command and its preconditions on both nodes.
//!
//! Upstream: `drbd_adm_start_ov` (drbd_nl.c), `is_valid_state`, `is_valid_soft_transition` (drbd_state.c).
//! Upstream's `sanitize_state` makes both disks UpToDate when a verify starts. Lockstep refuses the verify
//! unless they already are.

use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{Packet, StateWord};

use crate::admin::refusal::refused;
use crate::connection::Connection;
use crate::event::CommandId;
use crate::resource::Resource;
use crate::state::State;
use crate::state::pending_change::PendingStateChange;

/// The first protocol version with online verify.
const PROTOCOL_VERIFY: u32 = 88;

/// Returns the error code if a device in state `os` cannot enter the verify state `conn`.
pub(crate) fn verify_error(connection: &Connection, os: State, conn: C) -> Option<i32> {
    if os.conn < C::Connected {
        return Some(code::NEED_CONNECTION);
    }
    if connection.options().verify_alg.is_empty() {
        return Some(code::NO_VERIFY_ALG);
    }
    if connection.agreed().protocol < PROTOCOL_VERIFY {
        return Some(code::NOT_SUPPORTED);
    }
    if os.conn > C::Connected && os.conn != conn {
        return Some(code::RESYNC_RUNNING);
    }
    let is_whole = (os.disk, os.pdsk) == (D::UpToDate, D::UpToDate);
    (!is_whole).then_some(code::NO_UP_TO_DATE_DISK)
}

impl Resource {
    /// Handles the `verify` command. If a verify is already running, it gets the new stop sector.
    pub(crate) fn start_verify(
        &mut self,
        ticket: CommandId,
        volume: u16,
        start: Option<u64>,
        stop: Option<u64>,
    ) {
        let os = self.devices[volume].state();
        if let Some(error_code) = verify_error(&self.connection, os, C::VerifyS) {
            return self.ctx.reply(ticket, Err(refused(error_code)));
        }
        let runs = os.conn == C::VerifyS;
        if !runs && (self.connection.pending_change.is_some() || self.role_changes.is_demoting(volume)) {
            return self.ctx.reply(ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        let device = &mut self.devices[volume];
        device.verify.range.request(start, stop);
        if runs {
            return self.ctx.reply(ticket, Ok(Vec::new()));
        }
        self.connection.pending_change =
            Some(PendingStateChange::Resync { ticket, volume, side: C::VerifyS });
        let mask = StateWord(31 << 4);
        let val = StateWord(u32::from(C::VerifyS.0) << 4);
        self.connection.send(&mut self.ctx, volume, Packet::StateChgReq { mask, val }, None);
    }

    /// Handles the peer's reply to a verify request.
    pub(crate) fn verify_reply_received(&mut self, ticket: CommandId, volume: u16, reply: i32) {
        let os = self.devices[volume].state();
        let refusal =
            if reply < code::SUCCESS { Some(reply) } else { verify_error(&self.connection, os, C::VerifyS) };
        if let Some(error_code) = refusal {
            let Self { devices, ctx, connection, .. } = self;
            // A peer that agreed is already in `VerifyT`, and must learn that the verify did not start.
            if reply >= code::SUCCESS {
                let device = &devices[volume];
                device.send_state(ctx, connection);
            }
            return self.ctx.reply(ticket, Err(refused(error_code)));
        }
        let device = &self.devices[volume];
        let minor = device.minor();
        let skipped = device.verify.range.skipped_sectors();
        let warning = (skipped != 0).then(|| {
            format!(
                "drbd{minor}: continuing an unfinished verify; the {skipped} sectors before are not compared again. \
                 To compare everything, verify with --start=0 once it has ended"
            )
        });
        self.apply_state_change(volume, State { conn: C::VerifyS, ..os });
        self.ctx.reply(ticket, Ok(Vec::from_iter(warning)));
    }
}
