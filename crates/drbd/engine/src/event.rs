//! The interface between the engine and its driver: [`Event`]s go in, [`Action`]s come out.

use std::hash::Hash;
use std::net::SocketAddr;

use drbd_api::admin::{ConnectParams, DiskOptions, NetOptions, Refusal, ResizeParams, ResourceOptions};
use drbd_format::activity_log::Transaction;
use drbd_format::auth::Digest;
use drbd_format::bitmap::{Bitmap, Page};
use drbd_format::meta::{DiskSizes, Layout, Placement, SuperBlock};
use drbd_format::wire::{Agreed, Packet};
use units::SectorRange;

use crate::handlers::{HandlerCall, HandlerRun};
use crate::resync_after::ResyncActivity;
use crate::time::Instant;

/// Identifies a disk operation until the driver reports its completion.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Tag(pub u64);

/// Identifies an application's block I/O request to a DRBD device. The code that submits the request to the
/// DRBD state machine chooses the value.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct IoRequestId(pub u64);

/// A handle for a buffer that the driver owns.
///
/// The buffer of an [`Action::Read`], [`Action::Gather`] or [`Action::Zeroes`] gets the handle `Payload(tag)`.
/// Handles that the driver creates, for application writes and received data, have [`Payload::FROM_DRIVER`] set.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Payload(pub u64);

impl Payload {
    /// This bit is set in the handles of buffers that hold application writes or received data. It keeps them
    /// distinct from the handles that the DRBD state machine derives from its own [`Tag`]s.
    pub const FROM_DRIVER: u64 = 1 << 63;
}

/// Identifies a TCP socket. The driver chooses the value and never reuses it within a resource.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct SocketId(pub u64);

/// Identifies an administrative command until the engine has replied to it.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct CommandId(pub u64);

/// The error of a failed disk operation. The engine treats all causes alike.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct IoFault;

/// The reason why an application request failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RequestError {
    /// Neither the local disk nor the peer could perform the request.
    Io,
    NotPrimary,
}

/// An application's block I/O request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IoRequest {
    Read(SectorRange),
    /// Writes to a range of sectors. The data is passed separately, in the `payload` of [`Event::Submit`].
    Write {
        range: SectorRange,
        /// Force unit access: complete only when the data is durable.
        fua: bool,
    },
    /// Makes all completed writes durable on both nodes.
    Flush,
    /// Discards the range, which then reads as zeroes.
    Discard(SectorRange),
    WriteZeroes {
        range: SectorRange,
        /// The device may deallocate the range.
        may_unmap: bool,
    },
}

/// The metadata and properties that the driver read from a backing device before attaching it.
#[derive(Clone, Debug)]
pub struct FoundDisk {
    /// The superblock, already validated.
    pub superblock: SuperBlock,
    pub placement: Placement,
    pub sizes: DiskSizes,
    /// The metadata layout that the superblock describes.
    pub layout: Layout,
    /// The on-disk bitmap, sized for `superblock.la_size_sectors`.
    pub bitmap: Bitmap,
    /// The extents that the on-disk activity log lists as active.
    pub hot_extents: Vec<u32>,
    /// The sequence number for the next activity log transaction.
    pub next_transaction: u32,
    pub logical_block_bytes: u32,
    /// The backing device's discard granularity, or 0 if it does not support discards.
    pub discard_granularity_bytes: u32,
}

