//! Dispatches received packets to their handlers, by socket and handshake stage.

use drbd_format::names::ConnectionState as C;
use drbd_format::wire::Packet;

use crate::connection::handshake::HandshakeStage;
use crate::connection::sockets::SocketRole;
use crate::connection::state::{DeferredPacket, sequenced_ack_mut};
use crate::event::{Action, PacketData, SocketId};
use crate::request::fragment::IoState;
use crate::request::peer_requests::ReadKind;
use crate::resource::Resource;
use crate::verify::run::verify_alg;

/// Whether a packet on the data socket addresses one volume, and not the connection.
fn concerns_volume(packet: &Packet) -> bool {
    !matches!(
        packet,
        Packet::Barrier { .. }
            | Packet::UnplugRemote
            | Packet::DelayProbe { .. }
            | Packet::AuthChallenge(_)
            | Packet::Protocol(_)
            | Packet::ProtocolUpdate(_)
            | Packet::ConnStChgReq { .. }
    )
}

/// Whether a packet shows that the sender's disk has taken a write or a block of a resync.
fn shows_data_taken(packet: &Packet) -> bool {
    matches!(
        packet,
        Packet::Data(_)
            | Packet::Trim { .. }
            | Packet::Zeroes { .. }
            | Packet::WriteAck(_)
            | Packet::RecvAck(_)
            | Packet::RsWriteAck(_)
            | Packet::RsIsInSync(_)
    )
}

impl Resource {
    pub(crate) fn packet_received(
        &mut self,
        socket: SocketId,
        volume: u16,
        packet: Packet,
        payload: Option<PacketData>,
    ) {
        let on_data = self.connection.sockets.is_data(socket);
        let has_payload =
            packet.is_protected() || matches!(packet, Packet::OvReply(_) | Packet::CsumRsRequest(_));
        let taken = on_data && self.connection.is_open() && has_payload;
        if let Some(PacketData { payload, .. }) = payload
            && !taken
        {
            // No handler takes this payload, so it would leak.
            self.ctx.out.push(Action::Release { payload });
        }
        let payload = payload.filter(|_| taken);
        if self.connection.sockets.is_unidentified(socket) {
            return match packet {
                Packet::InitialData => self.socket_identified(socket, SocketRole::Data),
                Packet::InitialMeta => self.socket_identified(socket, SocketRole::Meta),
                _ => self.malformed_packet(socket, "the first packet is neither InitialData nor InitialMeta"),
            };
        }
        if !self.connection.sockets.has_role(socket) {
            return;
        }
        self.connection.keepalive.packet_received(self.ctx.now);
        if self.connection.handshake.stage() != HandshakeStage::Open {
            let authenticates = on_data
                && matches!(
                    self.connection.handshake.stage(),
                    HandshakeStage::Challenge | HandshakeStage::Response
                );
            return match packet {
                Packet::ConnectionFeatures(features) if on_data => {
                    self.negotiate(|negotiator| negotiator.features_received(features))
                }
                Packet::AuthChallenge(bytes) if authenticates => {
                    self.negotiate(|negotiator| negotiator.challenge_received(&bytes))
                }
                Packet::AuthResponse(bytes) if authenticates => {
                    self.negotiate(|negotiator| negotiator.response_received(&bytes))
                }
                Packet::Ping => self.ping_received(),
                other if authenticates => {
                    self.negotiate(|negotiator| negotiator.unexpected_packet_during_auth(other.command()));
                }
                other => {
                    let text = format!("{} during the handshake", other.command());
                    self.protocol_error(&text);
                }
            };
        }
        if self.connection.handshake.has_failed() {
            match packet {
                Packet::Ping => self.connection.send_meta(&mut self.ctx, 0, Packet::PingAck),
                Packet::PingAck => self.connection.keepalive.end_ping(),
                _ => {}
            }
            if let Some(PacketData { payload, .. }) = payload {
                self.ctx.out.push(Action::Release { payload });
            }
            return;
        }
        if shows_data_taken(&packet)
            && let Some(device) = self.devices.get_mut(volume)
        {
            device.uuid_exchange.peer_took_data();
        }
        if on_data && self.devices.is_deferring_packets(&self.connection) {
            self.connection.defer(DeferredPacket { volume, packet, payload });
        } else if on_data {
            self.on_data_socket(volume, packet, payload)
        } else {
            self.on_meta_socket(volume, packet)
        }
    }

