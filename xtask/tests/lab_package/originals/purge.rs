//! Upgrading and purging Debian's packages, with their own scripts, under a node that Lockstep has taken over.

use fixtures::Server;

use super::{REPACK, take_over};
use crate::site::{EXAMPLES, Site};

/// A container's policy keeps packages from starting services. apt's `PATH` lacks the lab's own update-rc.d.
const AS_APT: &str = "rm -f /usr/sbin/policy-rc.d; export PATH=/usr/sbin:/usr/bin:/sbin:/bin";

const UPGRADED: &str = "drbd-utils corosync pacemaker dlm-controld glusterfs-server";

const CONFIGURATION: &str = "find /etc/{drbd.conf,drbd.d,corosync/*.conf,corosync/authkey,default/dlm,glusterfs/glusterd.vol} \
        /var/lib/{glusterd/{glusterd.info,lockstep/secret,vols/v/info,groups},pacemaker/cib/cib.xml} -type f | sort | xargs md5sum
    stat -c '%N %F %a %U' /var/lib/{glusterd,corosync,pacemaker/cib} /etc/corosync/corosync.conf
    test -s /var/lib/glusterd/lockstep/pool; test -s /var/lib/corosync/lockstep-node";

const SERVICES: &str =
    "systemctl show corosync glusterd lockstep-drbd -p InvocationID -p ActiveState -p UnitFileState
    systemctl show pacemaker dlm -p InactiveExitTimestampMonotonic; /sbin/drbdadm role r0";

#[test]
fn upgrading_and_purging_the_originals_changes_nothing() {
    if !fixtures::can_run("upgrading_and_purging_the_originals_changes_nothing") {
        return;
    }
    let site = Site::boot("deb-purge", &["alpha"], &["xvdb"]);
    let alpha = site.server("alpha");
    set_up(&alpha);
    let state = || alpha.run(&format!("{CONFIGURATION}; {SERVICES}"));
    let before = state();

    alpha.run(&format!("{AS_APT}; dpkg --install $(printf '/root/%s.deb ' {UPGRADED})"));
    assert_eq!(state(), before);
    // Nothing can rename a mount point, so its script must not run.
    alpha.run("mount --bind /var/lib/corosync /var/lib/corosync");
    alpha.says(
        2,
        &format!("{AS_APT}; dpkg --purge --force-depends corosync"),
        &["would empty the mount point"],
    );
    alpha.run("umount /var/lib/corosync");
    assert_eq!(state(), before);
    alpha.run(&format!(
        "{AS_APT}; apt-get purge --yes --fix-broken {UPGRADED} pacemaker-common glusterfs-common gfs2-utils
        test ! -e /usr/sbin/pacemakerd; test ! -e /var/lib/lockstep/guard; /usr/sbin/gluster volume info v"
    ));
    assert_eq!(state(), before);

    // The power fails between a package's script and the end of the guard.
    alpha.run(
        "systemctl stop glusterd corosync; lockstep guard begin 1; kill $(pgrep -f '^/usr/bin/lockstep guard watch')
        rm -r /var/lib/glusterd /var/lib/pacemaker/cib /etc/corosync/corosync.conf; sync",
    );
    site.lab().nova(&["reboot", "--hard", "alpha"]);
    alpha.wait("gluster volume status v | grep 'Brick.* Y '; crm configure show | grep kept");
    alpha.run("test ! -L /var/lib/glusterd; test ! -e /var/lib/lockstep/guard; drbdadm up r0");
}

fn set_up(alpha: &Server<'_>) {
    alpha.run(&format!("{REPACK}; repack {UPGRADED}"));
    alpha.run(&format!(
        "cp -a /var/lib/glusterd /tmp; rm -r /var/lib/glusterd; mv /tmp/glusterd /var/lib; {}
        sed -i -z 's/two_node: 1//; s/node {{\\s*name: bravo[^}}]*}}//' /etc/corosync/corosync.conf
        cp {EXAMPLES}/mirror/etc/drbd.d/r0.res /etc/drbd.d; systemctl enable --now corosync glusterd
        gluster volume create v alpha:/srv/brick force; gluster volume start v
        drbdadm create-md r0; drbdadm up r0; drbdadm primary --force r0",
        take_over()
    ));
    alpha.wait("crm configure property stonith-enabled=false cluster-name=kept");
    alpha.says(
        0,
        "/etc/ha.d/resource.d/drbddisk r0 status; /sbin/gfs2_mkfs --help; /sbin/gfs2_fsck --help",
        &["running", "Usage: mkfs.gfs2"],
    );
    alpha.run("env -i PATH=/usr/sbin /usr/sbin/crm_mon --one-shot");
}