/// The part of an administrative command that the engine executes. Each is answered by an [`Action::Reply`].
#[derive(Clone, Debug)]
pub enum AdminCommand {
    /// Attaches a disk that the driver has opened and whose metadata it has read.
    Attach {
        volume: u16,
        disk: Box<FoundDisk>,
        options: DiskOptions,
    },
    /// Changes nothing. `Attach` is answered before the disks are compared; this succeeds if the disk has stayed
    /// attached, and is refused with `IN_TRANSIENT_STATE` until that is known.
    AttachOutcome {
        volume: u16,
    },
    /// Detaches the disk, with the peer's consent if connected. Refused if it may hold the only sound copy of a block.
    Detach {
        volume: u16,
    },
    /// Detaches the disk of a resource that is going down. The disk is not being given up, so it may differ from the peer's.
    DetachForDown {
        volume: u16,
    },
    /// Changes nothing. Refused if this node would now refuse the command, as far as that is known in advance.
    Check(Box<AdminCommand>),
    /// Grows the device to fit enlarged backing devices, or sets an explicit size.
    Resize {
        volume: u16,
        resize_params: ResizeParams,
    },
    /// Changes nothing. `Resize` is answered before the peer has reported its size; this is refused with
    /// `IN_TRANSIENT_STATE` until the size is settled. If that is still `former_sectors`, a warning says why.
    ResizeOutcome {
        volume: u16,
        former_sectors: u64,
    },
    /// Detaches the disk at once without asking the peer, even if it holds the only UpToDate data.
    ForceDetach {
        volume: u16,
    },
    /// Replaces the disk options of an attached volume.
    DiskOptions {
        volume: u16,
        options: DiskOptions,
    },
    ResourceOptions(ResourceOptions),
    /// Configures the network and starts connecting to the peer.
    Connect {
        local: SocketAddr,
        peer: SocketAddr,
        options: NetOptions,
        connect_params: ConnectParams,
    },
    /// Replaces the net options of the configured connection.
    NetOptions(NetOptions),
    /// Closes the connection and goes StandAlone.
    Disconnect {
        /// Disconnect without the peer's consent.
        force: bool,
    },
    /// Promotes a volume to Primary.
    Primary {
        volume: u16,
        /// `primary --force`: promote even if the local data must first be declared UpToDate.
        force: bool,
    },
    /// Pauses or resumes the resync.
    PauseSync {
        volume: u16,
        paused: bool,
    },
    /// Discards the local data: starts a full resync from the peer.
    Invalidate {
        volume: u16,
    },
    /// Discards the peer's data: starts a full resync to the peer.
    InvalidateRemote {
        volume: u16,
    },
    /// Starts an online verify, which compares both disks block by block.
    Verify {
        volume: u16,
        /// The first sector to verify. `None` continues an interrupted verify, or starts at 0.
        start_sector: Option<u64>,
        /// The verify stops before this sector. `None` means the end of the device.
        stop_sector: Option<u64>,
    },
    /// Starts a new data generation by generating a new current UUID.
    NewCurrentUuid {
        volume: u16,
        /// Declare both disks identical.
        clear_bitmap: bool,
    },
    /// Suspends application I/O on all volumes.
    SuspendIo,
    /// Resumes application I/O, whatever the reason for the suspension was.
    ResumeIo {
        /// `resume-io` replies only once the on-disk superblock of this volume is durable.
        volume: u16,
    },
    /// Until the resource is Secondary, fails I/O that would otherwise be suspended, so that applications can
    /// close the device.
    FailSuspendedIo,
    /// Marks the local data as Outdated.
    Outdate {
        volume: u16,
    },
    /// Demotes a volume to Secondary. The driver has ensured that the device is not open.
    Secondary {
        volume: u16,
    },
}

impl AdminCommand {
    /// Returns the volume that the command addresses, or `None` if it addresses the whole resource.
    pub(crate) fn volume(&self) -> Option<u16> {
        match *self {
            Self::Check(ref command) => command.volume(),
            Self::Attach { volume, .. }
            | Self::AttachOutcome { volume }
            | Self::Detach { volume }
            | Self::DetachForDown { volume }
            | Self::Resize { volume, .. }
            | Self::ResizeOutcome { volume, .. }
            | Self::ForceDetach { volume }
            | Self::DiskOptions { volume, .. }
            | Self::Primary { volume, .. }
            | Self::PauseSync { volume, .. }
            | Self::Invalidate { volume }
            | Self::InvalidateRemote { volume }
            | Self::Verify { volume, .. }
            | Self::NewCurrentUuid { volume, .. }
            | Self::ResumeIo { volume }
            | Self::Outdate { volume }
            | Self::Secondary { volume } => Some(volume),
            Self::ResourceOptions(_)
            | Self::Connect { .. }
            | Self::NetOptions(_)
            | Self::Disconnect { .. }
            | Self::SuspendIo
            | Self::FailSuspendedIo => None,
        }
    }

    /// Whether the command must wait until the initial state exchange is complete. Roles and disk states must
    /// not change between sending the local state and receiving the peer's (`STATE_SENT`,
    /// `SS_IN_TRANSIENT_STATE`).
    pub(crate) fn waits_for_state_exchange(&self) -> bool {
        !matches!(
            self,
            Self::AttachOutcome { .. }
                | Self::ResizeOutcome { .. }
                | Self::DiskOptions { .. }
                | Self::Connect { .. }
                | Self::NetOptions(_)
                | Self::Disconnect { .. }
        )
    }
}