    fn on_data_socket(&mut self, volume: u16, packet: Packet, payload: Option<PacketData>) {
        if self.connection.state() == C::TearDown
            && matches!(
                packet,
                Packet::Data(_) | Packet::Trim { .. } | Packet::Zeroes { .. } | Packet::Barrier { .. }
            )
        {
            // The peer has disconnected and marks unacknowledged writes out of sync. This node would not mark
            // them, so it must not apply them.
            if let Some(PacketData { payload, .. }) = payload
                && matches!(packet, Packet::Data(_))
            {
                self.ctx.out.push(Action::Release { payload });
            }
            return;
        }
        if concerns_volume(&packet) && !self.devices.contains(volume) {
            self.ctx.out.extend(payload.map(|data| Action::Release { payload: data.payload }));
            return self.protocol_error("packet for a volume that is not configured on this node");
        }
        match packet {
            Packet::Data(data) => self.peer_write_received(volume, data, None, payload),
            Packet::Trim { data, size } | Packet::Zeroes { data, size } => {
                self.peer_write_received(volume, data, Some(size), None);
            }
            Packet::DataReply(data) => {
                if let Err(why) = self.reader().data_reply_received(volume, data, payload) {
                    self.protocol_error(why);
                }
            }
            Packet::RsDataReply(data) => match payload {
                Some(PacketData { payload, len }) => {
                    self.step_resync(volume, |resync| resync.data_received(data, payload, len))
                }
                None => self.protocol_error("RSDataReply without data"),
            },
            Packet::Barrier { barrier } => self.barrier_received(barrier),
            Packet::Bitmap(_) | Packet::CompressedBitmap { .. } => self.bitmap_received(volume, &packet),
            Packet::DataRequest(request) => self.peer_read_received(volume, request, ReadKind::Application),
            Packet::RsDataRequest(request) => self.peer_read_received(volume, request, ReadKind::Resync),
            Packet::RsThinReq(request) => self.peer_read_received(volume, request, ReadKind::Thin),
            Packet::CsumRsRequest(request) => match payload {
                Some(PacketData { payload: digest, .. }) => {
                    self.peer_read_received(volume, request, ReadKind::Checksum(digest))
                }
                None => self.protocol_error("CsumRSRequest without a checksum"),
            },
            Packet::RsDeallocated { sector, blksize } => {
                self.step_resync(volume, |resync| resync.deallocated_received(sector, blksize))
            }
            Packet::OvRequest(_) if verify_alg(&self.connection).is_none() => {
                self.protocol_error("OVRequest, and no verify-alg is configured");
            }
            Packet::OvRequest(request) => self.step_verify(volume, |verify| verify.request_received(request)),
            Packet::OvReply(reply) => match payload {
                Some(PacketData { payload: digest, .. }) => {
                    self.step_verify(volume, |verify| verify.digest_received(reply, digest))
                }
                None => self.protocol_error("OVReply without a digest"),
            },
            Packet::SyncParam(theirs) => self.sync_param_received(volume, &theirs),
            Packet::UnplugRemote => self.connection.peer_epochs.urge(),
            Packet::DelayProbe { .. } => {}
            Packet::AuthChallenge(_) => self.negotiate(|negotiator| negotiator.unexpected_challenge()),
            Packet::Protocol(theirs) => self.negotiate(|negotiator| negotiator.protocol_received(&theirs)),
            Packet::ProtocolUpdate(theirs) => {
                self.negotiate(|negotiator| negotiator.protocol_update_received(&theirs))
            }
            Packet::Uuids(uuids) => self.uuids_received(volume, uuids),
            Packet::Sizes(sizes) => self.sizes_received(volume, sizes),
            Packet::State(word) => self.state_received(volume, word),
            Packet::SyncUuid(uuid) => self.sync_uuid_received(volume, uuid),
            Packet::StateChgReq { mask, val } => self.state_change_request_received(volume, mask, val),
            Packet::ConnStChgReq { mask, val } => self.disconnect_request_received(mask, val),
            Packet::OutOfSync { sector, blksize } => self.out_of_sync_received(volume, sector, blksize),
            other => {
                let text = format!("{} on the data socket is not supported", other.command());
                self.protocol_error(&text);
            }
        }
    }

    fn on_meta_socket(&mut self, volume: u16, mut packet: Packet) {
        let sequence = sequenced_ack_mut(&mut packet).map(|ack| ack.seq_num);
        if sequence.is_some() && !self.devices.contains(volume) {
            // The acknowledgement was in flight when its volume was removed.
            return;
        }
        self.dispatch_meta_packet(volume, packet);
        if let Some(sequence) = sequence {
            self.ack_sequence_received(volume, sequence);
        }
    }

