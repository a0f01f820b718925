//! Tie breakers, `last_man_standing`, members whose settings differ, and a daemon that is replaced.

use cluster_engine::{Config, Event, Membership, Mismatch};
use cluster_format::{Heartbeat, PeerEntry, QuorumRule, TieBreaker};

use crate::perfect_cluster::{Cluster, TOKEN, config};

fn with_tie_breaker(size: u32, tie_breaker: Option<TieBreaker>) -> Config {
    Config { rule: QuorumRule { tie_breaker, ..config(size).rule }, ..config(size) }
}

#[test]
fn a_half_has_quorum_only_with_the_tie_breaker() {
    let rows = [
        (None, 0),
        (Some(TieBreaker::Lowest), 2),
        (Some(TieBreaker::Highest), 0),
        (Some(TieBreaker::Node(3)), 2),
    ];
    for (tie_breaker, writers) in rows {
        let mut cluster = Cluster::with(with_tie_breaker(4, tie_breaker), &[1, 3]);
        assert_eq!((cluster.writers().len(), cluster.nodes[&1].0.may_fence()), (writers, writers > 0));
    }
}

#[test]
fn lost_nodes_stop_counting_after_the_window_and_count_again_when_they_return() {
    for (standing_window, last) in [(None, 3), (Some(TOKEN * 100), 3), (Some(TOKEN), 1)] {
        let config = Config { standing_window, ..with_tie_breaker(5, Some(TieBreaker::Lowest)) };
        let mut cluster = Cluster::with(config, &[1, 2, 3, 4, 5]);
        for size in (1..=5).rev() {
            assert_eq!(cluster.writers().len() as u32, if size >= last { size } else { 0 });
            cluster.nodes.retain(|node, _| *node < size.max(2));
        }
        if last == 1 {
            [4, 5].into_iter().for_each(|node| cluster.start(node));
            assert_eq!((cluster.writers(), cluster.nodes[&5].0.rule().expected_votes()), (vec![1, 4, 5], 3));
            cluster.nodes.retain(|node, _| *node == 1);
            assert!(cluster.writers().is_empty());
        }
    }
}

#[test]
fn a_pair_grows_without_a_new_view_and_admits_the_third_once_both_know_it() {
    let mut cluster = Cluster::with(config(2), &[1, 2]);
    assert_eq!(cluster.writers(), [1, 2]);
    let view = cluster.nodes[&1].0.view().id;
    cluster.config = Config { token: TOKEN * 2, ..config(3) };
    cluster.handle(1, Event::Reconfigure(cluster.config.clone()));
    cluster.start(3);
    assert_eq!((cluster.writers(), cluster.nodes[&1].0.view().id), (vec![1, 2], view));
    assert_eq!(cluster.nodes[&1].0.mismatch(cluster.now, 3), Some(Mismatch::UnknownTo(2)));
    assert_eq!(cluster.nodes[&2].0.longest_token(), TOKEN * 2);
    cluster.handle(2, Event::Reconfigure(cluster.config.clone()));
    assert_eq!(cluster.writers(), [1, 2, 3]);
    cluster.nodes.remove(&1);
    assert_eq!(cluster.writers(), [2, 3]);
}

#[test]
fn a_lost_node_with_the_old_settings_must_be_fenced_if_it_could_go_on_by_them() {
    let mut cluster = Cluster::with(config(2), &[1, 2]);
    assert_eq!(cluster.writers(), [1, 2]);
    cluster.config = config(3);
    cluster.handle(1, Event::Reconfigure(config(3)));
    let lost = cluster.nodes.remove(&2).unwrap().0.me();
    assert!(cluster.writers().is_empty());
    cluster.start(3);
    assert!(!cluster.writers().contains(&1) && cluster.nodes[&1].0.may_fence());
    cluster.handle(1, Event::Fenced(lost));
    assert_eq!(cluster.writers(), [1, 3]);
}

