//! Every key of corosync.conf that is classed as implemented changes what a daemon does.

use std::collections::BTreeSet;
use std::process::Command;

use cluster_conf::COROSYNC_KEYS;
use fixtures::{TestLab, can_run, cluster};

use crate::advice::await_condition;
use crate::cluster_waits::{DEVICE, RUNS, TIMEOUT, await_members, kill, restart, start};

/// Only the first node runs, and has half of the votes. There is no key file.
const BASE: &str = "totem {\ncluster_name: lab\ntoken: 100\ntoken_coefficient: 0\n}\nnodelist {
    node {\nring0_addr: both\nname: a\nnodeid: 1\nquorum_votes: 2\n}\nnode {\nring0_addr: 10.1.0.3\nnodeid: 2\n}
    node {\nring0_addr: 10.1.0.4\nnodeid: 3\n}\n}\nquorum {\n}";

const QUORATE: &str = "corosync-quorumtool -s";
const NEEDS_KEY: &str = "grep 'authkey: No such' /var/log/cluster";
const MAJORITY: &str = "s/quorum_votes: 2/quorum_votes: 3/";

/// The key, a sed script for the file without it, one that then sets it, and a command that succeeds after only one of them.
#[rustfmt::skip]
const ROWS: &[(&str, &str, &str, &str)] = &[
    ("totem.cluster_name", "", "s/name: lab/name: other/", "lockstep status | grep other"),
    ("totem.token", MAJORITY, "s/token: 100/token: 50000/", QUORATE),
    ("totem.token_coefficient", MAJORITY, "s/coefficient: 0/coefficient: 50000/", QUORATE),
    ("totem.secauth", "", r"s/^totem {/&\nsecauth: on/", NEEDS_KEY),
    ("totem.crypto_cipher", "", r"s/^totem {/&\ncrypto_cipher: aes256/", NEEDS_KEY),
    ("totem.crypto_hash", "", r"s/^totem {/&\ncrypto_hash: sha256/", NEEDS_KEY),
    ("totem.keyfile", r"s/^totem {/&\nsecauth: on/", r"s,^totem {,&\nkeyfile: /run/key,", "crm_node -n"),
    ("totem.ip_version", r"s/^totem {/&\nip_version: ipv4/; s/10.1.0./peer/", "s/ipv4/ipv6/", r"ss -uln | grep -F '[::1]:5405'"),
    ("totem.interface.mcastport", "", r"s/^totem {/&\ninterface {\nmcastport: 5999\n}/", "ss -uln | grep :5999"),
    ("quorum.expected_votes", MAJORITY, r"s/^quorum {/&\nexpected_votes: 9/", QUORATE),
    ("quorum.wait_for_all", MAJORITY, r"s/^quorum {/&\nwait_for_all: 1/", QUORATE),
    ("quorum.auto_tie_breaker", "", r"s/^quorum {/&\nauto_tie_breaker: 1/", QUORATE),
    ("quorum.auto_tie_breaker_node", r"s/^quorum {/&\nauto_tie_breaker: 1/", r"s/^quorum {/&\nauto_tie_breaker_node: 2/", QUORATE),
    ("quorum.last_man_standing_window", "s/votes: 2/votes: 3/; s/^quorum {/&\\nlast_man_standing: 1/", r"s/^quorum {/&\nlast_man_standing_window: 1/", "corosync-quorumtool -s | grep 'Expected votes: *3'"),
    ("quorum.device.votes", r"s/votes: 2/votes: 4/; s/^quorum {/&\ndevice {\nnet {\nhost: 10.1.0.9\n}\n}/", r"s/device {/&\nvotes: 2/", QUORATE),
    ("quorum.device.net.tls", r"s/^quorum {/&\ndevice {\nnet {\nhost: 10.1.0.9\n}\n}/", r"s/net {/&\ntls: required/", NEEDS_KEY),
    ("nodelist.node.nodeid", "", "s/nodeid: 1/nodeid: 7/", "crm_node -i | grep 7"),
    ("nodelist.node.name", "", "s/name: a/name: z/", "crm_node -n | grep z"),
    ("nodelist.node.quorum_votes", "", MAJORITY, QUORATE),
    ("nodelist.node.ring0_addr", "", "s/addr: both/addr: 10.1.0.2/", "ss -uln | grep 10.1.0.2:5405"),
    ("resources.watchdog_device", "", r"$a resources {\nwatchdog_device: /run/dog\n}", "test -s /run/dog"),
];

/// The keys that need several running nodes, or a privilege that a lab may lack, with the tests that show them.
const ELSEWHERE: &[(&str, &str)] = &[
    ("totem.consensus", "a_peer_that_proposes_a_view_without_this_node_is_given_up_after_consensus"),
    ("quorum.two_node", "the_value_of_two_node_decides_whether_one_of_two_has_quorum"),
    (
        "quorum.last_man_standing",
        "the_last_node_standing_goes_on_and_is_fenced_by_a_majority_that_restarts_without_it",
    ),
    ("quorum.device.net.host", "a_witness_votes_again_after_a_change_of_the_token"),
    ("quorum.device.disk.device", "a_witness_votes_again_after_a_change_of_the_token"),
    ("system.sched_rr", "the_value_of_sched_rr_decides_which_threads_run_in_real_time"),
];

fn rows() -> Vec<[String; 4]> {
    let link = |link| {
        let set = format!(r"s/name: a/&\nring{link}_addr: 10.1.0.2/");
        [
            format!("nodelist.node.ring{link}_addr"),
            String::new(),
            set,
            "ss -uln | grep 10.1.0.2:5405".to_owned(),
        ]
    };
    ROWS.iter().map(|row| <[&str; 4]>::from(*row).map(str::to_owned)).chain((1..8).map(link)).collect()
}

