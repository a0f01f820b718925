//! Automatic split-brain recovery: the `after-sb-*` policies choose the node whose changes are discarded.
//!
//! Each node decides on its own from facts that both know, and the two must reach opposite results.
//!
//! Upstream: `drbd_asb_recover_0p`, `_1p`, `_2p`, `convert_after_sb` (drbd_receiver.c).

use drbd_api::admin::NetOptions;
use drbd_format::names::Role;

use crate::metadata::generations::Verdict;

/// The wire values of `enum drbd_after_sb_p`. 0 is `disconnect`.
pub mod policy {
    /// Discard the changes of the node that became Primary later.
    pub const DISCARD_YOUNGER_PRIMARY: u32 = 1;
    /// Discard the changes of the node that became Primary first.
    pub const DISCARD_OLDER_PRIMARY: u32 = 2;
    /// If one node has no changes, that node becomes the sync target.
    pub const DISCARD_ZERO_CHANGES: u32 = 3;
    /// Discard the changes of the node that changed fewer blocks.
    pub const DISCARD_LEAST_CHANGES: u32 = 4;
    /// Discard this node's changes.
    pub const DISCARD_LOCAL: u32 = 5;
    /// Discard the peer's changes.
    pub const DISCARD_REMOTE: u32 = 6;
    /// Follow `after-sb-0pri` if it discards the Secondary's changes, and otherwise disconnect.
    pub const CONSENSUS: u32 = 7;
    pub const DISCARD_SECONDARY: u32 = 8;
    /// Follow `after-sb-0pri`. If that chooses a Primary, run its `pri-lost-after-sb` handler.
    pub const CALL_HELPER: u32 = 9;
    /// Follow `after-sb-0pri`, even if that overwrites a Primary's data.
    pub const VIOLENTLY: u32 = 10;
}

/// Converts the peer's policy to the local point of view, by swapping `discard-local` and `discard-remote`.
pub fn convert_peer_policy(theirs: u32) -> u32 {
    match theirs {
        policy::DISCARD_LOCAL => policy::DISCARD_REMOTE,
        policy::DISCARD_REMOTE => policy::DISCARD_LOCAL,
        other => other,
    }
}

/// Whether any `after-sb` option is other than `disconnect`.
pub fn has_policy(options: &NetOptions) -> bool {
    [options.after_sb_0pri, options.after_sb_1pri, options.after_sb_2pri] != [0; 3]
}

/// The inputs to the recovery policies. Both nodes know the same values.
#[derive(Clone, Copy, Debug)]
pub struct SplitBrainInput {
    pub role: Role,
    pub peer_role: Role,
    /// The local bitmap UUID. Its lowest bit is set if this node was Primary when the connection was lost.
    pub bitmap: u64,
    /// The bitmap UUID that the peer reported in the handshake. Its lowest bit is set if the peer was Primary
    /// when the connection was lost.
    pub peer_bitmap: u64,
    /// The number of locally changed blocks, as reported to the peer.
    pub changes: u64,
    /// The number of changed blocks that the peer reported.
    pub peer_changes: u64,
    /// DRBD's `RESOLVE_CONFLICTS` flag, which is set on exactly one of the two nodes and so can break a tie
    /// between them.
    pub resolves_conflicts: bool,
}

/// Applies the configured policy. Returns `Source` or `Target`, or `SplitBrain` if the policy does not
/// decide.
pub fn recover(options: &NetOptions, sides: SplitBrainInput) -> Verdict {
    let is_primary = sides.role == Role::Primary;
    let without = || without_primaries(options.after_sb_0pri, sides);
    match (is_primary, sides.peer_role == Role::Primary) {
        (false, false) => without(),
        (true, true) => match options.after_sb_2pri {
            policy::VIOLENTLY => without(),
            policy::CALL_HELPER => unless_primary_is_victim(without(), is_primary),
            _ => Verdict::SplitBrain,
        },
        _ => match (options.after_sb_1pri, without()) {
            (policy::CONSENSUS, Verdict::Target) if !is_primary => Verdict::Target,
            (policy::CONSENSUS, Verdict::Source) if is_primary => Verdict::Source,
            (policy::VIOLENTLY, verdict) => verdict,
            (policy::DISCARD_SECONDARY, _) if is_primary => Verdict::Source,
            (policy::DISCARD_SECONDARY, _) => Verdict::Target,
            (policy::CALL_HELPER, verdict) => unless_primary_is_victim(verdict, is_primary),
            _ => Verdict::SplitBrain,
        },
    }
}

/// Whether this node is Primary and the `call-pri-lost-after-sb` policy chooses it as the victim.
pub fn is_primary_victim(options: &NetOptions, sides: SplitBrainInput) -> bool {
    let chosen = match sides.peer_role {
        Role::Primary => options.after_sb_2pri,
        _ => options.after_sb_1pri,
    };
    sides.role == Role::Primary
        && chosen == policy::CALL_HELPER
        && without_primaries(options.after_sb_0pri, sides) == Verdict::Target
}

/// Leaves the split brain unresolved if the victim is Primary. It cannot be demoted here, because its device
/// is open for as long as it is Primary. (Upstream tries to demote, and runs `pri-lost-after-sb` if the
/// device is open.)
fn unless_primary_is_victim(verdict: Verdict, is_primary: bool) -> Verdict {
    if is_primary && verdict == Verdict::Target { Verdict::SplitBrain } else { verdict }
}

