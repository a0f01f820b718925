//! Application reads. The peer serves one if the local disk cannot, or because of `read-balancing`.

use drbd_api::admin::ReplicationProtocol;
use drbd_format::names::DiskState as D;
use drbd_format::wire::{BlockAck, BlockRequest, Data, Packet};
use units::SectorRange;

use crate::connection::Connection;
use crate::context::Context;
use crate::device::Device;
use crate::devices::Devices;
use crate::event::{Action, IoRequest, IoRequestId, PacketData, Payload, RequestError, Slice, Tag};
use crate::request::app_requests::AppRead;
use crate::request::disk_ops::DiskOpKind;
use crate::request::remote_read::{PieceState, RemoteRead};
use crate::request::write_packets::pieces;
use crate::resource::Resource;
use crate::state::suspension::Suspension;

impl Device {
    /// Whether the `read-balancing` policy sends an application read of `range` to the peer instead of the
    /// local disk.
    pub(crate) fn prefers_peer(&mut self, range: SectorRange) -> bool {
        let setting: u32 = self.disk.as_ref().map_or(0, |disk| disk.options.read_balancing);
        let is_disk_busier =
            || self.disk_ops.count() > self.requests.unacked_fragments() + self.requests.remote_reads();
        self.read_balancer.prefers_peer(setting, range, is_disk_busier)
    }
}

/// Serves application reads from the local disk or from the peer.
pub(crate) struct Reader<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a mut Devices,
    pub connection: &'a Connection,
    pub suspension: &'a Suspension,
}

impl Resource {
    pub(crate) fn reader(&mut self) -> Reader<'_> {
        let Self { ctx, devices, connection, suspension, .. } = self;
        Reader { ctx, devices, connection, suspension }
    }
}

