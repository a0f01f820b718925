//! Establishing and tearing down the connection to the peer.
//!
//! Both nodes listen and connect. The first TCP connection becomes the data socket, and the other node opens
//! the meta socket. Feature negotiation and authentication follow.
//!
//! Upstream: `conn_connect`, `drbd_do_features`, `drbd_do_auth`, `conn_disconnect`.

use std::time::Duration;

use drbd_api::admin::{ConnectParams, NetOptions, ReplicationProtocol};
use drbd_api::code;
use drbd_format::auth::CramHmac;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{
    Agreed, Command, Features, PROTOCOL_MIN, Packet, Protocol, QueueLimits, Sizes, SyncParam, UuidFlags,
    Uuids,
};

use crate::device::{Device, Disk};
use crate::event::{Action, Level, SocketId, SocketOptions};
use crate::fencing::FenceResult;
use crate::link::{Connection, HandshakeStage, PeerEpochs, PendingStateChange, UnidentifiedSocket};
use crate::protocol_version::{PROTOCOL_TENTATIVE, offered_features};
use crate::resource::Resource;
use crate::split_brain::convert_peer_policy;
use crate::state::{State, refused};
use crate::turn::Context;

/// The maximum number of accepted sockets that have not sent their initial packet yet.
const UNIDENTIFIED_SOCKETS_MAX: usize = 4;

/// The longest authentication challenge that is accepted (`CHALLENGE_LEN * 2`).
const CHALLENGE_BYTES_MAX: usize = 128;

/// Returns the wire encoding of a replication protocol.
pub(crate) fn protocol_number(protocol: ReplicationProtocol) -> u32 {
    match protocol {
        ReplicationProtocol::A => 1,
        ReplicationProtocol::B => 2,
        ReplicationProtocol::C => 3,
    }
}

fn socket_options(options: &NetOptions) -> SocketOptions {
    SocketOptions {
        send_buffer_bytes: options.sndbuf_size,
        receive_buffer_bytes: options.rcvbuf_size,
        connect_timeout_s: options.connect_int_s,
    }
}

/// Builds the `P_PROTOCOL` packet from the net options.
pub(crate) fn protocol_packet(options: &NetOptions, params: ConnectParams) -> Protocol {
    Protocol {
        protocol: protocol_number(options.protocol),
        after_sb_0p: options.after_sb_0pri,
        after_sb_1p: options.after_sb_1pri,
        after_sb_2p: options.after_sb_2pri,
        conn_flags: u32::from(params.discard_my_data) | u32::from(params.tentative) << 1,
        two_primaries: u32::from(options.allow_two_primaries),
        integrity_alg: options.data_integrity_alg.clone(),
    }
}

impl Device {
    /// Builds the `P_SIZES` packet from the device's current sizes.
    pub(crate) fn sizes(&self, agreed: &Agreed, flags: u16) -> Sizes {
        let disk = self.disk.as_ref().filter(|_| self.state.disk >= D::Negotiating);
        let block = disk.map_or(512, |d| d.logical_block_bytes);
        Sizes {
            d_size: disk.map_or(0, Disk::capacity_sectors),
            u_size: disk.map_or(0, |d| d.options.size_sectors),
            c_size: self.size_sectors,
            max_bio_size: agreed.bio_bytes_max(),
            queue_order_type: 0,
            dds_flags: flags,
            limits: agreed.has(Features::WSAME).then_some(QueueLimits {
                physical_block_size: block,
                logical_block_size: block,
                alignment_offset: 0,
                io_min: block,
                io_opt: 0,
                discard_enabled: u8::from(disk.is_some_and(|d| d.discard_granularity_bytes != 0)),
                discard_zeroes_data: 0,
                write_same_capable: 0,
            }),
        }
    }

