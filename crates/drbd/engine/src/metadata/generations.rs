//! Data generation UUIDs, and the comparison that decides which node has the newer data.
//!
//! The lowest bit of a UUID records the Primary role and is ignored in comparisons.
//!
//! Upstream: `drbd_uuid_compare` (drbd_receiver.c), `drbd_uuid_*` (drbd_main.c).

use drbd_format::names::Role;
use drbd_format::wire::{Features, UuidFlags, Uuids};

/// The current UUID of freshly created metadata (`UUID_JUST_CREATED`).
pub const JUST_CREATED: u64 = 4;

/// Added to the bitmap UUID when a resync starts (`UUID_NEW_BM_OFFSET`).
pub const NEW_BITMAP_OFFSET: u64 = 0x0001_0000_0000_0000;

/// A disk's four generation UUIDs: current, bitmap, and two history entries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Generations(pub [u64; 4]);

/// The index of the current UUID in [`Generations`].
const CURRENT: usize = 0;

const BITMAP: usize = 1;

const HISTORY: [usize; 2] = [2, 3];

/// Returns a synthetic predecessor for the random sync UUID of a source that had no bitmap UUID. With it in
/// the history, [`Generations::counts_from_resync`] recognizes the sync UUID.
fn ancestor(sync_uuid: u64) -> u64 {
    (sync_uuid & !1).wrapping_sub(NEW_BITMAP_OFFSET)
}

impl Generations {
    pub fn current(&self) -> u64 {
        self.0[CURRENT]
    }

    /// Returns the UUID of the generation that the bitmap tracks changes against, or 0.
    pub fn bitmap(&self) -> u64 {
        self.0[BITMAP]
    }

    /// Sets the current UUID, with the lowest bit set if `role` is Primary.
    pub fn set_current(&mut self, value: u64, role: Role) {
        self.0[CURRENT] = (value & !1) | u64::from(role == Role::Primary);
    }

    /// Starts a new generation. The previous current UUID becomes the bitmap UUID.
    pub fn rotate(&mut self, random: u64, role: Role) {
        self.0[BITMAP] = self.0[CURRENT];
        self.set_current(random, role);
    }

    /// Whether the bitmap UUID is the sync UUID of a resync from this node. The target may have finished that
    /// resync unnoticed and adopted this node's current UUID.
    ///
    /// A sync UUID has the lowest bit of its predecessor, until [`Self::rotate_during_resync`] flips that.
    pub fn counts_from_resync(&self) -> bool {
        let bitmap = self.0[BITMAP];
        let history = self.0[HISTORY[0]];
        bitmap & !1 != 0
            && (history & !1 == JUST_CREATED || history.wrapping_add(NEW_BITMAP_OFFSET) == bitmap)
    }

    /// Whether a node that continues without its peer must start a new generation. It need not if it has
    /// already done so since the last resync.
    pub fn needs_new_generation(&self) -> bool {
        self.0[BITMAP] == 0 || self.counts_from_resync()
    }

    /// Whether a resync to a disk with the current UUID `target` replaces another disk, which has left with this
    /// node's current UUID.
    pub fn is_shared_with_replaced_disk(&self, target: u64) -> bool {
        let is_older = HISTORY.iter().any(|&index| self.0[index] & !1 == target & !1);
        self.0[BITMAP] == 0 && (target & !1 == JUST_CREATED || is_older)
    }

    /// Starts a new generation on a sync source that has lost its target. The bitmap UUID stays, and the
    /// previous current UUID moves to the history, so that a target that adopted it is recognized as older.
    /// (Upstream keeps the current UUID, and misses the split brain if a finished target also continues.)
    ///
    /// `target` is the target's last known current UUID, or 0. It stays in the history; otherwise a target
    /// that never started the resync would look like one side of a split brain.
    pub fn rotate_during_resync(&mut self, random: u64, role: Role, target: u64) {
        let [current, bitmap, predecessor, oldest] = self.0;
        self.0 = if target != 0 && oldest & !1 == target & !1 {
            [current, bitmap, current, oldest]
        } else if predecessor & !1 == JUST_CREATED {
            [current, bitmap, current, predecessor]
        } else {
            // Only in this place does the predecessor spare a target that missed the sync UUID a full resync
            // (rules 51 and 71).
            [current, bitmap, predecessor ^ 1, current]
        };
        self.set_current(random, role);
    }

