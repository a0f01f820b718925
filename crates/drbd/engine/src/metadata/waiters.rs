//! [`DurableWaiters`]: the work that waits until a superblock is durable.

use crate::connection::Connection;
use crate::devices::Devices;
use crate::event::{CommandId, IoRequestId, Tag};
use crate::state::pending_change::PendingStateChange;

/// Work that is deferred until `version` of a volume's superblock is durable.
#[derive(Debug)]
pub(crate) struct DurableWaiter {
    pub volume: u16,
    pub version: u64,
    pub then: OnDurable,
}

/// The work to do once a superblock is durable.
#[derive(Debug)]
pub(crate) enum OnDurable {
    /// Once the superblock is durable, reply to this administrative command.
    Reply { ticket: CommandId, warnings: Vec<String> },
    /// Once the superblock is durable, report this write as complete to the application.
    Complete { request: IoRequestId },
    /// Once the superblock is durable, the disk has shown that it still works, so fail this read of a bad sector.
    FailRead { tag: Tag },
    /// Once the superblock is durable, continue this write that was received from a diskless peer.
    PeerWrite { tag: Tag },
    /// Once the superblock is durable, start a resync as the sync source, unless the connection state has
    /// changed in the meantime.
    BeginResync { attempt: Tag },
    /// Once the superblock is durable, detach the disk and reply to the command that asked for it.
    Detach { ticket: CommandId },
    /// Once the superblock is durable, consent to the peer's request to become Primary, unless the connection
    /// has been replaced in the meantime.
    AgreeToPromotion { incarnation: u64 },
}

/// The deferred work of all volumes, in the order in which it was deferred.
#[derive(Debug, Default)]
pub(crate) struct DurableWaiters {
    waiters: Vec<DurableWaiter>,
}

impl DurableWaiters {
    pub fn push(&mut self, waiter: DurableWaiter) {
        self.waiters.push(waiter);
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    pub fn has_work_for(&self, volume: u16) -> bool {
        self.waiters.iter().any(|waiter| waiter.volume == volume)
    }

    /// Removes and returns the work whose superblock version is durable, or whose disk is gone.
    pub fn take_ready(&mut self, devices: &Devices) -> Vec<DurableWaiter> {
        let is_ready = |waiter: &mut DurableWaiter| {
            let disk = devices[waiter.volume].disk.as_ref();
            disk.is_none_or(|disk| disk.sync.is_durable(waiter.version))
        };
        self.waiters.extract_if(.., is_ready).collect()
    }

    /// Whether a detach waits for the peer's consent or for its last superblock. Application I/O waits meanwhile
    /// (`drbd_suspend_io`): a peer that has agreed does not replicate to this disk, so a local read could be stale.
    pub fn is_detaching(&self, connection: &Connection, volume: u16) -> bool {
        matches!(connection.pending_change, Some(PendingStateChange::Detach { volume: asked, .. }) if asked == volume)
            || self.waiters.iter().any(|w| w.volume == volume && matches!(w.then, OnDurable::Detach { .. }))
    }

    /// Returns the number of a volume's finished writes that wait for a new UUID.
    pub fn held_writes(&self, volume: u16) -> usize {
        self.waiters
            .iter()
            .filter(|w| w.volume == volume && matches!(w.then, OnDurable::Complete { .. }))
            .count()
    }
}