    /// Builds the `P_UUIDS` packet. Returns `None` if no disk is attached.
    pub(crate) fn uuids(&self, discard_my_data: bool) -> Option<Uuids> {
        let disk = self.disk.as_ref().filter(|_| self.state.disk >= D::Negotiating)?;
        let [current, bitmap, h0, h1] = disk.uuids.0;
        let mut flags = 0;
        if discard_my_data {
            flags |= UuidFlags::DISCARD_MY_DATA;
        }
        if disk.crashed_primary {
            flags |= UuidFlags::CRASHED_PRIMARY;
        }
        if self.state.disk == D::Negotiating && disk.negotiated == D::Inconsistent {
            flags |= UuidFlags::INCONSISTENT;
        }
        let flags = UuidFlags(flags);
        Some(Uuids { current, bitmap, history: [h0, h1], dirty_bits: disk.bitmap.count(), flags })
    }

    pub(crate) fn send_sizes(&self, turn: &mut Context, link: &Connection) {
        self.send_sizes_with(turn, link, 0);
    }

    /// Sends `P_SIZES` with the given `dds_flags`, which echo those of the peer's `P_SIZES`.
    pub(crate) fn send_sizes_with(&self, turn: &mut Context, link: &Connection, flags: u16) {
        link.send(turn, self.volume, Packet::Sizes(self.sizes(&link.agreed, flags)), None);
    }

    pub(crate) fn send_uuids(&mut self, turn: &mut Context, link: &Connection) {
        let discard = link.configuration.as_ref().is_some_and(|c| c.params.discard_my_data);
        if let Some(uuids) = self.uuids(discard) {
            self.bits_sent = uuids.dirty_bits;
            link.send(turn, self.volume, Packet::Uuids(uuids), None);
        }
    }

    pub(crate) fn send_state(&self, turn: &mut Context, link: &Connection) {
        link.send(turn, self.volume, Packet::State(self.state.word()), None);
    }

    pub(crate) fn send_sync_param(&self, turn: &mut Context, link: &Connection) {
        let net = link.options();
        let disk = self.disk.as_ref().map(|d| d.options.clone()).unwrap_or_default();
        let param = SyncParam {
            resync_rate_kib_per_s: disk.resync_rate_kib_per_s,
            verify_alg: net.verify_alg.clone(),
            csums_alg: net.csums_alg.clone(),
            c_plan_ahead_ds: disk.c_plan_ahead_ds,
            c_delay_target_ds: disk.c_delay_target_ds,
            c_fill_target_sectors: disk.c_fill_target_sectors,
            c_max_rate_kib_per_s: disk.c_max_rate_kib_per_s,
        };
        link.send(turn, self.volume, Packet::SyncParam(param), None);
    }
}

impl Resource {
    /// Sets the connection state of the resource and of each of its devices.
    pub(crate) fn set_connection_state(&mut self, conn: C) {
        self.link.state = conn;
        for volume in self.volumes() {
            if let Some(state) = self.devices.get(&volume).map(|d| d.state) {
                self.transition(volume, State { conn, ..state });
            }
        }
    }

    /// Starts listening and connecting. Unless `at_once` is set, the first attempt waits for a random delay,
    /// so that two nodes do not repeat a failed handshake in step.
    pub(crate) fn start_connecting(&mut self, at_once: bool) {
        let Some(configuration) = &self.link.configuration else { return };
        let (local, peer) = (configuration.local, configuration.peer);
        let sockets = socket_options(&configuration.options);
        self.turn.out.push(Action::Listen { local, peer, sockets });
        self.set_connection_state(C::Unconnected);
        self.set_connection_state(C::WFConnection);
        if at_once {
            return self.dial();
        }
        let [random] = self.turn.random::<1>();
        self.link.dial_at = Some(self.turn.now + Duration::from_millis(100 + 4 * u64::from(random)));
    }

    pub(crate) fn dial(&mut self) {
        let Some(configuration) = &self.link.configuration else { return };
        let needs_none = self.link.dialling || self.link.complete_since.is_some();
        if needs_none || self.link.fenced || self.link.state != C::WFConnection {
            return;
        }
        let (local, peer) = (configuration.local, configuration.peer);
        let sockets = socket_options(&configuration.options);
        self.link.dialling = true;
        self.link.dial_at = None;
        self.turn.out.push(Action::Dial { local, peer, sockets });
    }

