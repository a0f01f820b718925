//! Decisions in which Pacemaker 3 differs from 2.1.5.

use cluster_model::{ExecutionStatus, exit_code};

use crate::cluster::{Cluster, NOW_S, summary};
use crate::decisions::check;

const ABC: &str = "primitive a Dummy; primitive b Dummy; primitive c Dummy";
const PROMOTABLE: &str = "primitive p Stateful; clone ms p meta promotable=true";

#[test]
fn a_colocation_of_one_member_counts_for_its_group() {
    check(
        &format!("{ABC}; group g a b"),
        &[
            ("colocation x inf: b c; location l c 5: n2", "|", "Start c n2; Start a n2; Start b n2"),
            ("colocation x inf: b c; location l g 5: n2", "|", "Start c n2; Start a n2; Start b n2"),
            ("colocation x inf: c a; location l c 5: n2", "|", "Start c n2; Start a n2; Start b n2"),
        ],
    );
}

#[test]
fn mandatory_colocations_come_before_optional_ones() {
    let wishes =
        "colocation x 5000: b a; location l b -inf: n1; colocation y inf: c a; location m c -inf: n2";
    check(ABC, &[(wishes, "|", "Start a n1; Start b n2; Start c n1")]);
}

#[test]
fn a_primary_makes_way_for_an_anti_colocated_dependent_that_has_one_node() {
    check(
        "primitive a Dummy; primitive b Dummy; colocation x -inf: b a; location l b -inf: n2",
        &[
            ("rsc_defaults resource-stickiness=100", "a |", "Move a n1 -> n2; Start b n1"),
            ("rsc_defaults resource-stickiness=inf", "a |", ""),
        ],
    );
}

#[test]
fn a_weak_preference_of_a_dependent_takes_the_sign_of_the_colocation() {
    let base = "primitive a Dummy; primitive b Dummy; colocation x 5000: b a";
    check(base, &[("location l b -50: n2", "|", "Start a n2; Start b n2")]);
}

#[test]
fn nothing_starts_beside_a_group_that_cannot_start() {
    let blocked = "primitive z Dummy meta target-role=Stopped; group g a b; order o Mandatory: z g; colocation x inf: c g";
    check(ABC, &[(blocked, "|", "Start c n1 blocked; Start a n1 blocked; Start b n1 blocked")]);
}

#[test]
fn a_member_starts_only_after_the_later_ones_have_stopped() {
    check(
        "primitive a Dummy; primitive b Dummy; group g a b",
        &[("", "b:start,stop/1 |", "Start a n2 blocked")],
    );
}

#[test]
fn an_instance_stays_although_another_node_is_better() {
    for (clone, status, expected) in [
        ("clone c a; location l c 100: n1", "| a | a", "Start a n1"),
        ("group g a b; clone c g; location l c 100: n1", "| a b | a b", "Start a n1; Start b n1"),
        ("clone c a meta clone-max=1; location l c 100: n1", "| a |", "Move a n2 -> n1"),
    ] {
        let members = if clone.contains("group") {
            "primitive a Dummy; primitive b Dummy"
        } else {
            "primitive a Dummy"
        };
        let mut cluster = Cluster::new(&format!("{members}; {clone}"), status);
        cluster.configuration.options.keeps_instances = false;
        assert_eq!(summary(&cluster.schedule()), expected, "{clone}");
    }
}

#[test]
fn a_cloned_group_that_cannot_stay_is_replaced() {
    let base = "primitive a Dummy; primitive b Dummy; group g a; clone c g; colocation x inf: c b";
    check(base, &[("location l b inf: n2", "a | b", "Stop a n1; Start a n2")]);
}

#[test]
fn an_optional_anti_colocation_avoids_the_promoted_instance_first() {
    let base = format!("primitive a Dummy; {PROMOTABLE}; colocation x -5000: a ms");
    check(&base, &[("", "p | p:start,promote master-p=5", "Start a n1")]);
}

#[test]
fn a_promotion_follows_the_primaries_of_the_promoted_role_once() {
    check(
        &format!("primitive a Dummy; {PROMOTABLE}"),
        &[
            (
                "colocation x 10: ms:Promoted a; location l a inf: n2",
                "p:start,promote master-p=20 | a p master-p=5",
                "",
            ),
            (
                "colocation x 20: ms:Promoted a; location l a inf: n2",
                "p:start,promote master-p=20 | a p master-p=5",
                "Demote p Promoted -> Unpromoted n1; Promote p Unpromoted -> Promoted n2",
            ),
            ("colocation x inf: ms:Promoted a; location l a -inf: n1", "p master-p=5", ""),
        ],
    );
}

