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
use crate::verify::run::{ID_IN_SYNC, ID_OUT_OF_SYNC, Verifier, supports_stop_sector, verify_alg};
use crate::verify::session::EndStep;
use crate::volume_jobs::FollowUp;

impl Verifier<'_> {
    /// Requests the next digests, as many as the rate and the in-flight limit allow.
    pub(crate) fn request_digests(&mut self) {
        if self.device.state().conn != C::VerifyS {
            return;
        }
        let Some(verify) = self.device.verify.running.as_ref().filter(|verify| !verify.is_ending()) else {
            return;
        };
        let is_due = verify.controller().is_due(self.ctx.now);
        let throttled = is_due && self.device.should_throttle_resync(self.ctx.now);
        let size_sectors = self.device.size_sectors();
        let end = self.device.verify.range.end(size_sectors, supports_stop_sector(self.connection));
        let (Some(verify), Some(disk)) = (&mut self.device.verify.running, &self.device.disk) else { return };
        if is_due {
            verify.step_controller(
                self.ctx.now,
                &disk.options,
                self.connection.options().max_buffers,
                throttled,
            );
        }
        for range in verify.next_blocks(self.ctx, &disk.options, end, size_sectors, &mut self.device.gate) {
            self.send_request(range);
        }
    }

    /// Sends `P_OV_REQUEST` for a block that is locked in the resync gate. The request is registered only
    /// now, so that an unsolicited reply cannot release a lock that is not held.
    pub(super) fn send_request(&mut self, range: SectorRange) {
        let Some(verify) = &mut self.device.verify.running else { return };
        verify.request_sent(range);
        let blksize = range.bytes() as u32;
        let packet = BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize };
        self.connection.send(self.ctx, self.volume, Packet::OvRequest(packet), None);
    }

    /// Handles `P_OV_REPLY`, which carries the target's digest of a block.
    pub(crate) fn digest_received(&mut self, reply: BlockRequest, digest: Payload) {
        let verify = self.device.verify.running.as_mut();
        match verify.and_then(|v| v.digest_received(reply.sector, reply.blksize, digest)) {
            Some(range) => {
                if self.device.locks.lock(range, LockOwner::Verify(range.start)).is_some() {
                    self.read_to_compare(range.start);
                }
            }
            // The request belongs to an aborted verify. The target still waits for a result.
            None => {
                self.ctx.out.push(Action::Release { payload: digest });
                let ack = self.connection.ack(reply.sector, reply.blksize, ID_IN_SYNC);
                self.connection.send_meta(self.ctx, self.volume, Packet::OvResult(ack));
            }
        }
    }

    /// Reads the local copy of a block whose digest has arrived and whose range lock is held.
    pub(crate) fn read_to_compare(&mut self, sector: u64) {
        let Some((tag, range)) =
            self.device.verify.running.as_mut().and_then(|v| v.begin_read(self.ctx, sector))
        else {
            return;
        };
        self.device.disk_ops.start(tag, DiskOpKind::VerifyRead { range });
        self.device.counters.disk_read_kib += range.bytes() / 1024;
        self.ctx.out.push(Action::Read { tag, volume: self.volume, range });
    }

    /// Compares the local copy of a block with the target's digest, once it has been read.
    pub(crate) fn read_done(&mut self, tag: Tag, range: SectorRange, outcome: Result<(), IoFault>) {
        let payload = Payload(tag.0);
        let alg = verify_alg(self.connection);
        let next = self.ctx.tag();
        let digest: Option<Payload> =
            self.device.verify.running.as_mut().and_then(|v| v.begin_comparison(range.start, tag, next));
        match (digest, alg, outcome) {
            (Some(digest), Some(alg), Ok(())) => {
                self.device.disk_ops.start(next, DiskOpKind::VerifyCompare { range, block: payload, digest });
                let data = Some(Slice { payload, offset: 0, len: range.bytes() as u32 });
                let inspection = Inspection::HasDigest(alg, digest);
                self.ctx.out.push(Action::Inspect { tag: next, data, inspection });
            }
            (digest, _, outcome) => {
                self.ctx.out.extend(digest.map(|payload| Action::Release { payload }));
                if outcome.is_ok() {
                    self.ctx.out.push(Action::Release { payload });
                }
                if digest.is_some() {
                    // A block that cannot be read counts as different.
                    self.send_result(range, false);
                }
                if outcome.is_err() {
                    self.then.push(FollowUp::VerifyReadFailed(range));
                }
            }
        }
    }

    /// Handles the result of comparing a block with the target's digest.
    pub(crate) fn block_inspected(
        &mut self,
        tag: Tag,
        range: SectorRange,
        payloads: [Payload; 2],
        result: InspectionResult,
    ) {
        self.ctx.out.extend(payloads.map(|payload| Action::Release { payload }));
        let verify = self.device.verify.running.as_ref();
        if verify.is_some_and(|v| v.awaits_step(range.start, tag)) {
            self.send_result(range, result == InspectionResult::Is(true));
        }
    }

    fn send_result(&mut self, range: SectorRange, is_equal: bool) {
        self.device.record_comparison(self.ctx, range, is_equal);
        let id = if is_equal { ID_IN_SYNC } else { ID_OUT_OF_SYNC };
        let ack = self.connection.ack(range.start, range.bytes() as u32, id);
        self.connection.send_meta(self.ctx, self.volume, Packet::OvResult(ack));
        self.device.count_compared(self.ctx.now);
        if let Some(verify) = &mut self.device.verify.running {
            verify.result_sent(range.start);
        }
        self.then.push(FollowUp::ReleaseGate(range));
    }

    /// Skips a block that the target could not read. Returns false if `sector` is not a pending verify
    /// request.
    pub(crate) fn digest_refused(&mut self, sector: u64) -> bool {
        let Some(range) = self.device.verify.running.as_mut().and_then(|v| v.refusal_received(sector)) else {
            return false;
        };
        self.device.count_compared(self.ctx.now);
        self.then.push(FollowUp::ReleaseGate(range));
        true
    }

    /// Finishes the verify once all blocks are compared and the target has received all results.
    pub(crate) fn finish_if_done(&mut self) {
        if self.device.state().conn != C::VerifyS {
            return;
        }
        let end =
            self.device.verify.range.end(self.device.size_sectors(), supports_stop_sector(self.connection));
        let Some(verify) = &mut self.device.verify.running else { return };
        match verify.poll_end(end, self.connection.keepalive.is_ping_pending()) {
            EndStep::Wait => {}
            EndStep::Ping => self.connection.ping(self.ctx),
            EndStep::Finish => self.finish(),
        }
    }
}
