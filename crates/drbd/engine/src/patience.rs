//! Network timeouts: handshake, ping (`ping-int`, `ping-timeout`), unanswered requests and a full send buffer
//! (`timeout`, `ko-count`).
//!
//! Upstream: `drbd_ack_receiver`, `request_timer_fn`, `net_timeout_reached` and
//! `we_should_drop_the_connection`.

use std::time::Duration;

use drbd_api::admin::NetOptions;
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::Packet;

use crate::device::{Device, IoState};
use crate::event::{Level, SocketId};
use crate::link::{Connection, HandshakeStage};
use crate::resource::Resource;
use crate::time::{Instant, tenths};

/// The maximum number of `P_PING_ACK`s to queue on a blocked meta socket.
const UNREAD_PING_ACKS_MAX: u32 = 1000;

/// The size of one of the buffers that `max-buffers` counts.
const PAGE_BYTES: u64 = 4096;

/// The assumed memory overhead of a queued packet, on top of its data.
const WAITING_PACKET_BYTES: u64 = 256;

/// A socket whose send queue is blocked.
#[derive(Clone, Copy, Debug)]
pub struct Stall {
    socket: SocketId,
    /// When the socket last accepted data, or when the last `timeout` period expired.
    since: Instant,
    /// The number of `timeout` periods that have expired without progress.
    periods: u32,
}

impl Connection {
    /// Returns how long the peer may take for a request (`timeout` times `ko-count`), or `None` if there is
    /// no limit.
    fn request_timeout(&self) -> Option<Duration> {
        let options = &self.configuration.as_ref()?.options;
        (options.ko_count != 0).then(|| tenths(options.timeout_ds) * options.ko_count)
    }

    fn is_meta(&self, socket: SocketId) -> bool {
        self.meta == Some(socket)
    }
}

impl Device {
    /// Returns when the oldest write that the peer has not acknowledged was sent.
    fn oldest_unacknowledged(&self) -> Option<Instant> {
        // Fragments are ordered by tag, which is close to the order of sending.
        self.fragments
            .values()
            .find(|fragment| fragment.remote == IoState::Pending)
            .map(|fragment| fragment.started_at)
    }
}

impl Connection {
    /// Whether the send queue of `socket` is blocked.
    fn is_stalled(&self, socket: Option<SocketId>) -> bool {
        self.stalls.iter().any(|stall| Some(stall.socket) == socket)
    }

    /// Whether the data socket's send queue is blocked.
    pub fn is_full(&self) -> bool {
        self.is_stalled(self.data)
    }

    /// Returns `max-buffers` in bytes: the memory that the peer's requests may occupy.
    pub fn buffers_bytes(&self) -> u64 {
        u64::from(self.options().max_buffers) * PAGE_BYTES
    }

    /// Whether the peer is reading its replies. If not, no further requests are read from it.
    pub fn peer_reads_replies(&self, buffers_bytes: u64) -> bool {
        let is_behind = self.is_stalled(self.data) && self.unsent_reply_bytes >= buffers_bytes;
        !is_behind && !self.is_stalled(self.meta)
    }

    /// Accounts for a reply with `bytes` of data, if it has to wait in the send queue.
    pub fn account_reply(&mut self, bytes: u64) {
        if self.is_stalled(self.data) {
            self.unsent_reply_bytes += bytes + WAITING_PACKET_BYTES;
        }
    }
}

impl Resource {
    /// Answers the peer's ping. Drops the connection if the peer keeps pinging without reading the answers.
    pub(crate) fn ping_received(&mut self) {
        if self.link.stage == HandshakeStage::Sockets {
            // The peer believes that it is connected, but one of its sockets is unknown here. The missing
            // answer makes it reconnect.
            return;
        }
        self.link.unread_ping_acks =
            if self.link.is_stalled(self.link.meta) { self.link.unread_ping_acks + 1 } else { 0 };
        if self.link.unread_ping_acks > UNREAD_PING_ACKS_MAX {
            return self.protocol_error("more pings than it reads answers");
        }
        self.link.send_meta(&mut self.turn, 0, Packet::PingAck);
    }

    /// Whether the driver should merge consecutive sends into full segments (`tcp-cork`).
    pub fn corks(&self) -> bool {
        self.link.configuration.as_ref().is_none_or(|c| c.options.tcp_cork)
    }

    /// Sends a ping, unless one is already unanswered.
    pub(crate) fn ping(&mut self) {
        if self.link.pinged_at.is_none() {
            self.link.pinged_at = Some(self.turn.now);
            self.link.send_meta(&mut self.turn, 0, Packet::Ping);
        }
    }

    /// Records that a socket's send queue is blocked, which restarts its timeout, or that the queue is empty.
    pub(crate) fn send_blocked(&mut self, socket: SocketId, waits: bool) {
        self.link.stalls.retain(|stall| stall.socket != socket);
        let is_ours = self.link.data == Some(socket) || self.link.is_meta(socket);
        if !waits && self.link.data == Some(socket) {
            self.link.unsent_reply_bytes = 0;
            self.send_queue_drained();
        }
        if waits && is_ours {
            self.link.stalls.push(Stall { socket, since: self.turn.now, periods: 0 });
        }
    }

