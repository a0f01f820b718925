//! Which member fences a node, how often, and when.

use std::time::Duration;

use fixtures::{TestLab, can_run, cluster};

const TIMEOUT: Duration = Duration::from_secs(60);

const NODES: [(&str, &str); 5] =
    [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4"), ("d", "10.1.0.5"), ("e", "10.1.0.6")];

/// Logs `ACTION TARGET`, and powers nothing off. It hangs while /run/hang exists, and fails while /run/broken does.
const FENCE_AGENT: &str = r#"#!/bin/sh
eval "$(grep -E "^(action|nodename)=")"
case $action in on|off|reboot) ;; *) exit 0;; esac
echo $action $nodename >> /run/fenced
while test -e /run/hang; do sleep 0.1; done
test ! -e /run/broken"#;

const DEVICE: &str = "primitive power stonith:fence_log params pcmk_reboot_retries=1";
const SERVICE: &str = "primitive service ocf:lockstep:anything params binfile=/bin/sleep cmdline_options=600";
const RUNS_SERVICE: &str = "pgrep -fx '/bin/sleep 600'";

/// Longer than a member waits before it takes over.
const TAKEOVER: Duration = Duration::from_secs(3);

struct Cluster {
    lab: TestLab,
    nodes: &'static [(&'static str, &'static str)],
}

impl Cluster {
    fn start(test: &str, count: usize, configuration: &str) -> Self {
        let lab = TestLab::pair(test);
        let nodes = &NODES[..count];
        nodes[2..].iter().for_each(|(server, _)| lab.boot(server, &["net"]));
        cluster::configure(&lab, nodes, None, 1500);
        for (server, _) in nodes {
            lab.inside(
                server,
                &format!(
                    "rm -rf /var/lib/pacemaker; touch /run/fenced
                     sed -i 's/token: .*/&\\n  token_coefficient: 0/' /etc/corosync/corosync.conf
                     echo '{FENCE_AGENT}' > /usr/sbin/fence_log; chmod +x /usr/sbin/fence_log"
                ),
            );
        }
        nodes.iter().for_each(|(server, _)| cluster::daemon(&lab, server, "cluster daemon"));
        let cluster = Self { lab, nodes };
        cluster.await_all();
        cluster.configure(configuration);
        cluster
    }

    fn await_all(&self) {
        let names: Vec<&str> = self.nodes.iter().map(|(name, _)| *name).collect();
        self.wait(
            "a",
            &format!("crm_mon -1 | grep -F 'Online: [ {} ]' && corosync-quorumtool -s", names.join(" ")),
        );
    }

    #[track_caller]
    fn wait(&self, server: &str, command: &str) {
        self.lab.wait_until(TIMEOUT, server, command);
    }

    #[track_caller]
    fn configure(&self, text: &str) {
        self.lab.inside_with_timeout(TIMEOUT, "a", &format!("crm -w configure <<'END'\n{text}\nEND"));
    }

    fn crash(&self, server: &str) {
        self.lab.inside(server, "pkill -KILL -f '[c]luster daemon'");
    }

    /// Takes the calls that the agent has logged on all nodes, as `EXECUTOR: ACTION TARGET`.
    fn calls(&self) -> Vec<String> {
        let of = |(server, _): &(&str, &str)| {
            let log = self.lab.inside(server, "sort /run/fenced; : > /run/fenced");
            log.lines().map(|line| format!("{server}: {line}")).collect::<Vec<_>>()
        };
        self.nodes.iter().flat_map(of).collect()
    }
}

#[test]
fn one_member_fences_a_lost_node() {
    if !can_run("one_member_fences_a_lost_node") {
        return;
    }
    let cluster = Cluster::start("once", 3, DEVICE);
    let lose_c = |executor: &str| {
        cluster.crash("c");
        cluster
            .wait("b", &format!("stonith_admin -H c | grep 'reboot of c successful: delegate={executor},'"));
        cluster.wait("b", "lockstep status | grep 'c (nodeid 3) was fenced'");
        std::thread::sleep(TAKEOVER);
        cluster.lab.inside("b", "stonith_admin -H c --cleanup");
        cluster::daemon(&cluster.lab, "c", "cluster daemon");
        cluster.await_all();
        cluster.calls()
    };
    assert_eq!(lose_c("a"), ["a: reboot c"]);
    cluster.lab.inside("a", "touch /run/broken");
    assert_eq!(lose_c("b"), ["a: reboot c", "b: reboot c"]);
    cluster.configure("location not-on-a power -inf: a");
    assert_eq!(lose_c("b"), ["b: reboot c"]);
}

#[test]
fn the_next_member_takes_over_from_one_that_fails() {
    if !can_run("the_next_member_takes_over_from_one_that_fails") {
        return;
    }
    let cluster = Cluster::start("takeover", 5, DEVICE);
    cluster.lab.inside("a", "touch /run/hang");
    cluster.crash("e");
    cluster.wait("c", "stonith_admin -H e -V | grep pending");
    std::thread::sleep(TAKEOVER);
    assert_eq!(cluster.calls(), ["a: reboot e"]);
    cluster.crash("a");
    cluster.wait("d", "test $(stonith_admin -H '*' -V | grep -c successful) = 2");
    std::thread::sleep(TAKEOVER);
    assert_eq!(cluster.calls(), ["b: reboot a", "b: reboot e"]);
}

