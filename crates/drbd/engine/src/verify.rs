//! Online verify, which compares both disks block by block.
//!
//! The source requests the digest of each block, compares it with its own data, and sends the result. Both
//! nodes mark a differing block as out of sync. No application may write a block during its comparison, so
//! each node holds the block's resync gate from the request until the result. Earlier writes on the target
//! reach the source before the digest, because they use the same socket.
//!
//! Upstream: `make_ov_request`, `w_e_end_ov_req`, `w_e_end_ov_reply`, `got_OVResult`, `set_ov_position`.

use std::collections::BTreeMap;

use drbd_format::auth::Digest;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use units::SectorRange;

use crate::device::{BLOCK_SECTORS, Device, LockOwner};
use crate::event::{Action, Level, Payload, Tag};
use crate::handlers::Handler;
use crate::link::Connection;
use crate::pace::ResyncController;
use crate::progress::Progress;
use crate::resource::Resource;
use crate::state::State;
use crate::time::Instant;
use crate::turn::Context;

/// The block ID in `P_OV_RESULT` for equal digests.
pub(crate) const ID_IN_SYNC: u64 = 4711;

/// The block ID in `P_OV_RESULT` for differing digests.
pub(crate) const ID_OUT_OF_SYNC: u64 = 4712;

/// The first protocol version in which a verify may start at any sector. The target learns the sector from
/// the first request.
pub(crate) const PROTOCOL_VERIFY_START: u32 = 90;

/// Whether the peer supports a verify that stops before the end of the device (`verify_can_do_stop_sector`).
pub(crate) fn supports_stop_sector(link: &Connection) -> bool {
    link.agreed.protocol >= 97 && link.agreed.protocol != 100
}

/// Whether `conn` is `VerifyS` or `VerifyT`.
pub(crate) fn is_verifying(conn: C) -> bool {
    matches!(conn, C::VerifyS | C::VerifyT)
}

/// A block whose digest the source has requested.
#[derive(Debug)]
pub(crate) struct VerifyRequest {
    pub range: SectorRange,
    /// The target's digest, once it has arrived.
    pub digest: Option<Payload>,
    /// The local read or comparison in progress. Completions from an aborted verify are ignored.
    pub step: Option<Tag>,
}

/// The source's steps at the end of a verify. A ping ensures that the target has all results before the new
/// state arrives on the data socket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Ending {
    NotYet,
    /// All blocks are compared. A new ping is needed, because an older one does not cover the last results.
    Due,
    Pinged,
}

/// The state of a running online verify, on the source or the target.
#[derive(Debug)]
pub struct Verify {
    pub(crate) progress: Progress,
    /// The number of blocks still to compare (`ov_left`).
    pub left: u64,
    /// Source: the first sector of the next request.
    pub(crate) position: u64,
    pub(crate) asked: BTreeMap<u64, VerifyRequest>,
    /// Source: the next block, while it waits at the resync gate for local writes.
    pub(crate) waiting: Option<(Tag, SectorRange)>,
    pub(crate) controller: ResyncController,
    pub(crate) ending: Ending,
    /// Target: the blocks whose digest was sent and whose result has not arrived.
    pub(crate) answered: BTreeMap<u64, SectorRange>,
    /// No request has been sent or received yet.
    pub(crate) is_fresh: bool,
    /// The latest run of differing blocks, which has not been logged yet.
    differs: Option<SectorRange>,
}

impl Verify {
    pub(crate) fn new(now: Instant, from: u64, blocks: u64) -> Self {
        let total = blocks - from / BLOCK_SECTORS;
        Self {
            progress: Progress::new(now, total),
            left: total,
            position: from,
            asked: BTreeMap::new(),
            waiting: None,
            controller: ResyncController::new(now),
            ending: Ending::NotYet,
            answered: BTreeMap::new(),
            is_fresh: true,
            differs: None,
        }
    }

    /// Target: returns the number of blocks whose result has not arrived.
    pub fn answered(&self) -> usize {
        self.answered.len()
    }

    /// Source: returns the number of blocks in flight.
    pub fn asked(&self) -> usize {
        self.asked.len()
    }

    /// Source: whether no block is in flight or waits at the gate.
    pub(crate) fn is_idle(&self) -> bool {
        self.asked.is_empty() && self.waiting.is_none()
    }

    /// Returns the sector at which a later verify should continue if this one stops now.
    fn reached(&self, blocks: u64) -> u64 {
        let counted = (blocks - self.left.min(blocks)) * BLOCK_SECTORS;
        self.asked.keys().next().map_or(counted, |&first| first.min(counted))
    }
}

impl Device {
    /// Returns the sector at which the source stops. `stops` tells whether the peer supports a stop sector.
    pub(crate) fn verify_end(&self, stops: bool) -> u64 {
        if stops { self.verify_stop.min(self.size_sectors) } else { self.size_sectors }
    }

    /// Returns the device size in bitmap blocks, or 0 without a disk.
    pub(crate) fn blocks(&self) -> u64 {
        self.disk.as_ref().map_or(0, |disk| disk.bitmap.bits())
    }

    /// Returns when a verify source should next try to send requests.
    pub(crate) fn verify_deadline(&self, now: Instant) -> Option<Instant> {
        let verify = self
            .verify
            .as_ref()
            .filter(|v| self.state.conn == C::VerifyS && v.ending == Ending::NotYet && v.waiting.is_none())?;
        let is_fixed = self.disk.as_ref().is_none_or(|disk| disk.options.c_plan_ahead_ds == 0);
        Some(verify.controller.deadline(now, is_fixed))
    }

