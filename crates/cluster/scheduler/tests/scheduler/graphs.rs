//! The actions of a transition, and the edges between them.

use cluster_scheduler::{ActionKind, Transition};

use crate::cluster::{Cluster, label};

const MS: &str = "primitive p Stateful; clone ms p meta promotable=true";
const FOLLOWER: &str =
    "primitive f Dummy; colocation c inf: f ms:Promoted; order o Mandatory: ms:promote f:start";

fn labels(transition: &Transition) -> Vec<String> {
    transition.actions.iter().filter_map(|action| label(&action.kind)).collect()
}

fn waits_for(transition: &Transition, then: usize, first: usize) -> bool {
    transition.actions[then].inputs.iter().any(|&input| input == first || waits_for(transition, input, first))
}

/// `chains` names all actions. In `x < y`, y waits for x; `,` separates the chains.
fn check(configuration: &str, status: &str, chains: &str) {
    let transition = Cluster::new(configuration, status).schedule();
    let mut expected: Vec<&str> =
        chains.split([',', '<']).map(str::trim).filter(|own| !own.is_empty()).collect();
    expected.sort_unstable();
    expected.dedup();
    let mut actual = labels(&transition);
    actual.sort_unstable();
    assert_eq!(actual, expected);
    let position = |name: &str| {
        transition
            .actions
            .iter()
            .position(|action| label(&action.kind).is_some_and(|own| own == name.trim()))
            .unwrap()
    };
    for chain in chains.split(',') {
        for pair in chain.split('<').collect::<Vec<&str>>().windows(2) {
            assert!(waits_for(&transition, position(pair[1]), position(pair[0])), "no path for {pair:?}");
        }
    }
}

#[test]
fn a_start_waits_for_all_probes() {
    check(
        "primitive a Dummy op monitor interval=10",
        "NEW | NEW",
        "a probe n1 < a start n1 < a monitor n1, a probe n2 < a start n1",
    );
}

#[test]
fn nothing_starts_while_a_joining_node_cannot_be_probed() {
    check("primitive a Dummy; primitive st stonith:fence_dummy", "st | NEW PENDING", "");
}

#[test]
fn a_group_stops_in_reverse_order_before_it_starts_elsewhere() {
    check(
        "primitive a Dummy; primitive b Dummy; group g a b",
        "a b shutdown=1 |",
        "b stop n1 < a stop n1 < a start n2 < b start n2, a stop n1 < shutdown n1",
    );
}

#[test]
fn a_switchover_demotes_before_it_promotes() {
    check(
        &format!("{MS}; {FOLLOWER}"),
        "p:promote f master-p=1 | p master-p=5",
        "f stop n1 < p demote n1 < p promote n2 < f start n2",
    );
}

#[test]
fn a_takeover_waits_for_fencing() {
    check(
        &format!("{MS}; {FOLLOWER}; primitive st stonith:fence_dummy"),
        "st p master-p=5 | LOST p:promote f master-p=5",
        "reboot n2 < p promote n1 < f start n1",
    );
}

#[test]
fn a_node_is_unfenced_before_its_first_probe() {
    check(
        "primitive st stonith:fence_scsi meta provides=unfencing; primitive a Dummy; location l a 1: n2",
        "st #node-unfenced=1 | NEW",
        "on n2 < st probe n2, on n2 < a probe n2 < a start n2",
    );
}

#[test]
fn a_change_of_role_replaces_the_monitor() {
    check(
        "primitive p Stateful op monitor interval=9 role=Promoted op monitor interval=10; clone ms p meta promotable=true",
        "p:start,monitor master-p=5",
        "p cancel n1 < p promote n1 < p monitor n1",
    );
}

#[test]
fn maintenance_ends_monitors() {
    check("primitive a Dummy op monitor interval=10 meta maintenance=true", "a:start,monitor", "a cancel n1");
}

#[test]
fn an_orphan_is_stopped_and_forgotten() {
    check("", "gone", "gone stop n1 < gone delete n1");
}

