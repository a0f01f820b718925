//! Failover of DRBD where the cluster's node names are not the host names, and DRBD has a network of its own.

use std::path::Path;
use std::time::Duration;

use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};
use fixtures::{TestLab, can_run, cluster};

const TIMEOUT: Duration = Duration::from_secs(90);

const IS_PRIMARY: &str = "drbdadm role r0 | grep ^Primary/";

/// Starts a cluster in which the servers drbd0, drbd1 and, if there is a third name, `voter` are the nodes `names`.
/// r0 is in sync and down.
fn start(test: &'static str, names: &[&str], fencing: &str) -> Pair {
    let pair = Pair::bare(PairOptions::small(test));
    let lab = &pair.lab;
    pair.mirror(&quick_resource());
    lab.inside("drbd0", "drbdadm secondary r0");
    SERVERS.iter().for_each(|server| drop(lab.inside(server, "drbdadm down r0")));
    pair.configure(&quick_resource().replacen("  disk { ", &format!("  {fencing}; "), 1));

    let servers = [("drbd0", "10.7.0.1"), ("drbd1", "10.7.0.2"), ("voter", "10.7.0.3")];
    let servers = &servers[..names.len()];
    servers[2..].iter().for_each(|(server, _)| lab.boot(server, &["drbd0"]));
    cluster::configure(lab, servers, None, 3000);
    let renames: String = servers
        .iter()
        .zip(names)
        .map(|((server, _), name)| format!("s/ name: {server}$/ name: {name}/;t;"))
        .collect();
    for (server, address) in servers {
        lab.inside(
            server,
            &format!(
                "rm -rf /var/lib/pacemaker; ip address add {address}/24 dev eth0
                 sed -i '{renames}' /etc/corosync/corosync.conf"
            ),
        );
        cluster::daemon(lab, server, "cluster daemon");
    }
    await_online(lab, names.len());
    pair
}

#[track_caller]
fn await_online(lab: &TestLab, count: usize) {
    let online =
        format!("crm_mon -1 | grep -E 'Online: \\[( \\S+){{{count}}} \\]' && corosync-quorumtool -s");
    lab.wait_until(TIMEOUT, "drbd0", &online);
}

#[track_caller]
fn configure(lab: &TestLab, text: &str) {
    lab.inside_with_timeout(TIMEOUT, "drbd0", &format!("crm -w configure <<'END'\n{text}\nEND"));
}

/// Returns whether `lockstep lint` predicts that r0 cannot fail over.
fn lint_objects(lab: &TestLab) -> bool {
    lab.ssh("drbd1", "lockstep lint").text().contains("error[drbd-peer-unknown-to-cluster]")
}

const OWN_HANDLER: &str = "handlers { fence-peer \"/usr/local/bin/lockstep cluster fence-peer\"; }\n  disk { fencing resource-and-stonith";

const OWN_AGENT: &str = "primitive disk ocf:lockstep:drbd params drbd_resource=r0 op monitor interval=2s
    ms disks disk meta clone-max=2 notify=true
    location first disks role=Master 50: alpha";

#[test]
fn a_restarted_survivor_takes_over() {
    if !can_run("a_restarted_survivor_takes_over") {
        return;
    }
    let pair = start("renamed", &["alpha", "beta"], OWN_HANDLER);
    let lab = &pair.lab;
    assert!(lint_objects(lab));
    configure(lab, OWN_AGENT);
    pair.await_in_sync("drbd0", "Primary/Secondary");
    assert!(!lint_objects(lab));

    lab.inside("drbd0", "echo acknowledged | dd of=/dev/drbd0 bs=4k conv=sync oflag=direct status=none");
    lab.fault(&["power-cut", "drbd0"]);
    lab.inside("drbd1", "pkill -KILL -f '[c]luster daemon'");
    cluster::daemon(lab, "drbd1", "cluster daemon");
    lab.wait_until(TIMEOUT, "drbd1", "lockstep cluster confirm-off alpha");
    lab.wait_until(TIMEOUT, "drbd1", IS_PRIMARY);
    lab.inside("drbd1", "head -c 12 /dev/drbd0 | grep acknowledged");
}

