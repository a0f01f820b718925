//! The target side of online verify: replies with digests and receives the results.
//!
//! Upstream: `receive_DataRequest`, `got_OVResult` (drbd_receiver.c).

use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{BlockAck, BlockRequest};
use units::SectorRange;

use crate::request::peer_requests::ReadKind;
use crate::resource::Resource;
use crate::verify::run::{ID_OUT_OF_SYNC, PROTOCOL_VERIFY_START};

impl Resource {
    /// Handles `P_OV_REQUEST`. The first request also sets the verify's start sector.
    pub(crate) fn verify_request_received(&mut self, volume: u16, request: BlockRequest) {
        if self.verify_alg().is_none() {
            return self.protocol_error("OVRequest, and no verify-alg is configured");
        }
        let anywhere = self.connection.agreed().protocol >= PROTOCOL_VERIFY_START;
        let now = self.ctx.now;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let (minor, blocks, start) = (device.minor(), device.blocks(), request.sector);
        if anywhere
            && device.state().conn == C::VerifyT
            && device.verify.as_mut().is_some_and(|verify| verify.adopt_start(now, start, blocks))
        {
            self.ctx.info(format_args!("drbd{minor}: Online Verify start sector: {start}"));
        }
        self.peer_read_received(volume, request, ReadKind::Verify);
    }

    /// Records that a block's digest was sent to the verify source. The block stays locked in the resync gate
    /// until the result arrives.
    pub(crate) fn digest_sent(&mut self, volume: u16, range: SectorRange) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let conn = device.state().conn;
        match device.verify.as_mut().filter(|_| conn == C::VerifyT) {
            Some(verify) => verify.digest_sent(range),
            None => self.release_gate(volume, range),
        }
    }

    /// Handles `P_OV_RESULT`, the outcome of comparing one block.
    pub(crate) fn verify_result_received(&mut self, volume: u16, ack: BlockAck) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        let inside = ack.sector.checked_add(range.count).is_some_and(|end| end <= device.size_sectors());
        if !inside || range.count == 0 {
            return self.protocol_error("OVResult beyond the device");
        }
        let awaited = device.verify.as_mut().and_then(|v| v.result_received(ack.sector));
        device.record_comparison(&mut self.ctx, range, ack.block_id != ID_OUT_OF_SYNC);
        let Some(answered) = awaited else { return };
        device.count_compared(self.ctx.now);
        let is_over =
            device.state().conn == C::VerifyT && device.verify.as_ref().is_some_and(|v| v.blocks_left() == 0);
        self.release_gate(volume, answered);
        if is_over {
            self.verify_finished(volume);
        }
    }
}
