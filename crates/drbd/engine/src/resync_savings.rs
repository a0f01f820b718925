//! Checksum-based and thin resync, which avoid sending blocks that are already equal or hold only zeroes.
//!
//! Upstream: `read_for_csum`, `w_e_send_csum`, `use_checksum_based_resync`, `make_resync_request`
//! (drbd_worker.c), `got_IsInSync`, `receive_rs_deallocated` (drbd_receiver.c).

use drbd_format::auth::Digest;
use drbd_format::wire::{BlockAck, BlockRequest, Features, Packet};
use units::SectorRange;

use crate::device::{BLOCK_SECTORS, Device, DiskOpKind, LockOwner};
use crate::event::{Action, Inspection, InspectionResult, IoFault, Payload, Slice, Tag};
use crate::link::Connection;
use crate::peer_io::{ID_SYNCER, REQUEST_BYTES_MAX};
use crate::resource::Resource;
use crate::time::Instant;
use crate::turn::Context;

/// The first protocol version with checksum-based resync.
const PROTOCOL_CHECKSUMS: u32 = 89;

/// The most that one checksum covers, 128 KiB. All of it is sent if a single byte differs.
const CHECKSUM_BLOCKS_MAX: u64 = 32;

/// The request types that a resync uses, and the number of blocks that checksums saved.
#[derive(Clone, Copy, Debug, Default)]
pub struct Savings {
    /// Requests carry the target's checksum, and the source sends data only if its own differs.
    pub checksums: bool,
    /// The number of blocks with equal checksums (`rs_same_csum`).
    pub equal: u64,
    /// The length of a thin request in blocks, or 0 if thin resync is off.
    pub thin_blocks: u64,
}

/// Rounds `rs-discard-granularity` up to the disk's discard granularity, and returns it in blocks. Returns 0
/// if either is 0 (`sanitize_disk_conf`).
fn thin_blocks(configured_bytes: u32, disk_bytes: u32) -> u64 {
    if configured_bytes == 0 || disk_bytes == 0 {
        return 0;
    }
    let whole = u64::from(configured_bytes.max(disk_bytes)).next_multiple_of(u64::from(disk_bytes));
    whole.min(REQUEST_BYTES_MAX) / 512 / BLOCK_SECTORS
}

impl Savings {
    /// Chooses the request types for a resync that starts now with this device as its target.
    pub fn of(device: &Device, link: &Connection) -> Self {
        let options = link.options();
        let Some(disk) = &device.disk else { return Self::default() };
        let checksums = link.agreed.protocol >= PROTOCOL_CHECKSUMS
            && Digest::by_name(&options.csums_alg).is_some()
            && (!options.csums_after_crash_only || disk.crashed_primary);
        let is_thin = !checksums && link.agreed.has(Features::THIN_RESYNC);
        let (requested, own) = (disk.options.rs_discard_granularity_bytes, disk.discard_granularity_bytes);
        Self { checksums, equal: 0, thin_blocks: if is_thin { thin_blocks(requested, own) } else { 0 } }
    }

    /// Returns the maximum length in blocks of a request that starts at block `first`. Checksum requests are
    /// aligned so that they always cover the same blocks, and thin requests to the discard granularity.
    pub fn longest(&self, first: u64) -> u64 {
        if self.checksums {
            let aligned = first.checked_ilog2().map_or(u64::MAX, |_| 1 << first.trailing_zeros());
            return CHECKSUM_BLOCKS_MAX.min(aligned);
        }
        match self.thin_blocks {
            0 => u64::MAX,
            blocks => blocks - first % blocks,
        }
    }

    fn is_thin(&self, range: SectorRange) -> bool {
        self.thin_blocks != 0 && range.count == self.thin_blocks * BLOCK_SECTORS
    }

    /// Returns the log line for the end of a checksum-based resync of `total` blocks.
    pub fn summary(&self, total: u64) -> Option<String> {
        if !self.checksums || total == 0 {
            return None;
        }
        let equal = self.equal;
        let percent = if total < 100_000 { equal * 100 / total } else { equal / (total / 100) };
        let (eliminated, sent, all) = (equal * 4, total.saturating_sub(equal) * 4, total * 4);
        Some(format!(
            "{percent} % had equal checksums, eliminated: {eliminated}K; transferred {sent}K total {all}K"
        ))
    }
}

impl Device {
    /// Marks a range as in sync because the checksums of both nodes match.
    pub(crate) fn equal_checksum(&mut self, now: Instant, range: SectorRange) {
        let Some(disk) = &mut self.disk else { return };
        disk.bitmap.clear_range(range);
        let left = disk.bitmap.count();
        if let Some(resync) = &mut self.resync {
            resync.progress.mark(now, left);
            resync.savings.checksums = true;
            resync.savings.equal += range.count / BLOCK_SECTORS;
        }
    }
}