    /// Records the result for a block. A differing block is marked out of sync, and adjacent ones are logged
    /// together (`drbd_ov_out_of_sync_found`, `ov_out_of_sync_print`).
    pub(crate) fn record_comparison(&mut self, turn: &mut Context, range: SectorRange, is_equal: bool) {
        if !is_equal {
            self.set_out_of_sync(range);
        }
        let Some(verify) = &mut self.verify else { return };
        let continued = verify.differs.filter(|run| !is_equal && run.end() == range.start);
        if let Some(run) = continued {
            verify.differs = Some(SectorRange::new(run.start, run.count + range.count));
            return;
        }
        self.report_differences(turn);
        if let Some(verify) = self.verify.as_mut().filter(|_| !is_equal) {
            verify.differs = Some(range);
        }
    }

    fn report_differences(&mut self, turn: &mut Context) {
        let run = self.verify.as_mut().and_then(|verify| verify.differs.take());
        if let Some(run) = run {
            let (minor, start, count) = (self.minor, run.start, run.count);
            turn.log(
                Level::Error,
                format_args!("drbd{minor}: Out of sync: start={start}, size={count} (sectors)"),
            );
        }
    }

    /// Counts one block as compared, and updates the progress.
    pub(crate) fn count_compared(&mut self, now: Instant) {
        if let Some(verify) = &mut self.verify {
            verify.left = verify.left.saturating_sub(1);
            verify.progress.mark(now, verify.left);
        }
    }
}

impl Resource {
    pub(crate) fn verify_alg(&self) -> Option<Digest> {
        self.link.configuration.as_ref().and_then(|c| Digest::by_name(&c.options.verify_alg))
    }

    /// Initializes the verify when the device enters `VerifyS` or `VerifyT` (`set_ov_position`).
    pub(crate) fn begin_verify(&mut self, volume: u16, conn: C) {
        let anywhere = self.link.agreed.protocol >= PROTOCOL_VERIFY_START;
        let now = self.turn.now;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let blocks = device.blocks();
        if blocks == 0 {
            return;
        }
        let is_source = conn == C::VerifyS;
        let requested_start = if anywhere && is_source { device.verify_start } else { 0 };
        let from = requested_start.min((blocks - 1) * BLOCK_SECTORS);
        device.verify = Some(Verify::new(now, from, blocks));
        let minor = device.minor;
        if is_source {
            self.turn.info(format_args!("drbd{minor}: Starting Online Verify from sector {from}"));
        }
    }

    /// Continues a verify request, on the source or the target, that has acquired the resync gate.
    pub(crate) fn verify_gate_acquired(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let waited = device.verify.as_mut().and_then(|v| v.waiting.take_if(|(waiting, _)| *waiting == tag));
        if let Some((_, range)) = waited {
            return self.send_verify_request(volume, range);
        }
        self.lock_peer_read(volume, tag);
    }

    /// Finishes the verify: logs the result, returns to Connected, and runs the `out-of-sync` handler if
    /// blocks differ (`drbd_resync_finished`).
    pub(crate) fn verify_finished(&mut self, volume: u16) {
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.report_differences(turn);
        let Some(verify) = &device.verify else { return };
        let (seconds, paused, speed) =
            verify.progress.summary(turn.now, verify.progress.total - verify.left.min(verify.progress.total));
        let minor = device.minor;
        turn.info(format_args!(
            "drbd{minor}: Online verify done (total {seconds} sec; paused {paused} sec; {speed} K/sec)"
        ));
        let differing = device.dirty_blocks();
        if differing != 0 {
            turn.log(
                Level::Error,
                format_args!("drbd{minor}: Online verify found {differing} 4k block out of sync!"),
            );
        }
        let next = State { conn: C::Connected, disk: D::UpToDate, pdsk: D::UpToDate, ..device.state };
        self.transition(volume, next);
        if differing != 0 {
            self.call_handler(Handler::OutOfSync, volume);
        }
    }

    /// Cleans up after a finished or aborted verify: releases its locks and payloads, and records where to
    /// continue.
    pub(crate) fn clean_up_verify(&mut self, volume: u16) {
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.report_differences(turn);
        let blocks = device.blocks();
        let Some(mut verify) = device.verify.take() else { return };
        device.verify_start = if verify.left == 0 { 0 } else { verify.reached(blocks) };
        if verify.left != 0 {
            let (minor, reached) = (device.minor, device.verify_start);
            turn.info(format_args!("drbd{minor}: Online Verify reached sector {reached}"));
        }
        let requests = std::mem::take(&mut verify.asked);
        let waiting = verify.waiting.take();
        let reads: Vec<Tag> =
            device.peer_reads.iter().filter(|(_, r)| r.waits_for_gate).map(|(&t, _)| t).collect();
        let (_, mut admitted) = device
            .gate
            .withdraw(|tag| reads.contains(tag) || waiting.is_some_and(|(waits, _)| waits == *tag));
        for tag in reads {
            device.peer_reads.remove(&tag);
        }
        let (_, owners) = device
            .locks
            .withdraw(|owner| matches!(owner, LockOwner::Verify(sector) if requests.contains_key(sector)));
        let mut left = Vec::new();
        for request in requests.into_values() {
            turn.out.extend(request.digest.map(|payload| Action::Release { payload }));
            left.push(request.range);
        }
        left.extend(verify.answered.into_values());
        for range in left {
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
