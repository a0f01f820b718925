//! Resources start nowhere while an unclean node may run them, or while the stored CIB cannot be served.

use std::time::Duration;

use fixtures::{TestLab, can_run, cluster};

use crate::advice::advised_command;

const TIMEOUT: Duration = Duration::from_secs(30);

const NODES: [(&str, &str); 3] = [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4")];

/// A resource agent that is active while /run/db exists. `start` blocks while /run/slow exists. Every call is
/// logged.
const AGENT: &str = r#"#!/bin/sh
echo $1 >> /run/calls
case $1 in
    start) while test -e /run/slow; do sleep 0.05; done; touch /run/db;;
    stop) rm -f /run/db;;
    monitor) test -e /run/db || exit 7;;
esac"#;

/// A fence agent that powers nothing off, and reports success once /run/works exists.
const FENCE_AGENT: &str = "#!/bin/sh\ngrep -q action=reboot || exit 0\ntouch /run/asked\ntest -e /run/works";

const DEVICE: &str = "crm configure primitive power stonith:fence_test params pcmk_host_list='a b c'";

const SLEEPER: &str = "ocf:lockstep:anything params binfile=/bin/sleep cmdline_options=600";

const DAEMON: &str = "-f '[c]luster daemon'";

/// Boots the lab servers `a`, `b` and `c`, and starts the cluster daemon on the first `running` of them. The
/// cluster resource `db` prefers `a`, then `b`.
fn cluster(name: &str, running: usize) -> TestLab {
    let lab = TestLab::with_servers(name, &["a", "b", "c"]);
    cluster::configure(&lab, &NODES, None, 1000);
    for (server, _) in NODES {
        lab.inside(server, "rm -rf /var/lib/pacemaker");
        cluster::install_agent(&lab, server, "db", AGENT);
        cluster::install_fence_agent(&lab, server, "fence_test", FENCE_AGENT);
    }
    NODES[..running].iter().for_each(|(server, _)| cluster::daemon(&lab, server, "cluster daemon"));
    lab.wait_until(TIMEOUT, "a", &format!("test $(corosync-quorumtool -l | grep -c '1 [abc]') = {running}"));
    lab.wait_until(
        TIMEOUT,
        "a",
        "crm configure <<END
         primitive db ocf:test:db op monitor interval=200ms
         location first db 200: a
         location second db 100: b\nEND",
    );
    lab
}

/// Waits until the cluster manager on `server` reports `node` as UNCLEAN and has nothing left to do. Then
/// asserts that it has not started the test resource `db`.
#[track_caller]
fn waits_for(lab: &TestLab, server: &str, node: &str) {
    let reported = format!("lockstep status | grep -q '{node} (nodeid .) may still.*cluster-node-unclean'");
    lab.wait_until(TIMEOUT, server, &reported);
    lab.wait_until(TIMEOUT, server, &format!("crm status | grep -q 'Node {node}: UNCLEAN'"));
    lab.wait_until(TIMEOUT, server, "timeout 20 crm -w resource cleanup db");
    lab.inside(server, "sleep 0.5; test ! -e /run/db");
}

fn stop_daemon(lab: &TestLab, server: &str, signal: &str) {
    lab.inside(server, &format!("pkill -{signal} {DAEMON}"));
    lab.wait_until(TIMEOUT, server, &format!("! pgrep {DAEMON}"));
}