#[test]
fn every_implemented_key_has_a_test() {
    let implemented = COROSYNC_KEYS.iter().filter(|keys| keys.is_implemented());
    let implemented =
        implemented.flat_map(|keys| keys.names().map(|name| format!("{}.{name}", keys.section())));
    let tested =
        rows().into_iter().map(|[key, ..]| key).chain(ELSEWHERE.iter().map(|(key, _)| key.to_string()));
    assert_eq!(BTreeSet::from_iter(implemented), BTreeSet::from_iter(tested));
}

#[test]
fn the_value_of_each_key_changes_the_outcome() {
    if !can_run("the_value_of_each_key_changes_the_outcome") {
        return;
    }
    let lab = TestLab::pair("settings");
    let hosts = r"127.0.0.2 both\n::1 both\n10.1.0.3 peer3\nfd00::3 peer3\n10.1.0.4 peer4\nfd00::4 peer4\n";
    lab.inside(
        "a",
        &format!("printf '{hosts}' >> /etc/hosts; mkdir -p /etc/corosync; lockstep cluster keygen /run/key"),
    );
    let succeeds = |script: &str, command: &str| {
        kill(&lab, "a");
        lab.inside("a", &format!("rm -rf /var/lib/corosync; : > /run/dog; sed '{script}' > /etc/corosync/corosync.conf <<END\n{BASE}\nEND"));
        cluster::daemon(&lab, "a", "cluster daemon");
        lab.wait_until(TIMEOUT, "a", &format!("crm_node -n || {NEEDS_KEY}"));
        lab.ssh("a", &format!("for i in $(seq 10); do {command} && exit; sleep 0.2; done; false")).status == 0
    };
    for [key, before, change, command] in rows() {
        assert_ne!(succeeds(&before, &command), succeeds(&format!("{before}\n{change}"), &command), "{key}");
    }
}

#[test]
fn the_value_of_two_node_decides_whether_one_of_two_has_quorum() {
    if !can_run("the_value_of_two_node_decides_whether_one_of_two_has_quorum") {
        return;
    }
    let lab = start("two-node", 2, "a", DEVICE);
    let edit =
        |server, script: &str| lab.inside(server, &format!("sed -i '{script}' /etc/corosync/corosync.conf"));
    for (value, is_on) in [(0, false), (1, true)] {
        for server in ["a", "b"] {
            edit(server, &format!("/wait_for_all/d; s/two_node: ./two_node: {value}/"));
        }
        lab.wait_until(TIMEOUT, "a", "corosync-cfgtool -R && touch /run/broken");
        assert_eq!(lab.inside("a", QUORATE).contains("2Node Quorate WaitForAll"), is_on);
        kill(&lab, "b");
        await_condition(&lab, "a", "cluster-fencing-failed", "failed for b");
        let shown = lab.expect_status("a", QUORATE, if is_on { 0 } else { 2 });
        assert_eq!(shown.contains("Quorum:           1"), is_on, "{shown}");
        assert_eq!(lab.inside("a", "crm_mon -1").contains("partition with quorum"), is_on);

        // Only `two_node` lets a node that starts alone fence its peer.
        edit("a", r"s/two_node: ./&\nwait_for_all: 0/");
        lab.inside("a", "rm /run/broken");
        restart(&lab, "a");
        if is_on {
            lab.wait_until(TIMEOUT, "a", &format!("{RUNS} && test -e /run/asked"));
        } else {
            await_condition(&lab, "a", "cluster-no-quorum", "");
            lab.inside("a", &format!("sleep 5; ! {RUNS} && ! test -e /run/asked"));
            cluster::daemon(&lab, "b", "cluster daemon");
            await_members(&lab, "a", 2);
        }
    }
}

/// A lab server has no real-time budget, so this node runs in namespaces of the test's own. It prints its number of
/// real-time threads, first alone and then beside `sbd watch`.
const REAL_TIME_NODE: &str = r#"set -e; ip link set lo up; hostname a
    for directory in /run /var /etc; do mount -t tmpfs none $directory; done
    mkdir /etc/corosync; touch /run/watchdog
    printf 'totem {\ncluster_name: lab\ntoken: 1000\n}\nsystem {\nsched_rr: %s\n}\n' "$2" > /etc/corosync/corosync.conf
    printf 'nodelist {\nnode {\nring0_addr: 127.0.0.1\nname: a\nnodeid: 1\n}\n}\n' >> /etc/corosync/corosync.conf
    "$1" cluster daemon >&2 &
    until "$1" corosync-quorumtool -s > /dev/null 2>&1; do sleep 0.1; done
    count() { ps -Lo cls= -p $! | grep -c RR || true; }
    count
    "$1" sbd -R -w /run/watchdog watch
    sleep 2; count"#;

#[test]
fn the_value_of_sched_rr_decides_which_threads_run_in_real_time() {
    const TEST: &str = "the_value_of_sched_rr_decides_which_threads_run_in_real_time";
    if !can_run(TEST) {
        return;
    }
    if !Command::new("chrt").args(["--rr", "10", "true"]).status().is_ok_and(|status| status.success()) {
        return eprintln!("skip {TEST}: real-time priority is not allowed");
    }
    for (value, counts) in [("yes", "1\n2\n"), ("no", "0\n0\n")] {
        let output = Command::new("timeout")
            .args([
                "--signal=KILL",
                "60",
                "unshare",
                "--mount",
                "--net",
                "--uts",
                "--pid",
                "--mount-proc",
                "--kill-child",
            ])
            .args(["sh", "-c", REAL_TIME_NODE, "sh"])
            .arg(fixtures::program())
            .arg(value)
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout), counts, "sched_rr: {value}\n{errors}");
    }
}
