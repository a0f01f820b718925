//! A cluster command that is refused has no effect, one whose outcome is unknown says so, and the manual's commands are
//! safe one by one.

use fixtures::can_run;

use crate::cluster_waits::{RUNS, TIMEOUT, await_members, start, stop};

const MANUAL: &str = include_str!("../../../../docs/cluster.md");

/// Leaves /run/started behind for good.
const SERVICE: &str = "#!/bin/sh\ncase $1 in start) touch /run/web /run/started;; stop) rm -f /run/web;; monitor) test -e /run/web || exit 7;; esac";

#[test]
fn a_service_that_is_added_by_the_manual_starts_only_beside_its_group() {
    if !can_run("a_service_that_is_added_by_the_manual_starts_only_beside_its_group") {
        return;
    }
    let lab = start("adding", 2, "a", "group site db");
    for server in ["a", "b"] {
        fixtures::cluster::install_agent(&lab, server, "web", SERVICE);
    }
    let (_, section) = MANUAL.split_once("## Adding a service").unwrap();
    let commands = section.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();
    // The cluster has time to act on each command.
    let commands = commands.replace("\ncrm ", "\ncrm -w ").replace("systemd:nginx", "ocf:test:web");
    lab.inside("a", &commands.replace("alpha", "a"));
    lab.inside("a", "test -e /run/web");
    lab.inside("b", "test ! -e /run/started");
}

#[test]
fn a_command_is_refused_as_a_whole_or_says_that_its_outcome_is_unknown() {
    if !can_run("a_command_is_refused_as_a_whole_or_says_that_its_outcome_is_unknown") {
        return;
    }
    let lab = start("outcomes", 3, "b", "");
    let before = lab.inside("a", "crm configure show");
    for command in ["node standby b nobody", "node standby b nobody reboot", "resource stop db nothing"] {
        lab.expect_status("a", &format!("crm {command}"), 1);
    }
    assert_eq!(lab.inside("a", "crm configure show"), before);
    lab.inside("b", &format!("crm_resource --wait && {RUNS}"));

    // The change waits for c to store it, and so is in effect on the others when its view ends.
    lab.inside("c", "kill -STOP $(pgrep -f '[c]luster daemon')");
    let output = lab.expect_status("b", "crm_attribute --name batch-limit --update 7", 124);
    assert!(output.contains("the outcome is unknown") && output.contains("`crm configure show`"), "{output}");
    lab.wait_until(TIMEOUT, "b", "crm configure show | grep batch-limit=7");
}

#[test]
fn a_node_is_replaced_under_its_nodeid() {
    if !can_run("a_node_is_replaced_under_its_nodeid") {
        return;
    }
    let lab = start("nodeid", 3, "a", "node c attributes site=east");
    stop(&lab, "c");
    await_members(&lab, "a", 2);
    for server in ["a", "b"] {
        lab.inside(server, "sed -i 's/name: c/name: d/' /etc/corosync/corosync.conf");
    }
    lab.wait_until(TIMEOUT, "a", "corosync-cfgtool -R");
    lab.inside("a", "crm_node --force -R c && crm node standby d && crm configure property batch-limit=7");
    let nodes = lab.inside("b", "cibadmin --query --scope nodes");
    assert_eq!(nodes.matches("<node ").count(), 3, "{nodes}");
    assert!([r#"id="3" uname="d""#, "east", "standby"].iter().all(|part| nodes.contains(part)), "{nodes}");
}