    /// Moves the bitmap UUID into the history.
    pub fn retire_bitmap_uuid(&mut self) {
        if self.0[BITMAP] != 0 {
            self.0[3] = self.0[2];
            self.0[2] = self.0[BITMAP];
            self.0[BITMAP] = 0;
        }
    }

    /// Generates the sync UUID for a resync from this node, and makes it the bitmap UUID
    /// (`drbd_gen_and_send_sync_uuid`). If the target's current UUID is among the older UUIDs, it stays in
    /// the history.
    pub fn begin_sync(&mut self, random: u64, target: u64) -> u64 {
        let is_targets = |&v: &u64| v & !1 == target & !1 && v & !1 > JUST_CREATED;
        let known = self.0[BITMAP..].iter().copied().find(is_targets);
        let uuid = match self.0[BITMAP] {
            0 | JUST_CREATED => random & !1,
            bitmap => bitmap.wrapping_add(NEW_BITMAP_OFFSET),
        };
        if self.0[BITMAP] == 0 {
            self.0[BITMAP] = ancestor(uuid);
        }
        self.retire_bitmap_uuid();
        if let Some(known) = known.filter(|known| !self.0[HISTORY[0]..].contains(known)) {
            self.0[HISTORY[1]] = known;
        }
        self.0[BITMAP] = uuid;
        uuid
    }

    /// Adopts the source's UUIDs on a sync target that has finished its resync.
    pub fn adopt(&mut self, peer: &Uuids, role: Role) {
        // The sync UUID, which is the current one so far, enters the history ahead of the source's older
        // UUIDs.
        let sync_uuid = self.0[CURRENT];
        let bitmap = if peer.bitmap == 0 { ancestor(sync_uuid) } else { peer.bitmap };
        self.0 = [sync_uuid, bitmap, peer.history[0], peer.history[1]];
        self.retire_bitmap_uuid();
        self.0[BITMAP] = sync_uuid;
        self.retire_bitmap_uuid();
        self.set_current(peer.current, role);
    }
}

/// Whether the peer's data is a later generation of the data with the current UUID `current`.
pub fn descends_from(peer: &Uuids, current: u64) -> bool {
    let is_it = |uuid: u64| uuid & !1 == current & !1;
    !is_it(peer.current) && [peer.bitmap, peer.history[0], peer.history[1]].into_iter().any(is_it)
}

/// The result of comparing both nodes' UUIDs: the direction and extent of the resync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// No resync is needed.
    InSync,
    /// This node is the source of a bitmap-based resync.
    Source,
    /// This node is the source of a full resync.
    SourceFull,
    /// This node is the target of a bitmap-based resync.
    Target,
    /// This node is the target of a full resync.
    TargetFull,
    /// Both nodes have changed their data since they were last connected. The `after-sb` policies may resolve
    /// this.
    SplitBrain,
    /// A split brain whose common ancestor appears only in the histories. The policies apply only with
    /// `always-asbp`.
    SplitBrainDistant,
    /// The two disks share no UUID.
    Unrelated,
    /// The UUID comparison cannot choose a sync source, because the applicable rule needs a newer protocol
    /// version or a feature that was not negotiated.
    NeedsNewerPeer {
        /// The oldest protocol version with which the UUID comparison could decide.
        protocol: u32,
        /// The feature flags that the UUID comparison needs in order to decide, or 0.
        features: u32,
    },
}