#[test]
fn an_expired_failure_is_cleared() {
    check(
        "primitive a Dummy op monitor interval=10 meta failure-timeout=50",
        "a:start,monitor/7",
        "a clear n1, a monitor n1",
    );
}

#[test]
fn a_migration_ends_with_a_stop_on_the_source() {
    let configuration = "primitive v Dummy meta allow-migrate=true; location l v 5: n2";
    check(configuration, "v |", "v migrate_to n1 < v migrate_from n2 < v stop n1");
    check(configuration, "v:start,migrate_to |", "v migrate_from n2 < v stop n1");
    check(configuration, "v:start,migrate_to | v:migrate_from", "v stop n1");
}

#[test]
fn resources_that_avoid_each_other_never_overlap() {
    check(
        "primitive a Dummy; primitive b Dummy; colocation c -inf: b a; location l a inf: n1",
        "b |",
        "b stop n1 < a start n1, b stop n1 < b start n2",
    );
}

#[test]
fn a_restart_under_a_promoted_instance_takes_its_dependents_along() {
    check(
        &format!("primitive b Dummy params x=1; {MS}; {FOLLOWER}; order under Mandatory: b ms"),
        "b:start* p:promote f master-p=5",
        "f stop n1 < p demote n1 < p stop n1 < b stop n1 < b start n1 < p start n1 < p promote n1 < f start n1",
    );
}

#[test]
fn nothing_stops_under_a_blocked_resource() {
    let base = "primitive b Dummy meta target-role=Stopped; primitive a Dummy";
    check(&format!("{base}; order o Mandatory: b a"), "b a:start,stop/1", "");
    check(&format!("{base}; clone c a; order o Mandatory: b c"), "b a:start,stop/1", "");
    check(&format!("{base}; group g a; order o Mandatory: b g"), "b a:start,stop/1", "");
    check(&format!("{base}; clone c b; order o Mandatory: c a"), "b a:start,stop/1", "");
    check(&format!("{base}; group g b; order o Mandatory: g a"), "b a:start,stop/1", "");
    let between = "primitive m Dummy; clone c m; order o Mandatory: b c; order p Mandatory: c a";
    check(&format!("{base}; {between}"), "b m a:start,stop/1", "");
}

#[test]
fn nothing_stops_under_an_instance_that_a_blocked_dependent_keeps_active() {
    let configuration = "primitive b Dummy meta target-role=Stopped; primitive m Dummy; clone c m; \
         primitive a Dummy; clone d a meta interleave=true; order o Mandatory: b c; order p Mandatory: c d";
    check(configuration, "b m a:start,stop/1 | m", "m stop n2");
}

#[test]
fn no_instance_starts_on_the_node_of_a_blocked_one() {
    let configuration =
        "primitive p Stateful op monitor interval=10 on-fail=block; clone ms p meta promotable=true";
    check(configuration, "standby=on | p master-p=20 | p:start,monitor/1", "p promote n2");
}

#[test]
fn a_cloned_group_is_not_promoted_while_a_blocked_member_is_promoted_elsewhere() {
    let configuration = "primitive p Stateful op monitor interval=9 role=Promoted on-fail=block; primitive q Stateful; \
         group g p q; clone ms g meta promotable=true";
    check(configuration, "p:start,promote,monitor/9 master-p=5 standby=on | p q master-p=5 master-q=5", "");
}

#[test]
fn a_blocked_member_keeps_its_cloned_group_promoted() {
    let configuration = "primitive p Stateful; primitive q Stateful op monitor interval=9 role=Promoted on-fail=block; \
         group g p q; clone ms g meta promotable=true; location l ms role=Promoted 500: n2";
    check(configuration, "p:start,promote q:start,promote,monitor/9 master-p=5 | p q master-p=5", "");
}

#[test]
fn a_blocked_member_does_not_displace_another_instance_of_its_group() {
    let configuration = "primitive p Dummy; primitive q Dummy; group g p q; clone c g";
    check(configuration, "p q:start,stop/1 | p q", "");
}

