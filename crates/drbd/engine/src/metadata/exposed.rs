//! [`ExposedData`]: the data generation that applications on this node have seen.

/// Whether two UUIDs name the same generation. The lowest bit only records the Primary role.
fn is_same_generation(a: u64, b: u64) -> bool {
    a & !1 == b & !1
}

/// The data generation that applications on this node have seen. It is kept when the disk is detached.
///
/// Invariant: a Primary accepts a disk or a peer only if that holds everything that applications have seen.
#[derive(Debug, Default)]
pub struct ExposedData {
    /// The UUID of the data that applications saw last, or 0 (`ed_uuid`).
    uuid: u64,
    /// This diskless node or a Primary peer writes to the peer's disk, and the peer has not sent its new UUID
    /// yet. A local disk would lack those writes even if it had the UUID that applications have seen.
    is_overtaken: bool,
    /// Set if the local disk failed while a new current UUID was being written: the new UUID, and the
    /// previous one, under which applications last saw the data. If the disk returns with the new UUID, it is
    /// still accepted as current, unless applications have seen another UUID or the peer has taken writes
    /// since.
    unexposed: Option<(u64, u64)>,
    /// The peer's disk was lost while I/O is suspended. A new UUID is generated if I/O resumes without the
    /// peer (`NEW_CUR_UUID`).
    is_new_uuid_due: bool,
}

impl ExposedData {
    pub fn uuid(&self) -> u64 {
        self.uuid
    }

    /// Whether applications have seen a generation other than `current`.
    pub fn differs_from(&self, current: u64) -> bool {
        self.uuid != 0 && !is_same_generation(self.uuid, current)
    }

    /// Whether a local disk with the current UUID `current` holds all data that applications have seen.
    pub fn is_covered_by(&self, current: u64) -> bool {
        let is_unexposed = self.unexposed.is_some_and(|(new, previous)| {
            is_same_generation(new, current) && is_same_generation(previous, self.uuid)
        });
        !self.is_overtaken && (!self.differs_from(current) || is_unexposed)
    }

    /// Records `current`, the UUID of a local disk that has become Consistent or better, as that of the data
    /// that applications see.
    pub fn disk_became_consistent(&mut self, current: u64) {
        self.uuid = current;
        self.is_overtaken = false;
    }

    /// Records `current` as the UUID of the data that applications see. This cancels a new UUID that was
    /// postponed, because after a second rotation the bitmap UUID would no longer match the peer's data.
    pub fn new_generation(&mut self, current: u64) {
        self.uuid = current;
        self.is_new_uuid_due = false;
    }

    /// Returns to `fallback` as the UUID of the data that applications have seen, because the disk failed
    /// before its new UUID `lost` was durable. Applications never saw that generation, so a peer with the
    /// previous one may serve them.
    pub fn roll_back(&mut self, lost: u64, fallback: u64) {
        self.uuid = fallback;
        self.unexposed = Some((lost, fallback));
    }

    /// Records the peer's current UUID as that of the data that applications see, when a Primary loses its
    /// disk. The peer may have generated a new UUID when it agreed to the detach, and sent it while the local
    /// disk was still attached.
    pub fn switch_to_peer(&mut self, peer_current: u64) {
        self.uuid = peer_current;
    }

    /// Records that this diskless node now does its I/O on the peer's disk. If the local disk failed while a
    /// new current UUID was being written, it is no longer accepted as current when it returns with that
    /// UUID.
    pub fn peer_serves_io(&mut self) {
        self.unexposed = None;
    }

    /// Records that only the peer's disk gets a write that applications see.
    pub fn mark_overtaken(&mut self) {
        self.is_overtaken = true;
    }

    /// On a diskless Primary, records the UUID that the peer has generated for this node's writes as that of
    /// the data that applications see.
    pub fn follow_peer(&mut self, peer_current: u64) {
        self.is_overtaken &= is_same_generation(self.uuid, peer_current);
        self.uuid = peer_current;
    }

    /// Postpones a new UUID until suspended I/O resumes.
    pub fn postpone_new_uuid(&mut self) {
        self.is_new_uuid_due = true;
    }

    pub fn is_new_uuid_postponed(&self) -> bool {
        self.is_new_uuid_due
    }

    /// Drops the postponed new UUID, and returns whether there was one.
    pub fn take_postponed_uuid(&mut self) -> bool {
        std::mem::take(&mut self.is_new_uuid_due)
    }
}