const NEEDS_91: Verdict = Verdict::NeedsNewerPeer { protocol: 91, features: 0 };

const NEEDS_WRITE_SAME: Verdict = Verdict::NeedsNewerPeer { protocol: 101, features: Features::WSAME };

/// The inputs to the UUID comparison other than the UUIDs.
#[derive(Clone, Copy, Debug)]
pub struct UuidCompareInput {
    /// The negotiated protocol version.
    pub protocol: u32,
    /// The negotiated feature flags.
    pub features: u32,
    pub role: Role,
    pub peer_role: Role,
    /// This node crashed while it was Primary.
    pub crashed_primary: bool,
    /// This node breaks ties, because it accepted the meta socket (`RESOLVE_CONFLICTS`).
    pub resolves_conflicts: bool,
    /// The current UUID that the target of this node's last resync had before it, if the bitmap is known to
    /// still mark all that a disk of that generation lacks.
    pub untouched_target: Option<u64>,
}

impl UuidCompareInput {
    /// Whether the bitmap is complete for the peer's disk, although a resync has replaced its UUID.
    fn is_untouched(&self, peer: &Uuids) -> bool {
        self.untouched_target.is_some_and(|target| target & !1 == peer.current & !1)
    }
}

/// Compares the local UUIDs with the peer's. Returns the verdict and, for the log, the number of upstream's
/// matching rule. Corrects either set if a resync's start or end was not recorded on both nodes.
pub fn compare(own: &mut Generations, peer: &mut Uuids, input: UuidCompareInput) -> (Verdict, u32) {
    let id = |v: u64| v & !1;
    let self_current = id(own.0[CURRENT]);
    let peer_current = id(peer.current);
    if self_current == JUST_CREATED && peer_current == JUST_CREATED {
        return (Verdict::InSync, 10);
    }
    if (self_current == JUST_CREATED || self_current == 0) && peer_current != JUST_CREATED {
        return (Verdict::TargetFull, 20);
    }
    if self_current != JUST_CREATED && (peer_current == JUST_CREATED || peer_current == 0) {
        return (Verdict::SourceFull, 30);
    }
    if self_current == peer_current {
        return compare_equal(own, peer, input);
    }
    if self_current == id(peer.bitmap) {
        return (Verdict::Target, 50);
    }
    let peer_h = [id(peer.history[0]), id(peer.history[1])];
    if self_current == peer_h[0] {
        let last_sync_uuid_lost = if input.protocol < 96 {
            id(own.0[HISTORY[0]]) == peer_h[1]
        } else {
            peer_h[0].wrapping_add(NEW_BITMAP_OFFSET) == id(peer.bitmap)
        };
        if last_sync_uuid_lost {
            if input.protocol < 91 {
                return (NEEDS_91, 51);
            }
            peer.bitmap = peer.history[0];
            peer.history[0] = peer.history[1];
            return (Verdict::Target, 51);
        }
    }
    if peer_h.contains(&self_current) {
        return (Verdict::TargetFull, 60);
    }
    if id(own.0[BITMAP]) == peer_current {
        return (Verdict::Source, 70);
    }
    let self_h = HISTORY.map(|i| id(own.0[i]));
    if self_h[0] == peer_current {
        let last_sync_uuid_lost = if input.protocol < 96 {
            self_h[1] == peer_h[0]
        } else {
            self_h[0].wrapping_add(NEW_BITMAP_OFFSET) == id(own.0[BITMAP])
        };
        // The UUIDs look the same if the resync went to another disk, and has cleared bits that this one needs.
        // (Upstream trusts the bitmap regardless.)
        if last_sync_uuid_lost && input.is_untouched(peer) {
            if input.protocol < 91 {
                return (NEEDS_91, 71);
            }
            own.0[BITMAP] = own.0[HISTORY[0]];
            own.0[HISTORY[0]] = own.0[HISTORY[1]];
            return (Verdict::Source, 71);
        }
    }
    if self_h.contains(&peer_current) {
        return (Verdict::SourceFull, 80);
    }
    if id(own.0[BITMAP]) == id(peer.bitmap) && id(own.0[BITMAP]) != 0 {
        return (Verdict::SplitBrain, 90);
    }
    if self_h.iter().any(|h| peer_h.contains(h)) || share_a_lineage(own, peer) {
        return (Verdict::SplitBrainDistant, 100);
    }
    (Verdict::Unrelated, 100)
}

