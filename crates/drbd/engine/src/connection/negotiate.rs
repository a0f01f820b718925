//! The handshake: feature negotiation, authentication and the check of the peer's settings.
//!
//! Upstream: `drbd_do_features`, `drbd_do_auth`, `receive_protocol`.

use drbd_api::admin::{ConnectParams, NetOptions, ReplicationProtocol};
use drbd_format::auth::CramHmac;
use drbd_format::wire::{Agreed, Command, Features, PROTOCOL_MIN, Packet, Protocol};

use crate::connection::Connection;
use crate::connection::handshake::HandshakeStage;
use crate::connection::protocol_version::{PROTOCOL_TENTATIVE, PROTOCOL_VOLUMES};
use crate::context::Context;
use crate::devices::Devices;
use crate::event::{Action, Level};
use crate::state::split_brain::convert_peer_policy;
use crate::time::tenths;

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

/// What a step of the handshake means for the connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HandshakeOutcome {
    Continue,
    /// The peer is authenticated, and the state exchange begins.
    Opened,
    /// The nodes cannot connect until the administrator intervenes.
    StandAlone,
    /// The connection must be retried, after the peer has read what was sent.
    Reconnect,
    ProtocolError(&'static str),
}

/// Runs the handshake on a complete pair of sockets. It calls no other job.
pub(crate) struct Negotiator<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a mut Devices,
    pub connection: &'a mut Connection,
    pub outcome: HandshakeOutcome,
}

