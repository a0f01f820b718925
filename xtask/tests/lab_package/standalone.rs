//! Without a cluster manager: ext4 and GFS2 on mirrors, and a GlusterFS volume that its own server mounts.

use fixtures::Server;

use crate::site::{Checks, EXAMPLES, INSTALL, Site};

/// The mount points below /srv. `mirror` and `gluster` are in fstab, and [`BY_HAND`] mounts the others.
const MOUNTS: &str = "mirror gluster gfs2 single";

/// A script that mounts the test's file systems that are not in fstab. The GlusterFS volume `single` has only
/// one brick, so that no replica can hide a brick that stops too early at shutdown.
const BY_HAND: &str = "mount -t gfs2 /dev/drbd1 /srv/gfs2; mount -t glusterfs alpha:/single /srv/single";

#[test]
fn mounts_survive_upgrade_and_reboot_and_block_removal() {
    if !fixtures::can_run("mounts_survive_upgrade_and_reboot_and_block_removal") {
        return;
    }
    let site = Site::boot("deb-standalone", &["alpha", "bravo"], &["xvdb", "xvdc", "xvdd"]);
    let alpha = site.server("alpha");
    set_up(&site);
    alpha.start_writers(MOUNTS);
    upgrade(&alpha);

    alpha.says(
        1,
        "dpkg --remove lockstep",
        &["nothing was stopped", "/srv/mirror", "/srv/gfs2", "/srv/gluster"],
    );
    alpha.writers_progress(MOUNTS);

    alpha.run("cd /srv; mkdir loop bind; mkfs.ext4 -q gfs2/image 4M; mount gfs2/image loop; mount --bind single bind");
    // A lab server has no network manager to start this target.
    alpha.run("systemd-run --remain-after-exit --property Wants=network.target true");
    alpha.reboot_in_order(&[
        ("unmounted /srv/loop", "unmounted /srv/gfs2"),
        ("unmounted /srv/gfs2", "Stopping drbd.service"),
        ("Stopped lockstep-mounts.service", "Stopping glusterd.service"),
        ("Stopped lockstep-bricks.service", "Stopped target network.target"),
        ("Stopped lockstep-bricks.service", "Unmounted bricks.mount"),
    ]);
    alpha.run(BY_HAND);
    alpha.nothing_is_lost(MOUNTS);
    remove(&alpha);
}

fn set_up(site: &Site) {
    site.all(&format!(
        "{INSTALL}; lockstep links enable drbd gfs2 gluster
        cp -r {EXAMPLES}/mirror/etc/{{drbd*,hosts}} /etc
        sed 's/r0/r1/; s/drbd0/drbd1/; s/xvdb/xvdc/; s/7788/7789/' /etc/drbd.d/r0.res > /etc/drbd.d/r1.res
        mkfs.ext4 -q -J size=4 /dev/xvdd 200M; mkdir /bricks; mount /dev/xvdd /bricks
        systemctl enable --now glusterd"
    ));
    site.create_mirrors();
    site.server("alpha").run(&format!(
        "ln -s /bin/true /etc/lockstep/hooks.d/mine; systemctl enable --now drbd lockstep-hooks
        mkfs.ext4 -q /dev/drbd0 32M; mkfs.gfs2 -O -K -J 8 -p lock_nolock /dev/drbd1
        gluster peer probe bravo
        gluster --mode=script volume create data replica 2 {{alpha,bravo}}:/bricks/data; gluster volume start data
        gluster volume create single alpha:/bricks/single; gluster volume start single
        cat {EXAMPLES}/{{mirror,gluster}}/etc/fstab > /etc/fstab; systemctl daemon-reload
        cd /srv; mkdir {MOUNTS}; systemctl start srv-mirror.mount srv-gluster.mount; {BY_HAND}"
    ));
    // Lab servers have no udev, so the rule that fstab needs elsewhere is run by hand.
    let rule = "udevadm test /sys/dev/block/$(mountpoint --devno /dev/drbd1)";
    site.server("alpha").says(
        0,
        &format!("{rule} 2>&1 | grep ^SYSTEMD"),
        &["SYSTEMD_ALIAS=/dev/drbd1 /dev/drbd/by-res/"],
    );
}

fn upgrade(alpha: &Server<'_>) {
    alpha.says(
        0,
        INSTALL,
        &[
            "\nupgraded: DRBD daemon",
            "\nupgraded: lockstep hooks",
            "not upgraded: brick data",
            "lockstep upgrade --bricks",
        ],
    );
    alpha.writers_progress(MOUNTS);
    alpha.says(3, "lockstep upgrade --bricks", &["clients cannot write without alpha:/bricks/single"]);
    alpha.writers_progress(MOUNTS);
    let outdated = alpha.outdated();
    assert!(outdated.lines().count() == 1 && outdated.contains("single.alpha"), "{outdated}");
    alpha.says(3, "lockstep upgrade --check --json", &["\"name\":\"brick single.alpha"]);
    alpha.await_mirrors();
}

fn remove(alpha: &Server<'_>) {
    let data = "md5sum /etc/{fstab,drbd.conf,drbd.d/*,lockstep/hooks.d/mine} /var/lib/glusterd/vols/*/info /bricks/single/alpha-single";
    let before = alpha.run(data);
    alpha.says(
        1,
        "lockstep stop mounts; exec 9< /dev/drbd0; lockstep stop daemons",
        &["has /dev/drbd0 open"],
    );
    alpha.run("dpkg --remove lockstep");
    assert_eq!(alpha.run("pgrep -af '^(/usr/bin/lockstep|lockstep|gluster)' || test $? = 1"), "");
    alpha.run(
        "dpkg --purge lockstep; test ! -e /dev/drbd0; e2fsck -fn /dev/xvdb; /usr/sbin/fsck.gfs2 -n /dev/xvdc",
    );
    assert_eq!(alpha.run(data), before);
}
