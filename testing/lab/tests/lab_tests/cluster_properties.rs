//! The cluster properties that only the daemon acts on.

use std::time::Duration;

use fixtures::{can_run, cluster};

use crate::advice::await_condition;
use crate::cluster_waits::{DEVICE, TIMEOUT, await_members, kill, restart, start};

#[test]
fn a_fence_agent_gets_as_long_as_the_timeout_allows() {
    if !can_run("a_fence_agent_gets_as_long_as_the_timeout_allows") {
        return;
    }
    let lab = start("fence-timeout", 2, "a", &format!("{DEVICE}\nproperty stonith-timeout=50s"));
    lab.inside("a", "sed -i 's/^touch/sleep 3; touch/' /usr/sbin/fence_test");
    kill(&lab, "b");
    lab.wait_until(TIMEOUT, "a", "stonith_admin -H b | grep 'reboot of b successful'");

    cluster::daemon(&lab, "b", "cluster daemon");
    await_members(&lab, "a", 2);
    lab.wait_until(
        TIMEOUT,
        "a",
        "crm_mon -1 | grep -F 'Online: [ a b ]' && crm -w configure property fencing-timeout=1s",
    );
    kill(&lab, "b");
    await_condition(&lab, "a", "cluster-fencing-failed", "failed for b");
}

#[test]
fn an_unseen_node_is_fenced_after_the_dead_time() {
    if !can_run("an_unseen_node_is_fenced_after_the_dead_time") {
        return;
    }
    for (dead_time, is_fenced) in [("1s", true), ("1h", false)] {
        let lab = start(&format!("dead-{dead_time}"), 2, "a", DEVICE);
        lab.inside_with_timeout(TIMEOUT, "a", &format!("crm -w configure property dc-deadtime={dead_time}"));
        lab.inside("a", "sed -i 's/two_node: 1/&\\n  wait_for_all: 0/' /etc/corosync/corosync.conf");
        kill(&lab, "a");
        kill(&lab, "b");
        restart(&lab, "a");
        lab.wait_until(TIMEOUT, "a", "crm_mon -1 | grep 'with quorum'");
        if is_fenced {
            lab.wait_until(TIMEOUT, "a", "test -e /run/asked");
        } else {
            std::thread::sleep(Duration::from_secs(5));
            lab.inside("a", "! test -e /run/asked");
        }
    }
}

#[test]
fn two_primaries_without_fencing_need_the_acceptance_of_data_loss() {
    if !can_run("two_primaries_without_fencing_need_the_acceptance_of_data_loss") {
        return;
    }
    let lab = start("data-loss", 2, "a", "primitive disk ocf:test:db meta target-role=Stopped");
    let add = "crm configure ms disks disk meta promoted-max=2";
    lab.inside("a", &format!("{add} 2>&1 | grep 'risks data loss'"));
    lab.inside("a", &format!("crm configure property accepts-data-loss=true && {add}"));
}