/// An input to the DRBD state machine, such as a request, a packet or a disk completion. The code that
/// performs the actual I/O (the driver) passes it to [`Resource::handle`](crate::Resource::handle).
#[derive(Debug)]
pub enum Event {
    /// An application has submitted a request.
    Submit {
        volume: u16,
        request: IoRequestId,
        op: IoRequest,
        /// The data of a write.
        payload: Option<Payload>,
    },
    /// A disk operation has completed.
    IoDone { tag: Tag, outcome: Result<(), IoFault> },
    /// The driver has finished the digest computation, digest comparison or check for zeroes that an
    /// [`Action::Inspect`] requested.
    Inspected { tag: Tag, result: InspectionResult },
    /// A TCP connection was established.
    Opened {
        socket: SocketId,
        /// This node initiated the connection.
        outgoing: bool,
    },
    /// The attempt to connect to the peer that an [`Action::Dial`] requested has failed.
    DialFailed,
    /// A complete packet has arrived.
    Received {
        socket: SocketId,
        /// The volume number from the packet header.
        volume: u16,
        packet: Packet,

        payload: Option<PacketData>,
    },
    /// A packet has arrived whose data does not match its `data-integrity-alg` digest
    /// ([`Integrity::received`]).
    DigestMismatch {
        socket: SocketId,
        /// The volume number from the packet header.
        volume: u16,
        packet: Packet,
        /// The length of the data, without the digest.
        bytes: u32,
    },
    /// The received bytes could not be decoded as a packet.
    Malformed {
        socket: SocketId,
        /// Why the received bytes are not a valid packet. This text is only logged.
        why: String,
    },
    /// A socket was closed by the peer or has failed.
    Closed { socket: SocketId },
    /// Reports the current sizes of a volume's disks. The driver sends this before a resize command, and
    /// before a packet that carries the peer's size or starts a handshake.
    DiskMeasured { volume: u16, sizes: DiskSizes },
    /// An administrator has issued a command.
    Admin {
        /// Identifies the command. The engine returns it in the [`Action::Reply`].
        ticket: CommandId,
        command: AdminCommand,
    },
    /// The cluster has renewed the write lease.
    WriteLease {
        /// When the cluster's permission to write expires: no application write completes after this time.
        /// `None` never expires.
        until: Option<Instant>,
    },
    /// The cluster has fenced the peer. Its connections are refused until the next `Connect`.
    PeerFenced,
    /// A `resync-after` dependency has started or stopped blocking this volume's resync.
    ResyncWaits {
        volume: u16,
        /// True if the resync must pause, and false if it may resume.
        waits: bool,
    },
    /// Reports that a socket's send queue is blocked. Sent again whenever the socket accepts some data, and
    /// when the queue is empty.
    SendBlocked {
        socket: SocketId,
        /// True while outgoing data is still queued because the socket has not accepted it, and false once
        /// the queue is empty.
        waits: bool,
    },
    HandlerExited {
        run: HandlerRun,
        /// The handler's exit status.
        status: u8,
    },
    /// The time from [`Resource::deadline`](crate::Resource::deadline) has been reached.
    Timeout,
}

/// The `data-integrity-alg` digests that precede the data of packets; see [`Packet::is_protected`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Integrity {
    /// The digest for outgoing packets.
    pub sent: Option<Digest>,
    /// The `data-integrity-alg` hash algorithm that protects the data of incoming packets, if any.
    pub received: Option<Digest>,
}

/// A computation on a buffer, which the driver performs because the engine has no access to data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Inspection {
    /// Computes the digest into a new payload. For data that could not be read the digest is all zeroes, as
    /// upstream's is.
    Digest(Digest),
    /// Checks whether the data has the digest that the payload holds.
    HasDigest(Digest, Payload),
    /// Checks whether the data is all zeroes.
    IsZero,
}

/// The digest that the driver has computed, or the result of its digest comparison or check for zeroes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum InspectionResult {
    /// The payload that holds the computed digest, and its length in bytes.
    Digest(Payload, u32),
    /// Whether the data has the expected digest, or is all zeroes, depending on which was asked.
    Is(bool),
}

/// The options that the driver applies to replication sockets.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SocketOptions {
    /// `sndbuf-size`; 0 lets the kernel choose.
    pub send_buffer_bytes: u32,
    /// `rcvbuf-size`; 0 lets the kernel choose.
    pub receive_buffer_bytes: u32,
    /// The timeout of a connection attempt in seconds (`connect-int`).
    pub connect_timeout_s: u32,
}

/// The data that follows the body of a received packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PacketData {
    pub payload: Payload,
    pub len: u32,
}

/// A byte range within a payload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Slice {
    pub payload: Payload,
    pub offset: u32,
    pub len: u32,
}

/// A 4 KiB block of DRBD's on-disk metadata that is yet to be encoded and written.
#[derive(Clone, Debug, PartialEq)]
pub enum MetaBlock {
    SuperBlock(SuperBlock),
    ActivityLog(Transaction),
    BitmapPage {
        /// The index of the page within the bitmap.
        page: u32,
        bits: Page,
    },
    /// Zeroes, in the place of a superblock that the metadata has moved away from.
    ErasedSuperBlock {
        offset_bytes: u64,
    },
}

/// A step of a metadata job. The driver completes each step before it starts the next.
#[derive(Clone, Debug, PartialEq)]
pub enum MetaStep {
    /// Makes all completed writes durable, on both the data and the metadata device.
    Flush,
    /// Writes these blocks, in any order.
    Write(Vec<MetaBlock>),
    /// Writes all later metadata blocks at the disk positions that this layout gives.
    Move(Layout),
}