    /// Schedules the next connection attempt after `connect-int`, with jitter so that the nodes do not
    /// connect in step.
    fn dial_later(&mut self) {
        let base = u64::from(self.link.options().connect_int_s) * 1000;
        let [random] = self.turn.random::<1>();
        let jitter = base * u64::from(random) / 1024;
        let wait = Duration::from_millis(base - base / 8 + jitter);
        self.link.dial_at = Some(self.turn.now + wait);
    }

    pub(crate) fn dial_failed(&mut self) {
        self.link.dialling = false;
        if self.link.state == C::WFConnection {
            self.dial_later();
        }
    }

    pub(crate) fn close_socket(&mut self, socket: SocketId, drain: bool) {
        self.turn.out.push(Action::Close { socket, drain });
    }

    /// Handles a newly established TCP connection.
    pub(crate) fn socket_opened(&mut self, socket: SocketId, outgoing: bool) {
        if outgoing {
            self.link.dialling = false;
        }
        if self.link.state != C::WFConnection
            || self.link.fenced
            || self.link.stage != HandshakeStage::Sockets
        {
            // A peer that connects while the connection seems open has probably lost it. A ping finds out.
            if !outgoing && self.link.is_open() {
                self.ping();
            }
            return self.close_socket(socket, false);
        }
        if !outgoing {
            self.link.unidentified.push(UnidentifiedSocket { socket, since: self.turn.now });
            if self.link.unidentified.len() > UNIDENTIFIED_SOCKETS_MAX {
                let oldest = self.link.unidentified.remove(0);
                self.close_socket(oldest.socket, false);
            }
            return;
        }
        self.link.dialled.retain(|&own| self.link.data == Some(own) || self.link.meta == Some(own));
        self.link.dialled.push(socket);
        if self.link.data.is_none() {
            self.link.data = Some(socket);
            self.turn.out.push(Action::Send { socket, volume: 0, packet: Packet::InitialData, data: None });
            // The peer should open the meta socket. If it does not, the next attempt from here does.
            self.dial_later();
        } else if self.link.meta.is_none() {
            self.link.meta = Some(socket);
            self.link.resolves_conflicts = false;
            self.turn.out.push(Action::Send { socket, volume: 0, packet: Packet::InitialMeta, data: None });
        } else {
            self.close_socket(socket, false);
        }
        self.start_handshake_if_ready();
    }

    /// Assigns an accepted socket as the data or meta socket, according to its initial packet.
    pub(crate) fn socket_identified(&mut self, socket: SocketId, is_data: bool) {
        self.link.remove_unidentified(socket);
        // A socket that arrives during or after the handshake is closed. The exception is a data socket
        // before the peer's first packet: the peer may not know the current data socket, and use the new one.
        let is_handshaking = self.link.stage != HandshakeStage::Sockets;
        if is_handshaking && !(is_data && self.link.stage == HandshakeStage::Features) {
            return self.close_socket(socket, false);
        }
        let slot = if is_data { &mut self.link.data } else { &mut self.link.meta };
        if let Some(own) = *slot {
            // Both nodes connected at the same time. Both apply the same rule: the node with the greater
            // address keeps its outgoing socket. A socket that was accepted earlier is left over from an
            // attempt that the peer abandoned.
            let is_greater = self.link.configuration.as_ref().is_some_and(|c| c.local > c.peer);
            let keep = is_greater && self.link.dialled.contains(&own);
            let which = if is_data { "S" } else { "M" };
            self.turn.log(Level::Warning, format_args!("initial packet {which} crossed"));
            if keep {
                // The peer adopts this node's socket and opens the other one.
                return self.close_socket(socket, false);
            }
            *(if is_data { &mut self.link.data } else { &mut self.link.meta }) = Some(socket);
            self.link.early_features = self.link.early_features.take().filter(|_| !is_data);
            self.close_socket(own, false);
            if is_handshaking {
                let ours = offered_features(self.link.protocol_max);
                self.link.send(&mut self.turn, 0, Packet::ConnectionFeatures(ours), None);
            }
        } else {
            *slot = Some(socket);
        }
        if !is_data {
            self.link.resolves_conflicts = true;
        }
        self.start_handshake_if_ready();
        if self.link.stage == HandshakeStage::Sockets && is_data {
            self.dial();
        }
    }

