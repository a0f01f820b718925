//! Each wait of the cluster daemon has a true reason and a way out, and one sick node does not stop the others.

use std::time::Duration;

use fixtures::{TestLab, can_run, cluster};

use crate::advice::{advised_command, await_condition};

pub const TIMEOUT: Duration = Duration::from_secs(60);

pub const NODES: [(&str, &str); 3] = [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4")];

/// Active while /run/db exists.
const AGENT: &str = "#!/bin/sh\ncase $1 in start) test ! -e /run/unfit && touch /run/db;; stop) test ! -e /run/stuck && rm -f /run/db;; monitor) test -e /run/db || exit 7;; esac";

/// Turns nothing off, and fails while /run/broken exists.
const FENCE_AGENT: &str =
    "#!/bin/sh\ngrep -Eq \"action=(off|reboot)\" || exit 0\ntouch /run/asked\ntest ! -e /run/broken";

pub const DEVICE: &str = "primitive power stonith:fence_test params pcmk_host_list='a b c'";

pub const LOCK_MANAGER: &str = "primitive dlm ocf:pacemaker:controld\nclone dlms dlm";

pub const RUNS: &str = "test -e /run/db";

const DAEMON: &str = "-f '[c]luster daemon'";

/// Starts `size` nodes without systemd. The resource `db` runs on `home`.
pub fn start(name: &str, size: usize, home: &str, configuration: &str) -> TestLab {
    let lab = boot(name, size, "tiny");
    NODES[..size].iter().for_each(|(server, _)| cluster::daemon(&lab, server, "cluster daemon"));
    configure(&lab, size, home, configuration);
    lab
}

/// Boots `size` servers, each with a small /var/lib of its own, the cluster's files and the agents.
pub fn boot(name: &str, size: usize, init: &str) -> TestLab {
    let lab = TestLab::with_network(name);
    let nodes = &NODES[..size];
    nodes.iter().for_each(|(server, _)| lab.boot_with("This system", init, server, &["net"]));
    cluster::configure(&lab, nodes, None, 1000);
    for (server, _) in nodes {
        lab.inside(server, "mount -t tmpfs -o size=1m var /var/lib");
        cluster::install_agent(&lab, server, "db", AGENT);
        cluster::install_fence_agent(&lab, server, "fence_test", FENCE_AGENT);
    }
    lab
}

/// Waits for `size` members, and has `db` run on `home`.
pub fn configure(lab: &TestLab, size: usize, home: &str, configuration: &str) {
    await_members(lab, "a", size);
    let configure = format!(
        "crm configure <<END\nprimitive db ocf:test:db op monitor interval=200ms\nlocation home db 100: {home}
         property dc-deadtime=1s\n{configuration}\nEND"
    );
    lab.wait_until(TIMEOUT, "a", &configure);
    lab.wait_until(TIMEOUT, home, RUNS);
}

pub fn await_members(lab: &TestLab, server: &str, count: usize) {
    lab.wait_until(TIMEOUT, server, &format!("test $(corosync-quorumtool -l | grep -c '1 [abc]') = {count}"));
}

pub fn kill(lab: &TestLab, server: &str) {
    lab.wait_until(
        TIMEOUT,
        server,
        &format!("pkill -KILL {DAEMON}; rm -f /run/db /run/asked; ! pgrep {DAEMON}"),
    );
}

pub fn stop(lab: &TestLab, server: &str) {
    lab.inside(server, &format!("pkill {DAEMON}"));
    lab.wait_until(TIMEOUT, server, &format!("! pgrep {DAEMON}"));
}

pub fn restart(lab: &TestLab, server: &str) {
    kill(lab, server);
    cluster::daemon(lab, server, "cluster daemon");
}

pub fn recovers(lab: &TestLab, server: &str) {
    lab.inside(server, "rm /run/db");
    lab.wait_until(TIMEOUT, server, RUNS);
}

#[test]
fn the_restarted_survivor_of_a_pair_takes_any_word_that_its_peer_is_off() {
    if !can_run("the_restarted_survivor_of_a_pair_takes_any_word_that_its_peer_is_off") {
        return;
    }
    let lab = start("survivor", 2, "a", DEVICE);
    lab.inside("a", "crm resource ban db b && crm_mon -1Lcli-ban | grep 'prevents db'");
    lab.inside("a", "crm_mon -1 -Lother > /run/shown && ! grep prevents /run/shown");
    assert_eq!(lab.inside("a", "corosync-cmapctl -q -g runtime.members.2.status"), "joined\n");
    kill(&lab, "b");
    let ways = [
        ("", false),
        ("stonith_admin --confirm b", false),
        ("stonith_admin --reboot b", true),
        ("corosync-quorumtool -e 1", true),
        ("corosync-cmapctl -s quorum.cancel_wait_for_all u8 1", true),
    ];
    for (command, fences) in ways {
        restart(&lab, "a");
        let advised = advised_command(&lab, "a", "cluster-no-quorum", "waits for b");
        lab.wait_until(TIMEOUT, "a", "crm_mon -1 | grep 'Current DC: a .* WITHOUT quorum'");
        lab.inside("a", &format!("! {RUNS} && ! test -e /run/asked"));
        lab.inside("a", "corosync-cmapctl runtime.votequorum | grep -F 'wait_for_all_status (u8) = 1'");
        lab.inside("a", if command.is_empty() { &advised } else { command });
        lab.wait_until(TIMEOUT, "a", &format!("{RUNS} && corosync-quorumtool -s"));
        assert_eq!(lab.ssh("a", "test -e /run/asked").status == 0, fences, "{command}");
    }
    cluster::daemon(&lab, "b", "cluster daemon");
    lab.wait_until(TIMEOUT, "b", "crm_mon -1 | grep -F 'Online: [ a b ]' && corosync-quorumtool -s");
}

#[test]
fn without_wait_for_all_one_of_two_starts_once_it_has_fenced_the_other() {
    if !can_run("without_wait_for_all_one_of_two_starts_once_it_has_fenced_the_other") {
        return;
    }
    let lab = start("impatient", 2, "a", DEVICE);
    kill(&lab, "b");
    lab.inside(
        "a",
        "sed -i 's/two_node: 1/&\\n  wait_for_all: 0/' /etc/corosync/corosync.conf; touch /run/broken",
    );
    for is_repaired in [false, true] {
        restart(&lab, "a");
        let advised = advised_command(&lab, "a", "cluster-fencing-failed", "failed for b");
        lab.inside("a", &format!("! {RUNS} && corosync-quorumtool -s && crm_mon -1 | grep 'with quorum'"));
        lab.inside("a", if is_repaired { "rm /run/broken" } else { &advised });
        lab.wait_until(TIMEOUT, "a", RUNS);
    }

    lab.inside("b", "rm /etc/corosync/authkey && lockstep cluster keygen");
    cluster::daemon(&lab, "b", "cluster daemon");
    await_condition(&lab, "a", "cluster-node-rejected", "heartbeats of b are rejected");
    assert!(
        lab.expect_status("b", "sleep 2; lockstep cluster confirm-off a", 1).contains("is not powered off")
    );
    lab.expect_status("b", "corosync-quorumtool -e 1 || corosync-quorumtool -s", 2);
}

#[test]
fn the_last_of_three_continues_once_both_others_are_confirmed() {
    if !can_run("the_last_of_three_continues_once_both_others_are_confirmed") {
        return;
    }
    let lab = start("last", 3, "c", DEVICE);
    ["b", "c"].iter().for_each(|server| kill(&lab, server));
    await_members(&lab, "a", 1);
    let advised = advised_command(&lab, "a", "cluster-no-quorum", "1 of the 2 votes");
    assert!(
        lab.expect_status("a", "corosync-quorumtool -e 2", 1)
            .contains("would not give this partition quorum")
    );
    assert!(lab.expect_status("a", "lockstep cluster confirm-off b d", 1).contains("the nodes are a, b, c"));
    lab.expect_status("a", "lockstep cluster confirm-off b && sleep 1 && corosync-quorumtool -s", 2);
    lab.inside("a", &advised);
    lab.wait_until(TIMEOUT, "a", RUNS);

    cluster::daemon(&lab, "b", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", "corosync-quorumtool -s | grep 'Expected votes: *3'");
    lab.wait_until(TIMEOUT, "a", "crm configure property stonith-enabled=false");
    kill(&lab, "b");
    lab.wait_until(TIMEOUT, "a", &format!("! {RUNS}"));
    lab.inside("a", "corosync-quorumtool -e 1");
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn without_being_heard_a_majority_that_starts_does_not_write_beside_a_sole_node() {
    if !can_run("without_being_heard_a_majority_that_starts_does_not_write_beside_a_sole_node") {
        return;
    }
    let lab = start("deaf", 3, "c", "property stonith-enabled=false");
    let provoke = || {
        ["a", "b"].iter().for_each(|server| kill(&lab, server));
        await_members(&lab, "c", 1);
        lab.inside("c", "lockstep cluster confirm-off a b && iptables -A INPUT -p udp -j DROP");
        lab.wait_until(TIMEOUT, "c", &format!("corosync-quorumtool -s && {RUNS}"));
        ["a", "b"].iter().for_each(|server| cluster::daemon(&lab, server, "cluster daemon"));
        await_members(&lab, "a", 2);
        advised_command(&lab, "a", "cluster-no-quorum", "c may still be writing")
    };
    assert!(lab.expect_status("a", &provoke(), 1).contains("is not powered off"));
    lab.expect_status("a", "sleep 2; corosync-quorumtool -s", 2);
    lab.inside("c", "iptables -D INPUT -p udp -j DROP");
    lab.wait_until(TIMEOUT, "a", "corosync-quorumtool -s && crm_mon -1 | grep -F 'Online: [ a b c ]'");

    let advised = provoke();
    kill(&lab, "c");
    lab.inside("a", &advised);
    lab.wait_until(TIMEOUT, "a", "corosync-quorumtool -s && crm_mon -1 | grep 'db.*Started [ab]'");
}

#[test]
fn without_a_fence_device_a_failed_stop_and_a_lost_node_wait_for_the_advised_command() {
    if !can_run("without_a_fence_device_a_failed_stop_and_a_lost_node_wait_for_the_advised_command") {
        return;
    }
    let lab = start("unfenced", 3, "c", "location second db 50: a");
    lab.inside("c", "touch /run/stuck; crm node standby c");
    let advised = advised_command(&lab, "a", "resource-blocked", "");
    lab.inside("c", "rm /run/stuck /run/db");
    lab.inside("a", &format!("! {RUNS} && {advised}"));
    lab.wait_until(TIMEOUT, "a", RUNS);
    lab.inside("a", "crm node online c");
    lab.wait_until(TIMEOUT, "c", RUNS);

    kill(&lab, "c");
    let advised = advised_command(&lab, "a", "cluster-node-unclean", "c .nodeid 3. may still run");
    lab.inside("a", &format!("! {RUNS} && {advised}"));
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn a_node_that_cannot_save_holds_up_only_a_takeover_without_fencing() {
    if !can_run("a_node_that_cannot_save_holds_up_only_a_takeover_without_fencing") {
        return;
    }
    let lab = start("unsaved", 3, "a", "property stonith-enabled=false");
    let change =
        |minutes: u32| format!("timeout 20 crm configure property cluster-recheck-interval={minutes}min");
    lab.inside("b", "! cat /dev/zero > /var/lib/filler");
    lab.inside("a", &change(5));
    let check = advised_command(&lab, "b", "cluster-state-unsaved", "cib.xml: No space");
    assert!(lab.inside("b", &check).contains("100% /var/lib"));
    kill(&lab, "c");
    await_members(&lab, "a", 2);
    recovers(&lab, "a");
    assert!(!lab.inside("b", &format!("rm /var/lib/filler && {check}")).contains("100%"));
    lab.wait_until(
        TIMEOUT,
        "b",
        "grep 5min /var/lib/pacemaker/cib/cib.xml && ! lockstep status | grep unsaved",
    );

    lab.inside("b", "mount -o remount,ro /var/lib");
    cluster::daemon(&lab, "c", "cluster daemon");
    await_members(&lab, "a", 3);
    recovers(&lab, "a");
    kill(&lab, "c");
    let advice = await_condition(&lab, "a", "cluster-waiting-for-node", "b has not saved");
    let advised = advised_command(&lab, "b", "cluster-no-quorum", "cannot save the membership");
    assert_eq!(advice.command("lockstep cluster"), advised);
    lab.inside("b", &advised);
    recovers(&lab, "a");

    lab.inside("a", "mount -o remount,ro /var/lib");
    assert!(lab.expect_status("a", &change(6), 1).contains("no node could save it"));
}

#[test]
fn a_member_with_a_filtered_port_is_excluded_until_it_opens() {
    if !can_run("a_member_with_a_filtered_port_is_excluded_until_it_opens") {
        return;
    }
    let lab = start("filtered", 3, "c", "property stonith-enabled=false");
    // The coordinator needs no incoming connection.
    lab.inside("a", "iptables -A INPUT -p tcp --dport 5405 -j DROP");
    recovers(&lab, "c");
    lab.inside("a", "iptables -D INPUT -p tcp --dport 5405 -j DROP");
    for (sick, chains) in [("b", "INPUT"), ("a", "INPUT OUTPUT")] {
        let filter = |action: &str| {
            lab.inside(
                sick,
                &format!("for c in {chains}; do iptables {action} $c -p tcp --dport 5405 -j DROP; done"),
            )
        };
        filter("-A");
        await_members(&lab, "c", 2);
        let advice =
            await_condition(&lab, "a", "cluster-node-unconnected", &format!("no TCP connection to {sick}"));
        let is_listed = format!("{} | grep '1 {sick}'", advice.command("corosync-quorumtool"));
        lab.expect_status("c", &is_listed, 1);
        recovers(&lab, "c");
        restart(&lab, sick);
        await_condition(&lab, sick, "cluster-node-unconnected", &format!("no TCP connection to {sick}"));
        lab.inside(sick, "! grep 'members=.* c' /var/log/cluster");
        filter("-D");
        lab.wait_until(TIMEOUT, "c", &format!("{is_listed} && crm_mon -1 | grep -F 'Online: [ a b c ]'"));
    }
}

#[test]
fn a_member_whose_lock_manager_is_filtered_gives_up_its_join_or_is_fenced() {
    if !can_run("a_member_whose_lock_manager_is_filtered_gives_up_its_join_or_is_fenced") {
        return;
    }
    let lab = start("filtered-locks", 3, "a", &format!("{DEVICE}\n{LOCK_MANAGER}"));
    for server in ["a", "b"] {
        lab.wait_until(TIMEOUT, server, "dlm_tool join space");
    }
    let filter = |action: &str| {
        lab.inside(
            "c",
            &format!("for c in INPUT OUTPUT; do iptables {action} $c -p tcp --dport 21064 -j DROP; done"),
        )
    };
    filter("-A");
    lab.wait_until(TIMEOUT, "c", "dlm_tool ls");
    lab.inside("c", "setsid dlm_tool join space > /run/said 2>&1 < /dev/null &");
    await_condition(&lab, "a", "cluster-node-unconnected", "lock manager of c, on port 21064");
    let runs_with = |members: &str| {
        format!("dlm_tool ls | grep '^members *{members} *$' && ! lockstep status | grep recovering")
    };
    lab.wait_until(TIMEOUT, "a", &runs_with("1 2"));
    lab.wait_until(
        TIMEOUT,
        "c",
        "grep refused /run/said && dlm_tool dump | grep 'does not answer on TCP port 21064'",
    );
    filter("-D");
    lab.wait_until(TIMEOUT, "c", "dlm_tool join space");
    lab.wait_until(TIMEOUT, "a", &runs_with("1 2 3"));

    // A node that has joined may hold locks, so it cannot give up.
    lab.inside("c", "iptables -A INPUT -p tcp -m multiport --ports 21064 -j DROP");
    lab.inside("b", "dlm_tool leave space");
    let advice = await_condition(&lab, "a", "cluster-node-unconnected", "lock manager of c, on port 21064");
    lab.inside("a", &advised_command(&lab, "a", "lockspace-recovering", "no locks are granted"));
    lab.inside("a", &advice.command("stonith_admin"));
    kill(&lab, "c");
    lab.wait_until(TIMEOUT, "a", &runs_with("1"));
}

#[test]
fn a_member_with_a_foreign_certificate_is_excluded_until_it_has_the_right_one() {
    if !can_run("a_member_with_a_foreign_certificate_is_excluded_until_it_has_the_right_one") {
        return;
    }
    let lab = start("foreign", 3, "c", "property stonith-enabled=false");
    lab.inside("a", "lockstep tls create /root/own a b c && lockstep tls create /root/other a");
    let install = |server: &str, authority: &str| {
        let archive = lab.inside("a", &format!("tar czC /root/{authority} {server} | base64 -w0"));
        let unpack = format!("rm -rf /etc/lockstep/tls; echo {archive} | base64 -d | tar xzC /run");
        lab.inside(server, &format!("{unpack} && lockstep tls install /run/{server}"));
    };
    [("b", "own"), ("c", "own"), ("a", "other")].into_iter().for_each(|(server, by)| install(server, by));
    restart(&lab, "a");
    let check = advised_command(&lab, "a", "cluster-node-unconnected", "no TCP connection to b");
    let trusted = |server| lab.inside(server, &format!("{check} | grep ^trusted:"));
    assert_ne!(trusted("a"), trusted("b"));
    await_members(&lab, "c", 2);
    recovers(&lab, "c");
    install("a", "own");
    assert_eq!(trusted("a"), trusted("b"));
    lab.wait_until(TIMEOUT, "c", "crm_mon -1 | grep -F 'Online: [ a b c ]'");
}

#[test]
fn a_member_with_a_lockspace_stops_after_the_advised_command() {
    if !can_run("a_member_with_a_lockspace_stops_after_the_advised_command") {
        return;
    }
    let lab = start("leaving", 2, "a", LOCK_MANAGER);
    lab.wait_until(TIMEOUT, "b", "dlm_tool join space");
    lab.inside("b", &format!("pkill {DAEMON}"));
    lab.inside("b", &advised_command(&lab, "b", "cluster-stop-waiting", "in use: lockspace space"));
    lab.wait_until(TIMEOUT, "b", &format!("! pgrep {DAEMON}"));
    await_condition(&lab, "a", "cluster-node-down", "b .nodeid 2. has left");
}

#[test]
fn a_change_waits_for_the_write_lease_of_a_new_view() {
    if !can_run("a_change_waits_for_the_write_lease_of_a_new_view") {
        return;
    }
    let lab = boot("new-view", 2, "tiny");
    // The lease follows the view by a heartbeat, which is a tenth of the token.
    for server in ["a", "b"] {
        lab.inside(server, "sed -i 's/token: .*/token: 10000/' /etc/corosync/corosync.conf");
        cluster::daemon(&lab, server, "cluster daemon");
    }
    let when_online = |change: &str| {
        lab.wait_until(TIMEOUT, "a", "crm status | grep 'Online:.*a b'");
        lab.inside("a", change);
    };
    when_online("crm configure property stonith-enabled=false");
    stop(&lab, "b");
    lab.wait_until(TIMEOUT, "a", "crm status | grep OFFLINE");
    cluster::daemon(&lab, "b", "cluster daemon");
    when_online("crm node standby b");
    lab.inside("b", "crm configure show | grep standby=on");
}

#[test]
fn crm_fails_if_what_it_has_waited_for_has_not_stopped() {
    if !can_run("crm_fails_if_what_it_has_waited_for_has_not_stopped") {
        return;
    }
    let lab = start("unstopped", 2, "b", "");
    let fails = |reason: &str| {
        for command in ["resource restart db", "resource stop db", "node standby b", "node standby b reboot"]
        {
            let output = lab.expect_status("a", &format!("crm -w {command}"), 1);
            assert!(output.contains(&format!("db is still active on b: {reason}")), "{command}: {output}");
        }
        lab.inside("b", RUNS);
    };
    lab.inside("a", "crm resource unmanage db && crm -w node standby a");
    fails("it is unmanaged");
    lab.inside("b", "touch /run/stuck; crm resource manage db");
    fails("its stop has failed");
    lab.inside("b", "rm /run/stuck; crm resource cleanup db");
    lab.inside("b", &format!("crm -w resource stop db && crm -w node standby b && ! {RUNS}"));
}

#[test]
fn crm_fails_if_what_it_has_waited_for_has_not_started_or_moved() {
    if !can_run("crm_fails_if_what_it_has_waited_for_has_not_started_or_moved") {
        return;
    }
    let lab = start("unstarted", 2, "a", "");
    let fails = |command: &str, reason: &str| {
        let output = lab.expect_status("a", &format!("crm -w resource {command}"), 1);
        assert!(output.contains(reason), "{command}: {output}");
    };
    lab.inside("b", "touch /run/unfit");
    fails("move db b", "db is not running on b");
    fails("move db", "db is not running on another node than a");
    lab.inside("a", "crm resource clear db && crm -w resource start db && crm resource unmanage db");
    fails("ban db a", "db is still active on a");
    lab.inside("a", "crm resource clear db && crm -w resource manage db && touch /run/unfit");
    fails("restart db", "db is not running;");
    fails("start db", "db is not running;");
    lab.inside("b", &format!("rm /run/unfit; crm resource cleanup db b; crm -w resource start db && {RUNS}"));
}

#[test]
fn a_service_that_was_started_during_maintenance_is_found() {
    if !can_run("a_service_that_was_started_during_maintenance_is_found") {
        return;
    }
    let lab = start("by-hand", 2, "a", "");
    lab.inside("b", "crm -w resource stop db && crm -w maintenance on && touch /run/db");
    assert!(lab.expect_status("a", "crm -w resource stop db", 1).contains("db is in maintenance"));
    assert!(lab.expect_status("a", "crm -w node standby b", 1).contains("db is in maintenance"));
    lab.inside("b", &format!("crm -w maintenance off && ! {RUNS}"));
    lab.inside("b", "crm -w node maintenance b");
    assert!(lab.expect_status("a", "crm -w resource stop db", 1).contains("b is in maintenance"));
}

#[test]
fn crm_fails_if_the_fencing_that_it_has_waited_for_fails() {
    if !can_run("crm_fails_if_the_fencing_that_it_has_waited_for_fails") {
        return;
    }
    let lab = start("unfenced", 2, "a", DEVICE);
    ["a", "b"].into_iter().for_each(|server| drop(lab.inside(server, "touch /run/broken")));
    assert!(lab.expect_status("a", "crm -w node fence b", 1).contains("cannot fence b"));
    assert!(lab.inside("a", "crm node fence b 2>&1").contains("may yet fail"));
}

#[test]
fn the_status_names_only_the_new_node_right_after_a_move() {
    if !can_run("the_status_names_only_the_new_node_right_after_a_move") {
        return;
    }
    let lab = start("moved", 2, "a", "");
    for (server, to) in [("b", "b"), ("b", "a"), ("a", "b"), ("a", "a")] {
        let shown = lab.inside(
            server,
            &format!("sleep 1; crm -w resource move db {to} && lockstep status | grep ' db '"),
        );
        assert!(shown.ends_with(&format!("started on {to}\n")), "on {server}: {shown}");
    }
}
