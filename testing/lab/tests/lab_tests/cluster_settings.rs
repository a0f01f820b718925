//! Every key of corosync.conf that is classed as implemented changes what a daemon does.

use std::collections::BTreeSet;

use cluster_conf::COROSYNC_KEYS;
use testing_lab::{TestLab, can_run, cluster};

use crate::cluster_waits::{TIMEOUT, kill};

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
    ("quorum.two_node", "two_node_lets_wait_for_all_be_turned_off_in_a_pair"),
    (
        "quorum.last_man_standing",
        "the_last_node_standing_goes_on_and_is_fenced_by_a_majority_that_restarts_without_it",
    ),
    ("quorum.device.net.host", "a_witness_votes_again_after_a_change_of_the_token"),
    ("quorum.device.disk.device", "a_witness_votes_again_after_a_change_of_the_token"),
    ("system.sched_rr", "only_the_calling_thread_gets_the_priority"),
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
