//! A view that goes on without quorum, because all other nodes are off.

use cluster_engine::Event;

use crate::perfect_cluster::Cluster;

#[test]
fn one_of_two_writes_only_after_the_word_that_the_other_is_off() {
    for waits_for_all in [false, true] {
        let mut cluster = Cluster::new(2, waits_for_all, &[1]);
        assert!(!cluster.nodes[&1].0.may_fence() && cluster.writers().is_empty());
        assert_eq!(cluster.nodes[&1].0.may_fence(), !waits_for_all);
        cluster.handle(1, Event::Admit);
        assert!(cluster.writers().is_empty() && cluster.nodes[&1].0.may_fence());
        cluster.handle(1, Event::OthersOff);
        assert_eq!(cluster.writers(), [1]);
        cluster.start(2);
        assert_eq!(cluster.writers(), [1, 2]);
        cluster.nodes.remove(&2);
        assert!(cluster.writers().is_empty());
    }
}

#[test]
fn a_sole_view_survives_a_join_but_no_loss() {
    let mut cluster = Cluster::new(7, true, &[2, 3]);
    assert!(cluster.writers().is_empty());
    cluster.handle(3, Event::OthersOff);
    assert_eq!(cluster.writers(), [2, 3]);
    cluster.start(1);
    assert_eq!(cluster.writers(), [1, 2, 3]);
    cluster.nodes.remove(&3);
    assert!(cluster.writers().is_empty());
}

#[test]
fn a_quorum_ends_a_sole_view() {
    let mut cluster = Cluster::new(3, true, &[1, 2]);
    assert!(cluster.writers().is_empty());
    cluster.handle(1, Event::OthersOff);
    assert_eq!(cluster.writers(), [1, 2]);
    assert!(cluster.nodes.values().all(|(node, _)| !node.is_sole()));
}

#[test]
fn a_majority_that_starts_within_earshot_of_a_sole_view_does_not_write_beside_it() {
    let mut cluster = Cluster::new(3, false, &[3]);
    cluster.handle(3, Event::OthersOff);
    assert_eq!(cluster.writers(), [3]);
    cluster.cuts = vec![(1, 3), (2, 3)];
    [1, 2].into_iter().for_each(|node| cluster.start(node));
    assert_eq!(cluster.writers(), [3]);
    cluster.cuts.clear();
    assert_eq!(cluster.writers(), [1, 2, 3]);
}

#[test]
fn one_of_two_does_not_get_to_fence_a_peer_that_it_hears() {
    let mut cluster = Cluster::new(2, false, &[2]);
    cluster.handle(2, Event::OthersOff);
    cluster.cuts = vec![(1, 2)];
    cluster.start(1);
    assert!(cluster.writers() == [2] && !cluster.nodes[&1].0.may_fence());
}