    /// Runs the connection's timers: connection attempts, handshake, pings, and request timeouts.
    pub(crate) fn handle_timers(&mut self) {
        let now = self.turn.now;
        self.retry_promotion_if_due();
        if self.link.dial_at.is_some_and(|at| at <= now) {
            self.link.dial_at = None;
            self.dial();
        }
        if self.link.standalone_at.is_some_and(|at| at <= now) {
            return self.go_standalone();
        }
        self.close_unidentified_sockets();
        if self.link.complete_since.is_some() {
            self.start_handshake_if_ready();
        }
        if self.link.stage_deadline.is_some_and(|at| at <= now) {
            self.turn.log(Level::Error, "handshake timed out: the peer did not answer; reconnecting");
            return self.lose_connection(C::NetworkFailure);
        }
        if !self.link.is_open() {
            return;
        }
        let options = self.link.options();
        let ping_timeout = tenths(options.ping_timeout_ds);
        let ping_interval = Duration::from_secs(u64::from(options.ping_int_s));
        if let Some(pinged) = self.link.pinged_at {
            // Any packet received since the ping also shows that the peer is alive.
            if now.since(pinged.max(self.link.last_received_at)) >= ping_timeout {
                self.turn.log(Level::Error, "PingAck did not arrive in time.");
                return self.lose_connection(C::NetworkFailure);
            }
        } else if now.since(self.link.last_received_at) >= ping_interval {
            self.ping();
        }
        let missed = |d: &Device| !d.early_writes.is_empty() && now.since(d.early_since) >= ping_timeout;
        if self.devices.values().any(missed) {
            self.turn.log(Level::Error, "Timed out waiting for missing ack packets; disconnecting");
            return self.lose_connection(C::ProtocolError);
        }
        if self.is_request_overdue() || self.is_socket_stuck() {
            self.lose_connection(C::Timeout);
        }
    }

    /// Whether the oldest unacknowledged write has timed out or, if there is none, the last barrier.
    fn is_request_overdue(&mut self) -> bool {
        let Some(limit) = self.link.request_timeout() else { return false };
        let now = self.turn.now;
        if let Some(sent) = self.devices.values().filter_map(Device::oldest_unacknowledged).min() {
            let waited = now.since(sent);
            if waited < limit {
                return false;
            }
            self.log_overdue("finish a request", waited);
            return true;
        }
        let waited = now.since(self.link.barrier_sent_at);
        if !self.link.transfer_log.awaits_confirmation() || waited < limit {
            return false;
        }
        self.log_overdue("answer a P_BARRIER", waited);
        true
    }

    fn log_overdue(&mut self, what: &str, waited: Duration) {
        let NetOptions { ko_count, timeout_ds, .. } = self.link.options();
        let limit = format_args!("ko-count ({ko_count}) * timeout ({timeout_ds} * 0.1s)");
        let ms = waited.as_millis();
        self.turn.log(Level::Warning, format_args!("Remote failed to {what} within {ms}ms > {limit}"));
    }

    /// Whether a blocked socket has timed out. The data socket may block for `ko-count` times `timeout` while
    /// the peer answers pings, the meta socket for one `timeout`.
    fn is_socket_stuck(&mut self) -> bool {
        let NetOptions { timeout_ds, ko_count, .. } = *self.link.options();
        let (now, timeout) = (self.turn.now, tenths(timeout_ds));
        let mut expired = None;
        for stall in &mut self.link.stalls {
            if now.since(stall.since) >= timeout {
                stall.since = now;
                stall.periods += 1;
                expired = Some(*stall);
            }
        }
        let Some(stall) = expired else { return false };
        if self.link.is_meta(stall.socket) {
            self.turn.log(Level::Error, "msock_sendmsg time expired");
            return true;
        }
        // Upstream counts down to 0, so a `ko-count` of 0 never expires.
        let left = ko_count.wrapping_sub(stall.periods);
        if left == 0 {
            return true;
        }
        self.turn.log(Level::Error, format_args!("sock_sendmsg time expired, ko = {left}"));
        self.ping();
        false
    }

    /// Closes accepted sockets that have not sent their initial packet within the handshake timeout.
    fn close_unidentified_sockets(&mut self) {
        let (now, limit) = (self.turn.now, self.link.handshake_timeout());
        while let Some(first) = self.link.unidentified.first().filter(|s| now.since(s.since) >= limit) {
            let socket = first.socket;
            self.link.unidentified.remove(0);
            self.close_socket(socket, false);
        }
    }

    /// Returns when the next of the connection's timers expires.
    pub(crate) fn connection_deadline(&self) -> Option<Instant> {
        let link = &self.link;
        let limit = link.handshake_timeout();
        let silent = link.unidentified.first().map(|s| s.since + limit);
        let promotion = self.promotion_retry.map(|(at, _)| at);
        let alone = [
            link.dial_at,
            link.stage_deadline,
            link.standalone_at,
            link.handshake_start(),
            silent,
            promotion,
        ];
        let mut first = alone.into_iter().flatten().min();
        let mut by = |at: Instant| first = Some(first.map_or(at, |first: Instant| first.min(at)));
        let Some(options) = link.configuration.as_ref().map(|c| &c.options).filter(|_| link.is_open()) else {
            return first;
        };
        if let Some(at) = link.peer_epochs.flush_due() {
            by(at);
        }
        let ping_timeout = tenths(options.ping_timeout_ds);
        by(match link.pinged_at {
            Some(at) => at.max(link.last_received_at) + ping_timeout,
            None => link.last_received_at + Duration::from_secs(u64::from(options.ping_int_s)),
        });
        for device in self.devices.values().filter(|d| !d.early_writes.is_empty()) {
            by(device.early_since + ping_timeout);
        }
        if let Some(limit) = link.request_timeout() {
            match self.devices.values().filter_map(Device::oldest_unacknowledged).min() {
                Some(sent) => by(sent + limit),
                None if link.transfer_log.awaits_confirmation() => by(link.barrier_sent_at + limit),
                None => {}
            }
        }
        for stall in &link.stalls {
            by(stall.since + tenths(options.timeout_ds));
        }
        first
    }
}