/// Whether a local UUID and one of the peer's descend from the same generation.
///
/// Each resync attempt adds [`NEW_BITMAP_OFFSET`] to the bitmap UUID and can push the common UUID out of the
/// histories, but the low 48 bits stay the same. A sync target has such a derived UUID as its current one,
/// and a source that crashed may have lost it. (Upstream checks only for equal history entries and reports
/// unrelated data, which even an administrator cannot resolve.)
pub fn share_a_lineage(own: &Generations, peer: &Uuids) -> bool {
    let lineage = |v: u64| v & (NEW_BITMAP_OFFSET - 1) & !1;
    let theirs = [peer.current, peer.bitmap, peer.history[0], peer.history[1]].map(lineage);
    own.0.iter().map(|&v| lineage(v)).any(|l| l > JUST_CREATED && theirs.contains(&l))
}

/// Decides the case in which both current UUIDs are equal.
fn compare_equal(own: &mut Generations, peer: &mut Uuids, input: UuidCompareInput) -> (Verdict, u32) {
    let id = |v: u64| v & !1;
    if peer.bitmap == 0 && own.0[BITMAP] != 0 {
        if input.protocol < 91 {
            return (NEEDS_91, 34);
        }
        // This node was the source and missed the end of the resync. Only the bitmap records what was written
        // since, so its UUID stays until the next resync starts. (Upstream drops it here, and considers the
        // disks in sync if that resync never happens.)
        let was_target = id(own.0[BITMAP]) == id(peer.history[0]);
        let missed = was_target && id(own.0[2]) == id(peer.history[1]);
        // A disk that has never had the sync UUID is not the one for which that resync has cleared bits.
        let verdict =
            if was_target || input.is_untouched(peer) { Verdict::Source } else { Verdict::SourceFull };
        return (verdict, if missed { 34 } else { 36 });
    }
    if own.0[BITMAP] == 0 && peer.bitmap != 0 {
        if input.protocol < 91 {
            return (NEEDS_91, 35);
        }
        let missed = id(own.0[2]) == id(peer.bitmap) && id(own.0[3]) == id(peer.history[0]);
        if missed {
            peer.history = [peer.bitmap, peer.history[0]];
            peer.bitmap = 0;
        }
        return (Verdict::Target, if missed { 35 } else { 37 });
    }
    let peer_crashed = peer.flags.0 & UuidFlags::CRASHED_PRIMARY != 0;
    if !input.crashed_primary && !peer_crashed {
        return (Verdict::InSync, 40);
    }
    match (input.role == Role::Primary, input.peer_role == Role::Primary) {
        (false, false) => {}
        _ if input.features & Features::WSAME == 0 => return (NEEDS_WRITE_SAME, 41),
        (true, true) => return (Verdict::SplitBrainDistant, 41),
        (true, false) => return (Verdict::Source, 41),
        (false, true) => return (Verdict::Target, 41),
    }
    let verdict = match (input.crashed_primary, peer_crashed) {
        (true, true) if input.resolves_conflicts => Verdict::Target,
        (true, _) => Verdict::Source,
        (false, _) => Verdict::Target,
    };
    (verdict, 40)
}

#[cfg(test)]
mod tests {
    use super::*;

    const INPUT: UuidCompareInput = UuidCompareInput {
        protocol: 101,
        features: 0,
        role: Role::Secondary,
        peer_role: Role::Secondary,
        crashed_primary: false,
        resolves_conflicts: false,
        untouched_target: None,
    };

