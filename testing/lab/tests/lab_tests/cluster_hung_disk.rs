//! A node whose /var hangs holds up neither the other nodes nor its own mirror.

use fixtures::mirror::{self, A_AND_B};
use fixtures::{SharedDisk, can_run, cluster};

use crate::advice::await_condition;
use crate::cluster_waits::{DEVICE, NODES, RUNS, TIMEOUT, await_members, boot, configure, kill, recovers};

const RESOURCES: &str = "primitive disk ocf:lockstep:drbd params drbd_resource=r0 op monitor interval=1s
    ms disks disk meta notify=true
    location no-disk disks -inf: c
    location primary disks role=Promoted inf: a";

const WRITE: &str =
    "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=8 oflag=direct conv=fsync,nocreat status=none";

#[test]
fn recovery_and_the_mirror_go_on_while_the_coordinators_var_hangs() {
    if !can_run("recovery_and_the_mirror_go_on_while_the_coordinators_var_hangs") {
        return;
    }
    let lab = boot("hung-var", 3, "tiny");
    let disk = SharedDisk::attach(&lab, &["a"], "/dev/var");
    lab.inside("a", "mkfs.ext4 -q -O ^has_journal /dev/var && mount /dev/var /var && cd /var && mkdir lib log && ln -s /run /run/lock .");
    mirror::up(&lab, A_AND_B, "");
    lab.wait_until(TIMEOUT, "a", "drbdadm cstate r0 | grep -x Connected");
    lab.inside("a", "drbdadm -- --clear-bitmap new-current-uuid r0/0");
    NODES.iter().for_each(|(server, _)| cluster::daemon(&lab, server, "cluster daemon"));
    configure(&lab, 3, "c", &format!("{DEVICE}\n{RESOURCES}\nlocation second db 50: b"));
    lab.wait_until(
        TIMEOUT,
        "a",
        "drbdadm role r0 | grep -x Primary/Secondary && crm_mon -1 | grep 'Current DC: a'",
    );

    let frozen = disk.freeze();
    lab.inside_with_timeout(TIMEOUT, "b", "crm configure property cluster-recheck-interval=5min");
    await_condition(&lab, "a", "cluster-state-unsaved", "cib.xml: the disk does not answer");
    recovers(&lab, "c");
    lab.inside_with_timeout(TIMEOUT, "a", WRITE);

    kill(&lab, "c");
    lab.wait_until(TIMEOUT, "b", RUNS);
    lab.inside_with_timeout(TIMEOUT, "a", WRITE);
    cluster::daemon(&lab, "c", "cluster daemon");
    await_members(&lab, "b", 3);
    lab.wait_until(TIMEOUT, "c", RUNS);
    lab.inside_with_timeout(TIMEOUT, "a", WRITE);

    drop(frozen);
    lab.wait_until(TIMEOUT, "a", "grep 5min /var/lib/pacemaker/cib/cib.xml && lockstep status");
    lab.inside("a", "drbdadm role r0 | grep -x Primary/Secondary && ! grep 'demote' /var/log/cluster");
}
