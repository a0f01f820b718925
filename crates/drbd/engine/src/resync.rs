//! Resynchronization: copies the out-of-sync blocks from the sync source to the sync target.
//!
//! The target requests the blocks that its bitmap marks, writes them and acknowledges them. Both nodes then
//! clear the bits. The target requests nothing before its superblock says Inconsistent, and clears a bit on
//! disk only after the block is durable. A crash can therefore leave extra bits set, but never a stale block
//! marked as in sync.

use std::collections::BTreeMap;
use std::time::Duration;

use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{BlockAck, Data, Packet};
use units::SectorRange;

use crate::device::{BLOCK_SECTORS, BitmapDue, Device, DiskOpKind, LockOwner};
use crate::event::{Action, IoFault, Payload, Slice, Tag};
use crate::handlers::{Continuation, Handler, HandlerRun};
use crate::pace::{self, ResyncController};
use crate::peer_io::ID_SYNCER;
use crate::progress::Progress;
use crate::protocol_version::PROTOCOL_TARGET_REPORTS_END;
use crate::resource::{OnDurable, Resource};
use crate::resync_savings::Savings;
use crate::state::State;
use crate::time::Instant;

/// The maximum length of a resync request, 512 KiB.
const REQUEST_BLOCKS_MAX: u64 = 128;

/// The maximum amount of resync data in flight, 8 MiB.
const IN_FLIGHT_SECTORS_MAX: u64 = 16 << 10;

/// How often the target writes its bitmap during a resync.
const BITMAP_INTERVAL: Duration = Duration::from_secs(5);

/// A resync request that the target has not finished.
#[derive(Debug)]
struct ResyncRequest {
    range: SectorRange,
    payload: Option<Payload>,
    /// The source replied that the range holds only zeroes.
    is_zero: bool,
    /// The local read or the digest computation in progress, for checksum-based resync.
    checksum: Option<Tag>,
    /// The disk write of the reply, once it is submitted.
    writing: Option<Tag>,
}

impl ResyncRequest {
    fn new(range: SectorRange) -> Self {
        Self { range, payload: None, is_zero: false, checksum: None, writing: None }
    }

    fn has_reply(&self) -> bool {
        self.payload.is_some() || self.is_zero
    }
}

/// The state of a running resync, on the source or the target.
#[derive(Debug)]
pub struct Resync {
    /// Whether the resync is checksum-based or thin, and how many blocks that saved.
    pub(crate) savings: Savings,
    pub(crate) progress: Progress,
    /// The number of blocks that could not be resynced (`rs_failed`).
    pub failed: u64,
    /// Source: the target has reported the end. Its last acknowledgements may still follow on the meta
    /// socket.
    pub(crate) target_is_done: bool,
    /// Target: set once the bitmap is durable. Requests may start when this superblock version is durable
    /// too.
    ready_at: Option<u64>,
    /// Target: the next bitmap bit to examine.
    position: u64,
    in_flight: BTreeMap<u64, ResyncRequest>,
    in_flight_sectors: u64,
    /// Target: limits the request rate.
    pub(crate) controller: ResyncController,
    bitmap_written: Instant,
    /// Target: the metadata job that makes the finished resync durable.
    ending: Option<Tag>,
    /// Target: the bitmap write that precedes the first request. Completions from an earlier resync are
    /// ignored.
    preparing: Option<Tag>,
}

impl Resync {
    pub(crate) fn new(now: Instant, total: u64) -> Self {
        Self {
            savings: Savings::default(),
            progress: Progress::new(now, total),
            failed: 0,
            target_is_done: false,
            ready_at: None,
            position: 0,
            in_flight: BTreeMap::new(),
            in_flight_sectors: 0,
            controller: ResyncController::new(now),
            bitmap_written: now,
            ending: None,
            preparing: None,
        }
    }
}

impl Resync {
    /// Returns the number of requests that the source has not answered.
    pub(crate) fn pending_requests(&self) -> usize {
        self.in_flight.values().filter(|request| !request.has_reply()).count()
    }

    /// Records `tag` as the current checksum step, read or digest, of the request at `sector`.
    pub(crate) fn set_checksum_step(&mut self, sector: u64, tag: Tag) {
        if let Some(request) = self.in_flight.get_mut(&sector) {
            request.checksum = Some(tag);
        }
    }

