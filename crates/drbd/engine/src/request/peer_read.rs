//! Serves the peer's read requests: application reads, resync and online verify.
//!
//! Upstream: `receive_DataRequest` (drbd_receiver.c), `w_e_end_data_req`, `w_e_end_rsdata_req`,
//! `w_e_end_csum_rs_req`, `w_e_end_ov_req` (drbd_worker.c).

use drbd_format::auth::Digest;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{BlockRequest, Data, DataFlags, Packet};

use crate::connection::Connection;
use crate::connection::protocol_version::{ID_ASK_AGAIN, ID_SYNCER, reply_bytes_max};
use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, Inspection, InspectionResult, IoFault, Payload, Slice, Tag};
use crate::request::disk_ops::DiskOpKind;
use crate::request::peer_requests::{PeerRead, ReadKind};
use crate::request::peer_write::checked_range;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;
use crate::resync::controller::STEP;

/// The kinds of reply to a peer read, other than a final refusal.
#[derive(Clone, Copy, Debug)]
enum ReadReply {
    /// The peer's read request is answered with the data from the local disk.
    Data,
    /// The payload with the data's digest, and its length in bytes.
    Digest(Payload, u32),
    /// The range that the peer asked for holds only zeroes, so the reply carries no data.
    Zeroes,
    /// The peer's checksum matches, so no data is sent.
    InSync,
    /// The sync source cannot read the range now, and the resync goes on.
    AskAgain,
}

impl Device {
    fn send_read_reply(
        &mut self,
        ctx: &mut Context,
        connection: &mut Connection,
        tag: Tag,
        read: &PeerRead,
        answer: Option<ReadReply>,
    ) {
        let volume = self.volume();
        let sector = read.range.start;
        let blksize = read.range.bytes() as u32;
        let is_application = read.kind == ReadKind::Application;
        let is_synced = read.kind.is_resync();
        if is_synced && self.state().conn == C::Ahead {
            // In state Ahead the data could be overwritten before it arrives, and the peer would not be told.
            let ack = connection.ack(sector, blksize, read.block_id);
            return connection.send_meta(ctx, volume, Packet::RsCancel(ack));
        }
        if is_synced && matches!(answer, Some(ReadReply::Data | ReadReply::Zeroes)) {
            self.catch_up.reply_sent();
        }
        match answer {
            Some(ReadReply::Data) => {
                let block_id = if is_application { read.block_id } else { ID_SYNCER };
                let header = Data { sector, block_id, seq_num: 0, flags: DataFlags(0) };
                let packet =
                    if is_application { Packet::DataReply(header) } else { Packet::RsDataReply(header) };
                self.counters.sent_kib += u64::from(blksize) / 1024;
                connection.account_reply(u64::from(blksize));
                connection.send(
                    ctx,
                    volume,
                    packet,
                    Some(Slice { payload: Payload(tag.0), offset: 0, len: blksize }),
                );
            }
            Some(ReadReply::Digest(payload, len)) => {
                let reply = BlockRequest { sector, block_id: ID_SYNCER, blksize };
                connection.account_reply(u64::from(len));
                connection.send(ctx, volume, Packet::OvReply(reply), Some(Slice { payload, offset: 0, len }));
            }
            Some(ReadReply::Zeroes) => {
                connection.account_reply(0);
                connection.send(ctx, volume, Packet::RsDeallocated { sector, blksize }, None);
            }
            Some(ReadReply::InSync) => {
                self.equal_checksum(ctx.now, read.range);
                let ack = connection.ack(sector, blksize, read.block_id);
                connection.send_meta(ctx, volume, Packet::RsIsInSync(ack));
            }
            Some(ReadReply::AskAgain) => {
                let ack = connection.ack(sector, blksize, ID_ASK_AGAIN);
                connection.send_meta(ctx, volume, Packet::NegRsDreply(ack));
            }
            None => {
                let ack = connection.ack(sector, blksize, read.block_id);
                let packet = if is_application { Packet::NegDreply(ack) } else { Packet::NegRsDreply(ack) };
                connection.send_meta(ctx, volume, packet);
            }
        }
    }
}

