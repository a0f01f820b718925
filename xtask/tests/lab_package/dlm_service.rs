//! `dlm.service` beside Debian's Corosync, without Pacemaker.

use crate::site::{Checks, EXAMPLES, INSTALL, Site};

const IS_MOUNTED: &str = "grep '/srv/shared fuseblk.gfs2' /proc/mounts";

#[test]
fn a_node_with_gfs2_in_fstab_reboots_without_being_fenced() {
    if !fixtures::can_run("a_node_with_gfs2_in_fstab_reboots_without_being_fenced") {
        return;
    }
    let site = Site::boot("dlm-service", &["alpha", "bravo"], &["xvdb"]);
    let alpha = site.server("alpha");
    let bravo = site.server("bravo");
    site.all(&format!(
        "{INSTALL}; cp -r {EXAMPLES}/gfs2/etc/{{hosts,corosync}} /etc; mkdir -p /srv/shared /etc/dlm
        rm -f /etc/corosync/authkey; (umask 077; seq 100 > /etc/corosync/authkey)
        echo 'fence_all /bin/false' > /etc/dlm/dlm.conf
        echo 'DLM_CONTROLD_OPTS=\"--port 21065\"' > /etc/default/dlm
        lockstep links enable gfs2 dlm; systemctl enable --now dlm"
    ));
    alpha.run("ss -ltn | grep :21065; systemctl restart dlm");
    alpha.wait("lockstep dlm_tool status | grep 'quorate 1'");
    // The other node has no access to the disk, but it sees how this one leaves the lockspace.
    bravo.run("lockstep dlm_tool join data");
    alpha.run(
        "mkfs.gfs2 -O -K -J 8 -j 2 -t shared:data /dev/xvdb
        echo '/dev/xvdb /srv/shared gfs2 noatime,_netdev 0 0' >> /etc/fstab
        systemctl daemon-reload; systemctl start srv-shared.mount",
    );
    alpha.start_writers("shared");

    alpha.run("systemctl kill --kill-whom main dlm");
    alpha.wait("journalctl -u dlm | grep 'ignored a signal to exit'");
    alpha.writers_progress("shared");

    alpha.reboot_in_order(&[
        ("unmounted /srv/shared", "Stopping dlm.service"),
        ("Stopped dlm.service", "Stopping corosync.service"),
    ]);
    alpha.wait(IS_MOUNTED);
    alpha.nothing_is_lost("shared");
    let events = bravo.run("lockstep dlm_tool dump");
    assert!(
        events.contains("node 1 has left") && !events.contains("fail") && !events.contains("fencing"),
        "{events}"
    );

    bravo.run("lockstep dlm_tool leave data; systemctl stop corosync");
    bravo.says(0, "systemctl show dlm -p ActiveState -p Result", &["ActiveState=inactive", "Result=success"]);
}
