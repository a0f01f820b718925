//! Determines heal sources and sinks from the changelogs (`afr_selfheal_find_direction`).

use crate::brick_set::BrickSet;

/// All bricks' changelogs of one inode, for one transaction type.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingMatrix {
    /// `pending[a][b]` is the number of changes that brick `a` records as missed by brick `b`.
    pub pending: Vec<Vec<i32>>,
    /// Each brick's dirty count: transactions that started and may not have finished.
    pub dirty: Vec<i32>,
    /// The bricks on which self-blame marks an empty copy.
    pub unfilled: BrickSet,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Direction {
    /// The bricks to heal from. Empty means split-brain.
    pub sources: BrickSet,
    /// The bricks whose blame is disregarded, because the bricks that blame them are too few to have
    /// acknowledged a change on their own.
    pub forgiven: BrickSet,
    /// The bricks that a source blames.
    pub sinks: BrickSet,
    /// Bricks that may have changes which the sources lack: those that blame a source and themselves, or
    /// that blame each other while no source blames any brick.
    pub rivals: BrickSet,
    /// For each brick, the number of transactions that it has seen start but not finish (AFR's witness
    /// count).
    pub witness: Vec<i64>,
}

impl PendingMatrix {
    /// Computes heal sources and sinks. Sources are the unblamed bricks. If there are none, a blamed brick is
    /// a source if the bricks that blame it could not have acknowledged a change on their own, which the
    /// `are_too_few` callback decides. As a last resort, blame from bricks that blame themselves is ignored.
    pub fn direction(&self, are_too_few: impl Fn(BrickSet) -> bool) -> Direction {
        let all = 0..self.pending.len();
        let blames = |accuser: usize, accused: usize| self.pending[accuser][accused] != 0;
        let blames_itself = |accuser: usize| blames(accuser, accuser);
        let blamed_by = |accused: usize| {
            all.clone().filter(|accuser| blames(*accuser, accused) && !blames_itself(*accuser)).count()
        };
        let blames_others =
            |accuser: usize| all.clone().any(|accused| accused != accuser && blames(accuser, accused));
        let mut sources: BrickSet = all.clone().filter(|replica| blamed_by(*replica) == 0).collect();
        let is_sink = |accused: &usize| {
            sources.iter().any(|accuser| !blames_itself(accuser) && blames(accuser, *accused))
        };
        let sinks: BrickSet = all.clone().filter(is_sink).collect();
        // A brick that blames itself may be a sink whose heal was interrupted.
        let sane: BrickSet = all.clone().filter(|replica| !blames_itself(*replica)).collect();
        let accusers = |accused: usize| -> BrickSet {
            all.clone().filter(|accuser| blames(*accuser, accused)).collect()
        };
        // GlusterFS before 3.6 marked a transaction in progress by self-blame.
        let is_clean = |replica: &usize| {
            accusers(*replica).difference(BrickSet::one(*replica).difference(self.unfilled)).is_empty()
        };
        let clean: BrickSet = all.clone().filter(is_clean).collect();
        let forgiven = sane.filter(|replica| are_too_few(accusers(*replica)));
        sources = [clean, forgiven].into_iter().find(|some| !some.is_empty()).unwrap_or(sources);
        let is_last_resort = clean.is_empty() && forgiven.is_empty();
        let is_rival = |replica: &usize| match is_last_resort {
            true => {
                !self.unfilled.contains(*replica) && sources.iter().any(|source| blames(*replica, source))
            }
            false => {
                let is_mutual = |other: usize| blames(*replica, other) && blames(other, *replica);
                !sources.iter().any(blames_others)
                    && forgiven.contains(*replica)
                    && sane.difference(sources).iter().any(is_mutual)
            }
        };
        let rivals: BrickSet = all.clone().filter(is_rival).collect();
        let no_brick_blames_others = !all.clone().any(blames_others);
        let witness = all.clone().map(|accuser| {
            // A source that is blamed was forgiven, which means that a transaction was interrupted.
            let is_doubted = sources.contains(accuser) && !accusers(accuser).is_empty();
            let mut count = i64::from(self.dirty[accuser]) + i64::from(is_doubted);
            if blames_itself(accuser) {
                let others = all.clone().filter(|accused| *accused != accuser);
                count += others.map(|accused| i64::from(self.pending[accuser][accused])).sum::<i64>();
                if no_brick_blames_others || blames_others(accuser) {
                    count += i64::from(self.pending[accuser][accuser]);
                }
            }
            count
        });
        Direction { sources, forgiven, sinks, rivals, witness: witness.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix<const N: usize>(pending: [[i32; N]; N]) -> PendingMatrix {
        PendingMatrix { pending: pending.map(Vec::from).into(), dirty: vec![0; N], unfilled: BrickSet::NONE }
    }

    fn direction(by: [[i32; 3]; 3]) -> (BrickSet, BrickSet) {
        let found = matrix(by).direction(|accusers| accusers.len() < 2);
        (found.sources, found.sinks)
    }

    /// A brick whose blame is disregarded, because too few bricks blame it, must count as having an
    /// interrupted transaction. Otherwise all bricks would be sources, and no heal would clear the
    /// changelogs.
    #[test]
    fn a_forgiven_brick_counts_as_interrupted() {
        let blames = matrix([[0, 0, 0], [1, 0, 1], [0, 1, 0]]);
        assert_eq!(blames.direction(|accusers| accusers.len() < 2).witness, [1; 3]);
    }

    #[test]
    fn blamed_bricks_are_not_sources() {
        let some = |places: &[usize]| places.iter().copied().collect::<BrickSet>();
        assert_eq!(direction([[0; 3]; 3]), (some(&[0, 1, 2]), BrickSet::NONE));
        assert_eq!(direction([[0, 0, 3], [0, 0, 3], [0; 3]]), (some(&[0, 1]), some(&[2])));
        // The first two blame each other, and the third one blames the first.
        assert_eq!(direction([[0, 1, 0], [1, 0, 0], [1, 0, 0]]).0, some(&[2]));
        // All bricks blame each other: split-brain.
        assert_eq!(direction([[0, 1, 1], [1, 0, 1], [1, 1, 0]]).0, BrickSet::NONE);
        // Each brick has a single accuser, so no quorum acknowledged a change without it.
        assert_eq!(direction([[0, 1, 0], [0, 0, 1], [1, 0, 0]]).0, some(&[0, 1, 2]));
        // A healer's empty copy is no source, even if the bricks that blame it are such copies too.
        assert_eq!(direction([[1, 1, 0], [1, 1, 0], [0; 3]]).0, some(&[2]));
    }

    #[test]
    fn self_blame_alone_is_an_unfinished_transaction() {
        let of = |pending: [[i32; 2]; 2]| matrix(pending).direction(|_| false);
        let unfinished = of([[0, 0], [0, 32]]);
        assert_eq!(unfinished.sources, BrickSet::first(2));
        assert!(unfinished.witness[1] > unfinished.witness[0]);
        let contested = of([[0, 1], [1, 1]]);
        assert_eq!((contested.sources, contested.rivals), (BrickSet::one(0), BrickSet::one(1)));
        assert_eq!(of([[0, 1], [0, 1]]).rivals, BrickSet::NONE);
    }

    #[test]
    fn bricks_that_only_blame_each_other_are_rivals() {
        let rivals = |pending: [[i32; 3]; 3]| matrix(pending).direction(|by| by.len() < 2).rivals;
        assert_eq!(rivals([[0, 1, 0], [1, 0, 0], [0, 0, 0]]), BrickSet::first(2));
        assert_eq!(rivals([[0, 1, 0], [1, 0, 0], [1, 0, 0]]), BrickSet::NONE);
        assert_eq!(rivals([[0, 1, 1], [1, 0, 1], [1, 0, 0]]), BrickSet::NONE);
    }

    #[test]
    fn an_emptied_brick_is_a_sink_before_another_blames_it() {
        let blames = PendingMatrix { unfilled: BrickSet::one(0), ..matrix([[1, 0], [0, 0]]) };
        assert_eq!(blames.direction(|_| false).sources, BrickSet::one(1));
    }
}
