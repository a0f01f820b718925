//! [`ResyncSetup`]: the steps between the decision to resync and the start of the resync.

use drbd_format::Malformed;
use drbd_format::bitmap::{Bitmap, BitmapReceiver};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{Agreed, Packet};

use crate::event::Tag;
use crate::handlers::HandlerRun;
use crate::state::State;

/// What must finish before the sync source writes and sends its bitmap: everything that could still set a bit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum BitmapDue {
    /// The bitmap is sent only after the application writes in flight have finished.
    AfterWrites,
    /// The bitmap is sent only after the peer has confirmed this epoch. Until then, a write that has
    /// completed under protocol A or B can still get a `P_NEG_ACK`.
    AfterEpoch(u32),
    Now,
}

/// The asynchronous steps that prepare a resync: bitmap writes, the bitmap exchange, the `before-resync-*`
/// handler and the sync UUID.
///
/// Invariant: the completion of a step that belongs to an earlier attempt never advances the current one. Each
/// step is therefore awaited by its tag, and a change of the connection state cancels it.
#[derive(Debug, Default)]
pub struct ResyncSetup {
    /// The peer's next state must trigger a UUID comparison (`CONSIDER_RESYNC`).
    must_compare: bool,
    /// Set while the sync source waits to send its bitmap.
    bitmap_due: Option<BitmapDue>,
    bitmap_job: Option<Tag>,
    bitmap_receiver: BitmapReceiver,
    /// A sync UUID that arrived before the local bitmap of a full resync was durable.
    early_sync_uuid: Option<u64>,
    /// The `before-resync-*` handler that the resync waits for.
    handler: Option<HandlerRun>,
    /// Identifies the resync that will start once its sync UUID is durable in the metadata, so that the
    /// completion of an earlier, aborted attempt is ignored.
    attempt: Option<Tag>,
    /// This node has agreed to become the target of a full resync that has not started yet.
    is_invalidated: bool,
    /// This node waits for the sync UUID of a resync that covers only the space that a resize has added.
    lacks_only_new_space: bool,
    /// The local bitmap marks every block that the local disk lacks.
    is_bitmap_complete: bool,
}

impl ResyncSetup {
    /// Updates the preparation of a resync for a state change from `os` to `ns`. Entering `WFBitMapS` or
    /// `WFBitMapT` restarts the bitmap exchange, and any new connection state cancels a pending start.
    pub fn state_changed(&mut self, os: State, ns: State) {
        if os.conn != C::WFBitMapS && ns.conn == C::WFBitMapS {
            self.bitmap_receiver = BitmapReceiver::new();
            self.bitmap_due = Some(BitmapDue::AfterWrites);
            // A bitmap write from an aborted exchange lacks the changes made since.
            self.bitmap_job = None;
        }
        if os.conn != C::WFBitMapT && ns.conn == C::WFBitMapT {
            self.bitmap_receiver = BitmapReceiver::new();
        }
        if ns.disk == D::UpToDate || matches!(ns.conn, C::SyncTarget | C::PausedSyncT) {
            self.is_bitmap_complete = true;
        } else if ns.disk != D::Inconsistent || ns.conn != C::Connected {
            self.is_bitmap_complete = false;
        }
        self.lacks_only_new_space &= ns.conn == C::WFSyncUUID && ns.disk > D::Inconsistent;
        if os.conn != ns.conn {
            self.cancel_start();
        }
        if !matches!(ns.conn, C::StartingSyncS | C::StartingSyncT) {
            self.early_sync_uuid = None;
        }
    }

    /// Whether a disk that is not UpToDate has current data wherever its bitmap is clear. Before the bitmap
    /// exchange, only the peer knows which blocks have changed. (Upstream reads such blocks locally.)
    pub fn is_bitmap_complete(&self) -> bool {
        self.is_bitmap_complete
    }

    /// Cancels a resync that waits for its handler or its sync UUID.
    pub fn cancel_start(&mut self) {
        self.handler = None;
        self.attempt = None;
    }

    /// Returns `next`, with an Inconsistent disk if the connection is lost between agreeing to a full resync
    /// and starting it. The next handshake would otherwise find equal UUIDs and skip the resync.
    pub fn resolve_aborted_full_sync(&mut self, next: State) -> State {
        self.is_invalidated &= !matches!(next.conn, C::Connected | C::SyncTarget | C::PausedSyncT);
        if self.is_invalidated && next.conn < C::Connected {
            self.is_invalidated = false;
            return State { disk: next.disk.min(D::Inconsistent), ..next };
        }
        self.is_invalidated |= next.conn == C::StartingSyncT;
        next
    }