#[test]
fn a_lost_coordinator_is_unclean_until_it_is_fenced() {
    if !can_run("a_lost_coordinator_is_unclean_until_it_is_fenced") {
        return;
    }
    let lab = cluster("unclean", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    lab.fault(&["pause", "a"]);
    waits_for(&lab, "b", "a");

    // The new coordinator has never seen the lost node.
    stop_daemon(&lab, "b", "TERM");
    cluster::daemon(&lab, "b", "cluster daemon");
    waits_for(&lab, "b", "a");

    lab.inside("b", DEVICE);
    lab.wait_until(TIMEOUT, "c", "test -e /run/asked");
    waits_for(&lab, "b", "a");
    lab.inside("c", "touch /run/works");
    lab.wait_until(TIMEOUT, "b", "test -e /run/db && ! lockstep status | grep cluster-node-unclean");

    // The fence device lied: the node returns, and only its own instance is stopped.
    lab.inside("b", "crm -w resource move db b; : > /run/calls");
    lab.fault(&["resume", "a"]);
    lab.wait_until(TIMEOUT, "a", "test ! -e /run/db && crm status | grep -q 'Online: . a b c'");
    lab.inside("b", "cat /var/log/cluster; test -e /run/db && ! grep stop /run/calls");
}

#[test]
fn a_node_is_clean_when_it_has_left_or_an_administrator_says_so() {
    if !can_run("a_node_is_clean_when_it_has_left_or_an_administrator_says_so") {
        return;
    }
    let lab = cluster("clean", 2);
    waits_for(&lab, "a", "c");
    lab.inside("b", "lockstep cluster confirm-off 3");
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    cluster::daemon(&lab, "c", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'Online: . a b c'");

    stop_daemon(&lab, "a", "TERM");
    lab.wait_until(TIMEOUT, "b", "test -e /run/db");
    // A starting node learns from the others which nodes left cleanly.
    stop_daemon(&lab, "c", "TERM");
    cluster::daemon(&lab, "a", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    cluster::daemon(&lab, "c", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'Online: . a b c'");

    // In maintenance mode, monitors pause and a leaving node keeps its resources running.
    // The cluster refuses changes until the view with c has its write lease.
    lab.wait_until(TIMEOUT, "a", "crm -w configure property maintenance-mode=true");
    lab.inside("a", "sleep 0.3; : > /run/calls");
    lab.inside("a", "sleep 1; test ! -s /run/calls");
    stop_daemon(&lab, "a", "TERM");
    lab.wait_until(TIMEOUT, "b", "crm configure property maintenance-mode=false");
    waits_for(&lab, "b", "a");
    lab.inside("b", "crm configure property stonith-enabled=false");
    lab.wait_until(TIMEOUT, "b", "test -e /run/db");
}

#[test]
fn what_a_node_in_maintenance_leaves_running_is_neither_started_again_nor_forgotten() {
    if !can_run("what_a_node_in_maintenance_leaves_running_is_neither_started_again_nor_forgotten") {
        return;
    }
    let lab = cluster("left-running", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    lab.wait_until(TIMEOUT, "b", "crm -w node maintenance a");
    stop_daemon(&lab, "a", "TERM");
    lab.wait_until(TIMEOUT, "b", "lockstep status | grep -q 'it waits for what was left running on a'");
    lab.inside("b", "crm configure show | sed 's/ db / other /' > /run/renamed");
    for renaming in ["crm configure rename db other", "crm configure load replace /run/renamed"] {
        assert!(lab.expect_status("b", renaming, 1).contains("may still be active on a"));
    }
    assert!(lab.expect_status("b", "crm -w resource move db b", 1).contains("db is not running on b"));
    lab.inside("b", "crm resource clear db && test ! -e /run/db");

    cluster::daemon(&lab, "a", "cluster daemon");
    lab.wait_until(TIMEOUT, "b", "crm status | grep -q 'db.*Started a'");
    lab.wait_until(TIMEOUT, "b", "crm -w configure delete db");
    for signal in ["KILL", "TERM"] {
        stop_daemon(&lab, "a", signal);
        cluster::daemon(&lab, "a", "cluster daemon");
        lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'db.*ORPHANED Started a'");
    }
    lab.wait_until(TIMEOUT, "b", "crm -w node ready a");
    lab.wait_until(TIMEOUT, "a", "test ! -e /run/db");
}

#[test]
fn a_node_stays_suspect_after_the_others_have_forgotten_what_it_runs() {
    if !can_run("a_node_stays_suspect_after_the_others_have_forgotten_what_it_runs") {
        return;
    }
    let lab = cluster("forgotten", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    lab.wait_until(TIMEOUT, "b", "crm -w configure property maintenance-mode=true");
    ["a", "b", "c"].into_iter().for_each(|server| stop_daemon(&lab, server, "TERM"));
    ["b", "c"].into_iter().for_each(|server| cluster::daemon(&lab, server, "cluster daemon"));
    lab.wait_until(TIMEOUT, "b", "crm resource status db 2>&1 | grep -q 'db may still be active on a'");
    assert!(lab.expect_status("b", "crm configure rename db other", 1).contains("may still be active on a"));
}

#[test]
fn what_was_taken_over_without_fencing_does_not_count_as_stopped() {
    if !can_run("what_was_taken_over_without_fencing_does_not_count_as_stopped") {
        return;
    }
    let lab = cluster("superseded", 3);
    lab.wait_until(
        TIMEOUT,
        "b",
        "crm -w resource meta db set requires quorum && crm resource status db | grep 'on: a'",
    );
    lab.fault(&["pause", "a"]);
    lab.wait_until(TIMEOUT, "b", "test -e /run/db && crm -w resource restart db");
    assert!(lab.expect_status("b", "crm -w resource stop db", 1).contains("db may still be active on a"));
    lab.inside("b", "crm resource status db 2>&1 | grep 'db may still be active on a'");
    lab.inside("b", "lockstep cluster confirm-off a");
    lab.wait_until(TIMEOUT, "b", "crm -w resource stop db");
}

#[test]
fn a_shadow_says_what_it_changes() {
    if !can_run("a_shadow_says_what_it_changes") {
        return;
    }
    let lab = cluster("shadow", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db && crm_shadow --batch --force --create draft");
    lab.inside("a", "CIB_shadow=draft crm -w resource stop db 2>&1 | grep 'only .*shadow.draft has changed'");
    lab.inside("a", &format!("crm -w configure <<END\nprimitive web {SLEEPER}\nEND"));
    lab.inside("a", "crm_shadow --commit draft --force 2>&1 | grep 'which the shadow lacks: web$'");
}

#[test]
fn a_resource_that_is_removed_while_its_node_is_away_is_stopped_there() {
    if !can_run("a_resource_that_is_removed_while_its_node_is_away_is_stopped_there") {
        return;
    }
    let lab = cluster("removed-while-away", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    // A transient attribute outranks the permanent one that `crm node` sets.
    lab.inside(
        "b",
        "crm_attribute -N a -n maintenance -v false -l reboot && crm_standby -N c -v off -l reboot",
    );
    lab.inside("b", "crm -w node standby c && crm node show c | grep standby");
    lab.wait_until(TIMEOUT, "b", "crm -w node maintenance a");
    stop_daemon(&lab, "a", "TERM");
    lab.wait_until(TIMEOUT, "b", "crm configure delete db 2>&1 | grep -q 'may still be active on a'");
    assert!(lab.expect_status("b", "crm_resource --force-start -r db", 107).contains("already active"));
    lab.inside("b", "crm --force configure delete db");
    lab.wait_until(TIMEOUT, "b", "lockstep status | grep -q 'db.*left running on a'");
    cluster::daemon(&lab, "a", "cluster daemon");
    lab.wait_until(TIMEOUT, "b", "crm status | grep -q 'db.*ORPHANED Started a'");
    lab.wait_until(TIMEOUT, "b", "crm -w node ready a");
    lab.wait_until(TIMEOUT, "a", "test ! -e /run/db");
}

#[test]
fn a_node_that_leaves_in_maintenance_finds_what_was_started_by_hand() {
    if !can_run("a_node_that_leaves_in_maintenance_finds_what_was_started_by_hand") {
        return;
    }
    let lab = cluster("moved-by-hand", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    lab.inside("a", "crm -w configure property maintenance-mode=true && rm /run/db");
    lab.inside("c", "touch /run/db");
    stop_daemon(&lab, "c", "TERM");
    lab.wait_until(TIMEOUT, "a", "crm -w resource refresh db");
    lab.wait_until(TIMEOUT, "a", "crm -w configure property maintenance-mode=false");
    lab.inside("a", "crm status | grep -q 'c.*UNCLEAN' && test ! -e /run/db");
}

#[test]
fn a_resource_that_runs_twice_is_critical() {
    if !can_run("a_resource_that_runs_twice_is_critical") {
        return;
    }
    let lab = cluster("twice", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    lab.inside(
        "b",
        "crm -w resource meta db set multiple-active block && touch /run/db && crm resource refresh db",
    );
    let advised = advised_command(&lab, "c", "resource-duplicated", "started on 2 nodes");
    lab.inside("b", &format!("rm /run/db && {advised}"));
    lab.wait_until(TIMEOUT, "c", "lockstep status | grep -q 'OK.*db.*started on a$'");
}

#[test]
fn a_node_stays_while_an_unmanaged_resource_needs_one_that_has_to_stop() {
    if !can_run("a_node_stays_while_an_unmanaged_resource_needs_one_that_has_to_stop") {
        return;
    }
    let lab = cluster("blocked-stop", 3);
    lab.inside("a", &format!("crm -w configure <<END\nprimitive web {SLEEPER}\ngroup site db web\nEND"));
    lab.inside("a", &format!("crm -w resource unmanage web && test -e /run/db && pkill {DAEMON}"));
    // The daemon gives the coordinator two minutes, and then tries by itself.
    std::thread::sleep(Duration::from_secs(130));
    let advised = advised_command(&lab, "a", "cluster-stop-blocked", "web is unmanaged");
    lab.inside("b", &advised);
    lab.wait_until(TIMEOUT, "b", "crm status 2>&1 | grep -q 'db may still be active on a'");
    lab.wait_until(TIMEOUT, "b", "crm status | grep -q 'Node a: OFFLINE (maintenance)'");
    lab.inside("b", "test ! -e /run/db");
    lab.inside("a", "test -e /run/db");
}

#[test]
fn a_resource_whose_stop_has_failed_is_deleted_only_by_force() {
    if !can_run("a_resource_whose_stop_has_failed_is_deleted_only_by_force") {
        return;
    }
    let lab = cluster("stuck", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    // The agent cannot remove a directory.
    lab.inside(
        "a",
        "crm -w resource unmanage db && rm /run/db && mkdir /run/db && crm -w resource manage db",
    );
    lab.wait_until(TIMEOUT, "a", "crm -w resource stop db 2>&1 | grep -q 'its stop has failed'");
    for (removal, status) in [
        ("crm configure delete db", 1),
        ("crm_resource -D -r db -t primitive", 107),
        ("cibadmin -D -X '<primitive id=\"db\"/>'", 107),
    ] {
        assert!(lab.expect_status("b", removal, status).contains("the stop of `db` has failed on a"));
    }
    assert!(lab.expect_status("b", "crm_resource --force-start -r db", 107).contains("already active"));
    lab.inside("b", "crm configure show db && crm --force configure delete db");
    lab.wait_until(
        TIMEOUT,
        "b",
        "lockstep status | grep -q 'removed from the configuration, but not stopped'",
    );
}

#[test]
fn a_member_of_a_group_in_maintenance_is_deleted_only_by_force() {
    if !can_run("a_member_of_a_group_in_maintenance_is_deleted_only_by_force") {
        return;
    }
    let lab = cluster("paused-member", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    lab.inside("a", "crm -w configure group site db && crm -w resource maintenance site on");
    assert!(lab.expect_status("b", "crm configure delete db", 1).contains("deleting it would stop it"));
    lab.inside("a", "crm -w --force configure delete db && test ! -e /run/db");
}

#[test]
fn a_running_resource_is_not_deleted_under_one_that_depends_on_it() {
    if !can_run("a_running_resource_is_not_deleted_under_one_that_depends_on_it") {
        return;
    }
    let lab = cluster("dependent", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    for (relation, id) in [("group site db web", "site"), ("order after Mandatory: db web", "after")] {
        lab.inside("a", &format!("crm -w configure <<END\nprimitive web {SLEEPER}\n{relation}\nEND"));
        assert!(lab.expect_status("a", "crm configure delete db", 1).contains("`web` depends on it"));
        let refusal = lab.expect_status("a", "crm_resource --delete -r db -t primitive || exit 1", 1);
        assert!(refusal.contains("`web` depends on it"), "{refusal}");
        let deletion = "cibadmin --delete --xml-text '<primitive id=\"db\"/>' || exit 1";
        assert!(lab.expect_status("a", deletion, 1).contains("`web` depends on it"));
        lab.inside("a", &format!("EDITOR='sed -i /^[a-z]*.{id}/d' crm -w configure edit {id}"));
    }
    lab.inside("a", "crm -w configure delete db && test ! -e /run/db");
}

#[test]
fn no_tool_takes_a_mount_from_under_its_service() {
    if !can_run("no_tool_takes_a_mount_from_under_its_service") {
        return;
    }
    let lab = cluster("safeguard", 3);
    let mount = "ocf:heartbeat:Filesystem params device=none directory=/srv fstype=tmpfs";
    lab.inside("a", &format!("crm -w configure <<END\nprimitive fs {mount}\ngroup site fs db\nEND"));
    lab.wait_until(TIMEOUT, "a", "test -e /run/db && touch /srv/file");
    lab.inside("a", "cibadmin --query | sed 's/\"fs/\"data/g' > /run/renamed.xml");
    for (command, objection) in [
        ("cibadmin --replace --xml-file /run/renamed.xml".to_owned(), "would become `data`"),
        ("cibadmin --empty > /run/empty.xml; cibadmin --replace -x /run/empty.xml".to_owned(), "repeat it with --force"),
        ("crm_shadow -b -e none && crm_shadow -C none -f".to_owned(), "the shadow has no resources"),
        ("crm configure show | head -n 1 | sed 's/$/ \\\\/' | crm configure load replace -".to_owned(), "may be cut off"),
        ("crm configure show type:node | crm configure load replace -".to_owned(), "has no resources"),
        ("crm resource meta site set collocated false".to_owned(), "without the data in `fs`"),
        (format!("crm configure primitive data {mount}"), "`data` would control the same thing"),
        (
            "crm configure primitive data ocf:lockstep:Filesystem params device=x directory=/srv/ fstype=tmpfs".to_owned(),
            "`data` would control the same thing",
        ),
        (
            "crm configure <<END\nmodgroup site remove fs\nlocation away fs inf: b\nEND".to_owned(),
            "`fs` would stop or move under `db`",
        ),
        (
            "crm configure <<END\nmodgroup site remove fs\nlocation away fs inf: b\nlocation off db -inf: a\nEND".to_owned(),
            "`fs` would stop or move under `db`",
        ),
        (
            "crm configure <<END\nmodgroup site remove fs\nlocation here fs inf: a\nlocation off db inf: b\nEND".to_owned(),
            "`db` could then run without the data in `fs`",
        ),
    ] {
        let refusal = lab.expect_status("a", &format!("({command}\n) || exit 1"), 1);
        assert!(refusal.contains(objection), "{command}: {refusal}");
    }
    lab.inside("a", "echo kept > /run/saved && ! crm configure save type:primitve /run/saved");
    assert_eq!(lab.inside("a", "test -e /srv/file && cat /run/saved"), "kept\n");

    for (pause, resume) in [
        ("crm maintenance on", "crm maintenance off"),
        ("crm node maintenance a", "crm node ready a"),
        (
            "crm configure property stop-orphan-resources=false",
            "crm configure property stop-orphan-resources=true",
        ),
    ] {
        let refusal = lab.expect_status("a", &format!("{pause} && crm configure delete db"), 1);
        assert!(refusal.contains("`db` would keep running"), "{pause}: {refusal}");
        lab.inside("a", resume);
    }

    // The stopped `db` is all that ties `app` to the mount.
    let app =
        format!("primitive app {SLEEPER}\ncolocation beside inf: app db\norder after Mandatory: db app");
    lab.inside("a", &format!("crm -w configure <<END\n{app}\nEND"));
    lab.inside("a", "crm -w resource stop db");
    assert_eq!(lab.inside("a", "crm resource status site"), "resource site is partly running on: a\n");
    assert!(lab.expect_status("a", "crm configure delete db", 1).contains("`app` could then run"));
    lab.inside("a", "crm -w resource stop app && crm configure delete db");
}

#[test]
fn the_filesystem_agent_tells_its_own_mount_from_others() {
    if !can_run("the_filesystem_agent_tells_its_own_mount_from_others") {
        return;
    }
    let lab = cluster("own-mount", 3);
    let _disk = fixtures::SharedDisk::attach(&lab, &["a"], "/dev/disk0");
    lab.inside("a", "mkfs.ext2 -q /dev/disk0 && mount -t tmpfs leftover /srv");
    let mount = "ocf:lockstep:Filesystem params device=/dev/disk0 directory=/srv fstype=ext4";
    let script =
        format!("crm -w configure <<END\nprimitive fs {mount}\nlocation only fs rule -inf: #uname ne a\nEND");
    assert!(lab.expect_status("a", &script, 1).contains("the start of fs on a"));
    lab.inside(
        "a",
        "crm status | grep 'leftover is mounted on /srv' && umount /srv && crm -w resource cleanup fs",
    );
    lab.wait_until(TIMEOUT, "a", "test -d /srv/lost+found");
    let incomplete_stop = "/usr/local/bin/lockstep ocf Filesystem stop";
    lab.inside("a", &format!("OCF_RESKEY_directory=/mnt {incomplete_stop}"));
    lab.expect_status("a", &format!("OCF_RESKEY_directory=/srv {incomplete_stop}"), 2);
    lab.inside("a", "mkdir /srv/www /www && mount --bind /srv/www /www && mount -t tmpfs over /srv");
    lab.inside("a", "crm -w resource stop fs && ! grep -E ' /(srv|www) ' /proc/mounts");

    // Containers with a volume on the device: one is idle, and one keeps its mount busy.
    lab.inside("a", "crm -w resource start fs");
    for (name, directory) in [("idle", "/"), ("busy", "/srv")] {
        let program = format!("cd {directory} && echo $$ > /run/{name} && exec sleep 600");
        lab.inside("a", &format!("setsid -f unshare --mount sh -c '{program}' </dev/null >/dev/null 2>&1"));
        lab.wait_until(TIMEOUT, "a", &format!("grep ' /srv ' /proc/$(cat /run/{name})/mounts"));
    }
    lab.inside("a", "crm -w resource stop fs && ! grep -s ' /srv ' /proc/[0-9]*/mounts | grep .");
    lab.inside("a", "kill -0 $(cat /run/idle)");
}

#[test]
fn an_invalid_address_fails_only_to_start() {
    if !can_run("an_invalid_address_fails_only_to_start") {
        return;
    }
    let lab = cluster("bad-address", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    let definition = "crm -w configure primitive address ocf:lockstep:IPaddr2 params ip=10.1.0.21/24";
    assert!(lab.expect_status("a", definition, 1).contains("the start of address on a"));
    let status = lab.inside("a", "crm status");
    assert!(status.contains("is not an IP address") && !status.contains("blocked"), "{status}");
    lab.inside("a", "crm resource param address set ip 10.1.0.21 && crm -w resource cleanup address");
    lab.inside("a", "crm resource status address | grep 'is running on'");
}

#[test]
fn nothing_stops_under_an_unmanaged_resource_that_is_ordered_after_it() {
    if !can_run("nothing_stops_under_an_unmanaged_resource_that_is_ordered_after_it") {
        return;
    }
    let lab = cluster("undermined", 3);
    let web = format!("primitive web {SLEEPER}\ngroup site web\nlocation here site rule -inf: #uname ne a");
    let base = "delete first second\nclone dbs db\norder after Mandatory: dbs site";
    lab.inside("a", &format!("crm -w resource stop db && crm -w configure <<END\n{web}\n{base}\nEND"));
    lab.inside("a", "crm -w resource start db && crm resource status web | grep 'on: a'");
    lab.inside("a", "crm -w resource unmanage web");
    assert!(lab.expect_status("a", "crm -w node standby a", 1).contains("web is still active on a"));
    lab.inside("a", "test -e /run/db && crm -w resource manage web && test ! -e /run/db");
    lab.inside(
        "a",
        "crm -w node online a && crm -w node standby a 2>&1 | grep 'no other node has taken over web'",
    );
}

#[test]
fn a_demotion_that_is_awaited_fails_while_the_resource_stays_promoted() {
    if !can_run("a_demotion_that_is_awaited_fails_while_the_resource_stays_promoted") {
        return;
    }
    const PROMOTABLE: &str = "#!/bin/sh
case $1 in
    start) echo 0 > /run/role; crm_master -l reboot -v 5;;
    promote) echo 8 > /run/role;;
    demote) echo 0 > /run/role;;
    stop) rm -f /run/role;;
    monitor) exit $(cat /run/role || echo 7);;
esac";
    let lab = cluster("demotion", 3);
    let agent = "/usr/lib/ocf/resource.d/test/role";
    NODES.iter().for_each(|(server, _)| {
        drop(lab.inside(server, &format!("echo '{PROMOTABLE}' > {agent}; chmod +x {agent}")))
    });
    lab.inside("a", "crm configure <<END\nprimitive role ocf:test:role\nms roles role\nEND");
    lab.wait_until(TIMEOUT, "a", "crm -w resource promote roles");
    lab.inside("a", "crm -w resource move roles b && crm -w resource ban db b");
    lab.inside("a", "crm -w configure colocation tied inf: roles:Promoted db");
    assert!(lab.expect_status("a", "crm -w resource move roles b", 1).contains("role is not promoted on b"));
    lab.inside("a", "crm -w configure order after Mandatory: roles:promote db:start");
    for (setting, objection) in
        [("promotable false", "under `db`"), ("globally-unique true", "rename its instances")]
    {
        let refusal = lab.expect_status("a", &format!("crm resource meta roles set {setting} || exit 1"), 1);
        assert!(refusal.contains(objection), "{refusal}");
    }
    lab.inside("a", "crm -w resource clear roles && crm -w resource unmanage roles");
    assert!(lab.expect_status("a", "crm -w resource demote roles", 1).contains("role is not demoted"));
    lab.inside("a", "crm resource manage roles && crm -w resource demote roles");
}

#[test]
fn a_service_is_never_shown_as_stopped_after_its_daemon_has_crashed() {
    if !can_run("a_service_is_never_shown_as_stopped_after_its_daemon_has_crashed") {
        return;
    }
    // The first node is the coordinator, and the last is not.
    for crashing in ["a", "c"] {
        let lab = cluster("silent", 3);
        lab.inside("b", &format!("crm -w resource move db {crashing}"));
        stop_daemon(&lab, crashing, "KILL");
        let watch = "until crm node show | grep UNCLEAN; do crm resource status db; crm node show; done 2>&1";
        let shown = lab.inside("b", watch);
        assert!(!shown.contains("NOT running") && !shown.contains("OFFLINE"), "{shown}");
        lab.inside("b", &format!("lockstep status | grep ' db .*possibly still on {crashing}'"));
    }
}

#[test]
fn a_crashed_daemon_finds_what_it_was_starting() {
    if !can_run("a_crashed_daemon_finds_what_it_was_starting") {
        return;
    }
    let lab = cluster("crash", 3);
    lab.wait_until(TIMEOUT, "a", "test -e /run/db");
    lab.inside("a", "crm -w resource stop db && touch /run/slow && : > /run/calls && crm resource start db");
    lab.wait_until(TIMEOUT, "a", "grep -q start /run/calls");
    stop_daemon(&lab, "a", "KILL");
    waits_for(&lab, "b", "a");
    cluster::daemon(&lab, "a", "cluster daemon");
    lab.wait_until(TIMEOUT, "b", "crm status | grep -q 'Online: . a b c'");
    lab.inside("a", "sleep 0.5; rm /run/slow");
    lab.wait_until(TIMEOUT, "b", "crm status | grep -q 'db.*Started a'");
    assert_eq!(lab.inside("a", "grep -v -e monitor -e meta-data /run/calls"), "start\n");
    lab.inside("b", "! grep start /run/calls");
}

#[test]
fn changes_that_one_node_has_accepted_alone_are_kept_when_the_others_prevail() {
    if !can_run("changes_that_one_node_has_accepted_alone_are_kept_when_the_others_prevail") {
        return;
    }
    let lab = TestLab::with_servers("diverged", &["a", "b", "w"]);
    cluster::start(&lab, &NODES[..2], Some(&cluster::Witness { server: "w", address: NODES[2].1 }));
    let meet = |returning: &str| {
        cluster::daemon(&lab, returning, "cluster daemon");
        lab.wait_until(TIMEOUT, returning, "crm status | grep -q 'Online: . a b'");
    };
    let change = |server: &str, limit: u32| {
        lab.wait_until(TIMEOUT, server, &format!("crm configure property batch-limit={limit}"));
    };
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'Online: . a b'");

    // Changes that have been passed on are in no danger.
    for (away, alone, limit) in [("a", "b", 1), ("b", "a", 2)] {
        stop_daemon(&lab, away, "TERM");
        change(alone, limit);
        meet(away);
    }
    for server in ["a", "b"] {
        lab.inside(server, "! ls /var/lib/pacemaker/cib | grep discarded");
    }

    stop_daemon(&lab, "b", "TERM");
    change("a", 3);
    stop_daemon(&lab, "a", "TERM");
    cluster::daemon(&lab, "b", "cluster daemon");
    change("b", 4);
    change("b", 5);
    meet("a");
    lab.wait_until(TIMEOUT, "a", "lockstep status | grep -q cluster-changes-discarded");
    lab.inside("a", "crm configure show | grep batch-limit=5");
    lab.inside(
        "a",
        "CIB_file=$(ls /var/lib/pacemaker/cib/cib-discarded-*) crm configure show | grep batch-limit=3",
    );
    lab.inside(
        "a",
        "rm /var/lib/pacemaker/cib/cib-discarded-* && ! lockstep status | grep cluster-changes-discarded",
    );
}

#[test]
fn a_node_with_the_witness_fences_the_other() {
    if !can_run("a_node_with_the_witness_fences_the_other") {
        return;
    }
    let lab = TestLab::with_servers("unclean-witness", &["a", "b", "w"]);
    cluster::start(&lab, &NODES[..2], Some(&cluster::Witness { server: "w", address: NODES[2].1 }));
    for server in ["a", "b"] {
        lab.inside(
            server,
            &format!("echo '{FENCE_AGENT}' > /usr/sbin/fence_test; chmod +x /usr/sbin/fence_test"),
        );
    }
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'Online: . a b'");
    lab.wait_until(TIMEOUT, "a", DEVICE);
    lab.wait_until(TIMEOUT, "a", &format!("crm configure primitive db {SLEEPER}"));
    lab.wait_until(TIMEOUT, "a", "crm -w resource move db a && pgrep -fx '/bin/sleep 600'");
    lab.fault(&["power-cut", "a"]);
    lab.wait_until(TIMEOUT, "b", "test -e /run/asked && lockstep status | grep -q cluster-node-unclean");
    lab.inside("b", "! pgrep -fx '/bin/sleep 600' && touch /run/works");
    lab.wait_until(TIMEOUT, "b", "pgrep -fx '/bin/sleep 600'");
}

#[test]
fn one_of_two_takes_over_when_fencing_is_disabled() {
    if !can_run("one_of_two_takes_over_when_fencing_is_disabled") {
        return;
    }
    let lab = TestLab::pair("unfenced-pair");
    cluster::start(&lab, &NODES[..2], None);
    lab.wait_until(TIMEOUT, "a", &format!("crm configure primitive db {SLEEPER}"));
    lab.wait_until(TIMEOUT, "a", "crm -w resource move db a && pgrep -fx '/bin/sleep 600'");
    lab.fault(&["power-cut", "a"]);
    lab.wait_until(TIMEOUT, "b", "lockstep status | grep -q cluster-node-unclean");
    lab.inside("b", "! pgrep -fx '/bin/sleep 600' && crm configure property stonith-enabled=false");
    lab.wait_until(TIMEOUT, "b", "pgrep -fx '/bin/sleep 600'");
}

#[test]
fn a_stored_configuration_is_reported_or_refused_but_never_replaced() {
    if !can_run("a_stored_configuration_is_reported_or_refused_but_never_replaced") {
        return;
    }
    let lab = TestLab::pair("stored-cib");
    cluster::configure(&lab, &NODES[..1], None, cluster::TOKEN_MS);
    let file = "/var/lib/pacemaker/cib/cib.xml";
    let start =
        r#"<cib epoch="1" admin_epoch="0" num_updates="0" validate-with="pacemaker-3.0"><configuration>"#;
    lab.inside("a", &format!("mkdir -p $(dirname {file}); echo '{start}' > {file}"));
    let output = lab.expect_status("a", "lockstep cluster daemon", 1);
    assert!(output.contains(file), "{output}");
    assert_eq!(lab.inside("a", &format!("cat {file}")), format!("{start}\n"));

    let rest = r#"<crm_config/><nodes/>
        <resources><primitive id="db" class="ocf" provider="heartbeat" type="Dummy"/></resources>
        <constraints><rsc_ticket id="site" rsc="db" ticket="site"/></constraints></configuration></cib>"#;
    lab.inside("a", &format!("echo '{rest}' >> {file}"));
    cluster::daemon(&lab, "a", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", "lockstep status | grep -A2 'rsc_ticket site' | grep -q setting-held");
    lab.wait_until(TIMEOUT, "a", "crm node standby a");
    lab.inside("a", "crm configure delete site && ! lockstep status | grep setting-held");
}