    /// Starts the handshake once both sockets have been open for `socket-check-timeout`.
    pub(crate) fn start_handshake_if_ready(&mut self) {
        if self.link.data.is_none() || self.link.meta.is_none() || self.link.stage != HandshakeStage::Sockets
        {
            self.link.complete_since = None;
            return;
        }
        self.link.dial_at = None;
        self.link.complete_since.get_or_insert(self.turn.now);
        if self.link.handshake_start().is_some_and(|at| at > self.turn.now) {
            return;
        }
        self.link.complete_since = None;
        self.link.agreed = Agreed::NOTHING;
        self.link.last_received_at = self.turn.now;
        self.link.pinged_at = None;
        self.turn.out.push(Action::Agree { agreed: Agreed::NOTHING });
        self.turn.out.push(Action::StopListening);
        self.advance_handshake(HandshakeStage::Features);
        let ours = offered_features(self.link.protocol_max);
        self.link.send(&mut self.turn, 0, Packet::ConnectionFeatures(ours), None);
        if let Some(theirs) = self.link.early_features.take() {
            self.features_received(theirs);
        }
    }

    fn advance_handshake(&mut self, stage: HandshakeStage) {
        self.link.stage = stage;
        self.link.stage_deadline =
            (stage != HandshakeStage::Open).then(|| self.turn.now + self.link.handshake_timeout());
    }

    /// Negotiates the protocol version and features, then starts authentication if it is configured.
    pub(crate) fn features_received(&mut self, theirs: Features) {
        if self.link.stage == HandshakeStage::Sockets {
            // The meta socket is not identified yet: there is no ordering between the two sockets.
            self.link.early_features = Some(theirs);
            return;
        }
        if self.link.stage != HandshakeStage::Features {
            return self.protocol_error("unexpected ConnectionFeatures packet after feature negotiation");
        }
        let own_max = self.link.protocol_max;
        let Some(agreed) = Agreed::from_features(&offered_features(own_max), &theirs) else {
            let (low, high) = (theirs.protocol_min, theirs.protocol_max);
            let text = format!(
                "incompatible DRBD dialects: I support {PROTOCOL_MIN}-{own_max}, peer supports {low}-{high}"
            );
            self.turn.log(Level::Error, text);
            return self.go_standalone();
        };
        self.link.agreed = agreed;
        self.turn.out.push(Action::Agree { agreed });
        let protocol = agreed.protocol;
        self.turn.info(format_args!(
            "Handshake successful: Agreed network protocol version {protocol}, feature flags {:#x}",
            agreed.features
        ));
        if !self.volumes_fit_protocol() {
            return self.go_standalone();
        }
        if self.link.options().cram_hmac_alg.is_empty() {
            return self.open_connection();
        }
        self.link.challenge = self.turn.random();
        let challenge = self.link.challenge.to_vec();
        self.advance_handshake(HandshakeStage::Challenge);
        self.link.send(&mut self.turn, 0, Packet::AuthChallenge(challenge), None);
    }

    /// Answers the peer's authentication challenge.
    pub(crate) fn challenge_received(&mut self, theirs: &[u8]) {
        let options = self.link.options();
        let length_ok = (64..=CHALLENGE_BYTES_MAX).contains(&theirs.len());
        if self.link.stage != HandshakeStage::Challenge || !length_ok {
            return self.authentication_failed("an AuthChallenge of the wrong length or at the wrong time");
        }
        // Reflection attack: the peer would get the response to this node's own challenge.
        if theirs[..64] == self.link.challenge {
            return self.authentication_failed("Peer presented the same challenge!");
        }
        let Some(hmac) = CramHmac::by_name(&options.cram_hmac_alg) else {
            return self.authentication_failed("cram-hmac-alg is not known");
        };
        let response = hmac.response(options.shared_secret.as_bytes(), theirs);
        self.advance_handshake(HandshakeStage::Response);
        self.link.send(&mut self.turn, 0, Packet::AuthResponse(response), None);
    }

