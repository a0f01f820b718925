//! The numbers in `trusted.ec.version`.
//!
//! Upstream counts operations, and compares the counts of bricks only for equality. A client that dies while it
//! raises them can leave too few equal ones to decode, or a stale brick with the count that the others reach
//! later. This client therefore steps to a number that identifies the step: from the top, a generation, the mask
//! of the bricks that take the step, and zeros that show that upstream has not counted on since.

use crate::brick_set::BrickSet;

/// Added to the data version of a brick while a healer rebuilds its fragment (`EC_SELFHEAL_BIT`). Such a brick
/// receives writes and version steps, but is not read.
pub const HEALING: u64 = 1 << 62;

const ZERO_BITS: usize = 16;

/// The number of steps that have led to `version`.
pub const fn generation(bricks: usize, version: u64) -> u64 {
    version >> (ZERO_BITS + bricks)
}

/// The version that `members` of a set of `bricks` step to from `current`.
pub fn next(bricks: usize, current: u64, members: BrickSet) -> u64 {
    let generation = generation(bricks, current) + 1;
    let mask: u64 = members.iter().map(|brick| 1 << brick).sum();
    (generation << bricks | mask) << ZERO_BITS & (HEALING - 1)
}

/// The bricks that stepped to `version` together, unless upstream produced it.
pub fn members(bricks: usize, version: u64) -> Option<BrickSet> {
    let is_own = version.trailing_zeros() as usize >= ZERO_BITS && generation(bricks, version) != 0;
    is_own.then(|| (0..bricks).filter(|brick| version >> (ZERO_BITS + brick) & 1 == 1).collect())
}

/// A version for an empty copy of an inode whose good copies have `current`: one that they can neither have
/// nor step from or to. It differs by `brick` where there is room, so that empty copies cannot outvote a real one.
pub const fn outdated(current: u64, brick: usize) -> u64 {
    match current {
        0 => 1,
        _ if current > brick as u64 + 1 => current - 1 - brick as u64,
        _ => current - 1,
    }
}

/// Whether `version` is [`outdated`] for one of this client's versions.
pub fn is_of_empty_copy(bricks: usize, version: u64, brick: usize) -> bool {
    members(bricks, version.wrapping_add(1 + brick as u64)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_records_its_bricks_and_rises() {
        for bricks in [3, 6, 11, 31] {
            let some = BrickSet::first(bricks).difference(BrickSet::one(1));
            for current in [0, 1, 77_000, next(bricks, 5, BrickSet::first(bricks))] {
                let stepped = next(bricks, current, some);
                assert!(current < stepped && stepped < HEALING);
                assert_eq!(members(bricks, stepped), Some(some));
                assert_eq!(members(bricks, stepped + 1), None);
            }
        }
    }

    #[test]
    fn the_generation_wraps_below_the_healing_bit() {
        assert!(next(31, HEALING - 1, BrickSet::first(31)) < HEALING);
    }
}