    fn as_packet(g: Generations) -> Uuids {
        let [current, bitmap, h0, h1] = g.0;
        Uuids { current, bitmap, history: [h0, h1], dirty_bits: 0, flags: UuidFlags(0) }
    }

    /// Returns the verdicts that the two nodes reach.
    fn verdicts(a: Generations, b: Generations) -> (Verdict, Verdict) {
        let mut own_a = a;
        let mut own_b = b;
        (compare(&mut own_a, &mut as_packet(b), INPUT).0, compare(&mut own_b, &mut as_packet(a), INPUT).0)
    }

    /// Plays through a resync. Returns three sets of UUIDs: the source's after the start, the target's after
    /// the start, and the target's at the end.
    fn resync(before: Generations, target: Generations) -> (Generations, Generations, Generations) {
        let mut source = before;
        let uuid = source.begin_sync(0xaaaa_0000_0000_0000, target.current());
        let mut begun = target;
        begun.set_current(uuid, Role::Secondary);
        begun.0[BITMAP] = 0;
        let mut finished = begun;
        finished.adopt(&as_packet(before), Role::Secondary);
        (source, begun, finished)
    }

    /// Returns the UUIDs of a source and a target before a resync, for three cases: a source without a bitmap
    /// UUID, one that wrote while disconnected, and one with a new peer.
    fn initial_states() -> [(Generations, Generations); 3] {
        let own = 0x1111_0000_0000_0000;
        let common = 0x2222_0000_0000_0000;
        let old = 0x3333_0000_0000_0000;
        [
            (Generations([common, 0, old, 0]), Generations([common, 0, old, 0])),
            (Generations([own, common, old, 0]), Generations([common, 0, old, 0])),
            (Generations([own, JUST_CREATED, 0, 0]), Generations([JUST_CREATED, 0, 0, 0])),
        ]
    }

    #[test]
    fn a_source_that_goes_on_alone_is_not_taken_for_its_finished_target() {
        for (source, target) in initial_states() {
            let (mut source, begun, finished) = resync(source, target);
            assert!(source.counts_from_resync(), "{source:x?}");
            let together = source;
            source.rotate_during_resync(0xbbbb_0000_0000_0000, Role::Primary, target.current());
            assert!(!source.counts_from_resync(), "once is enough: {source:x?}");
            assert_eq!(verdicts(source, begun), (Verdict::Source, Verdict::Target), "still inconsistent");
            assert_eq!(verdicts(source, finished), (Verdict::SourceFull, Verdict::TargetFull), "finished");
            let mut promoted = finished;
            promoted.rotate(0xcccc_0000_0000_0000, Role::Primary);
            let split = |v| matches!(v, Verdict::SplitBrain | Verdict::SplitBrainDistant);
            let (a, b) = verdicts(source, promoted);
            assert!(split(a) && split(b), "finished and promoted: {a:?} {b:?}");
            assert_eq!(
                verdicts(together, promoted),
                (Verdict::Target, Verdict::Source),
                "the source did nothing"
            );
        }
    }

    #[test]
    fn a_target_that_never_started_stays_in_the_history() {
        let common = 0x2222_0000_0000_1110;
        let old = 0x3333_0000_0000_2220;
        let target = Generations([common, 0, old, JUST_CREATED]);
        let mut source = Generations([0x1111_0000_0000_4440, 0x5555_0000_0000_3330, common, old]);
        for round in 1..5_u64 {
            source.begin_sync(0, target.current());
            source.rotate_during_resync(round << 56 | 0x6666_0000_0000, Role::Primary, target.current());
            assert_eq!(verdicts(source, target), (Verdict::SourceFull, Verdict::TargetFull), "after {round}");
        }
    }

