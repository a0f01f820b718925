use cluster_manager_api::Level;

use crate::harness::Cluster;

const MIRROR: &str = "primitive disk ocf:test:mirror params drbd_resource=r0
    ms disks disk
    primitive fs Filesystem params device=/dev/drbd0 directory=/srv fstype=ext4
    colocation with-data inf: fs disks:Master
    order data-first inf: disks:promote fs:start";

const VM: &str = "primitive vm ocf:test:vm meta allow-migrate=true";

/// DRBD refuses a promotion while its peer is going down.
#[test]
fn the_peer_is_promoted_only_after_the_leaving_node_has_stopped() {
    let mut cluster = Cluster::new(MIRROR);
    cluster.settle();
    cluster.leaving.insert("a");
    assert_eq!(
        cluster.settle(),
        ["stop fs on a", "demote disk on a", "stop disk on a", "promote disk on b", "start fs on b"]
    );
}

#[test]
fn removed_resources_stop_in_their_former_order() {
    let primitives = "primitive fs ocf:test:fs\nprimitive db ocf:test:db";
    let site =
        format!("{primitives}\nprimitive web ocf:test:web\ngroup site fs db web\nlocation l site 10: a");
    let mut cluster = Cluster::new(&site);
    cluster.settle();
    cluster.configure(&format!("{primitives}\ngroup site fs db\nlocation l site inf: b"));
    assert!(cluster.settle_except("stop web on a").is_empty());
    cluster.configure(&format!("{primitives}\ngroup site fs db\nlocation other site inf: b"));
    assert!(cluster.settle_except("stop web on a").is_empty(), "a new transition has forgotten the order");
    assert_eq!(
        cluster.settle(),
        ["stop web on a", "stop db on a", "stop fs on a", "start fs on b", "start db on b"]
    );
    cluster.configure("");
    assert_eq!(cluster.settle(), ["stop db on b", "stop fs on b"]);

    let mut cluster = Cluster::new(MIRROR);
    cluster.settle();
    cluster.configure("");
    assert_eq!(cluster.settle()[0], "stop fs on a");
}

#[test]
fn a_renamed_resource_starts_after_its_former_self_has_stopped() {
    let mut cluster = Cluster::new("primitive old ocf:test:db\nlocation l old inf: a");
    cluster.settle();
    cluster.configure("primitive new ocf:test:db\nlocation l new inf: a");
    assert_eq!(cluster.settle(), ["stop old on a", "start new on a"]);
}

#[test]
fn a_hung_start_delays_only_related_resources() {
    let slow = "primitive slow ocf:test:a\nprimitive after ocf:test:a\norder o inf: slow after\nlocation l slow inf: a";
    let mut cluster = Cluster::new(slow);
    assert!(cluster.settle_except("start slow on a").is_empty());
    cluster.configure(&format!(
        "{slow}\nprimitive other ocf:test:a\nlocation m other inf: b\nlocation n after inf: b"
    ));
    assert_eq!(cluster.settle_except("start slow on a"), ["start other on b"]);
    assert!(cluster.controller.is_in_transition());
    assert_eq!(cluster.settle(), ["start slow on a", "start after on b"]);
    assert!(!cluster.controller.is_in_transition());
}

#[test]
fn an_aborted_transition_still_notifies_of_what_it_has_done() {
    let mut cluster = Cluster::new("primitive db ocf:test:db\nms dbs db meta notify=true");
    let rounds = cluster.settle();
    // The promotion scores that the starts set have aborted the first transition.
    assert_eq!(rounds[..2], ["start db on a, start db on b", "post-start db on a, post-start db on b"]);
    assert!(rounds.contains(&"promote db on a".to_owned()));
}

#[test]
fn a_held_promotion_waits_with_its_notification_and_what_follows_it() {
    let mut cluster = Cluster::new(&MIRROR.replace("ms disks disk", "ms disks disk meta notify=true"));
    cluster.controller.restrict(true, [].into(), [("disk".to_owned(), Level::Promoted)].into());
    assert_eq!(
        cluster.settle(),
        ["start disk on a, start disk on b", "post-start disk on a, post-start disk on b"]
    );
    assert_eq!(Vec::from_iter(cluster.controller.blocked_by_holds()), ["disk", "fs"]);
    assert!(!cluster.controller.is_in_transition());
    cluster.controller.restrict(true, [].into(), [].into());
    let rounds = cluster.settle();
    assert_eq!([&rounds[1], &rounds[3]], ["promote disk on a", "start fs on a"]);
}