    /// Whether `tag` is the current checksum step of the request at `sector`, rather than one of an aborted
    /// resync.
    pub(crate) fn awaits_checksum(&self, sector: u64, tag: Tag) -> bool {
        self.in_flight.get(&sector).is_some_and(|request| request.checksum == Some(tag))
    }

    /// Removes a pending request that needs no data. Returns its range, or `None` if no such request is
    /// pending.
    pub(crate) fn remove_in_sync_request(&mut self, sector: u64, bytes: u32) -> Option<SectorRange> {
        let request = self.in_flight.get(&sector)?;
        if request.has_reply() || request.range.bytes() != u64::from(bytes) {
            return None;
        }
        let range = self.in_flight.remove(&sector)?.range;
        self.in_flight_sectors -= range.count;
        self.controller.record_reply(range.count);
        Some(range)
    }

    /// Records that a pending request was answered with zeroes. Returns its range, or `None` if no such
    /// request is pending.
    pub(crate) fn record_zeroes_reply(&mut self, sector: u64, bytes: u32) -> Option<SectorRange> {
        let request = self.in_flight.get_mut(&sector)?;
        if request.has_reply() || request.range.bytes() != u64::from(bytes) {
            return None;
        }
        request.is_zero = true;
        self.controller.record_reply(request.range.count);
        Some(request.range)
    }
}

impl Device {
    /// Returns when a sync target should next try to send requests.
    pub(crate) fn resync_deadline(&self, now: Instant) -> Option<Instant> {
        let resync = self.resync.as_ref().filter(|_| self.state.conn == C::SyncTarget)?;
        let is_fixed = self.disk.as_ref().is_none_or(|disk| disk.options.c_plan_ahead_ds == 0);
        Some(resync.controller.deadline(now, is_fixed))
    }
}

impl Resource {
    /// Writes the source's bitmap so that it can be sent, once no application write is in flight. A write
    /// that fails on the peer would set bits that the peer never learns of. New writes wait until the resync
    /// starts (upstream: `drbd_queue_bitmap_io`).
    pub(crate) fn exchange_bitmap_if_due(&mut self, volume: u16) {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(due) = device.bitmap_due else { return };
        if device.state.conn != C::WFBitMapS {
            device.bitmap_due = None;
            return;
        }
        if due == BitmapDue::AfterWrites && device.fragments.is_empty() {
            link.flush_epoch(turn);
            device.bitmap_due = link.transfer_log.newest_closed().map(BitmapDue::AfterEpoch);
        }
        let over = match device.bitmap_due {
            None => true,
            Some(BitmapDue::AfterEpoch(epoch)) => link.transfer_log.is_settled(epoch),
            Some(BitmapDue::AfterWrites) => false,
        };
        if over {
            device.bitmap_due = None;
            device.bitmap_job = device.write_bitmap(turn, DiskOpKind::BitmapBeforeExchange);
        }
    }

    /// Runs the `before-resync-source` or `before-resync-target` handler. The resync starts if the handler
    /// allows it.
    pub(crate) fn begin_resync(&mut self, volume: u16, side: C) {
        let handler = match side {
            C::SyncTarget => Handler::BeforeResyncTarget,
            _ => Handler::BeforeResyncSource,
        };
        let request = self.call_handler_then(handler, Some(volume), Continuation::Resync { volume });
        match (self.devices.get_mut(&volume), request) {
            (Some(device), Some(run)) => device.before_resync_handler = Some(run),
            _ => self.lose_connection(C::ProtocolError),
        }
    }

    /// Starts the resync or drops the connection, according to the exit status of the `before-resync-*`
    /// handler (`drbd_start_resync`).
    pub(crate) fn before_resync_handler_exited(
        &mut self,
        volume: u16,
        run: HandlerRun,
        handler: Handler,
        status: u8,
    ) {
        let Some(device) = self.devices.get_mut(&volume).filter(|d| d.before_resync_handler == Some(run))
        else {
            return;
        };
        device.before_resync_handler = None;
        let name = handler.name();
        match (handler, status) {
            (_, 0) => {}
            (Handler::BeforeResyncSource, 3) => {
                let text = format!("{name} handler returned 3, ignoring. Old userland tools?");
                self.turn.info(text);
            }
            _ => {
                let text = format!("{name} handler returned {status}, dropping connection.");
                self.turn.info(text);
                return self.go_standalone();
            }
        }
        if handler == Handler::BeforeResyncTarget {
            self.enter_resync(volume, C::SyncTarget);
        } else {
            self.generate_sync_uuid(volume);
        }
    }

