//! Timeouts, links, the key and the list of nodes change while the cluster runs.

use std::path::Path;

use fixtures::{TestLab, can_run, cluster};

use crate::advice::{advised_command, await_condition};
use crate::cluster_waits::{
    DEVICE, NODES, RUNS, TIMEOUT, await_members, boot, configure, kill, restart, start, stop,
};
use crate::shared_gfs2::Disk;

const CONF: &str = "/etc/corosync/corosync.conf";

const RELOAD: &str = "corosync-cfgtool -R";

/// Changes whenever a node joins or leaves.
const RING: &str = "corosync-quorumtool -s | grep 'Ring ID'";

/// Changes whenever `db` is started.
const STARTED: &str = "stat -c '%i %y' /run/db";

const THIRD: &str =
    r"s/^nodelist {/&\n  node {\n    ring0_addr: 10.1.0.4\n    name: c\n    nodeid: 3\n  }/; /two_node/d";

fn edit(lab: &TestLab, servers: &[&str], script: &str) {
    servers.iter().for_each(|server| drop(lab.inside(server, &format!("sed -i '{script}' {CONF}"))));
}

fn copy_files(lab: &TestLab, from: &str, to: &str) {
    let archive = lab.inside(from, "tar czC /etc corosync | base64 -w0");
    lab.inside(to, &format!("echo {archive} | base64 -d | tar xzC /etc"));
}

fn refuses(lab: &TestLab, server: &str, reason: &str) {
    let output = lab.expect_status(server, RELOAD, 1);
    assert!(output.contains("nothing was changed") && output.contains(reason), "{output}");
}

#[test]
fn a_reload_changes_timeouts_links_and_the_key_on_all_members_or_on_none() {
    if !can_run("a_reload_changes_timeouts_links_and_the_key_on_all_members_or_on_none") {
        return;
    }
    let lab = start("reload", 2, "a", "");
    let both = ["a", "b"];
    let unchanged = format!("{RING}; {STARTED}");
    let before = lab.inside("a", &unchanged);
    let token = "corosync-cmapctl -q -g runtime.config.totem.token";
    edit(&lab, &["a"], "s/token: .*/token: 2000/");
    refuses(&lab, "b", "different nodes, votes or timeouts");
    edit(&lab, &["b"], "s/token: .*/token: soon/");
    refuses(&lab, "a", "corosync.conf:5");
    assert_eq!(lab.inside("a", token), "1000\n");
    copy_files(&lab, "a", "b");
    assert_eq!(lab.inside("a", RELOAD), "Reloading corosync.conf...\nDone\n");
    assert_eq!(lab.inside("b", token), "2000\n");

    lab.inside("a", &format!("cp {CONF} /run/good"));
    let wrong = [
        ("s/cluster_name: .*/cluster_name: other/", "cluster_name can change only"),
        ("s/name: b/name: d/", "b is a member"),
        ("s/10.1.0.3/10.1.0.9/", "b would keep none of its addresses"),
        ("s/two_node: 1/expected_votes: 4/", "would lose their quorum"),
        (r"s/ring0_addr: 10.1.0.2/&\nring1_addr: 10.1.0.99/", "cannot bind port 5405 of 10.1.0.99"),
    ];
    for (script, reason) in wrong {
        edit(&lab, &["a"], script);
        refuses(&lab, "a", reason);
        lab.inside("a", &format!("cp /run/good {CONF}"));
    }

    lab.inside("a", "rm /etc/corosync/authkey && lockstep cluster keygen");
    refuses(&lab, "a", "different keys");
    copy_files(&lab, "a", "b");
    lab.inside("b", RELOAD);

    for (server, host) in [("a", 12), ("b", 13)] {
        lab.inside(
            server,
            &format!("ip address add 10.9.0.{host}/24 dev $(ip -o route get 10.1.0.200 | cut -d' ' -f3)"),
        );
    }
    edit(&lab, &both, r"s/ring0_addr: 10.1.0.\(.\)/&\n    ring1_addr: 10.9.0.1\1/");
    lab.inside("a", RELOAD);
    lab.wait_until(TIMEOUT, "a", "corosync-cfgtool -sb -i 1 | grep '= n3'");
    edit(&lab, &both, "/ring0_addr/d");
    lab.inside("a", RELOAD);
    assert_eq!(lab.inside("a", "corosync-cfgtool -a 2"), "10.9.0.13\n");
    lab.wait_until(TIMEOUT, "b", "corosync-cfgtool -n | grep -F '(10.9.0.13->10.9.0.12) enabled connected'");
    lab.inside("b", "iptables -A INPUT -d 10.1.0.3 -p tcp --dport 5405 -j REJECT --reject-with tcp-reset");
    lab.wait_until(
        TIMEOUT,
        "b",
        &format!("{RELOAD} && crm configure property cluster-recheck-interval=5min"),
    );
    lab.inside("a", "! grep -E 'WARN|ERROR' /var/log/cluster | grep -i 'heartbeat\\|lost'");
    assert_eq!(lab.inside("a", &unchanged), before);
}