#[test]
fn a_member_that_is_fenced_on_request_is_not_fenced_again() {
    if !can_run("a_member_that_is_fenced_on_request_is_not_fenced_again") {
        return;
    }
    let device = "primitive cloud stonith:fence_openstack params auth_url=http://127.0.0.1:5000/v3 username=u password=p";
    let cluster = Cluster::start("request", 3, "property stonith-action=off");
    let _cloud = cluster.lab.cloud();
    cluster.wait("a", "fence_openstack -o monitor --auth-url http://127.0.0.1:5000/v3 -l u -p p");
    cluster.configure(device);
    assert_eq!(cluster.lab.inside("b", "stonith_admin -Q cloud && stonith_admin -q -l c"), "cloud\n");
    assert_eq!(cluster.lab.inside("b", "stonith_admin -q -l other"), "");
    cluster.lab.inside("a", "setsid stonith_admin --fence a > /dev/null 2>&1 < /dev/null &");
    cluster.wait("c", "lockstep status | grep 'a (nodeid 1) was fenced'");
    std::thread::sleep(TAKEOVER);
    let history = cluster.lab.inside("c", "stonith_admin -H '*' -V");
    assert!(
        history.starts_with("turning off of a successful: delegate=b, client=stonith_admin."),
        "{history}"
    );
    assert!(history.ends_with("\n1 event found\n"), "{history}");
}

#[test]
fn ignoring_quorum_allows_fencing_but_no_writes() {
    if !can_run("ignoring_quorum_allows_fencing_but_no_writes") {
        return;
    }
    let properties = "property no-quorum-policy=ignore dc-deadtime=2s";
    let cluster = Cluster::start(
        "ignore",
        3,
        &format!("{DEVICE}\n{SERVICE}\nlocation on-c service 100: c\n{properties}"),
    );
    cluster.wait("c", RUNS_SERVICE);
    cluster.lab.inside("b", "touch /run/broken");
    cluster.lab.inside("c", "touch /run/broken");
    cluster.lab.fault(&["link-down", "a"]);
    cluster.wait("a", RUNS_SERVICE);
    assert_eq!(cluster.lab.inside("a", "sort /run/fenced"), "reboot b\nreboot c\n");
    cluster.lab.inside("a", "! corosync-quorumtool -s");
}

#[test]
fn a_minority_fences_itself_outside_maintenance_and_does_not_wait_for_the_device() {
    if !can_run("a_minority_fences_itself_outside_maintenance_and_does_not_wait_for_the_device") {
        return;
    }
    let text =
        format!("{DEVICE}\n{SERVICE}\nlocation on-c service 100: c\nproperty no-quorum-policy=suicide");
    let cluster = Cluster::start("suicide", 3, &text);
    cluster.wait("c", RUNS_SERVICE);
    cluster.lab.inside("c", "touch /run/hang");
    cluster.lab.fault(&["link-down", "c"]);
    cluster.wait("c", &format!("grep -x 'reboot c' /run/fenced && ! {RUNS_SERVICE}"));

    cluster.wait("a", "crm_mon -1 | grep -F 'OFFLINE: [ c ]'");
    cluster.configure("property maintenance-mode=true");
    cluster.lab.fault(&["link-down", "a"]);
    cluster.wait("a", "! corosync-quorumtool -s");
    std::thread::sleep(TAKEOVER * 3);
    cluster.lab.inside("a", "! grep -x 'reboot a' /run/fenced");
}

#[test]
fn the_node_with_the_higher_priority_shoots_first() {
    if !can_run("the_node_with_the_higher_priority_shoots_first") {
        return;
    }
    let service = format!("{SERVICE} meta priority=1\nlocation on-b service 100: b");
    let cluster =
        Cluster::start("priority", 2, &format!("{DEVICE}\n{service}\nproperty priority-fencing-delay=5min"));
    cluster.wait("b", RUNS_SERVICE);
    cluster.lab.fault(&["link-down", "a"]);
    cluster.wait("b", "test -s /run/fenced");
    std::thread::sleep(TAKEOVER);
    assert_eq!(cluster.calls(), ["b: reboot a"]);
}

#[test]
fn a_node_is_unfenced_before_its_resources_start() {
    if !can_run("a_node_is_unfenced_before_its_resources_start") {
        return;
    }
    let cluster = Cluster::start("unfence", 2, "property stonith-action=off");
    cluster.lab.inside("b", "touch /run/hang");
    let text = format!("{DEVICE} meta provides=unfencing\n{SERVICE}\nlocation only-b service -inf: a");
    cluster.lab.inside("a", &format!("crm configure <<'END'\n{text}\nEND"));
    cluster.wait("b", "test -s /run/fenced");
    cluster.lab.inside("b", &format!("sleep 1; ! {RUNS_SERVICE} && rm /run/hang"));
    cluster.wait("b", RUNS_SERVICE);
    assert_eq!(cluster.calls(), ["a: on a", "b: on b"]);
}
