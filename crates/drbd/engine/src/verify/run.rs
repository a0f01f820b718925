//! Online verify, which compares both disks block by block.
//!
//! The source requests the digest of each block, compares it with its own data, and sends the result. Both
//! nodes mark a differing block as out of sync. No application may write a block during its comparison, so
//! each node holds the block's resync gate from the request until the result. Earlier writes on the target
//! reach the source before the digest, because they use the same socket.
//!
//! Upstream: `make_ov_request`, `w_e_end_ov_req`, `w_e_end_ov_reply`, `got_OVResult`, `set_ov_position`.

use drbd_format::auth::Digest;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use units::SectorRange;

use crate::connection::Connection;
use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, Level, Tag};
use crate::handlers::Handler;
use crate::metadata::disk::BLOCK_SECTORS;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;
use crate::state::State;
use crate::time::Instant;
use crate::verify::session::{Verify, VerifyRemains};

/// The block ID in `P_OV_RESULT` for equal digests.
pub(crate) const ID_IN_SYNC: u64 = 4711;

/// The block ID in `P_OV_RESULT` for differing digests.
pub(crate) const ID_OUT_OF_SYNC: u64 = 4712;

/// The first protocol version in which a verify may start at any sector. The target learns the sector from
/// the first request.
pub(crate) const PROTOCOL_VERIFY_START: u32 = 90;

/// Whether the peer supports a verify that stops before the end of the device (`verify_can_do_stop_sector`).
pub(crate) fn supports_stop_sector(connection: &Connection) -> bool {
    connection.agreed().protocol >= 97 && connection.agreed().protocol != 100
}

/// Whether `conn` is `VerifyS` or `VerifyT`.
pub(crate) fn is_verifying(conn: C) -> bool {
    matches!(conn, C::VerifyS | C::VerifyT)
}

impl Device {
    /// Returns the device size in bitmap blocks, or 0 without a disk.
    pub(crate) fn blocks(&self) -> u64 {
        self.disk.as_ref().map_or(0, |disk| disk.bitmap.bits())
    }

    /// Returns when a verify source should next try to send requests.
    pub(crate) fn verify_deadline(&self, now: Instant) -> Option<Instant> {
        let verify = self.verify.as_ref().filter(|v| self.state().conn == C::VerifyS && v.awaits_timer())?;
        let is_fixed = self.disk.as_ref().is_none_or(|disk| disk.options.c_plan_ahead_ds == 0);
        Some(verify.controller().deadline(now, is_fixed))
    }

    /// Records the result for a block. A differing block is marked out of sync, and adjacent ones are logged
    /// together (`drbd_ov_out_of_sync_found`, `ov_out_of_sync_print`).
    pub(crate) fn record_comparison(&mut self, ctx: &mut Context, range: SectorRange, is_equal: bool) {
        if !is_equal {
            self.set_out_of_sync(range);
        }
        let run: Option<SectorRange> =
            self.verify.as_mut().and_then(|verify| verify.record_result(range, is_equal));
        self.log_differing_run(ctx, run);
    }

    fn report_differences(&mut self, ctx: &mut Context) {
        let run: Option<SectorRange> = self.verify.as_mut().and_then(Verify::take_differing_run);
        self.log_differing_run(ctx, run);
    }

    fn log_differing_run(&self, ctx: &mut Context, run: Option<SectorRange>) {
        if let Some(SectorRange { start, count }) = run {
            let minor = self.minor();
            ctx.log(
                Level::Error,
                format_args!("drbd{minor}: Out of sync: start={start}, size={count} (sectors)"),
            );
        }
    }

    /// Counts one block as compared, and updates the progress.
    pub(crate) fn count_compared(&mut self, now: Instant) {
        if let Some(verify) = &mut self.verify {
            verify.count_compared(now);
        }
    }
}

impl Resource {
    pub(crate) fn verify_alg(&self) -> Option<Digest> {
        self.connection.configuration().and_then(|c| Digest::by_name(&c.options.verify_alg))
    }

    /// Initializes the verify when the device enters `VerifyS` or `VerifyT` (`set_ov_position`).
    pub(crate) fn begin_verify(&mut self, volume: u16, conn: C) {
        let anywhere = self.connection.agreed().protocol >= PROTOCOL_VERIFY_START;
        let now = self.ctx.now;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let blocks = device.blocks();
        if blocks == 0 {
            return;
        }
        let is_source = conn == C::VerifyS;
        let requested_start = if anywhere && is_source { device.verify_range.start() } else { 0 };
        let from = requested_start.min((blocks - 1) * BLOCK_SECTORS);
        device.verify = Some(Verify::new(now, from, blocks));
        let minor = device.minor();
        if is_source {
            self.ctx.info(format_args!("drbd{minor}: Starting Online Verify from sector {from}"));
        }
    }

    /// Continues the online verify request `tag`, on the source or the target, once its range has been locked
    /// against application writes.
    pub(crate) fn verify_gate_acquired(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if let Some(range) = device.verify.as_mut().and_then(|verify| verify.gate_acquired(tag)) {
            return self.send_verify_request(volume, range);
        }
        self.lock_peer_read(volume, tag);
    }

    /// Finishes the verify: logs the result, returns to Connected, and runs the `out-of-sync` handler if
    /// blocks differ (`drbd_resync_finished`).
    pub(crate) fn verify_finished(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.report_differences(ctx);
        let Some(verify) = &device.verify else { return };
        let compared = verify.progress().total.saturating_sub(verify.blocks_left());
        let (seconds, paused, speed) = verify.progress().summary(ctx.now, compared);
        let minor = device.minor();
        ctx.info(format_args!(
            "drbd{minor}: Online verify done (total {seconds} sec; paused {paused} sec; {speed} K/sec)"
        ));
        let differing = device.dirty_blocks();
        if differing != 0 {
            ctx.log(
                Level::Error,
                format_args!("drbd{minor}: Online verify found {differing} 4k block out of sync!"),
            );
        }
        let next = State { conn: C::Connected, disk: D::UpToDate, pdsk: D::UpToDate, ..device.state() };
        self.transition(volume, next);
        if differing != 0 {
            self.call_handler(Handler::OutOfSync, volume);
        }
    }

    /// Cleans up after a finished or aborted verify: releases its locks and payloads, and records where to
    /// continue.
    pub(crate) fn clean_up_verify(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.report_differences(ctx);
        let blocks = device.blocks();
        let Some(verify) = device.verify.take() else { return };
        if let Some(reached) = device.verify_range.continue_after(&verify, blocks) {
            let minor = device.minor();
            ctx.info(format_args!("drbd{minor}: Online Verify reached sector {reached}"));
        }
        let VerifyRemains { gates, waiter, requested, digests } = verify.into_remains();
        let reads = device.peer_reads.drop_waiting_at_gate();
        let (_, mut admitted) = device.gate.withdraw(|tag| reads.contains(tag) || waiter == Some(*tag));
        let (_, owners) = device
            .locks
            .withdraw(|owner| matches!(owner, LockOwner::Verify(sector) if requested.contains(sector)));
        ctx.out.extend(digests.into_iter().map(|payload| Action::Release { payload }));
        for range in gates {
            admitted.extend(device.gate.unlock(range));
        }
        for tag in admitted {
            self.gate_acquired(volume, tag);
        }
        for owner in owners {
            self.lock_acquired(volume, owner);
        }
    }
}
