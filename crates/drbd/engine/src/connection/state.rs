//! [`Connection`]: the parts of a resource's connection, and sending on it.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use drbd_api::admin::{ConnectParams, NetOptions};
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{Agreed, BlockAck, Packet};

use crate::connection::barriers::Barriers;
use crate::connection::codec::CodecSettings;
use crate::connection::dialer::Dialer;
use crate::connection::handshake::{Handshake, HandshakeStage};
use crate::connection::keepalive::Keepalive;
use crate::connection::peer_epochs::PeerEpochs;
use crate::connection::send_queues::SendQueues;
use crate::connection::sockets::Sockets;
use crate::connection::transfer_log::TransferLog;
use crate::context::Context;
use crate::event::{Action, PacketData, Slice};
use crate::state::pending_change::PendingStateChange;
use crate::step::Step;
use crate::time::{Instant, tenths};

/// The addresses and options with which a resource connects to its peer, as given to `drbdsetup connect`.
#[derive(Clone, Debug)]
pub struct NetConfig {
    pub local: SocketAddr,
    pub peer: SocketAddr,
    pub options: NetOptions,
    /// The flags of the `connect` command, which apply to the next handshake only.
    pub params: ConnectParams,
}

/// A received packet whose processing waits for a resize.
#[derive(Debug)]
pub struct DeferredPacket {
    /// The volume number from the packet header.
    pub volume: u16,
    pub packet: Packet,
    /// Must be released eventually.
    pub payload: Option<PacketData>,
}

/// The size of one of the buffers that `max-buffers` counts.
const PAGE_BYTES: u64 = 4096;

/// The connection of a resource to its peer (`struct drbd_connection`).
///
/// Each part keeps its own invariants. [`Self::reset`] ends all of them together when the sockets are closed.
#[derive(Debug)]
pub struct Connection {
    state: C,
    pub sockets: Sockets,
    pub dialer: Dialer,
    pub handshake: Handshake,
    pub codec: CodecSettings,
    pub keepalive: Keepalive,
    pub send_queues: SendQueues,
    /// The writes sent to the peer and not confirmed as durable.
    pub transfer_log: TransferLog,
    pub barriers: Barriers,
    pub peer_epochs: PeerEpochs,
    /// The state change that waits for the peer's consent.
    pub pending_change: Option<PendingStateChange>,
    /// The network configuration, or `None` while the resource is StandAlone.
    configuration: Option<NetConfig>,
    /// The default net options, which apply while the resource has no network configuration.
    defaults: NetOptions,
    connect_count: u64,
    incarnation: u64,
    /// The last sequence number used for writes and acknowledgements, per volume (`packet_seq`).
    sequences: BTreeMap<u16, u32>,
    /// Packets received on the data socket whose processing is postponed until a device resize that the peer
    /// caused has finished.
    deferred: VecDeque<DeferredPacket>,
}

impl Connection {
    /// Creates an unconfigured connection in state StandAlone.
    pub fn standalone() -> Self {
        Self {
            state: C::StandAlone,
            sockets: Sockets::default(),
            dialer: Dialer::default(),
            handshake: Handshake::IDLE,
            codec: CodecSettings::default(),
            keepalive: Keepalive::default(),
            send_queues: SendQueues::default(),
            transfer_log: TransferLog::new(),
            barriers: Barriers::default(),
            peer_epochs: PeerEpochs::default(),
            pending_change: None,
            configuration: None,
            defaults: NetOptions::default(),
            connect_count: 0,
            incarnation: 0,
            sequences: BTreeMap::new(),
            deferred: VecDeque::new(),
        }
    }

    /// Returns the state of the connection as a whole. Never above `Connected`: resync states are per device.
    pub fn state(&self) -> C {
        self.state
    }

    /// Enters a state on the way to or from `Connected`. The caller must then take every device to the same
    /// connection state.
    pub(super) fn enter_state(&mut self, state: C) {
        self.state = state;
    }

    /// Returns the network configuration, or `None` while the resource is StandAlone.
    pub fn configuration(&self) -> Option<&NetConfig> {
        self.configuration.as_ref()
    }

    /// Applies a `connect` command, which also lifts the fencing of the peer.
    pub fn configure(&mut self, configuration: NetConfig) {
        self.dialer.unfence_peer();
        self.configuration = Some(configuration);
    }

    /// Drops the network configuration and stops listening.
    pub fn unconfigure(&mut self, ctx: &mut Context) {
        self.configuration = None;
        ctx.out.push(Action::StopListening);
    }

    /// Returns the configured net options, or the defaults while StandAlone.
    pub fn options(&self) -> &NetOptions {
        self.configuration.as_ref().map_or(&self.defaults, |c| &c.options)
    }

