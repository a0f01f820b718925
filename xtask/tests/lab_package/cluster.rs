//! GFS2 on a dual-primary mirror in a cluster: `alpha` mounts it from fstab, `bravo` by hand.

use crate::site::{Checks, EXAMPLES, INSTALL, Site};

const BY_HAND: &str = "mount -t gfs2 /dev/drbd0 /srv/shared";

/// A test script that makes the cluster manager run a second GFS2, on a spare disk of the server `alpha`,
/// with a process that keeps the mount busy.
const MANAGED: &str = "mkfs.gfs2 -O -K -J 8 -p lock_nolock /dev/xvdc; mkdir /srv/managed
    crm configure << END
primitive fs ocf:lockstep:Filesystem params device=/dev/xvdc directory=/srv/managed fstype=gfs2
primitive user ocf:lockstep:anything params binfile=/usr/bin/flock cmdline_options='-F /srv/managed/lock sleep 1d'
group managed fs user
location not-on-bravo managed -inf: bravo
END";

#[test]
fn a_shared_file_system_survives_upgrade_and_reboots() {
    if !fixtures::can_run("a_shared_file_system_survives_upgrade_and_reboots") {
        return;
    }
    let site = Site::boot("deb-cluster", &["alpha", "bravo"], &["xvdb", "xvdc"]);
    let alpha = site.server("alpha");
    let bravo = site.server("bravo");
    set_up(&site);
    alpha.start_writers("shared");
    bravo.start_writers("shared");

    alpha.run("cd /etc/corosync; cp corosync.conf /run/; printf 'totem {\\nconsensus: 9999\\n}\\n' >> corosync.conf");
    let expected = [
        "\nupgraded: DRBD",
        "\nupgraded: GFS2 on /dev/drbd0",
        "not upgraded: cluster daemon",
        "changed on disk",
        "to do:",
    ];
    alpha.says(0, INSTALL, &expected);
    alpha.writers_progress("shared");
    // The old cluster daemon still runs its agents, although its file is gone.
    alpha.run(MANAGED);
    alpha.wait("crm status; test -e /srv/managed/lock");
    // An agent of the old executable can also still start the DRBD daemon without systemd.
    alpha.run(
        "export LOCKSTEP_RUN=/run/other; old=/proc/$(systemctl show --value -p MainPID corosync)/exe
        $old drbdsetup new-resource r; drbdsetup down r; lockstep drbd stop",
    );
    alpha.says(0, "cp /run/corosync.conf /etc/corosync/; lockstep upgrade", &["upgraded: cluster daemon"]);
    alpha.writers_progress("shared");
    bravo.writers_progress("shared");

    // The fence device cannot be reached: if a node left uncleanly, the other's writer would block.
    let order = [
        ("unmounted /srv/shared", "Stopping corosync.service"),
        ("unmounted /srv/shared", "Stopping drbd.service"),
    ];
    bravo.reboot_in_order(&order);
    alpha.writers_progress("shared");
    bravo.await_mirrors();
    bravo.run(BY_HAND);
    bravo.nothing_is_lost("shared");

    bravo.start_writers("shared");
    alpha.reboot_in_order(&[
        ("Stopped lockstep-mounts.service", "Stopping corosync.service"),
        ("Stopping corosync.service", "srv-managed.mount: Deactivated"),
    ]);
    bravo.writers_progress("shared");
    alpha.nothing_is_lost("shared");
    assert_eq!(alpha.outdated(), "");
}

fn set_up(site: &Site) {
    site.all(&format!(
        "{INSTALL}; lockstep links enable drbd gfs2 cluster
        cp -r {EXAMPLES}/gfs2/etc/{{drbd*,hosts,corosync,crm.conf}} /etc; mkdir /srv/shared
        rm -rf /var/lib/pacemaker /etc/corosync/authkey; (umask 077; seq 100 > /etc/corosync/authkey)
        systemctl enable --now corosync"
    ));
    site.create_mirrors();
    let alpha = site.server("alpha");
    let bravo = site.server("bravo");
    alpha.wait("crm configure load update /etc/crm.conf");
    alpha.run(&format!(
        "systemctl enable --now drbd; mkfs.gfs2 -O -K -J 8 -p lock_dlm -t shared:data -j 2 /dev/drbd0
        cp {EXAMPLES}/gfs2/etc/fstab /etc; systemctl daemon-reload; systemctl start srv-shared.mount"
    ));
    bravo.run(&format!("systemctl enable --now drbd; {BY_HAND}"));
}
