//! Releases before the previous one are refused by name, and go on undisturbed.

use std::path::Path;

use fixtures::{Init, Site};

use super::drbd::{self, PAIR};
use super::gluster::{self, DATA};
use super::{cluster, writer};
use crate::versions::Install;

const NAME: &str = "Lockstep 0.2.0 or earlier";

/// Tests that no command replaces a daemon of an obsolete release.
pub fn upgrade(old: &Path, current: &Path) {
    let site = Site::boot(PAIR, Init::Systemd);
    let a = site.server("a");
    site.install(old);
    writer::install(&site);
    drbd::configure(&site, 0, 64, "");
    drbd::create(&site);
    a.run(
        "drbdadm primary r0; mkfs.gfs2 -O -K -J 8 -p lock_nolock /dev/drbd0
        mkdir /srv/gfs2 /bricks; mount -t gfs2 /dev/drbd0 /srv/gfs2
        systemctl enable --now glusterd
        gluster volume create data a:/bricks/data force; gluster volume start data",
    );
    gluster::await_bricks(a, "data", 1);
    gluster::mount(a, "data");
    writer::start(a, "/srv/gfs2");
    writer::start(a, DATA);
    let workers = "pgrep -f '[d]rbd worker|[m]ount.g[a-z0-9]* --worker|[g]lusterd'";
    let before = a.run(workers);

    a.install(current);
    a.prints(3, "lockstep upgrade", &["not upgraded: DRBD daemon", "not upgraded: glusterd", NAME]);
    for (command, status) in
        [("drbd upgrade", 1), ("gfs2 upgrade /srv/gfs2", 1), ("mount.glusterfs --upgrade /srv/data", 32)]
    {
        a.prints(status, &format!("lockstep {command} 2>&1"), &[NAME]);
    }
    assert_eq!(a.run(workers), before, "a daemon has been replaced");
    writer::progresses(a, "/srv/gfs2");
    writer::progresses(a, DATA);
}

/// Tests that a node of an obsolete release does not become a member.
pub fn cluster(old: &Path, current: &Path) {
    let site = Site::boot(cluster::SERVERS, Init::Tiny);
    let [a, b, w] = ["a", "b", "w"].map(|name| site.server(name));
    site.install(current);
    b.install(old);
    cluster::configure(&site);
    [w, b, a].into_iter().for_each(cluster::start);
    a.wait_for("cat /var/log/cluster", &["heartbeat rejected", NAME]);
    a.wait_for("crm_mon -1", &["with quorum", "Online: [ a ]"]);
}

/// Tests that a server of an obsolete release does not join a pool, and that its bricks are not mounted.
pub fn pool(old: &Path, current: &Path) {
    let site = Site::boot(PAIR, Init::Tiny);
    let a = site.server("a");
    let b = site.server("b");
    a.install(current);
    b.install(old);
    site.all("mkdir /bricks; glusterd");
    b.run("gluster volume create data b:/bricks/data force; gluster volume start data");
    gluster::await_bricks(b, "data", 1);
    a.prints(32, "mkdir /srv/data; mount -t glusterfs b:/data /srv/data 2>&1", &[NAME]);

    b.run("gluster --mode=script volume stop data; gluster --mode=script volume delete data");
    a.prints(1, "gluster peer probe b 2>&1", &[NAME]);
    a.prints(0, "gluster peer status", &["Number of Peers: 0"]);
    a.run("gluster volume create own a:/bricks/own force");
}
