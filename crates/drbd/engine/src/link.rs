//! The state of the connection to the peer: its sockets, the negotiated settings, and the epochs in flight.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use drbd_api::admin::{ConnectParams, NetOptions};
use drbd_format::names::ConnectionState;
use drbd_format::wire::{Agreed, BlockAck, Features, PROTOCOL_MAX, Packet};

use crate::event::{Action, CommandId, Integrity, Payload, Slice, SocketId};
use crate::patience::Stall;
use crate::roles::Promotion;
use crate::time::Instant;
use crate::transfer_log::TransferLog;
use crate::turn::Context;

/// The network configuration from the `Connect` command.
#[derive(Clone, Debug)]
pub struct NetConfig {
    pub local: SocketAddr,
    pub peer: SocketAddr,
    pub options: NetOptions,
    /// Applies to the next handshake only.
    pub params: ConnectParams,
}

/// A received packet whose processing waits for a resize.
#[derive(Debug)]
pub struct DeferredPacket {
    /// The volume number from the packet header.
    pub volume: u16,
    pub packet: Packet,
    /// The packet's data and its length. The payload must be released eventually.
    pub payload: Option<(Payload, u32)>,
}

/// The progress of the connection handshake.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HandshakeStage {
    /// The data socket, the meta socket or both are still missing.
    Sockets,
    /// Waiting for the peer's `P_CONNECTION_FEATURES`.
    Features,
    /// Waiting for the peer's authentication challenge.
    Challenge,
    /// Waiting for the peer's authentication response.
    Response,
    /// The handshake is complete, and all other packets may be exchanged.
    Open,
}

/// The disk that a clean disconnect marks as Outdated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outdates {
    Neither,
    /// The peer's disk, because this node is Primary and has a fencing policy.
    Peer,
    /// The local disk, because the peer refused to disconnect otherwise.
    Local,
}

/// A state change that waits for the peer's consent (`P_STATE_CHG_REQ`, `P_CONN_ST_CHG_REQ`).
#[derive(Clone, Debug)]
pub enum PendingStateChange {
    /// A promotion to Primary.
    Primary(Promotion),
    /// The start of a full resync or of an online verify.
    Resync {
        ticket: CommandId,
        volume: u16,
        /// The requested local state: `StartingSyncS`, `StartingSyncT`, or `VerifyS` for a verify.
        side: ConnectionState,
    },
    /// A detach of the local disk.
    Detach { ticket: CommandId, volume: u16 },
    /// A clean disconnect.
    Disconnect { ticket: CommandId, outdates: Outdates },
}

impl PendingStateChange {
    /// Whether this change conflicts with a concurrent request from the peer for `volume`.
    pub fn conflicts_with(&self, volume: u16) -> bool {
        match self {
            Self::Primary(Promotion { volume: requested, .. })
            | Self::Resync { volume: requested, .. }
            | Self::Detach { volume: requested, .. } => *requested == volume,
            Self::Disconnect { .. } => true,
        }
    }
}

/// The writes that the peer sent between two barriers.
#[derive(Debug, Default)]
pub struct PeerEpoch {
    /// The number of the barrier that closed the epoch, or `None` while it is open.
    pub barrier: Option<u32>,
    /// The number of writes received.
    pub count: u32,
    /// The number of writes that have not completed on the disk.
    pub active: u32,
}

/// How long the flush for a full epoch may wait for further epochs. Up to this much of the latest writes is
/// resynced needlessly if the connection is lost.
const FLUSH_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of epochs that wait for one flush.
const FLUSH_EPOCHS_MAX: usize = 64;

/// The peer's epochs that this node has not confirmed with `P_BARRIER_ACK`, oldest first. The last one is
/// open.
#[derive(Debug)]
pub struct PeerEpochs {
    /// The local number of the first entry in `epochs`.
    pub first: u64,
    /// Always holds at least the open epoch.
    pub epochs: VecDeque<PeerEpoch>,
    /// The flush in flight covers the epochs below this number.
    pub flushing: Option<u64>,
    /// The number of volumes whose flush has not completed.
    pub flushes_left: u32,
    /// The peer is waiting for the epochs below this number, so their flush must not be delayed.
    urged_below: u64,
    /// When the pending flush was first delayed.
    delayed_since: Option<Instant>,
}