    /// Changes the net options. Does nothing while StandAlone.
    pub fn change_options(&mut self, change: impl FnOnce(&mut NetOptions)) {
        if let Some(configuration) = &mut self.configuration {
            change(&mut configuration.options);
        }
    }

    /// Returns the flags of the `connect` command, as long as no handshake has used them.
    pub fn connect_params(&self) -> ConnectParams {
        self.configuration.as_ref().map(|c| c.params).unwrap_or_default()
    }

    /// Clears the flags of the `connect` command, which apply to one handshake only.
    pub fn clear_connect_params(&mut self) {
        if let Some(configuration) = &mut self.configuration {
            configuration.params = ConnectParams::default();
        }
    }

    /// Withdraws `--discard-my-data`, because this node has been promoted.
    pub fn keep_my_data(&mut self) {
        if let Some(configuration) = &mut self.configuration {
            configuration.params.discard_my_data = false;
        }
    }

    /// Whether `allow-two-primaries` is set. True without a network configuration.
    pub fn two_primaries(&self) -> bool {
        self.configuration.as_ref().is_none_or(|c| c.options.allow_two_primaries)
    }

    /// Returns the negotiated protocol version and features.
    pub fn agreed(&self) -> Agreed {
        self.codec.agreed()
    }

    /// Returns the timeout for each handshake packet: four times `ping-timeout`, as upstream.
    pub fn handshake_timeout(&self) -> Duration {
        tenths(self.options().ping_timeout_ds) * 4
    }

    /// Returns how long the peer may take for a request (`timeout` times `ko-count`), or `None` if there is no
    /// limit.
    pub fn request_timeout(&self) -> Option<Duration> {
        let options = &self.configuration.as_ref()?.options;
        (options.ko_count != 0).then(|| tenths(options.timeout_ds) * options.ko_count)
    }

    /// Returns `max-buffers` in bytes: the memory that the peer's requests may occupy.
    pub fn buffers_bytes(&self) -> u64 {
        u64::from(self.options().max_buffers) * PAGE_BYTES
    }

    pub fn epoch_writes_max(&self) -> usize {
        self.options().max_epoch_size as usize
    }

    /// Whether the handshake is complete, so that device packets may be sent.
    pub fn is_open(&self) -> bool {
        self.handshake.stage() == HandshakeStage::Open && self.sockets.is_complete()
    }

    /// Whether the initial state exchange is in progress (`WFReportParams`). Roles and disk states must not
    /// change meanwhile.
    pub fn is_exchanging_state(&self) -> bool {
        self.state == C::WFReportParams
    }

    /// Restarts the packet sequence numbers and the tracking of the peer's write barriers, after a successful
    /// DRBD handshake.
    pub fn opened(&mut self) {
        self.sequences.clear();
        self.peer_epochs.restart();
    }

    /// Sets the connection state to `Connected` and increments `connect_cnt`. Called after a DRBD device has
    /// accepted the state that its peer sent.
    pub fn established(&mut self) {
        self.state = C::Connected;
        self.connect_count += 1;
    }

    /// Returns a number that grows whenever the peer reconnects (`connect_cnt`).
    pub fn connect_count(&self) -> u64 {
        self.connect_count
    }

    /// Returns a number that grows whenever the sockets are closed. It identifies the connection that a request
    /// arrived on.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Closes all sockets to the DRBD peer, and resets the send queues, handshake, pings and epochs that
    /// belong to them. Returns whether any socket was open. The caller must still empty the transfer log, and
    /// deal with any state change that awaits the peer's consent and any received packets that await a
    /// resize.
    pub fn reset(&mut self, ctx: &mut Context, drain: bool) -> bool {
        let sockets = self.sockets.take_all();
        ctx.out.extend(sockets.iter().map(|&socket| Action::Close { socket, drain }));
        self.send_queues = SendQueues::default();
        self.handshake = Handshake::IDLE;
        self.dialer.cancel_retry();
        self.keepalive.end_ping();
        self.barriers.connection_lost();
        self.peer_epochs.restart();
        self.incarnation += 1;
        !sockets.is_empty()
    }

    /// Sends a packet on the data socket, if there is one.
    pub fn send(&self, ctx: &mut Context, volume: u16, packet: Packet, data: Option<Slice>) {
        if let Some(socket) = self.sockets.data() {
            ctx.out.push(Action::Send { socket, volume, packet, data });
        }
    }

    /// Sends a packet on the meta socket. An acknowledgement gets the volume's next sequence number.
    pub fn send_meta(&mut self, ctx: &mut Context, volume: u16, mut packet: Packet) {
        if let Some(ack) = sequenced_ack_mut(&mut packet) {
            ack.seq_num = self.next_sequence(volume);
        }
        if let Some(socket) = self.sockets.meta() {
            ctx.out.push(Action::Send { socket, volume, packet, data: None });
        }
    }

