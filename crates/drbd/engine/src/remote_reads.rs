//! Application reads that the peer serves, because the local disk cannot or because of `read-balancing`.

use drbd_format::names::DiskState as D;
use drbd_format::wire::{BlockAck, BlockRequest, Data, Packet};
use units::SectorRange;

use crate::device::AppRead;
use crate::event::{Action, IoRequestId, Payload, RequestError, Slice, Tag};
use crate::replication::pieces;
use crate::resource::Resource;

/// The state of one `P_DATA_REQUEST`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum PieceState {
    Pending,
    Received(Payload),
    Refused,
}

/// A read sent to the peer, split into as many requests as the negotiated protocol version requires.
#[derive(Debug)]
pub struct RemoteRead {
    pieces: Vec<(SectorRange, PieceState)>,
}

impl RemoteRead {
    /// Records the reply for one piece. Returns false if no such piece is pending.
    fn record_reply(&mut self, sector: u64, bytes: u64, answer: PieceState) -> bool {
        let pending = self.pieces.iter_mut().find(|(range, answer)| {
            range.start == sector && range.bytes() == bytes && *answer == PieceState::Pending
        });
        pending.map(|(_, slot)| *slot = answer).is_some()
    }

    fn is_complete(&self) -> bool {
        self.pieces.iter().all(|(_, answer)| *answer != PieceState::Pending)
    }

    fn is_refused(&self) -> bool {
        self.pieces.iter().any(|(_, answer)| *answer == PieceState::Refused)
    }

    /// Returns the data received so far, in sector order.
    fn slices(&self) -> impl Iterator<Item = Slice> {
        self.pieces.iter().filter_map(|(range, answer)| match answer {
            PieceState::Received(payload) => {
                Some(Slice { payload: *payload, offset: 0, len: range.bytes() as u32 })
            }
            _ => None,
        })
    }
}

impl Resource {
    /// Sends an application read to the peer.
    pub(crate) fn read_remotely(&mut self, volume: u16, tag: Tag, request: IoRequestId, range: SectorRange) {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let sectors_max = u64::from(link.agreed.bio_bytes_max()) / 512;
        let pieces: Vec<_> = pieces(range, sectors_max).map(|piece| (piece, PieceState::Pending)).collect();
        for (piece, _) in &pieces {
            let packet = BlockRequest { sector: piece.start, block_id: tag.0, blksize: piece.bytes() as u32 };
            link.send(turn, volume, Packet::DataRequest(packet), None);
        }
        device.reads.insert(
            tag,
            AppRead { request, range, remote: Some(RemoteRead { pieces }), started_at: turn.now },
        );
    }

    /// Handles `P_DATA_REPLY`.
    pub(crate) fn data_reply_received(&mut self, volume: u16, reply: Data, payload: Option<(Payload, u32)>) {
        let Some((payload, len)) = payload else { return self.protocol_error("DataReply without data") };
        let tag = Tag(reply.block_id);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        device.counters.received_kib += u64::from(len) / 1024;
        let pending = device.reads.get_mut(&tag).and_then(|read| read.remote.as_mut());
        if pending.is_some_and(|pending| {
            pending.record_reply(reply.sector, u64::from(len), PieceState::Received(payload))
        }) {
            return self.finish_remote_read(volume, tag);
        }
        self.turn.out.push(Action::Release { payload });
        self.protocol_error("DataReply to a request that was not made");
    }

    /// Handles `P_NEG_DREPLY`: the peer could not read the data.
    pub(crate) fn neg_data_reply_received(&mut self, volume: u16, ack: BlockAck) {
        let tag = Tag(ack.block_id);
        let pending = self.devices.get_mut(&volume).and_then(|d| d.reads.get_mut(&tag)?.remote.as_mut());
        if pending.is_some_and(|pending| {
            pending.record_reply(ack.sector, u64::from(ack.blksize), PieceState::Refused)
        }) {
            self.finish_remote_read(volume, tag);
        }
    }

    fn finish_remote_read(&mut self, volume: u16, tag: Tag) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let complete = |read: &AppRead| read.remote.as_ref().is_some_and(RemoteRead::is_complete);
        if !device.reads.get(&tag).is_some_and(complete) {
            return;
        }
        let Some(read) = device.reads.remove(&tag) else { return };
        let Some(answers) = &read.remote else { return };
        let slices: Vec<Slice> = answers.slices().collect();
        match slices.as_slice() {
            _ if answers.is_refused() && device.state.disk == D::UpToDate => {
                // The read went to the peer only because of `read-balancing`, so the local disk can serve it.
                self.release(&slices);
                let tag = self.turn.tag();
                self.read_locally(volume, tag, read.request, read.range);
            }
            _ if answers.is_refused() => {
                self.release(&slices);
                self.fail_request(volume, read.request, None, RequestError::Io);
            }
            [only] => self.complete_read(volume, &read, only.payload),
            _ => {
                let whole = Payload(self.turn.tag().0);
                let len = read.range.bytes() as u32;
                self.turn.out.push(Action::Gather { payload: whole, len, slices: slices.clone() });
                self.release(&slices);
                self.complete_read(volume, &read, whole);
            }
        }
    }

    fn release(&mut self, slices: &[Slice]) {
        let payloads = slices.iter().map(|slice| slice.payload);
        self.turn.out.extend(payloads.map(|payload| Action::Release { payload }));
    }

    /// Restarts the reads that were pending on the peer when the connection was lost.
    pub(crate) fn retry_remote_reads(&mut self, volume: u16) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let lost: Vec<Tag> =
            device.reads.iter().filter(|(_, r)| r.remote.is_some()).map(|(tag, _)| *tag).collect();
        let lost: Vec<AppRead> = lost.into_iter().filter_map(|tag| device.reads.remove(&tag)).collect();
        for read in lost {
            let received: Vec<Slice> = read.remote.iter().flat_map(RemoteRead::slices).collect();
            self.release(&received);
            self.begin_read(volume, read.request, read.range);
        }
    }
}