/// The severity of a log message.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Level {
    Info,
    Warning,
    Error,
}

/// An operation for the driver to perform. The driver executes the actions of one event in order.
#[derive(Debug)]
pub enum Action {
    /// Reads from the backing device into a new buffer with the handle `Payload(tag)`.
    Read {
        tag: Tag,
        volume: u16,
        range: SectorRange,
    },
    /// Writes to the backing device.
    Write {
        tag: Tag,
        volume: u16,
        range: SectorRange,
        /// The data to write, which has exactly the length of the sector range.
        data: Slice,
        /// Force unit access: complete only when the data is durable.
        fua: bool,
    },
    /// Makes all completed writes to the backing device durable.
    Flush {
        tag: Tag,
        volume: u16,
    },
    /// Fills a range of the backing device with zeroes.
    WriteZeroes {
        tag: Tag,
        volume: u16,
        range: SectorRange,
        /// The device may deallocate the range.
        may_unmap: bool,
    },
    /// Runs a computation on a buffer. Completes with [`Event::Inspected`].
    Inspect {
        tag: Tag,
        /// The buffer to examine, or `None` if the data could not be read.
        data: Option<Slice>,
        inspection: Inspection,
    },
    /// Runs the steps of a metadata job in order. Completes with one [`Event::IoDone`].
    Meta {
        tag: Tag,
        volume: u16,
        steps: Vec<MetaStep>,
    },
    /// Accepts connections on `local` until [`Action::StopListening`].
    Listen {
        local: SocketAddr,
        /// The DRBD peer's address. The listener accepts connections only from that host.
        peer: SocketAddr,
        sockets: SocketOptions,
    },
    StopListening,
    /// Makes one attempt to connect to the peer.
    Dial {
        /// The local IP address from which to connect to the peer. Its port is ignored.
        local: SocketAddr,
        peer: SocketAddr,
        sockets: SocketOptions,
    },
    /// Queues a packet on a socket, behind all earlier packets.
    Send {
        socket: SocketId,
        /// The volume number for the packet header.
        volume: u16,
        packet: Packet,
        /// The data that follows the packet's body.
        data: Option<Slice>,
    },
    /// Queues the packets of a whole bitmap. The driver may encode each only when the socket has room for it.
    SendBitmap {
        socket: SocketId,
        volume: u16,
        bitmap: Bitmap,
        use_rle: bool,
    },
    /// Sets the protocol version and features that both sockets use from the next packet on.
    Agree {
        agreed: Agreed,
    },
    /// Sets the data integrity digests, from the next packet on.
    Integrity(Integrity),
    Close {
        socket: SocketId,
        /// Send the queued data before closing.
        drain: bool,
    },
    /// Completes an application request.
    Complete {
        volume: u16,
        request: IoRequestId,
        /// The request's result. A successful read carries its data.
        outcome: Result<Option<Slice>, RequestError>,
    },
    /// Creates a buffer of `len` bytes by concatenating `slices`.
    Gather {
        /// The handle by which the concatenated buffer will be known. As for a disk read, its number is that
        /// of a [`Tag`].
        payload: Payload,
        len: u32,
        /// The pieces to concatenate into the new buffer. Together they have exactly its length.
        slices: Vec<Slice>,
    },
    /// Creates a buffer of `len` zeroes, for a peer that cannot zero a range by itself.
    Zeroes {
        payload: Payload,
        len: u32,
    },
    /// Frees a buffer. The engine will not use the handle again.
    Release {
        payload: Payload,
    },
    /// Replies to an administrative command.
    Reply {
        ticket: CommandId,
        /// Warnings for the user on success, or the reason for the refusal.
        outcome: Result<Vec<String>, Refusal>,
    },
    /// A volume's disk has failed or was detached. The driver closes it once its pending operations have
    /// completed.
    DropDisk {
        volume: u16,
    },
    /// The volume has no disk and the peer's is in use, so a restart must not attach its last disk as UpToDate.
    DiskLeftBehind {
        volume: u16,
    },
    /// The device size has become known or has changed.
    Resized {
        volume: u16,
        sectors: u64,
    },
    /// Internal metadata has moved to the end of a disk of `disk_bytes`.
    MetadataMoved {
        volume: u16,
        minor: u32,
        disk_bytes: u64,
        device_uuid: u64,
    },
    /// Reports a change that may pause or resume the devices that depend on this one through `resync-after`.
    ResyncActivityChanged {
        minor: u32,
        activity: ResyncActivity,
    },
    /// Runs a handler program. Completes with [`Event::HandlerExited`].
    RunHandler(HandlerCall),
    Log {
        level: Level,
        text: String,
    },
}

/// The list to which the engine appends its actions.
pub type Actions = Vec<Action>;
