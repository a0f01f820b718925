//! Finds out whether a member divides the resource directory by weights (`master` in dlm.conf). A resource
//! could then have two directory nodes, and so two masters.
//!
//! No message has the weights. But a node refuses a recovery lookup for a name that it does not take for its
//! own, so a few lookups show its share. Weights give each member a run of consecutive hash values, which repeats.

use cluster_format::NodeId;
use cluster_format::dlm::name_with_hash;

/// A name to look up at a member.
pub(super) struct Probe {
    pub(super) name: Vec<u8>,
    /// Whether a member without weights accepts it.
    pub(super) is_accepted: bool,
}

/// The lookups with which `me` checks `node`. Few are to be refused, because a kernel logs each refusal: those for
/// this node's hash values on either side of the member's first.
pub(super) fn probes(members: &[NodeId], me: NodeId, node: NodeId) -> impl Iterator<Item = Probe> {
    let place = |node: NodeId| members.partition_point(|other| *other < node);
    let count = members.len();
    let own = place(me);
    let theirs = place(node);
    let refused = [own].into_iter().chain((own < theirs).then_some(own + count));
    (0..count).map(move |round| theirs + round * count).chain(refused).map(move |value| Probe {
        name: name_with_hash((value as u32) << 16, me),
        is_accepted: value % count == theirs,
    })
}

#[cfg(test)]
mod tests {
    use cluster_format::dlm::{directory_node, name_hash};

    use super::*;

    /// Tries all weights from 0 to 5 for two to five members.
    #[test]
    fn a_member_that_passes_claims_no_name_of_this_node() {
        for count in 2..=5_u32 {
            let members = Vec::from_iter(1..=count);
            let pairs = members.iter().flat_map(|me| members.iter().map(move |node| (*me, *node)));
            for (me, node) in pairs.filter(|(me, node)| me != node) {
                let probes = Vec::from_iter(
                    probes(&members, me, node).map(|probe| (name_hash(&probe.name), probe.is_accepted)),
                );
                let passes = |shares: &[NodeId]| {
                    probes
                        .iter()
                        .all(|(hash, is_accepted)| (directory_node(*hash, shares) == node) == *is_accepted)
                };
                assert!(passes(&members));
                for weights in 1..6_usize.pow(count) {
                    let share = |member: &NodeId| vec![*member; weights / 6_usize.pow(member - 1) % 6];
                    let shares = Vec::from_iter(members.iter().flat_map(share));
                    let is_claimed_twice = |value: u32| {
                        directory_node(value << 16, &members) == me
                            && directory_node(value << 16, &shares) == node
                    };
                    let mut period = 0..count * shares.len() as u32;
                    assert!(
                        !passes(&shares) || !period.any(is_claimed_twice),
                        "{me} accepts {node} with {shares:?}"
                    );
                }
            }
        }
    }
}
