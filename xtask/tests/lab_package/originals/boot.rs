//! Boot and shutdown beside the units of iSCSI, LVM and libvirt.

use super::take_over;
use crate::site::{Checks, Site};

/// Stand-ins with the order that Debian's units have.
const UNITS: &str = r"unit() {
        printf '[Unit]\n%b\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=true\n[Install]\nWantedBy=multi-user.target\n' \
            $2 > /etc/systemd/system/$1.service
        systemctl enable --now $1
    }
    early='DefaultDependencies=no\nConflicts=shutdown.target\nBefore=shutdown.target'
    unit iscsi $early'\nWants=network-online.target\nAfter=network-online.target\nBefore=remote-fs-pre.target'
    unit blk-availability $early'\nAfter=iscsi.service'
    unit libvirtd 'After=remote-fs.target'
    unit libvirt-guests 'After=network.target'";

#[test]
fn storage_outlasts_the_daemons_and_a_dead_peer_does_not_delay_logins() {
    if !fixtures::can_run("storage_outlasts_the_daemons_and_a_dead_peer_does_not_delay_logins") {
        return;
    }
    let site = Site::boot("deb-boot", &["alpha", "bravo"], &[]);
    let alpha = site.server("alpha");
    site.all(&format!("{}; systemctl enable --now corosync glusterd", take_over()));
    alpha.run(&format!("gluster peer probe bravo; {UNITS}"));
    site.server("bravo").run("systemctl stop corosync glusterd");
    alpha.reboot_in_order(&[
        ("Stopped libvirtd.service", "Stopping lockstep-mounts.service"),
        ("Stopped libvirt-guests.service", "Stopping lockstep-mounts.service"),
        ("Stopped glusterd.service", "Stopping lockstep-bricks.service"),
        ("Stopped corosync.service", "Stopped blk-availability.service"),
        ("Stopped lockstep-bricks.service", "Stopped blk-availability.service"),
        ("Stopped blk-availability.service", "Stopped iscsi.service"),
    ]);
    for unit in ["corosync", "glusterd", "systemd-user-sessions"] {
        alpha.run(&format!("systemctl is-active {unit}"));
    }
    alpha.run("test ! -e /run/nologin; ! journalctl --boot | grep 'ordering cycle'");
}