fn without_primaries(which: u32, sides: SplitBrainInput) -> Verdict {
    let arbitrary = if sides.resolves_conflicts { Verdict::Target } else { Verdict::Source };
    let ours = sides.changes;
    let theirs = sides.peer_changes;
    let by_age = match (sides.bitmap & 1, sides.peer_bitmap & 1) {
        (0, 1) => Some(Verdict::Target),
        (1, 0) => Some(Verdict::Source),
        _ => None,
    };
    let by_nothing_changed = match (ours, theirs) {
        (0, 0) => Some(arbitrary),
        (_, 0) => Some(Verdict::Source),
        (0, _) => Some(Verdict::Target),
        _ => None,
    };
    let by_changes = match ours.cmp(&theirs) {
        std::cmp::Ordering::Less => Verdict::Target,
        std::cmp::Ordering::Greater => Verdict::Source,
        std::cmp::Ordering::Equal => arbitrary,
    };
    match which {
        policy::DISCARD_YOUNGER_PRIMARY => by_age.or(by_nothing_changed).unwrap_or(by_changes),
        policy::DISCARD_OLDER_PRIMARY => by_age.map(opposite).or(by_nothing_changed).unwrap_or(by_changes),
        policy::DISCARD_ZERO_CHANGES => by_nothing_changed.unwrap_or(Verdict::SplitBrain),
        policy::DISCARD_LEAST_CHANGES => by_changes,
        policy::DISCARD_LOCAL => Verdict::Target,
        policy::DISCARD_REMOTE => Verdict::Source,
        _ => Verdict::SplitBrain,
    }
}

fn opposite(verdict: Verdict) -> Verdict {
    match verdict {
        Verdict::Target => Verdict::Source,
        Verdict::Source => Verdict::Target,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICIES: std::ops::RangeInclusive<u32> = 0..=policy::VIOLENTLY;

    fn mirrored(sides: SplitBrainInput) -> SplitBrainInput {
        SplitBrainInput {
            role: sides.peer_role,
            peer_role: sides.role,
            bitmap: sides.peer_bitmap,
            peer_bitmap: sides.bitmap,
            changes: sides.peer_changes,
            peer_changes: sides.changes,
            resolves_conflicts: !sides.resolves_conflicts,
        }
    }

    fn all_sides() -> Vec<SplitBrainInput> {
        let mut all = Vec::new();
        for case in 0..2 * 2 * 2 * 2 * 3 * 3 * 2 {
            let pick = |div: u64, of: u64| case / div % of;
            let role = |n: u64| if n == 0 { Role::Secondary } else { Role::Primary };
            all.push(SplitBrainInput {
                role: role(pick(1, 2)),
                peer_role: role(pick(2, 2)),
                bitmap: 0x10 | pick(4, 2),
                peer_bitmap: 0x10 | pick(8, 2),
                changes: pick(16, 3) * 7,
                peer_changes: pick(48, 3) * 7,
                resolves_conflicts: pick(144, 2) == 1,
            });
        }
        all
    }

    #[test]
    fn both_come_to_opposite_results() {
        for after_sb_0pri in POLICIES {
            for policy in POLICIES {
                let options = NetOptions {
                    after_sb_0pri,
                    after_sb_1pri: policy,
                    after_sb_2pri: policy,
                    ..NetOptions::default()
                };
                let theirs =
                    NetOptions { after_sb_0pri: convert_peer_policy(after_sb_0pri), ..options.clone() };
                for sides in all_sides() {
                    let ours = recover(&options, sides);
                    let peers = recover(&theirs, mirrored(sides));
                    // If only one node finds no resolution, it drops the connection and no data changes.
                    let agree = peers == opposite(ours)
                        || ours == Verdict::SplitBrain
                        || peers == Verdict::SplitBrain;
                    assert!(agree, "{ours:?} and {peers:?} by {after_sb_0pri}, {policy} of {sides:?}");
                }
            }
        }
    }

    /// The recovery policies must decide as two kernel nodes did in the packet captures 05c and 05d.
    #[test]
    fn the_captured_scenarios_end_as_captured() {
        let secondary = SplitBrainInput {
            role: Role::Secondary,
            peer_role: Role::Secondary,
            bitmap: 0x11,
            peer_bitmap: 0x10,
            changes: 0,
            peer_changes: 3,
            resolves_conflicts: true,
        };
        let zero = NetOptions { after_sb_0pri: policy::DISCARD_ZERO_CHANGES, ..NetOptions::default() };
        assert_eq!(recover(&zero, secondary), Verdict::Target);
        assert_eq!(recover(&zero, SplitBrainInput { changes: 1, ..secondary }), Verdict::SplitBrain);
        let discard = NetOptions { after_sb_1pri: policy::DISCARD_SECONDARY, ..NetOptions::default() };
        let peer_role = Role::Primary;
        assert_eq!(
            recover(&discard, SplitBrainInput { peer_role, changes: 9, ..secondary }),
            Verdict::Target
        );
        assert_eq!(recover(&discard, secondary), Verdict::SplitBrain);
    }

    #[test]
    fn the_node_that_was_primary_first_is_the_older_one() {
        let older = SplitBrainInput {
            role: Role::Secondary,
            peer_role: Role::Secondary,
            bitmap: 0x11,
            peer_bitmap: 0x10,
            changes: 5,
            peer_changes: 5,
            resolves_conflicts: false,
        };
        let by = |after_sb_0pri| recover(&NetOptions { after_sb_0pri, ..NetOptions::default() }, older);
        assert_eq!(by(policy::DISCARD_YOUNGER_PRIMARY), Verdict::Source);
        assert_eq!(by(policy::DISCARD_OLDER_PRIMARY), Verdict::Target);
        assert_eq!(
            by(policy::DISCARD_LEAST_CHANGES),
            Verdict::Source,
            "on a tie the conflict resolver is the victim"
        );
    }
}