    /// Checks the peer's authentication response.
    pub(crate) fn response_received(&mut self, theirs: &[u8]) {
        let options = self.link.options();
        let accepted = CramHmac::by_name(&options.cram_hmac_alg)
            .is_some_and(|hmac| hmac.accepts(options.shared_secret.as_bytes(), &self.link.challenge, theirs));
        if self.link.stage != HandshakeStage::Response || !accepted {
            return self.authentication_failed("the peer's response is wrong: its shared-secret differs");
        }
        let bytes = theirs.len();
        self.turn.info(format_args!("Peer authenticated using {bytes} bytes HMAC"));
        self.open_connection();
    }

    /// Fails authentication because another packet arrived instead. The peer probably has no `cram-hmac-alg`
    /// configured.
    pub(crate) fn unexpected_packet_during_auth(&mut self, command: Command) {
        let due = if self.link.stage == HandshakeStage::Challenge { "AuthChallenge" } else { "AuthResponse" };
        let number = command.0;
        let why = format!("expected {due} packet, received: {command} ({number:#06x})");
        self.authentication_failed(&why);
    }

    fn authentication_failed(&mut self, why: &str) {
        self.turn.log(Level::Error, format_args!("Authentication of peer failed: {why}"));
        self.go_standalone();
    }

    /// Opens the authenticated connection: sends the protocol settings, and each device's sync parameters,
    /// sizes, UUIDs and state.
    fn open_connection(&mut self) {
        self.advance_handshake(HandshakeStage::Open);
        self.link.reset_sequences();
        self.link.peer_epochs = PeerEpochs::after(&self.link.peer_epochs);
        let Some(configuration) = &self.link.configuration else { return };
        if configuration.params.tentative && self.link.agreed.protocol < PROTOCOL_TENTATIVE {
            self.turn.log(Level::Error, "--tentative is not supported by peer");
            return self.go_standalone();
        }
        self.link.peer_is_tentative = false;
        let packet = protocol_packet(&configuration.options, configuration.params);
        self.link.send(&mut self.turn, 0, Packet::Protocol(packet), None);
        self.begin_integrity();
        let Self { devices, link, turn, .. } = self;
        for device in devices.values_mut() {
            device.peer_uuids = None;
            device.peer_sequence = 0;
            device.resync_unacked = 0;
            device.send_sync_param(turn, link);
            device.send_sizes(turn, link);
            device.send_uuids(turn, link);
            device.send_state(turn, link);
        }
        self.set_connection_state(C::WFReportParams);
    }

    /// Handles `P_PROTOCOL`. Disconnects unless the peer's settings are compatible with the local ones.
    pub(crate) fn protocol_received(&mut self, theirs: &Protocol) {
        let Some(configuration) = &self.link.configuration else { return };
        let ours = protocol_packet(&configuration.options, configuration.params);
        let differs = [
            ("protocol", ours.protocol != theirs.protocol),
            ("after-sb-0pri", ours.after_sb_0p != convert_peer_policy(theirs.after_sb_0p)),
            ("after-sb-1pri", ours.after_sb_1p != convert_peer_policy(theirs.after_sb_1p)),
            ("after-sb-2pri", ours.after_sb_2p != convert_peer_policy(theirs.after_sb_2p)),
            ("discard-my-data", ours.conn_flags & theirs.conn_flags & 1 != 0),
            ("allow-two-primaries", ours.two_primaries != theirs.two_primaries),
            ("data-integrity-alg", ours.integrity_alg != theirs.integrity_alg),
        ];
        if let Some((what, _)) = differs.iter().find(|(_, differs)| *differs) {
            self.turn.log(Level::Error, format_args!("incompatible {what} settings"));
            return self.disconnect_after_delay();
        }
        self.link.peer_is_tentative = theirs.conn_flags & 2 != 0;
        self.set_peer_integrity(theirs);
    }

