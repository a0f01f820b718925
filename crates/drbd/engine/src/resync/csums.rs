//! Checksum-based and thin resync, which avoid sending blocks that are already equal or hold only zeroes.
//!
//! Upstream: `read_for_csum`, `w_e_send_csum`, `use_checksum_based_resync`, `make_resync_request`
//! (drbd_worker.c), `got_IsInSync`, `receive_rs_deallocated` (drbd_receiver.c).

use drbd_format::auth::Digest;
use drbd_format::wire::{BlockAck, BlockRequest, Packet};
use units::SectorRange;

use crate::connection::protocol_version::ID_SYNCER;
use crate::device::Device;
use crate::event::{Action, Inspection, InspectionResult, IoFault, Payload, Slice, Tag};
use crate::request::disk_ops::DiskOpKind;
use crate::request::range_locks::LockOwner;
use crate::resync::run::Resyncer;
use crate::time::Instant;
use crate::volume_jobs::FollowUp;

impl Device {
    /// Marks a range as in sync because the checksums of both nodes match. Does nothing after the resync was
    /// aborted, because the range may have been written since the checksum was computed.
    pub(crate) fn equal_checksum(&mut self, now: Instant, range: SectorRange) {
        if self.resync.running.is_none() {
            return;
        }
        self.mark_synced(range);
        let (Some(disk), Some(resync)) = (&self.disk, &mut self.resync.running) else { return };
        resync.record_progress(now, disk.bitmap.count());
        resync.record_equal_checksum(range);
    }
}

impl Resyncer<'_> {
    /// On the sync target: sends a checksum, thin or plain request for a range that is locked in the resync
    /// gate.
    pub(super) fn send_request(&mut self, range: SectorRange) {
        let Some(resync) = &mut self.device.resync.running else { return };
        let request =
            BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize: range.bytes() as u32 };
        if resync.savings().checksums {
            let tag = self.ctx.tag();
            resync.await_checksum(range.start, tag);
            self.device.disk_ops.start(tag, DiskOpKind::ChecksumRead { range });
            self.device.counters.disk_read_kib += range.bytes() / 1024;
            self.ctx.out.push(Action::Read { tag, volume: self.volume, range });
        } else if resync.savings().is_thin(range) {
            self.connection.send(self.ctx, self.volume, Packet::RsThinReq(request), None);
        } else {
            self.connection.send(self.ctx, self.volume, Packet::RsDataRequest(request), None);
        }
    }

    /// Target: computes the checksum of a block that has been read. No lock against peer writes is needed:
    /// any write that the source has and this read missed is already in flight to this node.
    pub(crate) fn checksum_read_done(&mut self, tag: Tag, range: SectorRange, outcome: Result<(), IoFault>) {
        let alg = Digest::by_name(&self.connection.options().csums_alg);
        let block = Payload(tag.0);
        let awaited =
            self.device.resync.running.as_mut().is_some_and(|r| r.awaits_checksum(range.start, tag));
        match (alg, outcome) {
            (Some(alg), Ok(())) if awaited => {
                let next = self.ctx.tag();
                if let Some(resync) = &mut self.device.resync.running {
                    resync.await_checksum(range.start, next);
                }
                self.device.disk_ops.start(next, DiskOpKind::Checksum { range, block });
                let data = Some(Slice { payload: block, offset: 0, len: range.bytes() as u32 });
                self.ctx.out.push(Action::Inspect { tag: next, data, inspection: Inspection::Digest(alg) });
            }
            (_, Ok(())) => self.ctx.out.push(Action::Release { payload: block }),
            (_, Err(IoFault)) => self.then.push(FollowUp::DiskFailed),
        }
    }

    /// Target: sends `P_CSUM_RS_REQUEST` with the computed checksum.
    pub(crate) fn checksum_computed(
        &mut self,
        tag: Tag,
        range: SectorRange,
        block: Payload,
        result: InspectionResult,
    ) {
        self.ctx.out.push(Action::Release { payload: block });
        let InspectionResult::Digest(payload, len) = result else { return };
        let awaited =
            self.device.resync.running.as_ref().is_some_and(|r| r.awaits_checksum(range.start, tag));
        if awaited {
            let request =
                BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize: range.bytes() as u32 };
            self.connection.send(
                self.ctx,
                self.volume,
                Packet::CsumRsRequest(request),
                Some(Slice { payload, offset: 0, len }),
            );
        }
        self.ctx.out.push(Action::Release { payload });
    }

    /// Target: handles `P_RS_IS_IN_SYNC`, the reply to a matching checksum.
    pub(crate) fn is_in_sync_received(&mut self, ack: BlockAck) {
        let requested =
            self.device.resync.running.as_mut().and_then(|r| r.in_sync_received(ack.sector, ack.blksize));
        let Some(range) = requested else { return };
        self.device.equal_checksum(self.ctx.now, range);
        self.then.push(FollowUp::ReleaseGate(range));
    }

    /// Target: handles `P_RS_DEALLOCATED` by zeroing the requested range.
    pub(crate) fn deallocated_received(&mut self, sector: u64, blksize: u32) {
        let usable = self.device.has_usable_disk();
        let requested = self
            .device
            .resync
            .running
            .as_mut()
            .filter(|_| usable)
            .and_then(|r| r.zeroes_received(sector, blksize));
        let Some(range) = requested else { return };
        if self.device.locks.lock(range, LockOwner::Resync(range.start)).is_some() {
            self.start_write(range.start);
        }
    }
}