#[test]
fn dependents_stop_before_an_instance_whose_probe_has_failed() {
    let configuration = format!("{MS} target-role=Stopped; {FOLLOWER}");
    check(&configuration, "p:probe/1 f", "f stop n1 < p stop n1");
}

#[test]
fn a_dependent_clone_stops_before_an_instance_whose_probe_has_failed() {
    let dependent = "primitive f Dummy; clone d f; colocation c inf: d ms:Promoted; order o Mandatory: ms:promote d:start";
    check(&format!("{MS} target-role=Stopped; {dependent}"), "p:probe/1 f", "f stop n1 < p stop n1");
}

#[test]
fn a_dependent_does_not_start_on_a_node_to_which_its_base_cannot_move() {
    let configuration = "primitive b Dummy; clone base b meta clone-max=2; location l base -inf: n1; \
         primitive a Dummy; clone c a; colocation w inf: c base; order o Mandatory: base c";
    check(configuration, "b a:start,stop/1 | b |", "a start n2");
}

#[test]
fn nothing_is_promoted_while_a_blocked_dependent_prevents_the_demotion() {
    let constraints = "colocation c inf: d ms:Promoted; order o Mandatory: ms:promote d:start";
    for (dependent, id) in [
        ("primitive d Dummy", "d"),
        ("primitive f Dummy; clone d f", "f"),
        ("primitive f Dummy; group d f", "f"),
    ] {
        let configuration = format!("{MS}; {dependent}; {constraints}; location l ms role=Promoted -inf: n1");
        let status = format!("p:promote {id}:start,stop/1 master-p=5 | p master-p=5");
        check(&configuration, &status, "");
    }
}

#[test]
fn instances_are_notified_around_each_step() {
    let configuration = "primitive a Dummy; clone c a meta notify=true";
    check(
        configuration,
        "a |",
        "a pre-start n1 < a start n2 < a post-start n1, a start n2 < a post-start n2",
    );
    check(
        &format!("{configuration}; primitive st stonith:fence_dummy"),
        "st a | LOST a",
        "a pre-stop n1 < a post-stop n1, reboot n2 < a post-stop n1",
    );
    let transition = Cluster::new(configuration, "a |").schedule();
    let after =
        transition.actions.iter().find(|own| label(&own.kind).is_some_and(|name| name == "a post-start n2"));
    let ActionKind::Agent(call) = &after.unwrap().kind else { panic!("not an agent's action") };
    assert!(after.unwrap().survives_abort);
    let variables =
        ["clone", "notify_start_resource", "notify_start_uname", "notify_active_uname", "notify_stop_uname"];
    assert_eq!(variables.map(|name| &*call.meta[name]), ["1", "a:1", "n2", "n1", " "]);
}

#[test]
fn the_node_with_more_priority_is_fenced_later() {
    let delay_s = |status: &str| {
        let configuration = "property priority-fencing-delay=15; primitive a Dummy meta priority=1; primitive st stonith:fence_dummy";
        Cluster::new(configuration, status).schedule().actions.iter().find_map(|action| match &action.kind {
            ActionKind::Fence(fence) => Some(fence.delay.as_secs()),
            _ => None,
        })
    };
    assert_eq!(
        [delay_s("st | LOST a"), delay_s("st a | LOST"), delay_s("st | LOST a |")],
        [Some(15), Some(0), Some(0)]
    );
}

#[test]
fn a_cycle_of_orders_is_left_out_with_a_warning() {
    let configuration = "primitive a Dummy; primitive b Dummy; primitive c Dummy; order o Mandatory: a b; order p Mandatory: b a";
    let transition = Cluster::new(configuration, "").schedule();
    assert_eq!(labels(&transition), ["c start n1"]);
    assert!(transition.warnings[0].contains("cycle"), "{:?}", transition.warnings);
    assert!(transition.placements[0].obstacle.is_some());
}