impl Reader<'_> {
    pub(super) fn begin_read(&mut self, volume: u16, request: IoRequestId, range: SectorRange) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let state = device.state();
        let can_read_locally = match &device.disk {
            Some(disk) if disk.lost.overlaps(range) => false,
            Some(_) if state.disk == D::UpToDate => true,
            Some(disk) if device.resync_setup.is_bitmap_complete() => !disk.bitmap.any_set(range),
            _ => false,
        };
        let can_read_remotely =
            connection.is_open() && state.conn.is_connected() && state.pdsk == D::UpToDate;
        if !can_read_locally && !can_read_remotely && self.suspension.reasons().any() {
            // The read was in flight when the last UpToDate disk was lost. Retry it when I/O resumes.
            device.requests.requeue(request, IoRequest::Read(range));
            return;
        }
        if !can_read_locally && !can_read_remotely {
            self.ctx.fail_request(volume, request, None, RequestError::Io);
            return;
        }
        let tag = ctx.tag();
        // Only protocol C guarantees that every completed write is on the peer's disk.
        let is_equal = can_read_remotely && connection.options().protocol == ReplicationProtocol::C;
        if !can_read_locally || (is_equal && device.prefers_peer(range)) {
            return self.read_remotely(volume, tag, request, range, false);
        }
        self.read_locally(volume, tag, request, range);
    }

    /// Submits an application read to the local disk.
    fn read_locally(&mut self, volume: u16, tag: Tag, request: IoRequestId, range: SectorRange) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.requests.begin_read(
            tag,
            AppRead { request, range, remote: None, has_failed_locally: false, started_at: ctx.now },
        );
        device.disk_ops.start(tag, DiskOpKind::Read);
        device.counters.disk_read_kib += range.bytes() / 1024;
        device.load.record(range);
        ctx.out.push(Action::Read { tag, volume, range });
    }

    pub(super) fn complete_local_read(&mut self, volume: u16, tag: Tag) {
        let read = self.devices[volume].requests.finish_read(tag);
        self.complete_read(volume, &read, Payload(tag.0));
    }

    /// Starts a read again that the local disk has failed. The peer may still have the data.
    pub(super) fn restart_local_read(&mut self, volume: u16, tag: Tag) {
        let read = self.devices[volume].requests.finish_read(tag);
        self.begin_read(volume, read.request, read.range);
    }

    /// Sends a read that the local disk has failed to the peer, although that disk stays UpToDate.
    pub(super) fn redirect_local_read(&mut self, volume: u16, tag: Tag) {
        if !self.connection.is_open() {
            return self.fail_local_read(volume, tag);
        }
        let read = self.devices[volume].requests.finish_read(tag);
        let tag = self.ctx.tag();
        self.read_remotely(volume, tag, read.request, read.range, true);
    }

    pub(super) fn fail_local_read(&mut self, volume: u16, tag: Tag) {
        let read = self.devices[volume].requests.finish_read(tag);
        self.ctx.fail_request(volume, read.request, None, RequestError::Io);
    }

    fn complete_read(&mut self, volume: u16, read: &AppRead, payload: Payload) {
        let data = Slice { payload, offset: 0, len: read.range.bytes() as u32 };
        self.ctx.out.push(Action::Complete { volume, request: read.request, outcome: Ok(Some(data)) });
        self.ctx.out.push(Action::Release { payload });
    }

    /// Sends an application read to the peer.
    fn read_remotely(
        &mut self,
        volume: u16,
        tag: Tag,
        request: IoRequestId,
        range: SectorRange,
        has_failed_locally: bool,
    ) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let sectors_max = u64::from(connection.agreed().bio_bytes_max()) / 512;
        let pieces: Vec<SectorRange> = pieces(range, sectors_max).collect();
        for piece in &pieces {
            let packet = BlockRequest { sector: piece.start, block_id: tag.0, blksize: piece.bytes() as u32 };
            connection.send(ctx, volume, Packet::DataRequest(packet), None);
        }
        device.requests.begin_read(
            tag,
            AppRead {
                request,
                range,
                remote: Some(RemoteRead::new(&pieces)),
                has_failed_locally,
                started_at: ctx.now,
            },
        );
    }

    /// Handles `P_DATA_REPLY`. An error describes the peer's violation of the protocol.
    pub(crate) fn data_reply_received(
        &mut self,
        volume: u16,
        reply: Data,
        payload: Option<PacketData>,
    ) -> Result<(), &'static str> {
        let PacketData { payload, len } = payload.ok_or("DataReply without data")?;
        let tag = Tag(reply.block_id);
        let device = &mut self.devices[volume];
        device.counters.received_kib += u64::from(len) / 1024;
        if device.requests.record_read_reply(tag, reply.sector, u64::from(len), PieceState::Received(payload))
        {
            self.finish_remote_read(volume, tag);
            return Ok(());
        }
        self.ctx.out.push(Action::Release { payload });
        Err("DataReply to a request that was not made")
    }

    /// Handles `P_NEG_DREPLY`: the peer could not read the data.
    pub(crate) fn neg_data_reply_received(&mut self, volume: u16, ack: BlockAck) {
        let tag = Tag(ack.block_id);
        let device = &mut self.devices[volume];
        if device.requests.record_read_reply(tag, ack.sector, u64::from(ack.blksize), PieceState::Refused) {
            self.finish_remote_read(volume, tag);
        }
    }

    fn finish_remote_read(&mut self, volume: u16, tag: Tag) {
        let device = &mut self.devices[volume];
        let Some(read) = device.requests.finish_remote_read(tag) else { return };
        let Some(answers) = &read.remote else { return };
        let slices: Vec<Slice> = answers.slices().collect();
        match slices.as_slice() {
            _ if answers.is_refused()
                && !read.has_failed_locally
                && device.state().disk == D::UpToDate
                && !device.has_lost(read.range) =>
            {
                // The read went to the peer only because of `read-balancing`, so the local disk can serve it.
                self.release(&slices);
                let tag = self.ctx.tag();
                self.read_locally(volume, tag, read.request, read.range);
            }
            _ if answers.is_refused() => {
                self.release(&slices);
                self.ctx.fail_request(volume, read.request, None, RequestError::Io);
            }
            [only] => self.complete_read(volume, &read, only.payload),
            _ => {
                let whole = Payload(self.ctx.tag().0);
                let len = read.range.bytes() as u32;
                self.ctx.out.push(Action::Gather { payload: whole, len, slices: slices.clone() });
                self.release(&slices);
                self.complete_read(volume, &read, whole);
            }
        }
    }

    fn release(&mut self, slices: &[Slice]) {
        let payloads = slices.iter().map(|slice| slice.payload);
        self.ctx.out.extend(payloads.map(|payload| Action::Release { payload }));
    }

    /// Restarts the reads that were pending on the peer when the connection was lost.
    pub(crate) fn retry_remote_reads(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        for read in device.requests.take_remote_reads() {
            let received: Vec<Slice> = read.remote.iter().flat_map(RemoteRead::slices).collect();
            self.release(&received);
            self.begin_read(volume, read.request, read.range);
        }
    }
}
