//! What happens to each resource. A case is a configuration, a status and the expected summary.

use crate::cluster::{Cluster, NOW_S, summary};

const A: &str = "primitive a Dummy op monitor interval=10";
const AB: &str = "primitive a Dummy op monitor interval=10; primitive b Dummy";
const MS: &str = "primitive p Stateful op monitor interval=10 op monitor interval=9 role=Promoted; \
                  clone ms p meta promotable=true";
const FENCE: &str = "primitive st stonith:fence_dummy";

pub fn check(base: &str, cases: &[(&str, &str, &str)]) {
    let mut differences: Vec<String> = Vec::new();
    for (more, status, expected) in cases {
        let actual = summary(&Cluster::new(&format!("{base}; {more}"), status).schedule());
        if actual != *expected {
            differences.push(format!("{more} [{status}]\n  expected: {expected}\n  actual:   {actual}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn scores_choose_the_node() {
    check(
        AB,
        &[
            ("", "|", "Start a n1; Start b n2"),
            ("location l a 10: n2", "a | b", "Move a n1 -> n2; Move b n2 -> n1"),
            ("location l a 10: n2; rsc_defaults resource-stickiness=11", "a | b", ""),
            ("location l a rule -inf: not_defined disk", "| disk=1", "Start a n2; Start b n1"),
            ("location l a rule ping: defined ping", "ping=1 | ping=5", "Start a n2; Start b n1"),
            ("property symmetric-cluster=false; location l a 0: n2", "b |", "Start a n2; Stop b n1"),
            ("property node-health-strategy=migrate-on-red", "a #health-disk=red | b", "Move a n1 -> n2"),
            ("", "a standby=on | b", "Move a n1 -> n2"),
            ("", "a shutdown=1 | b", "Shutdown n1; Move a n1 -> n2"),
            ("", "a maintenance=true | b", ""),
            ("property maintenance-mode=true", "a standby=on |", ""),
            ("property stop-all-resources=true", "a |", "Stop a n1"),
            ("", "a gone | b", "Stop gone n1"),
            ("property stop-orphan-resources=false", "a | b gone", ""),
        ],
    );
}

#[test]
fn colocations_and_orders_tie_resources_together() {
    check(
        AB,
        &[
            ("colocation c inf: b a", "|", "Start a n1; Start b n1"),
            ("colocation c inf: b a; location l b 5: n2", "|", "Start a n2; Start b n2"),
            ("colocation c inf: b a; location l b rule -inf: defined #uname", "|", "Start a n1"),
            (
                "colocation c inf: b a; location l a rule -inf: defined #uname",
                "a b |",
                "Stop a n1; Stop b n1",
            ),
            ("colocation c -inf: b a", "a b | standby=on", "Stop b n1"),
            ("colocation c -100: b a", "a b | standby=on", ""),
            (
                "colocation c inf: b a node-attribute=site; location l b 5: n3",
                "site=x | site=y | site=y",
                "Start a n2; Start b n3",
            ),
            ("colocation c inf: a b; colocation d inf: b a", "|", "Start a n1; Start b n1"),
            ("order o Mandatory: a b", "a:start,monitor/7 | b", "Recover a n1; Restart b n2"),
            ("order o Optional: a b", "a:start,monitor/7 | b", "Recover a n1"),
            ("order o Mandatory: a b; location l a rule -inf: defined #uname", "|", "Start b n1 blocked"),
            (
                "order o Mandatory: a b; location l a rule -inf: defined #uname",
                "a b |",
                "Stop a n1; Stop b n1",
            ),
            (
                "order o Mandatory: a b symmetrical=false; location l a rule -inf: defined #uname",
                "a b |",
                "Stop a n1",
            ),
            ("group g a b", "a:start,monitor/7 b |", "Recover a n1; Restart b n1"),
            ("group g a b; location l b -inf: n1", "a b |", "Move a n1 -> n2; Move b n1 -> n2"),
        ],
    );
}

#[test]
fn failures_are_recovered_as_configured() {
    let failed = "a:start,monitor/1 |";
    check(
        "",
        &[
            (A, failed, "Recover a n1"),
            (&format!("{A} on-fail=ignore"), failed, ""),
            (&format!("{A} on-fail=block"), failed, ""),
            (&format!("{A} on-fail=stop"), failed, "Stop a n1"),
            (&format!("{A} on-fail=standby"), failed, "Recover a n1 -> n2"),
            (&format!("{A} meta migration-threshold=1"), failed, "Recover a n1 -> n2"),
            (&format!("{A} meta migration-threshold=1 failure-timeout=200"), failed, "Recover a n1 -> n2"),
            (&format!("{A} meta migration-threshold=1 failure-timeout=50"), failed, ""),
            (A, "a:start,monitor/1,stop,start |", ""),
            (A, "a:start/1 |", "Recover a n1 -> n2"),
            (A, "a:start/6 |", "Stop a n1"),
            (A, "a:start,monitor/190 |", ""),
            (A, "a:probe/5 |", "Start a n2"),
            (A, "a:start,stop/1 |", ""),
            (&format!("{A}; {FENCE}"), "st | a:start,stop/1", "Fence reboot n2; Recover a n2 -> n1"),
            (A, "a | a", "Restart a n1"),
            (&format!("{A} meta multiple-active=stop_only"), "a | a", "Stop a n1; Stop a n2"),
            (&format!("{A} meta multiple-active=block"), "a | a", ""),
            ("primitive a Dummy params x=1", "a:start* |", "Restart a n1"),
        ],
    );
}

#[test]
fn a_change_that_the_agent_can_reload_needs_no_restart() {
    for (fixed, expected) in [("y", "Reload a n1"), ("x", "Restart a n1")] {
        let mut cluster = Cluster::new("primitive a Dummy params x=1", "a:start* |");
        let unchanged = cluster_model::digest::of(&Default::default());
        cluster.status.nodes[0].resources[0].operations[0].restart =
            Some((vec![fixed.to_owned()], unchanged));
        assert_eq!(summary(&cluster.schedule()), expected);
    }
}

#[test]
fn the_expiry_of_a_failure_is_rechecked() {
    let cluster = Cluster::new(&format!("{A} meta failure-timeout=200"), "a:start,monitor/1 |");
    assert_eq!(cluster.schedule().recheck_s, Some(NOW_S + 101));
}

#[test]
fn quorum_and_fencing_limit_what_may_happen() {
    check(
        &format!("{AB}; {FENCE}; rsc_defaults resource-stickiness=1"),
        &[
            ("", "st b | a LOST", "Fence reboot n2; Move a n2 -> n1"),
            ("", "st a b | terminate=true", "Fence reboot n2"),
            ("", "MINORITY a |", "Stop a n1; Start b n2 blocked; Start st n1 blocked"),
            ("", "MINORITY | a LOST", "Stop a n2 blocked; Start b n1 blocked; Start st n1 blocked"),
            ("property no-quorum-policy=freeze", "MINORITY st a |", "Start b n2 blocked"),
            ("property no-quorum-policy=ignore", "MINORITY st a |", "Start b n2"),
            (
                "property no-quorum-policy=suicide",
                "MINORITY a |",
                "Fence reboot n2; Fence reboot n1; Stop a n1",
            ),
        ],
    );
    check("property stonith-enabled=true", &[(A, "|", "")]);
    check(
        "property no-quorum-policy=demote",
        &[(
            &format!("{MS}; {A}"),
            "MINORITY a p:promote master-p=5 | p",
            "Demote p Promoted -> Unpromoted n1; Stop a n1",
        )],
    );
}

#[test]
fn clones_spread_their_instances() {
    check(
        AB,
        &[
            ("clone c a; clone d b meta clone-max=1", "|", "Start a n1; Start a n2; Start b n1"),
            ("clone c a meta clone-max=1", "a | a b", "Stop a n2"),
            ("clone c a; colocation x inf: b c; location l c -inf: n1", "|", "Start b n2; Start a n2"),
            (
                "clone c a; clone d b; order o Mandatory: c d",
                "a:start,monitor/7 b | a b",
                "Recover a n1; Restart b n1; Restart b n2",
            ),
            (
                "clone c a; clone d b meta interleave=true; order o Mandatory: c d",
                "a:start,monitor/7 b | a b",
                "Recover a n1; Restart b n1",
            ),
            (
                "clone c a meta clone-min=2; order o Mandatory: c b",
                "| standby=on",
                "Start b n1 blocked; Start a n1",
            ),
            ("group g a b; clone c g", "a b | a", "Start b n2"),
        ],
    );
    check(
        "primitive u Dummy; clone c u meta globally-unique=true clone-max=3 clone-node-max=2",
        &[("", "NEW | NEW", "Start u n1; Start u n2; Start u n1")],
    );
}

/// The summary for a unique clone `c` and its dependent `d`. In `status`, `u0` stands for the instance `u:0`.
fn unique_changes(more: &str, status: &str) -> String {
    let configuration = "primitive u Dummy; clone c u meta globally-unique=true clone-max=3 clone-node-max=2; \
         primitive d Dummy meta resource-stickiness=100; colocation w inf: d c";
    let mut cluster = Cluster::new(&format!("{configuration}; {more}"), status);
    for history in cluster.status.nodes.iter_mut().flat_map(|node| &mut node.resources) {
        if let Some(number) = history.id.strip_prefix('u').filter(|number| !number.is_empty()) {
            history.id = format!("u:{number}");
            history.agent = cluster.configuration.primitive("u").unwrap().agent.clone();
        }
    }
    cluster.status.nodes.iter_mut().for_each(|node| node.resources.retain(|history| history.id != "u"));
    summary(&cluster.schedule())
}

#[test]
fn unique_instances_do_not_trade_places() {
    let changes = |more: &str| unique_changes(&format!("location l c 500: n1; {more}"), "u0 u2 | u1 d");
    assert_eq!(changes(""), "");
    assert_eq!(changes("location m c -inf: n2"), "Stop u n2; Move d n2 -> n1");
}

#[test]
fn a_unique_instance_that_moves_does_not_displace_another() {
    let changes = unique_changes("location l c inf: n2; location m d 500: n1", "| u1 u2 | u0 d");
    assert_eq!(changes, "Move u n3 -> n1; Move d n3 -> n1");
}

#[test]
fn the_best_instance_is_promoted() {
    let follower =
        "primitive f Dummy; colocation c inf: f ms:Promoted; order o Mandatory: ms:promote f:start";
    check(
        MS,
        &[
            ("", "p | p", ""),
            ("", "p master-p=5 | p master-p=6", "Promote p Unpromoted -> Promoted n2"),
            ("", "p master-p=5 | p:promote master-p=5", ""),
            ("location l ms role=Promoted 10: n1", "p | p", "Promote p Unpromoted -> Promoted n1"),
            ("", "p:promote,monitor/9 master-p=20 | p master-p=10", "Recover p Promoted n1"),
            (
                &format!("{follower}; location l f 9: n2"),
                "p:promote f master-p=5 | p master-p=5",
                "Demote p Promoted -> Unpromoted n1; Promote p Unpromoted -> Promoted n2; Move f n1 -> n2",
            ),
            // Pacemaker would move the instance from n2 to n1, and start another one on n2.
            ("", "master-p=5 | p master-p=1", "Promote p Stopped -> Promoted n1"),
        ],
    );
}

#[test]
fn migrations_are_begun_continued_and_cleaned_up() {
    check(
        "primitive v Dummy meta allow-migrate=true; location l v 5: n2",
        &[
            ("", "v |", "Migrate v n1 -> n2"),
            ("", "v:start,migrate_to |", "Migrate v n1 -> n2"),
            ("", "v:start,migrate_to/1 |", "Recover v n2"),
            ("primitive a Dummy; group g a v", "a v |", "Move a n1 -> n2; Move v n1 -> n2"),
        ],
    );
}

#[test]
fn capacity_goes_to_the_highest_priority() {
    let base = "property placement-strategy=utilization; node 1: n1 utilization cpu=2; node 2: n2 utilization cpu=1; \
                      primitive a Dummy utilization cpu=2";
    check(
        base,
        &[
            ("primitive b Dummy utilization cpu=1", "|", "Start a n1; Start b n2"),
            ("primitive b Dummy utilization cpu=2 meta priority=1", "a |", "Start b n1; Stop a n1"),
        ],
    );
}
