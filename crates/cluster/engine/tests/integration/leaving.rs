//! A clean leave gets through a network that loses and reorders heartbeats.

use cluster_engine::{Action, Event};

use crate::perfect_cluster::{Cluster, TOKEN};

fn members(cluster: &Cluster) -> usize {
    cluster.nodes[&1].0.view().members.len()
}

#[test]
fn every_leave_event_sends_a_heartbeat() {
    let mut cluster = Cluster::new(2, false, &[1, 2]);
    assert_eq!(cluster.writers(), [1, 2]);
    cluster.cuts = vec![(2, 1)];
    cluster.handle(2, Event::Leave);
    assert_eq!(members(&cluster), 2);
    cluster.cuts.clear();
    cluster.handle(2, Event::Leave);
    assert_eq!(members(&cluster), 1);
}

#[test]
fn a_heartbeat_that_the_leave_has_overtaken_does_not_bring_the_node_back() {
    let mut cluster = Cluster::new(2, false, &[1, 2]);
    assert_eq!(cluster.writers(), [1, 2]);
    let mut delayed = Vec::new();
    cluster.now = cluster.now + TOKEN / 10;
    cluster.nodes.get_mut(&2).unwrap().0.handle(cluster.now, Event::Timeout, &mut delayed);
    let Some(Action::Send(heartbeat)) = delayed.pop() else { panic!("a heartbeat is due") };
    cluster.handle(2, Event::Leave);
    cluster.handle(1, Event::Heartbeat(heartbeat));
    assert!(!cluster.nodes[&1].0.is_reachable(2));
}
