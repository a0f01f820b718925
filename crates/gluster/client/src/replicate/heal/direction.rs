//! Determines heal sources and sinks from the changelogs (`afr_selfheal_find_direction`).

use crate::members::Members;

/// All bricks' changelogs of one inode, for one transaction type.
#[derive(Clone, Debug, Default)]
pub(super) struct Blames {
    /// `pending[a][b]` is the number of changes that brick `a` records as missed by brick `b`.
    pub by: Vec<Vec<i32>>,
    /// Each brick's dirty count: transactions that started and may not have finished.
    pub dirty: Vec<i32>,
}

/// The sources and sinks that follow from a [`PendingMatrix`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Direction {
    /// The bricks to heal from. Empty means split-brain.
    pub sources: Members,
    /// The bricks whose accusers are too few to have acknowledged a change without them, although a client
    /// may have started to blame them.
    pub forgiven: Members,
    /// The bricks that a source blames.
    pub sinks: Members,
    /// For each brick, the number of transactions that it has seen start but not finish.
    pub witness: Vec<i64>,
}

impl Blames {
    /// Computes sources and sinks. Sources are the unblamed bricks. If there are none, they are the bricks
    /// whose accusers `are_too_few` to have acknowledged a change without them. As a last resort, blame from
    /// bricks that blame themselves is ignored.
    pub fn direction(&self, are_too_few: impl Fn(Members) -> bool) -> Direction {
        let all = 0..self.by.len();
        let blames = |who: usize, whom: usize| self.by[who][whom] != 0;
        let is_fool = |who: usize| blames(who, who);
        let blamed_by = |whom: usize| all.clone().filter(|who| blames(*who, whom) && !is_fool(*who)).count();
        let blames_others = |who: usize| all.clone().any(|whom| whom != who && blames(who, whom));
        let mut sources: Members = all.clone().filter(|place| blamed_by(*place) == 0).collect();
        let is_sink = |whom: &usize| sources.iter().any(|who| !is_fool(who) && blames(who, *whom));
        let sinks = all.clone().filter(is_sink).collect();
        // A brick that blames itself may be a sink whose heal was interrupted.
        let sane: Members = all.clone().filter(|place| !is_fool(*place)).collect();
        let accusers = |whom: usize| -> Members { all.clone().filter(|who| blames(*who, whom)).collect() };
        let clean: Members = all.clone().filter(|place| accusers(*place).is_empty()).collect();
        let forgiven: Members = sane.iter().filter(|place| are_too_few(accusers(*place))).collect();
        sources = [clean, forgiven].into_iter().find(|some| !some.is_empty()).unwrap_or(sources);
        let nobody_blames_others = !all.clone().any(blames_others);
        let witness = all.clone().map(|who| {
            // A source that is blamed was forgiven, which means that a transaction was interrupted.
            let is_doubted = sources.has(who) && !accusers(who).is_empty();
            let mut count = i64::from(self.dirty[who]) + i64::from(is_doubted);
            if is_fool(who) {
                count += all
                    .clone()
                    .filter(|whom| *whom != who)
                    .map(|whom| i64::from(self.by[who][whom]))
                    .sum::<i64>();
                if nobody_blames_others || blames_others(who) {
                    count += i64::from(self.by[who][who]);
                }
            }
            count
        });
        Direction { sources, forgiven, sinks, witness: witness.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn direction(by: [[i32; 3]; 3]) -> (Members, Members) {
        let blames = Blames { by: by.iter().map(|row| row.to_vec()).collect(), dirty: vec![0; 3] };
        let found = blames.direction(|accusers| accusers.len() < 2);
        (found.sources, found.sinks)
    }

    /// Otherwise all bricks would be sources, and no heal would clear the changelogs.
    #[test]
    fn a_forgiven_brick_counts_as_interrupted() {
        let blames = Blames { by: vec![vec![0, 0, 0], vec![1, 0, 1], vec![0, 1, 0]], dirty: vec![0; 3] };
        assert_eq!(blames.direction(|accusers| accusers.len() < 2).witness, [1; 3]);
    }

    #[test]
    fn whoever_is_blamed_misses_something() {
        let some = |places: &[usize]| places.iter().copied().collect::<Members>();
        assert_eq!(direction([[0; 3]; 3]), (some(&[0, 1, 2]), Members::NONE));
        assert_eq!(direction([[0, 0, 3], [0, 0, 3], [0; 3]]), (some(&[0, 1]), some(&[2])));
        // The first two blame each other, and the third one blames the first.
        assert_eq!(direction([[0, 1, 0], [1, 0, 0], [1, 0, 0]]).0, some(&[2]));
        // All bricks blame each other: split-brain.
        assert_eq!(direction([[0, 1, 1], [1, 0, 1], [1, 1, 0]]).0, Members::NONE);
        // Each brick has a single accuser, so no quorum acknowledged a change without it.
        assert_eq!(direction([[0, 1, 0], [0, 0, 1], [1, 0, 0]]).0, some(&[0, 1, 2]));
        // A brick that blames itself is no source while there is a clean one.
        assert_eq!(direction([[1, 1, 0], [0; 3], [0; 3]]), (some(&[2]), Members::NONE));
    }
}