    /// Handles `P_PROTOCOL_UPDATE` by adopting the peer's new settings. The digest of outgoing packets
    /// remains a local choice.
    pub(crate) fn protocol_update_received(&mut self, theirs: &Protocol) {
        if let Some(configuration) = &mut self.link.configuration {
            let options = &mut configuration.options;
            options.protocol = match theirs.protocol {
                1 => ReplicationProtocol::A,
                2 => ReplicationProtocol::B,
                _ => ReplicationProtocol::C,
            };
            options.after_sb_0pri = convert_peer_policy(theirs.after_sb_0p);
            options.after_sb_1pri = convert_peer_policy(theirs.after_sb_1p);
            options.after_sb_2pri = convert_peer_policy(theirs.after_sb_2p);
            options.allow_two_primaries = theirs.two_primaries != 0;
        }
        self.set_peer_integrity(theirs);
    }

    /// Handles a socket that the peer closed or that failed.
    pub(crate) fn socket_closed(&mut self, socket: SocketId) {
        if self.link.remove_unidentified(socket) {
            return;
        }
        if self.link.data != Some(socket) && self.link.meta != Some(socket) {
            return;
        }
        match self.link.stage {
            HandshakeStage::Sockets => {
                if self.link.data == Some(socket) {
                    self.link.data = None;
                    self.link.early_features = None;
                } else {
                    self.link.meta = None;
                }
                self.dial_later();
            }
            _ if self.link.standalone_at.is_some() => self.go_standalone(),
            // The peer announced the disconnect.
            _ if self.link.state == C::TearDown => self.lose_connection(C::TearDown),
            _ => self.lose_connection(C::BrokenPipe),
        }
    }

    /// Logs a protocol violation by the peer and drops the connection.
    pub(crate) fn protocol_error(&mut self, why: &str) {
        self.turn.log(Level::Error, format_args!("peer misbehaved: {why}"));
        self.lose_connection(C::ProtocolError);
    }

    pub(crate) fn malformed_packet(&mut self, socket: SocketId, why: &str) {
        self.turn.log(Level::Error, format_args!("malformed packet: {why}"));
        if self.link.remove_unidentified(socket) {
            return self.close_socket(socket, false);
        }
        if self.link.data == Some(socket) || self.link.meta == Some(socket) {
            self.lose_connection(C::ProtocolError);
        }
    }

    /// Closes the sockets, cleans up the requests in flight, and starts reconnecting.
    pub(crate) fn lose_connection(&mut self, why: C) {
        self.drop_and_reconnect(why, false);
    }

    /// Drops the connection because the peer requires authentication and this node has none configured. The
    /// send queue is drained first, so that the peer can diagnose the mismatch.
    pub(crate) fn unexpected_challenge(&mut self) {
        self.turn.log(Level::Error, "Unexpected data packet P_AUTH_CHALLENGE (0x0010)");
        self.drop_and_reconnect(C::ProtocolError, true);
    }

    fn drop_and_reconnect(&mut self, why: C, drain: bool) {
        if self.link.standalone_at.is_some() {
            return self.go_standalone();
        }
        let was_open = self.link.stage == HandshakeStage::Open;
        if !self.drop_connection(why, drain) {
            return;
        }
        self.turn.info("Connection closed");
        self.start_connecting(was_open);
    }

    /// Schedules going StandAlone after a handshake that found the nodes incompatible.
    ///
    /// The delay lets the peer read enough to reach the same conclusion. A peer that saw the sockets close
    /// first would assume a network failure and keep reconnecting. (Upstream is delayed by its handlers at
    /// this point.)
    pub(crate) fn disconnect_after_delay(&mut self) {
        let delay = crate::time::tenths(self.link.options().ping_timeout_ds);
        self.link.standalone_at.get_or_insert(self.turn.now + delay);
    }

    /// Drops the connection and the network configuration. The resource stays StandAlone until the next
    /// `Connect`.
    pub(crate) fn go_standalone(&mut self) {
        self.drop_connection(C::Disconnecting, true);
        self.link.configuration = None;
        self.turn.out.push(Action::StopListening);
        self.set_connection_state(C::StandAlone);
    }

