//! Installing the package next to Debian's drbd-utils, glusterfs, gfs2-utils, corosync and pacemaker.

mod backup;
mod boot;
mod purge;

use std::collections::BTreeSet;

use fixtures::Server;

use crate::site::{EXAMPLES, INSTALL, Site};

/// Defines `repack PACKAGE...`, which builds /root/PACKAGE.deb from each installed package, with its scripts.
const REPACK: &str = r#"repack() { for p; do
        mkdir -p /tmp/$p/DEBIAN; cd /tmp/$p
        dpkg --status $p | grep -E '^(Package|Version|Architecture|Maintainer|Description):' > DEBIAN/control
        for f in /var/lib/dpkg/info/$p.{conffiles,preinst,postinst,prerm,postrm}; do test ! -e $f || cp $f DEBIAN/${f##*.}; done
        for f in $(dpkg --listfiles $p); do if [ -f $f ]; then mkdir -p .${f%/*}; cp -a $f .$f; fi; done
        dpkg-deb -Znone --build . /root/$p.deb
    done; }"#;

/// Makes a server a node of the example's cluster and a GlusterFS server, on Lockstep.
fn take_over() -> String {
    format!(
        "{INSTALL}; cp -r {EXAMPLES}/gfs2/etc/{{hosts,corosync}} /etc
        rm -f /var/lib/pacemaker/cib/* /etc/corosync/authkey; (umask 077; seq 100 > /etc/corosync/authkey)
        lockstep links enable drbd gfs2 gluster cluster"
    )
}

#[test]
fn the_package_leaves_the_originals_alone_and_goes_without_a_trace() {
    if !fixtures::can_run("the_package_leaves_the_originals_alone_and_goes_without_a_trace") {
        return;
    }
    let site = Site::boot("deb-originals", &["alpha"], &[]);
    let alpha = site.server("alpha");
    alpha.run(&format!("{REPACK}; repack glusterfs-client"));
    alpha.run(
        "systemctl start glusterd; gluster volume create v alpha:/run/brick force; gluster volume start v",
    );
    let originals = "pidof glusterd glusterfsd; which drbdadm gluster mkfs.gfs2 crm_mon mount.glusterfs
        systemctl cat drbd glusterd corosync";
    let files_before = files(&alpha);
    let originals_before = alpha.run(originals);

    alpha.says(0, INSTALL, &["lockstep links enable"]);
    assert_eq!(alpha.run(originals), originals_before);
    contents(&alpha);
    refusals(&alpha);
    links(&alpha);

    alpha.run("systemctl enable drbd lockstep-witness; dpkg --purge lockstep");
    let files_after = files(&alpha);
    let changed = Vec::from_iter(files_before.symmetric_difference(&files_after));
    assert!(changed.is_empty(), "{changed:#?}");
    assert_eq!(alpha.run("dpkg --verify glusterfs-client; dpkg-divert --list lockstep"), "");
    firewall(&alpha);
}

/// Lists the path, type and link target of every file on `server` in the directories that installing
/// Lockstep's package, or its links, can change.
pub fn files(server: &Server<'_>) -> BTreeSet<String> {
    let list = "shopt -s nullglob
        find /etc /usr/{bin,sbin,local/{bin,sbin,share},lib/{ocf,systemd,udev,sysusers.d}} /usr/{lib,share,share/doc}/locks* \
            /usr/local/lib/systemd /usr/share/{man/man?,bash-completion} /var/lib/lockstep \
            -not -path '/etc/rc?.d/*' -not -name '*.wants' -printf '%p %y %l\\n'";
    server.run(list).lines().map(str::to_owned).collect()
}

fn firewall(server: &Server<'_>) {
    server.run(&format!(
        "{INSTALL}; mkdir -p /etc/firewalld/zones
        echo '<zone><service name=\"lockstep-drbd\"/></zone>' > /etc/firewalld/zones/storage.xml; dpkg --purge lockstep"
    ));
    assert_eq!(
        server.run("grep -l 7788 /etc/firewalld/services/*; ls /etc/firewalld/services | wc -l"),
        "/etc/firewalld/services/lockstep-drbd.xml\n1\n"
    );
}

fn contents(server: &Server<'_>) {
    let listed =
        server.run("for f in $(dpkg --listfiles lockstep); do test -d $f || { test -s $f; echo $f; }; done");
    // Every path contains `lockstep`, so the package cannot collide with any other.
    assert_eq!(listed.lines().find(|path| !path.contains("lockstep")), None);
    for path in [
        "/usr/share/man/man1/lockstep.1.gz",
        "/usr/share/zsh/vendor-completions/_lockstep",
        "/etc/logrotate.d/00-lockstep",
        "/usr/lib/lockstep/drbd/share/bash-completion/completions/drbdadm",
    ] {
        assert!(listed.lines().any(|line| line == path), "no {path}");
    }
    server.run("getent group lockstep-view lockstep-operate lockstep-admin; test -d /etc/lockstep/hooks.d");
    server.says(0, "/usr/lib/ocf/resource.d/lockstep/drbd meta-data", &["<resource-agent"]);
    server.run(&format!("for root in {EXAMPLES}/*/; do lockstep lint $root; done"));
}

fn refusals(server: &Server<'_>) {
    server.says(1, "lockstep links enable drdb", &["no product `drdb`", "drbd"]);
    server.says(1, "lockstep links enable pcs", &["needs `cluster`"]);
    server.says(1, "touch /usr/local/sbin/tunegfs2; lockstep links enable all", &["tunegfs2 exists"]);
    server.run("rm /usr/local/sbin/tunegfs2; test ! -e /usr/local/sbin/drbdadm");
}

fn links(server: &Server<'_>) {
    let are_ours = "for p in drbdadm gluster mkfs.gfs2 crm nova /sbin/{mount.gfs2,mount.glusterfs,drbdadm,glusterd,dlm_tool,cibadmin}; do
            test $(which $p) -ef /usr/bin/lockstep
        done";
    server.run(&format!(
        "lockstep links enable all; {are_ours}; test -s /usr/local/share/man/man8/drbdadm.8.gz"
    ));
    let verify = "systemd-analyze verify --man=no $(dpkg --listfiles lockstep | grep -o '[^/]*[.]service$')";
    assert_eq!(server.run(&format!("{verify} 2>&1")), "");
    server.says(0, "lockstep links", &["drbd     enabled", "pcs      disabled"]);
    server.run(
        "for agent in linbit/drbd heartbeat/Filesystem pacemaker/controld; do
            test -L /usr/lib/ocf/resource.d/$agent; OCF_ROOT=/usr/lib/ocf /usr/lib/ocf/resource.d/$agent meta-data | grep '<parameter '
        done",
    );
    server.run(
        "lockstep links enable pcs; test /usr/sbin/cibadmin -ef /usr/bin/lockstep
        lockstep links disable pcs; test /usr/sbin/cibadmin -ef /usr/bin/lockstep; test ! -L /usr/sbin/glusterfsd
        lockstep links disable cluster; test ! -L /usr/sbin/cibadmin; lockstep links enable cluster",
    );
    // The reverse order: install the upstream package second.
    server.run(&format!(
        "dpkg --remove --force-depends glusterfs-client; dpkg --install /root/glusterfs-client.deb; {are_ours}"
    ));

    let brick = "cat /proc/$(cat /run/gluster/vols/v/*.pid)/cmdline";
    let before = server.run(brick);
    server.run("systemctl restart glusterd; test /proc/$(< /run/glusterd.pid)/exe -ef /usr/bin/lockstep");
    assert_eq!(server.run(brick), before, "the original's brick survives the takeover");
    server.says(1, "lockstep links disable gluster", &["systemctl stop glusterd.service"]);
}