impl Resource {
    /// Validates a read request from the peer, and starts or queues it.
    pub(crate) fn peer_read_received(&mut self, volume: u16, request: BlockRequest, kind: ReadKind) {
        let longest = reply_bytes_max(&self.connection.agreed());
        let size_sectors = self.devices[volume].size_sectors();
        let range = checked_range(request.sector, u64::from(request.blksize), size_sectors, longest);
        let Some(range) = range else {
            if let ReadKind::Checksum(payload) = kind {
                self.ctx.out.push(Action::Release { payload });
            }
            return self
                .protocol_error("read request beyond the end of the device or with an invalid length");
        };
        let device = &mut self.devices[volume];
        let tag = self.ctx.tag();
        let block_id = request.block_id;
        let incarnation = self.connection.incarnation();
        device.peer_reads.insert(tag, PeerRead { range, block_id, kind, incarnation });
        if kind == ReadKind::Application {
            device.load.record(range);
            return self.start_peer_read(volume, tag);
        }
        self.resume_throttled_reads(volume);
    }

    /// Starts the peer's queued resync reads. While applications use the disk, only one starts per resync
    /// controller interval (upstream sleeps in `receive_DataRequest`). A peer that is Primary is not
    /// throttled here, because that would slow its application reads; it throttles itself.
    pub(crate) fn resume_throttled_reads(&mut self, volume: u16) {
        let now = self.ctx.now;
        loop {
            let device = &mut self.devices[volume];
            let Some(tag) = device.peer_reads.next_throttled(now) else { return };
            if device.state().peer != Role::Primary && device.should_throttle_resync(now) {
                device.peer_reads.throttle_until(now + STEP);
            }
            let Some(read) = device.peer_reads.get(tag) else { continue };
            if read.kind == ReadKind::Verify && device.gate.lock(read.range, tag).is_none() {
                device.peer_reads.wait_at_gate(tag);
                continue;
            }
            self.lock_peer_read(volume, tag);
        }
    }

    /// Takes the range lock for a resync or verify read. It is held until the reply is queued, so that no
    /// newer write overtakes the reply.
    pub(super) fn lock_peer_read(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        let Some(read) = device.peer_reads.pass_gate(tag) else { return };
        if device.locks.lock(read.range, LockOwner::PeerRead(tag)).is_some() {
            self.start_peer_read(volume, tag);
        }
    }

    /// Drops the peer's throttled reads after the connection was lost.
    pub(crate) fn drop_throttled_reads(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        for read in device.peer_reads.drop_throttled(self.ctx.now) {
            if let ReadKind::Checksum(payload) = read.kind {
                self.ctx.out.push(Action::Release { payload });
            }
        }
    }

