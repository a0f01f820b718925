//! Network timeouts: handshake, ping (`ping-int`, `ping-timeout`), unanswered requests and a full send buffer
//! (`timeout`, `ko-count`).
//!
//! Upstream: `drbd_ack_receiver`, `request_timer_fn`, `net_timeout_reached` and
//! `we_should_drop_the_connection`.

use std::time::Duration;

use drbd_api::admin::NetOptions;
use drbd_format::names::ConnectionState as C;

use crate::connection::Connection;
use crate::connection::keepalive::Liveness;
use crate::device::Device;
use crate::devices::Devices;
use crate::event::{Level, SocketId};
use crate::resource::Resource;
use crate::time::{Instant, tenths};

/// Returns when the oldest unacknowledged write was sent or, if there is none, an unconfirmed barrier. The
/// text names the missing answer for the log.
fn oldest_unanswered(connection: &Connection, devices: &Devices) -> Option<(Instant, &'static str)> {
    let write = devices.iter().filter_map(|d| d.requests.oldest_unacked()).min();
    let barrier = || connection.barriers.awaits_ack_since(&connection.transfer_log);
    write.map(|at| (at, "finish a request")).or_else(|| Some((barrier()?, "answer a P_BARRIER")))
}

/// Returns when the next of the connection's timers expires.
pub(crate) fn connection_deadline(connection: &Connection, devices: &Devices) -> Option<Instant> {
    let options = connection.options();
    let always = [
        connection.dialer.deadline(),
        connection.handshake.deadline(tenths(options.socket_check_timeout_ds)),
        connection.sockets.unidentified_since().map(|since| since + connection.handshake_timeout()),
    ];
    if connection.configuration().is_none() || !connection.is_open() {
        return always.into_iter().flatten().min();
    }
    let missing_ack = devices.iter().filter_map(|d| d.peer_writes.awaits_sequence_since()).min();
    let while_open = [
        connection.peer_epochs.flush_due(),
        Some(connection.keepalive.deadline(options)),
        missing_ack.map(|since| since + tenths(options.ping_timeout_ds)),
        connection
            .request_timeout()
            .and_then(|limit| Some(oldest_unanswered(connection, devices)?.0 + limit)),
        connection.send_queues.deadline(tenths(options.timeout_ds)),
    ];
    always.into_iter().chain(while_open).flatten().min()
}

impl Resource {
    /// Records that a socket's send queue is blocked, which restarts its timeout, or that the queue is empty.
    pub(crate) fn send_blocked(&mut self, socket: SocketId, waits: bool) {
        self.connection.send_queues.update(&self.connection.sockets, socket, waits, self.ctx.now);
        if !waits && self.connection.sockets.is_data(socket) {
            self.send_queue_drained();
        }
    }

    /// Runs the connection's timers: connection attempts, handshake, pings, and request timeouts.
    pub(crate) fn run_due_timeouts(&mut self) {
        let now = self.ctx.now;
        if self.connection.dialer.take_due(now) {
            self.dial();
        }
        if self.connection.handshake.is_standalone_due(now) {
            return self.go_standalone();
        }
        self.close_unidentified_sockets();
        if self.connection.handshake.is_checking_sockets() {
            self.negotiate(|negotiator| negotiator.start_handshake_if_ready());
        }
        if self.connection.handshake.is_timed_out(now) {
            self.ctx.log(Level::Error, "handshake timed out: the peer did not answer; reconnecting");
            return self.lose_connection(C::NetworkFailure);
        }
        if !self.connection.is_open() {
            return;
        }
        match self.connection.keepalive.check(now, self.connection.options()) {
            Liveness::Alive => {}
            Liveness::PingDue => self.connection.ping(&mut self.ctx),
            Liveness::Dead => {
                self.ctx.log(Level::Error, "PingAck did not arrive in time.");
                return self.lose_connection(C::NetworkFailure);
            }
        }
        let ping_timeout = tenths(self.connection.options().ping_timeout_ds);
        let missed = |d: &Device| {
            d.peer_writes.awaits_sequence_since().is_some_and(|since| now.since(since) >= ping_timeout)
        };
        if self.devices.iter().any(missed) {
            self.ctx.log(Level::Error, "Timed out waiting for missing ack packets; disconnecting");
            return self.lose_connection(C::ProtocolError);
        }
        if self.is_request_overdue() || self.is_socket_stuck() {
            self.lose_connection(C::Timeout);
        }
    }

    /// Whether the oldest unacknowledged write has timed out or, if there is none, the last barrier.
    fn is_request_overdue(&mut self) -> bool {
        let Some(limit) = self.connection.request_timeout() else { return false };
        let Some((since, what)) = oldest_unanswered(&self.connection, &self.devices) else { return false };
        let waited = self.ctx.now.since(since);
        if waited >= limit {
            self.log_overdue(what, waited);
        }
        waited >= limit
    }

    fn log_overdue(&mut self, what: &str, waited: Duration) {
        let NetOptions { ko_count, timeout_ds, .. } = self.connection.options();
        let limit = format_args!("ko-count ({ko_count}) * timeout ({timeout_ds} * 0.1s)");
        let ms = waited.as_millis();
        self.ctx.log(Level::Warning, format_args!("Remote failed to {what} within {ms}ms > {limit}"));
    }

    /// Whether a blocked socket has timed out. The data socket may block for `ko-count` times `timeout` while
    /// the peer answers pings, the meta socket for one `timeout`.
    fn is_socket_stuck(&mut self) -> bool {
        let NetOptions { timeout_ds, ko_count, .. } = *self.connection.options();
        let Some((socket, periods)) = self.connection.send_queues.expire(self.ctx.now, tenths(timeout_ds))
        else {
            return false;
        };
        if self.connection.sockets.is_meta(socket) {
            self.ctx.log(Level::Error, "msock_sendmsg time expired");
            return true;
        }
        // Upstream counts down to 0, so a `ko-count` of 0 never expires.
        let left = ko_count.wrapping_sub(periods);
        if left == 0 {
            return true;
        }
        self.ctx.log(Level::Error, format_args!("sock_sendmsg time expired, ko = {left}"));
        self.connection.ping(&mut self.ctx);
        false
    }

    /// Closes accepted sockets that have not sent their initial packet within the handshake timeout.
    fn close_unidentified_sockets(&mut self) {
        let timeout = self.connection.handshake_timeout();
        while let Some(socket) = self.connection.sockets.take_silent(self.ctx.now, timeout) {
            self.close_socket(socket, false);
        }
    }
}