#[test]
fn a_node_whose_settings_would_cost_the_quorum_stays_out() {
    let lacking =
        Config { rule: QuorumRule { votes: [(1, 1), (3, 1), (4, 1)].into(), ..config(3).rule }, ..config(3) };
    for (wrong, why) in [(config(7), Mismatch::NoQuorum), (lacking, Mismatch::Lacks(2))] {
        let mut cluster = Cluster::with(config(3), &[1, 2]);
        assert_eq!(cluster.writers(), [1, 2]);
        cluster.config = wrong;
        cluster.start(3);
        assert_eq!(
            (cluster.writers(), cluster.nodes[&1].0.mismatch(cluster.now, 3)),
            (vec![1, 2], Some(why))
        );
    }
}

#[test]
fn a_successor_goes_on_in_the_same_view_after_a_pause_that_was_announced() {
    let mut cluster = Cluster::with(config(3), &[1, 2, 3]);
    assert_eq!(cluster.writers(), [1, 2, 3]);
    let view = cluster.nodes[&1].0.view().clone();
    assert!(cluster.nodes[&1].0.checkpoint(cluster.now).is_none());
    cluster.handle(1, Event::Pause(true));
    cluster.writers();
    let checkpoint = cluster.nodes.remove(&1).unwrap().0.checkpoint(cluster.now).unwrap();
    assert_eq!(cluster.writers(), [2, 3]);
    cluster.nodes.insert(1, (Membership::resume(config(3), cluster.now, checkpoint), Default::default()));
    assert_eq!(cluster.writers(), [1, 2, 3]);
    assert!(cluster.nodes.values().all(|(node, _)| *node.view() == view && node.longest_token() == TOKEN));
}

#[test]
fn a_peer_that_proposes_a_view_without_this_node_is_given_up_after_consensus() {
    for (consensus, has_left) in [(TOKEN / 2, true), (TOKEN * 5, false)] {
        let mut cluster = Cluster::with(Config { consensus, ..config(2) }, &[1, 2]);
        assert_eq!(cluster.writers(), [1, 2]);
        let me = cluster.nodes[&1].0.me();
        let peer = cluster.nodes.remove(&2).unwrap().0;
        let entry = |member| PeerEntry {
            member,
            is_reachable: true,
            is_proposed: member != me,
            ..PeerEntry::default()
        };
        for _ in 0..10 {
            cluster.now = cluster.now + TOKEN / 10;
            let from = peer.me();
            let view = peer.view().id;
            let entries = vec![entry(me), entry(peer.me())];
            cluster.handle(
                1,
                Event::Heartbeat(Heartbeat {
                    from,
                    view,
                    entries,
                    sent_ns: cluster.now.0,
                    ..Heartbeat::default()
                }),
            );
        }
        assert_eq!(cluster.nodes[&1].0.view().members == [me], has_left);
    }
}

#[test]
fn a_newcomer_that_is_linked_with_only_one_member_does_not_displace_the_other() {
    for cut in [(1, 3), (3, 1), (1, 2), (2, 1)] {
        let mut cluster = Cluster::with(config(3), &[2, 3]);
        assert_eq!(cluster.writers(), [2, 3]);
        cluster.cuts = vec![cut];
        cluster.start(1);
        assert_eq!(cluster.writers(), [2, 3]);
        cluster.cuts.clear();
        cluster.writers();
        assert_eq!(cluster.writers(), [1, 2, 3]);
    }
}

/// The lost node may do the same from its side, and then each would count by the rule that the other has given up.
#[test]
fn a_node_keeps_to_the_rule_that_a_lost_node_knows_it_by() {
    let weighted = |first, second| Config {
        rule: QuorumRule { votes: [(1, first), (2, second)].into(), ..config(2).rule },
        ..config(2)
    };
    for notices_the_loss_first in [true, false] {
        let mut cluster = Cluster::with(config(2), &[1, 2]);
        assert_eq!(cluster.writers(), [1, 2]);
        cluster.handle(1, Event::Reconfigure(weighted(1, 9)));
        cluster.handle(2, Event::Reconfigure(weighted(9, 1)));
        assert_eq!(cluster.writers(), [1, 2]);
        let lost = cluster.nodes.remove(&2).unwrap().0.me();
        if notices_the_loss_first {
            assert!(cluster.writers().is_empty());
        }
        cluster.handle(1, Event::Reconfigure(weighted(9, 1)));
        assert!(cluster.writers().is_empty());
        cluster.handle(1, Event::Fenced(lost));
        assert_eq!(cluster.writers(), [1]);
    }
}