#[test]
fn gfs2_stays_mounted_while_a_pair_grows_is_upgraded_and_has_a_dead_node_replaced() {
    if !can_run("gfs2_stays_mounted_while_a_pair_grows_is_upgraded_and_has_a_dead_node_replaced") {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(300 << 20).unwrap();
    let lab = start("growing", 2, "a", "primitive dlm ocf:pacemaker:controld\nclone dlms dlm");
    lab.boot("c", &["net"]);
    let _disk = Disk::new(&lab, file.path());
    lab.inside("a", "mkfs.gfs2 -O -J 8 -j 3 -p lock_dlm -t lab:g /dev/shared");
    let mount = |server| lab.wait_until(TIMEOUT, server, "mount -t gfs2 /dev/shared /clustered");
    for server in ["a", "b"] {
        mount(server);
        let writer = "i=0; while [ ! -e /run/end ]; do i=$((i+1)); echo $i >> /clustered/log || exit; sleep 0.1; done; echo $i > /run/wrote";
        lab.inside(server, &format!("setsid sh -c '{writer}' > /dev/null 2>&1 < /dev/null &"));
    }
    let started = lab.inside("a", STARTED);

    edit(&lab, &["a", "b"], THIRD);
    copy_files(&lab, "a", "c");
    lab.inside("a", RELOAD);
    lab.inside("a", "crm_mon -1 > /run/shown && ! grep UNCLEAN /run/shown");
    cluster::daemon(&lab, "c", "cluster daemon");
    mount("c");
    lab.inside("c", "test -s /clustered/log");

    lab.inside("a", "rm /etc/corosync/authkey && lockstep cluster keygen");
    ["b", "c"].into_iter().for_each(|server| copy_files(&lab, "a", server));
    lab.inside("c", RELOAD);

    lab.inside("b", "setsid flock /clustered/held sleep 1000 > /dev/null 2>&1 < /dev/null &");
    lab.wait_until(TIMEOUT, "a", "! flock -n /clustered/held true");
    for server in ["a", "b", "c", "b"] {
        lab.inside(server, "lockstep cluster upgrade && ls /clustered");
        lab.expect_status("c", "flock -n /clustered/held true", 1);
    }

    kill(&lab, "c");
    await_members(&lab, "a", 2);
    edit(&lab, &["a", "b", "c"], "s/name: c/name: d/; s/nodeid: 3/nodeid: 4/");
    refuses(&lab, "a", "confirm-off c");
    lab.inside("a", "lockstep cluster confirm-off c");
    lab.wait_until(TIMEOUT, "a", RELOAD);
    lab.inside("a", "crm_node --force -R c");
    lab.inside("c", "umount /clustered; rm -r /var/lib/corosync /var/lib/pacemaker/cib");
    cluster::daemon(&lab, "c", "cluster daemon");
    mount("c");
    lab.inside(
        "c",
        "crm_mon -1 > /run/shown && grep -F 'Online: [ a b d ]' /run/shown && ! grep -i offline /run/shown",
    );

    let wrote = ["a", "b"].map(|server| {
        lab.wait_until(TIMEOUT, server, "touch /run/end; test -s /run/wrote");
        lab.inside(server, "cat /run/wrote").trim().parse::<u32>().unwrap()
    });
    assert_eq!(lab.inside("c", "wc -l < /clustered/log"), format!("{}\n", wrote[0] + wrote[1]));
    assert_eq!(lab.inside("a", STARTED), started);
}

#[test]
fn one_node_after_the_other_restarts_with_a_new_token_and_a_third_node() {
    if !can_run("one_node_after_the_other_restarts_with_a_new_token_and_a_third_node") {
        return;
    }
    let lab = start("rolling", 2, "a", "property stonith-enabled=false");
    lab.boot("c", &["net"]);
    edit(&lab, &["a", "b"], &format!("s/token: .*/token: 1500/; {THIRD}"));
    copy_files(&lab, "a", "c");
    let started = lab.inside("a", STARTED);
    stop(&lab, "b");
    cluster::daemon(&lab, "b", "cluster daemon");
    await_condition(
        &lab,
        "a",
        "cluster-settings-differ",
        "b has other votes or timeouts: a token of 2150 ms",
    );
    cluster::daemon(&lab, "c", "cluster daemon");
    await_condition(&lab, "b", "cluster-node-rejected", "the member a does not know c");
    assert_eq!(lab.inside("a", STARTED), started);
    stop(&lab, "a");
    lab.wait_until(TIMEOUT, "b", &format!("{RUNS} && crm_mon -1 | grep -F 'Online: [ b c ]'"));
    cluster::daemon(&lab, "a", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", &format!("{RUNS} && ! lockstep status | grep settings-differ"));
}

#[test]
fn one_reload_that_the_status_advises_admits_a_node_or_ends_a_difference() {
    if !can_run("one_reload_that_the_status_advises_admits_a_node_or_ends_a_difference") {
        return;
    }
    let lab = start("advised-reload", 2, "a", "property stonith-enabled=false");
    lab.boot("c", &["net"]);
    let started = lab.inside("a", STARTED);
    edit(&lab, &["a", "b"], THIRD);
    copy_files(&lab, "a", "c");
    stop(&lab, "b");
    ["b", "c"].into_iter().for_each(|server| cluster::daemon(&lab, server, "cluster daemon"));
    await_members(&lab, "a", 2);
    lab.inside("b", &advised_command(&lab, "b", "cluster-node-rejected", "the member a does not know c"));
    await_members(&lab, "a", 3);

    edit(&lab, &["a", "b", "c"], "s/token: .*/token: 1500/");
    stop(&lab, "b");
    cluster::daemon(&lab, "b", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", "crm_mon -1 | grep -F 'Online: [ a b c ]'");
    lab.inside("a", &advised_command(&lab, "a", "cluster-settings-differ", "b has other votes or timeouts"));
    lab.wait_until(TIMEOUT, "a", "lockstep status");
    assert_eq!(lab.inside("a", STARTED), started);
}

#[test]
fn one_node_whose_settings_give_a_lost_node_quorum_waits_for_the_advised_command() {
    if !can_run("one_node_whose_settings_give_a_lost_node_quorum_waits_for_the_advised_command") {
        return;
    }
    let lab = start("differing", 3, "c", "property stonith-enabled=false\nlocation second db 50: a");
    edit(&lab, &["b"], r"s/name: c/&\nquorum_votes: 3/");
    stop(&lab, "b");
    cluster::daemon(&lab, "b", "cluster daemon");
    await_members(&lab, "a", 3);
    await_condition(&lab, "a", "cluster-settings-differ", "b has other votes");
    kill(&lab, "c");
    let advised = advised_command(&lab, "a", "cluster-no-quorum", "by some of them c may have a quorum");
    lab.inside("a", &format!("sleep 2; ! {RUNS} && {advised}"));
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn on_corosync_a_new_node_is_learnt_and_the_expected_votes_can_be_lowered() {
    const TEST: &str = "on_corosync_a_new_node_is_learnt_and_the_expected_votes_can_be_lowered";
    if !Path::new("/usr/sbin/corosync").exists() {
        return eprintln!("skip {TEST}: no /usr/sbin/corosync");
    }
    if !can_run(TEST) {
        return;
    }
    let lab = boot("on-corosync", 3, "tiny");
    cluster::corosync(&lab, &NODES[..2]);
    ["a", "b"].into_iter().for_each(|server| cluster::daemon(&lab, server, "cluster daemon --corosync"));
    configure(&lab, 2, "a", "");
    let started = lab.inside("a", STARTED);
    edit(&lab, &["a", "b"], THIRD);
    copy_files(&lab, "a", "c");
    // Corosync's own tool does not tell the cluster daemons.
    lab.inside("a", &format!("/usr/sbin/{RELOAD}"));
    cluster::start_corosync(&lab, "c");
    cluster::daemon(&lab, "c", "cluster daemon --corosync");
    lab.wait_until(TIMEOUT, "b", "crm_mon -1 | grep -F 'Online: [ a b c ]'");
    assert_eq!(lab.inside("a", STARTED), started);

    ["b", "c"].into_iter().for_each(|server| lab.fault(&["kill", server]));
    lab.wait_until(TIMEOUT, "a", &format!("! {RUNS}"));
    let advised = advised_command(&lab, "a", "cluster-no-quorum", "1 of the 2 votes");
    lab.inside("a", &advised);
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn a_witness_votes_again_after_a_change_of_the_token() {
    if !can_run("a_witness_votes_again_after_a_change_of_the_token") {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(1 << 20).unwrap();
    let lab = start("witnessed", 2, "b", "property stonith-enabled=false");
    lab.boot("c", &["net"]);
    let _disk = Disk::new(&lab, file.path());
    let fails_over = || {
        lab.wait_until(TIMEOUT, "b", RUNS);
        kill(&lab, "b");
        lab.wait_until(TIMEOUT, "a", RUNS);
        cluster::daemon(&lab, "b", "cluster daemon");
        lab.wait_until(TIMEOUT, "b", RUNS);
    };
    edit(&lab, &["a", "b"], &format!(r"s/two_node: 1/device {{\nnet {{\nhost: {}\n}}\n}}/", NODES[2].1));
    copy_files(&lab, "a", "c");
    cluster::daemon(&lab, "c", "witness");
    edit(&lab, &["a", "b"], "s/token: .*/token: 1500/");
    lab.inside("a", RELOAD);
    fails_over();

    edit(&lab, &["a", "b"], "s/^net {/disk {/; s,^host: .*,device: /dev/shared,");
    lab.inside("a", "lockstep cluster make-witness /dev/shared");
    edit(&lab, &["a", "b"], "s/token: .*/token: 1000/");
    lab.inside("a", RELOAD);
    let advice = await_condition(&lab, "a", "cluster-witness-down", "make-witness --force");
    lab.inside("a", &advice.command("lockstep cluster"));
    fails_over();
}

#[test]
fn the_last_node_standing_goes_on_and_is_fenced_by_a_majority_that_restarts_without_it() {
    if !can_run("the_last_node_standing_goes_on_and_is_fenced_by_a_majority_that_restarts_without_it") {
        return;
    }
    let storage = format!("{DEVICE}\nprimitive dlm ocf:pacemaker:controld\nclone dlms dlm");
    let lab = start("standing", 3, "c", &storage);
    let options = r"last_man_standing: 1\nlast_man_standing_window: 500\nauto_tie_breaker: 1\nauto_tie_breaker_node: highest";
    edit(&lab, &["a", "b", "c"], &format!(r"s/^quorum {{/&\n{options}/"));
    lab.inside("a", &format!("{RELOAD} && corosync-quorumtool -s | grep 'LastManStanding AutoTieBreaker'"));
    let started = lab.inside("c", STARTED);
    for (server, left) in [("a", 2), ("b", 1)] {
        kill(&lab, server);
        lab.wait_until(TIMEOUT, "c", &format!("corosync-quorumtool -s | grep 'Expected votes: *{left}'"));
    }
    lab.inside(
        "c",
        "corosync-quorumtool -s && iptables -A INPUT -p udp -j DROP && iptables -A OUTPUT -p udp -j DROP",
    );
    assert_eq!(lab.inside("c", STARTED), started);

    for server in ["a", "b"] {
        lab.inside(server, "touch /run/broken");
        restart(&lab, server);
    }
    let advised = advised_command(&lab, "a", "cluster-node-unclean", "c .nodeid 3. may still run");
    lab.wait_until(TIMEOUT, "a", "dlm_tool ls && test -e /run/asked");
    lab.inside("a", &format!("(set +e; dlm_tool join space; touch /run/joined) > /dev/null 2>&1 & sleep 2; ! {RUNS} && ! test -e /run/joined"));
    kill(&lab, "c");
    lab.inside("a", &advised);
    lab.wait_until(TIMEOUT, "a", "test -e /run/joined && dlm_tool ls | grep space");
}

#[test]
fn an_upgrade_of_the_daemon_moves_no_resource_and_forgets_no_failure() {
    if !can_run("an_upgrade_of_the_daemon_moves_no_resource_and_forgets_no_failure") {
        return;
    }
    let others = "primitive dlm ocf:pacemaker:controld op monitor interval=200ms\nclone dlms dlm\nrsc_defaults migration-threshold=1";
    let lab = start("upgrade", 2, "a", &format!("{DEVICE}\n{others}"));
    lab.inside("a", "rm /run/db && attrd_updater -n load -U 7 -d 0");
    lab.wait_until(TIMEOUT, "b", &format!("{RUNS} && dlm_tool ls"));
    let unchanged = format!(
        "{RING}; {STARTED}; crm_failcount -G -r db -N a; attrd_updater -Q -n load -N a; crm_mon -1 | grep -c Started"
    );
    let before = lab.inside("b", &unchanged);
    for server in ["a", "b", "a"] {
        lab.inside(server, "lockstep cluster upgrade && dlm_tool ls");
        lab.wait_until(TIMEOUT, "b", "crm -w configure property cluster-recheck-interval=$$s");
        assert_eq!(lab.inside("b", &unchanged), before);
    }
    lab.inside("a", "test $(grep -c 'was upgraded' /var/log/cluster) = 2 && ! test -e /run/asked");
    edit(&lab, &["a"], "s/token: .*/token: 2000/");
    assert!(lab.expect_status("a", "lockstep cluster upgrade", 1).contains("has changed on disk"));
    // The monitors run, and the failure on `a` still counts.
    lab.inside("b", "rm /run/db");
    lab.wait_until(
        TIMEOUT,
        "b",
        "crm_failcount -G -r db -N b | grep value=1 && crm_mon -1r | grep 'db.*Stopped'",
    );
}

#[test]
fn a_node_that_has_left_resources_running_is_removed_only_once_it_is_off() {
    if !can_run("a_node_that_has_left_resources_running_is_removed_only_once_it_is_off") {
        return;
    }
    let lab = start("detached", 3, "c", "");
    lab.inside("a", "crm -w maintenance on");
    stop(&lab, "c");
    await_members(&lab, "a", 2);
    edit(&lab, &["a", "b"], "s/name: c/name: d/; s/nodeid: 3/nodeid: 4/");
    refuses(&lab, "a", "c has left while unmanaged resources kept running there: db.");
    let output = lab.expect_status("a", "crm -w node standby c", 1);
    assert!(output.contains("db may still be active on c, which has left"), "{output}");
    lab.inside("b", "lockstep status | grep 'db.*left running on c'");
    for command in ["crm status", "crm resource status db", "crm_resource --locate -r db"] {
        lab.inside("b", &format!("{command} 2>&1 | grep 'db may still be active on c'"));
    }
    lab.inside("c", "rm /run/db");
    lab.inside("a", "lockstep cluster confirm-off c");
    lab.wait_until(TIMEOUT, "a", RELOAD);
}
