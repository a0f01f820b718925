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
use crate::state::State;
use crate::time::Instant;
use crate::verify::session::{Verify, VerifyRemains};
use crate::volume_jobs::FollowUp;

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

pub(crate) fn verify_alg(connection: &Connection) -> Option<Digest> {
    connection.configuration().and_then(|c| Digest::by_name(&c.options.verify_alg))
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
        let verify =
            self.verify.running.as_ref().filter(|v| self.state().conn == C::VerifyS && v.awaits_timer())?;
        let is_fixed = self.disk.as_ref().is_none_or(|disk| disk.options.c_plan_ahead_ds == 0);
        Some(verify.controller().deadline(now, is_fixed))
    }

    /// Records the result for a block. A differing block is marked out of sync, and adjacent ones are logged
    /// together (`drbd_ov_out_of_sync_found`, `ov_out_of_sync_print`).
    pub(crate) fn record_comparison(&mut self, ctx: &mut Context, range: SectorRange, is_equal: bool) {
        if !is_equal && let Some(disk) = &mut self.disk {
            disk.bitmap.set_range(range);
            disk.mark_differing();
        }
        let run: Option<SectorRange> =
            self.verify.running.as_mut().and_then(|verify| verify.record_result(range, is_equal));
        self.log_differing_run(ctx, run);
    }

    fn report_differences(&mut self, ctx: &mut Context) {
        let run: Option<SectorRange> = self.verify.running.as_mut().and_then(Verify::take_differing_run);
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
        if let Some(verify) = &mut self.verify.running {
            verify.count_compared(now);
        }
    }
}

/// Runs one volume's online verify, on the source or the target. It calls no other job.
pub(crate) struct Verifier<'a> {
    pub ctx: &'a mut Context,
    pub connection: &'a mut Connection,
    pub device: &'a mut Device,
    pub volume: u16,
    /// What other jobs must do once the current step has returned.
    pub then: &'a mut Vec<FollowUp>,
}

impl Verifier<'_> {
    /// Initializes the verify when the device enters `VerifyS` or `VerifyT` (`set_ov_position`).
    pub(crate) fn begin(&mut self, conn: C) {
        let anywhere = self.connection.agreed().protocol >= PROTOCOL_VERIFY_START;
        let now = self.ctx.now;
        let blocks = self.device.blocks();
        if blocks == 0 {
            return;
        }
        let is_source = conn == C::VerifyS;
        let requested_start = if anywhere && is_source { self.device.verify.range.start() } else { 0 };
        let from = requested_start.min((blocks - 1) * BLOCK_SECTORS);
        self.device.verify.running = Some(Verify::new(now, from, blocks));
        let minor = self.device.minor();
        if is_source {
            self.ctx.info(format_args!("drbd{minor}: Starting Online Verify from sector {from}"));
        }
    }

    /// Source: sends the request `tag`, whose range has been locked against application writes. Returns false if
    /// no such request waited.
    pub(crate) fn gate_acquired(&mut self, tag: Tag) -> bool {
        let Some(range) = self.device.verify.running.as_mut().and_then(|verify| verify.gate_acquired(tag))
        else {
            return false;
        };
        self.send_request(range);
        true
    }

    /// Finishes the verify: logs the result, returns to Connected, and runs the `out-of-sync` handler if
    /// blocks differ (`drbd_resync_finished`).
    pub(crate) fn finish(&mut self) {
        self.device.report_differences(self.ctx);
        let Some(verify) = &self.device.verify.running else { return };
        let compared = verify.progress().total.saturating_sub(verify.blocks_left());
        let (seconds, paused, speed) = verify.progress().summary(self.ctx.now, compared);
        let minor = self.device.minor();
        self.ctx.info(format_args!(
            "drbd{minor}: Online verify done (total {seconds} sec; paused {paused} sec; {speed} K/sec)"
        ));
        let differing = self.device.dirty_blocks();
        if differing != 0 {
            self.ctx.log(
                Level::Error,
                format_args!("drbd{minor}: Online verify found {differing} 4k block out of sync!"),
            );
        }
        let next = State { conn: C::Connected, disk: D::UpToDate, pdsk: D::UpToDate, ..self.device.state() };
        self.then.push(FollowUp::Transition(next));
        if differing != 0 {
            self.then.push(FollowUp::CallHandler(Handler::OutOfSync));
        }
    }

    /// Cleans up after a finished or aborted verify: releases its locks and payloads, and records where to
    /// continue.
    pub(crate) fn clean_up(&mut self) {
        self.device.report_differences(self.ctx);
        let blocks = self.device.blocks();
        let Some(verify) = self.device.verify.running.take() else { return };
        if let Some(reached) = self.device.verify.range.continue_after(&verify, blocks) {
            let minor = self.device.minor();
            self.ctx.info(format_args!("drbd{minor}: Online Verify reached sector {reached}"));
        }
        let VerifyRemains { gates, waiter, requested, digests } = verify.into_remains();
        let reads = self.device.peer_reads.drop_waiting_at_gate();
        let (_, mut admitted) = self.device.gate.withdraw(|tag| reads.contains(tag) || waiter == Some(*tag));
        let (_, owners) = self
            .device
            .locks
            .withdraw(|owner| matches!(owner, LockOwner::Verify(sector) if requested.contains(sector)));
        self.ctx.out.extend(digests.into_iter().map(|payload| Action::Release { payload }));
        for range in gates {
            admitted.extend(self.device.gate.unlock(range));
        }
        self.then.extend(admitted.into_iter().map(FollowUp::GateAcquired));
        self.then.extend(owners.into_iter().map(FollowUp::LockAcquired));
    }
}