impl Resource {
    /// Target: sends a checksum, thin or plain request for a range whose gate it holds.
    pub(crate) fn send_resync_request(&mut self, volume: u16, range: SectorRange) {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(resync) = &mut device.resync else { return };
        let request =
            BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize: range.bytes() as u32 };
        if resync.savings.checksums {
            let tag = turn.tag();
            resync.set_checksum_step(range.start, tag);
            device.operations.insert(tag, DiskOpKind::ChecksumRead { range });
            device.counters.disk_read_kib += range.bytes() / 1024;
            turn.out.push(Action::Read { tag, volume, range });
        } else if resync.savings.is_thin(range) {
            link.send(turn, volume, Packet::RsThinReq(request), None);
        } else {
            link.send(turn, volume, Packet::RsDataRequest(request), None);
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
        let alg = Digest::by_name(&self.link.options().csums_alg);
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let block = Payload(tag.0);
        let awaited = device.resync.as_mut().is_some_and(|r| r.awaits_checksum(range.start, tag));
        match (alg, outcome) {
            (Some(alg), Ok(())) if awaited => {
                let next = turn.tag();
                if let Some(resync) = &mut device.resync {
                    resync.set_checksum_step(range.start, next);
                }
                device.operations.insert(next, DiskOpKind::Checksum { range, block });
                let data = Some(Slice { payload: block, offset: 0, len: range.bytes() as u32 });
                turn.out.push(Action::Inspect { tag: next, data, inspection: Inspection::Digest(alg) });
            }
            (_, Ok(())) => turn.out.push(Action::Release { payload: block }),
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
        let Self { devices, turn, link, .. } = self;
        turn.out.push(Action::Release { payload: block });
        let InspectionResult::Digest(payload, len) = result else { return };
        let awaited = devices
            .get(&volume)
            .and_then(|d| d.resync.as_ref())
            .is_some_and(|r| r.awaits_checksum(range.start, tag));
        if awaited {
            let request =
                BlockRequest { sector: range.start, block_id: ID_SYNCER, blksize: range.bytes() as u32 };
            link.send(turn, volume, Packet::CsumRsRequest(request), Some(Slice { payload, offset: 0, len }));
        }
        turn.out.push(Action::Release { payload });
    }

    /// Target: handles `P_RS_IS_IN_SYNC`, the reply to a matching checksum.
    pub(crate) fn is_in_sync_received(&mut self, volume: u16, ack: BlockAck) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let requested =
            device.resync.as_mut().and_then(|r| r.remove_in_sync_request(ack.sector, ack.blksize));
        let Some(range) = requested else { return };
        device.equal_checksum(self.turn.now, range);
        self.release_gate(volume, range);
    }

    /// Target: handles `P_RS_DEALLOCATED` by zeroing the requested range.
    pub(crate) fn deallocated_received(&mut self, volume: u16, sector: u64, blksize: u32) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let usable = device.has_usable_disk();
        let requested =
            device.resync.as_mut().filter(|_| usable).and_then(|r| r.record_zeroes_reply(sector, blksize));
        let Some(range) = requested else { return };
        if device.locks.lock(range, LockOwner::Resync(range.start)).is_some() {
            self.start_resync_write(volume, range.start);
        }
    }

    /// Logs how much data the checksums saved.
    pub(crate) fn report_savings(turn: &mut Context, minor: u32, savings: Savings, total: u64) {
        if let Some(line) = savings.summary(total) {
            turn.info(format_args!("drbd{minor}: {line}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_aligned_for_checksums_and_thin_resync() {
        let checksums = Savings { checksums: true, ..Savings::default() };
        assert_eq!([0, 1, 2, 12, 32, 64].map(|at| checksums.longest(at)), [32, 1, 2, 4, 32, 32]);
        let thin = Savings { thin_blocks: 16, ..Savings::default() };
        assert_eq!([0, 1, 15, 16].map(|at| thin.longest(at)), [16, 15, 1, 16]);
        assert!(thin.is_thin(SectorRange::new(128, 128)) && !thin.is_thin(SectorRange::new(128, 120)));
        assert_eq!(Savings::default().longest(5), u64::MAX);
    }

    #[test]
    fn thin_requests_are_multiples_of_the_discard_granularity() {
        const KIB: u32 = 1024;
        for (requested, own, blocks) in [
            (0, 4 * KIB, 0),
            (64 * KIB, 0, 0),
            (64 * KIB, 4 * KIB, 16),
            (4 * KIB, 64 * KIB, 16),
            (80 * KIB, 64 * KIB, 32),
            (64 * KIB, 4096 * KIB, 256),
        ] {
            assert_eq!(thin_blocks(requested, own), blocks, "{requested} of {own}");
        }
    }

    #[test]
    fn the_summary_matches_the_kernels_log_line() {
        let savings = Savings { checksums: true, equal: 1536, thin_blocks: 0 };
        let line = "75 % had equal checksums, eliminated: 6144K; transferred 2048K total 8192K";
        assert_eq!(savings.summary(2048).as_deref(), Some(line));
        assert_eq!(savings.summary(0), None);
        assert_eq!(Savings::default().summary(2048), None);
    }
}