impl PeerEpochs {
    /// Creates the list with one empty, open epoch.
    pub fn new() -> Self {
        Self {
            first: 0,
            epochs: VecDeque::from([PeerEpoch::default()]),
            flushing: None,
            flushes_left: 0,
            urged_below: 0,
            delayed_since: None,
        }
    }

    /// Creates the list for a new connection. The numbering continues, so that late writes of the old
    /// connection match no epoch.
    pub fn after(old: &Self) -> Self {
        Self { first: old.open() + 1, ..Self::new() }
    }

    /// Returns the number of the open epoch.
    pub fn open(&self) -> u64 {
        self.first + self.epochs.len() as u64 - 1
    }

    /// Returns the epoch with this number, unless it was confirmed or belongs to an earlier connection.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut PeerEpoch> {
        number.checked_sub(self.first).and_then(|i| self.epochs.get_mut(i as usize))
    }

    /// Whether any received write has not been confirmed to the peer as durable.
    pub fn has_unconfirmed_writes(&self) -> bool {
        self.epochs.iter().any(|epoch| epoch.count > 0)
    }

    /// Returns the number of the first epoch that is still open or has writes in flight.
    pub fn complete_below(&self) -> u64 {
        let complete = self.epochs.iter().take_while(|e| e.barrier.is_some() && e.active == 0).count();
        self.first + complete as u64
    }

    /// Records that the peer is waiting for all closed epochs (`P_UNPLUG_REMOTE`).
    pub fn urge(&mut self) {
        self.urged_below = self.open();
    }

    /// Whether to delay the flush for the epochs below `below`, so that one flush covers more epochs. That is
    /// allowed only if each was closed for reaching `length` writes and the peer waits for none of them.
    pub fn delays_flush(&mut self, below: u64, length: usize, now: Instant) -> bool {
        let count = (below - self.first) as usize;
        let may_wait = self.urged_below <= self.first
            && count < FLUSH_EPOCHS_MAX
            && self.epochs.iter().take(count).all(|epoch| epoch.count as usize >= length);
        let since = *self.delayed_since.get_or_insert(now);
        let delays = may_wait && now.since(since) < FLUSH_DELAY;
        if !delays {
            self.delayed_since = None;
        }
        delays
    }

    /// Returns when a delayed flush must be issued.
    pub fn flush_due(&self) -> Option<Instant> {
        self.delayed_since.map(|since| since + FLUSH_DELAY)
    }
}

impl Default for PeerEpochs {
    fn default() -> Self {
        Self::new()
    }
}

/// An accepted socket that has not sent `P_INITIAL_DATA` or `P_INITIAL_META` yet.
#[derive(Clone, Copy, Debug)]
pub struct UnidentifiedSocket {
    pub socket: SocketId,
    /// When the socket was accepted.
    pub since: Instant,
}

