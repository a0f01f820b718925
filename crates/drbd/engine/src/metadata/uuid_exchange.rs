//! [`UuidExchange`]: what the two nodes have told each other about their data generations.

use drbd_format::names::DiskState as D;
use drbd_format::wire::Uuids;

use crate::metadata::generations::{Generations, UuidCompareInput, Verdict, compare, descends_from};
use crate::state::State;

/// The peer's UUIDs, and the figures that this node sent with its own.
///
/// Invariant: both nodes decide a resync from the same inputs, namely what was sent, not what has changed since.
#[derive(Debug, Default)]
pub struct UuidExchange {
    /// The UUIDs that the peer sent last on this connection (`p_uuid`).
    peer: Option<Uuids>,
    /// The UUIDs that the peer's UpToDate disk had last while this node had none. They outlast the connection.
    sole_disk: Option<Uuids>,
    /// A Primary has used that disk. A peer that is promoted starts a generation without sending its UUIDs.
    is_sole_disk_written: bool,
    /// The peer's UUIDs arrived after the local disk was attached.
    is_since_attach: bool,
    /// The out-of-sync block count last sent to the peer (`comm_bm_set`).
    bits_sent: u64,
    /// The current UUID that the target of the last resync had before it started, or 0.
    last_target: u64,
    /// The peer's disk has taken no data since that resync started, so the bitmap still marks all that a disk
    /// of the generation `last_target` lacks.
    is_target_untouched: bool,
}

impl UuidExchange {
    /// Discards the UUIDs of the previous connection.
    pub fn connection_opened(&mut self) {
        self.peer = None;
    }

    /// Records that the local disk was just attached, so any UUIDs received from the peer so far were sent
    /// before that attach.
    pub fn disk_attached(&mut self) {
        self.is_since_attach = false;
        self.is_target_untouched = false;
    }

    pub fn received(&mut self, uuids: Uuids) {
        self.peer = Some(uuids);
        self.is_since_attach = true;
    }

    /// Remembers how far the data has moved on without a local disk. Must follow each change of the state or of the
    /// peer's UUIDs.
    pub fn follow(&mut self, state: State) {
        if state.relies_on_peer_disk() {
            self.sole_disk = self.peer.or(self.sole_disk);
            self.is_sole_disk_written |= state.has_primary();
        } else if state.disk == D::UpToDate {
            self.sole_disk = None;
            self.is_sole_disk_written = false;
        }
    }

    /// Whether the peer has continued from the generation `current` while this node had no disk.
    pub fn is_superseded(&self, current: u64) -> bool {
        self.sole_disk.is_some_and(|peer| {
            descends_from(&peer, current) || self.is_sole_disk_written && peer.current & !1 == current & !1
        })
    }

    pub fn sent(&mut self, uuids: &Uuids) {
        self.bits_sent = uuids.dirty_bits;
    }

    /// Returns the peer's UUIDs, if it has sent them on this connection.
    pub fn peer(&self) -> Option<Uuids> {
        self.peer
    }

    /// Whether the peer has sent UUIDs since the local attach. Then its next state is a reply to the attach,
    /// not an older packet.
    pub fn has_reply_to_attach(&self) -> bool {
        self.is_since_attach
    }

    /// Returns the number of out-of-sync blocks that the peer knows of, for split-brain recovery.
    pub fn bits_sent(&self) -> u64 {
        self.bits_sent
    }

    /// Compares `own` with the peer's UUIDs, and corrects either set if a resync's start or end was not
    /// recorded on both nodes. Returns the verdict, the number of upstream's matching rule and the peer's
    /// corrected UUIDs, or `None` if the peer has sent no UUIDs.
    pub fn compare_with(
        &mut self,
        own: &mut Generations,
        input: UuidCompareInput,
    ) -> Option<(Verdict, u32, Uuids)> {
        let peer: &mut Uuids = self.peer.as_mut()?;
        let (verdict, rule) = compare(own, peer, input);
        Some((verdict, rule, *peer))
    }

    /// Records that the peer has switched to `uuids` without sending them, as it does after a resync.
    pub fn assume_peer_has(&mut self, uuids: Generations) {
        let Generations([current, bitmap, h0, h1]) = uuids;
        self.peer = self.peer.map(|peer| Uuids { current, bitmap, history: [h0, h1], ..peer });
    }

    /// Records that a resync to the peer starts. Returns the peer's current UUID, or 0 if it is unknown.
    pub fn begin_sync(&mut self) -> u64 {
        self.last_target = self.peer.map_or(0, |peer| peer.current);
        self.is_target_untouched = true;
        self.last_target
    }

    /// Records that the peer's disk has data that the bitmap does not mark, or no longer marks.
    pub fn peer_took_data(&mut self) {
        self.is_target_untouched = false;
    }

    /// Returns [`Self::last_target`] if the bitmap still marks all that a disk of that generation lacks.
    pub fn untouched_target(&self) -> Option<u64> {
        self.is_target_untouched.then_some(self.last_target)
    }

    /// Returns the current UUID that the target of the last resync had before it started, or 0.
    pub fn last_target(&self) -> u64 {
        self.last_target
    }
}