    /// Generates the sync UUID on the source, and makes it durable before the target gets it
    /// (`drbd_gen_and_send_sync_uuid`). A source that lost the UUID in a crash would otherwise see a split
    /// brain.
    fn generate_sync_uuid(&mut self, volume: u16) {
        let random = self.turn.random_u64();
        let attempt = self.turn.tag();
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(disk) = &mut device.disk else { return };
        device.last_target_uuid = device.peer_uuids.map_or(0, |peer| peer.current);
        disk.uuids.begin_sync(random, device.last_target_uuid);
        disk.mark_dirty();
        device.sync_uuid_attempt = Some(attempt);
        self.when_durable(volume, OnDurable::BeginResync { attempt });
    }

    /// Starts the resync now that its sync UUID is durable, unless the connection state has changed since.
    pub(crate) fn sync_uuid_durable(&mut self, volume: u16, attempt: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.sync_uuid_attempt.take_if(|named| *named == attempt).is_some() && device.disk.is_some() {
            self.enter_resync(volume, C::SyncSource);
            self.write_superblock(volume);
        }
    }

    fn enter_resync(&mut self, volume: u16, side: C) {
        // An earlier resync may be left over from before the source pulled ahead.
        self.abort_resync(volume);
        let now = self.turn.now;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let left = device.dirty_blocks();
        let mut resync = Resync::new(now, left);
        if side == C::SyncTarget {
            resync.savings = Savings::of(device, &self.link);
        }
        device.resync = Some(resync);
        let mut next = State { conn: side, ..device.state };
        match side {
            C::SyncTarget => next.disk = D::Inconsistent,
            _ => next.pdsk = D::Inconsistent,
        }
        self.transition(volume, next);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let conn = device.state.conn;
        let kib = left * 4;
        self.turn.info(format_args!("Began resync as {conn} (will sync {kib} KB [{left} bits set])."));
        if matches!(conn, C::SyncTarget | C::PausedSyncT) {
            let Some(device) = self.devices.get_mut(&volume) else { return };
            let job = device.write_bitmap(&mut self.turn, DiskOpKind::BitmapBeforeResync);
            if let Some(resync) = &mut device.resync {
                resync.preparing = job;
            }
        }
    }

    /// Handles the completion of the target's initial bitmap write. Requests may start once the superblock
    /// says Inconsistent.
    pub(crate) fn bitmap_written_before_resync(
        &mut self,
        volume: u16,
        tag: Tag,
        outcome: Result<(), IoFault>,
    ) {
        if outcome.is_err() {
            return self.disk_failed(volume);
        }
        // This superblock version includes the change to Inconsistent.
        self.write_superblock(volume);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let version = device.disk.as_ref().map_or(0, |disk| disk.version);
        if let Some(resync) = device.resync.as_mut().filter(|r| r.preparing == Some(tag)) {
            resync.ready_at = Some(version);
        }
    }