/// The connection of a resource to its peer (`struct drbd_connection`).
#[derive(Debug)]
pub struct Connection {
    /// `None` while the resource is StandAlone.
    pub configuration: Option<NetConfig>,
    /// The options that apply without a configuration.
    defaults: NetOptions,
    /// The state of the connection as a whole. Never above `Connected`: resync states are per device.
    pub state: ConnectionState,
    pub data: Option<SocketId>,
    pub meta: Option<SocketId>,
    /// The number of handshakes that reached `Connected` (`connect_cnt`).
    pub connect_count: u64,
    /// Accepted sockets whose initial packet is still missing, oldest first.
    pub unidentified: Vec<UnidentifiedSocket>,
    /// The sockets that this node initiated.
    pub dialled: Vec<SocketId>,
    /// The sockets whose send queue is blocked.
    pub stalls: Vec<Stall>,
    /// The bytes of replies queued since the data socket became blocked.
    pub unsent_reply_bytes: u64,
    /// The number of `P_PING_ACK`s queued since the meta socket became blocked.
    pub unread_ping_acks: u32,
    /// When the last barrier was sent.
    pub barrier_sent_at: Instant,
    /// Incremented whenever the connection is dropped, to recognize the completions of requests from an
    /// earlier one.
    pub incarnation: u64,
    pub stage: HandshakeStage,
    /// The peer's features, if they arrived before the meta socket was identified. The two sockets are not
    /// ordered.
    pub early_features: Option<Features>,
    /// The highest protocol version that this node offers.
    pub protocol_max: u32,
    /// The negotiated protocol version and features.
    pub agreed: Agreed,
    pub integrity: Integrity,
    /// The authentication challenge that was sent to the peer.
    pub challenge: [u8; 64],
    /// This node accepted the meta socket, and therefore resolves conflicts and breaks ties
    /// (`RESOLVE_CONFLICTS`).
    pub resolves_conflicts: bool,
    /// The time of the next connection attempt.
    pub dial_at: Option<Instant>,
    /// A connection attempt is in progress.
    pub dialling: bool,
    /// When both sockets became available, as long as the handshake has not started.
    pub complete_since: Option<Instant>,
    /// When the current handshake stage times out.
    pub stage_deadline: Option<Instant>,
    /// After a failed handshake, the time to go StandAlone. Until then only pings are answered.
    pub standalone_at: Option<Instant>,
    /// When the last packet arrived from the peer.
    pub last_received_at: Instant,
    /// When the unanswered ping was sent, if there is one.
    pub pinged_at: Option<Instant>,
    /// The writes sent to the peer and not confirmed as durable.
    pub transfer_log: TransferLog,
    /// When the last write was added to the open epoch.
    pub epoch_touched_at: Instant,
    /// A write of the open epoch has completed to the application (protocols A and B), so the next write
    /// starts a new epoch.
    pub epoch_has_completed: bool,
    /// The newest epoch that the peer was asked to flush at once.
    urged: Option<u32>,
    /// The epochs of the writes received from the peer.
    pub peer_epochs: PeerEpochs,
    /// The last sequence number used for writes and acknowledgements, per volume (`packet_seq`).
    sequences: BTreeMap<u16, u32>,
    /// The peer connects with `--tentative`, only to learn the resync direction (`CONN_DRY_RUN`).
    pub peer_is_tentative: bool,
    /// The cluster has fenced the peer. No handshake takes place until the next `Connect`.
    pub fenced: bool,
    /// The state change that waits for the peer's consent.
    pub pending_change: Option<PendingStateChange>,
    /// Packets from the data socket that wait until a resize caused by the peer has finished.
    pub deferred: VecDeque<DeferredPacket>,
}

impl Connection {
    /// Creates an unconfigured connection in state StandAlone.
    pub fn new() -> Self {
        Self {
            configuration: None,
            defaults: NetOptions::default(),
            state: ConnectionState::StandAlone,
            data: None,
            meta: None,
            unidentified: Vec::new(),
            connect_count: 0,
            dialled: Vec::new(),
            stalls: Vec::new(),
            unsent_reply_bytes: 0,
            unread_ping_acks: 0,
            barrier_sent_at: Instant(0),
            incarnation: 0,
            stage: HandshakeStage::Sockets,
            early_features: None,
            protocol_max: PROTOCOL_MAX,
            agreed: Agreed::NOTHING,
            integrity: Integrity::default(),
            challenge: [0; 64],
            resolves_conflicts: false,
            dial_at: None,
            dialling: false,
            complete_since: None,
            stage_deadline: None,
            standalone_at: None,
            last_received_at: Instant(0),
            pinged_at: None,
            transfer_log: TransferLog::new(),
            epoch_touched_at: Instant(0),
            epoch_has_completed: false,
            urged: None,
            peer_epochs: PeerEpochs::new(),
            sequences: BTreeMap::new(),
            peer_is_tentative: false,
            fenced: false,
            pending_change: None,
            deferred: VecDeque::new(),
        }
    }

    /// Returns the configured net options, or the defaults while StandAlone.
    pub fn options(&self) -> &NetOptions {
        self.configuration.as_ref().map_or(&self.defaults, |c| &c.options)
    }

    /// Whether `allow-two-primaries` is set. True without a network configuration.
    pub fn two_primaries(&self) -> bool {
        self.configuration.as_ref().is_none_or(|c| c.options.allow_two_primaries)
    }

    /// Returns the features that write packets may use.
    ///
    /// `P_ZEROES` is excluded if `data-integrity-alg` is set: upstream's receiver expects a digest after it
    /// (`read_in_block`) while its sender writes none, which breaks the connection. A discard is sent
    /// instead.
    pub fn data_features(&self) -> u32 {
        let without = if self.integrity.sent.is_some() { Features::WZEROES } else { 0 };
        self.agreed.features & !without
    }