    /// Closes all sockets and cleans up the requests in flight. Returns true if there was a connection, or an
    /// attempt, to restart.
    fn drop_connection(&mut self, why: C, drain: bool) -> bool {
        let unidentified = std::mem::take(&mut self.link.unidentified);
        let mut sockets: Vec<SocketId> =
            unidentified.into_iter().map(|unidentified| unidentified.socket).collect();
        self.link.stalls.clear();
        self.link.unsent_reply_bytes = 0;
        self.link.unread_ping_acks = 0;
        sockets.extend(self.link.data.take());
        sockets.extend(self.link.meta.take());
        let had_sockets = !sockets.is_empty();
        for socket in sockets {
            self.close_socket(socket, drain);
        }
        self.link.stage = HandshakeStage::Sockets;
        self.link.early_features = None;
        self.link.complete_since = None;
        self.link.stage_deadline = None;
        self.link.standalone_at = None;
        self.link.dial_at = None;
        self.link.pinged_at = None;
        let was_open = self.link.state >= C::WFReportParams || self.link.state == C::TearDown;
        // Every write that the peer has not confirmed as durable is now out of sync.
        if was_open {
            self.suspend_before_loss(why);
        }
        let lost = self.link.transfer_log.take_all();
        self.handle_unconfirmed_writes(lost);
        self.link.incarnation += 1;
        self.drop_deferred_packets();
        self.link.epoch_has_completed = false;
        self.link.peer_epochs = PeerEpochs::after(&self.link.peer_epochs);
        if was_open {
            self.set_connection_state(why);
        }
        for volume in self.volumes() {
            self.abort_resync(volume);
            self.clean_up_verify(volume);
            self.drop_throttled_reads(volume);
            self.drop_unwritten_peer_writes(volume);
            self.fail_remote_writes(volume);
            self.retry_remote_reads(volume);
        }
        self.finish_settled_flushes();
        if was_open {
            self.fence_lost_peer();
        }
        match self.link.pending_change.take() {
            Some(PendingStateChange::Primary(promotion)) => {
                self.promote_after_fencing(promotion, FenceResult::NotRun)
            }
            Some(PendingStateChange::Detach { ticket, volume }) => {
                self.detach_reply_received(ticket, volume, code::SUCCESS)
            }
            Some(PendingStateChange::Resync { ticket, .. }) => {
                self.reply(ticket, Err(refused(code::NEED_CONNECTION)))
            }
            Some(PendingStateChange::Disconnect { ticket, .. }) if why != C::Disconnecting => {
                // The connection failed during the disconnect request, which has the same result.
                self.link.configuration = None;
                self.turn.out.push(Action::StopListening);
                self.set_connection_state(C::StandAlone);
                self.reply(ticket, Ok(Vec::new()));
                return false;
            }
            Some(PendingStateChange::Disconnect { ticket, .. }) => self.reply(ticket, Ok(Vec::new())),
            None => {}
        }
        had_sockets || was_open
    }

    /// Drops the connection to a peer that the cluster has fenced, and refuses it until the next `Connect`.
    pub(crate) fn peer_fenced(&mut self) {
        self.link.fenced = true;
        if self.link.configuration.is_some() {
            self.turn.log(
                Level::Warning,
                "the peer was fenced: refusing its connections until the next connect command",
            );
            self.lose_connection(C::NetworkFailure);
        }
    }

    /// Handles the `Disconnect` command. Unless forced, asks the peer first, so that it does not treat the
    /// disconnect as a failure.
    pub(crate) fn disconnect(&mut self, ticket: crate::event::CommandId, force: bool) {
        if self.link.configuration.is_none() {
            return self.reply(ticket, Ok(Vec::new()));
        }
        if !force && self.link.pending_change.is_some() {
            return self.reply(ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        if force || !self.link.is_open() || self.link.state < C::Connected {
            self.go_standalone();
            return self.reply(ticket, Ok(Vec::new()));
        }
        self.try_disconnect(ticket);
    }
}
