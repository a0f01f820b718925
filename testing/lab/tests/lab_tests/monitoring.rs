//! Logs, metrics, the watch screen and the support bundle, on a systemd server that runs every daemon.

mod bundle;
mod logs;
mod metrics;
mod watch;

use std::time::Duration;

use fixtures::cluster::{self, Witness};
use fixtures::mirror::{self, A_AND_B};
use fixtures::{TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The mirror's options. With them, its first sync outlasts the test.
const MIRROR: &str = r#"net { cram-hmac-alg sha1; shared-secret "planted-in-drbd"; }
    disk { c-plan-ahead 0; resync-rate 1M; }"#;

/// Stands in for `ssh -M -L SOCKET:RELAY`, which goes into the background once it listens.
const SSH: &str = r#"#!/bin/bash
until [ "$1" = -L ]; do shift || exit 255; done
setsid -f socat "UNIX-LISTEN:${2%%:*},fork" "UNIX:${2##*:}"
until [ -S "${2%%:*}" ]; do sleep 0.05; done"#;

#[test]
fn a_server_with_every_daemon_can_be_monitored() {
    if !can_run("a_server_with_every_daemon_can_be_monitored") {
        return;
    }
    let lab = TestLab::with_network("monitoring");
    lab.boot_with("This system", "systemd", "a", &["net"]);
    lab.boot("b", &["net"]);
    lab.boot("w", &["net"]);
    logs::configure(&lab);
    start_gfs2_on_a_mirror(&lab);
    start_gluster(&lab);

    logs::check(&lab);
    with_safeguards(&lab, || metrics::check(&lab));
    lab.inside("b", "kill -CONT $(cat /run/gluster/vols/archive/*.pid)");
    watch::check(&lab);
    bundle::check(&lab);
    metrics::the_exporter_keeps_no_mount_alive(&lab);
}

fn start_gfs2_on_a_mirror(lab: &TestLab) {
    let witness = Witness { server: "w", address: "10.1.0.4" };
    // The token is long, so that load cannot evict a node.
    cluster::configure(lab, &A_AND_B, Some(&witness), 3000);
    cluster::daemon(lab, "w", "witness");
    cluster::daemon(lab, "b", "cluster daemon");
    lab.inside("a", "systemctl start corosync lockstep-drbd");
    mirror::up(lab, A_AND_B, MIRROR);
    lab.wait_until(TIMEOUT, "a", "corosync-quorumtool | grep 'Quorate: *Yes'");
    lab.wait_until(TIMEOUT, "a", "crm configure property stonith-enabled=false");
    lab.inside("a", "crm configure primitive dlm ocf:pacemaker:controld && crm configure clone dlms dlm");
    lab.wait_until(TIMEOUT, "a", "crm status | grep 'Started: . a b'");
    lab.inside(
        "a",
        "drbdadm wait-connect r0; drbdadm primary --force r0
         mkfs.gfs2 -O -K -J 8 -j 1 -t lab:shared -p lock_dlm /dev/drbd0 32768
         mkdir -p /mnt/shared; mount -t gfs2 /dev/drbd0 /mnt/shared",
    );
}

/// Creates a replicated volume that is mounted on `a`, and a distributed one whose rebalance waits for a
/// stopped brick.
fn start_gluster(lab: &TestLab) {
    lab.inside("b", "mkdir -p /bricks && glusterd");
    lab.inside(
        "a",
        "mkdir -p /bricks /mnt/www; systemctl start glusterd; gluster peer probe 10.1.0.3
         gluster --mode=script volume create www replica 2 10.1.0.2:/bricks/www 10.1.0.3:/bricks/www force
         gluster volume create archive 10.1.0.2:/bricks/archive 10.1.0.3:/bricks/archive force
         gluster volume start www; gluster volume start archive; mount -t glusterfs 10.1.0.2:/www /mnt/www",
    );
    lab.inside("b", "kill -STOP $(cat /run/gluster/vols/archive/*.pid)");
    lab.inside("a", "gluster volume rebalance archive start");
}

/// Runs `check` beside a volume that has bitrot detection, a schedule of snapshots and geo-replication.
fn with_safeguards(lab: &TestLab, check: impl FnOnce()) {
    let session = "gluster --mode=script volume geo-replication docs 10.1.0.2::copy";
    lab.inside("a", &format!("install /dev/stdin /usr/local/bin/ssh <<'END'\n{SSH}\nEND"));
    lab.inside(
        "a",
        &format!(
            "for name in docs copy; do gluster volume create $name 10.1.0.2:/bricks/$name force; gluster volume start $name; done
             gluster volume bitrot docs enable; gluster snapshot schedule docs every 1h keep 1; {session} create force; {session} start"
        ),
    );
    lab.wait_until(TIMEOUT, "a", &format!("{session} status | grep 'Changelog Crawl'"));
    check();
    lab.inside(
        "a",
        &format!(
            "{session} stop; {session} delete; gluster snapshot schedule docs off
             gluster snapshot list docs | grep -q 'No snapshots' || gluster --mode=script snapshot delete volume docs
             for name in docs copy; do for verb in stop delete; do gluster --mode=script volume $verb $name; done; done"
        ),
    );
}
