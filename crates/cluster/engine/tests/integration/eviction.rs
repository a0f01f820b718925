//! A node learns that others have written without it, before it writes again.

use cluster_engine::{Event, Witness};
use cluster_format::{Config, Heartbeat, Member, NodeId, QuorumRule, ViewHistory, ViewId, WITNESS};

use crate::perfect_cluster::{Cluster, config};

/// A view that no node of the test has been in.
const FOREIGN: ViewId = ViewId { number: 100, coordinator: Member { node: 1, incarnation: 0 } };

fn witness_votes_for_the_foreign_view() -> Event {
    Event::Heartbeat(Heartbeat {
        from: Member { node: WITNESS, incarnation: 1 },
        view: FOREIGN,
        write_history: ViewHistory::default().with(FOREIGN),
        ..Heartbeat::default()
    })
}

fn cuts_between(node: NodeId, others: &[NodeId]) -> Vec<(NodeId, NodeId)> {
    others.iter().flat_map(|&other| [(node, other), (other, node)]).collect()
}

/// Node 3 installs the view of all three only after the other two have announced a write lease in it.
fn let_the_third_install_late(cluster: &mut Cluster) {
    cluster.is_lost = |heartbeat, to| {
        (heartbeat.from.node, to) == (1, 3) && heartbeat.members(|entry| entry.is_in_view).count() == 3
    };
    let has_written_with_all = |cluster: &Cluster| {
        let node = &cluster.nodes[&2].0;
        node.view().members.len() == 3 && node.last_write_view() == node.view().id
    };
    assert!((0..50).any(|_| {
        cluster.tick();
        has_written_with_all(cluster)
    }));
    cluster.tick();
    assert_ne!(cluster.nodes[&3].0.view(), cluster.nodes[&1].0.view());
    cluster.is_lost = |_, _| false;
    assert_eq!(cluster.writers(), [1, 2, 3]);
}

#[test]
fn writes_in_the_view_that_a_node_is_installing_do_not_evict_it() {
    let mut cluster = Cluster::new(3, true, &[1, 2, 3]);
    let_the_third_install_late(&mut cluster);
    assert!(cluster.evicted.is_empty());
}

#[test]
fn the_latest_view_of_the_peers_does_not_hide_an_earlier_one() {
    let mut cluster = Cluster::new(3, true, &[1, 2, 3]);
    assert_eq!(cluster.writers(), [1, 2, 3]);
    cluster.cuts = cuts_between(3, &[1, 2]);
    assert_eq!(cluster.writers(), [1, 2]);
    assert!(cluster.evicted.is_empty());
    cluster.cuts.clear();
    let_the_third_install_late(&mut cluster);
    assert_eq!(cluster.evicted, [3].into());
}

#[test]
fn views_whose_votes_from_the_witness_were_lost_do_not_hide_one_that_wrote() {
    let config = Config { rule: QuorumRule::of_equals(3, 2), waits_for_all: true, ..config(3) };
    let mut cluster = Cluster::with(config.clone(), &[1, 2, 3]);
    assert_eq!(cluster.writers(), [1, 2, 3]);
    cluster.witness = Some(Witness::new(config, 1, cluster.now, ViewHistory::default()));
    assert_eq!(cluster.writers(), [1, 2, 3]);
    cluster.cuts = [cuts_between(1, &[2, 3]), cuts_between(WITNESS, &[2, 3])].concat();
    assert_eq!(cluster.writers(), [1]);
    cluster.cuts = vec![(WITNESS, 2), (WITNESS, 3)];
    for lost in [1, 3] {
        cluster.nodes.remove(&lost);
        assert!(cluster.writers().is_empty());
    }
    assert!(cluster.evicted.is_empty());
    cluster.cuts.clear();
    assert_eq!(cluster.writers(), [2]);
    assert_eq!(cluster.evicted, [2].into());
}

#[test]
fn a_view_first_heard_of_under_the_lease_of_a_former_view_evicts_once_that_lease_has_ended() {
    let mut cluster = Cluster::new(3, false, &[2, 3]);
    assert_eq!(cluster.writers(), [2, 3]);
    cluster.handle(2, Event::Leave);
    cluster.nodes.remove(&2);
    let (node, lease) = &cluster.nodes[&3];
    assert!(lease.until > cluster.now && lease.view != node.view().id);
    cluster.handle(3, witness_votes_for_the_foreign_view());
    assert!(cluster.writers().is_empty() && cluster.evicted.is_empty());
    cluster.handle(3, witness_votes_for_the_foreign_view());
    assert_eq!(cluster.evicted, [3].into());
}

#[test]
fn an_evicted_node_tells_the_other_members() {
    let mut cluster = Cluster::new(5, false, &[2, 3]);
    assert!(cluster.writers().is_empty());
    cluster.handle(2, witness_votes_for_the_foreign_view());
    assert_eq!(cluster.evicted, [2, 3].into());
}

/// A history keeps the views with the highest numbers.
#[test]
fn the_view_after_an_eviction_has_a_higher_number_than_the_one_that_was_missed() {
    let mut cluster = Cluster::new(3, false, &[2]);
    assert!(cluster.writers().is_empty());
    cluster.handle(2, witness_votes_for_the_foreign_view());
    assert!(cluster.nodes[&2].0.view().id.number > FOREIGN.number);
}

/// A member that restarts without that knowledge could form a quorum with the lost node, and not tell it of its eviction.
#[test]
fn a_view_is_agreed_only_when_every_member_has_saved_that_it_wrote() {
    let mut cluster = Cluster::new(3, false, &[1, 2, 3]);
    assert_eq!(cluster.writers(), [1, 2, 3]);
    cluster.stalled_disks = vec![2];
    cluster.nodes.remove(&3);
    assert_eq!(cluster.writers(), [1, 2]);
    assert!(cluster.nodes.values().all(|(node, _)| !node.is_agreed()));
    cluster.stalled_disks.clear();
    assert_eq!(cluster.writers(), [1, 2]);
    assert!(cluster.nodes.values().all(|(node, _)| node.is_agreed()));
}
