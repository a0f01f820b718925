//! The resource manager with Pacemaker's own test agents: migration, reload, rules, and partitions without quorum.

use std::time::Duration;

use fixtures::{TestLab, can_run, cluster};

const TIMEOUT: Duration = Duration::from_secs(60);

const NODES: [(&str, &str); 3] = [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4")];

const TOKEN: Duration = Duration::from_millis(1500);

fn start(test: &str) -> TestLab {
    let lab = TestLab::with_servers(test, &["a", "b", "c"]);
    cluster::configure(&lab, &NODES, None, TOKEN.as_millis() as u64);
    for (server, _) in NODES {
        lab.inside(
            server,
            r"rm -rf /var/lib/pacemaker; sed -i 's/token: .*/&\n  token_coefficient: 0/' /etc/corosync/corosync.conf",
        );
        cluster::daemon(&lab, server, "cluster daemon");
    }
    await_all(&lab);
    lab
}

#[track_caller]
fn await_all(lab: &TestLab) {
    for (server, _) in NODES {
        lab.wait_until(TIMEOUT, server, "crm_mon -1 | grep -F 'Online: [ a b c ]' && corosync-quorumtool -s");
    }
}

#[track_caller]
fn configure(lab: &TestLab, text: &str) {
    lab.inside_with_timeout(TIMEOUT, "a", &format!("crm -w configure <<'END'\n{text}\nEND"));
}

/// The actions that a node has completed for a resource.
fn actions(lab: &TestLab, server: &str, resource: &str) -> Vec<String> {
    let log = lab.inside(server, "cat /var/log/cluster");
    let lines = log.lines().filter(|line| line.contains(&format!("resource=\"{resource}\"")));
    lines.filter_map(|line| Some(line.split_once(": done")?.0.rsplit(' ').next()?.to_owned())).collect()
}

fn is_active(resource: &str) -> String {
    format!("test -e /run/Dummy-{resource}.state")
}

#[test]
fn resources_migrate_reload_and_follow_attributes() {
    if !can_run("resources_migrate_reload_and_follow_attributes") {
        return;
    }
    let lab = start("decide");
    configure(
        &lab,
        "primitive vm ocf:pacemaker:Dummy params fake=1 meta allow-migrate=true op monitor interval=1s
         location at-a vm 100: a
         location by-rack vm rule 200: rack eq 7
         primitive shard ocf:pacemaker:Dummy
         clone shards shard meta globally-unique=true clone-max=4 clone-node-max=2",
    );
    let shards = NODES.map(|(server, _)| lab.inside(server, "ls /run | grep Dummy-shard")).join("\n");
    let mut shards: Vec<&str> = shards.split_whitespace().collect();
    shards.sort_unstable();
    assert_eq!(shards, [0, 1, 2, 3].map(|number| format!("Dummy-shard:{number}.state")));

    lab.inside("c", "attrd_updater -N b -n rack -U 7 && crm_resource --wait");
    lab.inside("a", "crm -w resource param vm set fake 2");
    assert_eq!(actions(&lab, "a", "vm"), ["start", "migrate_to", "stop"]);
    assert_eq!(actions(&lab, "b", "vm"), ["migrate_from", "reload-agent"]);

    lab.inside("b", "rm /run/Dummy-vm.state");
    lab.wait_until(TIMEOUT, "b", &is_active("vm"));
    lab.wait_until(TIMEOUT, "c", "cibadmin -Q | grep 'name=\"fail-count-vm#monitor_1000\" value=\"1\"'");
    lab.inside("c", "crm_resource --wait && crm_resource --cleanup -r vm && crm_resource --wait");
    assert!(!lab.inside("c", "cibadmin -Q").contains("fail-count-vm"));
}

#[test]
fn a_node_without_quorum_follows_the_policy() {
    if !can_run("a_node_without_quorum_follows_the_policy") {
        return;
    }
    let lab = start("policy");
    configure(
        &lab,
        "primitive service ocf:pacemaker:Dummy op monitor interval=1s
         location at-c service inf: c
         primitive db ocf:pacemaker:Stateful
         clone dbs db meta promotable=true
         location promoted-at-c dbs role=Promoted inf: c",
    );
    let promoted = "grep -qx Promoted /run/Stateful-db*";
    let demoted = "grep -qx Unpromoted /run/Stateful-db*";
    let runs = is_active("service");
    let db_stopped = "! ls /run/Stateful-db*";
    for (policy, expected) in [
        ("freeze", format!("{runs} && {promoted}")),
        ("demote", format!("! {runs} && {demoted}")),
        ("stop", format!("! {runs} && {db_stopped}")),
    ] {
        configure(&lab, &format!("property no-quorum-policy={policy}"));
        lab.wait_until(TIMEOUT, "c", &format!("{runs} && {promoted}"));
        ["a", "b"].iter().for_each(|other| lab.fault(&["partition", "c", other]));
        std::thread::sleep(TOKEN * 4);
        lab.wait_until(TIMEOUT, "c", &expected);
        if policy == "freeze" {
            lab.inside("c", "rm /run/Dummy-service.state");
            lab.wait_until(TIMEOUT, "c", &runs);
        }
        // No device can fence c, so the others take nothing over.
        for server in ["a", "b"] {
            lab.inside(server, &format!("! {runs} && ! {promoted}"));
        }
        lab.fault(&["heal"]);
        await_all(&lab);
    }
}