impl Negotiator<'_> {
    /// Starts the handshake once both sockets have been open for `socket-check-timeout`, and the writes of the
    /// previous connection are durable.
    pub(crate) fn start_handshake_if_ready(&mut self) {
        let check_timeout = tenths(self.connection.options().socket_check_timeout_ds);
        let must_wait = self.devices.awaits_final_flush();
        let Self { connection, ctx, .. } = self;
        if !connection.sockets.is_complete() || connection.handshake.stage() != HandshakeStage::Sockets {
            return connection.handshake.cancel_socket_check();
        }
        connection.dialer.cancel_retry();
        if must_wait {
            return connection.handshake.cancel_socket_check();
        }
        if !connection.handshake.check_sockets(ctx.now, check_timeout) {
            return;
        }
        connection.keepalive.packet_received(ctx.now);
        connection.keepalive.end_ping();
        connection.codec.agree(ctx, Agreed::NOTHING);
        ctx.out.push(Action::StopListening);
        self.advance_handshake(HandshakeStage::Features);
        self.send_features();
        if let Some(theirs) = self.connection.handshake.take_postponed_features() {
            self.features_received(theirs);
        }
    }

    pub(super) fn send_features(&mut self) {
        let offer = self.connection.codec.offer();
        self.connection.send(self.ctx, 0, Packet::ConnectionFeatures(offer), None);
    }

    fn advance_handshake(&mut self, stage: HandshakeStage) {
        let deadline = self.ctx.now + self.connection.handshake_timeout();
        self.connection.handshake.advance(stage, deadline);
    }

    /// Negotiates the protocol version and features, then starts authentication if it is configured.
    pub(super) fn features_received(&mut self, theirs: Features) {
        if self.connection.handshake.stage() == HandshakeStage::Sockets {
            // The meta socket is not identified yet: there is no ordering between the two sockets.
            self.connection.handshake.postpone_features(theirs);
            return;
        }
        if self.connection.handshake.stage() != HandshakeStage::Features {
            self.outcome = HandshakeOutcome::ProtocolError(
                "unexpected ConnectionFeatures packet after feature negotiation",
            );
            return;
        }
        let offer = self.connection.codec.offer();
        let own_max = offer.protocol_max;
        let Some(agreed) = Agreed::from_features(&offer, &theirs) else {
            let low = theirs.protocol_min;
            let high = theirs.protocol_max;
            let text = format!(
                "incompatible DRBD dialects: I support {PROTOCOL_MIN}-{own_max}, peer supports {low}-{high}"
            );
            self.ctx.log(Level::Error, text);
            self.outcome = HandshakeOutcome::StandAlone;
            return;
        };
        self.connection.codec.agree(self.ctx, agreed);
        let protocol = agreed.protocol;
        self.ctx.info(format_args!(
            "Handshake successful: Agreed network protocol version {protocol}, feature flags {:#x}",
            agreed.features
        ));
        if !self.volumes_fit_protocol() {
            self.outcome = HandshakeOutcome::StandAlone;
            return;
        }
        if self.connection.options().cram_hmac_alg.is_empty() {
            return self.open_connection();
        }
        let challenge = self.connection.handshake.new_challenge(self.ctx);
        self.advance_handshake(HandshakeStage::Challenge);
        self.connection.send(self.ctx, 0, Packet::AuthChallenge(challenge), None);
    }

    /// Answers the peer's authentication challenge.
    pub(super) fn challenge_received(&mut self, theirs: &[u8]) {
        let options = self.connection.options();
        let length_ok = (64..=CHALLENGE_BYTES_MAX).contains(&theirs.len());
        if self.connection.handshake.stage() != HandshakeStage::Challenge || !length_ok {
            return self.authentication_failed("an AuthChallenge of the wrong length or at the wrong time");
        }
        if self.connection.handshake.is_reflected(theirs) {
            return self.authentication_failed("Peer presented the same challenge!");
        }
        let Some(hmac) = CramHmac::by_name(&options.cram_hmac_alg) else {
            return self.authentication_failed("cram-hmac-alg is not known");
        };
        let response = hmac.response(options.shared_secret.as_bytes(), theirs);
        self.advance_handshake(HandshakeStage::Response);
        self.connection.send(self.ctx, 0, Packet::AuthResponse(response), None);
    }

    /// Checks the peer's authentication response.
    pub(super) fn response_received(&mut self, theirs: &[u8]) {
        let options = self.connection.options();
        let accepted = CramHmac::by_name(&options.cram_hmac_alg).is_some_and(|hmac| {
            self.connection.handshake.accepts(hmac, options.shared_secret.as_bytes(), theirs)
        });
        if self.connection.handshake.stage() != HandshakeStage::Response || !accepted {
            return self.authentication_failed("the peer's response is wrong: its shared-secret differs");
        }
        let bytes = theirs.len();
        self.ctx.info(format_args!("Peer authenticated using {bytes} bytes HMAC"));
        self.open_connection();
    }

    /// Fails authentication because another packet arrived instead. The peer probably has no `cram-hmac-alg`
    /// configured.
    pub(super) fn unexpected_packet_during_auth(&mut self, command: Command) {
        let due = if self.connection.handshake.stage() == HandshakeStage::Challenge {
            "AuthChallenge"
        } else {
            "AuthResponse"
        };
        let number = command.0;
        let why = format!("expected {due} packet, received: {command} ({number:#06x})");
        self.authentication_failed(&why);
    }

    /// Drops the connection because the peer requires authentication and this node has none configured. The
    /// send queue is drained first, so that the peer can diagnose the mismatch.
    pub(super) fn unexpected_challenge(&mut self) {
        self.ctx.log(Level::Error, "Unexpected data packet P_AUTH_CHALLENGE (0x0010)");
        self.outcome = HandshakeOutcome::Reconnect;
    }

    fn authentication_failed(&mut self, why: &str) {
        self.ctx.log(Level::Error, format_args!("Authentication of peer failed: {why}"));
        self.outcome = HandshakeOutcome::StandAlone;
    }

    /// Opens the authenticated connection: sends the protocol settings, and each device's sync parameters,
    /// sizes, UUIDs and state.
    fn open_connection(&mut self) {
        self.advance_handshake(HandshakeStage::Open);
        self.connection.opened();
        let Some(configuration) = self.connection.configuration() else { return };
        if configuration.params.tentative && self.connection.agreed().protocol < PROTOCOL_TENTATIVE {
            self.ctx.log(Level::Error, "--tentative is not supported by peer");
            self.outcome = HandshakeOutcome::StandAlone;
            return;
        }
        let packet = protocol_packet(&configuration.options, configuration.params);
        self.connection.send(self.ctx, 0, Packet::Protocol(packet), None);
        self.begin_integrity();
        let Self { devices, connection, ctx, .. } = self;
        for device in devices.iter_mut() {
            device.uuid_exchange.connection_opened();
            device.peer_writes.reset_sequence();
            device.catch_up.forget_replies();
            device.send_sync_param(ctx, connection);
            device.send_sizes(ctx, connection);
            device.send_uuids(ctx, connection);
            device.send_state(ctx, connection);
        }
        self.outcome = HandshakeOutcome::Opened;
    }

    /// Handles `P_PROTOCOL`. Disconnects unless the peer's settings are compatible with the local ones.
    pub(super) fn protocol_received(&mut self, theirs: &Protocol) {
        let Some(configuration) = self.connection.configuration() else { return };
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
            self.ctx.log(Level::Error, format_args!("incompatible {what} settings"));
            return self.connection.fail_handshake(self.ctx.now);
        }
        self.connection.handshake.protocol_received(theirs);
        self.set_peer_integrity(theirs);
    }

    /// Handles `P_PROTOCOL_UPDATE` by adopting the peer's new settings. The digest of outgoing packets
    /// remains a local choice.
    pub(super) fn protocol_update_received(&mut self, theirs: &Protocol) {
        self.connection.change_options(|options| {
            options.protocol = match theirs.protocol {
                1 => ReplicationProtocol::A,
                2 => ReplicationProtocol::B,
                _ => ReplicationProtocol::C,
            };
            options.after_sb_0pri = convert_peer_policy(theirs.after_sb_0p);
            options.after_sb_1pri = convert_peer_policy(theirs.after_sb_1p);
            options.after_sb_2pri = convert_peer_policy(theirs.after_sb_2p);
            options.allow_two_primaries = theirs.two_primaries != 0;
        });
        self.set_peer_integrity(theirs);
    }

    /// Whether the negotiated version can address all configured volumes. Logs an error if not.
    fn volumes_fit_protocol(&mut self) -> bool {
        let protocol = self.connection.agreed().protocol;
        let fit = protocol >= PROTOCOL_VOLUMES || self.devices.iter().all(|device| device.volume() == 0);
        if !fit {
            let text = format!("protocol version {protocol} knows no volumes but 0, and there are more here");
            self.ctx.log(Level::Error, text);
        }
        fit
    }
}