    /// Allocates the volume's next sequence number. Writes and acknowledgements share the sequence, so that the
    /// peer can order them although they use different sockets.
    pub fn next_sequence(&mut self, volume: u16) -> u32 {
        let sequence = self.sequences.entry(volume).or_default();
        *sequence = sequence.wrapping_add(1);
        *sequence
    }

    /// Builds an acknowledgement. `send_meta` fills in its sequence number.
    pub fn ack(&self, sector: u64, blksize: u32, block_id: u64) -> BlockAck {
        BlockAck { sector, block_id, blksize, seq_num: 0 }
    }

    /// Whether the data socket's send queue is blocked.
    pub fn is_full(&self) -> bool {
        self.send_queues.is_blocked(self.sockets.data())
    }

    /// Adds a reply with `bytes` of data to the count of unsent reply bytes, if the data socket is blocked
    /// and the reply has to wait in memory.
    pub fn account_reply(&mut self, bytes: u64) {
        self.send_queues.account_reply(&self.sockets, bytes);
    }

    /// Starts a new epoch if the write that is about to be sent needs one.
    pub fn begin_write(&mut self, ctx: &mut Context) {
        let epoch_writes_max = self.epoch_writes_max();
        if self.barriers.begin_write(ctx.now, &self.transfer_log, epoch_writes_max) {
            self.send_barrier(ctx);
        }
    }

    /// Closes the open epoch, unless it is empty, and makes sure that the peer confirms it without delay.
    pub fn flush_epoch(&mut self, ctx: &mut Context) {
        self.send_barrier(ctx);
        let epoch_writes_max = self.epoch_writes_max();
        if self.barriers.must_urge(&self.transfer_log, epoch_writes_max) {
            self.send(ctx, 0, Packet::UnplugRemote, None);
        }
    }

    fn send_barrier(&mut self, ctx: &mut Context) {
        if let Some(barrier) = self.barriers.close_epoch(ctx.now, &mut self.transfer_log) {
            self.send(ctx, 0, Packet::Barrier { barrier }, None);
        }
    }

    /// Returns the time at which the current epoch (the writes sent since the last `P_BARRIER`) is to be
    /// closed if no further write arrives. Returns `None` if it is empty or the connection is not open.
    pub fn idle_epoch_deadline(&self) -> Option<Instant> {
        self.barriers.idle_deadline(&self.transfer_log).filter(|_| self.is_open())
    }

    /// Postpones the processing of a received packet until the device resize in progress has finished.
    pub fn defer(&mut self, packet: DeferredPacket) {
        self.deferred.push_back(packet);
    }

    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    pub fn next_deferred(&mut self) -> Option<DeferredPacket> {
        self.deferred.pop_front()
    }

    /// Sends a ping, unless one is already unanswered.
    pub fn ping(&mut self, ctx: &mut Context) {
        if self.keepalive.start_ping(ctx.now) {
            self.send_meta(ctx, 0, Packet::Ping);
        }
    }

    /// Schedules going StandAlone after a handshake that found the nodes incompatible.
    ///
    /// The delay lets the peer read enough to reach the same conclusion. A peer that saw the sockets close
    /// first would assume a network failure and keep reconnecting. (Upstream is delayed by its handlers at
    /// this point.)
    pub fn fail_handshake(&mut self, now: Instant) {
        let delay = tenths(self.options().ping_timeout_ds);
        self.handshake.fail(now + delay);
    }

    pub fn check_invariants(&self, step: Step) {
        assert!(self.state <= C::Connected, "the connection has a state that belongs to a volume");
        assert_eq!(
            self.configuration.is_none(),
            self.state == C::StandAlone,
            "exactly a StandAlone resource has no peer"
        );
        assert!(
            self.is_open() || self.transfer_log.is_empty(),
            "the transfer log has outlived its connection"
        );
        self.handshake.check_invariants();
        self.transfer_log.check_invariants(step);
        self.peer_epochs.check_invariants(step);
    }
}

/// Returns the body of an acknowledgement that carries a sequence number (those for which upstream calls
/// `update_peer_seq`).
pub fn sequenced_ack_mut(packet: &mut Packet) -> Option<&mut BlockAck> {
    match packet {
        Packet::RecvAck(ack)
        | Packet::WriteAck(ack)
        | Packet::RsWriteAck(ack)
        | Packet::Superseded(ack)
        | Packet::RetryWrite(ack)
        | Packet::NegAck(ack)
        | Packet::NegDreply(ack)
        | Packet::NegRsDreply(ack)
        | Packet::RsCancel(ack)
        | Packet::RsIsInSync(ack)
        | Packet::OvResult(ack) => Some(ack),
        _ => None,
    }
}
