//! The source side of online verify: requests digests, compares them and sends the results.
//!
//! Upstream: `make_ov_request`, `w_e_end_ov_reply` (drbd_worker.c).

use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{BlockRequest, Packet};
use units::SectorRange;

use crate::connection::protocol_version::ID_SYNCER;
use crate::event::{Action, Inspection, InspectionResult, IoFault, Payload, Slice, Tag};
use crate::request::disk_ops::DiskOpKind;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;
use crate::verify::run::{ID_IN_SYNC, ID_OUT_OF_SYNC, supports_stop_sector};
use crate::verify::session::EndStep;

impl Resource {
    /// Requests the next digests, as many as the rate and the in-flight limit allow.
    pub(crate) fn request_digests(&mut self, volume: u16) {
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(&volume).filter(|d| d.state().conn == C::VerifyS) else { return };
        let Some(verify) = device.verify.as_ref().filter(|verify| !verify.is_ending()) else { return };
        let is_due = verify.controller().is_due(ctx.now);
        let throttled = is_due && device.should_throttle_resync(ctx.now);
        let size_sectors = device.size_sectors();
        let end = device.verify_range.end(size_sectors, supports_stop_sector(connection));
        let (Some(verify), Some(disk)) = (&mut device.verify, &device.disk) else { return };
        if is_due {
            verify.step_controller(ctx.now, &disk.options, connection.options().max_buffers, throttled);
        }
        for range in verify.next_blocks(ctx, &disk.options, end, size_sectors, &mut device.gate) {
            self.send_verify_request(volume, range);
        }
    }

    /// Sends `P_OV_REQUEST` for a block that is locked in the resync gate. The request is registered only
    /// now, so that an unsolicited reply cannot release a lock that is not held.
    pub(crate) fn send_verify_request(&mut self, volume: u16, range: SectorRange) {
        let verify = self.devices.get_mut(&volume).and_then(|device| device.verify.as_mut());
        let Some(verify) = verify else { return };
        verify.request_sent(range);
        let blksize = range.bytes() as u32;
        let packet = BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize };
        self.connection.send(&mut self.ctx, volume, Packet::OvRequest(packet), None);
    }

    /// Handles `P_OV_REPLY`, which carries the target's digest of a block.
    pub(crate) fn digest_received(
        &mut self,
        volume: u16,
        reply: BlockRequest,
        payload: Option<(Payload, u32)>,
    ) {
        let Some((digest, _)) = payload else { return self.protocol_error("OVReply without a digest") };
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        match device.verify.as_mut().and_then(|v| v.digest_received(reply.sector, reply.blksize, digest)) {
            Some(range) => {
                if device.locks.lock(range, LockOwner::Verify(range.start)).is_some() {
                    self.read_to_compare(volume, range.start);
                }
            }
            // The request belongs to an aborted verify. The target still waits for a result.
            None => {
                ctx.out.push(Action::Release { payload: digest });
                let ack = connection.ack(reply.sector, reply.blksize, ID_IN_SYNC);
                connection.send_meta(ctx, volume, Packet::OvResult(ack));
            }
        }
    }

    /// Reads the local copy of a block whose digest has arrived and whose range lock is held.
    pub(crate) fn read_to_compare(&mut self, volume: u16, sector: u64) {
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some((tag, range)) = device.verify.as_mut().and_then(|v| v.begin_read(ctx, sector)) else {
            return;
        };
        device.disk_ops.start(tag, DiskOpKind::VerifyRead { range });
        device.counters.disk_read_kib += range.bytes() / 1024;
        ctx.out.push(Action::Read { tag, volume, range, into: None });
    }

    /// Compares the local copy of a block with the target's digest, once it has been read.
    pub(crate) fn verify_read_done(
        &mut self,
        volume: u16,
        tag: Tag,
        range: SectorRange,
        outcome: Result<(), IoFault>,
    ) {
        self.unlock(volume, range);
        let payload = Payload(tag.0);
        let alg = self.verify_alg();
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let next = ctx.tag();
        let digest: Option<Payload> =
            device.verify.as_mut().and_then(|v| v.begin_comparison(range.start, tag, next));
        match (digest, alg, outcome) {
            (Some(digest), Some(alg), Ok(())) => {
                device.disk_ops.start(next, DiskOpKind::VerifyCompare { range, block: payload, digest });
                let data = Some(Slice { payload, offset: 0, len: range.bytes() as u32 });
                let inspection = Inspection::HasDigest(alg, digest);
                ctx.out.push(Action::Inspect { tag: next, data, inspection });
            }
            (digest, _, outcome) => {
                ctx.out.extend(digest.map(|payload| Action::Release { payload }));
                if outcome.is_ok() {
                    ctx.out.push(Action::Release { payload });
                }
                if digest.is_some() {
                    // A block that cannot be read counts as different.
                    self.send_verify_result(volume, range, false);
                }
                if outcome.is_err() {
                    self.disk_failed(volume);
                }
            }
        }
    }

    /// Handles the result of comparing a block with the target's digest.
    pub(crate) fn verify_block_inspected(
        &mut self,
        volume: u16,
        tag: Tag,
        range: SectorRange,
        payloads: [Payload; 2],
        result: InspectionResult,
    ) {
        self.ctx.out.extend(payloads.map(|payload| Action::Release { payload }));
        let verify = self.devices.get(&volume).and_then(|d| d.verify.as_ref());
        if verify.is_some_and(|v| v.awaits_step(range.start, tag)) {
            self.send_verify_result(volume, range, result == InspectionResult::Is(true));
        }
    }

    fn send_verify_result(&mut self, volume: u16, range: SectorRange, is_equal: bool) {
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.record_comparison(ctx, range, is_equal);
        let id = if is_equal { ID_IN_SYNC } else { ID_OUT_OF_SYNC };
        let ack = connection.ack(range.start, range.bytes() as u32, id);
        connection.send_meta(ctx, volume, Packet::OvResult(ack));
        device.count_compared(ctx.now);
        if let Some(verify) = &mut device.verify {
            verify.result_sent(range.start);
        }
        self.release_gate(volume, range);
    }

    /// Skips a block that the target could not read. Returns false if `sector` is not a pending verify
    /// request.
    pub(crate) fn digest_refused(&mut self, volume: u16, sector: u64) -> bool {
        let Some(device) = self.devices.get_mut(&volume) else { return false };
        let Some(range) = device.verify.as_mut().and_then(|v| v.refusal_received(sector)) else {
            return false;
        };
        device.count_compared(self.ctx.now);
        self.release_gate(volume, range);
        true
    }

    /// Finishes the verify once all blocks are compared and the target has received all results.
    pub(crate) fn finish_verify_if_done(&mut self, volume: u16) {
        let Some(device) = self.devices.get_mut(&volume).filter(|d| d.state().conn == C::VerifyS) else {
            return;
        };
        let end = device.verify_range.end(device.size_sectors(), supports_stop_sector(&self.connection));
        let Some(verify) = &mut device.verify else { return };
        match verify.poll_end(end, self.connection.keepalive.is_ping_pending()) {
            EndStep::Wait => {}
            EndStep::Ping => self.ping(),
            EndStep::Finish => self.verify_finished(volume),
        }
    }
}
