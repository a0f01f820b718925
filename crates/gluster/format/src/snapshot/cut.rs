//! Finds the waiting changes that would leave the copies of one set's bricks unequal.
//!
//! Bricks do not begin to hold changes at the same instant, so a client's request can be executed by some bricks of a
//! set and wait on others. Fragments that differ in this way would decode to wrong data.

/// For each brick of a set, given the keys of its waiting changes, those that do not wait on all bricks.
pub fn straddling(waiting: &[Vec<u64>]) -> Vec<Vec<u64>> {
    let count = |keys: &[u64], key: u64| keys.iter().filter(|other| **other == key).count();
    let surplus = |own: &Vec<u64>| {
        let is_surplus = |&(at, &key): &(usize, &u64)| {
            waiting.iter().any(|other| count(other, key) <= count(&own[..at], key))
        };
        own.iter().enumerate().filter(is_surplus).map(|(_, key)| *key).collect()
    };
    waiting.iter().map(surplus).collect()
}

#[cfg(test)]
mod tests {
    use super::straddling;

    #[test]
    fn only_what_another_brick_has_executed_passes() {
        assert_eq!(straddling(&[vec![1, 2, 2], vec![2, 1], vec![3, 1, 2]]), [vec![2], vec![], vec![3]]);
        assert_eq!(straddling(&[vec![1, 2]]), [[0; 0]]);
    }
}
