//! The waits whose way out is a command of systemd.

use fixtures::{SharedDisk, TestLab};

use crate::advice::{advised_command, await_condition};
use crate::cluster_stop::can_run_systemd;
use crate::cluster_waits::{DEVICE, RUNS, TIMEOUT, boot, configure, recovers};

const START: &str = "systemctl start corosync";

const HAS_BOTH: &str = "crm_mon -1 | grep -F 'Online: [ a b ]'";

/// Starts a pair, with `db` on `home`.
fn start(name: &str, home: &str, configuration: &str) -> TestLab {
    let lab = boot(name, 2, "systemd");
    ["a", "b"].into_iter().for_each(|server| drop(lab.inside(server, START)));
    configure(&lab, 2, home, configuration);
    lab
}

#[test]
fn a_member_of_a_pair_with_a_filtered_port_is_fenced_or_restarted_and_then_kept_out() {
    if !can_run_systemd("a_member_of_a_pair_with_a_filtered_port_is_fenced_or_restarted_and_then_kept_out") {
        return;
    }
    let lab = start("sick-pair", "b", DEVICE);
    let filter = |action: &str| {
        lab.inside("b", &format!("iptables {action} INPUT ! -i lo -p tcp --dport 5405 -j DROP"))
    };
    for is_fenced in [true, false] {
        lab.inside("a", &format!("crm configure property stonith-enabled={is_fenced}; rm -f /run/asked"));
        filter("-A");
        let advice = await_condition(&lab, "a", "cluster-node-unconnected", "no TCP connection to b");
        if is_fenced {
            lab.wait_until(TIMEOUT, "a", "test -e /run/asked");
            lab.inside("b", "systemctl kill -s KILL corosync; systemctl stop corosync; rm -f /run/db");
            lab.wait_until(TIMEOUT, "a", RUNS);
            lab.inside("a", "rm /run/asked");
            lab.inside("b", START);
        } else {
            lab.inside("b", &advice.command("systemctl"));
            lab.wait_until(TIMEOUT, "a", RUNS);
        }
        lab.wait_until(TIMEOUT, "a", "corosync-cfgtool -sb | grep '= n3'");
        await_condition(&lab, "a", "cluster-node-unconnected", "no TCP connection to b");
        recovers(&lab, "a");
        lab.inside("a", "! test -e /run/asked");
        filter("-D");
        lab.wait_until(TIMEOUT, "b", RUNS);
    }
}

#[test]
fn a_node_with_another_key_or_cluster_name_joins_after_the_advised_command() {
    if !can_run_systemd("a_node_with_another_key_or_cluster_name_joins_after_the_advised_command") {
        return;
    }
    let lab = start("rejected", "a", "");
    let started = || lab.inside("a", "stat -c '%i %y' /run/db");
    let before = started();
    lab.inside("b", "cp -a /etc/corosync /run/good");
    let mistakes: [(&str, &str, &[&str]); 2] = [
        ("rm authkey && lockstep cluster keygen", "corosync-cfgtool", &["a", "b"]),
        ("sed -i 's/name: lab/name: other/' corosync.conf", "systemctl", &["b"]),
    ];
    for (mistake, program, servers) in mistakes {
        lab.inside("b", &format!("systemctl stop corosync && cd /etc/corosync && {mistake} && {START}"));
        let advice = await_condition(&lab, "a", "cluster-node-rejected", "heartbeats of b are rejected");
        lab.inside("b", "cp -a /run/good/* /etc/corosync");
        servers.iter().for_each(|server| drop(lab.inside(server, &advice.command(program))));
        lab.wait_until(TIMEOUT, "a", &format!("{HAS_BOTH} && ! lockstep status | grep rejected"));
    }
    assert_eq!(started(), before);
}

#[test]
fn a_start_that_sbd_holds_up_ends_with_the_advised_command() {
    if !can_run_systemd("a_start_that_sbd_holds_up_ends_with_the_advised_command") {
        return;
    }
    let lab = boot("sbd-start", 2, "systemd");
    let disk = SharedDisk::attach(&lab, &["b"], "/dev/sbd");
    lab.inside("b", "sbd -d /dev/sbd -1 5 -2 0 -4 0 create");
    lab.inside(
        "a",
        r"printf 'SBD_DEVICE=/dev/sbd\nSBD_WATCHDOG_DEV=/run/watchdog\nSBD_STARTMODE=clean\n' > /etc/default/sbd
          touch /run/watchdog; systemctl enable sbd; systemctl start --no-block corosync",
    );
    let advised = |reason| advised_command(&lab, "a", "daemon-not-running", reason);
    let starts = |command: &str| {
        lab.inside("a", &format!("{command} && crm_node -n && sleep 1 && systemctl stop corosync"));
        lab.wait_until(TIMEOUT, "a", "! systemctl is-active sbd && ! pgrep -f '[s]bd watch'");
        lab.inside("a", "! lockstep status | grep sbd");
    };
    let command = advised("no device can be used: /dev/sbd: No such file");
    lab.expect_status("a", &command, 1);
    disk.add_to(&lab, "a", "/dev/sbd");
    starts(&command);

    lab.inside("b", "sbd -d /dev/sbd message a reset");
    lab.expect_status("a", START, 1);
    starts(&advised("this node was fenced by b"));

    lab.inside("a", &format!("echo SBD_DELAY_START=soon >> /etc/default/sbd; ! {START}"));
    advised("/etc/default/sbd:4: SBD_DELAY_START");
    lab.inside(
        "a",
        "sed -i s/soon/8/ /etc/default/sbd; systemctl reset-failed; systemctl start --no-block corosync",
    );
    starts(&advised("it waits 8 s before it starts: SBD_DELAY_START"));

    // The cluster daemon reports several times a second.
    lab.inside(
        "a",
        "journalctl -u sbd > /run/logged && grep Release /run/logged && ! grep Report /run/logged",
    );
}