    /// Records that this node, whose disk is in the state `disk`, becomes the target for newly added space.
    pub fn await_growth_resync(&mut self, disk: D) {
        self.lacks_only_new_space = disk == D::UpToDate;
    }

    /// Records that the source's sync UUID has replaced the current one.
    pub fn sync_uuid_adopted(&mut self) {
        self.lacks_only_new_space = false;
    }

    /// Returns `next`, with an UpToDate disk if the source has lost its own before the resync of added space has
    /// begun. The source still counts on this disk, and completes writes that no other has.
    pub fn resolve_aborted_growth(&self, next: State) -> State {
        if self.lacks_only_new_space && next.pdsk <= D::Failed {
            return State { conn: C::Connected, disk: D::UpToDate, ..next };
        }
        next
    }

    /// Requests a comparison of the UUIDs when the peer's next `P_STATE` arrives. This is needed when the peer
    /// was forced to Primary while both disks were Inconsistent.
    pub fn request_comparison(&mut self) {
        self.must_compare = true;
    }

    pub fn take_comparison_request(&mut self) -> bool {
        std::mem::take(&mut self.must_compare)
    }

    /// Whether the source's bitmap exchange waits for the application writes in flight.
    pub fn awaits_writes(&self, conn: C) -> bool {
        conn == C::WFBitMapS && self.bitmap_due == Some(BitmapDue::AfterWrites)
    }

    /// Records that no application write is in flight, so that the bitmap can be sent once the peer has
    /// confirmed `epoch`, the newest unconfirmed one. With `None` it can be sent at once.
    pub fn writes_drained(&mut self, epoch: Option<u32>) {
        self.bitmap_due = Some(epoch.map_or(BitmapDue::Now, BitmapDue::AfterEpoch));
    }

    /// Returns true, only once, when the sync source may write its bitmap and send it to the peer, because no
    /// write in flight can set another bit. `is_settled` tells whether an epoch no longer awaits the peer's
    /// confirmation.
    pub fn take_bitmap_ready(&mut self, conn: C, is_settled: impl FnOnce(u32) -> bool) -> bool {
        if conn != C::WFBitMapS {
            self.bitmap_due = None;
        }
        let is_ready = match self.bitmap_due {
            Some(BitmapDue::Now) => true,
            Some(BitmapDue::AfterEpoch(epoch)) => is_settled(epoch),
            Some(BitmapDue::AfterWrites) | None => false,
        };
        if is_ready {
            self.bitmap_due = None;
        }
        is_ready
    }

    /// Records `job` as the bitmap write that the start of the resync waits for. The completion of any
    /// earlier one is then ignored.
    pub fn await_bitmap_write(&mut self, job: Option<Tag>) {
        self.bitmap_job = job;
    }

    pub fn awaits_bitmap_write(&self, job: Tag) -> bool {
        self.bitmap_job == Some(job)
    }

    /// Merges one packet of the peer's bitmap into `bitmap`. Returns true if it was the last one.
    pub fn receive_bitmap(
        &mut self,
        bitmap: &mut Bitmap,
        packet: &Packet,
        agreed: &Agreed,
    ) -> Result<bool, Malformed> {
        self.bitmap_receiver.receive(bitmap, packet, agreed)
    }

    /// Keeps a sync UUID until the local bitmap of the full resync is durable.
    pub fn postpone_sync_uuid(&mut self, uuid: u64) {
        self.early_sync_uuid = Some(uuid);
    }

    pub fn take_postponed_sync_uuid(&mut self) -> Option<u64> {
        self.early_sync_uuid.take()
    }

    pub fn await_handler(&mut self, run: HandlerRun) {
        self.handler = Some(run);
    }

    pub fn awaits_handler(&self) -> bool {
        self.handler.is_some()
    }

    /// Records that the handler `run` has exited. Returns true if the start of the resync was waiting for it.
    pub fn handler_exited(&mut self, run: HandlerRun) -> bool {
        self.handler.take_if(|awaited| *awaited == run).is_some()
    }

    pub fn await_sync_uuid(&mut self, attempt: Tag) {
        self.attempt = Some(attempt);
    }

    /// Records that the sync UUID of the resync attempt `attempt` is durable. Returns true if that attempt is
    /// still the current one.
    pub fn sync_uuid_durable(&mut self, attempt: Tag) -> bool {
        self.attempt.take_if(|awaited| *awaited == attempt).is_some()
    }
}
