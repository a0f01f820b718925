//! [`ResizeState`]: the resize of one device that is in progress, and what must follow it.

use std::collections::VecDeque;

use drbd_api::admin::ResizeParams;
use drbd_format::meta::Layout;
use drbd_format::names::DiskState as D;

use crate::event::{CommandId, Tag};
use crate::state::State;

/// The flags of a resize, also sent in `P_SIZES` (`enum dds_flags`).
pub(crate) mod flags {
    /// `--assume-peer-has-space` (`DDSF_FORCED`).
    pub const FORCED: u16 = 1;
    /// `--assume-clean` (`DDSF_NO_RESYNC`).
    pub const NO_RESYNC: u16 = 2;
}

/// The size and metadata layout that a resize switches to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResizePlan {
    pub size: u64,
    pub layout: Layout,
    /// Whether the space that the resize adds is marked as out of sync in the bitmap.
    pub marks_new: bool,
}

/// The fields of the peer's `P_SIZES` that are needed after the resize has finished.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerSizes {
    pub c_size: u64,
    pub flags: u16,
    /// Identifies the connection that delivered the peer's `P_SIZES`. The number grows whenever the sockets
    /// are closed.
    pub incarnation: u64,
}

/// What triggered a resize.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResizeCause {
    Command { ticket: CommandId, flags: u16 },
    Peer(PeerSizes),
}

#[derive(Clone, Copy, Debug)]
pub struct Resizing {
    pub plan: ResizePlan,
    pub cause: ResizeCause,
    /// The device size in sectors before the resize.
    pub before: u64,
    /// The superblock changes its position.
    pub moves: bool,
}

/// The progress of resizing one device.
///
/// Invariants: one resize runs at a time, as under upstream's metadata lock. Added space is resynced once, when
/// both nodes have grown and both have a disk.
#[derive(Debug, Default)]
pub struct ResizeState {
    current: Option<Resizing>,
    /// The metadata job of the current resize, once it has been issued.
    job: Option<Tag>,
    /// The `resize` commands that wait for the current resize.
    queued: VecDeque<(CommandId, ResizeParams)>,
    /// A command has grown the device, and the peer has not reported its new size (`RESIZE_PENDING`).
    awaits_peer_size: bool,
    /// The device grew while a disk was detached, so the resync of the added space waits until both disks are
    /// attached (`RESYNC_AFTER_NEG`).
    awaits_disks: bool,
    /// The incarnation of the connection on which a command has asked for the peer's size, until that is applied.
    asked_on: Option<u64>,
}

impl ResizeState {
    pub fn is_active(&self) -> bool {
        self.current.is_some()
    }

    /// Whether the device is shrinking. New requests then wait, because their range may disappear.
    pub fn is_shrinking(&self) -> bool {
        self.current.is_some_and(|resizing| resizing.plan.size < resizing.before)
    }

    /// Whether the resize in progress was caused by the peer's `P_SIZES`.
    pub fn is_caused_by_peer(&self) -> bool {
        self.current.is_some_and(|resizing| matches!(resizing.cause, ResizeCause::Peer(_)))
    }

    pub fn begin(&mut self, resizing: Resizing) {
        self.current = Some(resizing);
        self.job = None;
    }

    /// Returns the new size and layout of the resize in progress, if its metadata job has not been issued
    /// yet.
    pub fn unwritten_plan(&self) -> Option<ResizePlan> {
        self.current.filter(|_| self.job.is_none()).map(|resizing| resizing.plan)
    }

    pub fn await_job(&mut self, job: Tag) {
        self.job = Some(job);
    }

    pub fn awaits_job(&self, job: Tag) -> bool {
        self.job == Some(job)
    }

    pub fn finish(&mut self) -> Option<Resizing> {
        self.job = None;
        self.current.take()
    }

    /// Queues a `resize` command behind the resize in progress.
    pub fn queue_command(&mut self, id: CommandId, params: ResizeParams) {
        self.queued.push_back((id, params));
    }

    pub fn next_command(&mut self) -> Option<(CommandId, ResizeParams)> {
        self.queued.pop_front()
    }

    pub fn peer_asked(&mut self, incarnation: u64) {
        self.asked_on = Some(incarnation);
    }

    pub fn peer_answered(&mut self) {
        self.asked_on = None;
    }

    /// Whether an earlier command may still change the size. `incarnation` is that of the current connection.
    pub fn is_unsettled(&self, incarnation: u64) -> bool {
        self.is_active() || self.asked_on == Some(incarnation)
    }

    /// Postpones the resync of added space until the peer reports its new size.
    pub fn resync_after_peer_size(&mut self) {
        self.awaits_peer_size = true;
    }

    /// Stops waiting for the peer to report its new size. Returns whether the resync of the added space was
    /// waiting for that.
    pub fn take_resync_after_peer_size(&mut self) -> bool {
        std::mem::take(&mut self.awaits_peer_size)
    }

    /// Postpones the resync of added space until both disks are attached.
    pub fn resync_after_negotiation(&mut self) {
        self.awaits_disks = true;
    }

    /// Returns true, only once, if a resync waited for both disks and `state` has them.
    pub fn take_resync_after_negotiation(&mut self, state: State) -> bool {
        let has_disks = [state.disk, state.pdsk].iter().all(|&d| d > D::Negotiating && d != D::DUnknown);
        has_disks && std::mem::take(&mut self.awaits_disks)
    }
}
