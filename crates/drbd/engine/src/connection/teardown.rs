//! Drops the connection, and cleans up everything that was in flight on it. Upstream: `conn_disconnect`.

use drbd_api::code;
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::Packet;

use crate::admin::refusal::unknown_on_peer;
use crate::admin::role_change::FenceResult;
use crate::connection::handshake::HandshakeStage;
use crate::event::{Action, Level, SocketId};
use crate::resource::Resource;
use crate::state::pending_change::PendingStateChange;

impl Resource {
    /// Handles a socket that the peer closed or that failed.
    pub(crate) fn socket_closed(&mut self, socket: SocketId) {
        if self.connection.sockets.remove_unidentified(socket) {
            return;
        }
        if !self.connection.sockets.has_role(socket) {
            return;
        }
        match self.connection.handshake.stage() {
            HandshakeStage::Sockets => {
                if self.connection.sockets.is_data(socket) {
                    self.connection.handshake.data_socket_closed();
                }
                self.connection.sockets.vacate(socket);
                self.dial_later();
            }
            _ if self.connection.handshake.has_failed() => self.go_standalone(),
            // The peer announced the disconnect.
            _ if self.connection.state() == C::TearDown => self.lose_connection(C::TearDown),
            _ => self.lose_connection(C::BrokenPipe),
        }
    }

    /// Logs a protocol violation by the peer and drops the connection.
    pub(crate) fn protocol_error(&mut self, why: &str) {
        self.ctx.log(Level::Error, format_args!("peer misbehaved: {why}"));
        self.lose_connection(C::ProtocolError);
    }

    pub(crate) fn malformed_packet(&mut self, socket: SocketId, why: &str) {
        let is_unidentified = self.connection.sockets.remove_unidentified(socket);
        if !is_unidentified || self.connection.sockets.note_foreign_caller() {
            self.ctx.log(Level::Error, format_args!("malformed packet: {why}"));
        }
        if is_unidentified {
            return self.close_socket(socket, false);
        }
        if self.connection.sockets.has_role(socket) {
            self.lose_connection(C::ProtocolError);
        }
    }

    /// Closes the sockets, cleans up the requests in flight, and starts reconnecting.
    pub(crate) fn lose_connection(&mut self, why: C) {
        self.drop_and_reconnect(why, false);
    }

    pub(super) fn drop_and_reconnect(&mut self, why: C, drain: bool) {
        if self.connection.handshake.has_failed() {
            return self.go_standalone();
        }
        let was_open = self.connection.handshake.stage() == HandshakeStage::Open;
        if !self.drop_connection(why, drain) {
            return;
        }
        self.ctx.info("Connection closed");
        self.start_connecting(was_open);
    }

    /// Drops the connection and the network configuration. The resource stays StandAlone until the next
    /// `Connect`.
    pub(crate) fn go_standalone(&mut self) {
        self.drop_connection(C::Disconnecting, true);
        self.connection.unconfigure(&mut self.ctx);
        self.set_connection_state(C::StandAlone);
    }

    /// Closes all sockets and cleans up the requests in flight. Returns true if there was a connection, or an
    /// attempt, to restart.
    fn drop_connection(&mut self, why: C, drain: bool) -> bool {
        self.begin_restart_grace(why);
        self.epoch_flusher().schedule_final_flush();
        let had_sockets = self.connection.reset(&mut self.ctx, drain);
        let was_open = self.connection.state() >= C::WFReportParams || self.connection.state() == C::TearDown;
        // Every write that the peer has not confirmed as durable is now out of sync.
        if was_open {
            self.suspend_before_loss(why);
        }
        let lost = self.connection.transfer_log.take_all();
        self.handle_unconfirmed_writes(lost);
        self.drop_deferred_packets();
        if was_open {
            self.set_connection_state(why);
        }
        for volume in self.devices.volumes() {
            self.step_resync(volume, |resync| resync.abort());
            self.step_verify(volume, |verify| verify.clean_up());
            self.drop_throttled_reads(volume);
            self.drop_unwritten_peer_writes(volume);
            self.fail_remote_writes(volume);
            self.reader().retry_remote_reads(volume);
        }
        self.flusher().finish_settled_flushes();
        if was_open {
            self.fence_lost_peer();
        }
        match self.connection.pending_change.take() {
            Some(PendingStateChange::Primary(promotion)) => {
                self.promote_after_fencing(promotion, FenceResult::NotRun)
            }
            Some(PendingStateChange::Detach { ticket, volume }) => {
                self.detach_reply_received(ticket, volume, code::SUCCESS)
            }
            Some(PendingStateChange::Resync { ticket, .. }) => {
                self.ctx.reply(ticket, Err(unknown_on_peer(code::NEED_CONNECTION)))
            }
            Some(PendingStateChange::Disconnect { ticket, .. }) if why != C::Disconnecting => {
                // The connection failed during the disconnect request, which has the same result.
                self.connection.unconfigure(&mut self.ctx);
                self.set_connection_state(C::StandAlone);
                self.ctx.reply(ticket, Ok(Vec::new()));
                return false;
            }
            Some(PendingStateChange::Disconnect { ticket, .. }) => self.ctx.reply(ticket, Ok(Vec::new())),
            None => {}
        }
        had_sockets || was_open
    }

    /// Drops the connection to a peer that the cluster has fenced, and refuses it until the next `Connect`.
    pub(crate) fn peer_fenced(&mut self) {
        self.connection.dialer.fence_peer();
        if self.connection.configuration().is_some() {
            self.ctx.log(
                Level::Warning,
                "the peer was fenced: refusing its connections until the next connect command",
            );
            self.lose_connection(C::NetworkFailure);
        }
    }

    /// Drops the connection after a digest mismatch. The peer marks its unacknowledged writes out of sync and
    /// resends them in the next resync.
    pub(crate) fn digest_mismatch(&mut self, socket: SocketId, volume: u16, packet: &Packet, bytes: u32) {
        if !self.connection.sockets.is_data(socket) {
            return;
        }
        let minor = self.devices.get(volume).map_or(0, |d| d.minor());
        match packet {
            Packet::Data(data) | Packet::RsDataReply(data) => self.ctx.log(
                Level::Error,
                format_args!("drbd{minor}: Digest integrity check FAILED: {} +{bytes}", data.sector),
            ),
            _ => self
                .ctx
                .log(Level::Error, format_args!("drbd{minor}: Digest integrity check FAILED. Broken NICs?")),
        }
        self.lose_connection(C::ProtocolError);
    }

    /// Discards the queued packets and pending resize notifications of a lost connection.
    fn drop_deferred_packets(&mut self) {
        while let Some(deferred) = self.connection.next_deferred() {
            self.ctx.out.extend(deferred.payload.map(|data| Action::Release { payload: data.payload }));
        }
        for device in self.devices.iter_mut() {
            device.resize.take_resync_after_peer_size();
        }
    }
}