#[test]
fn a_cloned_group_is_promoted_beside_its_primary() {
    check(
        "primitive a Dummy; primitive p Stateful; group g p; clone ms g meta promotable=true; location l a inf: n2",
        &[(
            "colocation x 100: ms:Promoted a",
            "p master-p=10 | a p master-p=5",
            "Promote p Unpromoted -> Promoted n2",
        )],
    );
}

#[test]
fn an_expired_failure_to_stop_blocks_nothing() {
    check(
        "primitive a Dummy meta failure-timeout=50 target-role=Stopped",
        &[("", "a:start,stop/5 |", "Stop a n1")],
    );
}

#[test]
fn a_notification_says_nothing_about_the_state() {
    check("primitive a Dummy", &[("", "a:start,stop,notify", "Start a n1")]);
}

#[test]
fn a_pending_monitor_does_not_keep_failures_from_expiring() {
    let configuration = "primitive a Dummy op monitor interval=10 on-fail=block meta failure-timeout=50";
    let mut cluster = Cluster::new(configuration, "a:start/1,monitor,stop");
    let monitor = &mut cluster.status.nodes[0].resources[0].operations[1];
    monitor.execution = ExecutionStatus::Pending;
    monitor.exit_code = exit_code::UNKNOWN;
    assert_eq!(summary(&cluster.schedule()), "Start a n1");
}

#[test]
fn a_member_without_a_controller_is_fenced_after_the_pending_timeout() {
    for (timeout, is_fenced, recheck_s) in
        [(0, false, None), (100, true, None), (101, false, Some(NOW_S + 1))]
    {
        let configuration =
            format!("primitive st stonith:fence_dummy; property node-pending-timeout={timeout}");
        let mut cluster = Cluster::new(&configuration, "st | PENDING");
        let node = &mut cluster.status.nodes[1];
        node.has_controller = false;
        node.expected = None;
        node.member_since_s = Some(NOW_S - 100);
        let transition = cluster.schedule();
        assert_eq!((summary(&transition) == "Fence reboot n2", transition.recheck_s), (is_fenced, recheck_s));
    }
}

#[test]
fn a_transient_capacity_counts() {
    let configuration = "primitive a Dummy utilization cpu=1; property placement-strategy=utilization";
    let mut cluster = Cluster::new(configuration, "|");
    cluster.status.nodes[1].utilization.insert("cpu".to_owned(), "1".to_owned());
    assert_eq!(summary(&cluster.schedule()), "Start a n2");
}

#[test]
fn a_cloned_group_does_not_move_beside_what_it_must_avoid() {
    check(
        "primitive a Dummy; primitive b Dummy; group g a; clone c g meta interleave=true; clone d b",
        &[("colocation x -inf: c d", "a b | a b", "Stop a n1; Stop a n2")],
    );
}

#[test]
fn a_cloned_group_that_nothing_replaces_starts_in_the_next_transition() {
    let base =
        "primitive a Dummy; primitive b Dummy; group g a; clone c g meta clone-max=2; colocation x inf: c b";
    check(
        base,
        &[
            ("location l b inf: n3", "a | a | b", "Stop a n1; Stop a n2"),
            ("location l b inf: n3", "a:start,stop | a:start,stop | b", "Start a n3"),
        ],
    );
}

/// Pacemaker 3.0.0 loses the group's colocation with `b` in this case.
#[test]
fn a_members_colocation_displaces_none_of_its_groups() {
    check(
        &format!("{ABC}; primitive d Dummy; group g d; colocation x inf: g b; colocation y 10: g a"),
        &[("colocation z 10: d c", "a c | b", "Start d n2")],
    );
}

#[test]
fn a_tie_for_promotion_goes_to_the_node_that_the_primary_prefers() {
    check(
        &format!(
            "{PROMOTABLE}; primitive q Stateful; group g q; clone c g meta promotable=true interleave=true"
        ),
        &[(
            "colocation x inf: c:Promoted ms",
            "p q | p q master-p=10",
            "Promote p Unpromoted -> Promoted n2; Promote q Unpromoted -> Promoted n2",
        )],
    );
}
