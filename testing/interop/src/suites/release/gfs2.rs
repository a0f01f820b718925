//! One GFS2 mounted on both nodes of a cluster, on a dual-primary DRBD resource.

use std::path::Path;

use fixtures::{Init, Server, Site};

use super::cluster::{self, SERVERS};
use super::drbd::{self, PAIR};
use super::writer::{self, Acknowledged};
use crate::versions::{Install, OTHER, OtherTools};

pub const SHARED: &str = "/srv/shared";

pub const DISK_MIB: u32 = 128;

const TWO_PRIMARIES: &str =
    "net { allow-two-primaries yes; after-sb-0pri discard-zero-changes; after-sb-1pri discard-secondary; }";

/// Creates a GFS2 on the lab cluster, mounts it on both nodes, and starts a background writer on each.
fn set_up(site: &Site) {
    writer::install(site);
    create(site);
    PAIR.iter().for_each(|name| join(site, site.server(name)));
}

/// Starts the lab cluster, and creates a GFS2 for both nodes on its DRBD resource.
pub fn create(site: &Site) {
    cluster::configure(site);
    cluster::start_all(site);
    drbd::configure(site, 0, DISK_MIB, &format!("{}\n{TWO_PRIMARIES}", drbd::FENCING));
    drbd::create(site);
    site.server("a").run(
        "crm configure primitive dlm ocf:pacemaker:controld op monitor interval=60s
        crm -w configure clone dlms dlm meta interleave=true
        drbdadm primary r0; mkfs.gfs2 -O -K -J 8 -j 2 -p lock_dlm -t lab:shared /dev/drbd0",
    );
}

/// Mounts the shared GFS2 on a lab server whose cluster daemon is running, and starts a background process
/// that writes to it.
#[track_caller]
fn join(site: &Site, node: Server<'_>) {
    mount(site, node);
    writer::start(node, SHARED);
}

#[track_caller]
pub fn mount(site: &Site, node: Server<'_>) {
    cluster::await_members(site);
    node.run("drbdadm adjust r0");
    drbd::await_sync(site);
    node.wait_for("crm_mon -1", &["Started: [ a b ]"]);
    node.run(&format!("drbdadm primary r0; mkdir -p {SHARED}; mount -t gfs2 -o noatime /dev/drbd0 {SHARED}"));
}

/// Asserts that the background writers on both GFS2 nodes make progress, and that each node sees the other's
/// writes.
#[track_caller]
fn assert_shared(nodes: [Server<'_>; 2]) {
    nodes.iter().for_each(|node| writer::progresses(*node, SHARED));
    let acknowledged = Acknowledged::of(&nodes, SHARED);
    // Pause the writers, or the reader would have to win the directory's glock back for each file.
    let signal = |name: &str| nodes.map(|node| node.run(&format!("pkill -{name} -x checked-writer")));
    signal("STOP");
    nodes.iter().for_each(|node| acknowledged.assert_in(*node, SHARED));
    signal("CONT");
}

#[track_caller]
fn unmount_and_check(nodes: [Server<'_>; 2]) {
    for node in nodes {
        writer::stop(node, SHARED);
        node.run(&format!("umount {SHARED}"));
    }
    nodes[0].run("/usr/sbin/fsck.gfs2 -n /dev/drbd0");
}

/// Tests a rolling upgrade of GFS2: upgrades and reboots each node in turn while both write. Each gets a
/// certificate, so the first must fall back to the old peer's protocols.
pub fn upgrade(old: &Path, current: &Path) {
    let site = Site::boot(SERVERS, Init::Systemd);
    let a = site.server("a");
    let b = site.server("b");
    site.install(old);
    set_up(&site);
    for (node, peer) in [(b, a), (a, b)] {
        node.install(current);
        replace_workers(&site, [node, peer]);
        node.install_certificate(b);
        node.prints(1, "lockstep tls require 2>&1", &["mirror r0/0: no TLS"]);
        assert_shared([a, b]);
        // drbd.service takes the resource down at shutdown; this one was brought up by hand.
        node.run("systemctl start drbd");
        node.reboot();
        writer::progresses(peer, SHARED);
        join(&site, node);
        assert_shared([a, b]);
        node.run("lockstep upgrade --check");
    }
    a.wait_for(
        "lockstep tls status",
        &["cluster lab: TLS to b", "lockspace shared: TLS to b", "r0/0: no TLS"],
    );
    unmount_and_check([a, b]);
}

/// Upgrades the DRBD and GFS2 workers of the first node, which must take over the old ones' devices, open files
/// and locks.
fn replace_workers(site: &Site, [node, peer]: [Server<'_>; 2]) {
    let lock = format!("{SHARED}/lock-of-{}", node.name());
    node.run(&format!("systemd-run flock {lock} sh -c 'touch /run/locked; sleep 1d'"));
    node.wait("test -e /run/locked");
    drbd::upgrade_under_supervisors(node, 0, &["DRBD daemon", "GFS2 on /dev/drbd0"]);
    drbd::await_sync(site);
    assert_shared([node, peer]);
    peer.expect(1, &format!("flock --nonblock {lock} true"));
}

/// Tests GFS2 on two nodes with different Lockstep versions: they share locks, and the second recovers the
/// journal of the first.
pub fn mixed(first: &Path, second: &Path) {
    let site = Site::boot(SERVERS, Init::Tiny);
    let a = site.server("a");
    let b = site.server("b");
    a.install(first);
    b.install(second);
    a.add_other_tools(second);
    set_up(&site);
    assert_shared([a, b]);

    a.both_tools_print("dlm_tool ls", &["shared"]);
    a.both_tools_report(&[SHARED]);
    a.run(&format!("{OTHER} gfs2 freeze {SHARED}; {OTHER} gfs2 thaw {SHARED}"));
    a.run(&format!(
        "setsid flock {SHARED}/lock sh -c 'touch /run/locked; sleep 1d' < /dev/null > /dev/null 2>&1 &"
    ));
    a.wait("test -e /run/locked");
    b.expect(1, &format!("flock --nonblock {SHARED}/lock true"));

    a.power_cut();
    b.run(&format!("flock {SHARED}/lock true"));
    writer::progresses(b, SHARED);
    a.power_on();
    a.install(first);
    cluster::start(a);
    join(&site, a);
    assert_shared([a, b]);
    unmount_and_check([a, b]);
}
