//! The source side of online verify: requests digests, compares them and sends the results.
//!
//! Upstream: `make_ov_request`, `w_e_end_ov_reply` (drbd_worker.c).

use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{BlockRequest, Packet};
use units::SectorRange;

use crate::device::{BLOCK_SECTORS, Device, DiskOpKind, LockOwner};
use crate::event::{Action, Inspection, InspectionResult, IoFault, Payload, Slice, Tag};
use crate::peer_io::ID_SYNCER;
use crate::resource::Resource;
use crate::verify::{Ending, ID_IN_SYNC, ID_OUT_OF_SYNC, VerifyRequest, supports_stop_sector};

/// The maximum amount of data under comparison at a time, 8 MiB.
const IN_FLIGHT_SECTORS_MAX: u64 = 16 << 10;

impl Resource {
    /// Requests the next digests, as many as the rate and the in-flight limit allow.
    pub(crate) fn request_digests(&mut self, volume: u16) {
        let now = self.turn.now;
        let stops = supports_stop_sector(&self.link);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.state.conn != C::VerifyS
            || device.verify.as_ref().is_none_or(|v| v.ending != Ending::NotYet)
        {
            return;
        }
        let is_due = device.verify.as_ref().is_some_and(|v| v.controller.is_due(now));
        let throttled = is_due && device.should_throttle_resync(now);
        let buffers = self.link.options().max_buffers;
        let end = device.verify_end(stops);
        let Device { verify, disk, gate, .. } = device;
        let (Some(verify), Some(disk)) = (verify, disk) else { return };
        if is_due {
            verify.controller.step(now, &disk.options, buffers, throttled);
        }
        let mut allowed = verify.controller.allowance(now, &disk.options);
        let size = device.size_sectors;
        let mut begun = Vec::new();
        while allowed >= BLOCK_SECTORS
            && verify.waiting.is_none()
            && (verify.position < end || verify.is_fresh)
            && verify.asked.len() as u64 * BLOCK_SECTORS < IN_FLIGHT_SECTORS_MAX
        {
            let start = verify.position;
            let range = SectorRange::new(start, BLOCK_SECTORS.min(size - start));
            verify.is_fresh = false;
            verify.position += BLOCK_SECTORS;
            verify.controller.record_request(range.count);
            allowed -= BLOCK_SECTORS;
            let tag = self.turn.tag();
            if gate.lock(range, tag).is_some() {
                begun.push(range);
            } else {
                verify.waiting = Some((tag, range));
            }
        }
        for range in begun {
            self.send_verify_request(volume, range);
        }
    }