    /// Submits a peer read to the disk, or refuses it if the disk is not UpToDate.
    pub(super) fn start_peer_read(&mut self, volume: u16, tag: Tag) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        let Some(PeerRead { range, kind, .. }) = device.peer_reads.get(tag) else { return };
        let (Some(disk), D::UpToDate) = (&device.disk, device.state().disk) else {
            return self.finish_peer_read(volume, tag, None);
        };
        if disk.lost.overlaps(range) || kind.is_resync() && disk.unreadable.overlaps(range) {
            return self.refuse_bad_sectors(volume, tag);
        }
        device.disk_ops.start(tag, DiskOpKind::PeerRead);
        device.counters.disk_read_kib += range.bytes() / 1024;
        ctx.out.push(Action::Read { tag, volume, range });
    }

    /// Refuses a peer read of sectors that this disk cannot supply, although it stays UpToDate.
    fn refuse_bad_sectors(&mut self, volume: u16, tag: Tag) {
        let device = &self.devices[volume];
        let read = device.peer_reads.get(tag).expect("the read is not answered yet");
        let is_for_resync = read.kind.is_resync()
            && read.incarnation == self.connection.incarnation()
            && matches!(device.state().conn, C::SyncSource | C::PausedSyncS);
        let asks_again = is_for_resync && device.disk.as_ref().is_some_and(|disk| !disk.unreadable.is_full());
        if asks_again {
            self.step_resync(volume, |resync| resync.block_postponed());
        } else if is_for_resync {
            self.step_resync(volume, |resync| resync.block_failed(read.range));
        }
        self.finish_peer_read(volume, tag, asks_again.then_some(ReadReply::AskAgain));
    }

    /// Handles the disk's completion of a peer read.
    pub(super) fn peer_read_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        let inspection = self.inspection_for(volume, tag, outcome);
        let device = &mut self.devices[volume];
        let Some(PeerRead { range, kind, .. }) = device.peer_reads.get(tag) else { return };
        // A verify gets the digest of no data instead of a refusal, so that both nodes record a difference.
        if outcome.is_err() && kind != ReadKind::Verify && device.keeps_unreadable_disk() {
            self.kept_disk_failed_read(volume, range);
            return self.refuse_bad_sectors(volume, tag);
        }
        if let Some(inspection) = inspection {
            let data = Slice { payload: Payload(tag.0), offset: 0, len: range.bytes() as u32 };
            device.disk_ops.start(tag, DiskOpKind::PeerReadInspection);
            self.ctx.out.push(Action::Inspect { tag, data: outcome.is_ok().then_some(data), inspection });
        } else {
            self.finish_peer_read(volume, tag, outcome.is_ok().then_some(ReadReply::Data));
        }
        if outcome.is_err() && kind == ReadKind::Verify {
            self.verify_read_failed(volume, range);
        } else if outcome.is_err() {
            self.step_resync(volume, |resync| resync.block_failed(range));
            self.data_io_failed(volume, range);
        }
    }

    /// Returns the computation that a peer read needs before its reply can be sent, if any: a digest, a
    /// digest comparison, or a check for zeroes.
    fn inspection_for(&self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) -> Option<Inspection> {
        let read = self.devices[volume].peer_reads.get(tag)?;
        let digest = |name: &str| Digest::by_name(name);
        let options = self.connection.options();
        if read.incarnation != self.connection.incarnation() {
            return None;
        }
        match read.kind {
            ReadKind::Verify => digest(&options.verify_alg).map(Inspection::Digest),
            ReadKind::Thin if outcome.is_ok() => Some(Inspection::IsZero),
            ReadKind::Checksum(theirs) if outcome.is_ok() => {
                digest(&options.csums_alg).map(|alg| Inspection::HasDigest(alg, theirs))
            }
            _ => None,
        }
    }

    /// Replies to a read request from the peer, once the driver has computed the data's digest, compared it,
    /// or checked the data for zeroes.
    pub(super) fn peer_read_inspected(&mut self, volume: u16, tag: Tag, result: InspectionResult) {
        let Some(read) = self.devices[volume].peer_reads.get(tag) else { return };
        let answer = match (read.kind, result) {
            (ReadKind::Verify, InspectionResult::Digest(payload, len)) => ReadReply::Digest(payload, len),
            (ReadKind::Thin, InspectionResult::Is(true)) => ReadReply::Zeroes,
            (ReadKind::Checksum(_), InspectionResult::Is(true)) => ReadReply::InSync,
            _ => ReadReply::Data,
        };
        self.finish_peer_read(volume, tag, Some(answer));
    }

    /// Replies to a peer read and releases its payloads and locks. `reply` is `None` if the data could not be
    /// read.
    fn finish_peer_read(&mut self, volume: u16, tag: Tag, answer: Option<ReadReply>) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let Some(read) = device.peer_reads.remove(tag) else { return };
        let is_awaited = read.incarnation == connection.incarnation();
        if is_awaited {
            device.send_read_reply(ctx, connection, tag, &read, answer);
        }
        // A failed read has no buffer, but releasing an unknown handle is harmless.
        ctx.out.push(Action::Release { payload: Payload(tag.0) });
        if let ReadKind::Checksum(payload) = read.kind {
            ctx.out.push(Action::Release { payload });
        }
        if let Some(ReadReply::Digest(payload, _)) = answer {
            ctx.out.push(Action::Release { payload });
        }
        if read.kind == ReadKind::Application {
            return;
        }
        if read.kind == ReadKind::Verify {
            if is_awaited && answer.is_some() {
                self.step_verify(volume, |verify| verify.digest_sent(read.range));
            } else {
                self.release_gate(volume, read.range);
            }
        }
        self.unlock_range(volume, read.range);
    }
}
