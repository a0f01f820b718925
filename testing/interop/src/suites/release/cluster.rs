//! The cluster of docs/quick-failover.md: two nodes, a witness, and a service that writes to a DRBD device.

use std::path::Path;

use fixtures::cluster::{self, Witness};
use fixtures::writer::{LOG, PROGRAM, Records};
use fixtures::{Init, Server, Site};

use crate::versions::{Install, OTHER, OtherTools};

use super::drbd::{self, PAIR};
use super::writer;

pub const SERVERS: &[&str] = &["a", "b", "w"];

const DATA: &str = "/srv/data";

/// The records of the writer that the cluster moves between the nodes.
fn records() -> Records {
    Records::with_files(format!("{DATA}/log"))
}

/// Writes the test cluster's configuration and key on all lab servers.
pub fn configure(site: &Site) {
    let witness = Witness { server: "w", address: "10.1.0.4" };
    // The token is Corosync's default. The old release is an unoptimised build, and no scenario measures failover.
    cluster::configure(site.lab(), &[("a", "10.1.0.2"), ("b", "10.1.0.3")], Some(&witness), 3000);
}

/// Starts a server's cluster or witness daemon. Under systemd, also enables it at boot.
pub fn start(server: Server<'_>) {
    let (unit, command) =
        if server.name() == "w" { ("lockstep-witness", "witness") } else { ("corosync", "cluster daemon") };
    server.run(&format!(
        "if test -d /run/systemd/system; then
            systemctl enable --now {unit}
        else
            setsid lockstep {command} < /dev/null >> /var/log/cluster 2>&1 &
        fi"
    ));
}

/// Starts the cluster daemons on all lab servers and waits for the cluster to form.
#[track_caller]
pub fn start_all(site: &Site) {
    SERVERS.iter().rev().for_each(|name| start(site.server(name)));
    await_members(site);
}

#[track_caller]
pub fn await_members(site: &Site) {
    for name in PAIR {
        site.server(name).wait_for("crm_mon -1", &["with quorum", "Online: [ a b ]"]);
    }
}

/// Sets up the test cluster and starts its service, which writes to a DRBD device, on node `a`.
fn set_up(site: &Site) {
    writer::install(site);
    configure(site);
    start_all(site);
    drbd::configure(site, 0, 64, drbd::FENCING);
    drbd::create(site);
    site.on(PAIR, &format!("mkdir {DATA}"));
    let a = site.server("a");
    a.run("drbdadm primary r0; mkfs.ext4 -q /dev/drbd0");
    a.wait("drbdadm secondary r0");
    // The writer needs no fencing, because it writes only to the DRBD device.
    let arguments = records().arguments();
    a.run(&format!(
        "crm -w configure << END
primitive disk ocf:lockstep:drbd params drbd_resource=r0 op monitor interval=2s
ms disks disk meta notify=true
primitive fs ocf:lockstep:Filesystem params device=/dev/drbd0 directory={DATA} fstype=ext4 op monitor interval=2s
primitive ip ocf:lockstep:IPaddr2 params ip=10.1.0.99 cidr_netmask=24 op monitor interval=2s
primitive writer ocf:lockstep:anything params binfile={PROGRAM} cmdline_options='{arguments}' logfile={LOG} meta requires=quorum op monitor interval=2s
group site fs ip writer
colocation site-with-data inf: site disks:Master
order data-before-site inf: disks:promote site:start
END"
    ));
    move_site(site, a, "lockstep", a);
}

/// Moves the test cluster's service to the node `to`, by running the `crm` of the executable `program` on the
/// node `from`.
#[track_caller]
fn move_site(site: &Site, from: Server<'_>, program: &str, to: Server<'_>) {
    let name = to.name();
    from.run(&format!("{program} crm -w resource move site {name}"));
    records().progress(to);
    from.run(&format!("{program} crm -w resource clear site"));
    assert_healthy(site, to);
}

/// Asserts that both nodes of the test cluster are members, agree that the service runs on `active`, and have
/// lost no acknowledged write.
#[track_caller]
fn assert_healthy(site: &Site, active: Server<'_>) {
    await_members(site);
    drbd::await_sync(site);
    let nodes: Vec<Server<'_>> = PAIR.iter().map(|name| site.server(name)).collect();
    for node in &nodes {
        node.wait_for("crm resource status site", &[&format!("is running on: {}", active.name())]);
    }
    let configuration = "cibadmin -Q | sed -n '/<configuration>/,/<.configuration>/p'";
    assert_eq!(nodes[0].run(configuration), nodes[1].run(configuration), "the nodes' configurations differ");
    records().progress(active);
    records().assert_synced(&records().reports(&nodes), active);
}

/// Tests a rolling upgrade of a cluster. Each node is upgraded and rebooted while it runs the service, and
/// the witness is restarted in between.
pub fn upgrade(old: &Path, current: &Path) {
    let site = Site::boot(SERVERS, Init::Systemd);
    let [a, b, w] = ["a", "b", "w"].map(|name| site.server(name));
    site.install(old);
    set_up(&site);
    let upgrade = |node: Server<'_>, peer: Server<'_>| {
        node.install(current);
        drbd::upgrade_under_supervisors(node, 0, &["DRBD daemon", "cluster daemon"]);
        assert_healthy(&site, node);
        node.reboot();
        records().progress(peer);
        assert_healthy(&site, peer);
    };
    upgrade(a, b);
    w.install(current);
    w.prints(3, "lockstep upgrade", &["not upgraded: witness"]);
    w.run("systemctl restart lockstep-witness");
    upgrade(b, a);
    site.all("lockstep upgrade --check");
}

/// Tests a cluster with two Lockstep versions: runs commands from both nodes with both versions' tools, then
/// cuts each node's power in turn.
pub fn mixed(first: &Path, second: &Path) {
    let site = Site::boot(SERVERS, Init::Tiny);
    let [a, b, w] = ["a", "b", "w"].map(|name| site.server(name));
    a.install(first);
    b.install(second);
    w.install(second);
    a.add_other_tools(second);
    set_up(&site);

    a.both_tools_print("crm_mon -1", &["Online: [ a b ]", "Promoted: [ a ]"]);
    a.both_tools_print("crm configure show", &["group site fs ip writer"]);
    a.both_tools_print("corosync-quorumtool -s", &["Quorate:", "Yes"]);
    a.both_tools_print("corosync-cfgtool -s", &["10.1.0.2"]);
    a.both_tools_report(&["r0", "writer"]);
    move_site(&site, a, OTHER, b);
    b.run("crm -w node standby b");
    records().progress(a);
    a.run(&format!("{OTHER} crm -w node online b; {OTHER} crm -w resource cleanup"));
    assert_healthy(&site, a);

    for (lost, program, survivor) in [(a, first, b), (b, second, a)] {
        lost.power_cut();
        records().progress(survivor);
        lost.power_on();
        lost.install(program);
        start(lost);
        assert_healthy(&site, survivor);
    }
}