    /// Whether the handshake is complete, so that device packets may be sent.
    pub fn is_open(&self) -> bool {
        self.stage == HandshakeStage::Open && self.data.is_some() && self.meta.is_some()
    }

    /// Whether the initial state exchange is in progress (`WFReportParams`). Roles and disk states must not
    /// change meanwhile.
    pub fn is_exchanging_state(&self) -> bool {
        self.state == ConnectionState::WFReportParams
    }

    /// Sends a packet on the data socket, if there is one.
    pub fn send(&self, turn: &mut Context, volume: u16, packet: Packet, data: Option<Slice>) {
        if let Some(socket) = self.data {
            turn.out.push(Action::Send { socket, volume, packet, data });
        }
    }

    /// Sends a packet on the meta socket. An acknowledgement gets the volume's next sequence number.
    pub fn send_meta(&mut self, turn: &mut Context, volume: u16, mut packet: Packet) {
        if let Some(ack) = sequenced_ack_mut(&mut packet) {
            ack.seq_num = self.next_sequence(volume);
        }
        if let Some(socket) = self.meta {
            turn.out.push(Action::Send { socket, volume, packet, data: None });
        }
    }

    /// Allocates the volume's next sequence number. Writes and acknowledgements share the sequence, so that
    /// the peer can order them although they use different sockets.
    pub fn next_sequence(&mut self, volume: u16) -> u32 {
        let sequence = self.sequences.entry(volume).or_default();
        *sequence = sequence.wrapping_add(1);
        *sequence
    }

    /// Restarts the sequence numbers at 1 for a new connection.
    pub fn reset_sequences(&mut self) {
        self.sequences.clear();
    }

    /// Builds an acknowledgement. `send_meta` fills in its sequence number.
    pub fn ack(&self, sector: u64, blksize: u32, block_id: u64) -> BlockAck {
        BlockAck { sector, block_id, blksize, seq_num: 0 }
    }

    /// Whether `socket` was accepted and has not sent its initial packet.
    pub fn is_unidentified(&self, socket: SocketId) -> bool {
        self.unidentified.iter().any(|unidentified| unidentified.socket == socket)
    }

    /// Removes `socket` from the unidentified sockets. Returns false if it was not among them.
    pub fn remove_unidentified(&mut self, socket: SocketId) -> bool {
        let before = self.unidentified.len();
        self.unidentified.retain(|unidentified| unidentified.socket != socket);
        self.unidentified.len() < before
    }

    /// Returns `max-epoch-size`.
    pub fn epoch_writes_max(&self) -> usize {
        self.options().max_epoch_size as usize
    }

    /// Closes the open epoch, unless it is empty, and makes sure that the peer confirms it without delay.
    pub fn flush_epoch(&mut self, turn: &mut Context) {
        self.end_epoch(turn);
        let newest = self.transfer_log.newest_closed();
        // The peer delays the flush for a full epoch unless it is told that a request waits.
        if newest != self.urged && self.transfer_log.newest_closed_len() >= self.epoch_writes_max() {
            self.urged = newest;
            self.send(turn, 0, Packet::UnplugRemote, None);
        }
    }

    /// Closes the open epoch, unless it is empty, by sending a barrier.
    pub fn end_epoch(&mut self, turn: &mut Context) {
        self.epoch_has_completed = false;
        if let Some(barrier) = self.transfer_log.close() {
            self.barrier_sent_at = turn.now;
            self.send(turn, 0, Packet::Barrier { barrier }, None);
        }
    }

    /// Returns when both sockets will have been open for `socket-check-timeout`. If that option is unset,
    /// upstream waits for `ping-timeout`. Lockstep does not, because it notices a closed socket at any stage.
    pub fn handshake_start(&self) -> Option<Instant> {
        self.complete_since.map(|since| since + crate::time::tenths(self.options().socket_check_timeout_ds))
    }

    /// Returns the timeout for each handshake packet: four times `ping-timeout`, as upstream.
    pub fn handshake_timeout(&self) -> Duration {
        crate::time::tenths(self.options().ping_timeout_ds) * 4
    }
}

impl Default for Connection {
    fn default() -> Self {
        Self::new()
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
