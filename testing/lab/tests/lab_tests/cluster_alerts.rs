//! Alerts, ClusterMon and `shutdown-lock` in a pair of nodes.

use std::path::Path;
use std::time::Duration;

use fixtures::{TestLab, can_run, cluster};

use crate::advice::await_condition;

const TIMEOUT: Duration = Duration::from_secs(60);

const NODES: [(&str, &str); 2] = [("a", "10.1.0.2"), ("b", "10.1.0.3")];

/// Active while /run/db exists.
const AGENT: &str = "#!/bin/sh\ncase $1 in start) touch /run/db;; stop) rm -f /run/db;; monitor) test -e /run/db || exit 7;; esac";

const ALERT_FILE: &str = "/usr/share/pacemaker/alerts/alert_file.sh.sample";

const RUNS: &str = "test -e /run/db";

/// The resource `db` runs on `a`.
fn start(name: &str, configuration: &str) -> TestLab {
    let lab = TestLab::pair(name);
    cluster::configure(&lab, &NODES, None, 2000);
    for (server, _) in NODES {
        lab.inside(server, "mount -t tmpfs var /var/lib");
        cluster::install_agent(&lab, server, "db", AGENT);
        cluster::daemon(&lab, server, "cluster daemon");
    }
    let configure = format!(
        "crm_mon -1 | grep -F 'Online: [ a b ]' && crm -w configure <<END
         primitive db ocf:test:db op monitor interval=200ms\nlocation home db 100: a\n{configuration}\nEND"
    );
    lab.wait_until(TIMEOUT, "a", &configure);
    lab.wait_until(TIMEOUT, "a", RUNS);
    lab
}

fn stop_daemon(lab: &TestLab, server: &str) {
    lab.inside(server, "kill $(pgrep -f '[c]luster daemon')");
    lab.wait_until(TIMEOUT, server, "! pgrep -f '[c]luster daemon'");
}

#[test]
fn pacemakers_agents_are_told_of_events_while_another_hangs() {
    let test = "pacemakers_agents_are_told_of_events_while_another_hangs";
    if !Path::new(ALERT_FILE).exists() {
        return eprintln!("skip {test}: no {ALERT_FILE}");
    }
    if !can_run(test) {
        return;
    }
    let lab = start("alerts", "");
    for (server, _) in NODES {
        let install = format!(
            r#"set -e; mkdir -m 777 /run/t; cd /run/t; install {ALERT_FILE} /usr/bin/file.sh
            printf '#!/bin/sh\nid -un > /run/t/user; sleep 600' > /usr/bin/hang.sh
            printf '#!/bin/sh\necho $CRM_notify_node $CRM_notify_task $CRM_notify_rc >> $CRM_notify_recipient' > /usr/bin/tell.sh
            chmod 755 /usr/bin/hang.sh /usr/bin/tell.sh"#
        );
        lab.inside(server, &install);
    }
    lab.inside_with_timeout(
        TIMEOUT,
        "a",
        "crm -w configure <<END
         alert hang /usr/bin/hang.sh meta timeout=10min
         alert file /usr/bin/file.sh select nodes fencing resources attributes { x } to /run/t/log
         primitive watch ocf:pacemaker:ClusterMon params htmlfile=/run/t/page extra_options='-E /usr/bin/tell.sh -e /run/t/told' \
         op monitor interval=1s
         location watcher watch inf: b\nEND",
    );
    let logs =
        |server, line: &str| lab.wait_until(TIMEOUT, server, &format!("grep -F \"{line}\" /run/t/log"));
    lab.inside("a", "rm /run/db; attrd_updater -n y -U 2; attrd_updater -n x -U 1");
    logs("a", "Resource operation 'monitor (200)' for 'db' on 'a': not running");
    logs("a", "Resource operation 'start' for 'db' on 'a': ok");
    logs("a", "Attribute 'x' on node 'a' was updated to '1'");
    lab.wait_until(TIMEOUT, "a", "! grep \"'y'\" /run/t/log && grep -x hacluster /run/t/user");
    lab.wait_until(
        TIMEOUT,
        "b",
        "cd /run/t; grep 'a monitor 7' told && grep 'a stop 0' told && grep 'a start 0' told",
    );
    stop_daemon(&lab, "a");
    logs("b", "Node 'a' is now 'lost'");
    lab.wait_until(TIMEOUT, "b", "grep '<li>db.*Started b' /run/t/page && crm -F node clearstate a");
    logs("b", "Fencing Operation off of a by");
    lab.inside("b", "! crm status | grep 'watch.*returned' && crm -w resource stop watch");
    lab.wait_until(TIMEOUT, "b", "! pgrep -x crm_mon -r R,S,D");
}

#[test]
fn a_resource_waits_for_the_node_that_was_shut_down_with_it() {
    if !can_run("a_resource_waits_for_the_node_that_was_shut_down_with_it") {
        return;
    }
    let lab = start("shutdown-lock", "property shutdown-lock=true");
    let lock = |home: &str, other: &str| {
        stop_daemon(&lab, home);
        let is_locked = format!(
            "crm -w status | grep 'db.*Stopped {home} (LOCKED)' && crm status | grep 'OFFLINE.*{home}'"
        );
        lab.wait_until(TIMEOUT, other, &is_locked);
        lab.expect_status(other, RUNS, 1);
    };
    let restart = |server: &str| {
        cluster::daemon(&lab, server, "cluster daemon");
        lab.wait_until(TIMEOUT, server, "crm -w status | grep -F 'Online: [ a b ]'");
    };
    lock("a", "b");
    restart("a");
    lab.wait_until(TIMEOUT, "a", "test -e /run/db && ! crm status | grep LOCKED");

    lock("a", "b");
    lab.wait_until(TIMEOUT, "b", "lockstep cluster upgrade");
    lab.wait_until(TIMEOUT, "b", "crm -w status | grep LOCKED");
    lab.inside("b", "crm resource cleanup; crm -w status; ! test -e /run/db");
    lab.inside("b", &await_condition(&lab, "b", "resource-stopped", "locked to a").command("crm_resource"));
    lab.wait_until(TIMEOUT, "b", RUNS);
    lab.inside("b", "crm configure rsc_defaults resource-stickiness=200");
    restart("a");

    lock("b", "a");
    lab.wait_until(TIMEOUT, "a", "crm configure property shutdown-lock-limit=3s");
    lab.wait_until(TIMEOUT, "a", RUNS);
}
