//! Decides when to give up on a peer whose DLM port does not answer.
//!
//! `dlm_controld`'s protocol does not tell which transport a node uses, so SCTP shows only in this way. A healthy
//! peer listens before it joins a lockspace, however slow its recovery is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_format::NodeId;

/// How long a member may be without a connection before one is opened only to test its port. A recovery begins with
/// requests to and from the lowest member alone.
const PROBE_DELAY: Duration = Duration::from_secs(2);

/// What the timeout allows for a busy host, beyond Corosync's own times.
const MARGIN: Duration = Duration::from_secs(5);

/// How long each awaited peer has been without a connection, and which peers have been rejected.
///
/// Invariant: the timeout outlasts the membership's detection of a failure, which stops the lockspace. A node that is about
/// to be fenced is therefore no longer a started lockspace's member when its time is up.
#[derive(Debug)]
pub(super) struct Reachability {
    timeout: Duration,
    waited: BTreeMap<NodeId, Duration>,
    /// The peers that were unreachable or had another protocol version, and have sent no valid packet since.
    rejected: BTreeSet<NodeId>,
}

impl Reachability {
    /// `token` and `consensus` are Corosync's timeouts.
    pub(super) fn new(token: Duration, consensus: Duration) -> Self {
        Self { timeout: 2 * (token + consensus) + MARGIN, waited: BTreeMap::new(), rejected: BTreeSet::new() }
    }

    pub(super) fn set_timeouts(&mut self, token: Duration, consensus: Duration) {
        self.timeout = Self::new(token, consensus).timeout;
    }

    /// The peers that have been awaited for longer than a connection takes.
    pub(super) fn late(&self) -> BTreeSet<NodeId> {
        let overdue = self.waited.keys().copied().filter(|node| self.rejected.contains(node));
        overdue.chain(self.nodes_to_probe()).collect()
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Adds `interval` to the wait for each of `unconnected`, and forgets all other waits. Returns the peers whose
    /// time is up. Intervals are counted instead of read from a clock, so that a pause of this process does not count.
    pub(super) fn tick(&mut self, unconnected: &BTreeSet<NodeId>, interval: Duration) -> Vec<NodeId> {
        unconnected.iter().for_each(|node| *self.waited.entry(*node).or_default() += interval);
        let is_over = |node: &NodeId| self.waited[node] >= self.timeout;
        let overdue: Vec<NodeId> = unconnected.iter().copied().filter(is_over).collect();
        self.waited.retain(|node, _| unconnected.contains(node) && !overdue.contains(node));
        overdue
    }

    pub(super) fn nodes_to_probe(&self) -> Vec<NodeId> {
        self.waited.iter().filter(|(_, waited)| **waited >= PROBE_DELAY).map(|(node, _)| *node).collect()
    }

    pub(super) fn reject(&mut self, node: NodeId) {
        self.rejected.insert(node);
    }

    /// Records that `node` has sent a valid packet, or that its session has been dropped.
    pub(super) fn clear(&mut self, node: NodeId) {
        self.rejected.remove(&node);
    }

    pub(super) fn rejected(&self) -> Vec<NodeId> {
        self.rejected.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const NONE: [NodeId; 0] = [];

    fn wait(peers: &mut Reachability, unconnected: &[NodeId], seconds: u32) -> Vec<NodeId> {
        (0..seconds).flat_map(|_| peers.tick(&unconnected.iter().copied().collect(), SECOND)).collect()
    }

    #[test]
    fn a_peer_is_overdue_only_after_corosync_would_have_noticed_its_failure() {
        let mut peers = Reachability::new(30 * SECOND, 36 * SECOND);
        assert_eq!(wait(&mut peers, &[2], 136), NONE);
        assert_eq!(wait(&mut peers, &[2, 3], 1), [2]);
        assert_eq!(peers.nodes_to_probe(), NONE);
        assert_eq!(wait(&mut peers, &[3], 1), NONE);
        assert_eq!(peers.nodes_to_probe(), [3]);
    }

    #[test]
    fn a_connection_or_a_stop_of_the_lockspace_restarts_the_wait() {
        let mut peers = Reachability::new(SECOND, SECOND);
        assert_eq!(wait(&mut peers, &[2], 8), NONE);
        assert_eq!(wait(&mut peers, &[], 1), NONE);
        assert_eq!(wait(&mut peers, &[2], 8), NONE);
        assert_eq!(wait(&mut peers, &[2], 1), [2]);
    }
}