    fn dispatch_meta_packet(&mut self, volume: u16, packet: Packet) {
        match packet {
            Packet::Ping => self.ping_received(),
            Packet::PingAck => self.connection.keepalive.end_ping(),
            Packet::WriteAck(ack) | Packet::RecvAck(ack) => self.fragment_acked(volume, ack, IoState::Done),
            Packet::Superseded(ack) => self.fragment_rejected(volume, ack, true),
            Packet::RetryWrite(ack) => self.fragment_rejected(volume, ack, false),
            Packet::RsWriteAck(ack) => {
                self.step_resync(volume, |resync| resync.write_ack_received(ack));
                // `P_RS_WRITE_ACK` also acknowledges an application write during a resync.
                self.fragment_acked(volume, ack, IoState::Done);
            }
            Packet::NegAck(ack) => {
                self.step_resync(volume, |resync| resync.count_ack(ack));
                self.fragment_acked(volume, ack, IoState::Failed);
            }
            Packet::NegDreply(ack) => self.reader().neg_data_reply_received(volume, ack),
            Packet::OvResult(ack) => self.step_verify(volume, |verify| verify.result_received(ack)),
            Packet::NegRsDreply(ack) | Packet::RsCancel(ack)
                if self.step_verify(volume, |verify| verify.digest_refused(ack.sector)) => {}
            Packet::NegRsDreply(ack) => self.step_resync(volume, |resync| resync.refusal_received(ack, true)),
            Packet::RsCancel(ack) => self.step_resync(volume, |resync| resync.refusal_received(ack, false)),
            Packet::RsIsInSync(ack) => self.step_resync(volume, |resync| resync.is_in_sync_received(ack)),
            Packet::BarrierAck { barrier, set_size } => self.barrier_acked(barrier, set_size),
            Packet::StateChgReply(code) => self.state_change_reply_received(volume, code),
            Packet::ConnStChgReply(code) => self.disconnect_reply_received(code),
            Packet::DelayProbe { .. } => {}
            other => {
                let text = format!("{} on the meta socket is not supported", other.command());
                self.protocol_error(&text);
            }
        }
    }

    /// Handles `P_BARRIER_ACK`: the epoch is durable on the peer, so its activity log extents are released.
    fn barrier_acked(&mut self, barrier: u32, set_size: u32) {
        match self.connection.transfer_log.confirm(barrier, set_size) {
            Ok(writes) => {
                // Under protocol A, nothing else acknowledges a write.
                if set_size != 0 {
                    for volume in self.devices.volumes() {
                        self.devices[volume].uuid_exchange.peer_took_data();
                    }
                }
                self.devices.release_extents(&writes, self.ctx.now);
                self.flusher().finish_settled_flushes();
            }
            Err(wrong) => {
                let text = format!("BarrierAck #{barrier} ({set_size} writes) received, expected {wrong:?}");
                self.protocol_error(&text);
            }
        }
    }

    fn out_of_sync_received(&mut self, volume: u16, sector: u64, blksize: u32) {
        let range = units::SectorRange::new(sector, u64::from(blksize) / 512);
        let device = &mut self.devices[volume];
        if sector.checked_add(range.count).is_none_or(|end| end > device.size_sectors()) {
            return self.protocol_error("OutOfSync beyond the device");
        }
        device.set_out_of_sync(range);
    }

    /// Answers the peer's ping. Drops the connection if the peer keeps pinging without reading the answers.
    fn ping_received(&mut self) {
        if self.connection.handshake.stage() == HandshakeStage::Sockets {
            // The peer believes that it is connected, but one of its sockets is unknown here. The missing
            // answer makes it reconnect.
            return;
        }
        if !self.connection.send_queues.account_ping_ack(&self.connection.sockets) {
            return self.protocol_error("more pings than it reads answers");
        }
        self.connection.send_meta(&mut self.ctx, 0, Packet::PingAck);
    }

    /// Processes the packets that were queued during a resize.
    pub(crate) fn process_deferred_packets(&mut self) {
        while !self.devices.iter().any(|d| d.resize.is_caused_by_peer()) {
            let Some(DeferredPacket { volume, packet, payload }) = self.connection.next_deferred() else {
                return;
            };
            self.on_data_socket(volume, packet, payload);
        }
    }
}