#[test]
fn a_resource_that_allows_it_migrates() {
    let mut cluster = Cluster::new(&format!("{VM}\nlocation l vm inf: a"));
    cluster.settle();
    cluster.configure(&format!("{VM}\nlocation l vm inf: b"));
    assert_eq!(cluster.settle(), ["migrate_to vm on a", "migrate_from vm on b", "stop vm on a"]);
}

#[test]
fn a_failure_expires_without_any_event() {
    let mut cluster = Cluster::new("primitive r ocf:test:a meta failure-timeout=30s\nlocation l r 100: a");
    cluster.settle_except("start r on a");
    cluster.finish("start r on a", Some(1));
    assert_eq!(cluster.settle(), ["stop r on a", "start r on b"]);
    cluster.now_s = 29;
    assert!(cluster.settle().is_empty());
    cluster.now_s = 32;
    assert_eq!(cluster.settle(), ["stop r on b", "start r on a"]);
    assert_eq!(cluster.executors["a"].report()["r"].failures, 0);
}

#[test]
fn nothing_leaves_a_member_before_it_is_fenced() {
    let text = "primitive power stonith:fence_test\nprimitive app ocf:test:a meta requires=quorum";
    let mut cluster = Cluster::new(&format!("{text}\nlocation l app 100: a"));
    cluster.settle();
    cluster.configure(&format!("{text}\nlocation l app 100: b"));
    cluster.settle_except("stop app on a");
    cluster.finish("stop app on a", Some(1));
    assert!(!cluster.settle().concat().contains("start app"));
}

#[test]
fn a_cleanup_neither_duplicates_nor_restarts_an_active_resource() {
    let text = "primitive r ocf:test:a meta resource-stickiness=100 op start op_params extra=1
        property enable-startup-probes=false";
    let mut cluster = Cluster::new(&format!("{text}\nlocation l r 10: b"));
    assert_eq!(cluster.settle(), ["start r on b"]);
    cluster.configure(&format!("{text}\nlocation l r 10: a"));
    cluster.executors.get_mut("b").unwrap().clean_up(None, crate::harness::at(0));
    assert_eq!(cluster.running(), ["probe r on b"]);
    assert!(cluster.settle().is_empty());
}

#[test]
fn nothing_is_promoted_beside_an_instance_that_could_be_neither_demoted_nor_stopped() {
    let text = "primitive p ocf:test:a op stop on-fail=block\nclone ms p meta promotable=true";
    let mut cluster = Cluster::new(text);
    assert!(cluster.settle().concat().contains("promote p on a"));
    cluster.configure(&format!("{text}\nlocation l ms role=Promoted 100: b"));
    for call in ["demote p on a", "stop p on a"] {
        cluster.settle_except(call);
        cluster.finish(call, Some(1));
    }
    assert!(!cluster.settle().concat().contains("promote"));
}

/// Each stop makes `a` the better node, and each start the worse one.
#[test]
fn a_move_ends_although_promotion_scores_keep_reversing_it() {
    let text = "primitive p ocf:test:a\nclone ms p meta promotable=true clone-max=1";
    let mut cluster = Cluster::new(&format!("{text}\nlocation l ms 15: a"));
    cluster.settle();
    cluster.configure(&format!("{text}\nlocation l ms 15: b"));
    cluster.set_promotion_score("a", "p", 10);
    let mut calls: Vec<String> = Vec::new();
    while calls.last().is_none_or(|call| call != "start p on b") {
        assert!(calls.len() < 100, "the move does not end: {calls:?}");
        let call = cluster.running().remove(0);
        cluster.finish(&call, None);
        cluster.set_promotion_score("a", "p", if call == "stop p on a" { 20 } else { 10 });
        calls.push(call);
    }
    assert_eq!(calls[..3], ["demote p on a", "stop p on a", "start p on a"], "the first change counts");
}
