//! Splits the cluster into fully connected partitions when some nodes cannot reach each other.

use cluster_format::{Member, QuorumRule};

/// Divides `all` into partitions in which every pair of members is `linked`, and returns the one that
/// contains `me`. Partitions with more votes are chosen first, so nodes with the same link information
/// compute the same result. `all` must be sorted and contain `me`; the result is sorted too.
pub(crate) fn partition_of(
    me: Member,
    all: &[Member],
    rule: &QuorumRule,
    linked: impl Fn(Member, Member) -> bool,
) -> Vec<Member> {
    let count = all.len();
    let tie_breaker = rule.tie_breaking_node();
    let links: Vec<bool> =
        all.iter().flat_map(|&a| all.iter().map(move |&b| (a, b))).map(|(a, b)| linked(a, b)).collect();
    // Indexes into `all`.
    let mut remaining: Vec<usize> = (0..count).collect();
    loop {
        let around = |&seed: &usize| {
            let mut partition = vec![seed];
            for &member in &remaining {
                if member != seed && partition.iter().all(|other| links[member * count + other]) {
                    partition.push(member);
                }
            }
            partition.sort_unstable();
            partition
        };
        let votes_of =
            |partition: &[usize]| partition.iter().map(|at| rule.votes_of(all[*at].node)).sum::<u32>();
        let rank = |partition: &[usize]| {
            (votes_of(partition), partition.iter().any(|at| Some(all[*at].node) == tie_breaker))
        };
        // Of equal partitions, prefer the one with the lower node ids.
        let best = remaining.iter().map(around).max_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| b.cmp(a)));
        let Some(best) = best else { return vec![me] };
        if best.iter().any(|at| all[*at] == me) {
            return best.into_iter().map(|at| all[at]).collect();
        }
        remaining.retain(|member| !best.contains(member));
    }
}

#[cfg(test)]
mod tests {
    use cluster_format::{Member, QuorumRule};

    use super::partition_of;

    /// Returns the fully connected groups into which the nodes 1 to `nodes` split if only the pairs in
    /// `links` can reach each other.
    fn parts(nodes: u32, links: &[(u32, u32)]) -> Vec<Vec<u32>> {
        let rule = QuorumRule::of_equals(nodes, 0);
        let all: Vec<_> = (1..=nodes).map(|node| Member { node, incarnation: 0 }).collect();
        let linked = |a: Member, b: Member| links.contains(&(a.node.min(b.node), a.node.max(b.node)));
        let mut found: Vec<Vec<u32>> = all
            .iter()
            .map(|&me| partition_of(me, &all, &rule, linked).iter().map(|member| member.node).collect())
            .collect();
        found.dedup();
        found
    }

    #[test]
    fn each_partition_is_fully_connected() {
        assert_eq!(parts(3, &[(1, 2), (1, 3), (2, 3)]), [[1, 2, 3]]);
        assert_eq!(parts(3, &[(1, 2), (2, 3)]), [vec![1, 2], vec![3]]);
        assert_eq!(parts(3, &[]), [[1], [2], [3]]);
        // A node that reaches only one member of the larger partition does not break it up.
        assert_eq!(parts(4, &[(1, 2), (2, 3), (2, 4), (3, 4)]), [vec![1], vec![2, 3, 4]]);
    }
}