    /// Target: requests the next out-of-sync blocks, as many as the rate and the in-flight limit allow.
    pub(crate) fn request_resync_blocks(&mut self, volume: u16) {
        let Self { devices, turn, link, .. } = self;
        let now = turn.now;
        let Some(device) = devices.get_mut(&volume) else { return };
        let (Some(disk), Some(resync)) = (&mut device.disk, &mut device.resync) else { return };
        let left = disk.bitmap.count();
        resync.progress.mark(now, left);
        let ready = resync.ready_at.is_some_and(|version| disk.stable >= version);
        if device.state.conn != C::SyncTarget || !ready || resync.ending.is_some() {
            return;
        }
        let is_due = resync.controller.is_due(now);
        let throttled = is_due && device.should_throttle_resync(now);
        let (Some(disk), Some(resync)) = (&mut device.disk, &mut device.resync) else { return };
        if is_due {
            resync.controller.step(now, &disk.options, link.options().max_buffers, throttled);
        }
        let mut allowed = resync.controller.allowance(now, &disk.options);
        let bits = disk.bitmap.bits();
        let mut wrapped = false;
        let mut begun = Vec::new();
        while resync.in_flight_sectors < IN_FLIGHT_SECTORS_MAX && allowed >= BLOCK_SECTORS {
            let Some(first) = disk.bitmap.next_set(resync.position) else {
                if wrapped || !resync.in_flight.is_empty() {
                    break;
                }
                wrapped = true;
                resync.position = 0;
                continue;
            };
            let mut end = first + 1;
            let answerable = u64::from(link.agreed.bio_bytes_max()) / 512 / BLOCK_SECTORS;
            // A thin request always covers a whole discard granule, even beyond the allowance.
            let longest = REQUEST_BLOCKS_MAX
                .min(pace::longest_blocks(allowed, &disk.options))
                .max(resync.savings.thin_blocks)
                .min(answerable)
                .min(resync.savings.longest(first));
            while end < bits && end - first < longest && disk.bitmap.is_set(end) {
                end += 1;
            }
            resync.position = end;
            let start = first * BLOCK_SECTORS;
            let range = SectorRange::new(start, (end * BLOCK_SECTORS).min(device.size_sectors) - start);
            if resync.in_flight.values().any(|request| request.range.overlaps(range))
                || !device.gate.try_lock(range)
            {
                continue;
            }
            resync.in_flight.insert(start, ResyncRequest::new(range));
            resync.in_flight_sectors += range.count;
            resync.controller.record_request(range.count);
            allowed = allowed.saturating_sub(range.count);
            begun.push(range);
        }
        if now.since(resync.bitmap_written) >= BITMAP_INTERVAL {
            resync.bitmap_written = now;
            device.write_bitmap(turn, DiskOpKind::BitmapPages);
        }
        for range in begun {
            self.send_resync_request(volume, range);
        }
    }

    /// Target: handles `P_RS_DATA_REPLY` by writing the block.
    pub(crate) fn resync_data_received(&mut self, volume: u16, reply: Data, payload: Option<(Payload, u32)>) {
        let Some((payload, len)) = payload else { return self.protocol_error("RSDataReply without data") };
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.counters.received_kib += u64::from(len) / 1024;
        let usable = device.has_usable_disk();
        let request = device.resync.as_mut().and_then(|r| r.in_flight.get_mut(&reply.sector));
        match request {
            Some(request) if request.range.bytes() == u64::from(len) && !request.has_reply() && usable => {
                request.payload = Some(payload);
                let range = request.range;
                if let Some(resync) = &mut device.resync {
                    resync.controller.record_reply(range.count);
                }
                if device.locks.lock(range, LockOwner::Resync(range.start)).is_some() {
                    self.start_resync_write(volume, range.start);
                }
            }
            Some(_) => {
                turn.out.push(Action::Release { payload });
                self.protocol_error("RSDataReply does not match the length of its request");
            }
            // The request belongs to a resync that was aborted, for example because the disk failed.
            None => turn.out.push(Action::Release { payload }),
        }
    }

    /// Target: submits the write of a resync block that has acquired its range lock.
    pub(crate) fn start_resync_write(&mut self, volume: u16, sector: u64) {
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let request = device.resync.as_mut().and_then(|r| r.in_flight.get_mut(&sector));
        let Some(request) = request.filter(|a| a.payload.is_some() || a.is_zero) else { return };
        let tag = turn.tag();
        request.writing = Some(tag);
        let (range, payload) = (request.range, request.payload);
        let may_unmap = device.discards_zero();
        device.operations.insert(tag, DiskOpKind::ResyncWrite { sector });
        device.counters.disk_written_kib += range.bytes() / 1024;
        turn.out.push(match payload {
            Some(payload) => {
                let data = Slice { payload, offset: 0, len: range.bytes() as u32 };
                Action::Write { tag, volume, range, data, fua: false }
            }
            None => Action::WriteZeroes { tag, volume, range, may_unmap },
        });
    }

