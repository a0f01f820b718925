//! Opens the two sockets to the peer.
//!
//! Both nodes listen and connect. The first TCP connection becomes the data socket, and the other node opens
//! the meta socket. Upstream: `conn_connect`.

use drbd_api::admin::NetOptions;
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::Packet;

use crate::connection::handshake::HandshakeStage;
use crate::connection::negotiate::{HandshakeOutcome, Negotiator};
use crate::connection::sockets::{Identified, SocketRole};
use crate::event::{Action, Level, SocketId, SocketOptions};
use crate::resource::Resource;
use crate::state::State;

fn socket_options(options: &NetOptions) -> SocketOptions {
    SocketOptions {
        send_buffer_bytes: options.sndbuf_size,
        receive_buffer_bytes: options.rcvbuf_size,
        connect_timeout_s: options.connect_int_s,
    }
}

impl Resource {
    /// Sets the connection state of the resource and of each of its devices.
    pub(super) fn set_connection_state(&mut self, conn: C) {
        self.connection.enter_state(conn);
        for volume in self.devices.volumes() {
            let state = self.devices[volume].state();
            self.apply_state_change(volume, State { conn, ..state });
        }
    }

    /// Starts listening and connecting. Unless `at_once` is set, the first attempt waits for a random delay,
    /// so that two nodes do not repeat a failed handshake in step.
    pub(crate) fn start_connecting(&mut self, at_once: bool) {
        let Some(configuration) = self.connection.configuration() else { return };
        let local = configuration.local;
        let peer = configuration.peer;
        let sockets = socket_options(&configuration.options);
        self.ctx.out.push(Action::Listen { local, peer, sockets });
        self.set_connection_state(C::Unconnected);
        self.set_connection_state(C::WFConnection);
        if at_once {
            return self.dial();
        }
        self.connection.dialer.retry_soon(&mut self.ctx);
    }

    pub(super) fn dial(&mut self) {
        let Some(configuration) = self.connection.configuration() else { return };
        let local = configuration.local;
        let peer = configuration.peer;
        let sockets = socket_options(&configuration.options);
        let needs_socket =
            self.connection.state() == C::WFConnection && !self.connection.handshake.is_checking_sockets();
        if needs_socket && self.connection.dialer.try_start() {
            self.ctx.out.push(Action::Dial { local, peer, sockets });
        }
    }

    /// Schedules the next connection attempt after `connect-int`, with jitter so that the nodes do not
    /// connect in step.
    pub(super) fn dial_later(&mut self) {
        let connect_int_s = self.connection.options().connect_int_s;
        self.connection.dialer.retry_later(&mut self.ctx, connect_int_s);
    }

    pub(crate) fn dial_failed(&mut self) {
        self.connection.dialer.attempt_ended();
        if self.connection.state() == C::WFConnection {
            self.dial_later();
        }
    }

    pub(super) fn close_socket(&mut self, socket: SocketId, drain: bool) {
        self.ctx.out.push(Action::Close { socket, drain });
    }

    /// Handles a newly established TCP connection.
    pub(crate) fn socket_opened(&mut self, socket: SocketId, outgoing: bool) {
        if outgoing {
            self.connection.dialer.attempt_ended();
        }
        if self.connection.state() != C::WFConnection
            || self.connection.dialer.is_peer_fenced()
            || self.connection.handshake.stage() != HandshakeStage::Sockets
        {
            // A peer that connects while the connection seems open has probably lost it. A ping finds out.
            if !outgoing && self.connection.is_open() {
                self.connection.ping(&mut self.ctx);
            }
            return self.close_socket(socket, false);
        }
        if !outgoing {
            if let Some(oldest) = self.connection.sockets.accept(socket, self.ctx.now) {
                self.close_socket(oldest, false);
            }
            return;
        }
        match self.connection.sockets.adopt_outgoing(socket) {
            Some(SocketRole::Data) => {
                self.connection.send(&mut self.ctx, 0, Packet::InitialData, None);
                // The peer should open the meta socket. If it does not, the next attempt from here does.
                self.dial_later();
            }
            Some(SocketRole::Meta) => self.connection.send_meta(&mut self.ctx, 0, Packet::InitialMeta),
            None => self.close_socket(socket, false),
        }
        self.negotiate(|negotiator| negotiator.start_handshake_if_ready());
    }

    /// Assigns an accepted socket as the data or meta socket, according to its initial packet.
    pub(super) fn socket_identified(&mut self, socket: SocketId, role: SocketRole) {
        let is_data = role == SocketRole::Data;
        self.connection.sockets.remove_unidentified(socket);
        // A socket that arrives during or after the handshake is closed. The exception is a data socket
        // before the peer's first packet: the peer may not know the current data socket, and use the new one.
        let is_handshaking = self.connection.handshake.stage() != HandshakeStage::Sockets;
        if is_handshaking && !(is_data && self.connection.handshake.stage() == HandshakeStage::Features) {
            return self.close_socket(socket, false);
        }
        let has_greater_address = self.connection.configuration().is_some_and(|c| c.local > c.peer);
        let identified = self.connection.sockets.identify(socket, role, has_greater_address);
        if identified != Identified::Adopted {
            let which = if is_data { "S" } else { "M" };
            self.ctx.log(Level::Warning, format_args!("initial packet {which} crossed"));
        }
        match identified {
            Identified::Adopted => {}
            // The peer adopts this node's socket and opens the other one.
            Identified::Rejected => return self.close_socket(socket, false),
            Identified::Replaced(old) => {
                if is_data {
                    self.connection.handshake.data_socket_closed();
                }
                self.close_socket(old, false);
                if is_handshaking {
                    self.negotiate(|negotiator| negotiator.send_features());
                }
            }
        }
        self.negotiate(|negotiator| negotiator.start_handshake_if_ready());
        if self.connection.handshake.stage() == HandshakeStage::Sockets && is_data {
            self.dial();
        }
    }

    /// Runs one step of the handshake, and applies its outcome to the connection.
    pub(crate) fn negotiate(&mut self, step: impl FnOnce(&mut Negotiator<'_>)) {
        let mut negotiator = Negotiator {
            ctx: &mut self.ctx,
            devices: &mut self.devices,
            connection: &mut self.connection,
            outcome: HandshakeOutcome::Continue,
        };
        step(&mut negotiator);
        match negotiator.outcome {
            HandshakeOutcome::Continue => {}
            HandshakeOutcome::Opened => self.set_connection_state(C::WFReportParams),
            HandshakeOutcome::StandAlone => self.go_standalone(),
            HandshakeOutcome::Reconnect => self.drop_and_reconnect(C::ProtocolError, true),
            HandshakeOutcome::ProtocolError(why) => self.protocol_error(why),
        }
    }
}