    #[test]
    fn a_target_that_missed_the_sync_uuid_needs_no_full_resync() {
        let common = 0x2222_0000_0000_1110;
        let old = 0x3333_0000_0000_2220;
        let target = Generations([common, 0, old, JUST_CREATED]);
        // A source that has crashed does not know the target's UUID.
        for (role_bit, known) in [(0, common), (1, common), (0, 0), (1, 0)] {
            let mut source = Generations([0x1111_0000_0000_4440, common | role_bit, old, JUST_CREATED]);
            for round in 1..5_u64 {
                source.begin_sync(0, target.current());
                assert!(source.needs_new_generation(), "{source:x?}");
                source.rotate_during_resync(round << 56 | 0x6666_0000_0000, Role::Primary, known);
                assert!(!source.needs_new_generation(), "{source:x?}");
                let in_doubt = (Verdict::SourceFull, Verdict::Target);
                assert_eq!(verdicts(source, target), in_doubt, "after {round}");
                let input = UuidCompareInput { untouched_target: Some(common), ..INPUT };
                assert_eq!(compare(&mut source, &mut as_packet(target), input), (Verdict::Source, 71));
            }
        }
    }

    #[test]
    fn the_bitmap_of_a_resync_to_a_new_disk_does_not_apply_to_the_old_one() {
        let input = UuidCompareInput { untouched_target: Some(JUST_CREATED), ..INPUT };
        for (source, old) in &initial_states()[..2] {
            let (mut source, ..) = resync(*source, Generations([JUST_CREATED, 0, 0, 0]));
            assert_eq!(compare(&mut source, &mut as_packet(*old), input).0, Verdict::SourceFull);
        }
    }

    #[test]
    fn a_split_brain_is_still_detected_after_aborted_resyncs() {
        let common = 0x2222_0000_0000_1110;
        let old = 0x3333_0000_0000_2220;
        let mut winner = Generations([0x1111_0000_0000_4440, common, old, JUST_CREATED]);
        let loser = Generations([0x4444_0000_0000_5550, common, old, JUST_CREATED]);
        assert_eq!(verdicts(winner, loser), (Verdict::SplitBrain, Verdict::SplitBrain));
        for round in 1..4_u64 {
            // The split-brain victim discards its data but disconnects before the resync starts. The survivor
            // continues alone.
            winner.begin_sync(0, loser.current());
            winner.rotate_during_resync(round << 56 | 0x6666_0000_0000, Role::Primary, loser.current());
            let distant = (Verdict::SplitBrainDistant, Verdict::SplitBrainDistant);
            assert_eq!(verdicts(winner, loser), distant, "after {round}: {winner:x?}");
        }
        // A source that crashed has no record of the resync's start.
        let source = Generations([0x1111_0000_0000_4440, common, old, JUST_CREATED]);
        let (_, begun, _) = resync(source, Generations([0x5555_0000_0000_0000, 0, old, 0]));
        assert_eq!(verdicts(source, begun).0, Verdict::SplitBrainDistant, "one is inconsistent: a full sync");
        let stranger = Generations([0x7777_0000_0000_7770, 0x8888_0000_0000_8880, 0, JUST_CREATED]);
        let fresh = Generations([0x9999_0000_0000_9990, 0xaaaa_0000_0000_aaa0, 0xbbbb_0000_0000_bbb0, 0x10]);
        assert_eq!(verdicts(stranger, fresh), (Verdict::Unrelated, Verdict::Unrelated));
    }

    #[test]
    fn both_nodes_detect_a_missed_end_of_resync() {
        for (source, target) in initial_states() {
            let (mut source, _, finished) = resync(source, target);
            for attempt in ["first", "after one that came to nothing"] {
                let found = compare(&mut source, &mut as_packet(finished), INPUT);
                assert_eq!(found, (Verdict::Source, 34), "{attempt}");
                let found = compare(&mut finished.clone(), &mut as_packet(source), INPUT);
                assert_eq!(found, (Verdict::Target, 35), "{attempt}");
            }
        }
    }
}