    /// Target: handles the completion of a resync write. Clears the bits and acknowledges the block.
    pub(crate) fn resync_written(
        &mut self,
        volume: u16,
        sector: u64,
        tag: Tag,
        outcome: Result<(), IoFault>,
    ) {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(resync) = &mut device.resync else { return };
        if resync.in_flight.get(&sector).and_then(|a| a.writing) != Some(tag) {
            return;
        }
        let Some(request) = resync.in_flight.remove(&sector) else { return };
        resync.in_flight_sectors -= request.range.count;
        if let Some(payload) = request.payload {
            turn.out.push(Action::Release { payload });
        }
        let len = request.range.bytes() as u32;
        match outcome {
            Ok(()) => {
                if let Some(disk) = &mut device.disk {
                    disk.bitmap.clear_range(request.range);
                }
                let ack = link.ack(sector, len, ID_SYNCER);
                link.send_meta(turn, volume, Packet::RsWriteAck(ack));
            }
            Err(IoFault) => {
                let ack = link.ack(sector, len, ID_SYNCER);
                link.send_meta(turn, volume, Packet::NegAck(ack));
            }
        }
        self.unlock(volume, request.range);
        self.release_gate(volume, request.range);
        if outcome.is_err() {
            self.resync_block_failed(volume, request.range);
            self.data_io_failed(volume, request.range);
        }
    }

