//! What the scheduler says about its decisions, and about the present state.

use cluster_model::{Role, Score};

use crate::cluster::{Cluster, FAILED_S, NOW_S};

#[test]
fn whatever_does_not_run_has_an_obstacle() {
    let promotable = "clone ms a meta promotable=true";
    for (meta, more, status, expected) in [
        ("target-role=Stopped", "", "", "its target-role is Stopped"),
        ("is-managed=false", "", "", "it is unmanaged (is-managed=false)"),
        ("", "", "MINORITY", "the cluster has no quorum"),
        (
            "",
            "property stonith-enabled=true",
            "",
            "stonith-enabled is true, but no fence device is configured",
        ),
        (
            "",
            "location ban a -inf: n1",
            "| standby=on | standby=on",
            "no node can run it: on n1, location ban keeps it away; on n2 and n3, the node is in standby",
        ),
        ("", "", "a:start/6 |", "no node can run it: its start failed (not configured)"),
        (
            "migration-threshold=1",
            "",
            "a:start,monitor/7",
            "no node can run it: the fail count of a is 1, and its migration-threshold is 1",
        ),
        (
            "",
            "colocation c inf: a off",
            "",
            "no node can run it: it needs off, which does not run there (colocation c)",
        ),
        ("", "order o Mandatory: off a", "", "it waits for the start of off, which cannot happen"),
        (
            "",
            promotable,
            "a",
            "it is not promoted: its agent has set no promotion score (node attribute master-a)",
        ),
        (
            "",
            &format!("{promotable}; location l ms role=Promoted -inf: n1"),
            "a master-a=5",
            "it is not promoted: location l keeps it away",
        ),
    ] {
        let configuration = format!(
            "primitive a Dummy op monitor interval=10 meta priority=0 {meta}; \
             primitive off Dummy meta target-role=Stopped; {more}"
        );
        let transition = Cluster::new(&configuration, status).schedule();
        let placement = transition.placements.iter().find(|own| own.name == "a").unwrap();
        assert_eq!(placement.obstacle.as_deref(), Some(expected));
    }
}

#[test]
fn the_contributions_add_up_to_the_scores() {
    let cluster = Cluster::new(
        "primitive a Dummy meta resource-stickiness=7; primitive b Dummy; location l a 20: n1; location m b 50: n2; \
         colocation c inf: b a",
        "a b |",
    );
    let transition = cluster_scheduler::explain(&cluster.configuration, &cluster.status, NOW_S);
    let contributions = transition.placements[0].contributions.iter();
    assert_eq!(
        contributions.map(|own| format!("{} {} {}", own.node, own.score, own.cause)).collect::<Vec<String>>(),
        [
            "n1 20 location l prefers the node",
            "n1 7 it runs there (resource-stickiness)",
            "n2 50 the scores of b, which depends on it (colocation c)",
        ]
    );
    assert_eq!([transition.scores[0].score, transition.scores[1].score], [27, 50].map(Score::new));
    assert_eq!(transition.changes, cluster.schedule().changes);
}

#[test]
fn the_summary_has_pacemakers_columns() {
    let configuration = "primitive address Dummy; primitive b Dummy meta target-role=Stopped";
    let transition = Cluster::new(configuration, "address b standby=on |").schedule();
    assert_eq!(
        cluster_scheduler::summary(&transition.changes),
        [
            "Move       address     ( n1 -> n2 )",
            "Stop       b           (       n1 )  due to node availability"
        ]
    );
}

#[test]
fn the_state_shows_roles_failures_and_lost_nodes() {
    let cluster = Cluster::new(
        "primitive p Stateful op monitor interval=10; clone ms p meta promotable=true; primitive st stonith:fence_dummy",
        "p:start,monitor/1 | LOST p:promote",
    );
    let state = cluster_scheduler::observe(&cluster.configuration, &cluster.status, NOW_S);
    assert_eq!([state.nodes[0].is_unclean, state.nodes[1].is_unclean], [false, true]);
    let clone = state.resources.iter().find(|own| own.id == "ms").unwrap();
    let instances: Vec<_> =
        clone.children.iter().map(|own| (own.role, own.is_failed, &*own.running_on[0])).collect();
    assert_eq!(instances, [(Role::Unpromoted, true, "n1"), (Role::Promoted, false, "n2")]);
    assert_eq!(state.failed_actions[0].record.exit_code, 1);
    assert_eq!(
        (state.fail_counts[0].count, state.fail_counts[0].last_failure_s),
        (Score::new(1), Some(FAILED_S))
    );
}
