//! Checksum-based and thin resync, which avoid sending blocks that are already equal or hold only zeroes.
//!
//! Upstream: `read_for_csum`, `w_e_send_csum`, `use_checksum_based_resync`, `make_resync_request`
//! (drbd_worker.c), `got_IsInSync`, `receive_rs_deallocated` (drbd_receiver.c).

use drbd_format::auth::Digest;
use drbd_format::wire::{BlockAck, BlockRequest, Packet};
use units::SectorRange;

use crate::connection::protocol_version::ID_SYNCER;
use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, Inspection, InspectionResult, IoFault, Payload, Slice, Tag};
use crate::request::disk_ops::DiskOpKind;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;
use crate::resync::savings::Savings;
use crate::time::Instant;

impl Device {
    /// Marks a range as in sync because the checksums of both nodes match. Does nothing after the resync was
    /// aborted, because the range may have been written since the checksum was computed.
    pub(crate) fn equal_checksum(&mut self, now: Instant, range: SectorRange) {
        let (Some(disk), Some(resync)) = (&mut self.disk, &mut self.resync) else { return };
        disk.bitmap.clear_range(range);
        resync.record_progress(now, disk.bitmap.count());
        resync.record_equal_checksum(range);
    }
}

impl Resource {
    /// On the sync target: sends a checksum, thin or plain request for a range that is locked in the resync
    /// gate.
    pub(crate) fn send_resync_request(&mut self, volume: u16, range: SectorRange) {
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(resync) = &mut device.resync else { return };
        let request =
            BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize: range.bytes() as u32 };
        if resync.savings().checksums {
            let tag = ctx.tag();
            resync.await_checksum(range.start, tag);
            device.disk_ops.start(tag, DiskOpKind::ChecksumRead { range });
            device.counters.disk_read_kib += range.bytes() / 1024;
            ctx.out.push(Action::Read { tag, volume, range, into: None });
        } else if resync.savings().is_thin(range) {
            connection.send(ctx, volume, Packet::RsThinReq(request), None);
        } else {
            connection.send(ctx, volume, Packet::RsDataRequest(request), None);
        }
    }

    /// Target: computes the checksum of a block that has been read. No lock against peer writes is needed:
    /// any write that the source has and this read missed is already in flight to this node.
    pub(crate) fn checksum_read_done(
        &mut self,
        volume: u16,
        tag: Tag,
        range: SectorRange,
        outcome: Result<(), IoFault>,
    ) {
        let alg = Digest::by_name(&self.connection.options().csums_alg);
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let block = Payload(tag.0);
        let awaited = device.resync.as_mut().is_some_and(|r| r.awaits_checksum(range.start, tag));
        match (alg, outcome) {
            (Some(alg), Ok(())) if awaited => {
                let next = ctx.tag();
                if let Some(resync) = &mut device.resync {
                    resync.await_checksum(range.start, next);
                }
                device.disk_ops.start(next, DiskOpKind::Checksum { range, block });
                let data = Some(Slice { payload: block, offset: 0, len: range.bytes() as u32 });
                ctx.out.push(Action::Inspect { tag: next, data, inspection: Inspection::Digest(alg) });
            }
            (_, Ok(())) => ctx.out.push(Action::Release { payload: block }),
            (_, Err(IoFault)) => self.disk_failed(volume),
        }
    }

    /// Target: sends `P_CSUM_RS_REQUEST` with the computed checksum.
    pub(crate) fn checksum_computed(
        &mut self,
        volume: u16,
        tag: Tag,
        range: SectorRange,
        block: Payload,
        result: InspectionResult,
    ) {
        let Self { devices, ctx, connection, .. } = self;
        ctx.out.push(Action::Release { payload: block });
        let InspectionResult::Digest(payload, len) = result else { return };
        let awaited = devices
            .get(&volume)
            .and_then(|d| d.resync.as_ref())
            .is_some_and(|r| r.awaits_checksum(range.start, tag));
        if awaited {
            let request =
                BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize: range.bytes() as u32 };
            connection.send(
                ctx,
                volume,
                Packet::CsumRsRequest(request),
                Some(Slice { payload, offset: 0, len }),
            );
        }
        ctx.out.push(Action::Release { payload });
    }

    /// Target: handles `P_RS_IS_IN_SYNC`, the reply to a matching checksum.
    pub(crate) fn is_in_sync_received(&mut self, volume: u16, ack: BlockAck) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let requested = device.resync.as_mut().and_then(|r| r.in_sync_received(ack.sector, ack.blksize));
        let Some(range) = requested else { return };
        device.equal_checksum(self.ctx.now, range);
        self.release_gate(volume, range);
    }

    /// Target: handles `P_RS_DEALLOCATED` by zeroing the requested range.
    pub(crate) fn deallocated_received(&mut self, volume: u16, sector: u64, blksize: u32) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let usable = device.has_usable_disk();
        let requested =
            device.resync.as_mut().filter(|_| usable).and_then(|r| r.zeroes_received(sector, blksize));
        let Some(range) = requested else { return };
        if device.locks.lock(range, LockOwner::Resync(range.start)).is_some() {
            self.start_resync_write(volume, range.start);
        }
    }

    /// Logs how much data a checksum-based resync (`csums-alg`) avoided transferring.
    pub(crate) fn report_savings(ctx: &mut Context, minor: u32, savings: Savings, total: u64) {
        if let Some(line) = savings.summary(total) {
            ctx.info(format_args!("drbd{minor}: {line}"));
        }
    }
}