    /// Target: handles a refused request. `is_permanent` is set for a read error (`P_NEG_RS_DREPLY`) and
    /// clear for `P_RS_CANCEL`.
    pub(crate) fn resync_refused(&mut self, volume: u16, ack: BlockAck, is_permanent: bool) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(resync) = &mut device.resync else { return };
        if resync.in_flight.get(&ack.sector).is_none_or(|request| request.has_reply()) {
            return;
        }
        let Some(request) = resync.in_flight.remove(&ack.sector) else { return };
        resync.in_flight_sectors -= request.range.count;
        resync.controller.record_reply(request.range.count);
        if is_permanent {
            resync.failed += request.range.count.div_ceil(BLOCK_SECTORS);
        }
        self.release_gate(volume, request.range);
    }

    /// Source: counts the target's positive or negative acknowledgement of a resync block.
    pub(crate) fn count_resync_ack(&mut self, volume: u16, ack: BlockAck) {
        if let Some(device) = self.devices.get_mut(&volume).filter(|_| ack.block_id == ID_SYNCER) {
            device.resync_unacked = device.resync_unacked.saturating_sub(1);
        }
    }

    /// Source: clears the bits of a range that the target has acknowledged.
    pub(crate) fn block_in_sync(&mut self, volume: u16, ack: BlockAck) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        let inside = ack.sector.checked_add(range.count).is_some_and(|end| end <= device.size_sectors);
        if !inside || range.count == 0 {
            return self.protocol_error("an acknowledgement beyond the device");
        }
        let now = self.turn.now;
        // Ignore a late acknowledgement from an aborted resync: the block may have been written here since.
        if let (Some(disk), Some(resync)) = (&mut device.disk, &mut device.resync) {
            disk.bitmap.clear_range(range);
            resync.progress.mark(now, disk.bitmap.count());
        }
    }

    /// Finishes the resync if only failed blocks remain out of sync.
    pub(crate) fn finish_resync_if_done(&mut self, volume: u16) {
        let target_reports_end = self.link.agreed.protocol >= PROTOCOL_TARGET_REPORTS_END;
        let is_detaching = self.is_detaching(volume);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let left = device.dirty_blocks();
        let Some(resync) = &mut device.resync else { return };
        if resync.ending.is_some() || !resync.in_flight.is_empty() || left > resync.failed {
            return;
        }
        match device.state.conn {
            // A source that has agreed to a detach no longer replicates to this disk, so it must not become
            // UpToDate.
            C::SyncTarget | C::PausedSyncT if is_detaching => {}
            C::SyncTarget | C::PausedSyncT if resync.ready_at.is_some() => {
                // Flush the data first, then write the cleared bits. The superblock follows when this job
                // completes.
                let job = device.write_bitmap(&mut self.turn, DiskOpKind::ResyncEnd);
                if let Some(resync) = &mut device.resync {
                    resync.ending = job;
                }
            }
            // The target reports when everything is durable. Until then its disk does not count as UpToDate.
            C::SyncSource | C::PausedSyncS
                if resync.failed != 0 || resync.target_is_done || !target_reports_end =>
            {
                self.resync_finished(volume);
            }
            _ => {}
        }
    }

    /// Target: finishes the resync once its data and bitmap are durable.
    pub(crate) fn resync_end_durable(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        if outcome.is_err() {
            return self.disk_failed(volume);
        }
        let is_detaching = self.is_detaching(volume);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let syncing = matches!(device.state.conn, C::SyncTarget | C::PausedSyncT);
        match device.resync.as_mut().filter(|resync| syncing && resync.ending == Some(tag)) {
            // If the peer refuses the detach, the resync finishes afterwards.
            Some(resync) if is_detaching => resync.ending = None,
            Some(_) => self.resync_finished(volume),
            None => {}
        }
    }

    /// Updates the UUIDs and disk states at the end of a resync, and runs the handlers
    /// (`drbd_resync_finished`).
    pub(crate) fn resync_finished(&mut self, volume: u16) {
        let now = self.turn.now;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(resync) = device.resync.take() else { return };
        let (seconds, paused, speed) = resync.progress.summary(now, resync.progress.total);
        let target = matches!(device.state.conn, C::SyncTarget | C::PausedSyncT);
        let mut next = State { conn: C::Connected, ..device.state };
        if resync.failed == 0 {
            next.disk = D::UpToDate;
            next.pdsk = D::UpToDate;
            let role = device.state.role;
            if let Some(disk) = &mut device.disk {
                if target && let Some(peer) = &device.peer_uuids {
                    disk.uuids.adopt(peer, role);
                } else {
                    disk.uuids.retire_bitmap_uuid();
                }
                disk.mark_dirty();
                if let Some(peer) = &mut device.peer_uuids {
                    let [current, bitmap, h0, h1] = disk.uuids.0;
                    peer.current = current;
                    peer.bitmap = bitmap;
                    peer.history = [h0, h1];
                }
            }
        } else if target {
            next.disk = D::Inconsistent;
            next.pdsk = D::UpToDate;
        } else {
            next.disk = D::UpToDate;
            next.pdsk = D::Inconsistent;
        }
        let minor = device.minor;
        self.turn.info(format_args!("Resync done (total {seconds} sec; paused {paused} sec; {speed} K/sec)"));
        Self::report_savings(&mut self.turn, minor, resync.savings, resync.progress.total);
        if resync.failed != 0 {
            self.turn.log(crate::event::Level::Error, format_args!("{} failed blocks", resync.failed));
        }
        self.transition(volume, next);
        if target {
            self.call_handler(Handler::AfterResyncTarget, volume);
        } else {
            self.unfence_if_in_sync(volume);
        }
    }

    /// Aborts the resync, and releases the locks and payloads of its pending requests.
    pub(crate) fn abort_resync(&mut self, volume: u16) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(resync) = &mut device.resync else { return };
        // Blocks that are being written keep their locks until the disk completes them.
        let (writing, dropped): (BTreeMap<u64, ResyncRequest>, BTreeMap<u64, ResyncRequest>) =
            std::mem::take(&mut resync.in_flight).into_iter().partition(|(_, a)| a.writing.is_some());
        let orphans = writing;
        device.resync = None;
        for (_, request) in orphans {
            if let Some(tag) = request.writing {
                device.operations.insert(
                    tag,
                    DiskOpKind::OrphanedResyncWrite { range: request.range, payload: request.payload },
                );
            }
        }
        let waiting: Vec<u64> = dropped
            .iter()
            .filter(|(_, a)| a.payload.is_some() || a.is_zero)
            .map(|(&sector, _)| sector)
            .collect();
        let (_, admitted) = device
            .locks
            .withdraw(|owner| matches!(owner, LockOwner::Resync(sector) if waiting.contains(sector)));
        for (_, request) in dropped {
            if let Some(payload) = request.payload {
                self.turn.out.push(Action::Release { payload });
            }
            self.release_gate(volume, request.range);
        }
        for owner in admitted {
            self.lock_acquired(volume, owner);
        }
    }
}
