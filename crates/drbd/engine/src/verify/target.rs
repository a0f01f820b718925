//! The target side of online verify: replies with digests and receives the results.
//!
//! Upstream: `receive_DataRequest`, `got_OVResult` (drbd_receiver.c).

use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{BlockAck, BlockRequest};
use units::SectorRange;

use crate::verify::run::{ID_OUT_OF_SYNC, PROTOCOL_VERIFY_START, Verifier};
use crate::volume_jobs::FollowUp;

impl Verifier<'_> {
    /// Handles `P_OV_REQUEST`. The first request also sets the verify's start sector.
    pub(crate) fn request_received(&mut self, request: BlockRequest) {
        let anywhere = self.connection.agreed().protocol >= PROTOCOL_VERIFY_START;
        let now = self.ctx.now;
        let minor = self.device.minor();
        let blocks = self.device.blocks();
        let start = request.sector;
        if anywhere
            && self.device.state().conn == C::VerifyT
            && self
                .device
                .verify
                .running
                .as_mut()
                .is_some_and(|verify| verify.adopt_start(now, start, blocks))
        {
            self.ctx.info(format_args!("drbd{minor}: Online Verify start sector: {start}"));
        }
        self.then.push(FollowUp::ReadForVerify(request));
    }

    /// Records that a block's digest was sent to the verify source. The block stays locked in the resync gate
    /// until the result arrives.
    pub(crate) fn digest_sent(&mut self, range: SectorRange) {
        let conn = self.device.state().conn;
        match self.device.verify.running.as_mut().filter(|_| conn == C::VerifyT) {
            Some(verify) => verify.digest_sent(range),
            None => self.then.push(FollowUp::ReleaseGate(range)),
        }
    }

    /// Handles `P_OV_RESULT`, the outcome of comparing one block.
    pub(crate) fn result_received(&mut self, ack: BlockAck) {
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        let inside = ack.sector.checked_add(range.count).is_some_and(|end| end <= self.device.size_sectors());
        if !inside || range.count == 0 {
            return self.then.push(FollowUp::ProtocolError("OVResult beyond the device"));
        }
        let awaited = self.device.verify.running.as_mut().and_then(|v| v.result_received(ack.sector));
        self.device.record_comparison(self.ctx, range, ack.block_id != ID_OUT_OF_SYNC);
        let Some(answered) = awaited else { return };
        self.device.count_compared(self.ctx.now);
        let is_over = self.device.state().conn == C::VerifyT
            && self.device.verify.running.as_ref().is_some_and(|v| v.blocks_left() == 0);
        self.then.push(FollowUp::ReleaseGate(answered));
        if is_over {
            self.then.push(FollowUp::FinishVerify);
        }
    }
}