    /// Sends `P_OV_REQUEST` for a block whose gate is held. The request is registered only now, so that an
    /// unsolicited reply cannot release a gate that is not held.
    pub(crate) fn send_verify_request(&mut self, volume: u16, range: SectorRange) {
        let verify = self.devices.get_mut(&volume).and_then(|device| device.verify.as_mut());
        let Some(verify) = verify else { return };
        verify.asked.insert(range.start, VerifyRequest { range, digest: None, step: None });
        let blksize = range.bytes() as u32;
        let packet = BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize };
        self.link.send(&mut self.turn, volume, Packet::OvRequest(packet), None);
    }

    /// Handles `P_OV_REPLY`, which carries the target's digest of a block.
    pub(crate) fn digest_received(
        &mut self,
        volume: u16,
        reply: BlockRequest,
        payload: Option<(Payload, u32)>,
    ) {
        let Some((digest, _)) = payload else { return self.protocol_error("OVReply without a digest") };
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let request = device.verify.as_mut().and_then(|v| v.asked.get_mut(&reply.sector));
        match request {
            Some(request)
                if request.digest.is_none() && request.range.bytes() == u64::from(reply.blksize) =>
            {
                request.digest = Some(digest);
                let range = request.range;
                if let Some(verify) = &mut device.verify {
                    verify.controller.record_reply(range.count);
                }
                if device.locks.lock(range, LockOwner::Verify(range.start)).is_some() {
                    self.read_to_compare(volume, range.start);
                }
            }
            // The request belongs to an aborted verify. The target still waits for a result.
            _ => {
                turn.out.push(Action::Release { payload: digest });
                let ack = link.ack(reply.sector, reply.blksize, ID_IN_SYNC);
                link.send_meta(turn, volume, Packet::OvResult(ack));
            }
        }
    }

    /// Reads the local copy of a block whose digest has arrived and whose range lock is held.
    pub(crate) fn read_to_compare(&mut self, volume: u16, sector: u64) {
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(request) = device.verify.as_mut().and_then(|v| v.asked.get_mut(&sector)) else { return };
        let (tag, range) = (turn.tag(), request.range);
        request.step = Some(tag);
        device.operations.insert(tag, DiskOpKind::VerifyRead { range });
        device.counters.disk_read_kib += range.bytes() / 1024;
        turn.out.push(Action::Read { tag, volume, range });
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
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let request = device.verify.as_mut().and_then(|v| v.asked.get_mut(&range.start));
        let next = turn.tag();
        let digest = request.filter(|request| request.step == Some(tag)).and_then(|request| {
            request.step = Some(next);
            request.digest.take()
        });
        match (digest, alg, outcome) {
            (Some(digest), Some(alg), Ok(())) => {
                device.operations.insert(next, DiskOpKind::VerifyCompare { range, block: payload, digest });
                let data = Some(Slice { payload, offset: 0, len: range.bytes() as u32 });
                let inspection = Inspection::HasDigest(alg, digest);
                turn.out.push(Action::Inspect { tag: next, data, inspection });
            }
            (digest, _, outcome) => {
                turn.out.extend(digest.map(|payload| Action::Release { payload }));
                if outcome.is_ok() {
                    turn.out.push(Action::Release { payload });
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
        self.turn.out.extend(payloads.map(|payload| Action::Release { payload }));
        let verify = self.devices.get(&volume).and_then(|d| d.verify.as_ref());
        if verify.and_then(|v| v.asked.get(&range.start)).is_some_and(|a| a.step == Some(tag)) {
            self.send_verify_result(volume, range, result == InspectionResult::Is(true));
        }
    }

    fn send_verify_result(&mut self, volume: u16, range: SectorRange, is_equal: bool) {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.record_comparison(turn, range, is_equal);
        let id = if is_equal { ID_IN_SYNC } else { ID_OUT_OF_SYNC };
        let ack = link.ack(range.start, range.bytes() as u32, id);
        link.send_meta(turn, volume, Packet::OvResult(ack));
        device.count_compared(turn.now);
        if let Some(verify) = &mut device.verify {
            verify.asked.remove(&range.start);
        }
        self.release_gate(volume, range);
    }

    /// Skips a block that the target could not read. Returns false if `sector` is not a pending verify
    /// request.
    pub(crate) fn digest_refused(&mut self, volume: u16, sector: u64) -> bool {
        let Some(device) = self.devices.get_mut(&volume) else { return false };
        let Some(verify) = &mut device.verify else { return false };
        if verify.asked.get(&sector).is_none_or(|request| request.digest.is_some()) {
            return false;
        }
        let Some(request) = verify.asked.remove(&sector) else { return false };
        verify.controller.record_reply(request.range.count);
        device.count_compared(self.turn.now);
        self.release_gate(volume, request.range);
        true
    }

    /// Finishes the verify once all blocks are compared and the target has received all results.
    pub(crate) fn finish_verify_if_done(&mut self, volume: u16) {
        let stops = supports_stop_sector(&self.link);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.state.conn != C::VerifyS {
            return;
        }
        let end = device.verify_end(stops);
        let Some(verify) = &mut device.verify else { return };
        match verify.ending {
            Ending::NotYet if !verify.is_fresh && verify.position >= end && verify.is_idle() => {
                verify.ending = Ending::Due;
            }
            Ending::NotYet => return,
            Ending::Due | Ending::Pinged => {}
        }
        if self.link.pinged_at.is_some() {
            return;
        }
        if verify.ending == Ending::Pinged {
            return self.verify_finished(volume);
        }
        verify.ending = Ending::Pinged;
        self.ping();
    }
}