/// The voter has the cluster name `drbd0`, which is the host name of the node alpha.
#[test]
fn a_voter_is_not_taken_for_the_peer() {
    if !can_run("a_voter_is_not_taken_for_the_peer") {
        return;
    }
    let pair = start("voter", &["alpha", "drbd1", "drbd0"], OWN_HANDLER);
    let lab = &pair.lab;
    configure(lab, &format!("{OWN_AGENT}\nlocation only-votes disks -inf: drbd0"));
    pair.await_in_sync("drbd0", "Primary/Secondary");

    // Without DRBD_RESOURCE, the handler does not see that DRBD is connected.
    lab.inside("voter", "pkill -f '[c]luster daemon'");
    lab.wait_until(TIMEOUT, "drbd1", "crm_mon -1 | grep -F 'OFFLINE: [ drbd0 ]'");
    let handler = "DRBD_PEER=drbd0 DRBD_PEER_ADDRESS=172.16.16.4 timeout 2 lockstep cluster fence-peer";
    lab.expect_status("drbd1", handler, 124);

    lab.wait_until(TIMEOUT, "voter", "! pgrep -f '[c]luster daemon'");
    cluster::daemon(lab, "voter", "cluster daemon");
    await_online(lab, 3);
    lab.fault(&["power-cut", "drbd0"]);
    lab.wait_until(TIMEOUT, "drbd1", IS_PRIMARY);
}

#[test]
fn a_primary_that_was_cut_off_in_maintenance_yields_to_its_successor() {
    if !can_run("a_primary_that_was_cut_off_in_maintenance_yields_to_its_successor") {
        return;
    }
    for is_maintenance_resumed in [false, true] {
        let pair = start("cut-off", &["alpha", "beta", "gamma"], OWN_HANDLER);
        let lab = &pair.lab;
        configure(lab, &format!("{OWN_AGENT}\nlocation only-votes disks -inf: gamma"));
        pair.await_in_sync("drbd0", "Primary/Secondary");
        lab.inside("drbd1", "crm maintenance on");
        lab.fault(&["link-down", "drbd0"]);
        lab.wait_until(TIMEOUT, "drbd1", "crm_mon -1 | grep -E 'alpha.*(UNCLEAN|OFFLINE)|OFFLINE.*alpha'");
        lab.inside("drbd1", "crm configure delete first; crm maintenance off");
        lab.wait_until(TIMEOUT, "drbd1", IS_PRIMARY);
        lab.inside("drbd1", "echo newer | dd of=/dev/drbd0 bs=4k conv=sync oflag=direct status=none");
        if is_maintenance_resumed {
            lab.inside("drbd1", "crm maintenance on");
        }
        lab.fault(&["link-up", "drbd0"]);
        if is_maintenance_resumed {
            lab.wait_until(TIMEOUT, "drbd0", "drbdadm dstate r0 | grep ^Outdated/");
            lab.inside("drbd0", "! dd if=/dev/zero of=/dev/drbd0 bs=4k count=1 oflag=direct");
            lab.inside("drbd0", "drbdadm secondary r0");
            for server in SERVERS {
                lab.wait_until(TIMEOUT, server, "drbdadm cstate r0 | grep StandAlone && drbdadm connect r0");
            }
        }
        pair.await_in_sync("drbd1", "Primary/Secondary");
        lab.inside("drbd1", "head -c 5 /dev/drbd0 | grep newer");
    }
}

#[test]
fn linbits_handler_constrains_by_node_name() {
    let test = "linbits_handler_constrains_by_node_name";
    let files = ["/usr/lib/ocf/resource.d/linbit/drbd", "/usr/lib/drbd/crm-fence-peer.sh"];
    if let Some(missing) = files.iter().find(|file| !Path::new(file).exists()) {
        eprintln!("skip {test}: no {missing}");
        return;
    }
    if !can_run(test) {
        return;
    }
    let fencing =
        "handlers { fence-peer \"/usr/lib/drbd/crm-fence-peer.sh\"; }\n  disk { fencing resource-only";
    let pair = start("script", &["alpha", "beta"], fencing);
    let lab = &pair.lab;
    configure(
        lab,
        "primitive disk ocf:linbit:drbd params drbd_resource=r0 \
           op monitor interval=2s role=Master op monitor interval=3s role=Slave
         ms disks disk meta master-max=1 master-node-max=1 clone-max=2 clone-node-max=1 notify=true
         location first disks role=Master 50: alpha",
    );
    pair.await_in_sync("drbd0", "Primary/Secondary");
    assert!(lint_objects(lab));
    lab.inside("drbd1", "crm_attribute --node alpha --name drbd-host --update drbd0");
    lab.inside("drbd1", "crm_attribute --node beta --name drbd-host --update drbd1");
    assert!(!lint_objects(lab));

    lab.fault(&["power-cut", "drbd0"]);
    lab.wait_until(TIMEOUT, "drbd1", "stonith_admin --confirm alpha");
    lab.wait_until(TIMEOUT, "drbd1", IS_PRIMARY);
    lab.inside(
        "drbd1",
        "cibadmin -Q -o constraints | grep -A3 drbd-fence-by-handler | grep 'value=\"beta\"'",
    );
    // For a peer that it does not find, the script exits with 5.
    lab.inside("drbd1", "grep 'fence-peer helper returned 7' /var/log/lockstep/drbd.log");
}
